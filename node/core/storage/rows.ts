import { ByteReader, encodeUtf8, MalformedBytes, tryDecode, compareBytes } from "../codec/bytes.ts";
import { decode } from "../codec/codec.ts";
import { type HintCounts, type StoredRow, UNREADABLE_RECORD } from "../ports/database.ts";
import type { HintMarker } from "../ports/replica-store.ts";
import type { Digester } from "../ports/runtime.ts";
import { positionOf } from "../ring/ring.ts";
import { decodeRecord, encodeRecord, RECORD_VERSION } from "../version/codec.ts";
import { decisionLogCodec } from "../version/decision-log.ts";
import { visibleLifetimes } from "../version/kind.ts";
import { isTombstone, type KeyRecord, merge } from "../version/record.ts";
import { attachSuperseded } from "../version/superseded.ts";

/** Row-level logic that readers and the writer share: verification, hint markers and row counts. */

/**
 * The result of verifying a row. SQLite does not detect a flipped bit inside a value, so each row stores the
 * MD5 of its record and every read recomputes it. A corrupt row is treated as lost: it is never served or merged, and
 * its `localActor` is discarded with it.
 */
export type CheckedRow =
  | { readonly state: "absent" }
  /** `owners` are the owners of the hint, as far as they are readable. */
  | { readonly state: "corrupt"; readonly owners: readonly string[] }
  /** The row matches its digest, and must be kept as it is (undecodable.ts). */
  | { readonly state: "undecodable" }
  /** See `isLossMarker`. */
  | { readonly state: "lost" }
  /** A hint without a record. See `isHintMarker`. */
  | { readonly state: "marker"; readonly row: StoredRow }
  /** A "partial" row is intact, but may lack writes that this node has acknowledged. See `isPartial`. */
  | { readonly state: "valid" | "partial"; readonly row: StoredRow; readonly record: KeyRecord };

export function checkRow(row: StoredRow | undefined, hash: Digester): CheckedRow {
  if (row === undefined) return { state: "absent" };
  if (matchingDigest(row, hash) === undefined) return { state: "corrupt", owners: row.hintFor };
  if (isHintMarker(row)) return { state: "marker", row };
  if (isLossMarker(row)) return { state: "lost" };
  const record = tryDecode(() => decodeFully(row.record));
  if (record === undefined) return { state: "undecodable" };
  return { state: isPartial(row) ? "partial" : "valid", row, record };
}

export function isUndecodable(row: StoredRow | undefined, hash: Digester): boolean {
  return checkRow(row, hash).state === "undecodable";
}

/** Also checks the parts that a record keeps encoded. Throws MalformedBytes. */
export function decodeFully(bytes: Uint8Array): KeyRecord {
  const record = decodeRecord(bytes);
  if (record.consensus === undefined) return record;
  const { log, proposal } = record.consensus;
  if (log.length > 0) decode(decisionLogCodec, log);
  if (proposal !== undefined) decodeRecord(proposal);
  return record;
}

/** False for a corrupt, undecodable or partial row, and for a loss marker. */
export function isIntact(row: StoredRow, hash: Digester): boolean {
  return verifiedDigest(row, hash) !== undefined && !isPartial(row);
}

/** The MD5 of the record of a valid or partial row. Undefined for a corrupt or undecodable one, and a loss marker. */
export function verifiedDigest(row: StoredRow, hash: Digester): Uint8Array | undefined {
  const digest = matchingDigest(row, hash);
  return digest && (isHintMarker(row) || tryDecode(() => decodeFully(row.record))) && digest;
}

/**
 * Like `verifiedDigest`, but does not check that the record decodes. The caller must not pass the record on unchecked.
 */
export function matchingDigest(row: StoredRow, hash: Digester): Uint8Array | undefined {
  // Only a hint can be a marker.
  if (isHintMarker(row) && row.hintFor.length === 0) return undefined;
  const digest = hash.md5(row.record);
  const expected = isPartial(row) ? toPartialDigest(digest) : digest;
  return compareBytes(expected, row.digest) === 0 ? digest : undefined;
}

/**
 * Whether the row has replaced a corrupt row of data.db, and has not yet been merged with the copy of every other
 * owner (`CorruptRows` in repair/corrupt-rows.ts). It accepts writes, and gets merge its record.
 *
 * Invariant: a partial row counts toward no read quorum, majority or transfer, and is never garbage collected. The mark
 * is in its digest, so the row differs from every valid replica, and code that does not check for the mark treats the
 * row as corrupt.
 */
export function isPartial({ digest }: Pick<StoredRow, "digest">): boolean {
  return PARTIAL_MARK.every((byte, i) => digest[i] === byte);
}

/** Replaces the first half of an MD5 with the mark. */
export function toPartialDigest(digest: Uint8Array): Uint8Array {
  return Uint8Array.from(digest, (byte, i) => PARTIAL_MARK[i] ?? byte);
}

const PARTIAL_MARK = encodeUtf8("partial:");

/**
 * Whether this is a loss marker: a row of data.db that stands for a key of which no owner has an intact copy, so that
 * the key is not reported as absent (repair/corrupt-rows.ts). It has no bucket or key, because those were lost with the
 * record.
 *
 * A marker is replicated like a record. It is stored only where there is no row, and any record replaces it. It does
 * not decode, so code that does not check for markers cannot serve it.
 */
export function isLossMarker({ position, record }: Pick<StoredRow, "position" | "record">): boolean {
  return (
    record.length === LOSS_MARK.length + position.length && compareBytes(record, lossRecord(position)) === 0
  );
}

export function lossMarker(position: Uint8Array, hash: Digester): StoredRow {
  const record = lossRecord(position);
  return { position, record, digest: hash.md5(record), localActor: EMPTY, hintFor: [] };
}

/** Includes the position, because two equal digests would cancel out in the Merkle tree. */
function lossRecord(position: Uint8Array): Uint8Array {
  return Uint8Array.of(...LOSS_MARK, ...position);
}

const LOSS_MARK = encodeUtf8("lost:");

/**
 * Whether this is a corrupt row of which only the position is known, as a salvage or the quarantine of an undecodable
 * record leaves it. Like a loss marker, it has no bucket or key, so the item index does not list it.
 */
export function isPlaceholder({ record }: Pick<StoredRow, "record">): boolean {
  return record.length === UNREADABLE_RECORD.length;
}

/**
 * A placeholder needs a non-zero digest. Otherwise it would leave no trace in the Merkle tree, and a transfer would
 * treat the key as absent.
 */
export function placeholder(position: Uint8Array): StoredRow {
  return { position, digest: position, record: UNREADABLE_RECORD, localActor: EMPTY, hintFor: [] };
}

/** Whether the node has written this placeholder itself, so that finding it is no sign of new damage. */
export function isOwnPlaceholder(row: StoredRow): boolean {
  return isPlaceholder(row) && compareBytes(row.digest, row.position) === 0;
}

/** Whether a row has no readable bucket and key: a loss marker, a placeholder or a record in an unknown format. */
export function isNameless({ record }: Pick<StoredRow, "record">): boolean {
  return record.length > 0 && tryDecode(() => decodeRecordKey(record)) === undefined;
}

/** `isTombstone` for an encoded record. False for a hint marker and for undecodable bytes. */
export function isTombstoneRecord(record: Uint8Array): boolean {
  return record.length > 0 && tryDecode(() => isTombstone(decodeRecord(record))) === true;
}

/**
 * The key under which the item index lists a row. Undefined for a plain key, a deleted or erased item, an emptied
 * document, a hint marker and a nameless row. A partial item is listed even if it looks deleted, because it may lack a
 * later write. So is an undecodable one, which a range read must report.
 */
export function itemIndexKey(row: Pick<StoredRow, "record" | "digest">): Uint8Array | undefined {
  const { record } = row;
  if (record.length === 0) return undefined;
  return tryDecode(() => {
    const { bucket, key } = decodeRecordKey(record);
    if (bucket.length > 0) return undefined;
    const item = isPartial(row) ? undefined : tryDecode(() => decodeFully(record));
    return item === undefined || visibleLifetimes(item, 0).length > 0 ? key : undefined;
  });
}

/**
 * Whether a column of this hints.db row is unreadable, in which case it is unknown how the row was counted.
 */
export function isUnreadableHint({ record, hintFor }: StoredRow): boolean {
  return hintFor.length === 0 || record.length === UNREADABLE_RECORD.length;
}

/** Whether the row's key hashes to a different position, which means that the row or the index is corrupt. */
export function isMisplaced(row: StoredRow, hash: Digester): boolean {
  if (isHintMarker(row)) return false;
  try {
    return compareBytes(positionOf(decodeRecordKey(row.record), hash), row.position) !== 0;
  } catch (error) {
    if (error instanceof MalformedBytes) return false;
    throw error;
  }
}

export interface RecordKey {
  readonly bucket: Uint8Array;
  readonly key: Uint8Array;
}

/** Reads the bucket and key of an encoded record without decoding the rest. Throws MalformedBytes. */
export function decodeRecordKey(record: Uint8Array): RecordKey {
  const reader = new ByteReader(record);
  const version = reader.u8();
  if (version !== RECORD_VERSION) throw new MalformedBytes(`unsupported record format ${version}`);
  return { bucket: reader.bytes(record.length), key: reader.bytes(record.length) };
}

export function sameKey(left: RecordKey, right: RecordKey): boolean {
  return compareBytes(left.key, right.key) === 0 && compareBytes(left.bucket, right.bucket) === 0;
}

/** Merges two owner lists into a sorted list without duplicates. */
export function union(left: readonly string[], right: readonly string[]): readonly string[] {
  return right.length === 0 ? left : [...new Set([...left, ...right])].sort();
}

/**
 * Whether the row is a hint marker: a row of hints.db that has owners but no record. When an owner misses a
 * put and no fallback node stores a hint for it, a node that has the key in data.db stores a marker instead.
 * This lets a cluster of only N nodes converge too, a case that Dynamo §4.6 does not cover.
 *
 * Invariant: a marker is not a replica, so reads do not return it and quorums do not count it. The owner
 * receives whatever record data.db has at the time of delivery (`resolveHint`).
 */
export function isHintMarker(row: StoredRow): boolean {
  return row.record.length === 0;
}

/**
 * Adds the owners to a hint, or creates a hint marker. Returns `before` itself if it already lists all of
 * them.
 */
export function withOwners(
  before: StoredRow | undefined,
  { position, owners }: HintMarker,
  hash: Digester,
): StoredRow {
  if (before === undefined) {
    return {
      position,
      record: EMPTY,
      digest: hash.md5(EMPTY),
      localActor: EMPTY,
      hintFor: union([], owners),
    };
  }
  if (owners.every((owner) => before.hintFor.includes(owner))) return before;
  return { ...before, hintFor: union(before.hintFor, owners) };
}

const EMPTY = new Uint8Array(0);

/**
 * What a hint delivers to its owners, which is everything that this node currently has for the key:
 *
 * - normally, the hint's own record;
 * - for a hint marker, the record in data.db;
 * - if both databases have a record, their merge.
 *
 * A row that is undecodable, corrupt or stored at another key's position is never sent, and counts as "corrupt" here.
 * Readers use this to determine what to deliver, and the writer to verify that exactly that was delivered.
 */
type HintPayload =
  | { readonly state: "record"; readonly record: Uint8Array; readonly digest: Uint8Array }
  /** A hint marker whose record is missing from data.db, so there is nothing to deliver. */
  | { readonly state: "lost"; readonly digest: Uint8Array }
  | { readonly state: "corrupt"; readonly database: "data" | "hints" };

export function resolveHint(hint: StoredRow, own: StoredRow | undefined, hash: Digester): HintPayload {
  if (!isIntact(hint, hash) || isMisplaced(hint, hash)) return { state: "corrupt", database: "hints" };
  const ownDigest = own === undefined || isMisplaced(own, hash) ? undefined : verifiedDigest(own, hash);
  if (isHintMarker(hint)) {
    if (own === undefined || isLossMarker(own)) return { state: "lost", digest: hint.digest };
    if (ownDigest === undefined) return { state: "corrupt", database: "data" };
    return { state: "record", record: own.record, digest: ownDigest };
  }
  if (own === undefined || ownDigest === undefined || compareBytes(ownDigest, hint.digest) === 0)
    return { state: "record", record: hint.record, digest: hint.digest };
  const hintRecord = decodeRecord(hint.record);
  const record = encodeRecord(
    attachSuperseded(merge(decodeRecord(own.record), hintRecord), hintRecord.superseded ?? []),
  );
  return { state: "record", record, digest: hash.md5(record) };
}

/**
 * Row counts, or changes to them. The writer reports the totals when it opens the databases, and each batch
 * then reports a delta.
 */
export interface RowCounts extends HintCounts {
  readonly data: number;
}

/**
 * Fresh totals after a batch that encountered corruption, whose deltas are unreliable. Undefined for a
 * database that was not recounted.
 */
export interface RowRecount {
  readonly data: number | undefined;
  readonly hints: HintCounts | undefined;
}

export const noRows: RowCounts = { data: 0, hints: 0, hintMarkers: 0, hintsByOwner: new Map() };

export function addCounts(counts: RowCounts, change: RowCounts): RowCounts {
  const { data, hints, hintMarkers } = change;
  const sums = {
    data: counts.data + data,
    hints: counts.hints + hints,
    hintMarkers: counts.hintMarkers + hintMarkers,
  };
  if (change.hintsByOwner.size === 0) return { ...sums, hintsByOwner: counts.hintsByOwner };
  const hintsByOwner = new Map(counts.hintsByOwner);
  for (const [owner, count] of change.hintsByOwner) addTo(hintsByOwner, owner, count);
  return { ...sums, hintsByOwner };
}

export function applyRecount(counts: RowCounts, { data, hints }: RowRecount): RowCounts {
  return { ...counts, ...hints, data: data ?? counts.data };
}

/** Adds `change` to the owner's count, and deletes the entry if it reaches 0. */
export function addTo(counts: Map<string, number>, owner: string, change: number): void {
  const count = (counts.get(owner) ?? 0) + change;
  if (count === 0) counts.delete(owner);
  else counts.set(owner, count);
}
