import { type NodeId, parseNodeId } from "../../../node/core/node-id.ts";
import { claim } from "../../../node/core/ring/claim.ts";
import type { Ring, RingMember } from "../../../node/core/ring/ring.ts";

/** The IDs sort in the order of `n`. */
export function nodeId(n: number): NodeId {
  return parseNodeId(`00000000-0000-4000-8000-${String(n).padStart(12, "0")}`);
}

/** Members 0 to count−1, assigned round-robin to `zoneCount` zones. 0 means no zones. */
export function makeMembers(count: number, zoneCount = 0): RingMember[] {
  return Array.from({ length: count }, (_, n) => member(n, zoneCount === 0 ? "" : `zone-${n % zoneCount}`));
}

export function member(n: number, zone = ""): RingMember {
  return { id: nodeId(n), zone, state: "active", ringStore: ringStoreId(nodeId(n)) };
}

/** The ID of a node's n-th ring store. Its 16 hex digits encode the node and `n`. */
export function ringStoreId(id: NodeId, n = 0): string {
  return id.slice(-12) + n.toString(16).padStart(4, "0");
}

/** Builds a stable ring. Unless `owners` is given, `claim` assigns the partitions. */
export function makeRing(options: {
  members: readonly RingMember[];
  replicas?: number;
  partitions?: number;
  owners?: readonly number[];
}): Ring {
  const { members, replicas = 3 } = options;
  const partitions = options.owners?.length ?? options.partitions ?? 256;
  return {
    format: 1,
    clusterId: "test",
    generation: 0,
    epoch: 1,
    parameters: { partitions, replicas, hash: "md5", leafFormat: 1 },
    featureLevel: 1,
    members,
    owners: options.owners ?? claim({ partitions, replicas, members }),
    change: null,
    minAcceptedEpoch: 1,
  };
}

/** Counts the partitions of each member index below `count`. */
export function countLoads(owners: readonly number[], count: number): number[] {
  const loads = new Array<number>(count).fill(0);
  for (const owner of owners) loads[owner]!++;
  return loads;
}

/** Counts the windows of `span` consecutive partitions, with wraparound, in which a label repeats. */
export function countWindowsWithDuplicates<T>(labels: readonly T[], span: number): number {
  return labels.filter((_, start) => {
    const window = Array.from({ length: span }, (__, i) => labels[(start + i) % labels.length]);
    return new Set(window).size < span;
  }).length;
}
