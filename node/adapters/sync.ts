import { closeSync, fsyncSync, openSync, writeSync } from "node:fs";
import { open } from "node:fs/promises";
import { getEnvironmentData, setEnvironmentData } from "node:worker_threads";

/**
 * Syncs in the data directory, and what happens if one fails.
 *
 * Invariant: a failed sync ends the process at once. Linux reports a failed writeback once and marks its pages clean, so
 * a later sync succeeds although they never reached the disk. The WAL may then have their only copy. The next start
 * drops those pages (sqlite/page-cache.ts), and SQLite repeats its whole checkpoint.
 */

const LOG_FIELDS = "dynamokv log fields";
const [STDOUT, STDERR] = [1, 2];

/** Sets the fields that name this process in the log line of a failed sync. Call it before any thread starts. */
export function setSyncLogFields(fields: Readonly<Record<string, string | number>>): void {
  setEnvironmentData(LOG_FIELDS, fields);
}

/**
 * Logs `sync_failed` and kills the process, from any thread. An orderly exit would close the databases, which
 * checkpoints and deletes their WALs. The line bypasses the log's buffer, because nothing may run in the meantime.
 */
export function abortAfterFailedSync(path: string, cause: unknown): never {
  const line = JSON.stringify({
    time: new Date(),
    level: "error",
    event: "sync_failed",
    message: `exiting because a sync of ${path} failed: ${cause instanceof Error ? cause.message : String(cause)}`,
    ...(getEnvironmentData(LOG_FIELDS) as object | undefined),
    action:
      "check the kernel log, and the free space of the storage behind the volume; then start the node again, " +
      "and keep its -wal files, which may have the only copy of acknowledged writes",
  });
  try {
    writeSync(STDOUT, `${line}\n`);
  } catch {
    writeSync(STDERR, `${line}\n`);
  } finally {
    process.kill(process.pid, "SIGKILL");
    // The first process of a container cannot kill itself. In a worker this ends only the thread, and the main thread
    // then exits. No WAL is lost that way either, because Linux also fails the next sync of every other descriptor.
    process.exit(1);
  }
}

/** Makes the names in a directory durable. Throws a file system error if it cannot be opened. */
export function syncDirectory(path: string): void {
  const directory = openSync(path, "r");
  try {
    fsyncSync(directory);
  } catch (error) {
    abortAfterFailedSync(path, error);
  }
  closeSync(directory);
}

/** Like `syncDirectory`, but does not block the thread. */
export async function syncDirectoryAsync(path: string): Promise<void> {
  const directory = await open(path, "r");
  await directory.sync().catch((error: unknown) => abortAfterFailedSync(path, error));
  await directory.close();
}
