import { expect } from "chai";
import type { Redis } from "ioredis";
import { openRedis } from "../../support/api/redis-client.ts";
import type { FaultNode } from "../../support/real/fault-node.ts";
import { until } from "../../support/until.ts";

/** Longer than a test, so that only a release frees the lock. */
const LOCK_TTL_MS = 3_600_000;

/**
 * The Redis traffic of an upgrade. Each command goes to the next node, so both versions coordinate the writes of one
 * key. No command is retried, and every error or wrong reply is thrown.
 */
export class RedisLoad {
  readonly #connections: ReadonlyMap<FaultNode, Redis>;
  #inRotation: readonly Redis[] = [];
  #commands = 0;
  /** What each key must contain, apart from the two that all rounds share. */
  readonly #expected = new Map<string, string | null>();
  readonly #counts: number[] = [];
  #timesLocked = 0;

  constructor(nodes: readonly FaultNode[]) {
    this.#connections = new Map(nodes.map((node) => [node, openRedis(`redis://${node.redis}`)]));
  }

  /** Sends further commands to all other nodes, as a load balancer would. Resolves when those are connected. */
  async avoid(nodes: readonly FaultNode[]): Promise<void> {
    const others = [...this.#connections].flatMap(([node, redis]) => (nodes.includes(node) ? [] : [redis]));
    await until("the Redis clients are connected", () => others.every(({ status }) => status === "ready"));
    this.#inRotation = others;
  }

  /** Rounds may run at the same time. Each needs a name of its own. */
  async writeRound(name: string): Promise<void> {
    const [kept, deleted] = [`kept-${name}`, `deleted-${name}`];
    await this.#next().set(kept, 100);
    expect(await this.#next().incr(kept), kept).to.equal(101);
    await this.#next().set(kept, name);
    this.#expected.set(kept, name);

    expect(await this.#next().incr(deleted), deleted).to.equal(1);
    expect(await this.#next().del(deleted), deleted).to.equal(1);
    this.#expected.set(deleted, null);

    this.#counts.push(await this.#next().incr("counter"));
    await this.#countUnderLock(name);
  }

  /** Checks through each node that every write is there. No round may be running. */
  async verify(): Promise<void> {
    expect(this.#counts.toSorted((a, b) => a - b)).to.deep.equal(this.#counts.map((_, i) => i + 1));
    const expected = {
      ...Object.fromEntries(this.#expected),
      counter: String(this.#counts.length),
      guarded: String(this.#timesLocked),
      lock: null,
    };
    const keys = Object.keys(expected);
    for (const [node, redis] of this.#connections) {
      const values = await redis.mget(keys);
      expect(Object.fromEntries(keys.map((key, i) => [key, values[i]])), node.name).to.deep.equal(expected);
    }
  }

  close(): void {
    for (const redis of this.#connections.values()) redis.disconnect();
  }

  /** A GET and a SET lose counts unless the lock has one holder at a time. */
  async #countUnderLock(token: string): Promise<void> {
    if ((await this.#next().set("lock", token, "PX", LOCK_TTL_MS, "NX")) === null) return;
    const count = Number(await this.#next().get("guarded"));
    await this.#next().set("guarded", count + 1);
    this.#timesLocked += 1;
    // Libraries release a lock in both ways.
    const release = count % 2 === 0 ? this.#next().del("lock") : this.#next().call("DELIFEQ", "lock", token);
    expect(await release, `the release of ${token}`).to.equal(1);
  }

  #next(): Redis {
    return this.#inRotation[this.#commands++ % this.#inRotation.length]!;
  }
}
