import type { ClusterNode } from "./cluster.ts";

/** Which nodes and partitions can serve. The console loads this without the health rules (health.ts). */

/** A node that merely missed this poll is not down; its last reported state still applies. */
export function isDown({ responded, status }: ClusterNode): boolean {
  return !responded && status === "down";
}

/** A recovering node has lost data, so its responses do not count toward a read quorum. */
export function canRead(node: ClusterNode): boolean {
  return isPresent(node) && (node.state === "serving" || node.state === "read_only");
}

export function acceptsWrites(node: ClusterNode): boolean {
  return isPresent(node) && (node.state === "serving" || node.state === "recovering");
}

export function isPresent(node: ClusterNode): boolean {
  return !isDown(node) && node.forgotten !== true;
}

/**
 * What is needed to decide whether every key is available with the default quorums.
 *
 * A read is only guaranteed to see an earlier write if R owners respond. With fewer, a get may still succeed
 * because fallback nodes count toward R, but it can miss the latest write, so the partition counts as
 * unavailable. Writes can go to fallback nodes and therefore need only any W nodes of the ring.
 */
export interface Quorums {
  /** The owners of each partition, as node indexes. */
  readonly owners: readonly (readonly number[])[];
  readonly members: number;
  readonly replicas: number;
  readonly readQuorum: number;
  readonly writeQuorum: number;
}

/** Returns, for each partition, whether its reads fail or may return stale data. */
export function flagUnavailablePartitions(
  { owners, readQuorum }: Quorums,
  isReadable: (index: number) => boolean,
): boolean[] {
  return owners.map((indexes) => indexes.filter(isReadable).length < Math.min(readQuorum, indexes.length));
}

export function countUnavailablePartitions(quorums: Quorums, isReadable: (index: number) => boolean): number {
  return flagUnavailablePartitions(quorums, isReadable).filter(Boolean).length;
}

/** The number of members that must accept writes for the write quorum to be reachable. */
export function requiredWriters({ writeQuorum, replicas, members }: Omit<Quorums, "owners">): number {
  return Math.min(writeQuorum, replicas, members);
}
