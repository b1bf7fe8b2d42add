import type Sqlite from "better-sqlite3";
import { DatabaseFailure } from "../../core/ports/database.ts";

/**
 * The schema of data.db and hints.db, which is the same. It is a rowid table plus a unique index on the
 * 16-byte position. Rows are appended, and only the small index is written at random. Measured: four times
 * the inserts of a table that is clustered on the position. The small columns come before the record, so they
 * never lie on overflow pages.
 */
const SCHEMA_VERSION = 1;

/** "DKV1": tells the `file` command and this software whose database it is. */
const APPLICATION_ID = 0x444b5631;

/**
 * The second one finds one owner's hints among millions for others. Only hints are in it, so data.db pays
 * nothing.
 */
const INDEXES = `
  CREATE UNIQUE INDEX record_position ON record (position);
  CREATE INDEX record_kept_for ON record (kept_for, position) WHERE kept_for <> '';
`;

/** Run these in this order. REINDEX would fail if a row that its index had lost was written again. */
export const DROP_INDEXES = "DROP INDEX record_position; DROP INDEX record_kept_for;";
export const READ_DISPLACED = `
  SELECT position, digest, mine, kept_for, record FROM record
  WHERE id NOT IN (SELECT max(id) FROM record GROUP BY position) ORDER BY id`;
export const REBUILD_INDEXES = `
  DELETE FROM record WHERE id NOT IN (SELECT max(id) FROM record GROUP BY position);
  ${INDEXES}
`;

/** A node can work without their content (side-table.ts). */
const SIDE_TABLES = {
  /**
   * When a row can go (writer/due-rows.ts). It is clustered, because rows that go together lie together in
   * it.
   */
  due: `
    CREATE TABLE IF NOT EXISTS due (
      minute INTEGER NOT NULL,
      position BLOB NOT NULL,
      PRIMARY KEY (minute, position)
    ) STRICT, WITHOUT ROWID;`,
  /** See writer/replaced-log.ts. The constraint is an index without a name, so it leaves with its table. */
  replaced: `
    CREATE TABLE IF NOT EXISTS replaced (
      id INTEGER PRIMARY KEY,
      latest_ms REAL NOT NULL,
      entries BLOB NOT NULL,
      UNIQUE (latest_ms, id)
    ) STRICT;`,
};
export type SideTableName = keyof typeof SIDE_TABLES;
const CREATE_SIDE_TABLES = Object.values(SIDE_TABLES).join("");

/**
 * The two tables in the middle are the Merkle tree of data.db (merkle/tree-writer.ts). In hints.db they are
 * empty.
 */
const CREATE = `
  CREATE TABLE record (
    id INTEGER PRIMARY KEY,
    position BLOB NOT NULL,
    digest BLOB NOT NULL,
    mine BLOB NOT NULL,
    kept_for TEXT NOT NULL,
    record BLOB NOT NULL
  ) STRICT;
  ${INDEXES}
  CREATE TABLE merkle_block (
    block INTEGER PRIMARY KEY,
    through INTEGER NOT NULL,
    keys INTEGER NOT NULL,
    root BLOB NOT NULL,
    leaves BLOB NOT NULL
  ) STRICT;
  CREATE TABLE merkle_changes (
    seq INTEGER PRIMARY KEY,
    changes BLOB NOT NULL
  ) STRICT;
  ${CREATE_SIDE_TABLES}
  PRAGMA user_version = ${SCHEMA_VERSION};
  PRAGMA application_id = ${APPLICATION_ID};
`;

/** Creates the schema in an empty file. Throws DatabaseFailure if this release cannot use the file. */
export function prepareSchema(connection: Sqlite.Database, file: string): void {
  if (isEmpty(connection)) connection.transaction(() => connection.exec(CREATE)).exclusive();
  else {
    checkSchema(connection, file);
    connection.exec(CREATE_SIDE_TABLES);
  }
}

/**
 * Begins a new table, after a page of the old one was damaged. Call this in a transaction. If SQLite cannot
 * walk the old table to free its pages, set it aside: the file keeps them.
 */
export function renewTable(
  connection: Sqlite.Database,
  name: SideTableName,
  old: "drop" | "set_aside",
): void {
  const page: unknown = connection
    .prepare("SELECT rootpage FROM sqlite_schema WHERE name = ?")
    .pluck()
    .get(name);
  connection.exec(
    old === "drop" ? `DROP TABLE ${name}` : `ALTER TABLE ${name} RENAME TO ${name}_damaged_${Number(page)}`,
  );
  connection.exec(SIDE_TABLES[name]);
}

/** Throws DatabaseFailure, for the same reason. */
export function checkSchema(connection: Sqlite.Database, file: string): void {
  if (numberOf(connection, "application_id") !== APPLICATION_ID) {
    throw new DatabaseFailure(
      "not_writable",
      `${file} is from a development build, or from another program: run \`make wipe\`, or move the file away`,
    );
  }
  const version = numberOf(connection, "user_version");
  if (version !== SCHEMA_VERSION) {
    const explanation = `${file} has schema version ${version}, but this release reads only ${SCHEMA_VERSION}`;
    throw new DatabaseFailure(
      "schema_newer",
      `${explanation}: start the release that wrote it, or a later one`,
    );
  }
}

function isEmpty(connection: Sqlite.Database): boolean {
  return connection.prepare("SELECT count(*) FROM sqlite_schema").pluck().get() === 0;
}

function numberOf(connection: Sqlite.Database, pragma: string): number {
  return Number(connection.pragma(pragma, { simple: true }));
}
