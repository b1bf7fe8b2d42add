import { readdirSync, rmSync } from "node:fs";
import { extname, join } from "node:path";
import type { Log } from "../../common/log.ts";
import { storageFiles, StorageLock } from "../adapters/sqlite/data-dir.ts";
import { SCHEMA_VERSION } from "../adapters/sqlite/schema.ts";
import { startThread } from "../adapters/sqlite/worker.ts";
import type { DatabaseName } from "../core/ports/database.ts";

export interface RunningMigration {
  /** Rejects with DatabaseError. The next start then continues from the last commit. */
  readonly done: Promise<void>;
  /** Such as "migrating data.db to schema 7: 42%". */
  progress(): string;
}

const PROGRESS_INTERVAL_MS = 5_000;

/** Migrates a closed database in a thread of its own, under the directory's lock, and logs its progress. */
export function startMigration(dataDir: string, name: DatabaseName, log: Log): RunningMigration {
  const files = storageFiles(dataDir);
  const percent = new Int32Array(new SharedArrayBuffer(Int32Array.BYTES_PER_ELEMENT));
  const progress = (): string =>
    `migrating ${name}.db to schema ${SCHEMA_VERSION}: ${Atomics.load(percent, 0)}%`;
  const report = (): void => log({ level: "info", event: "migration_progress", message: progress() });
  const run = async (): Promise<void> => {
    const startMs = performance.now();
    const lock = new StorageLock(files.lock);
    const timer = setInterval(report, PROGRESS_INTERVAL_MS);
    try {
      report();
      // A node with a full volume needs this space for the WAL. The ballast is recreated when there is room.
      rmSync(files.ballast, { force: true });
      // An earlier version's unfinished salvage has no use any more. If the file is corrupt, this version salvages it anew.
      for (const file of readdirSync(dataDir))
        if (/^\w+\.db\.salvag(?:e-v|ing)/.test(file) && file.startsWith(name)) rmSync(join(dataDir, file));
      // The thread has closed the file by the time it is ready, so its later failure would not matter.
      const thread = await startThread({
        name: "migration",
        script: new URL(`migration-thread${extname(import.meta.url)}`, import.meta.url),
        data: { path: files[name], name, percent },
        onFatal: () => undefined,
        onBeyondRepair: () => undefined,
      });
      await thread.close();
    } finally {
      clearInterval(timer);
      lock.release();
    }
    const durationMs = Math.round(performance.now() - startMs);
    const message = `migrated ${name}.db to schema ${SCHEMA_VERSION} in ${durationMs} ms`;
    log({ level: "info", event: "database_migrated", message, durationMs });
  };
  return { done: run(), progress };
}
