import { compareBytes } from "../../codec/bytes.ts";
import type { NodeId } from "../../node-id.ts";
import { LEAF_COUNT, type LeafHash, type LeafRange, MAX_LEAVES_PER_READ } from "../../ports/replica-store.ts";
import type { RingView } from "../../ring/preference-list.ts";
import { compareConsensus, type ConsensusSummary } from "../../version/consensus.ts";
import { isWithin } from "../../version/lifetime.ts";
import type { Sibling } from "../../version/record.ts";
import { type VectorClock, covers, includes, sameDot } from "../../version/vector-clock.ts";

/** Pure functions that determine what differs between two replicas of the same range (Dynamo §4.7). */

/**
 * Returns the leaves whose hashes differ or that only one side has. Both inputs and the result are sorted.
 */
export function differingLeaves(ours: readonly LeafHash[], theirs: readonly LeafHash[]): number[] {
  const differing: number[] = [];
  let o = 0;
  let t = 0;
  while (o < ours.length || t < theirs.length) {
    const localLeaf = ours[o];
    const remoteLeaf = theirs[t];
    const order =
      localLeaf === undefined ? 1 : remoteLeaf === undefined ? -1 : localLeaf.leaf - remoteLeaf.leaf;
    if (order <= 0) o++;
    if (order >= 0) t++;
    if (order !== 0) differing.push(order < 0 ? localLeaf!.leaf : remoteLeaf!.leaf);
    else if (compareBytes(localLeaf!.hash, remoteLeaf!.hash) !== 0) differing.push(localLeaf!.leaf);
  }
  return differing;
}

export function intersect(first: readonly number[], second: readonly number[]): number[] {
  const known = new Set(second);
  return first.filter((each) => known.has(each));
}

/** A record's version metadata, without its values. */
export interface VersionSummary {
  readonly vectorClock: VectorClock;
  /** In any order. */
  readonly siblings: readonly Pick<Sibling, "dot" | "lifetime">[];
  readonly consensus: ConsensusSummary | undefined;
}

export type Direction = "pull" | "push" | "both";

/**
 * Decides which way a record must be sent so that both sides end up with the merged result:
 *
 * - "pull" (from the peer): the peer's record subsumes the local one.
 * - "push" (to the peer): the local record subsumes the peer's.
 * - "both": otherwise. This includes records with the same versions, whose bytes can differ in fields that
 *   only one side knows.
 */
export function chooseDirection(ours: VersionSummary, theirs: VersionSummary): Direction {
  const localSubsumes = subsumes(ours, theirs);
  const remoteSubsumes = subsumes(theirs, ours);
  if (localSubsumes === remoteSubsumes) return "both";
  return localSubsumes ? "push" : "pull";
}

/** Whether merging `other` into `record` would change nothing. */
function subsumes(record: VersionSummary, other: VersionSummary): boolean {
  if (!includes(record.vectorClock, other.vectorClock)) return false;
  if (compareConsensus(record.consensus, other.consensus) < 0) return false;
  if ((record.consensus?.retainUntilMs ?? 0) < (other.consensus?.retainUntilMs ?? 0)) return false;
  // Siblings that `other` has superseded must be gone, and those it has renewed must live at least as long.
  return record.siblings.every(({ dot, lifetime }) => {
    if (!covers(other.vectorClock, dot)) return true;
    const same = other.siblings.find((theirs) => sameDot(dot, theirs.dot));
    return same !== undefined && isWithin(same.lifetime, lifetime);
  });
}

// The key range that two nodes share (Dynamo §4.7: "the key ranges that they host in common"), as partitions
// and as leaves. Both sides compute it from the same ring document, so it is never sent.

/** Returns the partitions that both nodes own, sorted. Empty if there is no ring. */
export function sharedPartitions(ring: RingView, one: NodeId, other: NodeId): number[] {
  const count = ring.current()?.parameters.partitions ?? 0;
  const shared: number[] = [];
  for (let partition = 0; partition < count; partition++) {
    if (areOwners(ring, partition, one, other)) shared.push(partition);
  }
  return shared;
}

/** The partition must exist in the ring. */
export function areOwners(ring: RingView, partition: number, one: NodeId, other: NodeId): boolean {
  const { owners } = ring.preferenceList(partition);
  return owners.includes(one) && owners.includes(other);
}

/** Returns every other node that shares a partition with `self`, sorted by ID. */
export function peerReplicas(ring: RingView, self: NodeId): NodeId[] {
  const found = new Set<NodeId>();
  const count = ring.current()?.parameters.partitions ?? 0;
  for (let partition = 0; partition < count; partition++) {
    const { owners } = ring.preferenceList(partition);
    if (owners.includes(self)) for (const owner of owners) found.add(owner);
  }
  found.delete(self);
  return [...found].sort();
}

export function partitionOfLeaf(leaf: number, partitions: number): number {
  return Math.floor(leaf / (LEAF_COUNT / partitions));
}

/**
 * Splits the leaves of these sorted partitions into groups of at most MAX_LEAVES_PER_READ, one per request.
 * Adjacent leaves are merged into ranges.
 */
export function leafGroups(partitions: readonly number[], partitionCount: number): LeafRange[][] {
  const leavesPerPartition = LEAF_COUNT / partitionCount;
  const groups: LeafRange[][] = [];
  let capacity = 0;
  for (const partition of partitions) {
    const end = (partition + 1) * leavesPerPartition;
    for (let first = partition * leavesPerPartition; first < end;) {
      if (capacity === 0) {
        groups.push([]);
        capacity = MAX_LEAVES_PER_READ;
      }
      const count = Math.min(capacity, end - first);
      append(groups.at(-1)!, { first, count });
      first += count;
      capacity -= count;
    }
  }
  return groups;
}

function append(ranges: LeafRange[], range: LeafRange): void {
  const last = ranges.at(-1);
  if (last === undefined || last.first + last.count !== range.first) ranges.push(range);
  else ranges[ranges.length - 1] = { first: last.first, count: last.count + range.count };
}
