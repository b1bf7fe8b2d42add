import { existsSync, mkdirSync, readdirSync, renameSync, truncateSync } from "node:fs";
import { readdir, stat } from "node:fs/promises";
import { basename, join } from "node:path";
import Sqlite from "better-sqlite3";
import { NODE_IDENTITY_FILE } from "../../../common/node-identity.ts";
import { DatabaseError, type VolumePart } from "../../core/ports/database.ts";
import { syncDirectory } from "../sync.ts";
import { FAILING_DISK_ADVICE, isCorruptionError, salvageRequestPath, toDatabaseFailure } from "./schema.ts";

/** The layout of a node's data directory, its lock, and the quarantine of unusable files. */
export interface StorageFiles {
  /** The node's ID. */
  readonly identity: string;
  /** The keys that this node owns. */
  readonly data: string;
  /** Hints for other owners. */
  readonly hints: string;
  /** The ring document, and this node's Paxos state for the next one. */
  readonly ring: string;
  /** A copy of ring.json, so that the ring survives even if every node loses that file (../volume.ts). */
  readonly ringCopy: string;
  /** The ACL. Does not exist until one is configured. */
  readonly access: string;
  /** The latest commits that each node is known to have acknowledged. */
  readonly ackLog: string;
  /** Locked by the process that uses the directory. */
  readonly lock: string;
  /** Reserved space, so that SQLite can still checkpoint on a full disk. */
  readonly ballast: string;
}

export function storageFiles(dataDir: string): StorageFiles {
  return {
    identity: join(dataDir, NODE_IDENTITY_FILE),
    data: join(dataDir, "data.db"),
    hints: join(dataDir, "hints.db"),
    ring: join(dataDir, "ring.json"),
    ringCopy: join(dataDir, "ring-copy.json"),
    access: join(dataDir, "access.json"),
    ackLog: join(dataDir, "ack-log.json"),
    lock: join(dataDir, "lock.db"),
    ballast: join(dataDir, "ballast"),
  };
}

export function walPath(database: string): string {
  return `${database}-wal`;
}

/** The files of a database's salvage: the request for it, and the new database during and after it. */
export function salvageFiles(database: string): Record<"request" | "partial" | "complete", string> {
  return {
    request: salvageRequestPath(database),
    partial: `${database}.salvaging`,
    complete: `${database}.salvaged`,
  };
}

/** Indexes into the Int32Array that the storage threads share. */
export const SHARED = {
  /** Set to 1 to ask the writer to restart the WAL of data.db. */
  restartData: 0,
  /** The same for hints.db. */
  restartHints: 1,
  /** Number of reusable free pages in data.db. */
  freePages: 2,
  /** Set to 1 to ask the checkpoint thread to truncate both WALs. */
  truncateLogs: 3,
  words: 4,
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
  // A journal file could not be created on a full volume.
  const lock = "PRAGMA journal_mode = MEMORY; BEGIN EXCLUSIVE";
  try {
    connection.exec(lock);
  } catch (error) {
    if (!isCorruptionError(error)) throw error;
    truncateSync(path);
    connection.exec(lock);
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
 * Quarantined data: files that are corrupt (node/adapters/volume.ts) or stale (node/core/ring/ring.ts and
 * node/core/repair/recovery/stale-data.ts). They are moved to a subdirectory of the data directory, where an
 * administrator can still inspect them. The node never deletes them.
 */
export interface QuarantinedData {
  readonly directories: readonly string[];
  readonly bytes: number;
}

export const QUARANTINE_ACTION =
  "the node no longer uses the quarantined files; they may hold writes that no other node has, so see " +
  '"data_quarantined" in the troubleshooting guide before you delete them';

/** "stale": the files may contain deleted keys. "corrupt": they cannot be repaired in place. */
export type QuarantineReason = "stale" | "corrupt";

const QUARANTINE_PREFIX = "quarantine-";

const CORRUPT_SUFFIX = "-corrupt";
const MIN_CORRUPT_INTERVAL_MS = 3_600_000;

/**
 * Moves the given files to a new quarantine directory and returns its path. The databases must be closed.
 * Throws file system errors, and throws instead of quarantining the same file as corrupt twice in an hour,
 * because a failing disk would otherwise fill up with copies.
 *
 * A crash midway leaves some files in place for the next call to move. That can leave a database without its
 * WAL, but never a WAL without its database. The ring moves first, because after a crash only the stale databases could
 * reveal that the ring is stale too.
 */
export function quarantineFiles(
  dataDir: string,
  fileKinds: readonly VolumePart[],
  reason: QuarantineReason,
  nowMs: number,
): string {
  const files = storageFiles(dataDir);
  if (reason === "corrupt") for (const kind of fileKinds) rejectIfRecurring(dataDir, files[kind], nowMs);
  const directory = join(dataDir, quarantineName(nowMs) + (reason === "corrupt" ? CORRUPT_SUFFIX : ""));
  mkdirSync(directory, { recursive: true });
  // Move the WAL first. If it were left behind alone, SQLite would replay it into the next database.
  const paths = (["ring", "data", "hints"] as const)
    .filter((name) => fileKinds.includes(name))
    .flatMap((name) => [`${files[name]}-shm`, walPath(files[name]), files[name]]);
  for (const file of paths) if (existsSync(file)) renameSync(file, join(directory, basename(file)));
  for (const path of [directory, dataDir]) syncDirectory(path);
  return directory;
}

/** The names sort by time. */
export function quarantineName(timeMs: number): string {
  return QUARANTINE_PREFIX + new Date(timeMs).toISOString().replaceAll(":", "-");
}

/** Throws if the file was quarantined as corrupt within the last hour. */
export function rejectIfRecurring(dataDir: string, file: string, nowMs: number): void {
  const earlier = readdirSync(dataDir).find(
    (name) =>
      name.endsWith(CORRUPT_SUFFIX) &&
      name > quarantineName(nowMs - MIN_CORRUPT_INTERVAL_MS) &&
      existsSync(join(dataDir, name, basename(file))),
  );
  if (earlier === undefined) return;
  throw new Error(
    `${file} is corrupt for the second time within an hour, so the disk is probably failing. To try ` +
      `this disk again, move ${join(dataDir, earlier)} away. Otherwise ${FAILING_DISK_ADVICE}`,
  );
}

/** Lists the quarantine directories and their total size. Rejects with a file system error. */
export async function listQuarantinedData(dataDir: string): Promise<QuarantinedData> {
  // An administrator may have archived a directory into a file with the same prefix.
  const directories = (await readdir(dataDir, { withFileTypes: true }))
    .filter((entry) => entry.name.startsWith(QUARANTINE_PREFIX) && entry.isDirectory())
    .map(({ name }) => name)
    .sort();
  let bytes = 0;
  for (const name of directories)
    for (const file of await readdir(join(dataDir, name)))
      bytes += (await stat(join(dataDir, name, file))).size;
  return { directories, bytes };
}
