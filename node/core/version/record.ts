import { invariant } from "../invariant.ts";
import {
  compareDots,
  type Coverage,
  covers,
  type Dot,
  emptyCoverage,
  isEmptyCoverage,
  join,
  sameDot,
  withDot,
} from "./vector-clock.ts";
import {
  boundOfSibling,
  ETERNAL,
  type Expiry,
  laterLifetime,
  type Lifetime,
  lifetimeOf,
  outliving,
} from "./expiry.ts";
import { besideWrite, inheritedDeletedMs, originOf } from "./latest.ts";
import type { ReplacedAttempt } from "./replaced-attempts.ts";
import { withoutReplacedRetries } from "./retried-write.ts";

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
  readonly coverage: Coverage;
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

export interface UnknownField {
  readonly tag: number;
  readonly bytes: Uint8Array;
}

/** The record of an unknown key. The first put or merge starts from it. */
export function emptyRecord({ bucket, key }: { bucket: Uint8Array; key: Uint8Array }): KeyRecord {
  return { bucket, key, coverage: emptyCoverage, siblings: [], unknownFields: [] };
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
  readonly seen: Coverage;
  /** Until then another copy may show something that `seen` covers. For ever if undefined. */
  readonly seenUntilMs?: number | undefined;
  readonly dot: Dot;
  readonly value: NewValue;
  /** Siblings that were over by then are dropped too. None if undefined. */
  readonly overMs?: number | undefined;
  /** The bucket shows the latest value: older siblings are dropped too, also unseen ones (latest.ts). */
  readonly isLatest?: boolean | undefined;
}

/**
 * Returns the record after a put: the new value replaces what the client has seen.
 *
 * A retried write may have several dots in this record. If the client has seen one of them, all are replaced.
 * Throws InvariantBroken if `dot` is not new.
 */
export function put(
  record: KeyRecord,
  { seen, seenUntilMs = Infinity, dot, value, overMs = 0, isLatest = false }: Put,
): KeyRecord {
  const before = join(record.coverage, seen);
  invariant(!covers(before, dot), `dot ${dot.actor}:${dot.n} is minted a second time`);
  const coverage = withDot(before, dot);
  const unseen = unseenSiblings(record, seen);
  const { modifiedMs, originMs = modifiedMs, tombstone } = value;
  // A last-write-wins tombstone also deletes versions that it has not seen.
  const replacesOthers = !isEmptyCoverage(seen) || (isLatest && tombstone);
  const lifetime = lifetimeOf(value, replacesOthers ? seenUntilMs : 0);
  const written = withHistory(
    {
      dot,
      tombstone,
      value: value.value,
      contentType: value.contentType,
      modifiedMs,
      requestId: value.requestId,
      lifetime: isLatest && tombstone ? outliving(lifetime, record) : lifetime,
      unknownFields: [],
    },
    originMs,
    isLatest ? inheritedDeletedMs(record.siblings, unseen) : 0,
  );
  // A first attempt that arrives after its retry was replaced is dropped below, so it must displace nothing.
  const displaces = isLatest && withoutReplacedRetries([written], before).length > 0;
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
function unseenSiblings(record: KeyRecord, seen: Coverage): Sibling[] {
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
