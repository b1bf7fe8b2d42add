import { execFile } from "node:child_process";
import { randomBytes } from "node:crypto";
import { rmSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { createClient } from "redis";
import { localNode, localSecretFile } from "../../cli/local/layout.ts";
import { AdminClient } from "../../client/admin.ts";
import { DynamoClient } from "../../client/client.ts";
import type { AdminStatus } from "../../common/api/admin.ts";
import { BENCH_PORT_OFFSET } from "../cluster.ts";

/** The bulk operations, each performed on a local cluster as a user would. */

export interface Operation {
  readonly title: string;
  /** Not measured. */
  readonly prepare?: () => Promise<unknown>;
  /** Resolves to the number of keys that it has processed. */
  readonly run: () => Promise<number>;
}

export interface BulkCluster {
  /** Holds the cluster's files in `nodes`, and receives the export and the backup. */
  readonly directory: string;
  readonly checkout: string;
  readonly keys: number;
  readonly interrupted: AbortSignal;
}

/** Redis database 0, so that FLUSHDB can delete the same keys that the other operations copy. */
const BUCKET = "redis.0";
const VALUE_BYTES = 1_024;
const FILL_CONNECTIONS = 64;
const IDLE_MS = 5_000;
const POLL_INTERVAL_MS = 250;
const MAX_WAIT_MS = 3_600_000;

/** Rounds start at once, with a grace period of 4 s. The defaults would add minutes of waiting. */
const QUICK_GC = {
  DYNAMOKV_TOMBSTONE_GC_INTERVAL_MS: "1000",
  DYNAMOKV_TOMBSTONE_GC_GRACE_MS: "4000",
  DYNAMOKV_MAX_REQUEST_TIMEOUT_MS: "2000",
};

/** Stores the keys that the operations work on. */
export function fill({ keys, interrupted }: BulkCluster): Promise<void> {
  return withClient(async (client) => {
    let written = 0;
    const write = async (): Promise<void> => {
      while (written < keys)
        await client.putBlind(BUCKET, `key-${written++}`, randomBytes(VALUE_BYTES), {
          timeoutMs: 30_000,
          signal: interrupted,
        });
    };
    await Promise.all(Array.from({ length: FILL_CONNECTIONS }, write));
  });
}

/** In the order in which they must run. Nodes 1 and 2 are up during every `run`. */
export function bulkOperations(cluster: BulkCluster): Operation[] {
  const { directory, keys, interrupted } = cluster;
  const nodes = join(directory, "nodes");
  const backups = join(directory, "backups");
  const cli = (...args: string[]) => runCli(cluster, args);
  const local = (...args: string[]) => cli("local", ...args, "--dir", nodes);
  const restart = async (settings = {}): Promise<void> => {
    await local("down");
    await runCli(cluster, ["local", "up", "--dir", nodes], settings);
  };
  const storedKeys = async (index: number): Promise<number> => (await statusOf(index)).storage.keys;
  const until = async (isDone: () => Promise<boolean>): Promise<void> => {
    const deadlineMs = performance.now() + MAX_WAIT_MS;
    while (!(await isDone())) {
      if (performance.now() > deadlineMs) throw new Error("the operation did not finish within an hour");
      await sleep(POLL_INTERVAL_MS, undefined, { signal: interrupted });
    }
  };
  /** For work on all buckets. The keys that clients add meanwhile are not counted. */
  const onAllKeys = (work: () => Promise<unknown>) => async (): Promise<number> => {
    const count = await storedKeys(1);
    await work();
    return count;
  };
  const onBucket = (work: () => Promise<unknown>) => () => work().then(() => keys);

  return [
    { title: "None", run: () => sleep(IDLE_MS, 0) },
    { title: "Scan with values", run: () => scan(interrupted) },
    { title: "Export", run: onAllKeys(() => cli("export", join(directory, "export"))) },
    { title: "Backup", run: onAllKeys(() => cli("backup", "create", "--to", backups)) },
    { title: "FLUSHDB", run: onBucket(flush) },
    {
      title: "Tombstone collection",
      prepare: () => restart(QUICK_GC),
      run: onBucket(() => until(async () => (await countPurged()) >= keys)),
    },
    {
      title: "Restore",
      prepare: restart,
      run: onBucket(() => cli("restore", "--from", backups, "--bucket", BUCKET)),
    },
    {
      title: "Refill of an empty node",
      prepare: async () => {
        await local("stop", "node-3");
        rmSync(localNode(nodes, 3, BENCH_PORT_OFFSET).dataDir, { recursive: true });
      },
      run: onAllKeys(async () => {
        await local("start", "node-3");
        await until(async () => {
          const { recovery, storage } = await statusOf(3);
          return !recovery.recovering && storage.keys >= keys;
        });
      }),
    },
    { title: "Join of a fourth node", run: () => local("up", "--nodes", "4").then(() => storedKeys(4)) },
  ];
}

const addressesOf = (index: number) => localNode("", index, BENCH_PORT_OFFSET);

function runCli({ directory, checkout, interrupted }: BulkCluster, args: string[], settings = {}) {
  const urls = (port: "client" | "admin"): string =>
    [1, 2, 3].map((index) => `http://${addressesOf(index)[port]}`).join();
  const env = {
    ...process.env,
    ...settings,
    DYNAMOKV_ENDPOINTS: urls("client"),
    DYNAMOKV_ADMIN_ENDPOINTS: urls("admin"),
    DYNAMOKV_CLUSTER_SECRET_FILE: localSecretFile(join(directory, "nodes")),
  };
  const main = join(checkout, "dist/cli/main.js");
  return promisify(execFile)(process.execPath, [main, ...args], { env, signal: interrupted });
}

async function statusOf(index: number): Promise<AdminStatus> {
  const admin = new AdminClient({ endpoint: `http://${addressesOf(index).admin}`, timeoutMs: 10_000 });
  return admin.status().finally(() => admin.close());
}

async function countPurged(): Promise<number> {
  const metrics = await (await fetch(`http://${addressesOf(1).admin}/metrics`)).text();
  return Number(/^dynamokv_tombstone_gc_rows_total\{result="purged"\} (\d+)/m.exec(metrics)?.[1] ?? 0);
}

async function withClient<T>(work: (client: DynamoClient) => Promise<T>): Promise<T> {
  const client = new DynamoClient({ endpoints: [1, 2, 3].map((i) => `http://${addressesOf(i).client}`) });
  return work(client).finally(() => client.close());
}

function scan(signal: AbortSignal): Promise<number> {
  return withClient(async (client) => {
    let count = 0;
    let after: string | undefined;
    do {
      const page = await client.scan({ after, limit: 1_000, signal });
      count += page.items.length;
      after = page.next;
    } while (after !== undefined);
    return count;
  });
}

async function flush(): Promise<void> {
  const redis = await createClient({ url: `redis://${addressesOf(1).redis}` }).connect();
  await redis.flushDb().finally(() => redis.destroy());
}
