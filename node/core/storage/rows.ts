import { ByteReader, MalformedBytes, unlessMalformed } from "../codec/bytes.ts";
import { type HintCounts, type StoredRow, UNREADABLE_RECORD } from "../ports/database.ts";
import type { MissedByOwners } from "../ports/replica-store.ts";
import type { Digester } from "../ports/runtime.ts";
import { positionOf } from "../ring/ring.ts";
import { decodeRecord, encodeRecord, RECORD_VERSION } from "../version/codec.ts";
import { compareBytes, isTombstone, type KeyRecord, merge } from "../version/record.ts";
import { carrying } from "../version/superseded.ts";

/**
 * Whether a row that came from the disk can be trusted. SQLite does not notice a flipped bit inside a value.
 * So each row carries the MD5 of its record, and every read computes it again. A row that fails this check
 * counts as lost: it is never served and never merged. What the row remembers of this node's own counter is
 * lost with it.
 */
export type CheckedRow =
  | { readonly state: "absent" }
  /** `owners`: the owners that the hint is for, as far as they can be read. */
  | { readonly state: "corrupt"; readonly owners: readonly string[] }
  /** A hint with owners but without a record (`isMarker`). */
  | { readonly state: "marker"; readonly row: StoredRow }
  | { readonly state: "sound"; readonly row: StoredRow; readonly record: KeyRecord };

export function checkRow(row: StoredRow | undefined, hash: Digester): CheckedRow {
  if (row === undefined) return { state: "absent" };
  if (!hasSoundDigest(row, hash)) return { state: "corrupt", owners: row.hintFor };
  if (isMarker(row)) return { state: "marker", row };
  try {
    return { state: "sound", row, record: decodeRecord(row.record) };
  } catch (error) {
    if (error instanceof MalformedBytes) return { state: "corrupt", owners: row.hintFor };
    throw error;
  }
}

export function hasSoundDigest(row: StoredRow, hash: Digester): boolean {
  return compareBytes(hash.md5(row.record), row.digest) === 0;
}

/** Whether an encoded record has only tombstones. False for a hint marker and for undecodable bytes. */
export function isTombstoneRecord(record: Uint8Array): boolean {
  return record.length > 0 && unlessMalformed(() => isTombstone(decodeRecord(record))) === true;
}

/** True if a column of this row of hints.db cannot be read. Then it does not show how it was counted. */
export function isUnreadableHint({ record, hintFor }: StoredRow): boolean {
  return hintFor.length === 0 || record.length === UNREADABLE_RECORD.length;
}

/** True if the key has another position: the disk has changed it in the row or in the index. */
export function isMisplaced(row: StoredRow, hash: Digester): boolean {
  if (isMarker(row)) return false;
  try {
    return compareBytes(positionOf(keyOfRecord(row.record), hash), row.position) !== 0;
  } catch (error) {
    if (error instanceof MalformedBytes) return false;
    throw error;
  }
}

interface KeyOfRecord {
  readonly bucket: Uint8Array;
  readonly key: Uint8Array;
}

/** Bucket and key of an encoded record, without decoding the rest. Throws MalformedBytes. */
export function keyOfRecord(record: Uint8Array): KeyOfRecord {
  const reader = new ByteReader(record);
  const version = reader.u8();
  if (version !== RECORD_VERSION) throw new MalformedBytes(`record format ${version} is not known`);
  return { bucket: reader.bytes(record.length), key: reader.bytes(record.length) };
}

export function sameKey(left: KeyOfRecord, right: KeyOfRecord): boolean {
  return compareBytes(left.key, right.key) === 0 && compareBytes(left.bucket, right.bucket) === 0;
}

/** The owners of a hint: both lists joined, sorted, without duplicates. */
export function union(left: readonly string[], right: readonly string[]): readonly string[] {
  return right.length === 0 ? left : [...new Set([...left, ...right])].sort();
}

/**
 * A marker hint is a row of hints.db with owners but without a record. An owner missed a put that succeeded
 * without it, and no stand-in keeps a copy for it. So one node that has the key among its own data remembers
 * the owner. In this way a cluster with only N nodes converges too (Dynamo §4.6 has no answer for it).
 *
 * Invariant: a marker is not a copy. Reads do not return it, and quorums do not count it. The owner gets the
 * record that data.db has at the time of the delivery (`owedRecord`).
 */
export function isMarker(row: StoredRow): boolean {
  return row.record.length === 0;
}

/** Adds the owners to the row. Returns `before` itself if it already names all of them. */
export function withOwners(
  before: StoredRow | undefined,
  { position, owners }: MissedByOwners,
  hash: Digester,
): StoredRow {
  if (before === undefined) {
    return {
      position,
      record: nothing,
      digest: hash.md5(nothing),
      mine: nothing,
      hintFor: union([], owners),
    };
  }
  if (owners.every((owner) => before.hintFor.includes(owner))) return before;
  return { ...before, hintFor: union(before.hintFor, owners) };
}

const nothing = new Uint8Array(0);

/**
 * What this node must send to the owners of a hint: all that it has of the key now.
 *
 * - Usually that is the hint's own record.
 * - For a marker it is the record in data.db.
 * - If both databases have a record of the key, it is their merge.
 *
 * A row that failed its check, or that lies at the position of another key, is not sent. The reader uses this
 * to know what to deliver. The writer uses it to check that exactly this was delivered.
 */
type Owed =
  | { readonly state: "record"; readonly record: Uint8Array; readonly digest: Uint8Array }
  /** A marker whose record is not in data.db: there is nothing to deliver. */
  | { readonly state: "lost"; readonly digest: Uint8Array }
  | { readonly state: "corrupt"; readonly database: "data" | "hints" };

export function owedRecord(hint: StoredRow, own: StoredRow | undefined, hash: Digester): Owed {
  if (!hasSoundDigest(hint, hash) || isMisplaced(hint, hash)) return { state: "corrupt", database: "hints" };
  const ownIsSound = own !== undefined && hasSoundDigest(own, hash) && !isMisplaced(own, hash);
  if (isMarker(hint)) {
    if (own === undefined) return { state: "lost", digest: hint.digest };
    return ownIsSound ? recordOf(own) : { state: "corrupt", database: "data" };
  }
  if (!ownIsSound || compareBytes(own.digest, hint.digest) === 0) return recordOf(hint);
  try {
    const kept = decodeRecord(hint.record);
    const record = encodeRecord(carrying(merge(decodeRecord(own.record), kept), kept.replaced ?? []));
    return { state: "record", record, digest: hash.md5(record) };
  } catch (error) {
    if (error instanceof MalformedBytes) return { state: "corrupt", database: "hints" };
    throw error;
  }
}

function recordOf({ record, digest }: StoredRow): Owed {
  return { state: "record", record, digest };
}

/**
 * The number of rows, or the change of that number. The rows are counted once, when the databases are opened.
 * After that each batch reports its changes, because counting millions of rows again takes seconds.
 */
export interface RowCounts extends HintCounts {
  readonly data: number;
}

/**
 * New totals after a batch that met damaged rows: its changes are not reliable. Undefined for a database that
 * was not counted.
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

export function recounted(counts: RowCounts, { data, hints }: RowRecount): RowCounts {
  return { ...counts, ...hints, data: data ?? counts.data };
}

/** Removes an entry that reaches 0. */
export function addTo(counts: Map<string, number>, owner: string, change: number): void {
  const count = (counts.get(owner) ?? 0) + change;
  if (count === 0) counts.delete(owner);
  else counts.set(owner, count);
}
