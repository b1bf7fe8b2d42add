import { ByteWriter, latin1Of } from "../codec/bytes.ts";
import type { NodeId } from "../node-id.ts";
import type { Digester } from "../ports/runtime.ts";

/**
 * The numbered ring document (Dynamo §4.2, §4.8.1, strategy 3 of §6.2). It says who is a member, and who owns
 * which partition. It is immutable: a change of membership makes a new document with the next epoch.
 *
 * Addresses, software versions and health are not in it. Nodes learn them from each other.
 */
export interface Ring {
  readonly format: 1;
  readonly clusterId: string;
  /** Raised only by recovery from a lost majority. A higher generation fences every epoch of a lower one. */
  readonly generation: number;
  /** 1 for the first ring, then one more for each step (reconfig/transitions.ts). */
  readonly epoch: number;
  readonly parameters: RingParameters;
  /** Features that every member supports. Once all support more, a new epoch raises it. */
  readonly featureLevel: number;
  /** Ascending by id. */
  readonly members: readonly RingMember[];
  /** For each partition, the index of its owner in `members`. */
  readonly owners: readonly number[];
  /** The change under way, null in a settled ring. */
  readonly change: RingChange | null;
  /** The oldest epoch of this generation whose reads and writes replicas still serve (`fence`). */
  readonly minAcceptedEpoch: number;
  /**
   * Nodes that are no longer members, but may still send copies and hints to members. So seal rounds ask them
   * too. Ascending; left out if empty.
   */
  readonly departed?: readonly NodeId[];
  /** Each name once, in the order in which they were given; left out if empty. */
  readonly buckets?: readonly BucketSettings[];
}

/** Fixed for the life of a cluster. Nodes with other parameters refuse each other. */
export interface RingParameters {
  /** Q: a power of two, 8 to 65,536. */
  readonly partitions: number;
  /** N: copies of each key, 1 to 7. */
  readonly replicas: number;
  readonly hash: "md5";
  readonly leafFormat: 1;
}

export interface RingMember {
  readonly id: NodeId;
  /** Failure domain; empty if none was given. */
  readonly zone: string;
  readonly state: "active" | "joining" | "leaving";
  /**
   * The ring store that votes for this member: 16 hex digits, drawn at random when the store is created.
   *
   * If the member has another store, it has lost its promises. It abstains until an epoch lists the new
   * store. The other members decide that epoch.
   */
  readonly ringStore: string;
}

/**
 * In both phases `owners` are the owners before the change, and `nextOwners` those after it. Members that
 * join are "joining" and own nothing in `owners`. Members that leave are "leaving" and own nothing in
 * `nextOwners`.
 *
 * - transfer: reads go to the previous owners, writes to both. The data moves. The change can be cancelled.
 * - flipped: reads go to the new owners, writes still to both, until no read by an earlier epoch can be
 *   answered.
 */
export interface RingChange {
  readonly changeId: string;
  readonly type: "join" | "leave" | "replace";
  readonly phase: "transfer" | "flipped";
  readonly nextOwners: readonly number[];
}

/** The nodes that keep a partition's keys, in the order of the clockwise walk. */
export interface PreferenceList {
  readonly partition: number;
  /** The N owners, or fewer if the ring has fewer members. They are asked to coordinate in this order. */
  readonly owners: readonly NodeId[];
  /** Every other member in walk order. They stand in for owners that cannot be reached. */
  readonly fallbacks: readonly NodeId[];
}

/** The place of a ring in the order of all rings of its cluster. */
export type RingNumber = Pick<Ring, "generation" | "epoch">;

/** The first ring of every cluster. */
export const FORMED: RingNumber = { generation: 0, epoch: 1 };

export interface NumberedRing {
  readonly ring: Ring;
  /** document.ts `ringDigest`. */
  readonly digest: string;
}

/** Negative if `a` is older than `b`. A later generation fences every epoch of an earlier one. */
export function compareRings(a: RingNumber, b: RingNumber): number {
  return a.generation - b.generation || a.epoch - b.epoch;
}

export function describe({
  clusterId,
  generation,
  epoch,
}: Pick<Ring, "clusterId" | "generation" | "epoch">): string {
  return `the ring of cluster ${clusterId}, epoch ${epoch}, generation ${generation}`;
}

/**
 * The ring before or after the current change, with only the members and owners of that time. A settled ring
 * stays as it is. Otherwise the walk in preference-list.ts could make a joining member an owner, because of
 * its zone.
 */
export function ringAt(ring: Ring, when: "before" | "after"): Ring {
  if (ring.change === null) return ring;
  const absent = when === "before" ? "joining" : "leaving";
  const places = new Map<number, number>();
  const members = ring.members.filter(({ state }, index) => {
    if (state === absent) return false;
    places.set(index, places.size);
    return true;
  });
  const owners = when === "before" ? ring.owners : ring.change.nextOwners;
  return {
    ...ring,
    members: members.map((member) => ({ ...member, state: "active" })),
    owners: owners.map((owner) => places.get(owner)!),
    change: null,
  };
}

/**
 * The members that decide the next epoch. Until the flip, these are the members before the change. From then
 * on, they are the members after it. So a joining node that dies, or a leaving node that is gone, cannot
 * block the next epoch.
 *
 * Only the decided document of an epoch says who decides the next one. So two answers are not possible.
 */
export function votersOf(ring: Pick<Ring, "members" | "change">): readonly RingMember[] {
  if (ring.change === null) return ring.members;
  const absent = ring.change.phase === "flipped" ? "leaving" : "joining";
  return ring.members.filter(({ state }) => state !== absent);
}

/**
 * True if a node may acknowledge writes although its ring store is not the one listed (`isAdmitted`).
 *
 * Normally it must wait until an epoch lists its new store. Before the loss, it may have served a later ring
 * than the one that it has now. Then it refused requests that it would accept now. The epoch that lists the
 * new store is later than all rings that it served before.
 *
 * If too many voters have lost their stores, no such epoch can be decided. Then the node stops waiting, and
 * writes go on.
 *
 * @param isLost whether the member says that its store is not the one listed
 */
export function mayAcknowledgeUnlisted(
  ring: Pick<Ring, "members" | "change">,
  self: NodeId,
  isLost: (id: NodeId) => boolean,
): boolean {
  const voters = votersOf(ring);
  const able = voters.filter(({ id }) => id !== self && !isLost(id));
  return able.length <= voters.length / 2;
}

/**
 * True if the ring lists this node with this ring store. Then the node remembers every promise that it made
 * for the next epoch.
 */
export function isAdmitted(ring: Pick<Ring, "members">, self: NodeId, store: string): boolean {
  return ring.members.some(({ id, ringStore }) => id === self && ringStore === store);
}

/** This node's state in the ring. "left" means that it is not a member: it refuses to serve, and says so. */
export function standingOf(ring: Pick<Ring, "members">, self: NodeId): RingMember["state"] | "left" {
  return ring.members.find(({ id }) => id === self)?.state ?? "left";
}

/**
 * Departed nodes are no longer members, but may still have copies or hints, which they hand over to members.
 * So seal rounds ask them like members, as long as the ring lists them as departed.
 *
 * A released node has nothing left, or was away for too long. Then its copies are given up: they may contain
 * deleted keys whose tombstones have been removed since.
 *
 * Invariant: the ring document alone says which nodes a round asks. If a round did not ask a node, its ring
 * had already released that node. Members accept nothing from the node until it has this ring or a later one.
 * A node that the ring lists neither as member nor as departed must not send its copies to anyone.
 */

/** The departed nodes, ascending. */
export function departedOf(ring: Ring | undefined): readonly NodeId[] {
  return ring?.departed ?? [];
}

/** True if this node's copies are given up: it must neither send nor serve them. */
export function isGivenUp(ring: Ring, self: NodeId): boolean {
  return !ring.members.some(({ id }) => id === self) && !departedOf(ring).includes(self);
}

/** The same ring with these nodes added to the departed ones. Members are left out. */
export function departing(ring: Ring, nodes: readonly NodeId[]): Ring {
  const members = new Set(ring.members.map(({ id }) => id));
  const all = new Set([...departedOf(ring), ...nodes].filter((id) => !members.has(id)));
  const { departed: _, ...rest } = ring;
  return all.size === 0 ? rest : { ...rest, departed: [...all].sort() };
}

/**
 * A key's place on the ring: MD5 of bucket and key, 16 bytes (Dynamo §4.2). The length of the bucket comes
 * first, so that different pairs never give the same bytes.
 */
export function positionOf(
  { bucket, key }: { bucket: Uint8Array; key: Uint8Array },
  hash: Digester,
): Uint8Array {
  return hash.md5(new ByteWriter(1 + bucket.length + key.length).bytes(bucket).raw(key).finish());
}

/**
 * The partition of a position: its top bits. `partitionCount` is a power of two up to 65,536. So a partition
 * is one contiguous range in the index on positions.
 */
export function partitionOf(position: Uint8Array, partitionCount: number): number {
  return Math.floor((((position[0]! << 8) | position[1]!) * partitionCount) / 65_536);
}

/**
 * The last position of one of `shares` equal parts of the ring, the first of which is 0. For part −1 the
 * place before all positions: no key is known whose MD5 is all zero. `shares` is at most 65,536.
 */
export function endOfShare(share: number, shares: number): Uint8Array {
  const end = Math.floor(((share + 1) * 65_536) / shares) - 1;
  if (end < 0) return new Uint8Array(16);
  const position = new Uint8Array(16).fill(0xff);
  position[0] = end >> 8;
  position[1] = end & 0xff;
  return position;
}

/**
 * Decides what a replica that serves `ring` does with a read or write. `planned` is the number of the ring by
 * which the coordinator planned it.
 *
 * - "stale": the generation is older, or the epoch is older than this ring accepts. The replica refuses and
 *   sends its own number. The coordinator takes the later ring, and plans again within the same request.
 * - "fetch": the ring is later. The replica stores that ring before it answers, because it may no longer be a
 *   member. What it coordinates itself is then planned by that ring or a later one.
 *
 * Begin, flip and release raise the accepted epoch:
 *
 * - After a begin, a write must not go only to the previous owners.
 * - After a flip, a read must not ask the previous owners.
 * - After a release, late messages of the released node must not be answered.
 *
 * End, cancel and admit do not raise it. Requests that were planned before them go to the same owners
 * or to more.
 */
export function fence(ring: Ring, planned: RingNumber): "serve" | "stale" | "fetch" {
  if (compareRings(planned, ring) > 0) return "fetch";
  if (planned.generation < ring.generation || planned.epoch < ring.minAcceptedEpoch) return "stale";
  return "serve";
}

/**
 * What later writes to a bucket get where they say nothing themselves. The ring document has these settings.
 * So every member has them on disk before it serves, and their changes have one order.
 */
export interface BucketSettings {
  /** 1 to 255 bytes as UTF-8. A bucket whose name is no text has no settings. */
  readonly name: string;
  /** Default `ttl_s`, at least 1. Without it, values live for ever. */
  readonly ttlSeconds?: number;
  /** Default `max_age_s`, at least `ttlSeconds`. Without it, no renewal goes beyond the first expiry. */
  readonly maxAgeSeconds?: number;
  /** Readers see the latest value alone (version/record.ts). Without it, they see all concurrent ones. */
  readonly conflicts?: "latest";
}

export const MAX_BUCKETS = 256;

/**
 * The databases of Redis clients. These clients cannot merge siblings, so the buckets always show the latest
 * value. The list of settings can give them an expiry.
 */
export const REDIS_DATABASES = 16;

export function redisBucket(database: number): string {
  return `redis.${database}`;
}

const redisBuckets: readonly BucketSettings[] = Array.from({ length: REDIS_DATABASES }, (_, database) => ({
  name: redisBucket(database),
  conflicts: "latest",
}));

export function isRedisBucket(name: string): boolean {
  return redisBuckets.some((bucket) => bucket.name === name);
}

/** The settings that a bucket really gets if somebody asks for these. */
export function allowedSettings(asked: BucketSettings): BucketSettings {
  return isRedisBucket(asked.name) ? { ...asked, conflicts: "latest" } : asked;
}

/** Finds the settings of a bucket by its bytes. It keeps the table of the list that it saw last. */
export class BucketTable {
  #buckets: readonly BucketSettings[] | undefined;
  #byName: ReadonlyMap<string, BucketSettings> = tableOf([]);

  find(bucket: Uint8Array, buckets: readonly BucketSettings[] | undefined): BucketSettings | undefined {
    if (buckets !== this.#buckets) {
      this.#buckets = buckets;
      this.#byName = tableOf(buckets ?? []);
    }
    return this.#byName.get(latin1Of(bucket));
  }
}

function tableOf(buckets: readonly BucketSettings[]): ReadonlyMap<string, BucketSettings> {
  const table = new Map(redisBuckets.map((settings) => [latin1Of(utf8.encode(settings.name)), settings]));
  for (const settings of buckets) table.set(latin1Of(utf8.encode(settings.name)), settings);
  return table;
}

const utf8 = new TextEncoder();
