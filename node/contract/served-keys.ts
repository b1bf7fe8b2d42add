/**
 * Whether every key can be read and written, with the quorums of requests that do not name them.
 *
 * A read of an earlier write needs R of the owners themselves. With fewer, a get may still be answered, as
 * stand-ins vote too. But it can miss the latest write, so such a partition counts as not served. Writes can
 * go to stand-ins. So they only need W nodes of the ring.
 */
export interface Quorums {
  /** The owners of each partition, as indexes of nodes. */
  readonly owners: readonly (readonly number[])[];
  readonly members: number;
  readonly replicas: number;
  readonly readQuorum: number;
  readonly writeQuorum: number;
}

/** For each partition, whether its reads fail or may be out of date. */
export function arePartitionsUnserved(
  { owners, readQuorum }: Quorums,
  canRead: (index: number) => boolean,
): boolean[] {
  return owners.map((indexes) => indexes.filter(canRead).length < Math.min(readQuorum, indexes.length));
}

/** How many these are. */
export function unservedPartitions(quorums: Quorums, canRead: (index: number) => boolean): number {
  return arePartitionsUnserved(quorums, canRead).filter(Boolean).length;
}

/** Nodes of the ring that must take writes. */
export function writersNeeded({ writeQuorum, replicas, members }: Omit<Quorums, "owners">): number {
  return Math.min(writeQuorum, replicas, members);
}
