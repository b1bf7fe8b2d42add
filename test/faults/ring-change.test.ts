import "./harness/default-timeouts.ts";
import { existsSync } from "node:fs";
import { connect } from "node:net";
import { setTimeout as delay } from "node:timers/promises";
import { expect } from "chai";
import { DynamoClient } from "../../client/client.ts";
import type { AdminMembers, AdminRing, AdminStatus } from "../../common/api/admin.ts";
import type { AdminPartitions } from "../../common/api/replicas.ts";
import type { RingPlan } from "../../common/api/ring.ts";
import { fetchAdmin } from "../support/api/fetch-admin.ts";
import { type CommandRun, expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { RedisSocket } from "../support/api/redis-harness.ts";
import { until } from "../support/until.ts";

/** Long enough for a machine that also runs other tests. */
const MAX_REQUEST_MS = 30_000;

/**
 * Writes keys sequentially, reads earlier ones back, and records the acknowledged writes and any failures.
 */
class SteadyWrites {
  readonly acknowledged: string[] = [];
  readonly failures: string[] = [];
  readonly #client: DynamoClient;
  readonly #name: string;
  readonly #stop = new AbortController();
  readonly #done: Promise<void>;

  constructor(client: DynamoClient, name: string) {
    this.#client = client;
    this.#name = name;
    this.#done = this.#write();
  }

  /** Keeps writing until `work` settles. */
  async during<T>(work: Promise<T>): Promise<T> {
    try {
      return await work;
    } finally {
      this.#stop.abort();
      await this.#done;
    }
  }

  async #write(): Promise<void> {
    for (let i = 0; !this.#stop.signal.aborted; i++) {
      const key = `${this.#name}-${i}`;
      try {
        await this.#client.putBlind("demo", key, `value of ${key}`);
        this.acknowledged.push(key);
        const read = this.acknowledged[Math.floor(i / 2)]!;
        if ((await this.#client.get("demo", read)).text() !== `value of ${read}`)
          this.failures.push(`${read}: unexpected value`);
      } catch (error) {
        this.failures.push(`${key}: ${String(error)}`);
      }
    }
  }
}

describe("scaling a local three-node cluster out and in", function () {
  this.timeout(300_000);
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(5);
  const run = (...args: string[]): Promise<CommandRun> => harness.command(3, args);
  let client: DynamoClient;

  before(async () => {
    expectCode(await harness.up("--nodes", "3"), 0);
    const endpoints = nodes.slice(0, 3).map((node) => `http://${node.client}`);
    client = new DynamoClient({ endpoints, timeoutMs: MAX_REQUEST_MS });
    for (let i = 0; i < 300; i++) await client.putBlind("demo", `old-${i}`, "x".repeat(1_000));
  });
  after(async () => {
    client.close();
    await harness.remove();
  });

  async function expectAll(keys: readonly string[]): Promise<void> {
    for (const key of keys) expect((await client.get("demo", key)).text(), key).to.equal(`value of ${key}`);
    for (let i = 0; i < 300; i++)
      expect((await client.get("demo", `old-${i}`)).text()).to.equal("x".repeat(1_000));
  }

  it("make up NODES=5 joins two nodes under load, without failures and with even ownership", async () => {
    const writes = new SteadyWrites(client, "growing");
    const behindBalancer = { DYNAMOKV_REDIS_ADDRESS: "balancer:6379" };
    const up = expectCode(await writes.during(harness.upWith(behindBalancer, "--nodes", "5")), 0);
    expect(up.err).to.include("starting node-4").and.include("2 nodes joining the ring");
    expect(writes.failures).to.deep.equal([]);
    expect(writes.acknowledged.length).to.be.greaterThan(0);
    const ring = await fetchAdmin<AdminRing>(nodes[0]!, "ring");
    expect(ring.members.map(({ state }) => state)).to.deep.equal(Array.from({ length: 5 }, () => "active"));
    expect(ring.change).to.equal(null);
    const counts = ring.members.map((_, i) => ring.owners.filter((owner) => owner === i).length);
    expect(Math.max(...counts) - Math.min(...counts)).to.be.at.most(1);
    const { state, storage } = await fetchAdmin<AdminStatus>(nodes[4]!, "status");
    expect(state).to.equal("serving");
    expect(storage.keys).to.be.greaterThan(50);
    await expectAll(writes.acknowledged);
    expect(expectCode(await harness.up(), 0).err).to.include("already running");
  });

  it("ring plan shows what a leave would move without changing anything", async () => {
    const { epoch } = await fetchAdmin<AdminRing>(nodes[0]!, "ring");
    const text = expectCode(await run("ring", "plan", "leave", nodes[4]!.client), 0);
    expect(text.out)
      .to.match(/node-5 .* Leave /)
      .and.to.match(/Transfers \d+ partition replicas/);
    const json = expectCode(await run("ring", "plan", "leave", nodes[4]!.client, "--output", "json"), 0);
    const plan = JSON.parse(json.out) as RingPlan;
    expect(plan.bytesMoved).to.be.greaterThan(10_000);
    expect(plan.transfers.length).to.be.at.most(1.1 * plan.minReplicasMoved);
    expect((await fetchAdmin<AdminRing>(nodes[0]!, "ring")).epoch).to.equal(epoch);
  });

  it("ring leave transfers all data under load, and the departed node rejects clients", async () => {
    const writes = new SteadyWrites(client, "leaving");
    const leaveRun = expectCode(await writes.during(run("ring", "leave", nodes[4]!.client, "--yes")), 0);
    expect(leaveRun.out).to.match(/change leave-[0-9a-f]+ completed at epoch \d+/);
    expect(writes.failures).to.deep.equal([]);
    // The node learns about the final epoch in the next gossip round.
    while ((await fetchAdmin<AdminStatus>(nodes[4]!, "status")).state !== "left") await delay(50);
    const { status, headers } = await fetch(`http://${nodes[4]!.client}/v1/kv/demo/old-1`);
    expect([status, headers.get("connection")]).to.deep.equal([503, "close"]);
    const { members } = await fetchAdmin<AdminMembers>(nodes[0]!, "members");
    expect(members.filter(({ state }) => state === "active")).to.have.length(4);
    await expectAll(writes.acknowledged);
  });

  it("the departed node redirects a Redis client", async () => {
    const redis = new RedisSocket(connect(Number(nodes[4]!.redis.split(":")[1]), "127.0.0.1"));
    try {
      redis.send(["HELLO", "3"], ["CLIENT", "MAINT_NOTIFICATIONS", "ON"], ["GET", "a"]);
      await until("LOADING, then MOVING", () => /-LOADING.*MOVING/s.test(redis.text));
    } finally {
      redis.socket.destroy();
    }
  });

  it("make up NODES=3 decommissions the extra nodes, waits until they are empty, and deletes their files", async () => {
    const writes = new SteadyWrites(client, "shrinking");
    expectCode(await writes.during(harness.up("--nodes", "3")), 0);
    expect(writes.failures).to.deep.equal([]);
    for (const node of nodes.slice(3)) expect(existsSync(node.directory)).to.equal(false);
    expect((await fetchAdmin<AdminRing>(nodes[0]!, "ring")).members).to.have.length(3);
    for (let index = 0; index < 3; index++) {
      const { partitions } = await fetchAdmin<AdminPartitions>(nodes[index]!, "partitions");
      expect(partitions.filter(({ role }) => role === "misplaced")).to.deep.equal([]);
    }
    await expectAll(writes.acknowledged);
    expectCode(await harness.local("status"), 0);
  });

  it("rejects a size below the replication factor and suggests a fix", async () => {
    const failedRun = await harness.up("--nodes", "2");
    expect(failedRun.code).to.equal(1);
    expect(failedRun.err).to.include("3 replicas per key require at least 3 nodes").and.include("--nodes 3");
    expect((await fetchAdmin<AdminRing>(nodes[0]!, "ring")).members).to.have.length(3);
  });
});
