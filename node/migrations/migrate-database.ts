import Sqlite from "better-sqlite3";
import { md5Digester } from "../adapters/runtime.ts";
import {
  connect,
  isMigrating,
  readPragma,
  SCHEMA_VERSION,
  toDatabaseFailure,
} from "../adapters/sqlite/schema.ts";
import { isPosition, SqliteTree, toRow } from "../adapters/sqlite/tables.ts";
import { DatabaseError, type DatabaseName, type StoredRow } from "../core/ports/database.ts";
import { TreeWriter } from "../core/storage/merkle/tree.ts";
import { MIGRATIONS, upgradeRow } from "./migrations.ts";

/**
 * Migrates one database in place, so that it needs only a few MiB of free space.
 *
 * The first transaction sets the new schema version, and creates the table `migration` if records have changed. The next
 * ones convert the rows in file order, each with their Merkle leaves and the ID of the last row. The last one drops the table.
 *
 * Invariant: after any commit, an older version refuses the file, and this one continues the migration. If the version were
 * set last, an older one could start after a crash, and would take the converted rows for corrupt.
 */

const CACHE_BYTES = 16 * 1024 * 1024;
/** A transaction ends with the row that reaches either limit. The first counts what is read. */
const [BATCH_BYTES, BATCH_ROWS] = [4 * 1024 * 1024, 8_192];

/**
 * Does nothing to a file that is current. The caller must hold the directory's lock. Throws DatabaseError.
 * @param onProgress called after each commit with the share of the rows that is done, from 0 to 1
 */
export function migrateDatabase(path: string, name: DatabaseName, onProgress: (share: number) => void): void {
  const connection = connect({ path, role: "write", cacheBytes: CACHE_BYTES });
  const commit = <T>(work: () => T): T => {
    const result = connection.transaction(work).immediate();
    connection.pragma("wal_checkpoint(RESTART)");
    return result;
  };
  try {
    commit(() => migrateSchema(connection));
    if (!isMigrating(connection)) return;
    const rows = new RowConverter(connection, path, name);
    while (commit(() => rows.convertBatch())) onProgress(rows.share);
    commit(() => connection.exec("DROP TABLE migration"));
  } catch (error) {
    const failure = toDatabaseFailure(error, path);
    if (!(failure instanceof DatabaseError) || failure.code !== "disk_full") throw failure;
    throw new DatabaseError(
      "disk_full",
      `the migration of ${path} has filled its volume. Nothing is lost: free up space or expand the volume, and ` +
        "start this version again, which continues the migration.",
    );
  } finally {
    connection.close();
  }
}

function migrateSchema(connection: Sqlite.Database): void {
  const version = readPragma(connection, "user_version");
  if (!MIGRATIONS.some(({ from }) => from === version)) return;
  for (const { from, sql } of MIGRATIONS) if (from >= version) connection.exec(sql);
  connection.pragma(`user_version = ${SCHEMA_VERSION}`);
  if (!MIGRATIONS.some(({ from, upgradeRecord }) => from >= version && upgradeRecord !== undefined)) return;
  // If an earlier version has left its own migration unfinished, some rows still have the schema that it started from.
  connection.exec(`
    CREATE TABLE IF NOT EXISTS migration AS SELECT ${version} AS from_schema, 0 AS last_id;
    UPDATE migration SET last_id = 0;`);
}

/** Goes by row ID and changes no indexed column, so it reads the file once, and a damaged index hides no row from it. */
class RowConverter {
  readonly #schema: number;
  readonly #maxId: number;
  #lastId: number;
  readonly #read: Sqlite.Statement;
  readonly #update: Sqlite.Statement;
  readonly #saveProgress: Sqlite.Statement;
  /** Undefined for hints.db. */
  readonly #tree: TreeWriter | undefined;

  constructor(connection: Sqlite.Database, path: string, name: DatabaseName) {
    [this.#schema, this.#lastId, this.#maxId] = connection
      .prepare("SELECT from_schema, last_id, (SELECT max(id) FROM record) FROM migration")
      .raw(true)
      .get() as [number, number, number];
    this.#read = connection
      .prepare("SELECT position, digest, x'', hint_for, record, id FROM record WHERE id > ? ORDER BY id")
      .raw(true);
    this.#update = connection.prepare("UPDATE record SET digest = ?, record = ? WHERE id = ?");
    this.#saveProgress = connection.prepare("UPDATE migration SET last_id = ?");
    const tree = new SqliteTree(connection, { path, fail: (error) => toDatabaseFailure(error, path) });
    // The writer reads digests only to recompute a leaf, which is never asked of it here.
    this.#tree = name === "data" ? new TreeWriter({ tree, digests: () => [] }) : undefined;
  }

  get share(): number {
    return Math.min(1, this.#lastId / this.#maxId);
  }

  /** Must be called in a transaction. Returns false if no row was left. */
  convertBatch(): boolean {
    const batch = this.#readBatch();
    if (batch.length === 0) return false;
    this.#tree?.begin();
    for (const columns of batch)
      if (isPosition(columns[0])) this.#convert(Number(columns[5]), toRow(columns, columns[0]));
    this.#tree?.flush();
    this.#saveProgress.run(this.#lastId);
    return true;
  }

  /** Throws DatabaseError if the IDs are out of order, because a damaged one could otherwise make the scan skip rows. */
  #readBatch(): unknown[][] {
    const batch: unknown[][] = [];
    let bytes = 0;
    for (const columns of this.#read.iterate(this.#lastId) as Iterable<unknown[]>) {
      const [record, id] = [columns[4], Number(columns[5])];
      if (id <= this.#lastId || id > this.#maxId)
        throw new Sqlite.SqliteError("the rows are out of order", "SQLITE_CORRUPT");
      this.#lastId = id;
      bytes += record instanceof Uint8Array ? record.length : 0;
      if (batch.push(columns) === BATCH_ROWS || bytes >= BATCH_BYTES) break;
    }
    return batch;
  }

  #convert(id: number, before: StoredRow): void {
    const after = upgradeRow(before, this.#schema, md5Digester);
    if (after === before) return;
    this.#update.run(after.digest, after.record, id);
    this.#tree?.recordRowChange(after.position, before.digest, after.digest);
  }
}
