import "./harness/default-timeouts.ts";
import { readdirSync, rmSync } from "node:fs";
import path from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { expect } from "chai";
import { DynamoClient } from "../../client/client.ts";
import type { AdminCluster } from "../../common/api/cluster.ts";
import { eventually } from "../support/until.ts";
import { separateZones } from "./harness/bad-links.ts";
import { buildDatabase, bulkKeys, installDatabase } from "./harness/bulk-data.ts";
import { FaultCluster } from "../support/real/fault-cluster.ts";
import type { FaultNode } from "../support/real/fault-node.ts";
import type { Heal } from "./harness/fault.ts";
import { openRedis } from "../support/api/redis-client.ts";

/** Follows docs/recovery.md#survive-the-loss-of-a-site beside clients without retries, and prints their latencies. */
const SITES = ["a", "b", "c"];
/** Between a and b, a and c, and b and c. */
const ROUND_TRIPS_MS = [30, 80, 60];
const BULK_KEYS = 60_000;
const BUCKET = "sites";
const READ = { pr: 2 };
const WRITE = { pr: 2, pw: 2 };
const THINK_MS = 150;

interface Sample {
  readonly kind: string;
  readonly node: FaultNode;
  readonly startMs: number;
  readonly endMs: number;
  readonly error: string | undefined;
}

describe("cluster: six nodes in three distant sites", function () {
  this.timeout(600_000);
  const cluster = new FaultCluster({ members: 6, unjoined: 2 });
  const { members } = cluster;
  const [a, b, c, spares] = [
    members.slice(0, 2),
    members.slice(2, 4),
    members.slice(4),
    cluster.nodes.slice(6),
  ];
  const zones = [a, b, [...c, ...spares]];
  const witness = a[0]!;
  const clients = new Map(
    cluster.nodes.map((node) => [node, new DynamoClient({ endpoints: [node.client], retries: 0 })]),
  );
  const reader = new DynamoClient({ endpoints: [witness.client] });
  /** One for each acknowledged write. It throws if the write is lost. */
  const checks: (() => Promise<unknown>)[] = [];
  let latencies: Record<string, Record<string, number>> = {};
  let figures: Record<string, number> = {};
  let redisReader: ReturnType<typeof openRedis> | undefined;
  let isDistant = false;
  let heal: Heal | undefined;
  let keys = 0;

  before(async () => {
    zones.forEach((zone, i) => zone.forEach((node) => (node.env = { DYNAMOKV_ZONE: SITES[i]! })));
    heal = await separateZones(zones, (from, to) => (isDistant ? ROUND_TRIPS_MS[from + to - 1]! : 0));
    await cluster.bootstrap();
    await stop(spares);
    redisReader = openRedis(`redis://${witness.redis}`);
  });

  afterEach(() => {
    for (const table of [latencies, figures]) if (Object.keys(table).length > 0) console.table(table);
    [latencies, figures] = [{}, {}];
  });

  after(async () => {
    for (const client of [reader, ...clients.values()]) client.close();
    redisReader?.disconnect();
    await cluster.remove();
    await heal?.();
  });

  it("sends a value to another zone only to store it there", async () => {
    await load(members, () => pause(4_000));
    await untilHealthy();
    const value = "x".repeat(10_000);
    const put = (client: DynamoClient, key: string) => client.put(BUCKET, key, value);
    // Gossip and anti-entropy count too, so the bounds only rule out a further copy for every third request.
    expect(await crossZoneBytes("put", put)).to.be.within(20_000, 23_000);
    expect(await crossZoneBytes("overwrite", put)).to.be.within(20_000, 23_000);
    expect(await crossZoneBytes("get", (client, key) => client.get(BUCKET, key))).to.be.below(3_000);
    await crossZoneBytes("consistent get", (client, key) => client.get(BUCKET, key, { consistent: true }));
  });

  it("over distance, serves every kind of request", async () => {
    const ring = await reader.ring();
    await stop(cluster.nodes);
    for (const [index, { id }] of ring.members.entries()) {
      const file = path.join(cluster.directory, `${id}.db`);
      const partitions = ring.owners.flatMap((owners, partition) =>
        owners.includes(index) ? partition : [],
      );
      buildDatabase(file, bulkKeys(BULK_KEYS, partitions), 100);
      installDatabase(file, cluster.byId(id));
    }
    // The new databases have replaced everything that was written so far.
    checks.length = 0;
    isDistant = true;
    await start(members);
    const samples = await serve(members, () => pause(25_000));
    zones.forEach((zone, i) =>
      recordLatencies(
        SITES[i]!,
        samples.filter(({ node }) => zone.includes(node)),
      ),
    );
  });

  it("serves in two sites while the third is cut off, which acknowledges no write with pw=2", async () => {
    const others = [...a, ...c];
    const [from, to] = [b.map(({ host }) => host), others.map(({ host }) => host)];
    await loseUnderLoad("cut", b, () =>
      cluster.network.cut(
        [
          { from, to },
          { from: to, to: from },
        ],
        "drop",
      ),
    );
    const [served, isolated] = await Promise.all([
      load(others, () => pause(10_000)),
      load(b, () => pause(8_000)),
    ]);
    await cluster.network.heal();
    expect(errorsOf(served)).to.deep.equal([]);
    recordLatencies("a and c without b", served);
    expect(isolated).not.to.be.empty;
    expect(isolated.filter(({ kind, error }) => error === undefined && !kind.includes("r=1"))).to.deep.equal(
      [],
    );
    await serve(others, untilHealthy);
  });

  it("serves in two sites while the third is lost with its disks and replaced", async () => {
    await loseUnderLoad("loss", c, () => Promise.all(c.map((node) => node.terminate("SIGKILL"))));
    for (const { dataDir } of c) rmSync(dataDir, { recursive: true });
    await serve([...a, ...b], async () => {
      await Promise.all(spares.map((node) => node.start()));
      await eventually("the new nodes are known", async () => {
        const { nodes } = await cluster.admin<AdminCluster>(witness, "cluster");
        expect(nodes.filter(({ responded }) => responded)).to.have.length(6);
      });
      const startMs = performance.now();
      await cluster.command(["ring", "forget", ...c.map(({ name }) => name), "--yes"]);
      for (const [i, old] of c.entries())
        await cluster.command(["ring", "replace", old.name, spares[i]!.name, "--yes"]);
      await untilHealthy();
      figures["seconds to replace the site"] = Math.round((performance.now() - startMs) / 1_000);
    });
    await cluster.command(["doctor"]);
    const keysIn = async (site: readonly FaultNode[]) =>
      (await storedKeys(site[0]!)) + (await storedKeys(site[1]!));
    await eventually(
      "the new site has all keys",
      async () =>
        expect(await keysIn(spares))
          .to.equal(await keysIn(a))
          .and.be.above(BULK_KEYS),
      { pollMs: 500 },
    );
  });

  it("has lost no acknowledged write", async () => {
    figures["acknowledged writes"] = checks.length;
    expect(checks).not.to.be.empty;
    for (let at = 0; at < checks.length; at += 24)
      await Promise.all(checks.slice(at, at + 24).map((check) => check()));
  });

  it("refills a node over distance", () => refill("distant"));

  it("without distance, serves every kind of request and refills a node", async () => {
    const current = [...a, ...b, ...spares];
    await stop(current);
    isDistant = false;
    await start(current);
    recordLatencies("no distance", await serve([...a, ...b], () => pause(12_000)));
    await refill("no distance");
  });

  const stop = (nodes: readonly FaultNode[]) => Promise.all(nodes.map((node) => node.terminate("SIGTERM")));
  const storedKeys = async (node: FaultNode): Promise<number> => (await cluster.status(node)).storage.keys;

  async function start(nodes: readonly FaultNode[]): Promise<void> {
    await Promise.all(nodes.map((node) => node.start()));
    await untilHealthy();
    // The first requests wait for the compiler.
    await load(nodes, () => pause(6_000));
  }

  async function untilHealthy(): Promise<void> {
    const check = async (): Promise<void> => {
      const { health, change } = await cluster.admin<AdminCluster>(witness, "cluster");
      expect([health.status, change], health.summary).to.deep.equal(["ok", null]);
      expect(health.issues.map(({ code }) => code)).not.to.include("node_starting");
    };
    await eventually("the cluster is healthy", check, { pollMs: 500 });
  }

  /** Until the loss is detected, a request that the site has taken with it can time out. */
  async function loseUnderLoad(name: string, site: readonly FaultNode[], inject: () => Promise<unknown>) {
    const others = members.filter((node) => !site.includes(node));
    const isDetected = async (): Promise<void> => {
      for (const node of others) expect((await cluster.status(node)).peers.down).to.be.at.least(site.length);
    };
    const samples = await load(members, async () => {
      await pause(2_000);
      await inject();
      await eventually("the site is marked down", isDetected, { pollMs: 500 });
    });
    figures[`failures elsewhere until the ${name} was detected`] = errorsOf(
      samples.filter(({ node }) => others.includes(node)),
    ).length;
  }

  async function refill(name: string): Promise<void> {
    const node = spares[0]!;
    const total = await storedKeys(node);
    await stop([node]);
    for (const file of readdirSync(node.dataDir))
      if (file.startsWith("data.db")) rmSync(path.join(node.dataDir, file));
    const reach = async (count: number): Promise<number> => {
      await eventually(
        `${count} keys are back`,
        async () => expect(await storedKeys(node)).to.be.at.least(count),
        { pollMs: 100 },
      );
      return performance.now();
    };
    await serve([...a, ...b], async () => {
      node.spawn();
      const startMs = await reach(0.02 * total);
      figures[`refill in keys/s, ${name}`] = Math.round(
        (950 * total) / ((await reach(0.97 * total)) - startMs),
      );
      await untilHealthy();
    });
  }

  async function crossZoneBytes(name: string, send: (client: DynamoClient, key: string) => Promise<unknown>) {
    const read = async (): Promise<number> => {
      // Metrics are cached for a second.
      await pause(1_100);
      const pages = await Promise.all(
        members.map(async ({ admin }) => (await fetch(`http://${admin}/metrics`)).text()),
      );
      const counts = pages
        .join("\n")
        .matchAll(/^dynamokv_peer_sent_bytes_total\S*cross_zone="true"\S* (\d+)$/gm);
      return [...counts].reduce((sum, [, count]) => sum + Number(count), 0);
    };
    const [before, rounds] = [await read(), 10];
    for (let i = 0; i < rounds; i++)
      for (const node of members) await send(clients.get(node)!, `${node.name}-${i}`);
    return (figures[`bytes between zones, ${name} of 10 KB`] = Math.round(
      ((await read()) - before) / rounds / members.length,
    ));
  }

  /** Like `load`, and every request must succeed. */
  async function serve(nodes: readonly FaultNode[], during: () => Promise<unknown>): Promise<Sample[]> {
    const samples = await load(nodes, during);
    expect(errorsOf(samples)).to.deep.equal([]);
    return samples;
  }

  /** Runs one client for each node until `during` has finished. */
  async function load(nodes: readonly FaultNode[], during: () => Promise<unknown>): Promise<Sample[]> {
    const samples: Sample[] = [];
    const done = new AbortController();
    const running = nodes.map((node) => runClient(node, samples, done.signal));
    await during().finally(() => done.abort());
    await Promise.all(running);
    return samples;
  }

  async function runClient(node: FaultNode, samples: Sample[], signal: AbortSignal): Promise<void> {
    const client = clients.get(node)!;
    const redis = openRedis(`redis://${node.redis}`, { commandTimeout: 10_000 });
    await new Promise((resolve) => redis.once("ready", resolve));
    const send = async <T>(kind: string, request: () => Promise<T>, check?: () => Promise<unknown>) => {
      if (signal.aborted) return undefined;
      await pause(THINK_MS);
      const startMs = performance.now();
      let error: string | undefined;
      const result = await request().catch(
        (cause: unknown) => void (error = `${kind} on ${node.name}: ${String(cause)}`),
      );
      samples.push({ kind, node, startMs, endMs: performance.now(), error });
      if (error === undefined && check !== undefined) checks.push(check);
      return result;
    };
    const holds =
      (key: string, ...values: string[]) =>
      async () =>
        expect((await reader.get(BUCKET, key, READ)).text(), key).to.be.oneOf(values);
    const redisHolds = (key: string) => async () => expect(await redisReader!.get(key), key).to.equal("1");
    while (!signal.aborted) {
      const key = `key-${keys++}`;
      const entry = await send(
        "put without a context",
        () => client.put(BUCKET, key, "old", WRITE),
        holds(key, "old", "new"),
      );
      await send(
        "conditional put",
        () => client.put(BUCKET, `${key}-if`, "1", { ifAbsent: true }),
        holds(`${key}-if`, "1"),
      );
      await send("Redis SET", () => redis.set(key, "1"), redisHolds(key));
      await send("get", () => client.get(BUCKET, key, READ));
      await send("get, r=1", () => client.get(BUCKET, key, { r: 1 }));
      if (entry !== undefined)
        await send("put with a context", () => client.put(entry, "new", WRITE), holds(key, "new"));
      await send("consistent get", () => client.get(BUCKET, `${key}-if`, { consistent: true }));
      await send("Redis GET", () => redis.get(key));
      await send("Redis INCR", () => redis.incr(`${key}-n`), redisHolds(`${key}-n`));
      await send(
        "document update",
        () => client.document("sites.doc", key, WRITE).increment("n"),
        async () => expect((await reader.get("sites.doc", key, READ)).json(), key).to.deep.equal({ n: 1 }),
      );
      await send("range of items", () => client.items(BUCKET, key).range().next());
      await send("put, r=1&w=1", () => client.put(BUCKET, `${key}-weak`, "1", { r: 1, w: 1 }));
      await send("delete without a context", () => client.delete(BUCKET, `${key}-weak`, WRITE));
    }
    redis.disconnect();
  }

  function recordLatencies(column: string, samples: readonly Sample[]): void {
    for (const kind of new Set(samples.map((each) => each.kind))) {
      const sorted = samples
        .flatMap((each) => (each.kind === kind ? each.endMs - each.startMs : []))
        .sort((x, y) => x - y);
      (latencies[kind] ??= {})[`p75 ms, ${column}`] = Math.round(sorted[Math.floor(0.75 * sorted.length)]!);
    }
  }
});

function errorsOf(samples: readonly Sample[]): string[] {
  return samples.flatMap(({ error }) => error ?? []);
}
