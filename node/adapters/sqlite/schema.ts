import { closeSync, existsSync, openSync, readSync } from "node:fs";
import Sqlite from "better-sqlite3";
import { DatabaseError, type DatabaseErrorCode } from "../../core/ports/database.ts";
import { abortAfterFailedSync } from "../sync.ts";

/**
 * The schema shared by data.db and hints.db, connection setup, and the translation of SQLite errors.
 *
 * Records are stored in a rowid table with a unique index on the 16-byte position, so rows are appended and
 * only the small index is written randomly. This measured four times the insert rate of a table clustered on
 * the position. The small columns precede the record so that they never land on overflow pages.
 */

/**
 * Increment this with any change to the SQL below, or to the bytes or the meaning of anything in the tables, and
 * add a migration to node/migrations.
 */
export const SCHEMA_VERSION = 10;
/** Earlier schemas have another data model, so no migration starts from them. */
export const OLDEST_SCHEMA_VERSION = 5;

/** "DKV1": identifies a DynamoKV database, to this software and to the `file` command. */
export const APPLICATION_ID = 0x444b5631;

/**
 * record_hint_for finds one owner's hints among millions for others. It contains only hints, so it costs
 * data.db nothing. record_item orders the items that are not deleted. The scrub verifies it against the records.
 * record_lost lists the rows without a name, such as loss markers, which have a 2 in the tombstone column. It is normally empty.
 */
const INDEXES = `
  CREATE UNIQUE INDEX record_position ON record (position);
  CREATE INDEX record_hint_for ON record (hint_for, position) WHERE hint_for <> '';
  CREATE INDEX record_item ON record (item) WHERE item IS NOT NULL;
  CREATE INDEX record_lost ON record (position) WHERE tombstone = 2;
`;

/**
 * How a corrupt table or index is removed. SQLite must traverse it to drop it. If that fails, it is
 * abandoned, and its pages remain in the file unused.
 */
export type Disposal = "drop" | "abandon";

/**
 * The first step of an index rebuild, which READ_DISPLACED and REBUILD_INDEXES follow. REINDEX would fail if
 * a row missing from the index had been written again. Must be called in a transaction. If that is rolled
 * back after "abandon", call `reloadSchema`.
 */
export function removeIndexes(connection: Sqlite.Database, disposal: Disposal): void {
  if (disposal === "drop") {
    for (const name of ["position", "hint_for", "item", "lost"]) connection.exec(`DROP INDEX record_${name}`);
    return;
  }
  connection.unsafeMode(true).pragma("writable_schema = ON");
  try {
    connection.exec("DELETE FROM sqlite_schema WHERE type = 'index' AND tbl_name = 'record'");
  } finally {
    reloadSchema(connection);
    connection.unsafeMode(false);
  }
}

/** Makes the connection read the schema from the file again, and ends `writable_schema`. */
export function reloadSchema(connection: Sqlite.Database): void {
  connection.pragma("writable_schema = RESET");
}

export const READ_DISPLACED = `
  SELECT position, digest, local_actor, hint_for, record FROM record
  WHERE id NOT IN (SELECT max(id) FROM record GROUP BY position) ORDER BY id`;
export const REBUILD_INDEXES = `
  DELETE FROM record WHERE id NOT IN (SELECT max(id) FROM record GROUP BY position);
  ${INDEXES}
`;

/**
 * The kind under which row_count counts a row: the owners of a hint, "tombstone", or null for any other row. The
 * tombstone column exists only for this count and for record_lost, so it needs no checksum.
 */
export const ROW_KIND = "CASE WHEN hint_for <> '' THEN hint_for WHEN tombstone = 1 THEN 'tombstone' END";
/** Reads every row. */
export const RECOUNT_ROWS = `
  DELETE FROM row_count;
  INSERT INTO row_count SELECT ${ROW_KIND} AS kind, count(*) FROM record NOT INDEXED
  WHERE typeof(kind) = 'text' GROUP BY kind;`;

/** Tables whose contents the node can afford to lose (see SideTable in tables.ts). */
const SIDE_TABLES = {
  /**
   * When each row can be purged (node/core/storage/writer/gc.ts). Clustered, so that rows that expire
   * together are stored together.
   */
  expiry: `
    CREATE TABLE expiry (
      minute INTEGER NOT NULL,
      position BLOB NOT NULL,
      PRIMARY KEY (minute, position)
    ) STRICT, WITHOUT ROWID;`,
  /**
   * See node/core/storage/superseded-log.ts. The constraint is an anonymous index, so it follows the
   * table when that is dropped or renamed.
   */
  superseded: `
    CREATE TABLE superseded (
      id INTEGER PRIMARY KEY,
      latest_ms REAL NOT NULL,
      entries BLOB NOT NULL,
      UNIQUE (latest_ms, id)
    ) STRICT;`,
  /** See node/core/storage/change-log.ts. Clustered, so that a commit appends to one page for each bucket. */
  change_log: `
    CREATE TABLE change_log (
      bucket TEXT NOT NULL,
      end_offset INTEGER NOT NULL,
      bytes BLOB NOT NULL,
      PRIMARY KEY (bucket, end_offset)
    ) STRICT, WITHOUT ROWID;`,
  /** See SqliteIdentity in tables.ts. */
  identity_copy: `
    CREATE TABLE identity_copy (
      id INTEGER PRIMARY KEY,
      identity BLOB NOT NULL
    ) STRICT;`,
  /** Running counts, so that neither the start of a node nor a gauge has to scan an index. */
  row_count: `
    CREATE TABLE row_count (
      kind TEXT PRIMARY KEY,
      total INTEGER NOT NULL
    ) STRICT, WITHOUT ROWID;
    ${RECOUNT_ROWS}`,
  /** See node/core/storage/bucket-index.ts. Not clustered, because inner pages would then hold whole blocks. */
  bucket_index: `
    CREATE TABLE bucket_index (
      id INTEGER PRIMARY KEY,
      key BLOB NOT NULL UNIQUE,
      block BLOB NOT NULL
    ) STRICT;`,
};
export type SideTableName = keyof typeof SIDE_TABLES;

/**
 * The two merkle_ tables hold the Merkle tree of data.db (node/core/storage/merkle/tree.ts). They are empty
 * in hints.db. salvage.ts relies on the record table being the first, and on the order of its columns.
 */
const CREATE_SCHEMA = `
  CREATE TABLE record (
    id INTEGER PRIMARY KEY,
    position BLOB NOT NULL,
    digest BLOB NOT NULL,
    local_actor BLOB NOT NULL,
    tombstone INTEGER NOT NULL,
    hint_for TEXT NOT NULL,
    item BLOB,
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
  ${Object.values(SIDE_TABLES).join("")}
  PRAGMA user_version = ${SCHEMA_VERSION};
  PRAGMA application_id = ${APPLICATION_ID};
`;

/** Creates the schema in an empty file. Throws DatabaseError if this release cannot use the file. */
function prepareSchema(connection: Sqlite.Database, file: string): void {
  if (isEmpty(connection)) connection.transaction(() => connection.exec(CREATE_SCHEMA)).exclusive();
  else checkSchema(connection, file);
}

/** Replaces a corrupt side table with an empty one. Must be called in a transaction. */
export function recreateSideTable(
  connection: Sqlite.Database,
  name: SideTableName,
  disposal: Disposal,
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
  // The node leaves a foreign or newer file alone, and cannot distinguish it from a corrupt header.
  const ifCorrupt = `Otherwise its header is corrupt: ${salvageAdvice(file)}`;
  if (readPragma(connection, "application_id") !== APPLICATION_ID)
    throw new DatabaseError(
      "not_writable",
      `${file} is not marked as a DynamoKV database. If it belongs to another program, use another ` +
        `data directory. ${ifCorrupt}`,
    );
  const version = readPragma(connection, "user_version");
  if (version > SCHEMA_VERSION || version < OLDEST_SCHEMA_VERSION)
    throw new DatabaseError(
      "schema_newer",
      `${file} has schema version ${version}, but this release supports only versions ${OLDEST_SCHEMA_VERSION} to ` +
        `${SCHEMA_VERSION}. If another release wrote it, run that release` +
        `${version > SCHEMA_VERSION ? " or a later one" : ""}. ${ifCorrupt}`,
    );
  if (version < SCHEMA_VERSION || isMigrating(connection))
    throw new DatabaseError("schema_older", `${file} must be migrated. ${REMEDIES.schema_older}`, file);
  // SQLite accepts a bit flip in the stored SQL as long as the text still parses.
  const stored = new Set(connection.prepare("SELECT sql FROM sqlite_schema").pluck().all().map(compact));
  const isIntact = CREATE_SCHEMA.split(";")
    .map(compact)
    .every((statement) => !statement.startsWith("CREATE") || stored.has(statement));
  if (!isIntact) throw corruptFileError(file, "the schema");
}

/** Whether a migration has begun and not finished (node/migrations/migrate-database.ts). */
export function isMigrating(connection: Sqlite.Database): boolean {
  return connection.prepare("SELECT 1 FROM sqlite_schema WHERE name = 'migration'").get() !== undefined;
}

/**
 * The file whose existence makes the next start salvage this database. Its name has the schema version, so that
 * no release salvages rows that it cannot decode.
 */
export function salvageRequestPath(database: string): string {
  return `${database}.salvage-v${SCHEMA_VERSION}`;
}

/** Advice for a database that the node salvages only on request. It is phrased as the end of a sentence. */
export function salvageAdvice(database: string): string {
  return `create the empty file ${salvageRequestPath(database)} and start the node, which then salvages the intact rows.`;
}

function compact(sql: unknown): string {
  return String(sql).replaceAll(/\s/g, "");
}

/** A file with an application ID but no tables has lost its schema, and must not be initialized again. */
function isEmpty(connection: Sqlite.Database): boolean {
  const objects = connection.prepare("SELECT count(*) FROM sqlite_schema").pluck().get();
  return objects === 0 && readPragma(connection, "application_id") === 0;
}

export function readPragma(connection: Sqlite.Database, pragma: string): number {
  return Number(connection.pragma(pragma, { simple: true }));
}

const WRITE_VERSION_OFFSET = 18;
const WAL_WRITE_VERSION = 2;

/**
 * Throws DatabaseError if the header has an unknown write version. SQLite would open the file read-only, and
 * report the same error as for wrong permissions. Call this only while the process has no connection to the
 * file, because closing a descriptor drops its locks.
 */
export function checkWriteVersion(path: string): void {
  if (!existsSync(path)) return;
  const [file, version] = [openSync(path, "r"), Buffer.alloc(1)];
  try {
    readSync(file, version, { position: WRITE_VERSION_OFFSET });
  } catch {
    // Like SQLite, this reports a failed read as corruption, and the caller tells them apart (file-check.ts).
    throw corruptFileError(path, "the header");
  } finally {
    closeSync(file);
  }
  if (version[0]! > WAL_WRITE_VERSION) throw corruptFileError(path, "the header");
}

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
  return connect(options, options.role === "write" ? prepareSchema : checkSchema);
}

/** Like `openConnection`, but for a file with any schema. If `prepare` throws, the connection is closed. */
export function connect(
  options: ConnectionOptions,
  prepare?: (connection: Sqlite.Database, path: string) => void,
): Sqlite.Database {
  const { path, role, maxFileBytes } = options;
  let connection: Sqlite.Database | undefined;
  try {
    const mayCreate = role === "write";
    connection = new Sqlite(path, {
      readonly: role === "read",
      fileMustExist: !mayCreate,
      timeout: BUSY_TIMEOUT_MS,
    });
    configure(connection, options);
    prepare?.(connection, path);
    if (maxFileBytes !== undefined) {
      const pages = Math.floor(maxFileBytes / readPragma(connection, "page_size"));
      connection.pragma(`max_page_count = ${Math.max(1, pages)}`);
    }
    return connection;
  } catch (error) {
    connection?.close();
    // The statements are constant, so a generic error such as "unsupported file format" is due to the file.
    if (error instanceof Sqlite.SqliteError && error.code === "SQLITE_ERROR")
      throw corruptFileError(path, `the header (${error.message})`);
    throw toDatabaseFailure(error, path);
  }
}

function configure(
  connection: Sqlite.Database,
  { path, role, cacheBytes, isShrinkable = false }: ConnectionOptions,
): void {
  // On macOS, only F_FULLFSYNC flushes the disk's own cache. These have no effect elsewhere.
  connection.pragma("fullfsync = ON");
  connection.pragma("checkpoint_fullfsync = ON");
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
}

function isNew(connection: Sqlite.Database): boolean {
  return connection.pragma("page_count", { simple: true }) === 0;
}

/**
 * Translates a SQLite error into a DatabaseError whose message names the file and the remedy, except that
 * the node deals with corruption itself. Other errors are bugs and are returned unchanged. Ends the process if a sync has
 * failed, which any statement that writes can report, because a full page cache spills into the WAL.
 */
export function toDatabaseFailure(error: unknown, file: string): unknown {
  if (!(error instanceof Sqlite.SqliteError)) return error;
  if (/^SQLITE_IOERR_(?:DIR_)?FSYNC$/.test(error.code)) abortAfterFailedSync(`${file} or its WAL`, error);
  const code = toFailureCode(error.code);
  const cause = `${error.message} (${error.code})`;
  if (code === "corrupt") return new DatabaseError(code, `${file} is corrupt: ${cause}`, file);
  return new DatabaseError(code, `${file}: ${cause}. ${REMEDIES[code]}`);
}

/** The error for content that SQLite reads successfully but that the node cannot have written. */
export function corruptFileError(file: string, subject: string): DatabaseError {
  return new DatabaseError("corrupt", `${file} is corrupt: cannot read ${subject}`, file);
}

/** Whether SQLite reported corruption, which a retry would not fix. */
export function isCorruptionError(error: unknown): boolean {
  return error instanceof Sqlite.SqliteError && isCorruptionCode(error.code);
}

function isCorruptionCode(code: string): boolean {
  return code.startsWith("SQLITE_CORRUPT") || code === "SQLITE_NOTADB";
}

/** A failing disk may still have the last copy of some keys, so no message advises an empty volume. */
export const FAILING_DISK_ADVICE = "stop the node and copy its data directory to another volume.";

export const REMEDIES: Readonly<Record<Exclude<DatabaseErrorCode, "corrupt">, string>> = {
  disk_full:
    "Free up space on this volume or expand it. Until then, this node serves reads but rejects writes.",
  io_error:
    "Check the kernel log for disk errors. After a failed sync, unmount the volume and mount it again. " +
    `If the errors persist, ${FAILING_DISK_ADVICE}`,
  schema_older: "Start a node on its directory, which does that.",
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
