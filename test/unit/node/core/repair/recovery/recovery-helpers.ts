import type { NodeId } from "../../../../../../node/core/node-id.ts";
import {
  type ClusterHarness,
  startCluster,
  type TestNode,
} from "../../../../../support/virtual/cluster-harness.ts";
import { makeMembers, makeRing } from "../../../../../support/virtual/ring-fixtures.ts";
import { writeOf } from "../../../../../support/virtual/sample-writes.ts";

export const RING = makeRing({ members: makeMembers(3), partitions: 8 });

/**
 * Starts three nodes that each own every partition. Rings do not propagate, and only `markSynced` advances a
 * recovery.
 */
export async function startRecoveryCluster(): Promise<ClusterHarness> {
  const cluster = await startCluster({ nodes: 3, ring: RING });
  cluster.drop(({ endpoint }) => endpoint.startsWith("ring."));
  // A peer that was polled while it was persisting its first ring is polled again after a second.
  await cluster.advance(1_000);
  return cluster;
}

/** `to` stores a new record, and `from` records the acknowledgment. */
export async function replicate(cluster: ClusterHarness, from: TestNode, to: TestNode): Promise<void> {
  const stored = await cluster.run(to.store.coordinate(writeOf(`key ${cluster.nowMs}`, "v")).durable);
  if (stored.kind === "failed") throw new Error(stored.message);
  from.core.recovery.acknowledged(to.id, stored.at!);
}

export function markSynced({ core }: TestNode, peer: NodeId, partitions = [...RING.owners.keys()]): void {
  core.recovery.compared(peer, partitions);
}
