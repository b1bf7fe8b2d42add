import type { NodeId } from "../../../node/core/node-id.ts";
import type { Cluster } from "../cluster.ts";
import type { FaultAction } from "../faults/fault-action.ts";
import { FaultExecutor } from "../faults/fault-executor.ts";
import { LWW_PREFIX } from "../workload/bucket.ts";
import { LwwClients } from "../workload/lww-clients.ts";
import type { SeededRandom } from "../../support/seeded-random.ts";
import { awaitConvergence } from "./converge.ts";
import { reconnect } from "./settle.ts";

/** Long enough for the remaining nodes to purge tombstones and expired values. */
const OUTAGE_MS = 140_000;
/** The length of each burst of client activity: before the outage, at its start, and before its end. */
const ACTIVE_MS = 4_000;
const KEYS = 40;

/**
 * The long outage phase: a node of a healthy cluster goes down, or the network is partitioned. Clients write
 * last-write-wins keys around the start and the end of the outage, so that data reappears that the other
 * nodes have already purged.
 */
export async function checkLongOutage(cluster: Cluster): Promise<void> {
  const { loop, scenario } = cluster;
  await reconnect(cluster);
  const members = cluster.members.map(({ id }) => id);
  const fault = generateOutageFault(members, scenario.replicas, cluster.random.fork("outage"));
  loop.after(ACTIVE_MS, () => new FaultExecutor(cluster).inject(fault));
  const keys = Array.from({ length: KEYS }, (_, i) => `${LWW_PREFIX}-outage${i}`);
  // The cluster remembers these, in case the outage stops its only node.
  for (const key of keys) cluster.preferenceList(key);
  const clients = keys.map((key) => new LwwClients(cluster, key));
  const runs = clients.map((each, i) => {
    // Half of the keys are written only early in the outage, so that no later write overwrites the result.
    const startsMs = i % 2 === 0 ? [ACTIVE_MS] : [0, ACTIVE_MS, OUTAGE_MS - ACTIVE_MS];
    return each.run((random) => random.pick(startsMs) + random.between(0, ACTIVE_MS));
  });
  await cluster.complete("the long outage", Promise.all([...runs, cluster.sleep(ACTIVE_MS + OUTAGE_MS)]));
  await awaitConvergence(cluster, "after a long outage");
  await reconnect(cluster);
  await cluster.complete("the final reads", Promise.all(clients.map((each) => each.check())));
}

/**
 * Uses a network partition only if there are fallback nodes, because otherwise both sides cannot accept
 * writes.
 */
function generateOutageFault(
  members: readonly NodeId[],
  replicas: number,
  random: SeededRandom,
): FaultAction {
  if (members.length <= replicas) return { kind: "kill", node: random.pick(members), downMs: OUTAGE_MS };
  const minority = random.shuffled(members).slice(0, members.length >> 1);
  const majority = members.filter((id) => !minority.includes(id));
  const blocked = minority.flatMap((a) => majority.flatMap((b) => [[a, b] as const, [b, a] as const]));
  return { kind: "network_partition", blocked, durationMs: OUTAGE_MS };
}
