import { randomBytes, randomUUID } from "node:crypto";
import type { DynamoClient } from "../client/client.ts";
import { DynamoError } from "../client/errors.ts";

/** The closed-loop load generator and latency histogram behind `dynamokv bench`. */


export interface LoadOrder {
  readonly seconds: number;
  /** The fraction of requests that are gets, from 0 to 1. The rest are puts. */
  readonly reads: number;
  readonly valueBytes: number;
}

export interface LoadResult {
  readonly gets: Latencies;
  readonly puts: Latencies;
  /** The number of failed requests, by error code. */
  readonly errors: ReadonlyMap<string, number>;
  readonly seconds: number;
  /** The CPU usage of this process, in cores. It can exceed 1 because of helper threads. */
  readonly ownCores: number;
}

/** Matches the client's default concurrency limit. */
const CALLERS = 64;
const KEYS_OF_CALLER = 10;
const BUCKET = "bench";
const TTL_SECONDS = 600;
/** For the initial write of each key, which is not measured and can be slow on a freshly started cluster. */
const MAX_FIRST_MS = 30_000;

/**
 * Generates load through the client library, as an application would. Each worker has its own keys and waits
 * for each response. Values expire after ten minutes. Every key is written once before the measurement
 * starts; rejects if that fails.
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
 * A latency histogram with exponential buckets, each 2 % wider than the last. Quantiles are accurate to 2 %,
 * and memory does not grow with the length of the run.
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

  /** The latency in milliseconds at the given quantile, from 0 to 1. Undefined if there are no samples. */
  quantile(share: number): number | undefined {
    let left = Math.max(1, Math.ceil(this.#count * share));
    // The array is sparse, so empty buckets need a default.
    for (const [index, calls = 0] of this.#classes.entries()) {
      left -= calls;
      if (left <= 0) return LEAST_MS * Math.exp(index * STEP);
    }
    return undefined;
  }
}

const LEAST_MS = 0.01;
const STEP = Math.log(1.02);
