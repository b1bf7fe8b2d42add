import type { Cluster } from "../cluster.ts";
import { FaultExecutor } from "../faults/fault-executor.ts";
import { hasFeature } from "../scenario.ts";
import { bucketAndKey } from "../workload/bucket.ts";
import { encodeValue } from "../workload/written-value.ts";
import { execute } from "../world/execute.ts";
import { reconnect } from "./settle.ts";

const OBSERVED_MS = 6_000;
/** An administrator resolves a false GC epoch no sooner than this (faults/corrupt-metadata.ts). */
const FALSE_CLAIM_MS = 2_000;

/**
 * The corrupt database phase: one owner of a partition finds its data.db corrupt while the owners that may
 * hold the other copies of an acknowledged write are down or corrupt too.
 *
 * Invariant: none of them quarantines its data. The phase leaves the cluster degraded, so it must be the last.
 */
export async function checkCorruptDatabase(cluster: Cluster): Promise<void> {
  const { loop, scenario } = cluster;
  const random = cluster.random.fork("corrupt database");
  await reconnect(cluster);
  const hasFallbacks =
    !cluster.changesRing && ["default_quorums", "fallback_nodes"].every((name) => hasFeature(scenario, name));
  if (hasFallbacks && random.fork("false claim").chance(0.5)) return checkFalseClaim(cluster);
  const { owners } = cluster.preferenceList(random.pick(scenario.keys));
  const holders = random.shuffled(owners).slice(0, Math.max(2, scenario.writeQuorum));
  const hosts = holders.map((id) => cluster.host(id));
  for (const [i, host] of hosts.entries()) {
    cluster.recordDataLoss(host);
    if (i > 0 && random.chance(0.5)) host.crash("kill");
    else host.node?.recovery.corruptDatabases.found("data", "unreadable page");
  }
  // A quarantine restarts the node.
  const incarnations = hosts.map(({ incarnation }) => incarnation);
  const findRestarted = () => hosts.findIndex(({ incarnation }, i) => incarnation !== incarnations[i]);
  await loop.runUntil(loop.nowMs + OBSERVED_MS, () => findRestarted() >= 0);
  // An earlier fault can still restart a node that was killed here, after which the others may rely on it.
  const first = findRestarted();
  if (incarnations[first] === undefined) return;
  const id = hosts[first]!.id.slice(-2);
  cluster.reportViolation("quarantined_too_early", `${id} relied on replicas that are down or corrupt`);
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
  const options = { r: undefined, w: undefined, pr: undefined, pw: undefined, timeoutMs: undefined };
  const value = encodeValue({ id: key, key, observedIds: [] }, 0);
  const put = { ...bucketAndKey(key), requestId: key, attempt: 1, options, value, contentType: "" };
  await cluster.complete("a put", execute(peer.node!, { op: "put", ...put, context: new Uint8Array(0) }));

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
