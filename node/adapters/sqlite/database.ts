import Sqlite from "better-sqlite3";
import {
  type Database,
  DatabaseFailure,
  type HintCounts,
  type RebuiltIndexes,
  type StoredRow,
  type StoreIdentity,
} from "../../core/ports/database.ts";
import type { RowDigest } from "../../core/ports/replica-store.ts";
import { addTo, isTombstoneRecord } from "../../core/storage/rows.ts";
import { compareBytes } from "../../core/version/record.ts";
import {
  type ConnectionOptions,
  damagedFile,
  DROP_INDEXES,
  isDamage,
  openConnection,
  READ_DISPLACED,
  REBUILD_INDEXES,
  toDatabaseFailure,
} from "./schema.ts";
import {
  isPosition,
  MARKER,
  ownersOf,
  SideTable,
  SqliteDue,
  SqliteIdentity,
  SqliteReplaced,
  SqliteTree,
  textOf,
  toDigests,
  toRow,
  toRows,
  unreadableRow,
} from "./tables.ts";

/**
 * Implements the core's Database port on one SQLite file. Statements are prepared once and bound by position.
 */
export class SqliteDatabase implements Database {
  readonly tree: SqliteTree;
  readonly due: SqliteDue;
  readonly replaced: SqliteReplaced;
  readonly #sideTables: readonly SideTable[];
  readonly #file: string;
  readonly #connection: Sqlite.Database;
  readonly #begin: Sqlite.Statement;
  readonly #commit: Sqlite.Statement;
  readonly #rollback: Sqlite.Statement;
  readonly #read: Sqlite.Statement;
  readonly #positionInRow: Sqlite.Statement;
  readonly #write: Sqlite.Statement;
  readonly #remove: Sqlite.Statement;
  readonly #scan: Sqlite.Statement;
  readonly #digests: Sqlite.Statement;
  readonly #positions: Sqlite.Statement;
  readonly #count: Sqlite.Statement;
  readonly #countTombstones: Sqlite.Statement;
  readonly #usedBytes: Sqlite.Statement;
  readonly #identity: SqliteIdentity;
  readonly #isWriter: boolean;
  /**
   * A statement hit corruption. That is usually in an index, so the next transaction rebuilds the indexes.
   */
  #areIndexesSuspect = false;
  /**
   * A rebuild did not help because rows are corrupt too. Further rebuilds would only read every row again.
   */
  #isBeyondRebuilding = false;
  /**
   * Rows displaced by an index rebuild in the open transaction, because a newer row has the same position.
   */
  #displaced: StoredRow[] | undefined;
  readonly #countKeptFor: Sqlite.Statement;
  readonly #nextKeptFor: Sqlite.Statement;
  readonly #positionsKeptFor: Sqlite.Statement;

  /** Throws DatabaseFailure. */
  constructor(options: ConnectionOptions) {
    const connection = openConnection(options);
    this.#file = options.path;
    this.#isWriter = options.role === "write";
    this.#connection = connection;
    this.#begin = connection.prepare(options.role === "write" ? "BEGIN IMMEDIATE" : "BEGIN");
    // A reader has nothing to commit, and a transaction that hit a corrupt page cannot be committed.
    this.#commit = connection.prepare(options.role === "write" ? "COMMIT" : "ROLLBACK");
    this.#rollback = connection.prepare("ROLLBACK");
    const columns = "position, digest, mine, hint_for, record";
    this.#read = connection.prepare(`SELECT ${columns} FROM record WHERE position = ?`).raw(true);
    // Reads the row by rowid, because SQLite would serve a query by position from the index rather than the
    // row.
    this.#positionInRow = connection
      .prepare("SELECT position FROM record WHERE id = (SELECT id FROM record WHERE position = ?)")
      .pluck();
    this.#write = connection.prepare(
      `INSERT INTO record (${columns}, tombstone) VALUES (?, ?, ?, ?, ?, ?)
       ON CONFLICT (position) DO UPDATE SET digest = excluded.digest, mine = excluded.mine,
       hint_for = excluded.hint_for, record = excluded.record, tombstone = excluded.tombstone`,
    );
    this.#remove = connection.prepare("DELETE FROM record WHERE position = ?");
    this.#scan = connection
      .prepare(`SELECT ${columns} FROM record WHERE position > ? ORDER BY position LIMIT ?`)
      .raw(true);
    this.#digests = connection
      .prepare(
        `SELECT position, digest FROM record WHERE position > ? AND position < ? ORDER BY position LIMIT ?`,
      )
      .raw(true);
    // Served entirely from the index.
    this.#positions = connection
      .prepare("SELECT position FROM record WHERE position > ? AND position < ? ORDER BY position LIMIT ?")
      .pluck();
    // Reads in file order, because position order would cost a random page read per row.
    const hints = "record INDEXED BY record_hint_for WHERE hint_for <> ''";
    this.#countKeptFor = connection
      .prepare(`SELECT hint_for, count(*) FROM ${hints} GROUP BY hint_for`)
      .raw(true);
    this.#nextKeptFor = connection
      .prepare(`SELECT hint_for FROM ${hints} AND hint_for > ? ORDER BY hint_for LIMIT 1`)
      .pluck();
    this.#positionsKeptFor = connection
      .prepare(`SELECT position FROM ${hints} AND hint_for = ? AND position > ? ORDER BY position LIMIT ?`)
      .pluck();
    this.#identity = new SqliteIdentity(connection, options.path);
    this.#usedBytes = connection
      .prepare(
        `SELECT (page_count - freelist_count) * page_size
         FROM pragma_page_count, pragma_freelist_count, pragma_page_size`,
      )
      .pluck();
    this.#count = connection.prepare("SELECT count(*) FROM record INDEXED BY record_position").pluck();
    this.#countTombstones = connection
      .prepare("SELECT count(*) FROM record INDEXED BY record_tombstone WHERE tombstone = 1")
      .pluck();
    this.tree = new SqliteTree(connection, options.path);
    const of = { file: options.path, isWriter: this.#isWriter };
    const [due, replaced] = [new SideTable(connection, "due", of), new SideTable(connection, "replaced", of)];
    this.#sideTables = [due, replaced];
    this.due = new SqliteDue(connection, due);
    this.replaced = new SqliteReplaced(connection, replaced);
  }

  begin(): void {
    this.#run(this.#begin);
    for (const table of this.#sideTables) if (table.isDamaged) this.#renew(table);
    if (!this.#areIndexesSuspect) return;
    this.#areIndexesSuspect = false;
    try {
      this.rebuildIndexes();
    } catch (error) {
      this.rollback();
      if (!(error instanceof DatabaseFailure)) throw error;
      this.#isBeyondRebuilding = true;
      this.#run(this.#begin);
    }
  }

  #renew(table: SideTable): void {
    try {
      table.renew();
    } catch (error) {
      this.rollback();
      if (!(error instanceof DatabaseFailure)) throw error;
      this.#run(this.#begin);
      if (table.isDamaged) table.renew();
    }
  }

  commit(): void {
    this.#run(this.#commit);
  }

  /** After some failures, SQLite has already rolled back and no transaction is open. */
  rollback(): void {
    this.#displaced = undefined;
    if (this.#connection.inTransaction) this.#run(this.#rollback);
  }

  /**
   * On corruption, a reader returns a row that fails validation, so that other reads in the same message
   * proceed.
   */
  read(position: Uint8Array): StoredRow | undefined {
    try {
      const columns = this.#read.get(position) as unknown[] | undefined;
      return columns === undefined ? undefined : toRow(columns, position);
    } catch (error) {
      if (!this.#isWriter && isDamage(error)) return unreadableRow(position);
      throw this.#failureOf(error);
    }
  }

  positionInRow(position: Uint8Array): Uint8Array | undefined {
    try {
      const found = this.#positionInRow.get(position);
      return isPosition(found) ? found : undefined;
    } catch (error) {
      throw this.#failureOf(error);
    }
  }

  write({ position, digest, mine, hintFor, record }: StoredRow): void {
    const tombstone = Number(isTombstoneRecord(record));
    this.#change(this.#write, position, digest, mine, textOf(hintFor, record), record, tombstone);
  }

  remove(position: Uint8Array): void {
    this.#change(this.#remove, position);
  }

  scan(after: Uint8Array | undefined, limit: number): StoredRow[] {
    try {
      return toRows(this.#scan.all(after ?? beforeAll, limit) as unknown[][]);
    } catch (error) {
      throw this.#failureOf(error);
    }
  }

  /**
   * All owners of a hint share one column, so this skip-scans the index, one step per distinct set of owners,
   * and reads the positions of the sets that include `owner`.
   */
  positionsKeptFor(owner: string, after: Uint8Array | undefined, limit: number): Uint8Array[] {
    const positions: Uint8Array[] = [];
    const seen = new Set<unknown>();
    try {
      for (let set = this.#setAfter(""); set !== undefined; set = this.#setAfter(set)) {
        // A corrupt index order would otherwise make this loop forever.
        if (typeof set !== "string" || seen.has(set)) throw this.#ownersDamaged();
        seen.add(set);
        if (!isSetOf(ownersOf(set), owner)) continue;
        const found = this.#positionsKeptFor.all(set, after ?? beforeAll, limit);
        if (!found.every(isPosition)) throw this.#ownersDamaged();
        positions.push(...found);
      }
    } catch (error) {
      throw this.#failureOf(error);
    }
    return positions.sort(compareBytes).slice(0, limit);
  }

  digests(after: Uint8Array, before: Uint8Array, limit: number): RowDigest[] {
    try {
      return (this.#digests.all(after, before, limit) as unknown[][]).flatMap(toDigests);
    } catch (error) {
      throw this.#failureOf(error);
    }
  }

  positions(after: Uint8Array, before: Uint8Array, limit: number): Uint8Array[] {
    try {
      return this.#positions.all(after, before, limit).filter(isPosition);
    } catch (error) {
      throw this.#failureOf(error);
    }
  }

  count(): number {
    try {
      return Number(this.#count.get());
    } catch (error) {
      throw this.#failureOf(error);
    }
  }

  countTombstones(): number {
    try {
      return Number(this.#countTombstones.get());
    } catch (error) {
      throw this.#failureOf(error);
    }
  }

  rebuildIndexes(): void {
    try {
      this.#connection.exec(DROP_INDEXES);
      const displaced = toRows(this.#connection.prepare(READ_DISPLACED).raw(true).all() as unknown[][]);
      this.#displaced = [...(this.#displaced ?? []), ...displaced];
      this.#connection.exec(REBUILD_INDEXES);
    } catch (error) {
      throw toDatabaseFailure(error, this.#file);
    }
  }

  forgetPages(): void {
    this.#connection.pragma("shrink_memory");
  }

  takeRebuilt(): RebuiltIndexes | undefined {
    const displaced = this.#displaced;
    this.#displaced = undefined;
    return displaced === undefined ? undefined : { displaced };
  }

  usedBytes(): number {
    try {
      return Number(this.#usedBytes.get());
    } catch (error) {
      throw this.#failureOf(error);
    }
  }

  identity(): StoreIdentity | undefined {
    return this.#identity.read();
  }

  writeIdentity(identity: StoreIdentity): void {
    this.#identity.write(identity);
  }

  countKept(): Omit<HintCounts, "hints"> {
    const hintsByOwner = new Map<string, number>();
    let markers = 0;
    try {
      for (const [hintFor, count] of this.#countKeptFor.all() as [unknown, number][]) {
        if (typeof hintFor !== "string") continue;
        if (hintFor.startsWith(MARKER)) markers += count;
        for (const owner of ownersOf(hintFor) ?? []) addTo(hintsByOwner, owner, count);
      }
    } catch (error) {
      throw this.#failureOf(error);
    }
    return { markers, hintsByOwner };
  }

  /**
   * Completes a checkpoint that another connection has nearly finished, so that the next commit restarts the
   * WAL from its beginning. Gives up after `waitMs` if a reader still needs the WAL.
   */
  restartLog(waitMs: number): void {
    try {
      const timeoutMs = Number(this.#connection.pragma("busy_timeout", { simple: true }));
      this.#connection.pragma(`busy_timeout = ${waitMs}`);
      this.#connection.pragma("wal_checkpoint(RESTART)");
      this.#connection.pragma(`busy_timeout = ${timeoutMs}`);
    } catch (error) {
      throw this.#failureOf(error);
    }
  }

  close(): void {
    this.#connection.close();
  }

  /**
   * Runs a write, rebuilding the indexes if necessary. A bit flip in an index or an indexed column makes the
   * two disagree, and every update or delete of that row would fail until the rebuild.
   */
  #change(statement: Sqlite.Statement, ...values: readonly unknown[]): void {
    try {
      statement.run(...values);
    } catch (error) {
      if (!isIndexDamaged(error) || this.#isBeyondRebuilding) throw this.#failureOf(error);
      this.rebuildIndexes();
      this.#run(statement, ...values);
    }
  }

  /** A transaction cannot write after SQLITE_CORRUPT, so the index rebuild is left to the next one. */
  #failureOf(error: unknown): unknown {
    if (isDamage(error)) {
      if (this.#displaced !== undefined) this.#isBeyondRebuilding = true;
      this.#areIndexesSuspect = this.#isWriter && !this.#isBeyondRebuilding;
    }
    return toDatabaseFailure(error, this.#file);
  }

  #setAfter(set: string): unknown {
    return this.#nextKeptFor.get(set);
  }

  #ownersDamaged(): DatabaseFailure {
    return damagedFile(this.#file, "the index of owners");
  }

  #run(statement: Sqlite.Statement, ...parameters: unknown[]): void {
    try {
      statement.run(...parameters);
    } catch (error) {
      throw this.#failureOf(error);
    }
  }
}

/** The empty owner matches owner sets that are corrupt. */
function isSetOf(owners: readonly string[] | undefined, owner: string): boolean {
  return owner === "" ? owners === undefined : owners?.includes(owner) === true;
}

function isIndexDamaged(error: unknown): boolean {
  return error instanceof Sqlite.SqliteError && error.code === "SQLITE_CORRUPT_INDEX";
}

const beforeAll = new Uint8Array(0);
