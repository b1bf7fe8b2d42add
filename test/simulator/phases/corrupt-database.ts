import type { Cluster } from "../cluster.ts";
import { reconnect } from "./settle.ts";

const OBSERVED_MS = 6_000;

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
