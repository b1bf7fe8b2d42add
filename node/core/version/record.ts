import { encodeUtf8 } from "../codec/bytes.ts";
import { type Shape, struct } from "../codec/codec.ts";
import { invariant } from "../errors.ts";
import {
  type ActorId,
  compareDots,
  type VectorClock,
  covers,
  type Dot,
  emptyVectorClock,
  isEmptyVectorClock,
  join,
  sameDot,
  withDot,
} from "./vector-clock.ts";

/**
 * What a node keeps under one key:
 *
 * - siblings: the values that were written concurrently, each with its dot;
 * - coverage: every write that this record contains or has superseded.
 *
 * Replicas exchange whole records, never a new value alone. A coverage without its siblings would claim to
 * have superseded values that the replica never saw.
 */
export interface KeyRecord {
  readonly bucket: Uint8Array;
  readonly key: Uint8Array;
  readonly coverage: VectorClock;
  /** Ascending by dot, each dot once and covered. */
  readonly siblings: readonly Sibling[];
  /** Only a hint has them, for its owners. `merge` and `put` leave them out. Never empty. */
  readonly replaced?: readonly ReplacedAttempt[];
  /** Fields of a later version. This version does not know them, but keeps them and passes them on. */
  readonly unknownFields: readonly UnknownField[];
}

export interface Sibling {
  readonly dot: Dot;
  /** A tombstone says "deleted"; its value is empty. */
  readonly tombstone: boolean;
  readonly value: Uint8Array;
  readonly contentType: string;
  /** Cluster time at the write, in milliseconds since 1970. It orders writes only in last-write-wins buckets. */
  readonly modifiedMs: number;
  /** In last-write-wins buckets, when the value's history began (latest.ts). Absent if that is `modifiedMs`. */
  readonly originMs?: number;
  /** In such buckets, the timestamp of the newest tombstone that it has replaced, directly or not. Never 0. */
  readonly deletedMs?: number;
  /** The client's name for this write. A retry with the same name finds the dot of the first attempt. */
  readonly requestId: string;
  readonly lifetime: Lifetime;
  readonly unknownFields: readonly UnknownField[];
}

/** A first attempt of a write that another write has replaced; see superseded.ts. */
export interface ReplacedAttempt {
  /** The actor that every retry of the write has. */
  readonly retry: ActorId;
  /**
   * The attempt was replaced by then, in cluster time: the latest stamp of the record in which this node saw
   * it. A later retry is a new write, and stays.
   */
  readonly replacedMs: number;
  /** The attempt's own dot. A hint does not carry it. */
  readonly dot?: Dot;
}

export interface UnknownField {
  readonly tag: number;
  readonly bytes: Uint8Array;
}

/** The record of an unknown key. The first put or merge starts from it. */
export function emptyRecord({ bucket, key }: { bucket: Uint8Array; key: Uint8Array }): KeyRecord {
  return { bucket, key, coverage: emptyVectorClock, siblings: [], unknownFields: [] };
}

/**
 * Joins two copies of one key. A sibling stays if both copies have its dot. It also stays if the other copy's
 * coverage lacks the dot: the other copy has not seen it yet. Otherwise the other copy has superseded it.
 *
 * The merge is commutative, associative and idempotent. So replicas converge in any order of delivery.
 */
export function merge(left: KeyRecord, right: KeyRecord): KeyRecord {
  const coverage = join(left.coverage, right.coverage);
  return {
    bucket: left.bucket,
    key: left.key,
    coverage,
    siblings: withoutReplacedRetries(mergeSiblings(left, right), coverage),
    unknownFields: joinUnknownFields(left.unknownFields, right.unknownFields),
  };
}

/** Walks both ascending lists at once. */
function mergeSiblings(left: KeyRecord, right: KeyRecord): Sibling[] {
  const kept: Sibling[] = [];
  let l = 0;
  let r = 0;
  while (l < left.siblings.length || r < right.siblings.length) {
    const mine = left.siblings[l];
    const theirs = right.siblings[r];
    const order = mine === undefined ? 1 : theirs === undefined ? -1 : compareDots(mine.dot, theirs.dot);
    if (order <= 0) l++;
    if (order >= 0) r++;
    if (order === 0) kept.push(sameWrite(mine!, theirs!));
    else if (order < 0 && !covers(right.coverage, mine!.dot)) kept.push(mine!);
    else if (order > 0 && !covers(left.coverage, theirs!.dot)) kept.push(theirs!);
  }
  return kept;
}

/**
 * Two copies of one dot. If two nodes took retries of one write, each has its own times. If the value was
 * renewed, not all copies know it.
 */
function sameWrite(mine: Sibling, theirs: Sibling): Sibling {
  const later = mine.modifiedMs >= theirs.modifiedMs ? mine : theirs;
  const lifetime = laterLifetime(mine.lifetime, theirs.lifetime);
  const merged = later.lifetime === lifetime ? later : { ...later, lifetime };
  const originMs = Math.max(originOf(mine), originOf(theirs));
  return withHistory(merged, originMs, Math.max(mine.deletedMs ?? 0, theirs.deletedMs ?? 0));
}

/** Sets both fields, or omits them where they have their defaults, so that a record has one encoding. */
function withHistory(sibling: Sibling, originMs: number, deletedMs: number): Sibling {
  if (originMs === originOf(sibling) && deletedMs === (sibling.deletedMs ?? 0)) return sibling;
  const { originMs: _, ...rest } = sibling;
  return {
    ...rest,
    ...(originMs !== sibling.modifiedMs && { originMs }),
    ...(deletedMs > 0 && { deletedMs }),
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

/** Lexicographic order of byte strings. */
export function compareBytes(left: Uint8Array, right: Uint8Array): number {
  const length = Math.min(left.length, right.length);
  for (let i = 0; i < length; i++) {
    const difference = left[i]! - right[i]!;
    if (difference !== 0) return difference;
  }
  return left.length - right.length;
}

export interface NewValue extends NamedValue {
  readonly modifiedMs: number;
  /** See `Sibling`. Defaults to `modifiedMs`. */
  readonly originMs?: number | undefined;
  /** Undefined if the value does not expire. */
  readonly expiry?: Expiry | undefined;
}

/** What identifies a write. It does not depend on the coordinator or on the time. */
export interface NamedValue {
  readonly tombstone: boolean;
  readonly value: Uint8Array;
  readonly contentType: string;
  readonly requestId: string;
}

export interface Put {
  /** The coverage of the client's context. Without a context it is empty, and nothing is replaced. */
  readonly seen: VectorClock;
  /** Until then another copy may show something that `seen` covers. For ever if undefined. */
  readonly seenUntilMs?: number | undefined;
  readonly dot: Dot;
  readonly value: NewValue;
  /** Siblings that were over by then are dropped too. None if undefined. */
  readonly overMs?: number | undefined;
  /** The bucket shows the latest value: older siblings are dropped too, also unseen ones (latest.ts). */
  readonly isLww?: boolean | undefined;
}

/**
 * Returns the record after a put: the new value replaces what the client has seen.
 *
 * A retried write may have several dots in this record. If the client has seen one of them, all are replaced.
 * Throws InvariantBroken if `dot` is not new.
 */
export function put(
  record: KeyRecord,
  { seen, seenUntilMs = Infinity, dot, value, overMs = 0, isLww = false }: Put,
): KeyRecord {
  const before = join(record.coverage, seen);
  invariant(!covers(before, dot), `dot ${dot.actor}:${dot.n} is minted a second time`);
  const coverage = withDot(before, dot);
  const unseen = unseenSiblings(record, seen);
  const { modifiedMs, originMs = modifiedMs, tombstone } = value;
  // A last-write-wins tombstone also deletes versions that it has not seen.
  const replacesOthers = !isEmptyVectorClock(seen) || (isLww && tombstone);
  const lifetime = lifetimeOf(value, replacesOthers ? seenUntilMs : 0);
  const written = withHistory(
    {
      dot,
      tombstone,
      value: value.value,
      contentType: value.contentType,
      modifiedMs,
      requestId: value.requestId,
      lifetime: isLww && tombstone ? outliving(lifetime, record) : lifetime,
      unknownFields: [],
    },
    originMs,
    isLww ? inheritedDeletedMs(record.siblings, unseen) : 0,
  );
  // A first attempt that arrives after its retry was replaced is dropped below, so it must displace nothing.
  const displaces = isLww && withoutReplacedRetries([written], before).length > 0;
  const beside = displaces ? withAllAttempts(besideWrite(unseen, written), unseen) : unseen;
  const siblings = beside.filter((sibling) => boundOfSibling(sibling) > overMs);
  siblings.push(written);
  if (siblings.length > 1) siblings.sort((a, b) => compareDots(a.dot, b.dot));
  const { bucket, key, unknownFields } = record;
  const kept = withoutReplacedRetries(siblings, coverage);
  return { bucket, key, coverage, siblings: answeringFor(record, kept, dot), unknownFields };
}

/** Adds the other attempts of each kept write. Dropping one attempt would mark the whole write as replaced. */
function withAllAttempts(kept: readonly Sibling[], all: readonly Sibling[]): Sibling[] {
  return all.filter((each) => kept.some((other) => other === each || isSameWrite(other, each)));
}

/** The new sibling takes over the bounds of all siblings that its put has dropped. */
function answeringFor(
  { siblings: before }: KeyRecord,
  kept: readonly Sibling[],
  dot: Dot,
): readonly Sibling[] {
  if (before.length === 0) return kept;
  return kept.map((sibling) => {
    if (sibling.lifetime === ETERNAL || !sameDot(sibling.dot, dot)) return sibling;
    const dropped = before.filter((each) => !kept.includes(each));
    const replacedUntilMs = Math.max(sibling.lifetime.replacedUntilMs, ...dropped.map(boundOfSibling));
    if (replacedUntilMs === sibling.lifetime.replacedUntilMs) return sibling;
    return { ...sibling, lifetime: { ...sibling.lifetime, replacedUntilMs } };
  });
}

/** Siblings whose write the client has not seen, under any of its dots. */
function unseenSiblings(record: KeyRecord, seen: VectorClock): Sibling[] {
  const unseen = record.siblings.filter((sibling) => !covers(seen, sibling.dot));
  if (unseen.length === 0 || unseen.length === record.siblings.length) return unseen;
  const shown = record.siblings.filter((sibling) => covers(seen, sibling.dot));
  return unseen.filter((sibling) => !shown.some((other) => isSameWrite(other, sibling)));
}

/**
 * Finds an earlier attempt of this write, to answer a client's retry. If the request id comes back with
 * another value, that is another write: the result is undefined, so that it is not lost.
 */
export function siblingOfWrite(record: KeyRecord, write: NamedValue): Sibling | undefined {
  return record.siblings.find((sibling) => isSameWrite(sibling, write));
}

/**
 * The values that are shown at that time, as a reader gets them. If a retry reached a second coordinator, one
 * write has two dots: it is shown once. `merge` keeps both dots, otherwise it would not be associative
 * (docs/explanation/decisions/0002).
 */
export function visibleSiblings(record: KeyRecord, nowMs: number): Sibling[] {
  const visible: Sibling[] = [];
  for (const sibling of record.siblings) {
    if (sibling.tombstone || sibling.lifetime.expiresAtMs <= nowMs) continue;
    if (!visible.some((shown) => isSameWrite(shown, sibling))) visible.push(sibling);
  }
  return visible;
}

/** True if only tombstones are left: the key is deleted. */
export function isTombstone({ siblings }: KeyRecord): boolean {
  return siblings.length > 0 && siblings.every(({ tombstone }) => tombstone);
}

/** A write without a request id equals no other write. */
function isSameWrite(left: NamedValue, right: NamedValue): boolean {
  return (
    left.requestId === right.requestId &&
    left.requestId !== "" &&
    left.tombstone === right.tombstone &&
    left.contentType === right.contentType &&
    compareBytes(left.value, right.value) === 0
  );
}

/**
 * How long a sibling matters, in cluster time (milliseconds since 1970). Infinity means for ever.
 *
 * Nodes forget records by the clock alone. So each write says until when another copy may show what it has
 * replaced.
 *
 * Invariant: take any dot that a record covers. It is the dot of a sibling. Or a sibling has replaced it, in
 * steps, and has a `replacedUntilMs` that is not before the end of its value. So at `forgetAt`, all older
 * copies have only what has ended by itself. This is also true of a replica that was away, a hint, a message
 * and a backup.
 */
export interface Lifetime {
  /** From then on the value is not shown; 0 for a tombstone. Only a renewal raises it. */
  readonly expiresAtMs: number;
  /** No renewal goes beyond it. The put decides it, at `expiresAtMs` or later. For a tombstone, 0 or see `outliving`. */
  readonly renewableUntilMs: number;
  /** Until then another copy may show what this write has replaced. Never before `expiresAtMs`. */
  readonly replacedUntilMs: number;
}

/** A record is swept no sooner than this after `forgetAt`. The clocks of members differ by less. */
export const SWEEP_DELAY_MS = 60_000;

/** What a put says of the life of its value. */
export type Expiry = Pick<Lifetime, "expiresAtMs" | "renewableUntilMs">;

/** Of each value without an expiry. What it has replaced does not matter, because it stays itself. */
export const ETERNAL: Lifetime = {
  expiresAtMs: Infinity,
  renewableUntilMs: Infinity,
  replacedUntilMs: Infinity,
};

/** @param replacedUntilMs the bound of everything that the write replaces; 0 if that is nothing */
function lifetimeOf(
  { tombstone, modifiedMs, expiry }: { tombstone: boolean; modifiedMs: number; expiry?: Expiry | undefined },
  replacedUntilMs: number,
): Lifetime {
  if (tombstone)
    return { expiresAtMs: 0, renewableUntilMs: 0, replacedUntilMs: Math.max(replacedUntilMs, modifiedMs, 1) };
  if (expiry === undefined) return ETERNAL;
  const { expiresAtMs, renewableUntilMs } = expiry;
  return { expiresAtMs, renewableUntilMs, replacedUntilMs: Math.max(replacedUntilMs, expiresAtMs) };
}

/**
 * The lifetime of a last-write-wins tombstone that is written to `record`. If only tombstone GC can remove it,
 * GC must wait until the deleted values would have reached their maximum age, because a client may still save
 * one of them until then.
 */
function outliving(tombstone: Lifetime, { siblings }: Pick<KeyRecord, "siblings">): Lifetime {
  if (tombstone.replacedUntilMs < Infinity) return tombstone;
  const endsMs = siblings.map(({ lifetime }) => lifetime.renewableUntilMs).filter(Number.isFinite);
  return { ...tombstone, renewableUntilMs: Math.max(0, ...endsMs) };
}

/** The lifetime of a dot of which two copies have these. Commutative, associative, idempotent. */
export function laterLifetime(left: Lifetime, right: Lifetime): Lifetime {
  if (isWithin(right, left)) return left;
  if (isWithin(left, right)) return right;
  return {
    expiresAtMs: Math.max(left.expiresAtMs, right.expiresAtMs),
    renewableUntilMs: Math.max(left.renewableUntilMs, right.renewableUntilMs),
    replacedUntilMs: Math.max(left.replacedUntilMs, right.replacedUntilMs),
  };
}

/** True if `outer` says at least as much as `inner` in each respect. */
export function isWithin(inner: Lifetime, outer: Lifetime): boolean {
  return (
    inner.expiresAtMs <= outer.expiresAtMs &&
    inner.renewableUntilMs <= outer.renewableUntilMs &&
    inner.replacedUntilMs <= outer.replacedUntilMs
  );
}

/** Until then a copy may show this value, or one that it has replaced. */
export function boundOfSibling({ lifetime }: Pick<Sibling, "lifetime">): number {
  return Math.max(lifetime.renewableUntilMs, lifetime.replacedUntilMs);
}

/** From then on nothing that the record covers is shown anywhere. */
export function boundOf({ siblings, coverage }: Pick<KeyRecord, "siblings" | "coverage">): number {
  // Without siblings nothing says what was replaced.
  if (siblings.length === 0) return isEmptyVectorClock(coverage) ? 0 : Infinity;
  return siblings.reduce((latest, sibling) => Math.max(latest, boundOfSibling(sibling)), 0);
}

/** From then on no node needs the record. A later renewal may be elsewhere, and rightly comes back. */
export function forgetAt({ siblings }: Pick<KeyRecord, "siblings">): number {
  if (siblings.length === 0) return Infinity;
  return siblings.reduce((latest, { lifetime }) => Math.max(latest, lifetime.replacedUntilMs), 0);
}

/** From then on none of the record's own values is shown anywhere, however often it was renewed. */
export function endsAt({ siblings }: Pick<KeyRecord, "siblings">): number {
  return siblings.reduce((latest, { lifetime }) => Math.max(latest, lifetime.renewableUntilMs), 0);
}

/**
 * True if the clock removes the record within a day after its last value has ended. Then no seal round is
 * needed. If someone restores a backup, only what a seal round has forgotten can come back.
 */
export function goesByItself(record: Pick<KeyRecord, "siblings">): boolean {
  const endedMs = record.siblings.reduce(
    (latest, { tombstone, modifiedMs }) => (tombstone ? Math.max(latest, modifiedMs) : latest),
    endsAt(record),
  );
  return forgetAt(record) <= endedMs + DAY_MS;
}

const DAY_MS = 86_400_000;

/**
 * The record with a longer life for each value that is shown now: until `untilMs`, or as far as its put
 * allows. A renewal is not a write: it makes no dot. So a delete that has seen the value also beats every
 * renewal of it.
 */
export function renewed(record: KeyRecord, nowMs: number, untilMs: number): KeyRecord {
  const siblings = record.siblings.map((sibling) => {
    const { expiresAtMs, renewableUntilMs, replacedUntilMs } = sibling.lifetime;
    const laterMs = Math.min(untilMs, renewableUntilMs);
    if (sibling.tombstone || expiresAtMs <= nowMs || laterMs <= expiresAtMs) return sibling;
    const lifetime = {
      expiresAtMs: laterMs,
      renewableUntilMs,
      replacedUntilMs: Math.max(replacedUntilMs, laterMs),
    };
    return { ...sibling, lifetime };
  });
  return { ...record, siblings };
}

/** For ever is 0, any other time t is t + 1. */
export const timeShape: Shape<number> = {
  write: (writer, timeMs) => writer.varint(timeMs === Infinity ? 0 : timeMs + 1),
  read: (reader) => {
    const code = reader.varint();
    return code === 0 ? Infinity : code - 1;
  },
  maxBytes: () => 8,
};

export const lifetimeShape: Shape<Lifetime> = struct({
  expiresAtMs: timeShape,
  renewableUntilMs: timeShape,
  replacedUntilMs: timeShape,
});

/**
 * Conflict resolution in last-write-wins buckets (`conflicts: "latest"`), where a read returns one value or
 * none. Only coordinators apply these rules; merges and storage treat such a record like any other
 * (docs/explanation/decisions/0023-latest.md).
 *
 * Every write has a timestamp, `modifiedMs`, which is later than that of every write it has seen. A value also
 * has an origin: the time at which its history began. A put without a context begins a new history, so its
 * origin is its timestamp. A put with a context inherits the origin of the value that its client had read.
 *
 * - Of concurrent values, the one with the latest timestamp wins.
 * - A tombstone deletes every history that began at or before its timestamp, including writes that continue
 *   such a history later. So a session saved after a logout stays deleted, and a new login does not.
 * - A put that replaces a tombstone keeps its timestamp as `deletedMs`, so those histories stay deleted.
 * - A tombstone does not affect values written after it could have been swept. Otherwise a node that returns
 *   with a copy of it would hide a value that the other nodes have been serving.
 */
type Version = Pick<Sibling, "dot" | "modifiedMs" | "originMs" | "deletedMs" | "tombstone">;

/** The largest difference between two nodes' cluster time for which these rules hold, in milliseconds. */
export const MAX_CLOCK_SKEW_MS = 1_000;

export function originOf({ originMs, modifiedMs }: Pick<Version, "modifiedMs" | "originMs">): number {
  return originMs ?? modifiedMs;
}

/** The latest timestamp in the record, or 0 without siblings. A write that replaces them gets a later one. */
export function newestStamp({ siblings }: Pick<KeyRecord, "siblings">): number {
  return siblings.reduce((newest, { modifiedMs }) => Math.max(newest, modifiedMs), 0);
}

/** The latest origin in the record, or 0 without siblings. The origin of a tombstone is its timestamp. */
export function newestOrigin({ siblings }: { readonly siblings: readonly Version[] }): number {
  return siblings.reduce((newest, sibling) => Math.max(newest, originOf(sibling)), 0);
}

/** The `deletedMs` of a new write: that of the record's siblings, or the timestamp of a tombstone it replaces. */
function inheritedDeletedMs(siblings: readonly Sibling[], unseen: readonly Sibling[]): number {
  const replaced = siblings.filter((each) => each.tombstone && !unseen.includes(each));
  return Math.max(newestDeletedMs(siblings), newestStamp({ siblings: replaced }));
}

/**
 * The concurrent siblings that a new write keeps: those that still decide what `latestValue` returns, here or
 * after any later merge. With the write itself, a record then has at most four siblings.
 */
function besideWrite(unseen: readonly Sibling[], write: Version): Sibling[] {
  const { values, tombstones } = split([write, ...unseen]);
  const deciding = [newestOf(values), newestOf(tombstones), newestOf(values, originOf)];
  return unseen.filter((each) => deciding.includes(each));
}

/**
 * What a get returns at cluster time `nowMs`: the newest value that is not deleted, unless it has
 * expired. An older value never takes the place of an expired one.
 */
export function latestValue({ siblings }: Pick<KeyRecord, "siblings">, nowMs: number): Sibling[] {
  const { values, tombstones } = split(siblings);
  const isDeleted = (value: Sibling): boolean =>
    tombstones.some(
      ({ modifiedMs, lifetime }) =>
        modifiedMs >= originOf(value) && value.modifiedMs < lifetime.replacedUntilMs + SWEEP_DELAY_MS,
    );
  const newest = newestOf(values.filter((value) => !isDeleted(value)));
  return newest === undefined || newest.lifetime.expiresAtMs <= nowMs ? [] : [newest];
}

/** Leaves out the values whose history was ended by a tombstone that has since been replaced. */
function split<V extends Version>(versions: readonly V[]): { values: V[]; tombstones: V[] } {
  const deletedMs = newestDeletedMs(versions);
  return {
    values: versions.filter((each) => !each.tombstone && originOf(each) >= deletedMs),
    tombstones: versions.filter(({ tombstone }) => tombstone),
  };
}

function newestDeletedMs(versions: readonly Version[]): number {
  return versions.reduce((newest, { deletedMs = 0 }) => Math.max(newest, deletedMs), 0);
}

/** Ties go to the later timestamp and then to the greater dot, so that every node picks the same version. */
function newestOf<V extends Version>(
  versions: readonly V[],
  timeOf = (version: Version): number => version.modifiedMs,
): V | undefined {
  const isNewer = (left: V, right: V): boolean =>
    (timeOf(left) - timeOf(right) || left.modifiedMs - right.modifiedMs || compareDots(left.dot, right.dot)) >
    0;
  return versions.reduce<V | undefined>(
    (newest, each) => (newest === undefined || isNewer(each, newest) ? each : newest),
    undefined,
  );
}

/**
 * The dot of a write that its client sends again because it got no answer.
 *
 * The first attempt may have stored the value under a dot that no reachable node knows. So the retry gets a
 * dot that is computed from the write itself. Every node that has both attempts then knows that they are one
 * write (docs/explanation/decisions/0002).
 *
 * The actor is a 64-bit hash of request id, kind, content type and value, with epoch 0, which only these
 * actors use. If a client uses a request id again for another value, that is another write.
 */
export function dotOfRetry(write: NamedValue): Dot {
  const hash = new TwoLanes();
  hash.add(encodeUtf8(`${write.requestId}\n${write.tombstone ? "delete" : "put"}\n${write.contentType}\n`));
  hash.add(write.value);
  return { actor: `${hash.hex()}${RETRIED}` as ActorId, n: 1 };
}

/**
 * Renames a write if its client has already seen the retries of it. Such a write is a new one, which replaces
 * them. Under the old name, a merge would take it for one of them and drop it. All retries of the new write
 * get the same name.
 */
export function namedAnew<W extends NamedValue & { readonly seen: VectorClock }>(write: W): W {
  if (!hasRetries(write.seen)) return write;
  return covers(write.seen, dotOfRetry(write)) ? namedAfterRetry(write) : write;
}

/** The name of a write whose client has seen an earlier write of the same name, and replaces it. */
export function namedAfterRetry<W extends NamedValue & { readonly seen: VectorClock }>(write: W): W {
  return namedAnew({ ...write, requestId: dotOfRetry(write).actor });
}

/**
 * Removes first attempts whose retries were replaced: they were replaced too. A first attempt stays beside
 * its retry. A put that replaces one of them also replaces the other (record.ts `put`).
 *
 * The order of merges does not matter: a dot that is covered and has no sibling never gets one again.
 */
function withoutReplacedRetries(siblings: Sibling[], coverage: VectorClock): Sibling[] {
  if (siblings.length === 0 || !hasRetries(coverage)) return siblings;
  return siblings.filter((sibling) => {
    if (sibling.requestId === "") return true;
    const retry = dotOfRetry(sibling);
    return !covers(coverage, retry) || siblings.some(({ dot }) => sameDot(dot, retry));
  });
}

/** True if this is the dot of a retried write. */
export function isOfRetry({ actor }: Dot): boolean {
  return actor.endsWith(RETRIED);
}

/** Nearly always the answer is no, and no value has to be hashed. */
function hasRetries({ vector }: VectorClock): boolean {
  for (const actor of vector.keys()) if (actor.endsWith(RETRIED)) return true;
  return false;
}

/**
 * FNV-1a in two lanes of 32 bits, four bytes at a time. It is against chance only: a client that forges equal
 * writes harms only itself.
 */
class TwoLanes {
  #left = 0x811c9dc5;
  #right = 0xcbf29ce4;

  add(bytes: Uint8Array): void {
    let [left, right] = [this.#left, this.#right];
    const whole = bytes.length & ~3;
    for (let i = 0; i < whole; i += 4) {
      const word = bytes[i]! | (bytes[i + 1]! << 8) | (bytes[i + 2]! << 16) | (bytes[i + 3]! << 24);
      left = mixed(left, word);
      right = mixed(right, word ^ left);
    }
    for (const byte of bytes.subarray(whole)) {
      left = mixed(left, byte);
      right = mixed(right, byte ^ left);
    }
    [this.#left, this.#right] = [left, right];
  }

  hex(): string {
    return hexOf(this.#left) + hexOf(this.#right);
  }
}

function hexOf(lane: number): string {
  return (lane >>> 0).toString(16).padStart(8, "0");
}

/** Folds the high bits back, because a product only carries upwards. */
function mixed(lane: number, word: number): number {
  const product = Math.imul(lane ^ word, 0x01000193);
  return product ^ (product >>> 15);
}

const RETRIED = "#0";
