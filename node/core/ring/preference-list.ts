import { invariant } from "../errors.ts";
import type { NodeId } from "../node-id.ts";
import {
  isForgotten,
  type PreferenceList,
  type Ring,
  ringAt,
  type RingMember,
  type RingVersion,
} from "./ring.ts";

/**
 * Preference lists: which nodes store each partition. Walking the ring clockwise from the partition, the
 * first N nodes in distinct zones are its owners. With fewer than N zones, the skipped nodes fill the
 * remaining slots in walk order.
 *
 * The walk covers the entire ring, so a list has min(N, members) distinct owners, and every other member is a
 * fallback node.
 *
 * See Dynamo §4.3 ("skipping positions … distinct physical nodes") and §4.6 (lists that span data centers).
 */

/** The fields of a ring that determine ownership. */
export interface Assignment extends Pick<Ring, "owners" | "parameters"> {
  readonly members: readonly Pick<RingMember, "id" | "zone">[];
}

/**
 * Returns one list per partition, in order. Owners are computed eagerly and fallbacks on first use, because
 * most are never needed.
 *
 * Computing all fallbacks would take Q·S references (33 MB for 4,096 partitions and 1,000 members) and would
 * block a node that installs a ring for half a second or more.
 */
export function preferenceLists(ring: Assignment): readonly PreferenceList[] {
  const { partitions } = ring.parameters;
  invariant(ring.owners.length === partitions, `${ring.owners.length} owners for ${partitions} partitions`);
  const walk = new Walk(ring);
  const lists: PreferenceList[] = [];
  for (let partition = partitions - 1; partition >= 0; partition--) {
    walk.stepBackTo(partition);
    const owners = walk.owners();
    lists.push(createLazyList(partition, owners, () => computeFallbacks(ring, partition, owners)));
  }
  return lists.reverse();
}

/** Creates a list whose fallbacks are computed on first use and then cached. */
export function createLazyList(
  partition: number,
  owners: readonly NodeId[],
  fallbacks: () => readonly NodeId[],
): PreferenceList {
  let cached: readonly NodeId[] | undefined;
  return {
    partition,
    owners,
    get fallbacks() {
      return (cached ??= fallbacks());
    },
  };
}

/** Returns all other members in walk order, followed by those that own no partition, sorted by ID. */
function computeFallbacks(
  { members, owners: ownerReference }: Assignment,
  partition: number,
  owners: readonly NodeId[],
): readonly NodeId[] {
  const visited = new Uint8Array(members.length);
  const walkOrder: NodeId[] = [];
  const visit = (index: number): void => {
    if (visited[index] === 1) return;
    visited[index] = 1;
    walkOrder.push(members[index]!.id);
  };
  for (let step = 0; step < ownerReference.length && walkOrder.length < members.length; step++)
    visit(ownerReference[(partition + step) % ownerReference.length]!);
  members.forEach((_, index) => visit(index));
  return walkOrder.filter((id) => !owners.includes(id));
}

/**
 * The members in the order in which a clockwise walk visits them. A walk that starts one partition earlier
 * visits that partition's owner first and the others in the same order, so each step only moves one member to
 * the front. Members that own no partition come last, sorted by ID.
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

  /** Returns the first N nodes in distinct zones, padded with skipped nodes if there are too few zones. */
  owners(): NodeId[] {
    const { members, parameters } = this.#ring;
    const zones: string[] = [];
    const owners: NodeId[] = [];
    const skipped: NodeId[] = [];
    for (const index of this.#order) {
      const { id, zone } = members[index]!;
      if (zones.length === this.#maxZones || zones.includes(zone)) {
        skipped.push(id);
      } else {
        zones.push(zone);
        owners.push(id);
      }
      const hasAllZones = owners.length === this.#maxZones;
      if (hasAllZones && owners.length + skipped.length >= parameters.replicas) break;
    }
    return owners.concat(skipped.slice(0, parameters.replicas - owners.length));
  }
}

/**
 * Where a partition's reads and writes go, including during a membership change.
 *
 * A write needs W acks in each replica set, so with R + W > N every read sees it, whether it uses the epoch
 * before or after the cutover. The technique comes from Garage, whose Jepsen tests lost writes in 10 of 10
 * runs with layout changes before it was adopted, and in none afterward.
 */
export interface PartitionRoutes {
  /** The replica set that reads use. It is one of `writeSets`. */
  readonly read: PreferenceList;
  /** One replica set, or both the old and the new one if the change moves the partition. */
  readonly writeSets: readonly PreferenceList[];
  /** The owners of all sets, starting with those that are in both. */
  readonly writeOwners: readonly NodeId[];
}

/**
 * Returns one entry per partition, in order. During a change this costs twice as much as `preferenceLists`.
 *
 * Invariant: every member, including one that is joining or leaving, is an owner or a fallback node of every
 * replica set. Any W members can therefore form a sloppy quorum for each set, in every phase of a change.
 *
 * An owner of one set is only a fallback node for the other: it stores a hint there and is not a primary
 * replica for reads. It comes last, so that a node outside both sets can serve both with one hint.
 */
export function computeRoutes(ring: Ring): readonly PartitionRoutes[] {
  if (ring.change === null) return preferenceLists(ring).map(singleSet);
  const before = preferenceLists(ringAt(ring, "before"));
  const after = preferenceLists(ringAt(ring, "after"));
  const isCutover = ring.change.phase === "cutover";
  const members = ring.members.map(({ id }) => id);
  return (isCutover ? after : before).map((active, partition) => {
    const [old, next] = [before[partition]!.owners, after[partition]!.owners];
    const writeOwners = [...new Set([...old.filter((id) => next.includes(id)), ...old, ...next])];
    const replicaSet = (owners: readonly NodeId[]): PreferenceList =>
      createLazyList(partition, owners, () => {
        const others = [...new Set([...active.fallbacks, ...members])];
        const outside = others.filter((id) => !writeOwners.includes(id));
        return [...outside, ...writeOwners.filter((id) => !owners.includes(id))];
      });
    if (sameSet(old, next)) return singleSet(replicaSet(active.owners));
    const writeSets = [replicaSet(old), replicaSet(next)];
    return { read: writeSets[isCutover ? 1 : 0]!, writeSets, writeOwners };
  });
}

function singleSet(list: PreferenceList): PartitionRoutes {
  return { read: list, writeSets: [list], writeOwners: list.owners };
}

function sameSet(a: readonly NodeId[], b: readonly NodeId[]): boolean {
  return a.length === b.length && a.every((id) => b.includes(id));
}

/** The data path's view of this node's active ring. Implemented by reconfig/ring-manager.ts. */
export interface RingView {
  /** Undefined until this node has an active ring. */
  current(): Ring | undefined;
  /** The hex digest of the current ring document, or "" if there is none. */
  hash(): string;
  /** A precomputed array lookup. Throws InvariantViolation if there is no ring. */
  preferenceList(partition: number): PreferenceList;
}

/** The view needed to plan requests, or to handle requests that other nodes have planned. */
export interface PlanningRing extends RingView {
  /** Also a precomputed lookup. The `read` set of the result is the `preferenceList`. */
  routes(partition: number): PartitionRoutes;
  /** False if there is no ring or this node has left it or was forgotten. */
  isMember(): boolean;
  /**
   * Whether this node's acks may count for a quorum. False if it has lost ring.json and is waiting for the
   * other members to admit it again (see `mayAcknowledgeUnlisted`), and after it has left the ring. True if
   * there is no ring.
   */
  mayAcknowledge(): boolean;
  /**
   * Fetches this ring version or a later one from a peer that is reported to have it. Resolves once this node
   * has persisted and activated it, or has failed to fetch it.
   *
   * Never rejects, and takes at most 12 s. Concurrent calls for the same peer share one exchange.
   */
  catchUp(peer: NodeId, ring: RingVersion): Promise<void>;
}

/** The view needed to determine which nodes store a partition during a change. */
export type RoutingRing = RingView & Pick<PlanningRing, "routes">;

/** The owners that serve reads, without forgotten members. The partition must exist. */
export function survivingOwnersOf(ring: RingView, partition: number): readonly NodeId[] {
  return ring.preferenceList(partition).owners.filter((id) => !isForgotten(ring.current(), id));
}

/** The owners before and after the current change, all of which receive writes. The partition must exist. */
export function writeOwnersOf(ring: RoutingRing, partition: number): readonly NodeId[] {
  return ring.routes(partition).writeOwners;
}
