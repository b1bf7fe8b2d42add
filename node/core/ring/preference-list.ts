import { invariant } from "../errors.ts";
import type { NodeId } from "../node-id.ts";
import { type PreferenceList, type Ring, ringAt, type RingMember, type RingNumber } from "./ring.ts";

/**
 * Computes which nodes keep each partition. Walk the ring clockwise from the partition: the first N nodes in
 * distinct zones are the owners. If there are fewer than N zones, the skipped nodes follow, in the order of
 * the walk.
 *
 * The walk goes round the whole ring. So a list has min(N, members) owners, all distinct. Every other member
 * is a fallback.
 *
 * Source: Dynamo §4.3 ("skipping positions … distinct physical nodes") and §4.6 (lists over several data
 * centres).
 */

/** The part of a ring that says who owns what. */
export interface Assignment extends Pick<Ring, "owners" | "parameters"> {
  readonly members: readonly Pick<RingMember, "id" | "zone">[];
}

/**
 * One list for each partition, in order. Owners are computed now. The fallbacks of a partition are computed
 * when they are first used, because most are never needed.
 *
 * Computed at once, they are Q·S references: 33 MB with 4,096 partitions and 1,000 members. A node that takes
 * over a ring would answer nothing for half a second or more.
 */
export function preferenceLists(ring: Assignment): readonly PreferenceList[] {
  const { partitions } = ring.parameters;
  invariant(ring.owners.length === partitions, `${ring.owners.length} owners for ${partitions} partitions`);
  const walk = new Walk(ring);
  const lists: PreferenceList[] = [];
  for (let partition = partitions - 1; partition >= 0; partition--) {
    walk.stepBackTo(partition);
    const owners = walk.owners();
    lists.push(listOf(partition, owners, () => fallbacksOf(ring, partition, owners)));
  }
  return lists.reverse();
}

/** A list whose fallbacks are computed once, when they are first used. */
export function listOf(
  partition: number,
  owners: readonly NodeId[],
  fallbacks: () => readonly NodeId[],
): PreferenceList {
  let known: readonly NodeId[] | undefined;
  return {
    partition,
    owners,
    get fallbacks() {
      return (known ??= fallbacks());
    },
  };
}

/**
 * All other members in the order of the walk, once around the ring. Last come those that own nothing, by id.
 */
function fallbacksOf(
  { members, owners: ownerOf }: Assignment,
  partition: number,
  owners: readonly NodeId[],
): readonly NodeId[] {
  const met = new Uint8Array(members.length);
  const walked: NodeId[] = [];
  const meet = (index: number): void => {
    if (met[index] === 1) return;
    met[index] = 1;
    walked.push(members[index]!.id);
  };
  for (let step = 0; step < ownerOf.length && walked.length < members.length; step++)
    meet(ownerOf[(partition + step) % ownerOf.length]!);
  members.forEach((_, index) => meet(index));
  return walked.filter((id) => !owners.includes(id));
}

/**
 * The members in the order in which a walk meets them. If it starts one partition earlier, it meets that
 * partition's owner first, and the others in the same order. So each step only moves one member to the front.
 * Members that own nothing come last, by id.
 */
class Walk {
  readonly #ring: Assignment;
  readonly #order: Uint16Array;
  /** How many of the N owners can be in different zones. */
  readonly #maxZones: number;

  constructor(ring: Assignment) {
    this.#ring = ring;
    this.#order = Uint16Array.from(ring.members, (_, index) => index);
    this.#maxZones = Math.min(ring.parameters.replicas, new Set(ring.members.map(({ zone }) => zone)).size);
    for (let partition = ring.owners.length - 1; partition >= 0; partition--) this.stepBackTo(partition);
  }

  stepBackTo(partition: number): void {
    const owner = this.#ring.owners[partition]!;
    const at = this.#order.indexOf(owner);
    invariant(at >= 0, `partition ${partition} belongs to member ${owner} of ${this.#order.length}`);
    this.#order.copyWithin(1, 0, at);
    this.#order[0] = owner;
  }

  /** The first N nodes in distinct zones. If there are too few zones, skipped nodes follow. */
  owners(): NodeId[] {
    const { members, parameters } = this.#ring;
    const zones: string[] = [];
    const owners: NodeId[] = [];
    const passedOver: NodeId[] = [];
    for (const index of this.#order) {
      const { id, zone } = members[index]!;
      if (zones.length === this.#maxZones || zones.includes(zone)) {
        passedOver.push(id);
      } else {
        zones.push(zone);
        owners.push(id);
      }
      const isWhole = owners.length === this.#maxZones;
      if (isWhole && owners.length + passedOver.length >= parameters.replicas) break;
    }
    return owners.concat(passedOver.slice(0, parameters.replicas - owners.length));
  }
}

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

/** The ring that this node serves, as the data path sees it; kept by reconfig/ring-manager.ts. */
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
   * False while this node's ring store is new and can be admitted (ring.ts). Also false once the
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
