import { type ChildProcess, spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { cpSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import Sqlite from "better-sqlite3";
import { expect } from "chai";
import { DynamoClient, DynamoError } from "../../client/client.ts";
import { eventually, until, WAIT_TIMEOUT_MS } from "../support/until.ts";
import { waitForConvergence } from "../support/real/convergence.ts";
import { FaultCluster } from "../support/real/fault-cluster.ts";
import type { FaultNode } from "../support/real/fault-node.ts";
import { deleteDatabases } from "../support/real/node-disks.ts";
import { between } from "../support/real/packet-filter.ts";

/**
 * examples/search-index.mjs follows a change feed while clients write and delete. After each fault, its index must
 * equal a scan. There are many more keys than writes per fault, so a later write rarely hides one that was missed.
 */
const ROOT = fileURLToPath(new URL("../..", import.meta.url));
const BUCKET = "regions";
const { "3166-2": REGIONS } = JSON.parse(
  readFileSync("/usr/share/iso-codes/json/iso_3166-2.json", "utf8"),
) as {
  "3166-2": { code: string; name: string }[];
};
/** The number of acknowledged writes to wait for before, during and after a fault. */
const ACKS_PER_STEP = 100;
const THINK_MS = 40;

describe("cluster: the example's search index follows a change feed, N=3 R=2 W=2", function () {
  this.timeout(300_000);
  const cluster = new FaultCluster({ members: 3, unjoined: 3 });
  const [first, second, third] = cluster.nodes as [FaultNode, FaultNode, FaultNode];
  const endpoints = cluster.nodes.map((node) => `http://${node.client}`);
  const client = new DynamoClient({ endpoints, timeoutMs: 30_000 });
  const inApp = (name: string): string => path.join(cluster.directory, "app", name);
  let consumer: ChildProcess;
  /** What the consumer has printed during this test. */
  let log = "";
  let index: Sqlite.Database;
  let writes = 0;
  let acks = 0;

  before(async () => {
    await cluster.bootstrap({ DYNAMOKV_ANTI_ENTROPY_INTERVAL_MS: "5000" });
    mkdirSync(inApp("node_modules/dynamokv"), { recursive: true });
    cpSync(path.join(ROOT, "client/package.json"), inApp("node_modules/dynamokv/package.json"));
    symlinkSync(path.join(ROOT, "dist"), inApp("node_modules/dynamokv/dist"));
    cpSync(path.join(ROOT, "examples/search-index.mjs"), inApp("search-index.mjs"));
    const lines = REGIONS.map((value) => `${JSON.stringify({ key: value.code, value })}\n`);
    writeFileSync(inApp("regions.jsonl"), lines.join(""));
    await cluster.command(["import", inApp("regions.jsonl"), "--into", BUCKET]);
    await setFeed("1h");
    startConsumer();
    index = await eventually(() => new Sqlite(inApp("index.db"), { fileMustExist: true }));
  });
  beforeEach(() => (log = ""));
  after(async () => {
    consumer?.kill("SIGKILL");
    index?.close();
    client.close();
    await cluster.remove();
  });

  it("while it reads the existing keys", async () => {
    await underLoad(untilProgress);
    expect(rebuilds()).to.deep.equal([]);
  });

  it("after it is killed", async () => {
    await underLoad(async () => {
      for (let i = 0; i < 3; i++) {
        await killConsumer();
        await untilAcks();
        startConsumer();
        await untilProgress();
      }
    });
    expect(rebuilds()).to.deep.equal([]);
  });

  it("after a rolling restart", async () => {
    await underLoad(async () => {
      for (const node of cluster.members) {
        await node.terminate("SIGTERM");
        await untilProgress();
        await node.start();
      }
    });
    expect(rebuilds()).to.deep.equal([]);
  });

  it("after a network partition, with each node in the minority in turn", async () => {
    await underLoad(async () => {
      for (const node of cluster.members) {
        const others = cluster.nodes.filter((other) => other !== node).map(({ host }) => host);
        await cluster.network.cut(between([node.host], others), "drop");
        await untilProgress();
        await cluster.network.heal();
        await untilAcks();
      }
    });
    expect(rebuilds()).to.deep.equal([]);
  });

  it("after a lost disk", async () => {
    await underLoad(async () => {
      // Only the lost disk and one other have logged the writes that the consumer has yet to read.
      await killConsumer();
      await second.terminate("SIGKILL");
      await untilAcks();
      await third.terminate("SIGKILL");
      deleteDatabases(third);
      await cluster.startAll();
      startConsumer();
      await untilProgress();
    });
    expect(rebuilds()).to.deep.equal([]);
  });

  it("after three nodes join", async () => {
    await underLoad(() => changeRing("join", cluster.nodes.slice(3), cluster.nodes));
    expect(rebuilds()).to.deep.equal([]);
  });

  it("after a scale-down from six nodes to three, by rebuilding", async () => {
    await underLoad(() => changeRing("leave", [first, second, third], cluster.nodes.slice(3)));
    expect(rebuilds()).to.have.length(1);
  });

  it("after a crash during a rebuild, with and without another expired cursor", async () => {
    for (const expiresAgain of [false, true]) {
      await killConsumer();
      await deleteUnnoticed();
      index.exec(`CREATE TRIGGER crash BEFORE UPDATE ON feed
        WHEN (SELECT sum(stale) > 0 AND sum(NOT stale) > 100 FROM region) BEGIN SELECT raise(FAIL, 'crash'); END`);
      startConsumer();
      await once(consumer, "close");
      expect(log).to.include("Error: crash");
      index.exec("DROP TRIGGER crash");
      if (expiresAgain) await deleteUnnoticed();
      startConsumer();
      await expectIndexEqualsScan();
    }
    expect(rebuilds()).to.have.length(3);
  });

  function startConsumer(): void {
    consumer = spawn(process.execPath, [inApp("search-index.mjs"), inApp("index.db"), "follow"], {
      env: { ...process.env, DYNAMOKV_ENDPOINTS: endpoints.join() },
      stdio: ["ignore", "ignore", "pipe"],
    });
    consumer.stderr!.on("data", (text: Buffer) => (log += text.toString()));
  }

  async function killConsumer(): Promise<void> {
    assertConsumerRuns();
    consumer.kill("SIGKILL");
    await once(consumer, "close");
  }

  function assertConsumerRuns(): void {
    expect(consumer.exitCode, `the consumer has exited:\n${log}`).to.equal(null);
  }

  function rebuilds(): string[] {
    return log.match(/^rebuilding.*/gm) ?? [];
  }

  async function setFeed(retention: string): Promise<void> {
    await cluster.command(["bucket", "set", BUCKET, "--changes", retention]);
    for (const node of cluster.members)
      await eventually(async () => {
        const { status } = await fetch(`http://${node.client}/v1/changes/${BUCKET}?start=now`);
        expect(status).to.equal(retention === "none" ? 409 : 200);
      });
  }

  /** Deletes indexed keys while the feed is off, first of all those that a rebuild has already seen. */
  async function deleteUnnoticed(): Promise<void> {
    await setFeed("none");
    const keys = index
      .prepare<[], string>("SELECT key FROM region ORDER BY stale, random() LIMIT 20")
      .pluck();
    for (const key of keys.all()) await client.delete(BUCKET, key, { w: 3 });
    await setFeed("1h");
  }

  async function changeRing(
    type: string,
    nodes: readonly FaultNode[],
    result: readonly FaultNode[],
  ): Promise<void> {
    await cluster.command(["ring", type, ...nodes.map(({ name }) => name), "--yes"]);
    cluster.setMembers(result.map((node) => cluster.idOf(node)));
  }

  /** Each node has a writer of its own, so both sides of a partition get writes, and some of them fail. */
  async function underLoad(fault: () => Promise<void>): Promise<void> {
    const done = new AbortController();
    const writers = endpoints.map(async (endpoint) => {
      const writer = new DynamoClient({ endpoints: [endpoint], retries: 0, timeoutMs: 2_000 });
      for (; !done.signal.aborted; await sleep(THINK_MS)) {
        const { code, name } = REGIONS[randomInt(REGIONS.length)]!;
        try {
          if (randomInt(3) === 0) await writer.delete(BUCKET, code);
          else await writer.put(BUCKET, code, { name: `${name} ${++writes}` });
          acks += 1;
        } catch (error) {
          if (!(error instanceof DynamoError && error.retriable)) throw error;
        }
      }
      writer.close();
    });
    try {
      await untilAcks();
      await fault();
      await untilAcks();
    } finally {
      done.abort();
      await Promise.all(writers);
    }
    await expectIndexEqualsScan();
  }

  async function untilAcks(): Promise<void> {
    const target = acks + ACKS_PER_STEP;
    await until("writes are acknowledged", () => acks >= target);
  }

  /** Waits for more writes, and then until a new one has reached the index. */
  async function untilProgress(): Promise<void> {
    await untilAcks();
    const name = `marker ${++writes}`;
    await eventually(() => client.put(BUCKET, "marker", { name }, { pw: 2 }));
    await until(`the index has ${name}`, () => {
      assertConsumerRuns();
      return index.prepare("SELECT 1 FROM region WHERE key = 'marker' AND name = ?").get(name) !== undefined;
    });
  }

  /** Until the replicas agree, two scans can differ in a write that has failed. */
  async function expectIndexEqualsScan(): Promise<void> {
    await waitForConvergence(cluster, WAIT_TIMEOUT_MS);
    const scanned: string[] = [];
    for await (const { key, siblings } of client.entries<{ name: string }>(BUCKET))
      scanned.push(...siblings.map(({ value }) => `${String(key)} ${value.name}`));
    expect(scanned.length).to.be.above(REGIONS.length / 2);
    const rows = index
      .prepare<[], string>("SELECT key || ' ' || words.name FROM words LEFT JOIN region ON id = words.rowid")
      .pluck();
    const expected = new Set(scanned);
    const compare = (): void => {
      assertConsumerRuns();
      const all = rows.all();
      const indexed = new Set(all);
      const missing = scanned.filter((row) => !indexed.has(row));
      const extra = all.filter((row) => !expected.has(row));
      expect([...missing, ...extra], JSON.stringify({ missing, extra, log })).to.have.length(0);
      expect(all.length).to.equal(scanned.length);
    };
    await eventually("the index equals the scan", compare, { isFatal: () => consumer.exitCode !== null });
  }
});
