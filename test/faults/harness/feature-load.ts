import { randomInt } from "node:crypto";
import { setTimeout as pause } from "node:timers/promises";
import type { LocalNode } from "../../../cli/local/layout.ts";
import { DynamoClient } from "../../../client/client.ts";
import { DynamoError } from "../../../client/errors.ts";
import { mapConcurrently } from "../../../node/redis/commands/command.ts";
import type { Backup } from "../../support/load/backup-load.ts";
import type { Violation } from "../../support/load/checker.ts";
import { HISTORY_STATUS, statusAfter } from "../../support/load/client-session.ts";
import {
  type Call,
  checkElements,
  checkOrder,
  type Element,
  type ElementsRead,
  expectedState,
  type Interval,
} from "../../support/load/elements.ts";
import type { Operation, OperationLog } from "../../support/load/operation-log.ts";
import { openRedis } from "../../support/api/redis-client.ts";
import {
  type Connection,
  elementName,
  type Feature,
  features,
  REDIS_BUCKET,
} from "../../support/load/workloads/features.ts";
import { eventually } from "../../support/until.ts";

/**
 * The clients of the mixed run that use documents, items, expiry and Redis. Each node has its own clients, so
 * every side of a fault gets requests. They add, remove and read the elements of shared keys, and every read
 * is checked against the calls so far.
 */
const CLIENTS_PER_NODE = 2;
const MAX_THINK_MS = 1_200;
const TIMEOUT_MS = 5_000;
const TTL_SECONDS = [3, 30] as const;
/** Half of the reads and removes go to this many latest keys or elements, and the rest to any. */
const RECENT = 8;
/** A watch returns the latest state within 15 seconds and one read. */
const MAX_WATCH_MS = 60_000;

export class FeatureLoad {
  readonly histories = features.map((feature) => new FeatureHistory(feature));
  readonly #nodes: readonly LocalNode[];
  readonly #log: OperationLog;
  readonly #retrying: DynamoClient;
  /** The latest state that each watch has yielded, by key. */
  readonly #watched = new Map<string, readonly string[]>();
  #stopping = false;
  #running: Promise<unknown> = Promise.resolve();

  constructor(nodes: readonly LocalNode[], log: OperationLog) {
    this.#nodes = nodes;
    this.#log = log;
    this.#retrying = new DynamoClient({ endpoints: nodes.map(({ client }) => client) });
  }

  start(): void {
    this.#running = Promise.all(
      this.#nodes.map((node) =>
        this.#withConnection(node, (connection) =>
          Promise.all(Array.from({ length: CLIENTS_PER_NODE }, () => this.#work(connection, node))),
        ),
      ),
    );
    // `stop` rethrows this error. Without a handler, a rejection before `stop` would crash the process.
    this.#running.catch(() => undefined);
  }

  /** Resolves when all calls in flight have finished. The watches continue until `close`. */
  async stop(): Promise<void> {
    this.#stopping = true;
    await this.#running;
  }

  close(): void {
    this.#retrying.close();
  }

  /**
   * Reads and checks every key through this node. Throws if a key cannot be read.
   * @param backup set if the node's cluster was restored from this backup
   */
  async readBack(node: LocalNode, backup?: Interval): Promise<void> {
    await this.#withConnection(node, async (connection) => {
      for (const history of this.histories) {
        const source = backup === undefined ? "final read" : "restored cluster";
        await mapConcurrently(history.keys, (key) =>
          eventually(() => history.read(connection, key, { source, backup })),
        );
      }
    });
  }

  checkBackup({ id, entries, startedMs, endedMs }: Backup): void {
    for (const history of this.histories) {
      const { bucket, decode } = history.feature;
      for (const key of history.keys)
        history.check(
          { key, names: entries(bucket, key).flatMap(decode), startedMs, endedMs },
          `backup ${id}`,
        );
    }
  }

  /** Checks that every watch arrives at the final state. The load must have stopped. */
  async checkWatches(): Promise<void> {
    const startedMs = performance.now();
    for (const history of this.histories.filter(({ feature }) => feature.watch !== undefined)) {
      for (const key of history.keys) {
        const latest = (): ElementsRead => ({
          key,
          names: this.#watched.get(key) ?? [],
          startedMs,
          endedMs: Infinity,
        });
        const isCurrent = (): boolean => checkElements(latest(), history.elementsOf(key)).length === 0;
        while (!isCurrent() && performance.now() < startedMs + MAX_WATCH_MS) await pause(500);
        history.check(latest(), "watch");
        history.count("watches checked");
      }
    }
  }

  async #withConnection(node: LocalNode, use: (connection: Connection) => Promise<unknown>): Promise<void> {
    const http = new DynamoClient({ endpoints: [node.client], retries: 0, timeoutMs: TIMEOUT_MS });
    const redis = openRedis(`redis://${node.redis}`, { commandTimeout: TIMEOUT_MS });
    try {
      await use({ http, redis, retrying: this.#retrying });
    } finally {
      http.close();
      redis.disconnect();
    }
  }

  async #work(connection: Connection, node: LocalNode): Promise<void> {
    while (!this.#stopping) {
      await pause(Math.random() * MAX_THINK_MS);
      const history = this.histories[randomInt(this.histories.length)]!;
      // The command would not be sent, but its error would not prove that.
      if (history.feature.bucket === REDIS_BUCKET && connection.redis.status !== "ready") continue;
      const [startedMs, roll] = [performance.now(), Math.random()];
      const kind = roll < 0.4 && history.keys.length > 0 ? "read" : "write";
      let status: Operation["status"] = "ok";
      try {
        if (kind === "read") await history.read(connection, pick(history.keys), { source: node.name });
        else if (roll < 0.65 && history.canRemove) await history.remove(connection);
        else await history.add(connection, (key) => void this.#watch(history, key));
      } catch (error) {
        if (!isUnavailability(error)) history.reportError(node.name, error);
        status = statusAfter(error, true);
        if (kind === "read" && status === "unknown") status = "rejected";
      }
      const workload = history.feature.name;
      this.#log.add({ side: node.name, workload, kind, startedMs, endedMs: performance.now(), status });
    }
  }

  async #watch(history: FeatureHistory, key: string): Promise<void> {
    const { watch } = history.feature;
    if (watch === undefined) return;
    // Only the first read of a watch can fail for lack of nodes.
    for (;;) {
      try {
        for await (const names of watch(this.#retrying, key)) this.#watched.set(key, names);
        return;
      } catch (error) {
        if (error instanceof DynamoError && error.code === "aborted") return;
        if (!isUnavailability(error)) return history.reportError("watch", error);
        await pause(MAX_THINK_MS);
      }
    }
  }
}

interface StoredElement extends Element {
  readonly key: string;
  readonly index: number;
  readonly removes: Call[];
}

/** Makes the calls of one feature, records them, and checks what reads return. The calls rethrow their errors. */
export class FeatureHistory {
  readonly feature: Feature;
  readonly keys: string[] = [];
  readonly violations: Violation[] = [];
  /** How often each kind of call was acknowledged and each kind of check was made. */
  readonly coverage: Record<string, number>;
  readonly #elements = new Map<string, StoredElement[]>();
  readonly #removable: StoredElement[] = [];

  constructor(feature: Feature) {
    this.feature = feature;
    const { remove, expiresAfter, watch } = feature;
    this.coverage = {
      adds: 0,
      ...(remove && { removes: 0 }),
      reads: 0,
      "checked as present": 0,
      ...((remove ?? expiresAfter) && { "checked as absent": 0 }),
      ...(watch && { "watches checked": 0 }),
    };
  }

  get canRemove(): boolean {
    return this.#removable.length > 0;
  }

  elementsOf(key: string): readonly Element[] {
    return this.#elements.get(key) ?? [];
  }

  async add(connection: Connection, onNewKey: (key: string) => void): Promise<void> {
    const { feature, keys } = this;
    if (keys.length === 0 || this.elementsOf(keys.at(-1)!).length === feature.size) {
      keys.push(`${feature.name.replaceAll(" ", "-")}-${keys.length}`);
      this.#elements.set(keys.at(-1)!, []);
      onNewKey(keys.at(-1)!);
    }
    const key = keys.at(-1)!;
    const index = this.elementsOf(key).length;
    const add = this.#begin("add");
    const element = { key, index, name: elementName(key, index), add, removes: add.ttlMs ? [add] : [] };
    this.#elements.get(key)!.push(element);
    await this.#execute(add, (ttlSeconds) => feature.add(connection, { ...element, ttlSeconds }));
    this.count("adds");
    if (feature.remove !== undefined) this.#removable.push(element);
  }

  async remove(connection: Connection): Promise<void> {
    const element = pick(this.#removable);
    this.#removable.splice(this.#removable.indexOf(element), 1);
    const call = this.#begin("remove");
    element.removes.push(call);
    try {
      await this.#execute(call, (ttlSeconds) => this.feature.remove!(connection, { ...element, ttlSeconds }));
      this.count("removes");
    } finally {
      // A failed remove is repeated later. A TTL is not, because the first call could still override it.
      if (call.status !== "ok" && call.ttlMs === undefined) this.#removable.push(element);
    }
  }

  async read(
    connection: Connection,
    key: string,
    { source, backup }: { source: string; backup?: Interval | undefined },
  ): Promise<void> {
    const startedMs = performance.now();
    const names = await this.feature.read(connection, key);
    this.count("reads");
    this.check({ key, names, startedMs, endedMs: performance.now(), backup }, source);
    if (this.feature.isOrdered) this.violations.push(...checkOrder({ key, names }));
  }

  /** @param source where the elements were read, for the messages */
  check(read: ElementsRead, source: string): void {
    const elements = this.elementsOf(read.key);
    const at = `${source} at ${new Date(performance.timeOrigin + read.startedMs).toISOString()}`;
    for (const violation of checkElements(read, elements))
      this.violations.push({ ...violation, detail: `${violation.detail} (${at})` });
    for (const state of elements.map((element) => expectedState(element, read)))
      if (state !== "either") this.count(`checked as ${state}`);
  }

  count(name: string): void {
    this.coverage[name]! += 1;
  }

  reportError(source: string, error: unknown): void {
    const detail = `${String(error)} (${source} at ${new Date().toISOString()})`;
    this.violations.push({ kind: "error", key: this.feature.name, detail });
  }

  toJSON(): object {
    return { workload: this.feature.name, elements: [...this.#elements.values()].flat() };
  }

  #begin(kind: "add" | "remove"): Call {
    const ttlMs = this.feature.expiresAfter === kind ? 1_000 * randomInt(...TTL_SECONDS) : undefined;
    return { startedMs: performance.now(), endedMs: Infinity, status: "pending", ttlMs };
  }

  async #execute(call: Call, send: (ttlSeconds: number) => Promise<unknown>): Promise<void> {
    try {
      await send((call.ttlMs ?? 0) / 1_000);
      call.status = "ok";
    } catch (error) {
      call.status = HISTORY_STATUS[statusAfter(error, false)];
      throw error;
    } finally {
      call.endedMs = performance.now();
    }
  }
}

function pick<T>(all: readonly T[]): T {
  return all.at(-1 - randomInt(Math.random() < 0.5 ? Math.min(RECENT, all.length) : all.length))!;
}

/** Whether a fault explains the error. It does not explain a wrong type or an exceeded quota, for example. */
export function isUnavailability(error: unknown): boolean {
  if (error instanceof DynamoError)
    return error.status === 503 || ["unreachable", "connection_lost", "timeout"].includes(error.code);
  const redisErrors =
    /^(?:LOADING|UNCERTAIN|OOM(?!.*quota)|Command timed out|Reached the max retries|Stream isn't)/;
  return error instanceof Error && redisErrors.test(error.message);
}
