import { positionOf } from "../../../node/core/ring/ring.ts";
import { emptyRecord, type KeyRecord, merge } from "../../../node/core/version/record.ts";
import { join } from "../../../node/core/version/vector-clock.ts";
import { bucketAndKey } from "../workload/bucket.ts";
import { type DatabaseFile, toRowKey } from "../../support/virtual/world/simulated-disk.ts";
import { simulatedHash } from "../../support/virtual/world/simulated-hash.ts";
import type { SimulatedHost } from "../../support/virtual/world/simulated-host.ts";
import { decodeValidRecord } from "./valid-record.ts";

/** Reads replicas and hints directly from the simulated disks. */

const rowKeyCache = new Map<string, string>();

/**
 * Returns the host's durable replica and hint for a key, ignoring rows with a bad checksum. The replica's
 * vector clock is extended to cover everything that has been purged.
 */
export function readDurableRecords(
  host: SimulatedHost,
  key: string,
): { data: KeyRecord | undefined; hint: KeyRecord | undefined } {
  const data = readValidRecord(host.disk.data, key);
  const hint = readValidRecord(host.disk.hints, key);
  const purgedClock = host.purgedClocks.get(rowKeyFor(key));
  if (purgedClock === undefined) return { data, hint };
  const record = data ?? emptyRecord(bucketAndKey(key));
  return { data: { ...record, vectorClock: join(record.vectorClock, purgedClock) }, hint };
}

function readValidRecord(file: DatabaseFile, key: string): KeyRecord | undefined {
  const row = file.rows.get(rowKeyFor(key));
  return row === undefined ? undefined : decodeValidRecord(row);
}

/** Merges all replicas and hints of a key on all nodes. */
export function mergeAllReplicas(hosts: readonly SimulatedHost[], key: string): KeyRecord | undefined {
  let union: KeyRecord | undefined;
  for (const { disk } of hosts) {
    for (const record of [readValidRecord(disk.data, key), readValidRecord(disk.hints, key)]) {
      if (record !== undefined) union = union === undefined ? record : merge(union, record);
    }
  }
  return union;
}

export function rowKeyFor(key: string): string {
  let rowKey = rowKeyCache.get(key);
  if (rowKey === undefined) {
    rowKey = toRowKey(positionOf(bucketAndKey(key), simulatedHash));
    rowKeyCache.set(key, rowKey);
  }
  return rowKey;
}
