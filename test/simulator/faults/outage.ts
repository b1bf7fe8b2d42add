import type { NodeId } from "../../../node/core/node-id.ts";
import type { Cluster } from "../cluster.ts";
import type { SeededRandom } from "../world/seeded-random.ts";

/** Faults that stay as they are from `begin` to `end`, so that it is known which nodes can reach each other. */
export interface Outage {
  readonly description: string;
  readonly begin: () => void;
  readonly end: () => void;
  readonly canReach: (from: NodeId, to: NodeId) => boolean;
  readonly isWritable: (node: NodeId) => boolean;
}

/** A network partition into up to three sides, dead nodes, full disks, broken links, or a mixture. */
export function drawOutage(cluster: Cluster, random: SeededRandom): Outage {
  const { hosts, network, scenario } = cluster;
  const ids = hosts.map(({ id }) => id);
  const sideCount = random.pick([1, 2, 2, 3]);
  const sides = new Map(ids.map((id) => [id, random.below(sideCount)]));
  const some = (probabilities: readonly number[]): NodeId[] => {
    const probability = random.pick(probabilities);
    return ids.filter(() => random.chance(probability));
  };
  const dead = some(sideCount === 1 ? [0, 0.3, 0.5] : [0, 0, 0.2]);
  const full = some(sideCount === 1 && dead.length === 0 ? [0, 0.6] : [0, 0, 0.3]);
  // A forwarded request needs the quorum at its coordinator, which is only sure to reach the forwarding node.
  const mayBreakLinks = full.length === 0 && Math.max(scenario.readQuorum, scenario.writeQuorum) <= 2;
  const brokenShare = mayBreakLinks ? random.pick([0, 0, 0.4]) : 0;
  const pairs = ids.flatMap((a, i) => ids.slice(i + 1).map((b) => [a, b] as const));
  const cut = pairs.filter(([a, b]) => sides.get(a) !== sides.get(b) || random.chance(brokenShare));
  const names = (nodes: readonly NodeId[]): string => nodes.map((id) => id.slice(-2)).join("-");
  return {
    description: `dead [${names(dead)}], full [${names(full)}], cut [${cut.map(names).join(" ")}]`,
    begin() {
      for (const [a, b] of cut) {
        network.block(a, b);
        network.block(b, a);
      }
      for (const id of full) cluster.host(id).setReadOnly(true);
      cluster.disturbed("crash", dead);
      for (const id of dead) cluster.host(id).crash(random.pick(["kill", "power"]));
    },
    end() {
      network.heal();
      for (const id of full) cluster.host(id).setReadOnly(false);
      for (const id of dead) cluster.host(id).start();
    },
    canReach: (from, to) =>
      from === to || (!dead.includes(to) && !cut.some((pair) => pair.includes(from) && pair.includes(to))),
    isWritable: (node) => !full.includes(node),
  };
}
