import { workerData } from "node:worker_threads";
import Sqlite from "better-sqlite3";
import { Checkpointer } from "./checkpointer.ts";
import { SHARED, storageFiles } from "./data-dir.ts";
import { serveThread } from "./worker.ts";

/** The thread that keeps both write-ahead logs short. It also says how much of data.db is free. */
interface CheckpointThreadData {
  readonly dataDir: string;
  readonly minPages: number;
  /** Of data.db and hints.db. They stay open until all threads have ended. */
  readonly descriptors: { readonly data: number; readonly hints: number };
  /** See SHARED in data-dir.ts. */
  readonly shared: Int32Array;
}

const BUSY_LOOK_MS = 50;
/** Not 500 ms: in that time a fast disk wrote 37 MiB of log, before the first look at a burst. */
const IDLE_LOOK_MS = 100;

const { dataDir, minPages, descriptors, shared } = workerData as CheckpointThreadData;

serveThread(() => {
  const files = storageFiles(dataDir);
  const open = (file: "data" | "hints", word: number): Checkpointer =>
    new Checkpointer({
      path: files[file],
      descriptor: descriptors[file],
      minPages,
      askForRestart: () => void Atomics.store(shared, word, 1),
    });
  const data = open("data", SHARED.restartData);
  const hints = open("hints", SHARED.restartHints);
  Atomics.store(shared, SHARED.freePages, data.freePages());
  let timer = setTimeout(look, IDLE_LOOK_MS);

  function look(): void {
    const inUse = [data, hints].map(tryLook).includes(true);
    Atomics.store(shared, SHARED.freePages, data.freePages());
    timer = setTimeout(look, inUse ? BUSY_LOOK_MS : IDLE_LOOK_MS);
  }

  return {
    facts: {},
    close: () => {
      clearTimeout(timer);
      data.close();
      hints.close();
    },
  };
});

/** A failed checkpoint loses nothing: the log keeps its pages. Failed writes report a disk in trouble. */
function tryLook(checkpointer: Checkpointer): boolean {
  try {
    return checkpointer.look();
  } catch (error) {
    if (error instanceof Sqlite.SqliteError) return false;
    throw error;
  }
}
