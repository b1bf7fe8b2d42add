import { setTimeout as sleep } from "node:timers/promises";
import { expect } from "chai";
import { Redis } from "ioredis";
import { until } from "../support/until.ts";
import { waitForConvergence } from "../support/real/convergence.ts";
import { FaultCluster } from "../support/real/fault-cluster.ts";
import { type FaultNode, PORTS } from "../support/real/fault-node.ts";
import { between } from "../support/real/packet-filter.ts";

/** Longer than a quarter of the timeout of a Redis command. */
const PARTITION_MS = 250;
const CONVERGENCE_TIMEOUT_MS = 120_000;

/** test/scenarios/values.txt has such cases over HTTP. */
describe("faults: a Redis write that follows a delete", function () {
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

  async function expectEverywhere(path: string, value: string): Promise<void> {
    await waitForConvergence(cluster, CONVERGENCE_TIMEOUT_MS);
    for (const node of cluster.nodes) {
      const response = await http(node, "GET", `${path}?r=3&timeout_ms=30000`);
      expect(response, `${path} at ${node.name}`).to.include({ status: 200, text: value });
    }
  }

  it("survives a short network partition in which its node has missed the delete", async () => {
    await until(async () => (await http(node3, "PUT", "redis.0/short?w=3", "old")).status === 204);
    await cluster.network.cut(between([node3.host], [node1.host, node2.host]), "drop");
    await until(async () => (await http(node1, "DELETE", "redis.0/short")).status === 204);
    const healed = sleep(PARTITION_MS).then(() => cluster.network.heal());
    await Promise.all([redis(node3, "SET", "short", "new"), healed]);
    await expectEverywhere("redis.0/short", "new");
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
