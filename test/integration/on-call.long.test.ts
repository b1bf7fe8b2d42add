import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { expect } from "chai";
import { Redis } from "ioredis";
import { runningPid } from "../../cli/local/process.ts";
import { DynamoClient } from "../../client/client.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { signalNodes, terminateNodes } from "../support/real/node-signals.ts";
import { until } from "../support/until.ts";

type Line = Record<string, unknown>;

function linesOf(harness: LocalClusterHarness, event: string): Line[] {
  return harness
    .nodes(3)
    .flatMap(({ logFile }) => readFileSync(logFile, "utf8").split("\n").slice(0, -1))
    .filter((line) => line.includes(`"event":"${event}"`))
    .map((line) => JSON.parse(line) as Line);
}

const keys = (count: number) => Array.from({ length: count }, (_, i) => `secret-${i}`);

describe("cluster: finding out who deleted keys", () => {
  const harness = new LocalClusterHarness();
  const first = harness.nodes(3)[0]!;
  let password: string;
  let client: DynamoClient;

  before(async () => {
    expectCode(await harness.up(), 0);
    const flags = ["--write", "*", "--read", "*", "--admin-permission", "write"];
    password = /PASSWORD=(\S+)/.exec(
      expectCode(await harness.cli(3, ["user", "add", "ada", ...flags]), 0).out,
    )![1]!;
    client = new DynamoClient({ endpoints: [`http://${first.client}`], user: "ada", password });
  });
  after(() => (client.close(), harness.remove()));

  const send = (port: string, method: string, target: string) =>
    fetch(`http://${port}/v1/${target}`, {
      method,
      headers: { authorization: `Basic ${btoa(`ada:${password}`)}` },
    });
  const put = (bucket: string, key: string, sort?: string) =>
    ({ op: "put", bucket, key, value: 1, ...(sort && { sort }) }) as const;

  /** The entries of the bucket, once they add up to this many deletes. */
  function entries(bucket: string, deletes: number): Promise<Line[]> {
    return until(`${deletes} audited deletes in ${bucket}`, () => {
      const found = linesOf(harness, "keys_deleted").filter((line) => line["bucket"] === bucket);
      return found.reduce((sum, line) => sum + Number(line["deletes"]), 0) === deletes && found;
    });
  }

  it("audits many deletes through every interface, without their keys", async () => {
    const redis = new Redis(`redis://ada:${password}@${first.redis}`);
    await redis.mset(keys(100).flatMap((key) => [key, "v"]));
    await client.batch(keys(100).map((sort) => put("range", "inbox", sort)));
    const startedAt = new Date(Date.now() - 100).toISOString();
    for (const key of keys(100)) await send(first.client, "DELETE", `kv/plain/${key}`);
    for (const key of keys(100)) await send(first.admin, "DELETE", `kv/console.doc/${key}`);
    await Promise.all(keys(300).map((key) => client.delete("stream", key)));
    await client.batch(keys(100).map((key) => ({ op: "delete", bucket: "batch", key })));
    await send(first.client, "DELETE", "items/range/inbox?all=true&timeout_ms=30000");
    await redis.del(...keys(120));
    redis.disconnect();
    const listeners = {
      plain: "client",
      batch: "client",
      range: "client",
      "console.doc": "admin",
      "redis.0": "redis",
    };
    for (const [bucket, listener] of Object.entries(listeners)) {
      const [entry] = await entries(bucket, 100);
      expect(entry).to.include({ audit: true, node: "node-1", user: "ada", remote: "127.0.0.1", listener });
      expect(String(entry!["firstDeleteAt"]) > startedAt).to.equal(true);
    }
    await until(() => linesOf(harness, "keys_deleted").some(({ bucket }) => bucket === "stream"));
    expect(readFileSync(first.logFile, "utf8")).not.to.include("secret-");
  });

  it("audits a flush and `bucket clear` of a single key", async () => {
    const redis = new Redis(`redis://${first.redis}/1`);
    await redis.mset("k", "v", "earlier", "v");
    await redis.del("earlier");
    await redis.flushdb();
    redis.disconnect();
    await client.put("orders", "k", 1);
    expectCode(await harness.cli(3, ["bucket", "clear", "orders", "--yes"]), 0);
    for (const bucket of ["redis.1", "orders"])
      expect((await entries(bucket, 1))[0]).to.include({ cause: "flush" });
  });
});

describe("cluster: the age of keys and the size of buckets", () => {
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(3);
  let client: DynamoClient;

  before(async () => {
    expectCode(await harness.up(), 0);
    client = new DynamoClient({ endpoints: [`http://${nodes[0]!.client}`] });
  });
  after(() => (client.close(), harness.remove()));

  const run = async (code: number, ...args: string[]) => expectCode(await harness.cli(3, args), code);
  const json = async (code: number, ...args: string[]) =>
    JSON.parse((await run(code, ...args, "-o", "json")).out) as Line;

  it("knows that a new cluster has no buckets", async () => {
    expect(await json(0, "bucket", "stats")).to.deep.include({ buckets: [], missingNodes: [] });
  });

  it("tells when a key was written, deleted or expired, or that it does not know", async () => {
    for (const bucket of ["i", "i.lww", "i.doc"]) {
      expect((await run(3, "inspect", bucket, "k")).out).to.include("tombstone is gone");
      await client.put(bucket, "k", 1);
      expect((await run(0, "inspect", bucket, "k")).out).to.match(/^The key was written at 20/);
      const before = await client.time();
      await client.delete(bucket, "k");
      const deleted = await json(0, "inspect", bucket, "k");
      expect(deleted).to.include({ state: "deleted", complete: true });
      expect(Date.parse(String(deleted["time"]))).to.be.within(Number(before) - 500, Date.now() + 500);
      await client.put(bucket, { key: "k", sort: "s" }, 1, { ttlSeconds: 1 });
    }
    await until(async () => (await json(0, "inspect", "i.doc", "k", "--sort", "s"))["state"] === "expired");
    expect((await run(0, "inspect", "i", "k", "--sort", "s")).out).to.match(
      /written at .*, and expired at 20/,
    );
  });

  it("clears the keys that a new default TTL does not reach, by their age", async () => {
    const redis = new Redis(`redis://${nodes[0]!.redis}`);
    await redis.mset("old", "1", "counted", "1");
    await client.put("redis.0", "renewable", 1, { ttlSeconds: 600, maxAgeSeconds: 6_000 });
    const { err } = await run(0, "bucket", "set", "redis.0", "--ttl", "3s");
    const advice = /^Existing keys keep their expiry.*: dynamokv (.*)$/m.exec(err)![1]!.split(" ");
    await sleep(3_500);
    await run(0, "bucket", "reset", "redis.0");
    await redis.incr("counted");
    expect((await run(0, ...advice)).out).to.match(
      /^delete +redis\.0\/old\nDry run.*\ndeleted 1 .*\nkept 1 whose age/,
    );
    expect(await redis.exists("old")).to.equal(1);
    expect(await json(0, ...advice.slice(0, -1), "--yes")).to.include({
      deleted: 1,
      renewable: 1,
      changed: 0,
    });
    expect(await redis.keys("*")).to.have.members(["counted", "renewable"]);
    expect((await run(0, "inspect", "redis.0", "old")).out).to.match(/^The key was deleted between 20/);
    redis.disconnect();
  });

  it("estimates the sizes of buckets for the CLI and the metrics, also while a node is down", async () => {
    for (let i = 0; i < 30; i++)
      await client.batch(
        keys(100).map((key) => ({
          op: "put",
          bucket: "large",
          key: `${i}-${key}`,
          value: "x".repeat(1_000),
        })),
        { w: 3 },
      );
    await client.put("small", "k", "v", { w: 3 });
    const metrics = async () => (await fetch(`http://${nodes[0]!.admin}/metrics`)).text();
    const bytes = await until(
      async () => /^dynamokv_bucket_bytes\{bucket="large"\} (\d+)/m.exec(await metrics())?.[1] ?? false,
    );
    expect(Number(bytes)).to.be.within(3e6, 3.6e6);
    await terminateNodes(nodes.slice(2), "SIGKILL");
    const { out, err } = await run(0, "bucket", "stats");
    expect(out)
      .to.match(/^BUCKET.*\nlarge +values +~(29|30|31)\d\d +0 +~3\.\d MiB$/m)
      .and.to.match(/^small +values +1 +0 +\d+ B$/m);
    expect(err).to.include("estimates").and.to.include("no report from node-3");
    expect(await json(7, "inspect", "small", "k")).to.include({ state: "written", complete: false });
  });
});

describe("cluster: finding the node that makes requests slow", () => {
  const harness = new LocalClusterHarness({ DYNAMOKV_TIMEOUT_SCALE: "1" });
  const nodes = harness.nodes(3);
  const paused = nodes[1]!;
  const slowLines = () => [...linesOf(harness, "request_slow"), ...linesOf(harness, "request_failed")];

  async function request(node: number, method: string, target: string, headers = {}): Promise<void> {
    const body = method === "PUT" ? { body: "value" } : {};
    await (
      await fetch(`http://${nodes[node]!.client}/v1/kv/${target}`, { method, headers, ...body })
    ).arrayBuffer();
  }

  /** Each node gets puts and gets, of which those with a quorum of 3 cannot avoid any node. */
  async function load(isRunning: () => boolean): Promise<void> {
    const callers = nodes.flatMap((_, node) =>
      [
        ["PUT", ""],
        ["GET", ""],
        ["PUT", "?w=3"],
        ["GET", "?r=3"],
      ].map(async ([method, query]) => {
        for (let i = 0; isRunning(); i++)
          await Promise.all([request(node, method!, `b/${node}-${i}${query}`), sleep(20)]);
      }),
    );
    await Promise.all(callers);
  }

  before(async () => {
    expectCode(await harness.up(), 0);
    const warmMs = performance.now() + 2_000;
    await load(() => performance.now() < warmMs);
  });
  after(() => harness.remove());

  it("blames a node that is paused most of the time in the lines of all nodes, and no other", async () => {
    const pid = (await runningPid(paused))!;
    const since = new Date().toISOString();
    let isPausing = true;
    const loaded = load(() => isPausing);
    for (let i = 0; i < 15; i++) {
      process.kill(pid, "SIGSTOP");
      await sleep(350);
      process.kill(pid, "SIGCONT");
      await sleep(60);
    }
    isPausing = false;
    await loaded;
    const lines = slowLines().filter(({ time }) => String(time) > since);
    const verdicts = lines.map(({ node, waitedFor, cause }) => [node, waitedFor, cause].join(" "));
    expect(
      [...new Set(verdicts)],
      JSON.stringify(lines.filter(({ waitedFor }) => waitedFor !== "node-2")),
    ).to.have.members(["node-1 node-2 replica", "node-2 node-2 stall", "node-3 node-2 replica"]);
    expect(
      lines.flatMap(({ unresponsive }) => unresponsive ?? []).filter((name) => name !== "node-2"),
    ).to.deep.equal([]);
  });

  it("logs the trace ID of every get that has waited for an idle node's stall", async () => {
    await sleep(1_500);
    const ids = keys(30).map((_, i) => String(i + 1).padStart(32, "a"));
    await signalNodes([paused], "SIGSTOP");
    const gets = ids.map((id) => request(1, "GET", "b/k", { traceparent: `00-${id}-00f067aa0ba902b7-01` }));
    await sleep(1_500);
    await signalNodes([paused], "SIGCONT");
    await Promise.all(gets);
    await until("all trace IDs", () => ids.every((id) => readFileSync(paused.logFile, "utf8").includes(id)));
    const line = slowLines().find(({ traceId }) => traceId !== undefined);
    expect(line).to.include({ waitedFor: "node-2", cause: "stall" });
    expect(line!["stalledMs"]).to.be.above(1_300);
  });
});
