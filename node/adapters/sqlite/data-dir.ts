import {
  closeSync,
  existsSync,
  fsyncSync,
  mkdirSync,
  openSync,
  readdirSync,
  renameSync,
  statSync,
  truncateSync,
} from "node:fs";
import { basename, join } from "node:path";
import Sqlite from "better-sqlite3";
import { DatabaseError, type VolumePart } from "../../core/ports/database.ts";
import { isCorruptionError, toDatabaseFailure } from "./schema.ts";

/** The layout of a node's data directory, its lock, and the quarantine of stale data. */
export interface StorageFiles {
  /** The keys that this node owns. */
  readonly data: string;
  /** Hints for other owners. */
  readonly hints: string;
  /** The ring document, and this node's Paxos state for the next one. */
  readonly ring: string;
  /** The ACL. Does not exist until one is configured. */
  readonly access: string;
  /** Locked by the process that uses the directory. */
  readonly lock: string;
  /** Reserved space, so that SQLite can still checkpoint on a full disk. */
  readonly ballast: string;
}

export function storageFiles(dataDir: string): StorageFiles {
  return {
    data: join(dataDir, "data.db"),
    hints: join(dataDir, "hints.db"),
    ring: join(dataDir, "ring.json"),
    access: join(dataDir, "access.json"),
    lock: join(dataDir, "lock.db"),
    ballast: join(dataDir, "ballast"),
  };
}

/** The path of a database's write-ahead log. */
export function walPath(database: string): string {
  return `${database}-wal`;
}

/** Indexes into the Int32Array that the storage threads share. */
export const SHARED = {
  /** Set to 1 to ask the writer to restart the WAL of data.db. */
  restartData: 0,
  /** The same for hints.db. */
  restartHints: 1,
  /** Number of reusable free pages in data.db. */
  freePages: 2,
  words: 3,
} as const;

/** The page size of both databases. */
export const PAGE_BYTES = 4_096;

/**
 * Restricts a data directory to one process, because two processes would allocate the same counters. The lock
 * is an exclusive transaction on a tiny SQLite file. The kernel releases it however the process dies, so
 * there is never a stale lock to clean up.
 */
export class StorageLock {
  readonly #connection: Sqlite.Database;

  /** Throws a DatabaseError with code not_writable if another process holds the lock. */
  constructor(path: string) {
    const connection = openLock(path);
    try {
      acquireLock(connection, path);
    } catch (error) {
      connection.close();
      const busy = error instanceof Sqlite.SqliteError && error.code.startsWith("SQLITE_BUSY");
      if (!busy) throw toDatabaseFailure(error, path);
      const remedy = "Stop that process, or give this node its own data directory.";
      throw new DatabaseError(
        "not_writable",
        `data directory is in use by another process (${path} is locked). ${remedy}`,
      );
    }
    this.#connection = connection;
  }

  release(): void {
    this.#connection.close();
  }
}

/**
 * The file holds no data, so a corrupt one is truncated. Truncating in place preserves another process's
 * lock.
 */
function acquireLock(connection: Sqlite.Database, path: string): void {
  try {
    connection.exec("BEGIN EXCLUSIVE");
  } catch (error) {
    if (!isCorruptionError(error)) throw error;
    truncateSync(path);
    connection.exec("BEGIN EXCLUSIVE");
  }
}

function openLock(path: string): Sqlite.Database {
  try {
    return new Sqlite(path, { timeout: 0 });
  } catch (error) {
    throw toDatabaseFailure(error, path);
  }
}

/**
 * Quarantined data: databases that must no longer be served (see node/core/ring/ring.ts and
 * node/core/repair/recovery/stale-data.ts). They are moved to a subdirectory next to node.json, along with a
 * ring store that was restored with them, where an administrator can still inspect them. The node never
 * deletes them.
 */
export interface QuarantinedData {
  readonly directories: readonly string[];
  readonly bytes: number;
}

export const QUARANTINE_ACTION =
  "the quarantined data is unused because other replicas have replaced it; verify that nothing is " +
  "missing, then delete it";

const QUARANTINE_PREFIX = "quarantine-";

/**
 * Moves the given files to a new quarantine directory and returns its path. The databases must be closed, and
 * `now` is ISO 8601. Throws file system errors.
 *
 * A crash midway leaves some files in place for the next call to move. That can leave a database without its
 * WAL, but never a WAL without its database.
 */
export function quarantineFiles(dataDir: string, fileKinds: readonly VolumePart[], now: string): string {
  const directory = join(dataDir, QUARANTINE_PREFIX + now.replaceAll(":", "-"));
  mkdirSync(directory, { recursive: true });
  const files = storageFiles(dataDir);
  // Move the WAL first. If it were left behind alone, SQLite would replay it into the next database.
  const paths = fileKinds.flatMap((name) => [`${files[name]}-shm`, walPath(files[name]), files[name]]);
  for (const file of paths) if (existsSync(file)) renameSync(file, join(directory, basename(file)));
  for (const path of [directory, dataDir]) syncDirectory(path);
  return directory;
}

/** Lists the quarantine directories and their total size. Reads the disk synchronously, so call it rarely. */
export function listQuarantinedData(dataDir: string): QuarantinedData {
  // An administrator may have archived a directory into a file with the same prefix.
  const directories = readdirSync(dataDir, { withFileTypes: true })
    .filter((entry) => entry.name.startsWith(QUARANTINE_PREFIX) && entry.isDirectory())
    .map(({ name }) => name)
    .sort();
  const files = directories.flatMap((name) =>
    readdirSync(join(dataDir, name)).map((file) => join(dataDir, name, file)),
  );
  // An administrator may delete files concurrently.
  const sizes = files.map((file) => statSync(file, { throwIfNoEntry: false })?.size ?? 0);
  return { directories, bytes: sizes.reduce((sum, size) => sum + size, 0) };
}

function syncDirectory(path: string): void {
  const directory = openSync(path, "r");
  try {
    fsyncSync(directory);
  } finally {
    closeSync(directory);
  }
}
