import "./harness/default-timeouts.ts";
import { statSync } from "node:fs";
import path from "node:path";
import { expect } from "chai";
import { DynamoClient } from "../../client/client.ts";
import type { AdminQuotas, AdminRing } from "../../common/api/admin.ts";
import type { AdminPartitions } from "../../common/api/replicas.ts";
import { eventually } from "../support/until.ts";
import { buildDatabase, BULK_BUCKET, bulkKeys, installDatabase } from "./harness/bulk-data.ts";
import { FaultCluster } from "../support/real/fault-cluster.ts";
import type { FaultNode } from "../support/real/fault-node.ts";
import { countDiskReads, deleteDatabases, slowDownReads } from "../support/real/node-disks.ts";

/**
 * Bulk work on nodes whose data does not fit in memory: a read that misses the page cache takes 1 ms, as on a
 * cloud volume, and the cache holds a quarter of data.db. A few partitions are filled as densely as in a cluster
 * of 10 million keys. A client sends 50 requests a second without retries, and none may fail.
 *
 * Each test prints its disk reads per key, on all nodes involved and including the client's, and its rate.
 */
const CLUSTER_KEYS = 10_000_000;
const PARTITIONS = [0, 65, 130, 195];
const VALUE_BYTES = 100;
const REQUEST_INTERVAL_MS = 20;
/**
 * Reading by position would cost at least 0.75. The bound leaves room for the client's reads, of which a slower machine
 * has more per key.
 */
const MAX_READS_PER_KEY = 0.5;
/** More writes than the smallest hint limit allows for. */
const MISSED_WRITES = 20_000;
const LONG_WAIT = { timeoutMs: 1_200_000 };

describe("cluster: data that is larger than memory: N=3 on three and four nodes", function () {
  this.timeout(1_500_000);
  const cluster = new FaultCluster({ members: 3, unjoined: 1 });
  const members = cluster.nodes.slice(0, 3);
  const [first, , third, fourth] = cluster.nodes as [FaultNode, FaultNode, FaultNode, FaultNode];
  const source = path.join(cluster.directory, "source.db");
  let keys: string[];

  before(async () => {
    keys = [...bulkKeys(CLUSTER_KEYS, PARTITIONS)];
    buildDatabase(source, keys, VALUE_BYTES);
    await cluster.bootstrap({ DYNAMOKV_MAX_HINT_BYTES: String(2 ** 20) });
    await stop(cluster.nodes);
    for (const node of members) installDatabase(source, node);
    setReadDelay(1);
  });
  after(() => cluster.remove());

  const stop = (nodes: readonly FaultNode[]) => Promise.all(nodes.map((node) => node.terminate("SIGTERM")));
  const setReadDelay = (readMs: number): void =>
    cluster.nodes.forEach((node) => slowDownReads(node, { readMs, cacheBytes: statSync(source).size / 4 }));
  const diskReads = (nodes: readonly FaultNode[]): number =>
    nodes.reduce((sum, node) => sum + countDiskReads(node), 0);
  const randomKey = (): string => keys[Math.floor(Math.random() * keys.length)]!;
  const connect = (nodes: readonly FaultNode[]): DynamoClient =>
    new DynamoClient({ endpoints: nodes.map((node) => `http://${node.client}`), retries: 0 });
  const storedKeys = async (node: FaultNode): Promise<number> => (await cluster.status(node)).storage.keys;

  /** Runs `work` while a client reads and replaces values through the first two nodes. Returns its requests. */
  async function underLoad(work: () => Promise<unknown>): Promise<number> {
    const client = connect(members.slice(0, 2));
    const requests: Promise<unknown>[] = [];
    const errors: string[] = [];
    const timer = setInterval(() => {
      const request = client.get(BULK_BUCKET, randomKey()).then((read) => client.put(read, "changed"));
      requests.push(request.catch((error: unknown) => errors.push(String(error))));
    }, 2 * REQUEST_INTERVAL_MS);
    try {
      await work();
    } finally {
      clearInterval(timer);
      await Promise.all(requests);
      client.close();
    }
    expect(errors).to.deep.equal([]);
    return 2 * requests.length;
  }

  /** Returns the disk reads per key. `work` resolves to the number of keys that it has processed. */
  async function measure(work: () => Promise<number>, nodes = cluster.nodes): Promise<number> {
    const [readsBefore, startMs] = [diskReads(nodes), performance.now()];
    let count = 0;
    const requests = await underLoad(async () => (count = await work()));
    const seconds = (performance.now() - startMs) / 1_000;
    const readsPerKey = (diskReads(nodes) - readsBefore) / count;
    console.log(
      `      ${count} keys in ${seconds.toFixed(1)} s: ${Math.round(count / seconds)} keys/s, ` +
        `${readsPerKey.toFixed(3)} reads per key; ${requests} requests`,
    );
    return readsPerKey;
  }

  const untilInSync = (nodes: readonly FaultNode[]) =>
    eventually(
      "the owners of each partition have the same root, and no other node has its keys",
      async () => {
        const lists = await Promise.all(
          nodes.map((node) => cluster.admin<AdminPartitions>(node, "partitions")),
        );
        const all = lists.flatMap(({ partitions }) => partitions);
        if (all.some(({ role }) => role === "misplaced")) return false;
        return PARTITIONS.every(
          (each) =>
            new Set(all.flatMap(({ partition, root }) => (partition === each ? [root] : []))).size === 1,
        );
      },
      LONG_WAIT,
    );

  async function changeRing(type: "join" | "leave"): Promise<void> {
    await cluster.command(["ring", type, cluster.idOf(fourth), "--yes"]);
    await eventually(
      "the ring has settled",
      async () => (await cluster.admin<AdminRing>(first, "ring")).change === null,
      LONG_WAIT,
    );
  }

  it("starts without reading an index", async () => {
    await cluster.startAll();
    console.log(`      ${countDiskReads(first)} reads for ${keys.length} keys`);
    expect(await storedKeys(first)).to.equal(keys.length);
    // The index has about 150 keys per page.
    expect(countDiskReads(first)).to.be.below(keys.length / 1_000);
  });

  it("counts a bucket for its quota in file order", async () => {
    const readsPerKey = await measure(async () => {
      await cluster.command(["bucket", "set", BULK_BUCKET, "--quota-keys", String(CLUSTER_KEYS)]);
      await eventually(
        "the usage is complete",
        async () => (await cluster.admin<AdminQuotas>(first, "quotas")).buckets[0]?.keys === keys.length,
        LONG_WAIT,
      );
      return members.length * keys.length;
    });
    await cluster.command(["bucket", "set", BULK_BUCKET, "--quota-keys", "none"]);
    expect(readsPerKey).to.be.below(MAX_READS_PER_KEY);
  });

  it("scrubs in file order", async () => {
    const { env } = third;
    const scrubbed = async (): Promise<number> => {
      const metrics = await (await fetch(`http://${third.admin}/metrics`)).text();
      return Number(/^dynamokv_anti_entropy_scrub_rows_total (\d+)/m.exec(metrics)![1]);
    };
    await stop([third]);
    third.env = { ...env, DYNAMOKV_SCRUB_INTERVAL_MS: "1000" };
    await third.start();
    third.env = env;
    const readsPerKey = await measure(async () => {
      await eventually("a pass is complete", async () => (await scrubbed()) >= keys.length, LONG_WAIT);
      return scrubbed();
    }, [third]);
    await stop([third]);
    await third.start();
    expect(readsPerKey).to.be.below(MAX_READS_PER_KEY);
  });

  it("repairs a node whose hints overflowed", async () => {
    await stop([third]);
    setReadDelay(0);
    const client = connect([first]);
    const missed = Array.from({ length: MISSED_WRITES }, randomKey);
    const writeMissed = async (): Promise<void> => {
      for (let key; (key = missed.pop()) !== undefined;)
        await client.put(await client.get(BULK_BUCKET, key), "missed");
    };
    await Promise.all(Array.from({ length: 32 }, writeMissed));
    client.close();
    setReadDelay(1);
    const { hints } = await cluster.status(first);
    expect(hints.bytes).to.be.above(hints.maxBytes);
    await measure(async () => {
      await third.start();
      await untilInSync(members);
      return keys.length;
    });
  });

  it("refills an emptied node in file order", async () => {
    await third.terminate("SIGKILL");
    deleteDatabases(third);
    const readsPerKey = await measure(async () => {
      await third.start();
      await eventually(
        "it has recovered",
        async () => (await cluster.status(third)).state === "serving",
        LONG_WAIT,
      );
      return storedKeys(third);
    });
    expect(await storedKeys(third)).to.equal(keys.length);
    await untilInSync(members);
    expect(readsPerKey).to.be.below(MAX_READS_PER_KEY);
  });

  it("joins a node, and deletes the moved keys from their old owners, in file order", async () => {
    const readsPerKey = await measure(async () => {
      await changeRing("join");
      await untilInSync(cluster.nodes);
      return storedKeys(fourth);
    });
    expect(await storedKeys(fourth)).to.be.above(keys.length / 3);
    expect(readsPerKey).to.be.below(MAX_READS_PER_KEY);
  });

  it("lets a node leave", async () => {
    const moved = await storedKeys(fourth);
    await measure(async () => {
      await changeRing("leave");
      await eventually("it holds no keys", async () => (await storedKeys(fourth)) === 0, LONG_WAIT);
      return moved;
    });
    await untilInSync(members);
    for (const node of members) expect(await storedKeys(node)).to.equal(keys.length);
  });
});
