import type { NodeId } from "../../../node/core/node-id.ts";
import type { Cluster } from "../cluster.ts";
import { findDivergence } from "../checkers/convergence.ts";
import type { FaultAction } from "../faults/fault-action.ts";
import { FaultExecutor } from "../faults/fault-executor.ts";
import { LwwClients } from "../workload/lww-clients.ts";
import type { SeededRandom } from "../world/seeded-random.ts";
import { convergenceLimitMs } from "./converge.ts";
import { reconnect, settle } from "./settle.ts";

/** Long enough for the remaining nodes to purge tombstones and expired values. */
const OUTAGE_MS = 140_000;
/** The length of each burst of client activity: before the outage, at its start, and before its end. */
const ACTIVE_MS = 4_000;
const CHECK_LIMIT_MS = 30_000;

/**
 * The long outage phase: a node of a healthy cluster goes down, or the network is partitioned. Clients write
 * last-write-wins keys around the start and the end of the outage, so that data reappears that the other
 * nodes have already purged.
 */
export async function checkLongOutage(cluster: Cluster, keys: readonly string[]): Promise<void> {
  const { loop, hosts, scenario } = cluster;
  await reconnect(cluster);
  const members = hosts.filter(({ node }) => node?.ring.isMember() === true).map(({ id }) => id);
  const fault = generateOutageFault(members, scenario.replicas, cluster.random.fork("outage"));
  loop.after(ACTIVE_MS, () => new FaultExecutor(cluster).inject(fault));
  const clients = keys.map((key) => new LwwClients(cluster, key));
  let activeClients = clients.length;
  for (const [i, each] of clients.entries()) {
    // Half of the keys are written only early in the outage, so that no later write overwrites the result.
    const startsMs = i % 2 === 0 ? [ACTIVE_MS] : [0, ACTIVE_MS, OUTAGE_MS - ACTIVE_MS];
    void each
      .run((random) => random.pick(startsMs) + random.between(0, ACTIVE_MS))
      .finally(() => (activeClients -= 1));
  }
  await loop.runUntil(loop.nowMs + ACTIVE_MS + OUTAGE_MS);
  await loop.runUntil(Infinity, () => activeClients === 0);
  await settle(cluster);
  const untilMs = loop.nowMs + convergenceLimitMs(scenario);
  while (findDivergence(cluster) !== undefined && loop.nowMs < untilMs) await loop.runUntil(loop.nowMs + 500);
  const problem = findDivergence(cluster);
  if (problem !== undefined)
    return cluster.reportViolation("not_converged", `${problem}, after a long outage`);
  await checkLwwKeys(cluster, clients);
}

/** Checks the final value of each key. The cluster must have converged. */
export async function checkLwwKeys(cluster: Cluster, clients: readonly LwwClients[]): Promise<void> {
  if (clients.length === 0) return;
  await reconnect(cluster);
  let isDone = false;
  void Promise.all(clients.map((each) => each.check())).finally(() => (isDone = true));
  await cluster.loop.runUntil(cluster.loop.nowMs + CHECK_LIMIT_MS, () => isDone);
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
