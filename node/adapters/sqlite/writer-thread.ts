import { type MessagePort, workerData } from "node:worker_threads";
import { DatabaseError } from "../../core/ports/database.ts";
import { TreeReader } from "../../core/storage/merkle/tree.ts";
import type { StorageLimits } from "../../core/storage/writer/apply.ts";
import { GroupCommit } from "../../core/storage/writer/group-commit.ts";
import { replayCommitLog } from "../../migrations/commit-log.ts";
import { CryptoRandom, md5Digester, wallClock } from "../runtime.ts";
import { SHARED, storageFiles } from "./data-dir.ts";
import { SqliteDatabase } from "./database.ts";
import { PortPipe, reportBeyondRepair, serveThread, tryCheckpoint } from "./worker.ts";

/**
 * The only thread that writes. It just relays messages; core/storage forms the batches and acknowledges them.
 */
interface WriterThreadData {
  readonly dataDir: string;
  readonly cacheBytes: number;
  readonly maxFileBytes: number | undefined;
  readonly limits: StorageLimits;
  /** See SHARED in data-dir.ts. */
  readonly shared: Int32Array;
  readonly port: MessagePort;
}

/** A reader that is processing a message holds the WAL for about a millisecond. */
const RESTART_WAIT_MS = 20;

const { dataDir, cacheBytes, maxFileBytes, limits, shared, port } = workerData as WriterThreadData;

/**
 * Returns 0 if the tree is unreadable. That must not prevent the start, because the running node schedules the salvage.
 */
function countRowsInTree(data: SqliteDatabase): number {
  try {
    return new TreeReader(data.tree).rowCount();
  } catch (error) {
    if (error instanceof DatabaseError) return 0;
    throw error;
  }
}

serveThread(() => {
  const files = storageFiles(dataDir);
  const options = { role: "write", cacheBytes, maxFileBytes, onBeyondRepair: reportBeyondRepair } as const;
  replayCommitLog(dataDir, options, limits);
  const data = new SqliteDatabase({ ...options, path: files.data });
  const hints = new SqliteDatabase({ ...options, path: files.hints, isShrinkable: true });
  const pipe = new PortPipe(port, commitAll);
  const engine = new GroupCommit({
    data,
    hints,
    pipe,
    limits,
    hash: md5Digester,
    random: new CryptoRandom(),
    clock: wallClock,
  });

  const restartData = (): void => tryCheckpoint(files.data, () => data.restartWal(RESTART_WAIT_MS));
  const restartHints = (): void => tryCheckpoint(files.hints, () => hints.restartWal(RESTART_WAIT_MS));

  function commitAll(): void {
    while (engine.apply()) {
      engine.commit();
      if (Atomics.exchange(shared, SHARED.restartData, 0) === 1) restartData();
      if (Atomics.exchange(shared, SHARED.restartHints, 0) === 1) restartHints();
      pipe.drain();
    }
  }

  return {
    info: {
      rows: { data: countRowsInTree(data) || data.count(), ...hints.storedHintCounts() },
      hintBytes: hints.usedBytes(),
      opened: engine.opened,
    },
    close: () => {
      // Closing would checkpoint too, but SQLite would discard any error.
      restartData();
      restartHints();
      data.close();
      hints.close();
    },
  };
});
