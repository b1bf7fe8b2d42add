import { createHash } from "node:crypto";
import { crc32 } from "node:zlib";
import type Sqlite from "better-sqlite3";
import { counterOrigin } from "../../core/counters.ts";
import {
  BLOCK_BYTES,
  type BlockTable,
  type ChangeLogTable,
  type ExpiryEntry,
  type ExpiryTable,
  type OffsetRange,
  type SupersededPage,
  type SupersededTable,
  type StoredRow,
  type StoreIdentity,
  type TreeBlock,
  type TreeBlockHead,
  type TreeChanges,
  type TreeTables,
  UNREADABLE_RECORD,
} from "../../core/ports/database.ts";
import type { RowDigest } from "../../core/ports/replica-store.ts";
import { decodeIdentity, encodeIdentity } from "../../core/storage/identity-codec.ts";
import { md5Digester } from "../runtime.ts";
import {
  corruptFileError,
  type Disposal,
  isCorruptionError,
  RECOUNT_ROWS,
  recreateSideTable,
  type SideTableName,
  toDatabaseFailure,
} from "./schema.ts";

/** Row conversion, and the SQLite implementations of the tables that accompany the records. */

const POSITION_BYTES = 16;
const DIGEST_BYTES = 16;
const EMPTY_BYTES = new Uint8Array(0);
const ZERO_DIGEST = new Uint8Array(DIGEST_BYTES);
export const NO_OWNERS: readonly string[] = [];

/**
 * Converts a row from SQLite. A bit flip in a row header changes a column's type, so a blob can come back as
 * null or a number regardless of the schema. Such a row is returned as one that fails validation
 * (storage/rows.ts), so that it is reported and repaired like any other corrupt row.
 *
 * @param columns position, digest, local_actor, hint_for, record
 */
export function toRow(columns: readonly unknown[], position: Uint8Array): StoredRow {
  const [, digest, localActor, owners, record] = columns;
  const hintFor = typeof owners === "string" ? decodeHintOwners(owners) : undefined;
  const isValid =
    isBytes(digest, DIGEST_BYTES) && isBytes(localActor) && isBytes(record) && hintFor !== undefined;
  if (isValid) return { position, digest, localActor: verifyCrc(localActor) ?? EMPTY_BYTES, hintFor, record };
  return { ...unreadableRow(position), hintFor: hintFor ?? NO_OWNERS };
}

/**
 * Encodes the local_actor column, which the row's digest does not cover. A flipped bit could name an earlier
 * actor of the key and reuse its dots. An actor that fails its checksum reads as none, which is always safe.
 */
export function encodeLocalActor(actor: Uint8Array): Uint8Array {
  return actor.length === 0 ? actor : withCrc(actor);
}

/** A placeholder that fails validation, for a row at this position that cannot be read. */
export function unreadableRow(position: Uint8Array): StoredRow {
  return {
    position,
    digest: ZERO_DIGEST,
    localActor: EMPTY_BYTES,
    hintFor: NO_OWNERS,
    record: UNREADABLE_RECORD,
  };
}

/** Skips rows without a valid position, because no request can address them. */
export function toRows(rows: readonly (readonly unknown[])[]): StoredRow[] {
  return rows.flatMap((columns) => (isPosition(columns[0]) ? [toRow(columns, columns[0])] : []));
}

/** @param columns position, digest */
export function toDigests([position, digest]: readonly unknown[]): RowDigest[] {
  if (!isPosition(position)) return [];
  return [{ position, digest: isBytes(digest, DIGEST_BYTES) ? digest : ZERO_DIGEST }];
}

/** Precedes the owners of a hint marker, so that markers can be counted from the index alone. */
export const HINT_MARKER_PREFIX = "marker ";

/** Separates the owners from their checksum. */
const CHECKSUM_SEPARATOR = " #";
const CHECKSUM_HEX_DIGITS = 8;

/** Encodes the hint_for column: "marker "? · owners · " #" · checksum. The row's digest does not cover it. */
export function encodeHintOwners(hintFor: readonly string[], record: Uint8Array): string {
  if (hintFor.length === 0) return "";
  const owners = hintFor.join(" ");
  return appendChecksum(record.length === 0 ? HINT_MARKER_PREFIX + owners : owners);
}

/** The checksum depends only on the owners, so rows with the same owners stay adjacent in the index. */
export function appendChecksum(owners: string): string {
  return (
    owners + CHECKSUM_SEPARATOR + createHash("md5").update(owners).digest("hex").slice(0, CHECKSUM_HEX_DIGITS)
  );
}

/**
 * Decodes the hint_for column. Returns undefined if it is corrupt, in which case the row's owners are
 * unknown.
 */
export function decodeHintOwners(hintFor: string): readonly string[] | undefined {
  if (hintFor === "") return NO_OWNERS;
  const owners = hintFor.slice(0, -(CHECKSUM_SEPARATOR.length + CHECKSUM_HEX_DIGITS));
  if (appendChecksum(owners) !== hintFor) return undefined;
  return (owners.startsWith(HINT_MARKER_PREFIX) ? owners.slice(HINT_MARKER_PREFIX.length) : owners).split(
    " ",
  );
}

export function isPosition(value: unknown): value is Uint8Array {
  return isBytes(value, POSITION_BYTES);
}

function isBytes(value: unknown, length?: number): value is Uint8Array {
  return value instanceof Uint8Array && (length === undefined || value.length === length);
}

/** The expiry index. If it is recreated after corruption, the scrub repopulates it. */
export class SqliteExpiryTable implements ExpiryTable {
  readonly #table: SideTable;
  readonly #add: Sqlite.Statement;
  readonly #remove: Sqlite.Statement;
  readonly #has: Sqlite.Statement;
  readonly #listExpired: Sqlite.Statement;
  readonly #listGcCandidates: Sqlite.Statement;

  constructor(connection: Sqlite.Database, table: SideTable) {
    this.#table = table;
    this.#add = connection.prepare("INSERT OR IGNORE INTO expiry (minute, position) VALUES (?, ?)");
    this.#remove = connection.prepare("DELETE FROM expiry WHERE minute = ? AND position = ?");
    this.#has = connection.prepare("SELECT 1 FROM expiry WHERE minute = ? AND position = ?").pluck();
    this.#listExpired = connection
      .prepare(
        "SELECT minute, position FROM expiry WHERE minute BETWEEN 1 AND ? ORDER BY minute, position LIMIT ?",
      )
      .raw(true);
    this.#listGcCandidates = connection
      .prepare(
        `SELECT position FROM expiry WHERE minute = 0 AND position > ? AND position < ?
         ORDER BY position LIMIT ?`,
      )
      .pluck();
  }

  add({ minute, position }: ExpiryEntry): void {
    this.#table.run(() => this.#add.run(minute, position), undefined);
  }

  remove({ minute, position }: ExpiryEntry): void {
    this.#table.run(() => this.#remove.run(minute, position), undefined);
  }

  has({ minute, position }: ExpiryEntry): boolean {
    return this.#table.run(() => this.#has.get(minute, position), undefined) !== undefined;
  }

  dueBy(minute: number, limit: number): ExpiryEntry[] {
    const rows = this.#table.run(() => this.#listExpired.all(minute, limit), []) as [number, Uint8Array][];
    return rows.map(([at, position]) => ({ minute: at, position }));
  }

  gcCandidates(after: Uint8Array, before: Uint8Array, limit: number): Uint8Array[] {
    return this.#table
      .run(() => this.#listGcCandidates.all(after, before, limit), [])
      .filter((position) => isPosition(position));
  }
}

/**
 * The log of superseded writes. Row 0 is the tail, and pages are numbered from 1. The entries of a row are
 * followed by their CRC-32, and are ignored if it does not match, because a wrong entry could drop a write.
 */
export class SqliteSupersededTable implements SupersededTable {
  readonly #table: SideTable;
  readonly #tail: Sqlite.Statement;
  readonly #writeTail: Sqlite.Statement;
  readonly #addPage: Sqlite.Statement;
  readonly #dropPages: Sqlite.Statement;
  readonly #pagesWith: Sqlite.Statement;

  constructor(connection: Sqlite.Database, table: SideTable) {
    this.#table = table;
    this.#tail = connection.prepare("SELECT entries FROM superseded WHERE id = 0").pluck();
    // Does not touch the index, so it adds only one page to a commit.
    this.#writeTail = connection.prepare(
      `INSERT INTO superseded (id, latest_ms, entries) VALUES (0, 0, ?)
       ON CONFLICT (id) DO UPDATE SET entries = excluded.entries`,
    );
    this.#addPage = connection.prepare("INSERT INTO superseded (latest_ms, entries) VALUES (?, ?)");
    this.#dropPages = connection.prepare("DELETE FROM superseded WHERE id BETWEEN 1 AND ?");
    this.#pagesWith = connection
      .prepare("SELECT entries FROM superseded WHERE latest_ms > ? AND instr(entries, ?) > 0")
      .pluck();
  }

  tail(): Uint8Array {
    return verifyCrc(this.#table.run(() => this.#tail.get(), undefined)) ?? EMPTY_BYTES;
  }

  writeTail(entries: Uint8Array): void {
    this.#table.run(() => this.#writeTail.run(withCrc(entries)), undefined);
  }

  addPage({ latestMs, entries }: SupersededPage, maxPages: number): void {
    this.#table.run(() => {
      const { lastInsertRowid } = this.#addPage.run(latestMs, withCrc(entries));
      this.#dropPages.run(Number(lastInsertRowid) - maxPages);
    }, undefined);
  }

  pagesWith(name: Uint8Array, afterMs: number): Uint8Array[] {
    const pages = this.#table.run(() => this.#pagesWith.all(afterMs, name), []);
    return pages.map((page) => verifyCrc(page)).filter((entries) => entries !== undefined);
  }
}

/** The change logs. The bytes of a row are followed by their CRC-32. */
export class SqliteChangeLogTable implements ChangeLogTable {
  readonly #table: SideTable;
  readonly #nextBucket: Sqlite.Statement;
  readonly #read: Sqlite.Statement;
  readonly #write: Sqlite.Statement;
  readonly #remove: Sqlite.Statement;
  readonly #lastOffset: Sqlite.Statement;

  constructor(connection: Sqlite.Database, table: SideTable) {
    this.#table = table;
    const range =
      "FROM change_log WHERE bucket = ? AND end_offset > ? AND end_offset <= ? ORDER BY end_offset LIMIT +?";
    this.#nextBucket = connection.prepare("SELECT min(bucket) FROM change_log WHERE bucket > ?").pluck();
    this.#read = connection.prepare(`SELECT bytes ${range}`).pluck();
    this.#write = connection.prepare("INSERT OR REPLACE INTO change_log VALUES (?, ?, ?)");
    this.#remove = connection.prepare(
      `DELETE FROM change_log WHERE bucket = ? AND end_offset IN (SELECT end_offset ${range})`,
    );
    this.#lastOffset = connection
      .prepare("SELECT max(end_offset) FROM change_log WHERE bucket = ? AND end_offset < ?")
      .pluck();
  }

  buckets(): string[] {
    const buckets = new Set<string>();
    const after = (bucket: string): unknown => this.#table.run(() => this.#nextBucket.get(bucket), undefined);
    // A corrupt name can be out of order, or no text at all.
    for (let next = after(""); typeof next === "string" && !buckets.has(next); next = after(next))
      buckets.add(next);
    return [...buckets];
  }

  read(bucket: string, { after, through, limit }: OffsetRange): Uint8Array[] {
    const rows = this.#table.run(() => this.#read.all(bucket, after, through, limit), []);
    return rows.map((row) => verifyCrc(row)).filter((bytes) => bytes !== undefined);
  }

  write(bucket: string, offset: number, bytes: Uint8Array): void {
    this.#table.run(() => this.#write.run(bucket, offset, withCrc(bytes)), undefined);
  }

  remove(bucket: string, { after, through, limit }: OffsetRange): number {
    return this.#table.run(() => this.#remove.run(bucket, bucket, after, through, limit).changes, 0);
  }

  lastOffset(bucket: string, before: number): number {
    const offset = this.#table.run(() => this.#lastOffset.get(bucket, before), 0);
    return Number.isSafeInteger(offset) ? Math.max(0, offset as number) : 0;
  }
}

/**
 * The blocks of the bucket index: u16 len(value) · value · zeros · the CRC-32 of the key and all that. The zeros give
 * most rows one size, so that four fill a page, and SQLite overwrites them in place without rebalancing its pages.
 */
export class SqliteBlockTable implements BlockTable {
  readonly #table: SideTable;
  readonly #atOrAfter: Sqlite.Statement;
  readonly #write: Sqlite.Statement;
  readonly #remove: Sqlite.Statement;
  readonly #clear: Sqlite.Statement;
  /** Reused for every write, because SQLite copies what it is given. */
  #buffer = Buffer.alloc(0);

  constructor(connection: Sqlite.Database, table: SideTable) {
    this.#table = table;
    this.#atOrAfter = connection
      .prepare("SELECT key, block FROM bucket_index WHERE key >= ? ORDER BY key LIMIT 1")
      .raw(true);
    this.#write = connection.prepare(
      "INSERT INTO bucket_index (key, block) VALUES (?, ?) ON CONFLICT (key) DO UPDATE SET block = excluded.block",
    );
    this.#remove = connection.prepare("DELETE FROM bucket_index WHERE key = ?");
    this.#clear = connection.prepare("DELETE FROM bucket_index");
  }

  atOrAfter(from: Uint8Array): ReturnType<BlockTable["atOrAfter"]> {
    const [key, stored] = (this.#table.run(() => this.#atOrAfter.get(from), undefined) ?? []) as unknown[];
    if (!isBytes(key)) return undefined;
    const block = verifyCrc(stored, crc32(key));
    if (block === undefined || block.length < 2) return undefined;
    return { key, value: block.subarray(2, 2 + ((block[0]! << 8) | block[1]!)) };
  }

  write(key: Uint8Array, value: Uint8Array): void {
    const end = 2 + Math.max(value.length, BLOCK_BYTES - key.length);
    if (this.#buffer.length < end + CRC_BYTES) this.#buffer = Buffer.alloc(end + CRC_BYTES);
    const stored = this.#buffer.subarray(0, end + CRC_BYTES).fill(0, 2 + value.length);
    stored.set(value, stored.writeUInt16BE(value.length));
    stored.writeUInt32BE(crc32(stored.subarray(0, end), crc32(key)), end);
    this.#table.run(() => this.#write.run(key, stored), undefined);
  }

  remove(key: Uint8Array): void {
    this.#table.run(() => this.#remove.run(key), undefined);
  }

  clear(): void {
    this.#table.run(() => this.#clear.run(), undefined);
  }
}

/** The number of rows of each kind (ROW_KIND in schema.ts), updated in the same transactions as the rows. */
export class SqliteRowCounts {
  readonly #connection: Sqlite.Database;
  readonly #table: SideTable;
  readonly #add: Sqlite.Statement;
  readonly #list: Sqlite.Statement;
  readonly #total: Sqlite.Statement;

  constructor(connection: Sqlite.Database, table: SideTable) {
    this.#connection = connection;
    this.#table = table;
    // A bit flip can change the type of a total, which must not fail every later write of that kind.
    this.#add = connection.prepare(
      `INSERT INTO row_count VALUES (?, ?)
       ON CONFLICT (kind) DO UPDATE SET total = coalesce(CAST(total AS INTEGER), 0) + excluded.total`,
    );
    this.#total = connection.prepare("SELECT total FROM row_count WHERE kind = ?").pluck();
    this.#list = connection
      .prepare("SELECT kind, total FROM row_count WHERE typeof(total) = 'integer' AND total > 0")
      .raw(true);
  }

  /** Records that a row has changed its kind. Anything but a string means that it is not counted. */
  changed(before: unknown, after: unknown): void {
    if (before === after) return;
    this.#table.run(() => {
      if (typeof before === "string") this.#add.run(before, -1);
      if (typeof after === "string") this.#add.run(after, 1);
    }, undefined);
  }

  hasAny(kind: string): boolean {
    return Number(this.#table.run(() => this.#total.get(kind), 0)) > 0;
  }

  /** Omits the kinds that have no rows. */
  read(): Map<unknown, number> {
    return new Map(this.#table.run(() => this.#list.all(), []) as [unknown, number][]);
  }

  recount(): void {
    this.#table.run(() => void this.#connection.exec(RECOUNT_ROWS), undefined);
  }
}

const CRC_BYTES = 4;

function withCrc(bytes: Uint8Array): Buffer {
  const stored = Buffer.allocUnsafe(bytes.length + CRC_BYTES);
  stored.set(bytes);
  stored.writeUInt32BE(crc32(bytes), bytes.length);
  return stored;
}

function verifyCrc(stored: unknown, initialCrc = 0): Uint8Array | undefined {
  if (!Buffer.isBuffer(stored) || stored.length < CRC_BYTES) return undefined;
  const bytes = stored.subarray(0, -CRC_BYTES);
  return crc32(bytes, initialCrc) === stored.readUInt32BE(bytes.length) ? bytes : undefined;
}

/** The file of a table that cannot be repaired in place. */
interface EssentialTableFile {
  readonly path: string;
  /** Translates and returns an error, and reports the file as corrupt beyond repair if it is corruption. */
  fail(error: unknown): unknown;
}

/**
 * The Merkle tree tables. They share the records' connection and therefore their transactions. A block's
 * small columns precede its leaves, so that heads can be read without the leaves.
 */
export class SqliteTree implements TreeTables {
  readonly #file: EssentialTableFile;
  readonly #block: Sqlite.Statement;
  readonly #heads: Sqlite.Statement;
  readonly #writeBlock: Sqlite.Statement;
  readonly #changes: Sqlite.Statement;
  readonly #writeChanges: Sqlite.Statement;
  readonly #dropChanges: Sqlite.Statement;
  readonly #checkPages: Sqlite.Statement;

  constructor(connection: Sqlite.Database, file: EssentialTableFile) {
    this.#file = file;
    this.#block = connection
      .prepare("SELECT applied_seq, keys, root, leaves FROM merkle_block WHERE block = ?")
      .raw(true);
    this.#heads = connection
      .prepare(
        "SELECT block, applied_seq, keys, root FROM merkle_block WHERE block BETWEEN 0 AND 255 ORDER BY block",
      )
      .raw(true);
    this.#writeBlock = connection.prepare(
      `INSERT INTO merkle_block (block, applied_seq, keys, root, leaves) VALUES (?, ?, ?, ?, ?)
       ON CONFLICT (block) DO UPDATE SET applied_seq = excluded.applied_seq, keys = excluded.keys,
       root = excluded.root, leaves = excluded.leaves`,
    );
    this.#changes = connection
      .prepare(`SELECT seq, changes FROM merkle_changes WHERE seq > ? AND seq < ${IDENTITY_SEQ} ORDER BY seq`)
      .raw(true);
    this.#writeChanges = connection.prepare(
      `INSERT INTO merkle_changes (seq, changes) VALUES (?, ?)
       ON CONFLICT (seq) DO UPDATE SET changes = excluded.changes`,
    );
    this.#checkPages = connection.prepare("SELECT * FROM pragma_quick_check('merkle_block') LIMIT 1").pluck();
    this.#dropChanges = connection.prepare(
      `DELETE FROM merkle_changes WHERE seq <= ? AND seq < ${IDENTITY_SEQ}`,
    );
  }

  block(block: number): TreeBlock | undefined {
    const columns = this.#try(() => this.#block.get(block)) as
      [appliedSeq: number, keys: number, root: Uint8Array, leaves: Uint8Array] | undefined;
    if (columns === undefined) return undefined;
    const [appliedSeq, keys, root, leaves] = columns;
    this.#requireBytes(root, leaves);
    return { block, appliedSeq, keys, root, leaves };
  }

  heads(): TreeBlockHead[] {
    const rows = this.#try(() => this.#heads.all()) as [number, number, number, Uint8Array][];
    return rows.map(([block, appliedSeq, keys, root]) => {
      this.#requireBytes(root);
      return { block, appliedSeq, keys, root };
    });
  }

  writeBlock({ block, appliedSeq, keys, root, leaves }: TreeBlock): void {
    this.#try(() => this.#writeBlock.run(block, appliedSeq, keys, root, leaves));
  }

  changes(after: number): TreeChanges[] {
    const rows = this.#try(() => this.#changes.all(after)) as [number, Uint8Array][];
    return rows.map(([seq, changes]) => {
      this.#requireBytes(changes);
      return { seq, changes };
    });
  }

  writeChanges({ seq, changes }: TreeChanges): void {
    this.#try(() => this.#writeChanges.run(seq, changes));
  }

  dropChanges(appliedSeq: number): void {
    this.#try(() => this.#dropChanges.run(appliedSeq));
  }

  /** Reads at most 256 blocks of 20 KiB. */
  checkPages(): void {
    if (this.#try(() => this.#checkPages.get()) !== "ok")
      throw this.#file.fail(corruptFileError(this.#file.path, "the Merkle tree"));
  }

  /** A bit flip in a row header changes the types of its columns. */
  #requireBytes(...values: readonly unknown[]): void {
    if (!values.every((value) => value instanceof Uint8Array))
      throw this.#file.fail(corruptFileError(this.#file.path, "the Merkle tree"));
  }

  #try<T>(run: () => T): T {
    try {
      return run();
    } catch (error) {
      throw this.#file.fail(error);
    }
  }
}

/**
 * The row that holds the store identity (node/core/storage/writer/identity.ts). Every commit writes it, so a
 * separate table would cost each commit another 4 KiB page, a quarter of what a single put writes. It is
 * therefore the last row of merkle_changes, on a page that every commit writes anyway.
 */
export const IDENTITY_SEQ = Number.MAX_SAFE_INTEGER;

export const IDENTITY_COPY_ID = 0;

/** The copy of the identity is rewritten only when one of these fields changes, which is rare. */
const COPIED_FIELDS = ["storeId", "isNew", "lostRows", "gcEpoch", "ballotBound", "rankFloor"] as const;

/**
 * Decodes the copy of an identity, or returns undefined if it is corrupt. The copy does not count the commits, so
 * the node cannot rule out that the file was rolled back, and recovers.
 */
export function restoreIdentity(stored: unknown): StoreIdentity | undefined {
  const copy = Buffer.isBuffer(stored) ? decodeIdentity(stored, md5Digester) : undefined;
  return copy && { ...copy, sequence: counterOrigin.value, recovering: true, hasLocalEvidence: true };
}

/**
 * Stores the identity, and a copy of it on another page near the start of the file. Without the copy, one damaged page
 * could lose the GC epoch, and all rows would then count as stale. The copy must be in the same file, because a
 * database that is restored from an older snapshot must keep its older epoch.
 */
export class SqliteIdentity {
  readonly #copyTable: SideTable;
  readonly #readCopy: Sqlite.Statement;
  readonly #writeCopy: Sqlite.Statement;
  #copied: StoreIdentity | undefined;
  readonly #file: EssentialTableFile;
  readonly #read: Sqlite.Statement;
  readonly #write: Sqlite.Statement;

  constructor(connection: Sqlite.Database, file: EssentialTableFile, copyTable: SideTable) {
    this.#file = file;
    this.#copyTable = copyTable;
    this.#readCopy = connection
      .prepare(`SELECT identity FROM identity_copy WHERE id = ${IDENTITY_COPY_ID}`)
      .pluck();
    this.#writeCopy = connection.prepare(
      `INSERT OR REPLACE INTO identity_copy VALUES (${IDENTITY_COPY_ID}, ?)`,
    );
    this.#read = connection.prepare(`SELECT changes FROM merkle_changes WHERE seq = ${IDENTITY_SEQ}`).pluck();
    this.#write = connection.prepare(
      `INSERT INTO merkle_changes (seq, changes) VALUES (${IDENTITY_SEQ}, ?)
       ON CONFLICT (seq) DO UPDATE SET changes = excluded.changes`,
    );
  }

  /**
   * Returns undefined if the identity and its copy are missing or corrupt, so that the file counts as new. Throws
   * DatabaseError.
   */
  read(): StoreIdentity | undefined {
    try {
      const stored = this.#read.get();
      const identity = Buffer.isBuffer(stored) ? decodeIdentity(stored, md5Digester) : undefined;
      return identity ?? restoreIdentity(this.#readCopy.get());
    } catch (error) {
      throw this.#file.fail(error);
    }
  }

  /** Throws DatabaseError. */
  write(identity: StoreIdentity): void {
    const encoded = encodeIdentity(identity, md5Digester);
    try {
      this.#write.run(encoded);
    } catch (error) {
      throw this.#file.fail(error);
    }
    if (COPIED_FIELDS.every((field) => identity[field] === this.#copied?.[field])) return;
    this.#copyTable.run(() => this.#writeCopy.run(encoded), undefined);
    this.#copied = identity;
  }

  /** Call this after a failed transaction. */
  rollback(): void {
    this.#copied = undefined;
  }
}

/**
 * An auxiliary table whose corruption must not block writes. Readers treat a corrupt table as empty, and the
 * writer recreates it in its next transaction.
 */
export class SideTable {
  readonly #connection: Sqlite.Database;
  readonly name: SideTableName;
  readonly #file: string;
  readonly #isWriter: boolean;
  /** Whether the next transaction must start with `recreate`. */
  isCorrupt = false;

  constructor(
    connection: Sqlite.Database,
    name: SideTableName,
    options: { file: string; isWriter: boolean },
  ) {
    this.#connection = connection;
    this.name = name;
    this.#file = options.file;
    this.#isWriter = options.isWriter;
  }

  /** Must be called in a transaction. Throws DatabaseError. */
  recreate(disposal: Disposal): void {
    this.run(() => recreateSideTable(this.#connection, this.name, disposal), undefined);
  }

  /**
   * Runs statements on the table. Throws DatabaseError.
   * @param fallback what a reader returns if the table is corrupt
   */
  run<T>(statements: () => T, fallback: T): T {
    try {
      return statements();
    } catch (error) {
      if (isCorruptionError(error)) {
        if (!this.#isWriter) return fallback;
        this.isCorrupt = true;
      }
      throw toDatabaseFailure(error, this.#file);
    }
  }
}
