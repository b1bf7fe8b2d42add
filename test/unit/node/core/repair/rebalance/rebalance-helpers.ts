import type { Ring } from "../../../../../../node/core/ring/ring.ts";
import {
  type ClusterHarness,
  startCluster,
  type TestNode,
} from "../../../../../support/virtual/cluster-harness.ts";
import { makeMembers, makeRing } from "../../../../../support/virtual/ring-fixtures.ts";
import type { Step } from "../../../../../../node/core/reconfig/transitions.ts";

/**
 * Starts `nodes` nodes, the first `members` of which are in a ring of 16 partitions. The test installs every
 * later ring itself: rings do not propagate, and proposed steps are only recorded in `proposals`.
 */
export async function startRebalancing({ members, nodes }: { members: number; nodes: number }) {
  const stable = makeRing({ members: makeMembers(members), partitions: 16 });
  const cluster = await startCluster({ nodes, ring: stable, tasks: ["rebalance"] });
  cluster.drop(({ endpoint }) => endpoint.startsWith("ring."));
  const proposals = cluster.nodes.map((node) => {
    const steps: Step[] = [];
    node.core.ringChanges.propose = (step) => {
      steps.push(step);
      return Promise.resolve({ kind: "ineligible", message: "recorded by the test" });
    };
    setFencing(node, cluster.nodes);
    return steps;
  });
  return { cluster, stable, proposals };
}

/** Replaces gossip, so that `node` sees the current ring as installed only on itself and `peers`. */
export function setFencing(node: TestNode, peers: readonly TestNode[]): void {
  node.core.membership.hasRing = (id) => id === node.id || peers.some((peer) => peer.id === id);
}

/** Stores the same rows on all members of `ring`, whether they own them or not. */
export async function fill(cluster: ClusterHarness, ring: Ring, keys: readonly string[]): Promise<void> {
  const [first, ...others] = ring.members.map(({ id }) => cluster.node(id));
  await first!.put(keys, "value");
  await first!.copyTo(others, keys);
}

export function names(count: number, prefix = "key"): string[] {
  return Array.from({ length: count }, (_, n) => `${prefix}-${n}`);
}
