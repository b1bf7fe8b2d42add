import { positionOf } from "../../../node/core/ring/ring.ts";
import { emptyRecord, type KeyRecord, merge } from "../../../node/core/version/record.ts";
import { join } from "../../../node/core/version/vector-clock.ts";
import { bucketAndKey } from "../workload/bucket.ts";
import { type DatabaseFile, placeOf } from "../world/simulated-disk.ts";
import { simulatedHash } from "../world/simulated-hash.ts";
import type { SimulatedHost } from "../world/simulated-host.ts";
import { soundRecord } from "./sound-record.ts";

/** Reads replicas and hints directly from the simulated disks. */


const places = new Map<string, string>();

/**
 * Returns the host's durable replica and hint for a key, ignoring rows with a bad checksum. The replica's
 * vector clock is extended to cover everything that has been purged.
 */
export function durableCopies(
  host: SimulatedHost,
  key: string,
): { data: KeyRecord | undefined; hint: KeyRecord | undefined } {
  const data = soundCopy(host.disk.data, key);
  const hint = soundCopy(host.disk.hints, key);
  const forgotten = host.forgotten.get(placeOfKey(key));
  if (forgotten === undefined) return { data, hint };
  const record = data ?? emptyRecord(bucketAndKey(key));
  return { data: { ...record, coverage: join(record.coverage, forgotten) }, hint };
}

function soundCopy(file: DatabaseFile, key: string): KeyRecord | undefined {
  const row = file.rows.get(placeOfKey(key));
  return row === undefined ? undefined : soundRecord(row);
}

/** Merges all replicas and hints of a key on all nodes. */
export function unionOfCopies(hosts: readonly SimulatedHost[], key: string): KeyRecord | undefined {
  let union: KeyRecord | undefined;
  for (const { disk } of hosts) {
    for (const copy of [soundCopy(disk.data, key), soundCopy(disk.hints, key)]) {
      if (copy !== undefined) union = union === undefined ? copy : merge(union, copy);
    }
  }
  return union;
}

export function placeOfKey(key: string): string {
  let place = places.get(key);
  if (place === undefined) {
    place = placeOf(positionOf(bucketAndKey(key), simulatedHash));
    places.set(key, place);
  }
  return place;
}
