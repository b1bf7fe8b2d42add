import { basename } from "node:path";
import Sqlite from "better-sqlite3";
import { DatabaseError, type DatabaseErrorCode } from "../../core/ports/database.ts";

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
  SELECT position, digest, local_actor, hint_for, record FROM record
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
  expiry: `
    CREATE TABLE IF NOT EXISTS expiry (
      minute INTEGER NOT NULL,
      position BLOB NOT NULL,
      PRIMARY KEY (minute, position)
    ) STRICT, WITHOUT ROWID;`,
  /**
   * See node/core/storage/writer/superseded-log.ts. The constraint is an anonymous index, so it follows the
   * table when that is dropped or renamed.
   */
  superseded: `
    CREATE TABLE IF NOT EXISTS superseded (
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
const CREATE_SCHEMA = `
  CREATE TABLE record (
    id INTEGER PRIMARY KEY,
    position BLOB NOT NULL,
    digest BLOB NOT NULL,
    local_actor BLOB NOT NULL,
    tombstone INTEGER NOT NULL,
    hint_for TEXT NOT NULL,
    record BLOB NOT NULL
  ) STRICT;
  ${INDEXES}
  CREATE TABLE merkle_block (
    block INTEGER PRIMARY KEY,
    applied_seq INTEGER NOT NULL,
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

/** Creates the schema in an empty file. Throws DatabaseError if this release cannot use the file. */
function prepareSchema(connection: Sqlite.Database, file: string): void {
  if (isEmpty(connection)) connection.transaction(() => connection.exec(CREATE_SCHEMA)).exclusive();
  else {
    checkSchema(connection, file);
    connection.exec(CREATE_SIDE_TABLES);
  }
}

/**
 * Replaces a corrupt side table with an empty one. Must be called in a transaction. Use "rename" if SQLite
 * cannot traverse the old table to free its pages, which then remain in the file.
 */
export function recreateSideTable(
  connection: Sqlite.Database,
  name: SideTableName,
  disposal: "drop" | "rename",
): void {
  const page: unknown = connection
    .prepare("SELECT rootpage FROM sqlite_schema WHERE name = ?")
    .pluck()
    .get(name);
  connection.exec(
    disposal === "drop"
      ? `DROP TABLE ${name}`
      : `ALTER TABLE ${name} RENAME TO ${name}_corrupt_${Number(page)}`,
  );
  connection.exec(SIDE_TABLES[name]);
}

/** Throws DatabaseError if this release cannot use the file. */
function checkSchema(connection: Sqlite.Database, file: string): void {
  if (readPragma(connection, "application_id") !== APPLICATION_ID) {
    throw new DatabaseError(
      "not_writable",
      `${file} was created by a development build or another program; run \`make wipe\` or move the ` +
        "file away",
    );
  }
  const version = readPragma(connection, "user_version");
  if (version !== SCHEMA_VERSION) {
    const explanation = `${file} has schema version ${version}, but this release supports only version ${SCHEMA_VERSION}`;
    throw new DatabaseError("schema_newer", `${explanation}; run the release that wrote it or a later one`);
  }
}

function isEmpty(connection: Sqlite.Database): boolean {
  return connection.prepare("SELECT count(*) FROM sqlite_schema").pluck().get() === 0;
}

function readPragma(connection: Sqlite.Database, pragma: string): number {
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
  readonly isShrinkable?: boolean;
  /** A quota beyond which writes fail as if the disk were full. Undefined means no limit. */
  readonly maxFileBytes?: number | undefined;
}

const SYNCHRONOUS_FULL = 2;
/**
 * How long a connection waits for another's lock, such as a checkpoint's final step or a reader's last page.
 */
const BUSY_TIMEOUT_MS = 5_000;

/**
 * Opens a database file. Throws DatabaseError.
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
  { path, role, cacheBytes, maxFileBytes, isShrinkable = false }: ConnectionOptions,
): void {
  // This must precede setting the journal mode, which writes the first page.
  if (role === "write" && isShrinkable && isNew(connection)) connection.pragma("auto_vacuum = INCREMENTAL");
  if (role === "write") connection.pragma("journal_mode = WAL");
  const journal = connection.pragma("journal_mode", { simple: true });
  if (journal !== "wal")
    throw new DatabaseError("not_writable", `${path} has journal mode ${String(journal)}; expected wal`);
  connection.pragma("synchronous = FULL");
  const synchronous = connection.pragma("synchronous", { simple: true });
  if (synchronous !== SYNCHRONOUS_FULL) {
    throw new DatabaseError(
      "not_writable",
      `${path} has synchronous=${String(synchronous)}; expected FULL (2)`,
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
 * Translates a SQLite error into a DatabaseError whose message names the file and the remedy. Other errors
 * are bugs and are returned unchanged.
 */
export function toDatabaseFailure(error: unknown, file: string): unknown {
  if (!(error instanceof Sqlite.SqliteError)) return error;
  const code = toFailureCode(error.code);
  const remedy = code === "corrupt" ? corruptionRemedy(file) : REMEDIES[code];
  return new DatabaseError(code, `${file}: ${error.message} (${error.code}). ${remedy}`);
}

/** The error for content that SQLite reads successfully but that the node cannot have written. */
export function corruptFileError(file: string, subject: string): DatabaseError {
  return new DatabaseError("corrupt", `${file}: cannot read ${subject}. ${corruptionRemedy(file)}`);
}

/** Whether SQLite reported corruption, which a retry would not fix. */
export function isCorruptionError(error: unknown): boolean {
  return error instanceof Sqlite.SqliteError && isCorruptionCode(error.code);
}

function isCorruptionCode(code: string): boolean {
  return code.startsWith("SQLITE_CORRUPT") || code === "SQLITE_NOTADB";
}

const CORRUPT_DATA_REMEDY =
  "The file is corrupt. Stop this node, move the file and its -wal and -shm files away, and restart " +
  "the node; it recovers its data from the other replicas. Delete the old file once recovery_finished " +
  "is logged, and check the disk.";

/** Unlike data.db, hints.db cannot be recovered from other replicas. */
const CORRUPT_HINTS_REMEDY =
  "The file is corrupt. Stop this node, move the file and its -wal and -shm files away, and restart " +
  "the node; all members then run anti-entropy. Keep the old file, because it may hold the only copy " +
  "of writes for owners that are down. Check the disk.";

function corruptionRemedy(file: string): string {
  return basename(file) === "hints.db" ? CORRUPT_HINTS_REMEDY : CORRUPT_DATA_REMEDY;
}

const REMEDIES: Readonly<Record<Exclude<DatabaseErrorCode, "corrupt">, string>> = {
  disk_full:
    "Free up space on this volume or expand it. Until then, this node serves reads but rejects writes.",
  io_error: "Check the kernel log for disk errors. If they persist, replace the volume.",
  schema_newer: "Run the version of DynamoKV that wrote this file, or a later one.",
  not_writable:
    "Check the owner and permissions of the data directory, and that no other process is using it.",
};

function toFailureCode(code: string): DatabaseErrorCode {
  if (code === "SQLITE_FULL") return "disk_full";
  if (isCorruptionCode(code)) return "corrupt";
  const primary = code.split("_", 2).join("_");
  const notWritableCodes = [
    "SQLITE_READONLY",
    "SQLITE_CANTOPEN",
    "SQLITE_PERM",
    "SQLITE_BUSY",
    "SQLITE_LOCKED",
  ];
  return notWritableCodes.includes(primary) ? "not_writable" : "io_error";
}
