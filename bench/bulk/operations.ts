import { rmSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { localEnvironment, localNode, type LocalNode } from "../../cli/local/layout.ts";
import { AdminClient } from "../../client/admin.ts";
import { DynamoClient } from "../../client/client.ts";
import { BENCH_PORT_OFFSET } from "../cluster.ts";
import { runProgram, STORED_KEYS } from "../generator.ts";
import { preload } from "../preload.ts";
import { REDIS_HASHES, RedisServer } from "./redis.ts";

/** The bulk operations, each performed on a local cluster as a user would. */

export interface Operation {
  readonly title: string;
  readonly hasClients: boolean;
  /** Whose disk space is reported afterwards. */
  readonly directory: string;
  /** Not measured. */
  readonly prepare?: () => Promise<unknown>;
  /** Resolves to the number of keys that it has copied. Rejects if any is missing. */
  readonly run: () => Promise<number>;
  /** Called even if the others have failed. */
  readonly cleanUp?: () => Promise<void>;
}

export interface BulkCluster {
  /** Holds the cluster's files in `nodes`, and receives the backup. */
  readonly directory: string;
  readonly checkout: string;
  readonly keys: number;
  readonly interrupted: AbortSignal;
}

/** Of the default kind, which keeps siblings. */
export const BUCKET = "bench";
const REPLICAS = 3;
const IDLE_MS = 30_000;
const POLL_INTERVAL_MS = 500;
const PROGRESS_INTERVAL_MS = 30_000;
const MAX_STALL_MS = 600_000;

/**
 * Stores the keys that the operations work on. A restore would take longer, and would write them in the order
 * of the ring, which clients do not.
 */
export async function fill(cluster: BulkCluster): Promise<void> {
  await local(cluster, "down");
  const dataDirs = firstNodes(cluster, 3).map(({ dataDir }) => dataDir);
  await preload(dataDirs, { keys: cluster.keys, bucket: BUCKET }, cluster.interrupted);
  await local(cluster, "up");
}

/** In the order in which they must run. Nodes 1 and 2 are up during every `run`, and clients must add no keys. */
export function bulkOperations(cluster: BulkCluster): Operation[] {
  const { keys, interrupted } = cluster;
  const backups = join(cluster.directory, "backups");
  const nodes = firstNodes(cluster, 4);
  const [third, fourth] = [nodes[2]!, nodes[3]!];
  const redis = new RedisServer(interrupted);
  const recreate = async (): Promise<void> => {
    await local(cluster, "wipe");
    await local(cluster, "up", "--nodes", "3", "--port-offset", String(BENCH_PORT_OFFSET));
  };
  const importRedis = async (outcome: "stored" | "same"): Promise<number> => {
    const counts = JSON.parse(await cli(cluster, "import", redis.url)) as Record<typeof outcome, number>;
    return assertCount(counts[outcome], REDIS_HASHES);
  };

  return [
    { title: "None", hasClients: true, directory: third.dataDir, run: () => sleep(IDLE_MS, 0) },
    {
      title: "Backup to a directory",
      hasClients: true,
      directory: backups,
      run: async () => {
        const backup = JSON.parse(await cli(cluster, "backup", "create", "--to", backups)) as {
          keys: number;
        };
        return assertCount(backup.keys, keys);
      },
    },
    {
      title: "Restart of a node",
      hasClients: true,
      directory: third.dataDir,
      run: async () => {
        await local(cluster, "stop", third.name);
        await local(cluster, "start", third.name);
        assertCount(await countOwnedKeys([third]), keys);
        // Only with the node's own replica do all three owners respond.
        const client = new DynamoClient({ endpoints: [`http://${third.client}`] });
        await client
          .get(BUCKET, `${STORED_KEYS.prefix}-1`, { r: REPLICAS, pr: REPLICAS })
          .finally(() => client.close());
        return 0;
      },
    },
    {
      title: "Refill of an empty node",
      hasClients: true,
      directory: third.dataDir,
      prepare: async () => {
        await local(cluster, "stop", third.name);
        rmSync(third.dataDir, { recursive: true });
      },
      run: async () => {
        await local(cluster, "start", third.name);
        await untilFilled(third, keys, interrupted);
        return assertCount(await countOwnedKeys([third]), keys);
      },
    },
    {
      title: "Join of a fourth node",
      hasClients: true,
      directory: fourth.dataDir,
      run: async () => {
        await local(cluster, "up", "--nodes", "4");
        assertCount(await countOwnedKeys(nodes), REPLICAS * keys);
        return countOwnedKeys([fourth]);
      },
    },
    {
      title: "Restore into a new cluster",
      hasClients: false,
      directory: third.dataDir,
      prepare: recreate,
      run: async () => {
        const output = await cli(cluster, "restore", "--from", backups, "--unverified");
        assertCount((JSON.parse(output) as { stored: number }).stored, keys);
        for (const node of nodes.slice(0, 3)) await untilFilled(node, keys, interrupted);
        return keys;
      },
    },
    {
      title: "Import of small hashes from Redis",
      hasClients: false,
      directory: third.dataDir,
      prepare: () => recreate().then(() => redis.start()),
      run: () => importRedis("stored"),
      cleanUp: () => redis.stop(),
    },
    {
      title: "Repeated import from Redis",
      hasClients: false,
      directory: third.dataDir,
      prepare: () => redis.start(),
      run: () => importRedis("same"),
      cleanUp: () => redis.stop(),
    },
  ];
}

function assertCount(actual: number, expected: number): number {
  if (actual !== expected) throw new Error(`counted ${actual} keys instead of ${expected}`);
  return actual;
}

const firstNodes = ({ directory }: BulkCluster, length: number): LocalNode[] =>
  Array.from({ length }, (_, i) => localNode(join(directory, "nodes"), i + 1, BENCH_PORT_OFFSET));

/** Returns the command's JSON output. Its progress goes to the terminal. */
function cli(cluster: BulkCluster, ...args: string[]): Promise<string> {
  const variables = Object.entries(
    localEnvironment(join(cluster.directory, "nodes"), firstNodes(cluster, 3)),
  );
  const command = [process.execPath, join(cluster.checkout, "dist/cli/main.js"), "--output", "json", ...args];
  return runProgram("env", [...variables.map((each) => each.join("=")), ...command], cluster.interrupted);
}

const local = (cluster: BulkCluster, ...args: string[]): Promise<string> =>
  cli(cluster, "local", ...args, "--dir", join(cluster.directory, "nodes"));

function withAdmin<T>(node: LocalNode, call: (admin: AdminClient) => Promise<T>): Promise<T> {
  const admin = new AdminClient({ endpoint: `http://${node.admin}`, timeoutMs: 30_000 });
  return call(admin).finally(() => admin.close());
}

/** Leaves out the keys that a node has yet to drop after a join. */
async function countOwnedKeys(nodes: readonly LocalNode[]): Promise<number> {
  const lists = await Promise.all(nodes.map((node) => withAdmin(node, (admin) => admin.partitions())));
  const owned = lists.flatMap(({ partitions }) => partitions).filter(({ role }) => role === "owner");
  return owned.reduce((sum, { keys }) => sum + keys, 0);
}

/** Waits until the node has that many keys and counts toward read quorums, for as long as it makes progress. */
async function untilFilled(node: LocalNode, keys: number, signal: AbortSignal): Promise<void> {
  let [progress, progressMs, printedMs] = ["", performance.now(), performance.now()];
  for (;;) {
    const { storage, recovery } = await withAdmin(node, (admin) => admin.status());
    if (storage.keys >= keys && !recovery.recovering) return;
    const monotonicMs = performance.now();
    const line = `${node.name} has ${storage.keys} keys, and ${recovery.partitionsRemaining} partitions to recover`;
    if (line !== progress) [progress, progressMs] = [line, monotonicMs];
    if (monotonicMs - progressMs > MAX_STALL_MS) throw new Error(`no progress for ten minutes: ${line}`);
    if (monotonicMs - printedMs > PROGRESS_INTERVAL_MS) {
      console.error(line);
      printedMs = monotonicMs;
    }
    await sleep(POLL_INTERVAL_MS, undefined, { signal });
  }
}
