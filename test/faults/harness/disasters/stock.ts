import { setTimeout as sleep } from "node:timers/promises";
import { expect } from "chai";
import { DynamoClient } from "../../../../client/client.ts";
import { DynamoError } from "../../../../client/errors.ts";
import { md5Digester } from "../../../../node/adapters/runtime.ts";
import { encodeUtf8 } from "../../../../node/core/codec/bytes.ts";
import { partitionOf, positionOf } from "../../../../node/core/ring/ring.ts";
import type { FaultNode } from "../../../support/real/fault-node.ts";
import { openRedis } from "../../../support/api/redis-client.ts";
import { PARTITIONS, type Scene } from "./scene.ts";

/**
 * The data that a disaster strikes, and the applications that keep using it. Every partition has one key with
 * each of these histories:
 *
 * - changed: has the value "old" in the backup, and "new" since.
 * - deleted: is in the backup, and was deleted since.
 * - late: is not in the backup, and is deleted after the disaster, so that lost nodes still have it.
 */
type History = "changed" | "deleted" | "late";

const BUCKET = "stock";
const ALL_OWNERS = { pw: 3 };
const THINK_MS = 100;
const EVERY_PARTITION = Array.from({ length: PARTITIONS }, (_, partition) => partition);

export class Stock {
  /** The partitions whose changed key no running node had after the disaster. */
  gone: readonly number[] = [];
  /** The partitions whose changed key none of its owners had after the disaster. Includes `gone`. */
  orphaned: readonly number[] = [];
  readonly #scene: Scene;
  readonly #owners: FaultNode[][] = [];

  constructor(scene: Scene) {
    this.#scene = scene;
  }

  /** Writes the keys to all of their owners, and makes the backup. */
  async write(): Promise<void> {
    const { cluster, backups } = this.#scene;
    const put = (history: History, value: string) =>
      this.#forEach(history, (client, key) => client.put(BUCKET, key, value, ALL_OWNERS));
    // These are written in order, so that the first and the last are on different pages of every node.
    let previous: Promise<unknown> = Promise.resolve();
    await this.#forEach(
      "changed",
      (client, key) => (previous = previous.then(() => client.put(BUCKET, key, "old", ALL_OWNERS))),
    );
    await put("deleted", "old");
    await cluster.command(["backup", "create", "--to", backups]);
    await Promise.all([put("changed", "new"), put("late", "new")]);
    await this.#forEach("deleted", (client, key) => client.delete(BUCKET, key, ALL_OWNERS));
    for (const key of KEYS.changed) this.#owners.push(await cluster.ownersOf(BUCKET, key));
  }

  /** Finds out what has survived, from the rows of each running node. */
  async takeInventory(): Promise<void> {
    const { cluster, running } = this.#scene;
    const holders: FaultNode[][] = [];
    for (const key of KEYS.changed) {
      const rows = await Promise.all(running.map((node) => cluster.replica(node, BUCKET, key)));
      holders.push(running.filter((_, i) => typeof rows[i] === "object"));
    }
    this.gone = EVERY_PARTITION.filter((partition) => holders[partition]!.length === 0);
    this.orphaned = EVERY_PARTITION.filter(
      (partition) => !holders[partition]!.some((node) => this.#owners[partition]!.includes(node)),
    );
  }

  /** The position of each partition's changed key. */
  get positions(): Uint8Array[] {
    return KEYS.changed.map((key) =>
      positionOf({ bucket: encodeUtf8(BUCKET), key: encodeUtf8(key) }, md5Digester),
    );
  }

  /** Reads each partition's key from all of its owners. Resolves with its value, "missing" or the error's code. */
  read(history: History): Promise<string[]> {
    return this.#forEach(history, (client, key) =>
      client.get(BUCKET, key, { pr: 3 }).then(
        (result) => result.text() ?? "missing",
        (error: unknown) => (error instanceof DynamoError ? error.code : String(error)),
      ),
    );
  }

  async deleteLateKeys(): Promise<void> {
    await this.#forEach("late", async (client, key) => {
      if ((await client.get(BUCKET, key)).exists) await client.delete(BUCKET, key, ALL_OWNERS);
    });
  }

  /**
   * Checks every key on all of its owners: what survived is intact, and nothing deleted is back. In the `restored`
   * partitions, every missing key of the backup must be back, because a lost key looks like a deleted one.
   */
  async expectIntact(restored: readonly number[] = []): Promise<void> {
    const deleted = EVERY_PARTITION.map((partition) => (restored.includes(partition) ? "old" : "missing"));
    const changed = deleted.map((value, partition) => (this.gone.includes(partition) ? value : "new"));
    expect(await this.read("changed"), "changed keys, by partition").to.deep.equal(changed);
    expect(await this.read("deleted"), "deleted keys, by partition").to.deep.equal(deleted);
    expect(new Set(await this.read("late")), "late keys").to.deep.equal(new Set(["missing"]));
  }

  /** The HTTP status with which this node answers a get of a late key, in each partition. */
  statusesAt(node: FaultNode): Promise<number[]> {
    return Promise.all(
      KEYS.late.map(async (key) => (await fetch(`http://${node.client}/v1/kv/${BUCKET}/${key}?r=1`)).status),
    );
  }

  /**
   * Keeps reading the keys that an owner still has, through any node. A get may fail, but not miss its key.
   * Resolves with the wrong answers.
   */
  async keepReading(stop: AbortSignal): Promise<string[]> {
    const keys = KEYS.changed.filter((_, partition) => !this.orphaned.includes(partition));
    const wrong: string[] = [];
    for (let i = 0; keys.length > 0 && !stop.aborted; i++) {
      await sleep(THINK_MS);
      const nodes = this.#scene.cluster.nodes;
      const [node, key] = [nodes[Math.floor(Math.random() * nodes.length)]!, keys[i % keys.length]!];
      const client = new DynamoClient({ endpoints: [node.client], retries: 0 });
      try {
        const result = await client.get(BUCKET, key);
        if (!result.exists || result.text() !== "new") wrong.push(`${node.name} lacks the value of ${key}`);
      } catch (error) {
        if (!(error instanceof DynamoError)) throw error;
      } finally {
        client.close();
      }
    }
    return wrong;
  }

  async #forEach<T>(history: History, call: (client: DynamoClient, key: string) => Promise<T>): Promise<T[]> {
    const endpoints = (await this.#scene.runningMembers()).map(({ client }) => client);
    const client = new DynamoClient({ endpoints, timeoutMs: 30_000 });
    try {
      return await Promise.all(KEYS[history].map((key) => call(client, key)));
    } finally {
      client.close();
    }
  }
}

/** For each history, its key in each partition. */
const KEYS = { changed: keysOf("changed"), deleted: keysOf("deleted"), late: keysOf("late") };

function keysOf(history: History): string[] {
  const keys = new Map<number, string>();
  for (let i = 0; keys.size < PARTITIONS; i++) {
    // The padding spreads the rows over several pages.
    const key = `${history}-${i}`.padEnd(300, "_");
    const position = positionOf({ bucket: encodeUtf8(BUCKET), key: encodeUtf8(key) }, md5Digester);
    keys.set(partitionOf(position, PARTITIONS), key);
  }
  return EVERY_PARTITION.map((partition) => keys.get(partition)!);
}

const COUNTERS = Array.from({ length: 32 }, (_, i) => `counter-${i}`);
const FIRST_COUNT = 100;
/** Each counter gets an INCR about this often. */
const INCR_INTERVAL_MS = 2_000;

export async function setCounters(node: FaultNode): Promise<void> {
  const redis = openRedis(`redis://${node.redis}`);
  await new Promise((resolve) => redis.once("ready", resolve));
  for (const counter of COUNTERS) await redis.set(counter, FIRST_COUNT);
  redis.disconnect();
}

/**
 * Keeps sending INCR for every counter, and after `stop` until one more has succeeded. An INCR may fail, with or
 * without effect, but must otherwise count on. Resolves with the wrong answers.
 */
export async function keepCounting(node: FaultNode, stop: AbortSignal): Promise<string[]> {
  const wrong: string[] = [];
  const count = async (counter: string): Promise<void> => {
    // A connection runs its commands in turn, so a counter that fails would hold up the others.
    const redis = openRedis(`redis://${node.redis}`);
    let [last, failures] = [FIRST_COUNT, 0];
    while (node.isRunning || !stop.aborted) {
      await sleep(2 * INCR_INTERVAL_MS * Math.random());
      const value = await redis.incr(counter).catch(() => undefined);
      if (value === undefined) {
        failures += 1;
        continue;
      }
      if (value <= last || value > last + 1 + failures)
        wrong.push(`${counter} went from ${last} to ${value}`);
      [last, failures] = [value, 0];
      if (stop.aborted) break;
    }
    redis.disconnect();
  };
  await Promise.all(COUNTERS.map(count));
  return wrong;
}
