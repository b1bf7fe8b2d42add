import { workerData } from "node:worker_threads";
import { takeBackup } from "../../cli/backup/backup.ts";
import { ringOfOneCluster } from "../../cli/ring.ts";
import { AdminClient } from "../../client/admin.ts";
import { DynamoClient } from "../../client/client.ts";
import { BackupGate } from "./backup-gate.ts";

/** A thread that takes one backup after the other. It drops the files, as if they went to another machine. */
export interface EndlessBackups {
  readonly baseUrls: readonly string[];
  readonly adminUrls: readonly string[];
  /** The memory of a BackupGate. */
  readonly gate: SharedArrayBuffer;
  /** Counts the keys that were copied. */
  readonly copied: Int32Array;
}

const { baseUrls, adminUrls, gate: memory, copied } = workerData as EndlessBackups;
const gate = new BackupGate(memory);
const client = new DynamoClient({ endpoints: baseUrls, retries: 0 });
const admin = new AdminClient({ endpoint: adminUrls[0]!, timeoutMs: 5_000 });
const ring = await ringOfOneCluster(client, [admin]);
const nothing = (): Promise<undefined> => Promise.resolve(undefined);
const place = {
  write: nothing,
  read: nothing,
  remove: nothing,
  list: () => Promise.resolve([]),
  close: () => undefined,
};
for (;;) {
  let before = 0;
  const onPage = ({ keys }: { keys: number }): void => {
    Atomics.add(copied, 0, keys - before);
    before = keys;
    gate.pass();
  };
  await takeBackup({ client, look: () => admin.cluster(), ring, place, encryptTo: [], onPage });
}
