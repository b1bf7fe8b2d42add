import { ByteWriter, toLatin1 } from "../codec/bytes.ts";
import type { NodeId } from "../node-id.ts";
import type { Digester } from "../ports/runtime.ts";
import { toClientName } from "../version/item-name.ts";

/**
 * The versioned ring document (Dynamo §4.2, §4.8.1, and strategy 3 of §6.2), which lists the members and the
 * owner of each partition. It is immutable: a membership change produces a new document with the next epoch.
 *
 * Addresses, software versions and health are not part of it; nodes learn those through gossip.
 */
export interface Ring {
  readonly format: 1;
  readonly clusterId: string;
  /**
   * Incremented only when the members continue without a majority (reconfig/forget.ts). A higher generation fences
   * every epoch of a lower one.
   */
  readonly generation: number;
  /** 1 for the first ring, and incremented by each step (reconfig/transitions.ts). */
  readonly epoch: number;
  readonly parameters: RingParameters;
  /** The feature level that every member supports. A new epoch raises it once all of them support more. */
  readonly featureLevel: number;
  /** Sorted by ID. */
  readonly members: readonly RingMember[];
  /** For each partition, the index of its owner in `members`. */
  readonly owners: readonly number[];
  /** The membership change in progress, or null if the ring is stable. */
  readonly change: RingChange | null;
  /** The oldest epoch of this generation for which replicas still accept reads and writes (see `fence`). */
  readonly minAcceptedEpoch: number;
  /**
   * Former members that may still hand off data or hints to members, and therefore take part in tombstone GC
   * rounds. Sorted; omitted if empty.
   */
  readonly departed?: readonly NodeId[];
  /** Names are unique and stay in the order in which they were submitted. Omitted if empty. */
  readonly buckets?: readonly BucketSettings[];
  /** What was lost with nodes or files. Omitted if nothing was, and once an administrator has acknowledged it. */
  readonly loss?: DataLoss;
}

/** The lists are sorted, and the first two are disjoint. */
export interface AffectedPartitions {
  /** No owner of these has kept its data. */
  readonly lostPartitions: readonly number[];
  /** At least W owners of these have lost data, so they may lack writes. */
  readonly incompletePartitions: readonly number[];
  /** In these, single keys have no intact copy (repair/corrupt-rows.ts). */
  readonly damagedPartitions: readonly number[];
}

/** At least one list is not empty. */
export interface DataLoss extends AffectedPartitions {
  /** The cluster time at which the first lost or incomplete partition was recorded, or else the first damaged one. */
  readonly declaredMs: number;
}

/**
 * Adds `found` to an earlier loss. `declaredMs` stays the time at which partitions first lost data, because only a
 * backup from before then is complete.
 */
export function mergeLosses(
  earlier: DataLoss | undefined,
  found: Partial<AffectedPartitions>,
  declaredMs: number,
): DataLoss | undefined {
  const union = (list: keyof AffectedPartitions): number[] =>
    [...new Set([...(earlier?.[list] ?? []), ...(found[list] ?? [])])].sort((a, b) => a - b);
  const lostPartitions = union("lostPartitions");
  const incompletePartitions = union("incompletePartitions").filter((each) => !lostPartitions.includes(each));
  const affected = { lostPartitions, incompletePartitions, damagedPartitions: union("damagedPartitions") };
  if (Object.values(affected).every(({ length }) => length === 0)) return undefined;
  const hasOnlyKeys = (loss: AffectedPartitions): boolean =>
    loss.lostPartitions.length + loss.incompletePartitions.length === 0;
  const keepsTime = earlier !== undefined && hasOnlyKeys(earlier) === hasOnlyKeys(affected);
  return { ...affected, declaredMs: keepsTime ? earlier.declaredMs : declaredMs };
}

/** Whether the ring reports lost keys in the partition of this position. */
export function isReportedDamaged(ring: Ring | undefined, position: Uint8Array): boolean {
  return ring?.loss?.damagedPartitions.includes(partitionOf(position, ring.parameters.partitions)) === true;
}

/** Fixed for the lifetime of a cluster. Nodes with different parameters reject each other. */
export interface RingParameters {
  /** Q: a power of two, 8 to `MAX_PARTITIONS`. */
  readonly partitions: number;
  /** N: the number of replicas of each key, 1 to 7. */
  readonly replicas: number;
  readonly hash: "md5";
  readonly leafFormat: 1;
}

export interface RingMember {
  readonly id: NodeId;
  /** The failure domain, or "" if none is configured. */
  readonly zone: string;
  readonly state: "active" | "joining" | "leaving";
  /**
   * The ID of the member's *ring store*, the file ring.json that holds its ring and its Paxos state: 16 hex
   * digits, generated at random when the file is created. A *new* ring store is one that the ring does not
   * list.
   *
   * A member whose store has a different ID has lost its Paxos promises. It abstains until the other members
   * decide an epoch that lists the new store, which *admits* it.
   */
  readonly ringStore: string;
  /**
   * An administrator has declared the member and its data permanently lost (forget.ts in reconfig). It keeps its
   * partitions until a leave or a replace has moved them, so that no node answers for data that it lacks. But it has no
   * vote, nothing waits for it, and it is evicted in case it returns (`isEvicted`).
   */
  readonly forgotten?: true;
}

/**
 * A membership change in progress. In both phases, `owners` holds the owners before the change and
 * `nextOwners` those after it. Joining members own nothing in `owners`, and leaving members own nothing in
 * `nextOwners`.
 *
 * - transfer: reads go to the previous owners and writes to both sets while the data moves. The change can
 *   still be canceled.
 * - cutover: reads go to the new owners. Writes still go to both sets until no read from an earlier epoch can
 *   succeed.
 */
export interface RingChange {
  readonly changeId: string;
  readonly type: "join" | "leave" | "replace";
  readonly phase: "transfer" | "cutover";
  readonly nextOwners: readonly number[];
}

/** The nodes that store a partition's keys, in the order of the clockwise walk. */
export interface PreferenceList {
  readonly partition: number;
  /** The N owners, or fewer if the ring has fewer members. They are tried as coordinators in this order. */
  readonly owners: readonly NodeId[];
  /** All other members in walk order. They take the place of unreachable owners. */
  readonly fallbacks: readonly NodeId[];
}

/** Totally orders the rings of one cluster. */
export type RingVersion = Pick<Ring, "generation" | "epoch">;

export const FIRST_RING_VERSION: RingVersion = { generation: 0, epoch: 1 };

export interface RingWithDigest {
  readonly ring: Ring;
  /** See `ringDigest` in document.ts. */
  readonly digest: string;
}

/** Negative if `a` is older than `b`. A later generation fences every epoch of an earlier one. */
export function compareRings(a: RingVersion, b: RingVersion): number {
  return a.generation - b.generation || a.epoch - b.epoch;
}

export function describeRing({
  clusterId,
  generation,
  epoch,
}: Pick<Ring, "clusterId" | "generation" | "epoch">): string {
  return `the ring of cluster ${clusterId}, epoch ${epoch}, generation ${generation}`;
}

/**
 * Returns the ring before or after the current change, with only the members and owners of that time. A
 * stable ring is returned unchanged. Absent members are removed because the walk in preference-list.ts could
 * otherwise make a joining member an owner on account of its zone.
 */
export function ringAt(ring: Ring, when: "before" | "after"): Ring {
  if (ring.change === null) return ring;
  const absent = when === "before" ? "joining" : "leaving";
  const newIndexes = new Map<number, number>();
  const members = ring.members.filter(({ state }, index) => {
    if (state === absent) return false;
    newIndexes.set(index, newIndexes.size);
    return true;
  });
  const owners = when === "before" ? ring.owners : ring.change.nextOwners;
  return {
    ...ring,
    members: members.map((member) => ({ ...member, state: "active" })),
    owners: owners.map((owner) => newIndexes.get(owner)!),
    change: null,
  };
}

/** The members that have not been forgotten. */
export function survivorsOf(ring: Pick<Ring, "members"> | undefined): readonly RingMember[] {
  return ring?.members.filter(({ forgotten }) => forgotten !== true) ?? [];
}

const forgottenIds = new WeakMap<readonly RingMember[], ReadonlySet<NodeId>>();

/** Whether the node is a forgotten member. Takes constant time, because every request asks this about its replicas. */
export function isForgotten(ring: Pick<Ring, "members"> | undefined, id: NodeId): boolean {
  if (ring === undefined) return false;
  let ids = forgottenIds.get(ring.members);
  if (ids === undefined) {
    ids = new Set(ring.members.flatMap((member) => (member.forgotten === true ? member.id : [])));
    forgottenIds.set(ring.members, ids);
  }
  return ids.has(id);
}

/**
 * Returns the members that decide the next epoch: those before the change until the cutover, and those after
 * it from then on. A joining node that dies, or a leaving node that is already gone, therefore cannot block
 * the next epoch. Forgotten members do not vote, and if that leaves none, the joining ones do.
 *
 * The voters depend only on the decided document of an epoch, so nodes cannot disagree about them.
 */
export function votersOf(ring: Pick<Ring, "members" | "change">): readonly RingMember[] {
  const survivors = survivorsOf(ring);
  const absent = ring.change?.phase === "cutover" ? "leaving" : "joining";
  const voters = survivors.filter(({ state }) => state !== absent);
  return voters.length > 0 ? voters : survivors;
}

/** Whether these nodes, with these ring stores, are enough to decide the next epoch. */
export function hasVotingMajority(
  ring: Pick<Ring, "members" | "change">,
  nodes: readonly Pick<RingMember, "id" | "ringStore">[],
): boolean {
  const stores = new Map(nodes.map(({ id, ringStore }) => [id, ringStore]));
  const voters = votersOf(ring);
  return 2 * voters.filter(({ id, ringStore }) => stores.get(id) === ringStore).length > voters.length;
}

/**
 * Whether a node may acknowledge writes even though the ring does not list its ring store (`isAdmitted`).
 *
 * Normally it must wait for an epoch that lists its new store, because only that epoch is known to be later than every
 * ring that the node has had. Example: a node learns that a change has begun, and a new owner copies its rows. The node
 * then loses its ring store, and gets the earlier ring from a peer that lags. If it acknowledged a write that goes to
 * the previous owners alone, the new owner would miss that write.
 *
 * If too many voters have lost their stores, such an epoch needs the consent of all members (reconfig/forget.ts). The
 * node then stops waiting so that writes remain available.
 *
 * @param isLost whether a member reports a ring store other than the listed one
 */
export function mayAcknowledgeUnlisted(
  ring: Pick<Ring, "members" | "change">,
  self: NodeId,
  isLost: (id: NodeId) => boolean,
): boolean {
  const voters = votersOf(ring);
  const eligible = voters.filter(({ id }) => id !== self && !isLost(id));
  return eligible.length <= voters.length / 2;
}

/**
 * Whether the ring lists this node with this ring store, in which case the node still has every promise that
 * it made for the next epoch.
 */
export function isAdmitted(ring: Pick<Ring, "members">, self: NodeId, store: string): boolean {
  return ring.members.some(({ id, ringStore }) => id === self && ringStore === store);
}

/** This node's membership state. A node that has "left", which includes a forgotten member, rejects client requests. */
export function membershipStateOf(ring: Pick<Ring, "members">, self: NodeId): RingMember["state"] | "left" {
  return survivorsOf(ring).find(({ id }) => id === self)?.state ?? "left";
}

/** Whether the node has left, or is leaving and past the point at which that can be canceled. */
export function isRetiring(ring: Ring, id: NodeId): boolean {
  const state = membershipStateOf(ring, id);
  return state === "left" || (state === "leaving" && ring.change?.phase === "cutover");
}

/**
 * Returns the departed nodes, sorted. These are former members that may still have data or hints to hand off,
 * so tombstone GC rounds query them like members for as long as the ring lists them.
 *
 * A departed node is *released* once it has nothing left, has been down for too long, or is forgotten. It is then
 * evicted and its data abandoned, because that data may contain deleted keys whose tombstones have since been purged.
 *
 * Invariant: the ring document alone determines which nodes a GC round queries. If a round skipped a node,
 * the round's ring had already released it, and members accept nothing from that node until it has that ring
 * or a later one. A node that the ring lists as neither member nor departed must not send its data to anyone.
 */
export function departedOf(ring: Ring | undefined): readonly NodeId[] {
  return ring?.departed ?? [];
}

/** Whether this node has been evicted, in which case it must neither send nor serve its data. */
export function isEvicted(ring: Ring, self: NodeId): boolean {
  return membershipStateOf(ring, self) === "left" && !departedOf(ring).includes(self);
}

/** Returns the ring with these nodes added to the departed list. Current members are never listed. */
export function withDeparted(ring: Ring, nodes: readonly NodeId[]): Ring {
  const members = new Set(ring.members.map(({ id }) => id));
  const all = new Set([...departedOf(ring), ...nodes].filter((id) => !members.has(id)));
  const { departed: _, ...rest } = ring;
  return all.size === 0 ? rest : { ...rest, departed: [...all].sort() };
}

/**
 * A key's position on the ring: the 16-byte MD5 of bucket and key (Dynamo §4.2). The bucket is
 * length-prefixed so that different pairs never produce the same input.
 *
 * An item (version/item-name.ts) takes its top 12 bits from the position of its key. A collection thus lies
 * in the partition of its key in every ring, and still spreads over 64 Merkle leaves.
 */
export function positionOf(name: { bucket: Uint8Array; key: Uint8Array }, hash: Digester): Uint8Array {
  const position = hashName(name, hash);
  const item = toClientName(name);
  if (item.sort === undefined) return position;
  const keyPosition = hashName(item, hash);
  position[0] = keyPosition[0]!;
  position[1] = (keyPosition[1]! & 0xf0) | (position[1]! & 0x0f);
  return position;
}

/** With more partitions, the 12 bits that the items of a collection share would not determine their owners. */
export const MAX_PARTITIONS = 4_096;

function hashName({ bucket, key }: { bucket: Uint8Array; key: Uint8Array }, hash: Digester): Uint8Array {
  return hash.md5(new ByteWriter(1 + bucket.length + key.length).bytes(bucket).raw(key).finish());
}

/**
 * The partition of a position, given by its top bits. `partitionCount` is a power of two, so
 * each partition is one contiguous range in the index on positions.
 */
export function partitionOf(position: Uint8Array, partitionCount: number): number {
  return Math.floor((((position[0]! << 8) | position[1]!) * partitionCount) / 65_536);
}

/** Maps a position to its fraction of the hash space, from 0 to 1. */
export function toFraction(position: Uint8Array): number {
  const top = ((position[0]! << 24) | (position[1]! << 16) | (position[2]! << 8) | position[3]!) >>> 0;
  return top / 2 ** 32;
}

/**
 * Returns the last position of one of `shards` equal slices of the ring, numbered from 0. Shard −1 yields the
 * all-zero position, which precedes all keys because no key is known to hash to it. `shards` is at most
 * 65,536.
 */
export function endOfShard(shard: number, shards: number): Uint8Array {
  const end = Math.floor(((shard + 1) * 65_536) / shards) - 1;
  if (end < 0) return new Uint8Array(16);
  const position = new Uint8Array(16).fill(0xff);
  position[0] = end >> 8;
  position[1] = end & 0xff;
  return position;
}

/**
 * Epoch fencing: decides what a replica with the active ring `ring` does with a read or write that the
 * coordinator planned with ring version `requestVersion`.
 *
 * - "outdated": the generation is older, or the epoch is below `minAcceptedEpoch`. The replica rejects the
 *   request and returns its own version. The coordinator fetches the later ring and replans within the same
 *   request.
 * - "fetch": the request's ring is later. The replica persists that ring before responding, because it may no
 *   longer be a member. Requests that it coordinates afterward use that ring or a later one.
 *
 * These steps raise `minAcceptedEpoch`:
 *
 * - After begin, a write must not go to the previous owners alone.
 * - After cutover, a read must not go to the previous owners.
 * - After release and forget, delayed messages from the evicted nodes must be rejected.
 *
 * End, cancel and admit do not raise it, because requests planned before them go to the same owners or to a
 * superset.
 */
export function fence(ring: Ring, requestVersion: RingVersion): "serve" | "outdated" | "fetch" {
  if (compareRings(requestVersion, ring) > 0) return "fetch";
  if (requestVersion.generation < ring.generation || requestVersion.epoch < ring.minAcceptedEpoch)
    return "outdated";
  return "serve";
}

/**
 * The quotas of a bucket, and defaults for writes that do not specify their own. They are part of the ring document, so every
 * member has them on disk before it serves requests and updates to them are totally ordered.
 */
export interface BucketSettings {
  /** 1 to 255 bytes of UTF-8. A bucket whose name is not valid UTF-8 cannot have settings. */
  readonly name: string;
  /** The default `ttl_s`, at least 1. Without it, values never expire. */
  readonly ttlSeconds?: number;
  /**
   * The default `max_age_s`, at least `ttlSeconds`. Without it, renewals cannot extend the original expiry.
   */
  readonly maxAgeSeconds?: number;
  /** Writes that add data are rejected while the bucket has this many bytes (coordinator/quotas.ts). */
  readonly quotaBytes?: number;
  /** Like `quotaBytes`, for the number of keys and items. */
  readonly quotaKeys?: number;
  /** How long the names of changed keys are kept (coordinator/changes/). Without it, the bucket has no change feed. */
  readonly changesSeconds?: number;
}

export const MAX_BUCKETS = 256;
/** This limit matches the client API's (common/api/http.ts). */
export const MAX_BUCKET_BYTES = 255;

/**
 * The number of Redis databases. Redis clients cannot merge siblings, so their buckets are always
 * last-write-wins (version/kind.ts).
 */
export const REDIS_DATABASES = 16;

export function redisBucket(database: number): string {
  return `redis.${database}`;
}

const redisBuckets = Array.from({ length: REDIS_DATABASES }, (_, database) => redisBucket(database));

export function isRedisBucket(name: string): boolean {
  return redisBuckets.includes(name);
}

/** Looks up the bucket settings of a key or item by its stored name. Caches the index of the most recently used list. */
export class BucketTable {
  #buckets: readonly BucketSettings[] | undefined;
  #byName: ReadonlyMap<string, BucketSettings> = new Map();

  find(
    name: { bucket: Uint8Array; key: Uint8Array },
    buckets: readonly BucketSettings[] | undefined,
  ): BucketSettings | undefined {
    if (buckets !== this.#buckets) {
      this.#buckets = buckets;
      this.#byName = new Map(buckets?.map((each) => [toLatin1(utf8.encode(each.name)), each]));
    }
    return this.#byName.get(toLatin1(toClientName(name).bucket));
  }
}

const utf8 = new TextEncoder();
