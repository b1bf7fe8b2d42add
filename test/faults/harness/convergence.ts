import type { AdminPartitions, AdminReplica } from "../../../common/api/replicas.ts";
import type { FaultCluster } from "./fault-cluster.ts";
import type { FaultNode } from "./fault-node.ts";
import { ringOf } from "./ring-change-load.ts";
import { isLater } from "./seen-changes.ts";

/**
 * Checks that a cluster has converged without reading any key, because read repair would do the work that the
 * test expects from hinted handoff and anti-entropy. A cluster has converged when:
 *
 * - No hints are pending.
 * - Every partition is held by exactly N nodes, all with the same Merkle root.
 * - If the ring can change: no change is in progress, exactly its members serve it, and no node holds rows of
 *   partitions that it does not own.
 */
export interface Disagreement {
  /** Why the ring has not settled on all members. Empty if it has, or if it cannot change. */
  readonly ring: string;
  readonly hintsPending: number;
  /** For example "partition 17: node 1 …, node 2 …". */
  readonly partitions: readonly string[];
}

/** Each poll sends two requests to every node, which takes CPU time away from the repair. */
const POLL_MS = 250;
const STAYS_MS = 500;

/**
 * Waits for convergence and returns how many milliseconds it took. The cluster must stay converged for
 * STABLE_MS, because the last writes may still be in flight. Throws with the remaining divergence after
 * `timeoutMs`.
 */
export async function convergedAfter(cluster: FaultCluster, boundMs: number): Promise<number> {
  const startedMs = performance.now();
  let agreedMs: number | undefined;
  for (;;) {
    const tookMs = performance.now() - startedMs;
    const disagreement = await disagreementInTime(cluster);
    const agreed =
      disagreement.ring === "" && disagreement.hintsPending === 0 && disagreement.partitions.length === 0;
    if (!agreed && tookMs > boundMs)
      throw new Error(`not converged after ${Math.round(tookMs)} ms: ${describe(disagreement)}`);
    agreedMs = agreed ? (agreedMs ?? tookMs) : undefined;
    if (agreedMs !== undefined && tookMs - agreedMs >= STAYS_MS) return agreedMs;
    await new Promise((resolve) => setTimeout(resolve, POLL_MS));
  }
}

/**
 * A non-member restarts after quarantining its data, so with ring changes an unresponsive node is not a
 * failure.
 */
async function disagreementInTime(cluster: FaultCluster): Promise<Disagreement> {
  if (!cluster.canChange) return disagreementOf(cluster);
  return disagreementOf(cluster).catch((error: unknown) => ({
    ring: String(error),
    hintsPending: 0,
    partitions: [],
  }));
}

export async function disagreementOf(cluster: FaultCluster): Promise<Disagreement> {
  const ring = cluster.canChange ? await unsettled(cluster) : "";
  const pending = await cluster.hintsPending();
  const hintsPending = Object.values(pending).reduce((sum, count) => sum + count, 0);
  const held = await Promise.all(
    cluster.nodes.map(async (node) => ({
      node,
      partitions: (await partitionsOf(cluster, node)).partitions,
    })),
  );
  const rootsOf = new Map<number, { holder: number; root: string }[]>();
  for (const { node, partitions } of held) {
    for (const { partition, root } of partitions) {
      const roots = rootsOf.get(partition) ?? [];
      rootsOf.set(partition, [...roots, { holder: node.index, root }]);
    }
  }
  const replicas = Math.min(3, cluster.members.length);
  const partitions = [...rootsOf].flatMap(([partition, roots]) => {
    const agreed = roots.length === replicas && new Set(roots.map(({ root }) => root)).size === 1;
    const told = roots.map(({ holder, root }) => `node ${holder} ${root.slice(0, 8)}`).join(", ");
    return agreed ? [] : [`partition ${partition}: ${told}`];
  });
  return { ring, hintsPending, partitions };
}

/**
 * A node without a ring reports no partitions. Rows that a node does not own count as one replica too many.
 */
async function partitionsOf(cluster: FaultCluster, node: FaultNode): Promise<AdminPartitions> {
  if (cluster.canChange && (await node.isOutside()) && (await ringOf(node)) === undefined)
    return { partitions: [] };
  return cluster.admin<AdminPartitions>(node, "partitions");
}

/**
 * Returns why the ring has not settled. If it has, updates the cluster's member list and returns an empty
 * string.
 */
async function unsettled(cluster: FaultCluster): Promise<string> {
  const rings = await Promise.all(cluster.nodes.map(ringOf));
  const [latest] = rings
    .filter((ring) => ring !== undefined)
    .toSorted((one, other) => (isLater(one, other) ? -1 : 1));
  if (latest === undefined) return "no node serves a ring";
  if (latest.change !== null) return `change ${latest.change.changeId} is ${latest.change.phase}`;
  const members = new Set(latest.members.map(({ id }) => id));
  for (const [i, node] of cluster.nodes.entries()) {
    const isMember = members.has(cluster.idOf(node));
    if (isMember && rings[i]?.hash !== latest.hash)
      return `node ${node.index} is at epoch ${rings[i]?.epoch ?? 0}, others at ${latest.epoch}`;
    if (!isMember && !(await node.isOutside())) return `node ${node.index} is no member and does not know it`;
  }
  cluster.settled([...members]);
  return "";
}

function describe({ ring, hintsPending, partitions }: Disagreement): string {
  const some = partitions.slice(0, 5).join("; ");
  return `${ring === "" ? "" : `${ring}, `}${hintsPending} hints pending, ${partitions.length} partitions differ${some === "" ? "" : `, such as ${some}`}`;
}

/** The result of comparing the replicas of each key directly rather than by their hashes. */
export interface ComparedCopies {
  /** Keys whose owners hold different versions, and replicas on nodes that are not owners. */
  readonly differing: readonly string[];
  /**
   * Keys with a replica that does not match its digest. A client read or the scrub detects such a replica.
   */
  readonly rotten: readonly string[];
}

export async function comparedCopies(
  cluster: FaultCluster,
  bucket: string,
  keys: readonly string[],
): Promise<ComparedCopies> {
  const open = [...keys];
  const differing: string[] = [];
  const rotten: string[] = [];
  const work = async (): Promise<void> => {
    for (let key = open.pop(); key !== undefined; key = open.pop()) {
      const copies = await copiesOf(cluster, bucket, key);
      if (copies.some(({ version }) => version === ROTTEN)) {
        rotten.push(key);
        continue;
      }
      const versions = new Set(copies.filter(({ isOwner }) => isOwner).map(({ version }) => version));
      if (versions.size > 1) differing.push(`${key}: its owners have ${[...versions].join(" and ")}`);
      const strays = copies.filter(({ isOwner, version }) => !isOwner && version !== NOTHING);
      for (const { node } of strays) differing.push(`${key}: node ${node}, which is no owner, has a copy`);
    }
  };
  await Promise.all(Array.from({ length: REPLICAS_PARALLEL }, work));
  return { differing, rotten };
}

interface Copy {
  readonly node: number;
  readonly isOwner: boolean;
  readonly version: string;
}

const NOTHING = "nothing";
const ROTTEN = "a rotten row";

async function copiesOf(cluster: FaultCluster, bucket: string, key: string): Promise<Copy[]> {
  const owners = new Set(await cluster.ownersOf(bucket, key));
  return Promise.all(
    cluster.nodes.map(async (node) => {
      const copy = await cluster.replica(node, bucket, key);
      const version = copy === "rotten" ? ROTTEN : versionOf(copy);
      return { node: node.index, isOwner: owners.has(node), version };
    }),
  );
}

const REPLICAS_PARALLEL = 8;

function versionOf(replica: AdminReplica | undefined): string {
  if (replica === undefined) return NOTHING;
  const { versionVector, dotCloud, dots } = replica;
  const sorted = (entries: Readonly<Record<string, unknown>>): unknown[] =>
    Object.entries(entries).toSorted(([left], [right]) => (left < right ? -1 : 1));
  const shown = dots.map(({ actor, n, tombstone, requestId }) => ({ actor, n, tombstone, requestId }));
  return JSON.stringify({ vector: sorted(versionVector), loose: sorted(dotCloud), dots: shown });
}
