import type { NodeId } from "../node-id.ts";
import { listOf, preferenceLists } from "./preference-list.ts";
import { ringAt } from "./ring-members.ts";
import type { PreferenceList, Ring, RingNumber } from "./ring.ts";

/**
 * Where the reads and writes of a partition go, also during a change.
 *
 * A write needs W in each set of owners. So with R + W > N every read finds it, by the epoch before the flip
 * or after it. Source: Garage. Its Jepsen tests lost writes in 10 of 10 runs of layout changes before it did
 * this, and in none after.
 */
export interface PartitionRoutes {
  /** The replica set that reads use. It is one of `writeSets`. */
  readonly read: PreferenceList;
  /** One replica set or, if the change moves the partition, the old and the new one. */
  readonly writeSets: readonly PreferenceList[];
  /** The owners of all sets, beginning with those that are in both. */
  readonly writeOwners: readonly NodeId[];
}

/**
 * One entry for each partition, in order. During a change this costs twice as much as `preferenceLists`.
 *
 * Invariant: every member, including one that is joining or leaving, is an owner or a fallback node of every
 * replica set. Any W members can therefore form a sloppy quorum for each set, in every phase of a change.
 *
 * An owner of one set is only a fallback node for the other: it stores a hint there, and is not a primary
 * replica for reads. It comes last, so that a node outside both sets can serve both with one hint.
 */
export function routesOf(ring: Ring): readonly PartitionRoutes[] {
  if (ring.change === null) return preferenceLists(ring).map(singleSet);
  const before = preferenceLists(ringAt(ring, "before"));
  const after = preferenceLists(ringAt(ring, "after"));
  const isFlipped = ring.change.phase === "flipped";
  const members = ring.members.map(({ id }) => id);
  return (isFlipped ? after : before).map((active, partition) => {
    const [old, next] = [before[partition]!.owners, after[partition]!.owners];
    const writeOwners = [...new Set([...old.filter((id) => next.includes(id)), ...old, ...next])];
    const replicaSet = (owners: readonly NodeId[]): PreferenceList =>
      listOf(partition, owners, () => {
        const others = [...new Set([...active.fallbacks, ...members])];
        const outside = others.filter((id) => !writeOwners.includes(id));
        return [...outside, ...writeOwners.filter((id) => !owners.includes(id))];
      });
    if (sameSet(old, next)) return singleSet(replicaSet(active.owners));
    const writeSets = [replicaSet(old), replicaSet(next)];
    return { read: writeSets[isFlipped ? 1 : 0]!, writeSets, writeOwners };
  });
}

function singleSet(list: PreferenceList): PartitionRoutes {
  return { read: list, writeSets: [list], writeOwners: list.owners };
}

function sameSet(a: readonly NodeId[], b: readonly NodeId[]): boolean {
  return a.length === b.length && a.every((id) => b.includes(id));
}

/** The ring that this node serves, as the data path sees it; kept by ring-change/ring-keeper.ts. */
export interface RingState {
  /** Undefined until this node serves a ring. */
  current(): Ring | undefined;
  /** Hex digest of the current ring document; empty without one. */
  hash(): string;
  /** Throws InvariantBroken without a ring. Precomputed: costs an array access. */
  preferenceList(partition: number): PreferenceList;
}

/** The same for code that plans requests, or answers requests that other nodes have planned. */
export interface PlanningRing extends RingState {
  /** Where reads and writes go. Its `read` is the `preferenceList`. Equally cheap. */
  routes(partition: number): PartitionRoutes;
  /** False without a ring, and once this node has left it. */
  isMember(): boolean;
  /**
   * False while this node's ring store is new and can be admitted (ring/ring-members.ts). Also false once the
   * node has left the ring. True without a ring.
   */
  mayAcknowledge(): boolean;
  /**
   * Gets this ring or a later one from the peer, which is said to have it. Resolves once this node has stored
   * it and serves it, or has failed to get it.
   *
   * Never rejects, and takes at most 12 s. Simultaneous calls for the same peer share one exchange.
   */
  catchUp(peer: NodeId, ring: RingNumber): Promise<void>;
}

/** The parts of a ring that tell which nodes keep a partition during a change. */
export type KeepersRing = RingState & Pick<PlanningRing, "routes">;

/**
 * The owners before and after the current change, which all get writes. The ring must have this partition.
 */
export function keepersOf(ring: KeepersRing, partition: number): readonly NodeId[] {
  return ring.routes(partition).writeOwners;
}
