import { setTimeout as sleep } from "node:timers/promises";
import { expect } from "chai";
import { Redis } from "ioredis";
import { waitForConvergence } from "./harness/convergence.ts";
import { FaultCluster } from "./harness/fault-cluster.ts";
import { type FaultNode, PORTS } from "./harness/fault-node.ts";
import { between } from "./harness/packet-filter.ts";

/** The network partition outlasts a quarter of the request timeout, which is shorter for Redis commands. */
const HTTP_PARTITION_MS = 600;
const REDIS_PARTITION_MS = 250;
const CONVERGENCE_TIMEOUT_MS = 120_000;

describe("faults: a write that follows a delete in a last-write-wins bucket", function () {
  this.timeout(360_000);
  const cluster = new FaultCluster({ members: 3, unjoined: 0 });
  const [node1, node2, node3] = cluster.nodes as [FaultNode, FaultNode, FaultNode];

  before(() => cluster.bootstrap());
  after(() => cluster.remove());

  async function http(node: FaultNode, method: string, path: string, body?: string, context?: string) {
    const response = await fetch(`http://${node.client}/v1/kv/${path}`, {
      method,
      headers: context === undefined ? {} : { "X-Dynamo-Context": context },
      ...(body !== undefined && { body }),
    });
    const text = await response.text();
    return { status: response.status, text, context: response.headers.get("X-Dynamo-Context")! };
  }

  /** Sends one command, retrying while the node reports that too few owners are reachable. */
  async function redis(node: FaultNode, command: string, ...args: string[]): Promise<unknown> {
    const client = new Redis(PORTS.redis, node.host);
    try {
      for (;;) {
        const reply: unknown = await client.call(command, ...args).catch((error: unknown) => error);
        if (!(reply instanceof Error && reply.message.startsWith("LOADING"))) return reply;
        await sleep(100);
      }
    } finally {
      client.disconnect();
    }
  }

  /** Writes through node 3, retrying while it reports that its quorum is unreachable. */
  async function put(path: string, value: string, context?: string): Promise<void> {
    let status = 503;
    while (status === 503) ({ status } = await http(node3, "PUT", path, value, context));
    expect(status).to.equal(204);
  }

  /** Node 3 misses the delete and is still partitioned when the write starts. */
  async function deleteThenWrite(
    path: string,
    write: () => Promise<unknown>,
    partitionMs = HTTP_PARTITION_MS,
  ): Promise<void> {
    await cluster.network.cut(between([node3.host], [node1.host, node2.host]), "drop");
    while ((await http(node1, "DELETE", path)).status !== 204) await sleep(100);
    await Promise.all([write(), sleep(partitionMs).then(() => cluster.network.heal())]);
  }

  async function expectEverywhere(path: string, value: string | undefined): Promise<void> {
    await waitForConvergence(cluster, CONVERGENCE_TIMEOUT_MS);
    for (const node of cluster.nodes) {
      const response = await http(node, "GET", `${path}?r=3&timeout_ms=30000`);
      expect(response, `${path} at ${node.name}`).to.include(
        value === undefined ? { status: 404 } : { status: 200, text: value },
      );
    }
  }

  it("survives a short network partition", async () => {
    await put("s.lww/default?w=3", "old");
    await deleteThenWrite("s.lww/default", () => put("s.lww/default", "new"));
    await expectEverywhere("s.lww/default", "new");
  });

  it("survives a short network partition with pr=2 and pw=2", async () => {
    await put("s.lww/strict?w=3", "old");
    await deleteThenWrite("s.lww/strict", () => put("s.lww/strict?pr=2&pw=2", "new"));
    await expectEverywhere("s.lww/strict", "new");
  });

  it("survives a short network partition over Redis", async () => {
    await put("redis.0/short?w=3", "old");
    await deleteThenWrite("redis.0/short", () => redis(node3, "SET", "short", "new"), REDIS_PARTITION_MS);
    await expectEverywhere("redis.0/short", "new");
  });

  it("stays deleted if it carries a context from before the delete", async () => {
    await put("s.lww/session?w=3", "logged in");
    const { context } = await http(node3, "GET", "s.lww/session");
    await deleteThenWrite("s.lww/session", () => put("s.lww/session", "saved", context));
    await expectEverywhere("s.lww/session", undefined);
  });

  it("survives the return of a node with a tombstone that the others have purged", async () => {
    const keys = ["set", "created", "filled"];
    for (const key of keys) {
      await redis(node1, "SET", key, "old", "EX", "5");
      expect(await http(node1, "DELETE", `redis.0/${key}?w=3`)).to.include({ status: 204 });
    }
    await node3.terminate("SIGTERM");
    for (const key of keys)
      for (const node of [node1, node2])
        while (await cluster.replica(node, "redis.0", key)) await sleep(1_000);

    expect(await redis(node1, "SET", "set", "new")).to.equal("OK");
    expect(await redis(node1, "SET", "created", "41", "NX")).to.equal("OK");
    expect(await redis(node2, "INCR", "created")).to.equal(42);
    const { context } = await http(node1, "GET", "redis.0/filled");
    expect(await http(node2, "PUT", "redis.0/filled", "new", context)).to.include({ status: 204 });
    await node3.start();

    await expectEverywhere("redis.0/set", "new");
    await expectEverywhere("redis.0/created", "42");
    await expectEverywhere("redis.0/filled", "new");
  });
});
