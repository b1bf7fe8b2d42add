import { type MessagePort, workerData } from "node:worker_threads";
import { ReplicaReader } from "../../core/storage/reader/reader.ts";
import { md5Digester } from "../runtime.ts";
import { storageFiles } from "./data-dir.ts";
import { SqliteDatabase } from "./database.ts";
import { PortPipe, reportBeyondRepair, serveThread } from "./worker.ts";

/** A thread that reads committed rows on its own connections, so that gets never wait for an fsync. */
interface ReaderThreadData {
  readonly dataDir: string;
  readonly cacheBytes: number;
  readonly port: MessagePort;
}

const { dataDir, cacheBytes, port } = workerData as ReaderThreadData;

serveThread(() => {
  const files = storageFiles(dataDir);
  const options = { role: "read", cacheBytes, onBeyondRepair: reportBeyondRepair } as const;
  const data = new SqliteDatabase({ ...options, path: files.data });
  const hints = new SqliteDatabase({ ...options, path: files.hints });
  const clock = { monotonicMs: () => performance.now() };
  new ReplicaReader({ data, hints, pipe: new PortPipe(port), hash: md5Digester, clock });
  return {
    info: {},
    close: () => {
      data.close();
      hints.close();
    },
  };
});
