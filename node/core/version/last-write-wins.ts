import { bool, type Codec } from "../codec/codec.ts";
import {
  type ConflictPolicy,
  isSameWrite,
  keepSiblings,
  type KeyRecord,
  type Lifetime,
  MAX_CLOCK_SKEW_MS,
  newestTimestamp,
  originOf,
  type Put,
  type Sibling,
  SWEEP_DELAY_MS,
  withHistory,
  withoutSupersededAttempts,
} from "./record.ts";
import { compareDots, join } from "./vector-clock.ts";

/**
 * The conflict policy under which a read returns at most one value. Merges treat such a record like any other
 * (docs/contributing/decisions/0023-last-write-wins.md), and coordinator/prepare-write.ts chooses the timestamps.
 *
 * Every write has a timestamp, `modifiedMs`, which is later than that of every write it has seen. A value
 * also has an origin: the time at which its history began. A put without a context begins a new history, so
 * its origin is its timestamp. A put with a context inherits the origin of the value that its client had
 * read.
 *
 * - Of concurrent plain values, the one with the latest timestamp wins.
 * - A tombstone deletes every history that began at or before its timestamp, including writes that continue
 *   such a history later. So a session saved after a logout stays deleted, and a new login does not.
 * - A put that supersedes a tombstone keeps its timestamp as `deletedMs`, so those histories stay deleted.
 * - A tombstone does not affect values written after it could have been swept. Otherwise a node that returns
 *   with a copy of it would hide a value that the other nodes have been serving.
 *
 * The heads of a document do not compete by timestamp, because a head stands only for the cells that concurrent
 * writes have left. They merge with each other and with the winning plain value, and only a delete without a
 * context hides them (`clearedMs`).
 */
export const lastWriteWins: ConflictPolicy = {
  visible(record, nowMs) {
    const { value, heads } = undeletedVersions(record);
    const isLive = ({ lifetime }: Sibling): boolean => lifetime.expiresAtMs > nowMs;
    if (value === undefined) return heads.filter(isLive);
    if (isLive(value)) return [value, ...heads.filter(isLive)];
    // An older version never takes the place of an expired one.
    return findNewest([value, ...heads]) === value ? [] : heads.filter(isLive);
  },

  // A value from after the document's origin may have removed cells, and the rest must not pass for the document.
  resolve: (heads, value) =>
    heads.some((head) => originOf(head) <= value.modifiedMs) ? "value" : "document",

  admit(proposed, write, record, unseen) {
    const superseded = record.siblings.filter((each) => !unseen.includes(each));
    const timed = withInheritedTimes(proposed, write, record.siblings, superseded);
    const version = timed.tombstone ? { ...timed, lifetime: tombstoneLifetime(timed, write, record) } : timed;
    // A first attempt that arrives after its retry was superseded is dropped, so it must displace nothing.
    const isStored = withoutSupersededAttempts([version], join(record.vectorClock, write.seen)).length > 0;
    return { version, concurrent: isStored ? selectSurvivors(unseen, version) : unseen };
  },

  timestamps(record) {
    const originMs = latest(record.siblings, originOf);
    const deletedMs = latest(record.siblings, (each) => (each.tombstone ? each.modifiedMs : each.deletedMs));
    const clearedMs = latest(record.siblings, (each) => each.clearedMs);
    const times = { newestMs: Math.max(newestTimestamp(record), originMs), originMs };
    return deletedMs + clearedMs === 0 ? times : { ...times, deletes: { deletedMs, clearedMs } };
  },

  // A put after a miss begins a new history at the time of the read, so it loses against a later delete but not
  // against an earlier one that the read missed. It is backdated in case the deleting node's clock is behind.
  missTimestamps({ newestMs }, nowMs) {
    const originMs = Math.max(newestMs, nowMs - MAX_CLOCK_SKEW_MS);
    return { newestMs: originMs, originMs };
  },
};

export const policyCodec: Codec<ConflictPolicy> = {
  write: (writer, policy) => bool.write(writer, policy === lastWriteWins),
  read: (reader) => (bool.read(reader) ? lastWriteWins : keepSiblings),
  maxBytes: () => 1,
};

/** The newest plain value and the heads that no delete hides, whether or not they have expired. */
function undeletedVersions({ siblings }: Pick<KeyRecord, "siblings">): {
  value: Sibling | undefined;
  heads: Sibling[];
} {
  const affects = ({ tombstone, lifetime }: Sibling, { modifiedMs }: Sibling): boolean =>
    !tombstone || modifiedMs < lifetime.retainUntilMs + SWEEP_DELAY_MS;
  const isDeleted = (value: Sibling): boolean =>
    siblings.some((each) => each.tombstone && each.modifiedMs >= originOf(value) && affects(each, value));
  const isCleared = (head: Sibling): boolean =>
    siblings.some((each) => (each.clearedMs ?? -1) >= originOf(head) && affects(each, head));
  return {
    value: findNewest(plainValues(siblings).filter((value) => !isDeleted(value))),
    heads: siblings.filter((each) => each.head !== undefined && !isCleared(each)),
  };
}

/** Omits the values that have lost against a tombstone or a value which has since been superseded. */
function plainValues(versions: readonly Sibling[]): Sibling[] {
  const deletedMs = latest(versions, (each) => each.deletedMs);
  const putMs = latest(versions, (each) => each.putMs);
  // A restored value has an old timestamp, but its origin shows that it follows the value that its read missed.
  const isNewest = (each: Sibling): boolean => Math.max(each.modifiedMs, originOf(each)) >= putMs;
  return versions.filter((each) => isPlainValue(each) && isNewest(each) && originOf(each) >= deletedMs);
}

function isPlainValue({ tombstone, head }: Sibling): boolean {
  return !tombstone && head === undefined;
}

/** Makes a new version hide what the versions that it supersedes have hidden. */
function withInheritedTimes(
  version: Sibling,
  { value: { sparesUpdates = false, seenDeletes } }: Put,
  siblings: readonly Sibling[],
  superseded: readonly Sibling[],
): Sibling {
  const deletedMs = Math.max(
    seenDeletes?.deletedMs ?? 0,
    latest(siblings, (each) => each.deletedMs),
    latest(superseded, (each) => (each.tombstone ? each.modifiedMs : 0)),
  );
  const clearedMs = Math.max(
    seenDeletes?.clearedMs ?? 0,
    latest(siblings, (each) => each.clearedMs),
    version.tombstone && !sparesUpdates ? version.modifiedMs : 0,
  );
  if (version.head === undefined)
    return withHistory(version, { originMs: originOf(version), deletedMs, clearedMs });
  // An update has read these deletes, and builds only on what they have left.
  const originMs = Math.max(originOf(version), clearedMs + 1);
  const putMs = latest(superseded, (each) => (isPlainValue(each) ? each.modifiedMs : each.putMs));
  return { ...withHistory(version, { originMs, deletedMs, clearedMs }), ...(putMs > 0 && { putMs }) };
}

/**
 * A tombstone also deletes versions that it has not seen, so it is retained even if it supersedes nothing. If only
 * tombstone GC can remove it, GC must wait until the deleted values would have reached their maximum age, because
 * a client may still save one of them until then.
 */
function tombstoneLifetime(
  { lifetime }: Sibling,
  { seenUntilMs = Infinity }: Put,
  record: KeyRecord,
): Lifetime {
  const retainUntilMs = Math.max(lifetime.retainUntilMs, seenUntilMs);
  if (retainUntilMs < Infinity) return { ...lifetime, retainUntilMs };
  const expiryTimes = record.siblings.map((each) => each.lifetime.renewableUntilMs).filter(Number.isFinite);
  return { ...lifetime, retainUntilMs, renewableUntilMs: Math.max(0, ...expiryTimes) };
}

/**
 * The concurrent siblings that a write keeps: those that can still affect a read, now or after any later merge.
 * Including the write itself, a record then has at most four siblings, apart from heads. All attempts of a write
 * stay together, because dropping one marks the entire write as superseded.
 */
function selectSurvivors(unseen: readonly Sibling[], write: Sibling): Sibling[] {
  const versions = [write, ...unseen];
  const values = plainValues(versions);
  const tombstones = versions.filter(({ tombstone }) => tombstone);
  const relevant = [write, findNewest(values), findNewest(tombstones), findNewest(values, originOf)];
  const isRelevant = (each: Sibling): boolean =>
    each.head !== undefined ||
    relevant.some((other) => other && (other === each || isSameWrite(other, each)));
  return unseen.filter(isRelevant);
}

/** Ties go to the later timestamp and then to the greater dot, so that every node picks the same version. */
function findNewest(
  versions: readonly Sibling[],
  timeOf = (version: Sibling): number => version.modifiedMs,
): Sibling | undefined {
  const isNewer = (left: Sibling, right: Sibling): boolean =>
    (timeOf(left) - timeOf(right) || left.modifiedMs - right.modifiedMs || compareDots(left.dot, right.dot)) >
    0;
  return versions.reduce<Sibling | undefined>(
    (newest, each) => (newest === undefined || isNewer(each, newest) ? each : newest),
    undefined,
  );
}

/** 0 if no version has such a time. */
function latest(versions: readonly Sibling[], timeOf: (version: Sibling) => number | undefined): number {
  return versions.reduce((newest, each) => Math.max(newest, timeOf(each) ?? 0), 0);
}
