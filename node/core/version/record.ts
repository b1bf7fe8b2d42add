import { encodeUtf8 } from "../codec/bytes.ts";
import { bool, type Codec, struct, varint } from "../codec/codec.ts";
import { invariant } from "../errors.ts";
import {
  coveredCells,
  currentCells,
  hasLiveCell,
  mergeDocuments,
  type StoredDocument,
  unseenCells,
} from "./cells.ts";
import { type Consensus, type ConsensusSummary, ballotCodec, mergeConsensus } from "./consensus.ts";
import {
  type ActorId,
  compareDots,
  type VectorClock,
  covers,
  type Dot,
  emptyVectorClock,
  isEmptyVectorClock,
  join,
  RETRY_SUFFIX,
  sameDot,
  withDot,
} from "./vector-clock.ts";

/**
 * The versioned record of one key, and the pure functions on it: merging replicas, applying a put, expiry
 * and the identification of retries.
 */

/**
 * Everything that a node stores for one key:
 *
 * - `siblings`: the concurrently written values, each with its dot;
 * - `document`: the cells of a document, if the key has been updated as one;
 * - `vectorClock`: every write that this record contains or has superseded;
 * - `consensus`: the state of Paxos, if the key has had a conditional write.
 *
 * Replicas always exchange entire records rather than single values. A vector clock without its siblings
 * would claim to have superseded values that the receiver has never seen.
 */
export interface KeyRecord {
  readonly bucket: Uint8Array;
  readonly key: Uint8Array;
  readonly vectorClock: VectorClock;
  /** Sorted by dot. Each dot is unique and covered by the vector clock. */
  readonly siblings: readonly Sibling[];
  /** Never empty. */
  readonly document?: StoredDocument;
  readonly consensus?: Consensus;
  /** Present only in hints, which carry it to their owners, and never empty. `merge` and `put` omit it. */
  readonly superseded?: readonly SupersededAttempt[];
  /** Fields written by a newer release, which are preserved and replicated unchanged. */
  readonly unknownFields: readonly UnknownField[];
}

export interface Sibling {
  readonly dot: Dot;
  /** A tombstone records a delete, and has an empty value. */
  readonly tombstone: boolean;
  readonly value: Uint8Array;
  readonly contentType: string;
  /**
   * The cluster time of the write, in Unix milliseconds. It orders writes only in last-write-wins buckets.
   */
  readonly modifiedMs: number;
  /**
   * In last-write-wins buckets, when the value's history began (last-write-wins.ts). Absent if equal to
   * `modifiedMs`.
   */
  readonly originMs?: number;
  /** In last-write-wins buckets, plain values whose history began before this time are deleted. Never 0. */
  readonly deletedMs?: number;
  /** In last-write-wins buckets, heads whose history began by this time are deleted. Never 0. */
  readonly clearedMs?: number;
  /** In such a bucket, a head has the timestamp of the newest plain value that it transitively superseded. Never 0. */
  readonly putMs?: number;
  /** The client's idempotency key, by which a retry finds the dot of its first attempt. */
  readonly requestId: string;
  readonly lifetime: Lifetime;
  /**
   * Set if the sibling is a head: the version that an update of a document wrote. It has no value of its own,
   * but stands for the cells whose dots this clock covers (cells.ts).
   */
  readonly head?: VectorClock;
  /** In a head, the earlier version whose lifetime it continues (`withRenewals`). */
  readonly life?: Dot;
  readonly unknownFields: readonly UnknownField[];
}

/** The first attempt of a write that another write has since superseded. See superseded.ts. */
export interface SupersededAttempt {
  /** The actor that all retries of the write share. */
  readonly retry: ActorId;
  /**
   * A cluster time by which the attempt had been superseded: the latest timestamp in the record in which this
   * node observed that. A retry written after this time is a new write, and is kept.
   */
  readonly supersededMs: number;
  /** The attempt's own dot, which hints do not carry. */
  readonly dot?: Dot;
}

export interface UnknownField {
  readonly tag: number;
  readonly bytes: Uint8Array;
}

/** The initial record of a key, to which the first put or merge is applied. */
export function emptyRecord({ bucket, key }: { bucket: Uint8Array; key: Uint8Array }): KeyRecord {
  return { bucket, key, vectorClock: emptyVectorClock, siblings: [], unknownFields: [] };
}

/**
 * Merges two replicas of one key. A sibling survives if both replicas have it, or if the other replica has
 * not seen it yet. If the other replica covers its dot but lacks the sibling, it has been superseded.
 *
 * The merge is commutative, associative and idempotent, so replicas converge regardless of delivery order.
 * The exceptions to associativity, `newestOfCycle` and `withRenewals`, converge too, because they take a maximum.
 */
export function merge(left: KeyRecord, right: KeyRecord): KeyRecord {
  const vectorClock = join(left.vectorClock, right.vectorClock);
  const survivors = withoutSupersededAttempts(mergeSiblings(left, right), vectorClock);
  const versions = {
    bucket: left.bucket,
    key: left.key,
    vectorClock,
    siblings: survivors.length > 0 ? survivors : newestOfCycle(left, right, vectorClock),
    unknownFields: joinUnknownFields(left.unknownFields, right.unknownFields),
  };
  const merged = withConsensus(versions, mergeConsensus(left.consensus, right.consensus));
  if (left.document === undefined && right.document === undefined) return merged;
  const renewed = withRenewals(merged.siblings, [...left.siblings, ...right.siblings]);
  return withDocument({ ...merged, siblings: renewed }, mergeDocuments(left, right));
}

/**
 * Gives each head the longest lifetime among the versions of the same life. An update copies the lifetime that
 * it has read, so it would otherwise cancel a concurrent renewal of the version that it supersedes. A put, and an
 * update that shortens the lifetime, begin a new life.
 *
 * This depends on the order of merges: a renewal does not reach a head if a put has superseded
 * it first. Lifetimes only grow, so replicas still converge.
 */
function withRenewals(siblings: readonly Sibling[], versions: readonly Sibling[]): Sibling[] {
  return siblings.map((sibling) => {
    if (sibling.head === undefined) return sibling;
    const sameLife = versions.filter((each) => sameDot(lifeOf(each), lifeOf(sibling)));
    const lifetime = sameLife.map((each) => each.lifetime).reduce(mergeLifetimes, sibling.lifetime);
    return lifetime === sibling.lifetime ? sibling : { ...sibling, lifetime };
  });
}

/** The dot of the version that began the sibling's life. */
export function lifeOf({ dot, life = dot }: Sibling): Dot {
  return life;
}

/** Adds a document to a record that has none, unless it is empty, so that a record has one encoding. */
export function withDocument(record: KeyRecord, document: StoredDocument): KeyRecord {
  return document.cells.length + document.requests.length === 0 ? record : { ...record, document };
}

/** Replaces the field, or removes it if `consensus` is undefined. */
export function withConsensus(record: KeyRecord, consensus: Consensus | undefined): KeyRecord {
  if (consensus === record.consensus) return record;
  const { consensus: _, ...versions } = record;
  return consensus === undefined ? versions : { ...versions, consensus };
}

/**
 * The sibling that remains if each record has superseded all siblings of the other. That takes two writes that each
 * ran on two nodes, in opposite orders, and superseded what they found there, as retried puts do if the last write
 * wins. Either may have been acknowledged, so the key must not be left without a value.
 */
function newestOfCycle(left: KeyRecord, right: KeyRecord, vectorClock: VectorClock): Sibling[] {
  if (left.siblings.length === 0 || right.siblings.length === 0) return [];
  return [...left.siblings, ...right.siblings]
    .flatMap((sibling) => withoutSupersededAttempts([sibling], vectorClock))
    .sort((a, b) => b.modifiedMs - a.modifiedMs || compareDots(b.dot, a.dot))
    .slice(0, 1);
}

/** A merge join of the two sorted sibling lists. */
function mergeSiblings(left: KeyRecord, right: KeyRecord): Sibling[] {
  const survivors: Sibling[] = [];
  let l = 0;
  let r = 0;
  while (l < left.siblings.length || r < right.siblings.length) {
    const leftSibling = left.siblings[l];
    const rightSibling = right.siblings[r];
    const order =
      leftSibling === undefined
        ? 1
        : rightSibling === undefined
          ? -1
          : compareDots(leftSibling.dot, rightSibling.dot);
    if (order <= 0) l++;
    if (order >= 0) r++;
    if (order === 0) survivors.push(mergeSameVersion(leftSibling!, rightSibling!));
    else if (order < 0 && !covers(right.vectorClock, leftSibling!.dot)) survivors.push(leftSibling!);
    else if (order > 0 && !covers(left.vectorClock, rightSibling!.dot)) survivors.push(rightSibling!);
  }
  return survivors;
}

/**
 * Merges two copies of the same version. Their timestamps differ if two nodes executed retries of one write,
 * and their lifetimes differ if only one has seen a renewal.
 */
function mergeSameVersion(left: Sibling, right: Sibling): Sibling {
  const later = left.modifiedMs >= right.modifiedMs ? left : right;
  const lifetime = mergeLifetimes(left.lifetime, right.lifetime);
  const merged = later.lifetime === lifetime ? later : { ...later, lifetime };
  return withHistory(merged, {
    originMs: Math.max(originOf(left), originOf(right)),
    deletedMs: Math.max(left.deletedMs ?? 0, right.deletedMs ?? 0),
    clearedMs: Math.max(left.clearedMs ?? 0, right.clearedMs ?? 0),
  });
}

export function originOf({ originMs, modifiedMs }: Pick<Sibling, "modifiedMs" | "originMs">): number {
  return originMs ?? modifiedMs;
}

/** Sets the fields, or omits them where they have their defaults, so that a record has one encoding. */
export function withHistory(
  sibling: Sibling,
  { originMs, deletedMs = 0, clearedMs = 0 }: Pick<Sibling, "deletedMs" | "clearedMs"> & { originMs: number },
): Sibling {
  const isSame = deletedMs === (sibling.deletedMs ?? 0) && clearedMs === (sibling.clearedMs ?? 0);
  if (isSame && originMs === originOf(sibling)) return sibling;
  const { originMs: _, ...rest } = sibling;
  return {
    ...rest,
    ...(originMs !== sibling.modifiedMs && { originMs }),
    ...(deletedMs > 0 && { deletedMs }),
    ...(clearedMs > 0 && { clearedMs }),
  };
}

function joinUnknownFields(
  left: readonly UnknownField[],
  right: readonly UnknownField[],
): readonly UnknownField[] {
  if (left.length === 0) return right;
  if (right.length === 0) return left;
  const byTag = new Map<number, UnknownField>();
  for (const field of [...left, ...right]) {
    const other = byTag.get(field.tag);
    if (other === undefined || compareBytes(field.bytes, other.bytes) > 0) byTag.set(field.tag, field);
  }
  return [...byTag.values()].sort((a, b) => a.tag - b.tag);
}

/** Compares two byte strings lexicographically. */
export function compareBytes(left: Uint8Array, right: Uint8Array): number {
  const length = Math.min(left.length, right.length);
  for (let i = 0; i < length; i++) {
    const difference = left[i]! - right[i]!;
    if (difference !== 0) return difference;
  }
  return left.length - right.length;
}

export interface NewValue extends WriteIdentity {
  readonly modifiedMs: number;
  /** See `Sibling`. Defaults to `modifiedMs`. */
  readonly originMs?: number | undefined;
  /** Undefined if the value does not expire. */
  readonly expiry?: Expiry | undefined;
  /** See `Sibling`. */
  readonly head?: VectorClock;
  readonly life?: Dot | undefined;
  /** Set for a delete with a client's context. It leaves the updates of a document that it has not seen. */
  readonly sparesUpdates?: boolean | undefined;
  /** What the versions that the write supersedes were hiding. The coordinator's replica may not have them. */
  readonly seenDeletes?: DeleteTimes | undefined;
}

/** See `Sibling`. 0 stands for no delete. */
export type DeleteTimes = Required<Pick<Sibling, "deletedMs" | "clearedMs">>;

export const deleteTimesCodec: Codec<DeleteTimes> = struct({ deletedMs: varint, clearedMs: varint });

/** The fields that identify a write, independent of its coordinator and time. */
export interface WriteIdentity {
  readonly tombstone: boolean;
  readonly value: Uint8Array;
  readonly contentType: string;
  readonly requestId: string;
}

export interface Put {
  /** The vector clock of the client's context. It is empty for a blind write, which supersedes nothing. */
  readonly seen: VectorClock;
  /** Until when another replica may still return a value that `seen` covers. Undefined means forever. */
  readonly seenUntilMs?: number | undefined;
  readonly dot: Dot;
  readonly value: NewValue;
  /** If set, siblings that no replica could return after this time are dropped too. */
  readonly expiredBeforeMs?: number | undefined;
  /** Defaults to `keepSiblings`. */
  readonly policy?: ConflictPolicy | undefined;
}

/** What a bucket does with concurrent writes: `keepSiblings`, or `lastWriteWins` in last-write-wins.ts. */
export interface ConflictPolicy {
  /** The plain values and heads that a reader gets at cluster time `nowMs`. */
  visible(record: Pick<KeyRecord, "siblings">, nowMs: number): Sibling[];
  /** Which a reader gets, of a document with these heads and a plain value that cannot merge into it. */
  resolve(heads: readonly Sibling[], value: Sibling): "document" | "value" | "both";
  /** Completes the version that `write` adds to `record`, and selects the `unseen` siblings that stay. */
  admit(
    version: Sibling,
    write: Put,
    record: KeyRecord,
    unseen: readonly Sibling[],
  ): { readonly version: Sibling; readonly concurrent: readonly Sibling[] };
  /** The timestamps in the context of a read. */
  timestamps(record: Pick<KeyRecord, "siblings">): Timestamps;
  /** The same for a read at `nowMs` that returned no value. */
  missTimestamps(found: Timestamps, nowMs: number): Timestamps;
}

/** What a write must know of the versions that it supersedes. Both are 0 unless the last write wins. */
export interface Timestamps {
  /** The latest timestamp among them. */
  readonly newestMs: number;
  /** The origin that a write inherits if it continues their history. At most `newestMs`. */
  readonly originMs: number;
  /** What a write that supersedes them must keep hidden. Absent if they follow no delete. */
  readonly deletes?: DeleteTimes | undefined;
}

const NO_TIMESTAMPS: Timestamps = { newestMs: 0, originMs: 0 };

/** The default policy: concurrent values stay until a client replaces them. */
export const keepSiblings: ConflictPolicy = {
  visible: visibleSiblings,
  resolve: () => "both",
  admit: (version, _write, _record, concurrent) => ({ version, concurrent }),
  timestamps: () => NO_TIMESTAMPS,
  missTimestamps: () => NO_TIMESTAMPS,
};

/**
 * Returns the record after a put, in which the new value supersedes the siblings that the client has seen.
 *
 * A retried write can appear under several dots. If the client has seen any of them, all are superseded.
 * Of a document, the cells that the client has seen are removed. Its requests stay, so that a delayed retry
 * does not bring them back. Throws InvariantViolation if `dot` is not new.
 */
export function put(record: KeyRecord, write: Put): KeyRecord {
  const { seen, seenUntilMs = Infinity, dot, value, expiredBeforeMs = 0, policy = keepSiblings } = write;
  const previousClock = join(record.vectorClock, seen);
  invariant(!covers(previousClock, dot), `dot ${dot.actor}:${dot.n} was allocated twice`);
  const vectorClock = withDot(previousClock, dot);
  const { modifiedMs, originMs = modifiedMs, head, life } = value;
  const plain = withHistory(
    {
      dot,
      tombstone: value.tombstone,
      value: value.value,
      contentType: value.contentType,
      modifiedMs,
      requestId: value.requestId,
      lifetime: computeLifetime(value, isEmptyVectorClock(seen) ? 0 : seenUntilMs),
      unknownFields: [],
    },
    { originMs },
  );
  const proposed = head === undefined ? plain : { ...plain, head, ...(life && { life }) };
  const { version, concurrent } = policy.admit(proposed, write, record, unseenSiblings(record, seen));
  const siblings = concurrent.filter((sibling) => siblingVisibleUntil(sibling) > expiredBeforeMs);
  siblings.push(version);
  if (siblings.length > 1) siblings.sort((a, b) => compareDots(a.dot, b.dot));
  const { bucket, key, document, consensus, unknownFields } = record;
  const survivors = withoutSupersededAttempts(siblings, vectorClock);
  const after = withConsensus(
    { bucket, key, vectorClock, siblings: inheritRetention(record, survivors, dot), unknownFields },
    consensus,
  );
  if (document === undefined) return after;
  return withDocument(after, { ...document, cells: coveredCells(unseenCells(document, seen), survivors) });
}

/** Extends the new sibling's `retainUntilMs` to cover all siblings that its put dropped. */
function inheritRetention(
  { siblings: previous }: KeyRecord,
  survivors: readonly Sibling[],
  dot: Dot,
): readonly Sibling[] {
  if (previous.length === 0) return survivors;
  return survivors.map((sibling) => {
    if (sibling.lifetime === NO_EXPIRY || !sameDot(sibling.dot, dot)) return sibling;
    const dropped = previous.filter((each) => !survivors.includes(each));
    const retainUntilMs = Math.max(sibling.lifetime.retainUntilMs, ...dropped.map(siblingVisibleUntil));
    if (retainUntilMs === sibling.lifetime.retainUntilMs) return sibling;
    return { ...sibling, lifetime: { ...sibling.lifetime, retainUntilMs } };
  });
}

/** The siblings whose write the client has not seen under any of its dots. */
function unseenSiblings(record: KeyRecord, seen: VectorClock): Sibling[] {
  const unseen = record.siblings.filter((sibling) => !covers(seen, sibling.dot));
  if (unseen.length === 0 || unseen.length === record.siblings.length) return unseen;
  const seenSiblings = record.siblings.filter((sibling) => covers(seen, sibling.dot));
  return unseen.filter((sibling) => !seenSiblings.some((other) => isSameWrite(other, sibling)));
}

/**
 * Finds an earlier attempt of this write, to deduplicate a client's retry. A request ID that is reused with a
 * different value does not match, because that is a different write and must not be lost.
 */
export function findAttempt(record: KeyRecord, write: WriteIdentity): Sibling | undefined {
  return record.siblings.find((sibling) => isSameWrite(sibling, write));
}

/**
 * The values that a reader gets at cluster time `nowMs`. If a retry reached a second coordinator, one write
 * has two dots and is returned only once. `merge` has to keep both dots to remain associative
 * (docs/contributing/decisions/0002).
 */
export function visibleSiblings(record: Pick<KeyRecord, "siblings">, nowMs: number): Sibling[] {
  const visible: Sibling[] = [];
  for (const sibling of record.siblings) {
    if (sibling.tombstone || sibling.lifetime.expiresAtMs <= nowMs) continue;
    if (!visible.some((other) => isSameWrite(other, sibling))) visible.push(sibling);
  }
  return visible;
}

/** Whether the key is deleted, meaning that only tombstones remain. */
export function isTombstone({ siblings }: KeyRecord): boolean {
  return siblings.length > 0 && siblings.every(({ tombstone }) => tombstone);
}

/** A write without a request ID never equals another write. */
export function isSameWrite(left: WriteIdentity, right: WriteIdentity): boolean {
  return (
    left.requestId === right.requestId &&
    left.requestId !== "" &&
    left.tombstone === right.tombstone &&
    left.contentType === right.contentType &&
    compareBytes(left.value, right.value) === 0
  );
}

/**
 * The expiry and retention times of a sibling, as cluster time in Unix milliseconds. Infinity means forever.
 *
 * Nodes remove expired records without coordination, so every write records until when another replica could
 * still return a value that it superseded.
 *
 * Invariant: every dot that a record covers either belongs to a sibling, or was transitively superseded by a
 * sibling whose `retainUntilMs` is no earlier than the final expiry of that dot's value. At `removableAt`,
 * every older copy therefore contains only expired values, whether it is on a replica that was down, in a
 * hint, in a message or in a backup.
 */
export interface Lifetime {
  /** When the value stops being visible, or 0 for a tombstone. Only a renewal extends it. */
  readonly expiresAtMs: number;
  /**
   * The limit for renewals, fixed by the put and at least `expiresAtMs`. For a tombstone, 0 unless the
   * conflict policy delays its collection.
   */
  readonly renewableUntilMs: number;
  /**
   * Until when another replica may still return a value that this write superseded. At least `expiresAtMs`.
   */
  readonly retainUntilMs: number;
}

/** A record is swept no earlier than this after `removableAt`. It exceeds the clock skew between members. */
export const SWEEP_DELAY_MS = 60_000;

/** The largest difference between two nodes' cluster time for which timestamps can be compared, in milliseconds. */
export const MAX_CLOCK_SKEW_MS = 1_000;

/** The expiry times that a put specifies. */
export type Expiry = Pick<Lifetime, "expiresAtMs" | "renewableUntilMs">;

/** The lifetime of a value without a TTL. It is never removed, so what it superseded is irrelevant. */
export const NO_EXPIRY: Lifetime = {
  expiresAtMs: Infinity,
  renewableUntilMs: Infinity,
  retainUntilMs: Infinity,
};

/**
 * @param retainUntilMs until when anything that the write supersedes may be visible, or 0 if it supersedes
 * nothing
 */
function computeLifetime(
  { tombstone, modifiedMs, expiry }: { tombstone: boolean; modifiedMs: number; expiry?: Expiry | undefined },
  retainUntilMs: number,
): Lifetime {
  if (tombstone)
    return { expiresAtMs: 0, renewableUntilMs: 0, retainUntilMs: Math.max(retainUntilMs, modifiedMs, 1) };
  if (expiry === undefined) return NO_EXPIRY;
  const { expiresAtMs, renewableUntilMs } = expiry;
  return { expiresAtMs, renewableUntilMs, retainUntilMs: Math.max(retainUntilMs, expiresAtMs) };
}

/** Merges the lifetimes of two copies of one version. Commutative, associative and idempotent. */
export function mergeLifetimes(left: Lifetime, right: Lifetime): Lifetime {
  if (isWithin(right, left)) return left;
  if (isWithin(left, right)) return right;
  return {
    expiresAtMs: Math.max(left.expiresAtMs, right.expiresAtMs),
    renewableUntilMs: Math.max(left.renewableUntilMs, right.renewableUntilMs),
    retainUntilMs: Math.max(left.retainUntilMs, right.retainUntilMs),
  };
}

/** Whether no time in `inner` is later than the corresponding time in `outer`. */
export function isWithin(inner: Lifetime, outer: Lifetime): boolean {
  return (
    inner.expiresAtMs <= outer.expiresAtMs &&
    inner.renewableUntilMs <= outer.renewableUntilMs &&
    inner.retainUntilMs <= outer.retainUntilMs
  );
}

/** Until when some replica may return this value or one that it superseded. */
export function siblingVisibleUntil({ lifetime }: Pick<Sibling, "lifetime">): number {
  return Math.max(lifetime.renewableUntilMs, lifetime.retainUntilMs);
}

/** Until when some replica may return any value that the record covers. */
export function recordVisibleUntil({
  siblings,
  vectorClock,
}: Pick<KeyRecord, "siblings" | "vectorClock">): number {
  // Without siblings, nothing bounds the lifetime of the superseded values.
  if (siblings.length === 0) return isEmptyVectorClock(vectorClock) ? 0 : Infinity;
  return siblings.reduce((latest, sibling) => Math.max(latest, siblingVisibleUntil(sibling)), 0);
}

/** When the record can be deleted. If another node holds a later renewal, the record correctly reappears. */
export function removableAt({ siblings, vectorClock, consensus }: KeyRecord): number {
  // The proposal may have been chosen.
  if (consensus?.proposal !== undefined) return Infinity;
  if (siblings.length === 0 && !isEmptyVectorClock(vectorClock)) return Infinity;
  return siblings.reduce(
    (latest, { lifetime }) => Math.max(latest, lifetime.retainUntilMs),
    consensus?.retainUntilMs ?? 0,
  );
}

/**
 * When the last of the record's own values expires on every replica, even with all possible renewals. The last
 * conditional write counts as one that expired at once, so that its log outlives the retries of its request.
 */
export function finalExpiry(record: Pick<KeyRecord, "siblings" | "document" | "consensus">): number {
  let latest = record.consensus?.proposedMs ?? 0;
  for (const sibling of record.siblings)
    if (!isEmptyHead(sibling, record)) latest = Math.max(latest, sibling.lifetime.renewableUntilMs);
  return latest;
}

/** The head of a document from which everything has been removed is collected like a tombstone. */
function isEmptyHead(
  sibling: Sibling,
  { siblings, document }: Pick<KeyRecord, "siblings" | "document">,
): boolean {
  const { head } = sibling;
  if (head === undefined || document === undefined) return head !== undefined;
  const cells = currentCells(document, siblings);
  return !hasLiveCell(head, cells);
}

/**
 * Whether an expiry sweep deletes the record within a day after its last value expired or was deleted, so
 * that it needs no tombstone GC. That is preferable, because restoring a backup can resurrect only values
 * whose tombstones GC has purged.
 */
export function isRemovedByExpiry(record: KeyRecord): boolean {
  const endedMs = record.siblings.reduce(
    (latest, { tombstone, head, modifiedMs }) =>
      tombstone || head !== undefined ? Math.max(latest, modifiedMs) : latest,
    finalExpiry(record),
  );
  return removableAt(record) <= endedMs + DAY_MS;
}

const DAY_MS = 86_400_000;

/**
 * Extends the expiry of every visible value to `untilMs`, or as far as its put allows. A renewal is not a
 * write and gets no dot, so a delete that has seen the value also supersedes all its renewals.
 */
export function renewRecord(record: KeyRecord, nowMs: number, untilMs: number): KeyRecord {
  const siblings = record.siblings.map((sibling) => {
    const { expiresAtMs, renewableUntilMs, retainUntilMs } = sibling.lifetime;
    const newExpiryMs = Math.min(untilMs, renewableUntilMs);
    if (sibling.tombstone || expiresAtMs <= nowMs || newExpiryMs <= expiresAtMs) return sibling;
    const lifetime = {
      expiresAtMs: newExpiryMs,
      renewableUntilMs,
      retainUntilMs: Math.max(retainUntilMs, newExpiryMs),
    };
    return { ...sibling, lifetime };
  });
  return { ...record, siblings };
}

/** Encodes Infinity as 0, and any other time t as t + 1. */
export const timeCodec: Codec<number> = {
  write: (writer, timeMs) => writer.varint(timeMs === Infinity ? 0 : timeMs + 1),
  read: (reader) => {
    const code = reader.varint();
    return code === 0 ? Infinity : code - 1;
  },
  maxBytes: () => 8,
};

export const lifetimeCodec: Codec<Lifetime> = struct({
  expiresAtMs: timeCodec,
  renewableUntilMs: timeCodec,
  retainUntilMs: timeCodec,
});

export const consensusSummaryCodec: Codec<ConsensusSummary> = struct({
  ballot: ballotCodec,
  isCommitted: bool,
  retainUntilMs: timeCodec,
});

/** The latest timestamp in the record, or 0 without siblings. */
export function newestTimestamp({ siblings }: Pick<KeyRecord, "siblings">): number {
  return siblings.reduce((newest, { modifiedMs }) => Math.max(newest, modifiedMs), 0);
}

/**
 * Computes the dot for a write that its client retries after getting no response.
 *
 * The first attempt may have been stored under a dot that no reachable node knows, so the retry's dot is
 * derived from the write itself. Any node that has both attempts can then tell that they are the same write
 * (docs/contributing/decisions/0002).
 *
 * The actor is a 64-bit hash of the request ID, operation, content type and value, with the reserved actor
 * epoch 0. Reusing a request ID for a different value therefore yields a different dot.
 */
export function retryDot(write: WriteIdentity): Dot {
  const hash = new TwoLaneHash();
  hash.add(encodeUtf8(`${write.requestId}\n${write.tombstone ? "delete" : "put"}\n${write.contentType}\n`));
  hash.add(write.value);
  return { actor: `${hash.hex()}${RETRY_SUFFIX}` as ActorId, n: 1 };
}

/** Hashes text to 16 hex digits. */
export function shortHash(text: string): string {
  const hash = new TwoLaneHash();
  hash.add(encodeUtf8(text));
  return hash.hex();
}

/**
 * Gives a write a new request ID if its client has already seen a retry with the old one. Such a write is a
 * new write that supersedes the retry, but under the old ID a merge would mistake it for another attempt and
 * drop it. The new ID is deterministic, so all retries of the new write share it.
 */
export function withNewRequestIdIfRetrySeen<W extends WriteIdentity & { readonly seen: VectorClock }>(
  write: W,
): W {
  if (!hasRetries(write.seen)) return write;
  return covers(write.seen, retryDot(write)) ? withNewRequestId(write) : write;
}

/** Derives the request ID for a write that supersedes an earlier write with the same ID. */
export function withNewRequestId<W extends WriteIdentity & { readonly seen: VectorClock }>(write: W): W {
  return withNewRequestIdIfRetrySeen({ ...write, requestId: retryDot(write).actor });
}

/**
 * Removes first attempts whose retry has been superseded, since they are the same write. A first attempt
 * otherwise stays next to its retry, and a `put` that supersedes either one supersedes both.
 *
 * The result is independent of merge order, because a covered dot without a sibling never regains one.
 */
export function withoutSupersededAttempts(siblings: Sibling[], vectorClock: VectorClock): Sibling[] {
  if (siblings.length === 0 || !hasRetries(vectorClock)) return siblings;
  return siblings.filter((sibling) => {
    if (sibling.requestId === "") return true;
    const retry = retryDot(sibling);
    return !covers(vectorClock, retry) || siblings.some(({ dot }) => sameDot(dot, retry));
  });
}

/** Almost always false, which saves hashing the values. */
function hasRetries({ vector }: VectorClock): boolean {
  for (const actor of vector.keys()) if (actor.endsWith(RETRY_SUFFIX)) return true;
  return false;
}

/**
 * A 64-bit hash made of two 32-bit FNV-1a lanes that consume four bytes per step. It protects only against
 * accidental collisions, because a client that forges one harms only its own writes.
 */
class TwoLaneHash {
  #left = 0x811c9dc5;
  #right = 0xcbf29ce4;

  add(bytes: Uint8Array): void {
    let [left, right] = [this.#left, this.#right];
    const alignedLength = bytes.length & ~3;
    for (let i = 0; i < alignedLength; i += 4) {
      const word = bytes[i]! | (bytes[i + 1]! << 8) | (bytes[i + 2]! << 16) | (bytes[i + 3]! << 24);
      left = mix(left, word);
      right = mix(right, word ^ left);
    }
    for (const byte of bytes.subarray(alignedLength)) {
      left = mix(left, byte);
      right = mix(right, byte ^ left);
    }
    [this.#left, this.#right] = [left, right];
  }

  hex(): string {
    return laneToHex(this.#left) + laneToHex(this.#right);
  }
}

function laneToHex(lane: number): string {
  return (lane >>> 0).toString(16).padStart(8, "0");
}

/** One FNV step. It folds the high bits back down, because multiplication only propagates changes upwards. */
function mix(lane: number, word: number): number {
  const product = Math.imul(lane ^ word, 0x01000193);
  return product ^ (product >>> 15);
}
