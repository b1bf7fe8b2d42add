import type { ExchangeReport } from "../../../../../../node/core/repair/anti-entropy/client.ts";
import {
  type ClusterHarness,
  startCluster,
  type TestNode,
} from "../../../../../support/virtual/cluster-harness.ts";
import { makeMembers, makeRing } from "../../../../../support/virtual/ring-fixtures.ts";

export const INTERVAL_MS = 60_000;
export const SCRUB_INTERVAL_MS = 600_000;

/**
 * Starts a ring of `nodes` members and returns the first three as `a`, `b` and `c`. Scheduled exchanges are
 * disabled.
 */
export async function startReplicas(nodes: number, { replicas = nodes, partitions = 256 } = {}) {
  const ring = makeRing({ members: makeMembers(nodes), replicas, partitions });
  const settings = { antiEntropyIntervalMs: INTERVAL_MS, scrubIntervalMs: SCRUB_INTERVAL_MS };
  const cluster = await startCluster({ nodes, ring, settings });
  const [a, b, c] = cluster.nodes as [TestNode, TestNode, TestNode];
  return { cluster, a, b, c };
}

/** Enables scheduled exchanges, and schedules the first ones as if all peers had just connected. */
export function startAntiEntropy({ nodes }: ClusterHarness): void {
  for (const node of nodes) {
    node.enable("antiEntropy");
    node.core.antiEntropy.compareWithAll();
  }
}

/** Runs an exchange between a node and each of its peer replicas. */
export async function compareNow(
  cluster: ClusterHarness,
  { core }: TestNode,
  timeoutMs = 30_000,
): Promise<readonly ExchangeReport[]> {
  const result = await cluster.run(core.antiEntropy.compareNow(timeoutMs));
  if (result.status !== "compared") throw new Error(result.status);
  return result.exchanges;
}

/** The Merkle roots of 256 partitions, in hex. */
export async function roots(cluster: ClusterHarness, { store }: TestNode): Promise<string[]> {
  const read = await cluster.run(store.partitionRoots(256));
  if (read.kind === "failed") throw new Error(read.message);
  return read.partitions.map(({ root }) => Buffer.from(root).toString("hex"));
}
