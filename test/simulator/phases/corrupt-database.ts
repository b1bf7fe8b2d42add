import { positionOf } from "../../../node/core/ring/ring.ts";
import { checkRow } from "../../../node/core/storage/rows.ts";
import type { Cluster } from "../cluster.ts";
import { FaultExecutor } from "../faults/fault-executor.ts";
import { salvageWithout } from "../faults/salvage.ts";
import { hasFeature } from "../scenario.ts";
import { bucketAndKey } from "../workload/bucket.ts";
import { encodeValue } from "../workload/written-value.ts";
import { execute } from "../../support/virtual/world/execute.ts";
import { toRowKey } from "../../support/virtual/world/simulated-disk.ts";
import { simulatedHash } from "../../support/virtual/world/simulated-hash.ts";
import type { SimulatedHost } from "../../support/virtual/world/simulated-host.ts";
import { reconnect } from "./settle.ts";

const OBSERVED_MS = 6_000;
const REPAIR_MS = 120_000;
/** An administrator resolves a false GC epoch no sooner than this (faults/corrupt-metadata.ts). */
const FALSE_CLAIM_MS = 2_000;

/**
 * The corrupt database phase: all owners of a key salvage their data.db at once, and only one can read its row.
 *
 * Invariant: every owner gets the row back. The phase may leave the cluster degraded, so it must be the last.
 */
export async function checkCorruptDatabase(cluster: Cluster): Promise<void> {
  const { loop, scenario } = cluster;
  const random = cluster.random.fork("corrupt database");
  await reconnect(cluster);
  const hasFallbacks =
    !cluster.changesRing && ["default_quorums", "fallback_nodes"].every((name) => hasFeature(scenario, name));
  if (hasFallbacks && random.fork("false claim").chance(0.5)) return checkFalseClaim(cluster);
  const key = "salvaged";
  const rowKey = toRowKey(positionOf(bucketAndKey(key), simulatedHash));
  const hosts = random.shuffled(cluster.preferenceList(key).owners).map((id) => cluster.host(id));
  const isOnAll = (): boolean =>
    hosts.every(({ disk }) => checkRow(disk.data.rows.get(rowKey), simulatedHash).state === "valid");
  await put(cluster, hosts[0]!, key);
  await loop.runUntil(loop.nowMs + OBSERVED_MS, isOnAll);
  if (!isOnAll()) return;
  cluster.marks.hit("all owners salvaged");
  for (const [i, host] of hosts.entries()) {
    cluster.beforeCrash(host);
    host.crash("kill");
    salvageWithout(cluster, host, { name: "data", unreadable: i > 0 ? [rowKey] : [], random });
    host.start();
  }
  await loop.runUntil(loop.nowMs + REPAIR_MS, isOnAll);
  if (!isOnAll())
    cluster.reportViolation("salvage_lost_row", "the last intact copy did not reach the other owners");
}

async function put(cluster: Cluster, { node }: SimulatedHost, key: string): Promise<void> {
  const options = { r: undefined, w: undefined, pr: undefined, pw: undefined, timeoutMs: undefined };
  const value = encodeValue({ id: key, key, observedIds: [] }, 0);
  const fields = { ...bucketAndKey(key), requestId: key, attempt: 1, options, value, contentType: "" };
  await cluster.complete("a put", execute(node!, { op: "put", ...fields, context: new Uint8Array(0) }));
}

/** A fallback node has a hint when it loses data.db, and reaches only a peer with a false GC epoch. It must keep the hint. */
async function checkFalseClaim(cluster: Cluster): Promise<void> {
  const { hosts, loop, network } = cluster;
  const key = "hinted";
  const { owners, fallbacks } = cluster.preferenceList(key);
  const [peer, holder] = [cluster.host(owners[0]!), cluster.host(fallbacks[0]!)];
  for (const other of hosts.filter((host) => host !== peer && host !== holder))
    for (const { id } of [peer, holder]) network.disconnect(id, other.id);
  await loop.runUntil(loop.nowMs + OBSERVED_MS);
  await put(cluster, peer, key);

  const { quarantines } = holder;
  const faults = new FaultExecutor(cluster);
  faults.inject({ kind: "corrupt_metadata", node: peer.id, variant: "false_gc_clock", downMs: 1, choice: 0 });
  faults.inject({
    kind: "lost_database",
    node: holder.id,
    databases: ["data"],
    ageMs: 0,
    includesAcks: false,
    downMs: 1,
  });
  await loop.runUntil(loop.nowMs + FALSE_CLAIM_MS);
  if (holder.quarantines > quarantines)
    cluster.reportViolation(
      "quarantined_too_early",
      `${holder.id.slice(-2)} gave up its hints on one peer's claim`,
    );
}
