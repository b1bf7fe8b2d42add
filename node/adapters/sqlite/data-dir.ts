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
import { DatabaseFailure, type VolumePart } from "../../core/ports/database.ts";
import { isDamage, toDatabaseFailure } from "./schema.ts";

/** The storage files in a data directory. */
export interface StorageFiles {
  /** The node's own keys. */
  readonly data: string;
  /** Keys kept for other owners. */
  readonly hints: string;
  /** The ring document, and this node's promises and votes on the next one. */
  readonly ring: string;
  /** Who may read and write. Missing until somebody decides that. */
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

/** The write-ahead log beside a database. */
export function logOf(database: string): string {
  return `${database}-wal`;
}

/** Places in the memory that the storage threads share. */
export const SHARED = {
  /** 1 asks the writer to restart the log of data.db. */
  restartData: 0,
  /** The same for hints.db. */
  restartHints: 1,
  /** Pages of data.db that later writes use again. */
  freePages: 2,
  words: 3,
} as const;

/** Of each database. */
export const PAGE_BYTES = 4_096;

/**
 * Allows one process for each data directory. The process holds an exclusive transaction on a tiny SQLite
 * file as long as it lives. When the process dies, however it dies, the kernel releases the lock. So there is
 * no stale lock to clean up. Without the lock, two processes would each take their counters for the only
 * ones.
 */
export class StorageLock {
  readonly #connection: Sqlite.Database;

  /** Throws DatabaseFailure not_writable if another process holds the directory. */
  constructor(path: string) {
    const connection = openLock(path);
    try {
      begin(connection, path);
    } catch (error) {
      connection.close();
      const busy = error instanceof Sqlite.SqliteError && error.code.startsWith("SQLITE_BUSY");
      if (!busy) throw toDatabaseFailure(error, path);
      const advice = "Stop it, or give this node its own data directory.";
      throw new DatabaseFailure(
        "not_writable",
        `another process uses this data directory (${path} is locked). ${advice}`,
      );
    }
    this.#connection = connection;
  }

  release(): void {
    this.#connection.close();
  }
}

/** The file holds nothing, so a damaged one is emptied. In place: another process keeps its lock on it. */
function begin(connection: Sqlite.Database, path: string): void {
  try {
    connection.exec("BEGIN EXCLUSIVE");
  } catch (error) {
    if (!isDamage(error)) throw error;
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
 * Copies that no longer count (node/core/ring/ring.ts, node/core/repair/recovery/stale-data.ts).
 * The databases are moved into a directory of their own beside node.json. A ring store that was restored with
 * them moves too. So no node serves them, and a person can still look at them. Nothing here ever removes one.
 */
export interface SetAside {
  readonly directories: readonly string[];
  readonly bytes: number;
}

export const SET_ASIDE_ADVICE =
  "nothing reads these copies, because other nodes have replaced them: check that no data is missing, then remove them";

const PREFIX = "quarantine-";

/**
 * The databases must be closed. Returns the directory. `now` is ISO 8601. Throws the file system's errors.
 * A crash in between leaves some files where they were. Then a database may be there without its log, but
 * never a log without its database. The next call moves them.
 */
export function setCopiesAside(dataDir: string, parts: readonly VolumePart[], now: string): string {
  const directory = join(dataDir, PREFIX + now.replaceAll(":", "-"));
  mkdirSync(directory, { recursive: true });
  const files = storageFiles(dataDir);
  // The log goes first. If it stayed behind alone, SQLite would read it into the next database.
  const moved = parts.flatMap((name) => [`${files[name]}-shm`, logOf(files[name]), files[name]]);
  for (const file of moved) if (existsSync(file)) renameSync(file, join(directory, basename(file)));
  for (const folder of [directory, dataDir]) syncDirectory(folder);
  return directory;
}

/** What was set aside so far. This reads the disk, so call it rarely. */
export function setAsideIn(dataDir: string): SetAside {
  // A person may have packed one of the directories into a file beside it.
  const directories = readdirSync(dataDir, { withFileTypes: true })
    .filter((entry) => entry.name.startsWith(PREFIX) && entry.isDirectory())
    .map(({ name }) => name)
    .sort();
  const files = directories.flatMap((name) =>
    readdirSync(join(dataDir, name)).map((file) => join(dataDir, name, file)),
  );
  // A person may remove files while this runs.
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
