import { randomBytes, randomUUID } from "node:crypto";
import type { DynamoClient } from "../client/client.ts";
import { DynamoError } from "../client/errors.ts";

export interface LoadOrder {
  readonly seconds: number;
  /** Share of the calls that are gets: 0 to 1. The others are puts. */
  readonly reads: number;
  readonly valueBytes: number;
}

export interface LoadResult {
  readonly gets: Latencies;
  readonly puts: Latencies;
  /** How many calls failed, by the code of the error. */
  readonly errors: ReadonlyMap<string, number>;
  readonly seconds: number;
  /** Of one core, how much this process used: 0 to 1, and more if it had other threads. */
  readonly ownCores: number;
}

/** Calls under way at once: as many as the client sends. */
const CALLERS = 64;
const KEYS_OF_CALLER = 10;
const BUCKET = "bench";
const TTL_SECONDS = 600;
/** For the first write of a key. It is not measured, and a cluster that was just started is slow. */
const MAX_FIRST_MS = 30_000;

/**
 * Loads a cluster through the client, as a service does. Each caller has keys of its own and waits for each
 * answer. The values expire after ten minutes. Before the time begins, each key is written once. Rejects if
 * that fails.
 */
export async function runLoad(client: DynamoClient, order: LoadOrder): Promise<LoadResult> {
  const value = randomBytes(order.valueBytes);
  const [gets, puts] = [new Latencies(), new Latencies()];
  const errors = new Map<string, number>();
  const run = randomUUID();
  const write = { ttlSeconds: TTL_SECONDS };
  const first = { ...write, timeoutMs: MAX_FIRST_MS };
  const names = Array.from({ length: CALLERS }, (_, caller) =>
    Array.from({ length: KEYS_OF_CALLER }, (_key, key) => `${run}/${caller}/${key}`),
  );
  const entries = await Promise.all(
    names.map((keys) => Promise.all(keys.map((key) => client.putBlind(BUCKET, key, value, first)))),
  );
  const beganMs = performance.now();
  const cpuBefore = process.cpuUsage();
  const endMs = beganMs + order.seconds * 1_000;
  const call = async (caller: number): Promise<void> => {
    const own = entries[caller]!;
    for (let nowMs = performance.now(); nowMs < endMs; nowMs = performance.now()) {
      const at = Math.floor(Math.random() * KEYS_OF_CALLER);
      const isGet = Math.random() < order.reads;
      try {
        if (isGet) await client.get(BUCKET, own[at]!.key);
        else own[at] = await client.put(own[at]!, value, write);
        (isGet ? gets : puts).add(performance.now() - nowMs);
      } catch (error) {
        if (!(error instanceof DynamoError)) throw error;
        errors.set(error.code, (errors.get(error.code) ?? 0) + 1);
      }
    }
  };
  await Promise.all(names.map((_, caller) => call(caller)));
  const seconds = (performance.now() - beganMs) / 1_000;
  const { user, system } = process.cpuUsage(cpuBefore);
  return { gets, puts, errors, seconds, ownCores: (user + system) / 1e6 / seconds };
}

/**
 * Counts how long calls took. Each class is 2 % wider than the one before it. So quantiles are that exact,
 * and a run of any length takes the same memory.
 */
export class Latencies {
  readonly #classes: number[] = [];
  #count = 0;

  get count(): number {
    return this.#count;
  }

  add(ms: number): void {
    const index = Math.max(0, Math.ceil(Math.log(ms / LEAST_MS) / STEP));
    this.#classes[index] = (this.#classes[index] ?? 0) + 1;
    this.#count += 1;
  }

  /** Milliseconds within which this share of the calls ended: 0 to 1. Undefined without a call. */
  quantile(share: number): number | undefined {
    let left = Math.max(1, Math.ceil(this.#count * share));
    // Not `findIndex`, because classes without a call are missing.
    for (const [index, calls = 0] of this.#classes.entries()) {
      left -= calls;
      if (left <= 0) return LEAST_MS * Math.exp(index * STEP);
    }
    return undefined;
  }
}

const LEAST_MS = 0.01;
const STEP = Math.log(1.02);
