import type { AdminPartitions, AdminReplica } from "../../../common/api/replicas.ts";
import type { FaultCluster } from "./fault-cluster.ts";
import type { FaultNode } from "./fault-node.ts";
import { fetchRing } from "../load/ring-change-load.ts";
import { isLater } from "../load/ring-change-tracker.ts";

/**
 * Checks that a cluster has converged without reading any key, because read repair would do the work that the
 * test expects from hinted handoff and anti-entropy. A cluster has converged when:
 *
 * - No hints are pending.
 * - Every partition is held by exactly N nodes, all with the same Merkle root.
 * - If the ring can change: no change is in progress, exactly its members serve it, and no node holds rows of
 *   partitions that it does not own.
 */
export interface Divergence {
  /** Why the ring has not settled on all members. Empty if it has, or if it cannot change. */
  readonly ring: string;
  readonly hintsPending: number;
  /** For example "partition 17: node 1 …, node 2 …". */
  readonly partitions: readonly string[];
}

/** Each poll sends two requests to every node, which takes CPU time away from the repair. */
const POLL_MS = 250;
const STABLE_MS = 500;

/**
 * Waits for convergence and returns how many milliseconds it took. The cluster must stay converged for
 * STABLE_MS, because the last writes may still be in flight. Throws with the remaining divergence after
 * `timeoutMs`.
 */
export async function waitForConvergence(cluster: FaultCluster, timeoutMs: number): Promise<number> {
  const startedMs = performance.now();
  let convergedMs: number | undefined;
  for (;;) {
    const elapsedMs = performance.now() - startedMs;
    const divergence = await pollDivergence(cluster);
    const isConverged =
      divergence.ring === "" && divergence.hintsPending === 0 && divergence.partitions.length === 0;
    if (!isConverged && elapsedMs > timeoutMs)
      throw new Error(`not converged after ${Math.round(elapsedMs)} ms: ${describe(divergence)}`);
    convergedMs = isConverged ? (convergedMs ?? elapsedMs) : undefined;
    if (convergedMs !== undefined && elapsedMs - convergedMs >= STABLE_MS) return convergedMs;
    await new Promise((resolve) => setTimeout(resolve, POLL_MS));
  }
}

/**
 * A non-member restarts after quarantining its data, so with ring changes an unresponsive node is not a
 * failure.
 */
async function pollDivergence(cluster: FaultCluster): Promise<Divergence> {
  if (!cluster.canChange) return findDivergence(cluster);
  return findDivergence(cluster).catch((error: unknown) => ({
    ring: String(error),
    hintsPending: 0,
    partitions: [],
  }));
}

export async function findDivergence(cluster: FaultCluster): Promise<Divergence> {
  const ring = cluster.canChange ? await checkRingSettled(cluster) : "";
  const pending = await cluster.hintsPending();
  const hintsPending = Object.values(pending).reduce((sum, count) => sum + count, 0);
  const holdings = await Promise.all(
    cluster.nodes.map(async (node) => ({
      node,
      partitions: (await fetchPartitions(cluster, node)).partitions,
    })),
  );
  const rootsByPartition = new Map<number, { holder: number; root: string }[]>();
  for (const { node, partitions } of holdings) {
    for (const { partition, root } of partitions) {
      const roots = rootsByPartition.get(partition) ?? [];
      rootsByPartition.set(partition, [...roots, { holder: node.index, root }]);
    }
  }
  const replicas = Math.min(3, cluster.members.length);
  const partitions = [...rootsByPartition].flatMap(([partition, roots]) => {
    const isInSync = roots.length === replicas && new Set(roots.map(({ root }) => root)).size === 1;
    const summary = roots.map(({ holder, root }) => `node ${holder} ${root.slice(0, 8)}`).join(", ");
    return isInSync ? [] : [`partition ${partition}: ${summary}`];
  });
  return { ring, hintsPending, partitions };
}

/**
 * A node without a ring reports no partitions. Rows that a node does not own count as one replica too many.
 */
async function fetchPartitions(cluster: FaultCluster, node: FaultNode): Promise<AdminPartitions> {
  if (cluster.canChange && (await node.isNonMember()) && (await fetchRing(node)) === undefined)
    return { partitions: [] };
  return cluster.admin<AdminPartitions>(node, "partitions");
}

/**
 * Returns why the ring has not settled. If it has, updates the cluster's member list and returns an empty
 * string.
 */
export async function checkRingSettled(cluster: FaultCluster): Promise<string> {
  const rings = await Promise.all(cluster.nodes.map(fetchRing));
  const [latest] = rings
    .filter((ring) => ring !== undefined)
    .toSorted((one, other) => (isLater(one, other) ? -1 : 1));
  if (latest === undefined) return "no node has a ring";
  if (latest.change !== null) return `change ${latest.change.changeId} is in phase ${latest.change.phase}`;
  const members = new Set(latest.members.map(({ id }) => id));
  for (const [i, node] of cluster.nodes.entries()) {
    const isMember = members.has(cluster.idOf(node));
    if (isMember && rings[i]?.hash !== latest.hash)
      return `node ${node.index} is at epoch ${rings[i]?.epoch ?? 0}, others at ${latest.epoch}`;
    if (!isMember && !(await node.isNonMember()))
      return `node ${node.index} is not a member but has not learned that yet`;
  }
  cluster.setMembers([...members]);
  return "";
}

function describe({ ring, hintsPending, partitions }: Divergence): string {
  const examples = partitions.slice(0, 5).join("; ");
  return `${ring === "" ? "" : `${ring}, `}${hintsPending} hints pending, ${partitions.length} partitions differ${examples === "" ? "" : `, such as ${examples}`}`;
}

/** The result of comparing the replicas of each key directly rather than by their hashes. */
export interface ReplicaComparison {
  /** Keys whose owners hold different versions, and replicas on nodes that are not owners. */
  readonly differing: readonly string[];
  /**
   * Keys with a replica that does not match its digest. A client read or the scrub detects such a replica.
   */
  readonly corrupt: readonly string[];
}

export async function compareReplicas(
  cluster: FaultCluster,
  bucket: string,
  keys: readonly string[],
): Promise<ReplicaComparison> {
  const pending = [...keys];
  const differing: string[] = [];
  const corrupt: string[] = [];
  const work = async (): Promise<void> => {
    for (let key = pending.pop(); key !== undefined; key = pending.pop()) {
      let replicas = await fetchReplicas(cluster, bucket, key);
      // Tombstone GC does not purge or prune a key on all owners at the same instant.
      if (ownerVersions(replicas).size > 1) {
        await new Promise((resolve) => setTimeout(resolve, STABLE_MS));
        replicas = await fetchReplicas(cluster, bucket, key);
      }
      if (replicas.some(({ version }) => version === CORRUPT)) {
        corrupt.push(key);
        continue;
      }
      const versions = ownerVersions(replicas);
      if (versions.size > 1) differing.push(`${key}: the owners hold ${[...versions].join(" and ")}`);
      const misplaced = replicas.filter(({ isOwner, version }) => !isOwner && version !== NOTHING);
      for (const { node } of misplaced)
        differing.push(`${key}: node ${node} holds a replica but is not an owner`);
    }
  };
  await Promise.all(Array.from({ length: COMPARE_CONCURRENCY }, work));
  return { differing, corrupt };
}

interface ReplicaVersion {
  readonly node: number;
  readonly isOwner: boolean;
  readonly version: string;
}

function ownerVersions(replicas: readonly ReplicaVersion[]): Set<string> {
  return new Set(replicas.filter(({ isOwner }) => isOwner).map(({ version }) => version));
}

const NOTHING = "nothing";
const CORRUPT = "a corrupt row";

async function fetchReplicas(cluster: FaultCluster, bucket: string, key: string): Promise<ReplicaVersion[]> {
  const owners = new Set(await cluster.ownersOf(bucket, key));
  return Promise.all(
    cluster.nodes.map(async (node) => {
      const replica = await cluster.replica(node, bucket, key);
      const version = replica === "corrupt" ? CORRUPT : formatVersion(replica);
      return { node: node.index, isOwner: owners.has(node), version };
    }),
  );
}

const COMPARE_CONCURRENCY = 8;

function formatVersion(replica: AdminReplica | undefined): string {
  if (replica === undefined) return NOTHING;
  const { versionVector, dotCloud, dots } = replica;
  const sorted = (entries: Readonly<Record<string, unknown>>): unknown[] =>
    Object.entries(entries).toSorted(([left], [right]) => (left < right ? -1 : 1));
  const dotSummaries = dots.map(({ actor, counter, tombstone, requestHash }) => ({
    actor,
    counter,
    tombstone,
    requestHash,
  }));
  return JSON.stringify({ vector: sorted(versionVector), dotCloud: sorted(dotCloud), dots: dotSummaries });
}
