import { ByteReader, MalformedBytes, tryDecode } from "../codec/bytes.ts";
import { type HintCounts, type StoredRow, UNREADABLE_RECORD } from "../ports/database.ts";
import type { HintMarker } from "../ports/replica-store.ts";
import type { Digester } from "../ports/runtime.ts";
import { positionOf } from "../ring/ring.ts";
import { decodeRecord, encodeRecord, RECORD_VERSION } from "../version/codec.ts";
import { visibleVersions } from "../version/document.ts";
import { keepSiblings, compareBytes, isTombstone, type KeyRecord, merge } from "../version/record.ts";
import { attachSuperseded } from "../version/superseded.ts";

/** Row-level logic that readers and the writer share: verification, hint markers and row counts. */

/**
 * The result of verifying a row. SQLite does not detect a flipped bit inside a value, so each row stores the
 * MD5 of its record and every read recomputes it. A corrupt row is treated as lost: it is never served or
 * merged, and its `localActor` is discarded with it.
 */
export type CheckedRow =
  | { readonly state: "absent" }
  /** `owners` are the owners of the hint, as far as they are readable. */
  | { readonly state: "corrupt"; readonly owners: readonly string[] }
  /** A hint without a record. See `isMarker`. */
  | { readonly state: "marker"; readonly row: StoredRow }
  | { readonly state: "valid"; readonly row: StoredRow; readonly record: KeyRecord };

export function checkRow(row: StoredRow | undefined, hash: Digester): CheckedRow {
  if (row === undefined) return { state: "absent" };
  if (!hasValidDigest(row, hash)) return { state: "corrupt", owners: row.hintFor };
  if (isMarker(row)) return { state: "marker", row };
  try {
    return { state: "valid", row, record: decodeRecord(row.record) };
  } catch (error) {
    if (error instanceof MalformedBytes) return { state: "corrupt", owners: row.hintFor };
    throw error;
  }
}

export function hasValidDigest(row: StoredRow, hash: Digester): boolean {
  return compareBytes(hash.md5(row.record), row.digest) === 0;
}

/** Whether an encoded record has only tombstones. False for a hint marker and for undecodable bytes. */
export function isTombstoneRecord(record: Uint8Array): boolean {
  return record.length > 0 && tryDecode(() => isTombstone(decodeRecord(record))) === true;
}

/**
 * The key under which the item index lists an encoded record. Undefined for a plain key, a deleted item, an
 * emptied document, a hint marker and undecodable bytes.
 */
export function itemIndexKey(record: Uint8Array): Uint8Array | undefined {
  if (record.length === 0) return undefined;
  return tryDecode(() => {
    const { bucket, key } = decodeRecordKey(record);
    const isLiveItem =
      bucket.length === 0 && visibleVersions(decodeRecord(record), 0, keepSiblings).length > 0;
    return isLiveItem ? key : undefined;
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
  if (isMarker(row)) return false;
  try {
    return compareBytes(positionOf(decodeRecordKey(row.record), hash), row.position) !== 0;
  } catch (error) {
    if (error instanceof MalformedBytes) return false;
    throw error;
  }
}

interface RecordKey {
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
export function isMarker(row: StoredRow): boolean {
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
 * A row that is corrupt or stored at another key's position is never sent. Readers use this to determine what
 * to deliver, and the writer to verify that exactly that was delivered.
 */
type HintPayload =
  | { readonly state: "record"; readonly record: Uint8Array; readonly digest: Uint8Array }
  /** A hint marker whose record is missing from data.db, so there is nothing to deliver. */
  | { readonly state: "lost"; readonly digest: Uint8Array }
  | { readonly state: "corrupt"; readonly database: "data" | "hints" };

export function resolveHint(hint: StoredRow, own: StoredRow | undefined, hash: Digester): HintPayload {
  if (!hasValidDigest(hint, hash) || isMisplaced(hint, hash)) return { state: "corrupt", database: "hints" };
  const isOwnValid = own !== undefined && hasValidDigest(own, hash) && !isMisplaced(own, hash);
  if (isMarker(hint)) {
    if (own === undefined) return { state: "lost", digest: hint.digest };
    return isOwnValid ? toPayload(own) : { state: "corrupt", database: "data" };
  }
  if (!isOwnValid || compareBytes(own.digest, hint.digest) === 0) return toPayload(hint);
  try {
    const hintRecord = decodeRecord(hint.record);
    const record = encodeRecord(
      attachSuperseded(merge(decodeRecord(own.record), hintRecord), hintRecord.superseded ?? []),
    );
    return { state: "record", record, digest: hash.md5(record) };
  } catch (error) {
    if (error instanceof MalformedBytes) return { state: "corrupt", database: "hints" };
    throw error;
  }
}

function toPayload({ record, digest }: StoredRow): HintPayload {
  return { state: "record", record, digest };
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

export const noRows: RowCounts = { data: 0, hints: 0, markers: 0, hintsByOwner: new Map() };

export function addCounts(counts: RowCounts, change: RowCounts): RowCounts {
  const { data, hints, markers } = change;
  const sums = { data: counts.data + data, hints: counts.hints + hints, markers: counts.markers + markers };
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
