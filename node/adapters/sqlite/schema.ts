import { basename } from "node:path";
import Sqlite from "better-sqlite3";
import { DatabaseFailure, type DatabaseFailureCode } from "../../core/ports/database.ts";

/**
 * The schema shared by data.db and hints.db, connection setup, and the translation of SQLite errors.
 *
 * Records are stored in a rowid table with a unique index on the 16-byte position, so rows are appended and
 * only the small index is written randomly. This measured four times the insert rate of a table clustered on
 * the position. The small columns precede the record so that they never land on overflow pages.
 */


const SCHEMA_VERSION = 1;

/** "DKV1": identifies a DynamoKV database, to this software and to the `file` command. */
const APPLICATION_ID = 0x444b5631;

/**
 * record_hint_for finds one owner's hints among millions for others. It contains only hints, so it costs
 * data.db nothing. record_tombstone exists only to count tombstones.
 */
const INDEXES = `
  CREATE UNIQUE INDEX record_position ON record (position);
  CREATE INDEX record_hint_for ON record (hint_for, position) WHERE hint_for <> '';
  CREATE INDEX record_tombstone ON record (tombstone) WHERE tombstone = 1;
`;

/**
 * Run these three in order to rebuild the indexes. REINDEX would fail if a row missing from the index had
 * been written again.
 */
export const DROP_INDEXES =
  "DROP INDEX record_position; DROP INDEX record_hint_for; DROP INDEX record_tombstone;";
export const READ_DISPLACED = `
  SELECT position, digest, mine, hint_for, record FROM record
  WHERE id NOT IN (SELECT max(id) FROM record GROUP BY position) ORDER BY id`;
export const REBUILD_INDEXES = `
  DELETE FROM record WHERE id NOT IN (SELECT max(id) FROM record GROUP BY position);
  ${INDEXES}
`;

/** Tables whose contents the node can afford to lose (see SideTable in tables.ts). */
const SIDE_TABLES = {
  /**
   * When each row can be purged (node/core/storage/writer/gc.ts). Clustered, so that rows that expire
   * together are stored together.
   */
  due: `
    CREATE TABLE IF NOT EXISTS due (
      minute INTEGER NOT NULL,
      position BLOB NOT NULL,
      PRIMARY KEY (minute, position)
    ) STRICT, WITHOUT ROWID;`,
  /**
   * See node/core/storage/writer/superseded-log.ts. The constraint is an anonymous index, so it follows the
   * table when that is dropped or renamed.
   */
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
 * The two merkle_ tables hold the Merkle tree of data.db (node/core/storage/merkle/tree.ts). They are empty
 * in hints.db.
 */
const CREATE = `
  CREATE TABLE record (
    id INTEGER PRIMARY KEY,
    position BLOB NOT NULL,
    digest BLOB NOT NULL,
    mine BLOB NOT NULL,
    tombstone INTEGER NOT NULL,
    hint_for TEXT NOT NULL,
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
function prepareSchema(connection: Sqlite.Database, file: string): void {
  if (isEmpty(connection)) connection.transaction(() => connection.exec(CREATE)).exclusive();
  else {
    checkSchema(connection, file);
    connection.exec(CREATE_SIDE_TABLES);
  }
}

/**
 * Replaces a corrupt side table with an empty one. Must be called in a transaction. Use "rename" if SQLite
 * cannot traverse the old table to free its pages, which then remain in the file.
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

/** Throws DatabaseFailure if this release cannot use the file. */
function checkSchema(connection: Sqlite.Database, file: string): void {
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

/** Options for `openConnection`. */
export interface ConnectionOptions {
  readonly path: string;
  /** "write" creates the file if it is missing. The other roles require an existing file. */
  readonly role: "write" | "read" | "checkpoint";
  readonly cacheBytes: number;
  /**
   * Lets the file return free pages to the volume (see Checkpointer). Takes effect only when the file is
   * created.
   */
  readonly shrinks?: boolean;
  /** A quota beyond which writes fail as if the disk were full. Undefined means no limit. */
  readonly maxFileBytes?: number | undefined;
}

const FULL = 2;
/**
 * How long a connection waits for another's lock, such as a checkpoint's final step or a reader's last page.
 */
const BUSY_TIMEOUT_MS = 5_000;

/**
 * Opens a database file. Throws DatabaseFailure.
 *
 * `synchronous` is set and verified on every open, because it is a property of the connection, not the file.
 * This build of SQLite reopens a WAL file with NORMAL, which loses acknowledged commits on power loss.
 * Automatic checkpoints are disabled, because the checkpoint thread runs them.
 */
export function openConnection(options: ConnectionOptions): Sqlite.Database {
  const { path, role } = options;
  let connection: Sqlite.Database | undefined;
  try {
    const mayCreate = role === "write";
    connection = new Sqlite(path, {
      readonly: role === "read",
      fileMustExist: !mayCreate,
      timeout: BUSY_TIMEOUT_MS,
    });
    configure(connection, options);
    return connection;
  } catch (error) {
    connection?.close();
    throw toDatabaseFailure(error, path);
  }
}

function configure(
  connection: Sqlite.Database,
  { path, role, cacheBytes, maxFileBytes, shrinks = false }: ConnectionOptions,
): void {
  // This must precede setting the journal mode, which writes the first page.
  if (role === "write" && shrinks && isNew(connection)) connection.pragma("auto_vacuum = INCREMENTAL");
  if (role === "write") connection.pragma("journal_mode = WAL");
  const journal = connection.pragma("journal_mode", { simple: true });
  if (journal !== "wal")
    throw new DatabaseFailure("not_writable", `${path} has journal mode ${String(journal)}, not wal`);
  connection.pragma("synchronous = FULL");
  const synchronous = connection.pragma("synchronous", { simple: true });
  if (synchronous !== FULL) {
    throw new DatabaseFailure(
      "not_writable",
      `${path} runs with synchronous=${String(synchronous)}, not FULL (2)`,
    );
  }
  connection.pragma("wal_autocheckpoint = 0");
  // Without this, a deleted value stays readable in the file until its pages are reused. Puts cost the same,
  // but a delete writes as much as the put of that value did.
  connection.pragma("secure_delete = ON");
  connection.pragma(`cache_size = -${Math.ceil(cacheBytes / 1024)}`);
  if (role === "write") prepareSchema(connection, path);
  else checkSchema(connection, path);
  if (maxFileBytes === undefined) return;
  const pageBytes = Number(connection.pragma("page_size", { simple: true }));
  connection.pragma(`max_page_count = ${Math.max(1, Math.floor(maxFileBytes / pageBytes))}`);
}

function isNew(connection: Sqlite.Database): boolean {
  return connection.pragma("page_count", { simple: true }) === 0;
}

/**
 * Translates a SQLite error into a DatabaseFailure whose message names the file and the remedy. Other errors
 * are bugs and are returned unchanged.
 */
export function toDatabaseFailure(error: unknown, file: string): unknown {
  if (!(error instanceof Sqlite.SqliteError)) return error;
  const code = codeOf(error.code);
  const advice = code === "damaged" ? adviceOfDamage(file) : ADVICE[code];
  return new DatabaseFailure(code, `${file}: ${error.message} (${error.code}). ${advice}`);
}

/** The error for content that SQLite reads successfully but that the node cannot have written. */
export function damagedFile(file: string, what: string): DatabaseFailure {
  return new DatabaseFailure("damaged", `${file}: ${what} cannot be read. ${adviceOfDamage(file)}`);
}

/** Whether SQLite reported corruption, which a retry would not fix. */
export function isDamage(error: unknown): boolean {
  return error instanceof Sqlite.SqliteError && isDamaged(error.code);
}

function isDamaged(code: string): boolean {
  return code.startsWith("SQLITE_CORRUPT") || code === "SQLITE_NOTADB";
}

const DAMAGED =
  "The file is damaged. Stop this node, move the file with its -wal and -shm away, and start it again. The other owners " +
  "fill it. Delete the old file when the log says recovery_finished, and check the disk.";

/** Unlike data.db, hints.db cannot be recovered from other replicas. */
const DAMAGED_HINTS =
  "The file is damaged. Stop this node, move the file with its -wal and -shm away, and start it again. Keep the old file: " +
  "it may have the only copy of writes for absent owners. All members then compare their copies. Check the disk.";

function adviceOfDamage(file: string): string {
  return basename(file) === "hints.db" ? DAMAGED_HINTS : DAMAGED;
}

const ADVICE: Readonly<Record<Exclude<DatabaseFailureCode, "damaged">, string>> = {
  disk_full:
    "Free space on this volume, or enlarge it. Until then this node serves reads and refuses writes.",
  io_error: "Look for disk errors in the kernel's log. If they continue, replace the volume.",
  schema_newer: "Run the version of DynamoKV that wrote this file, or a later one.",
  not_writable: "Check the owner and mode of the data directory, and that no other process uses it.",
};

function codeOf(code: string): DatabaseFailureCode {
  if (code === "SQLITE_FULL") return "disk_full";
  if (isDamaged(code)) return "damaged";
  const primary = code.split("_", 2).join("_");
  const refused = ["SQLITE_READONLY", "SQLITE_CANTOPEN", "SQLITE_PERM", "SQLITE_BUSY", "SQLITE_LOCKED"];
  return refused.includes(primary) ? "not_writable" : "io_error";
}
