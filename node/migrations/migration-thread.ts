import { workerData } from "node:worker_threads";
import { serveThread } from "../adapters/sqlite/worker.ts";
import type { DatabaseName } from "../core/ports/database.ts";
import { migrateDatabase } from "./migrate-database.ts";

/** One statement of a migration can take minutes, during which the main thread must answer the node's probes. */
interface MigrationThreadData {
  readonly path: string;
  readonly name: DatabaseName;
  /** One shared number: the percentage that is done. */
  readonly percent: Int32Array;
}

const { path, name, percent } = workerData as MigrationThreadData;

serveThread(() => {
  migrateDatabase(path, name, (share) => Atomics.store(percent, 0, Math.floor(100 * share)));
  return { info: {}, close: () => undefined };
});
