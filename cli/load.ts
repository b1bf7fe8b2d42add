import { randomBytes, randomUUID } from "node:crypto";
import type { DynamoClient } from "../client/client.ts";
import { DynamoError } from "../client/errors.ts";

/** The closed-loop load generator and latency histogram behind `dynamokv bench`. */

export interface LoadOptions {
  readonly seconds: number;
  /** The fraction of requests that are gets, from 0 to 1. The rest are puts. */
  readonly readRatio: number;
  readonly valueBytes: number;
}

export interface LoadResult {
  readonly gets: LatencyHistogram;
  readonly puts: LatencyHistogram;
  /** The number of failed requests, by error code. */
  readonly errors: ReadonlyMap<string, number>;
  readonly seconds: number;
  /** The CPU usage of this process, in cores. It can exceed 1 because of helper threads. */
  readonly generatorCores: number;
}

/** Matches the client's default concurrency limit. */
const WORKERS = 64;
const KEYS_PER_WORKER = 10;
const BUCKET = "bench";
const TTL_SECONDS = 600;
/** For the initial write of each key, which is not measured and can be slow on a freshly started cluster. */
const PRELOAD_TIMEOUT_MS = 30_000;

/**
 * Generates load through the client library, as an application would. Each worker has its own keys and waits
 * for each response. Values expire after ten minutes. Every key is written once before the measurement
 * starts; rejects if that fails.
 */
export async function runLoad(client: DynamoClient, options: LoadOptions): Promise<LoadResult> {
  const value = randomBytes(options.valueBytes);
  const [gets, puts] = [new LatencyHistogram(), new LatencyHistogram()];
  const errors = new Map<string, number>();
  const runId = randomUUID();
  const writeOptions = { ttlSeconds: TTL_SECONDS };
  const preloadOptions = { ...writeOptions, timeoutMs: PRELOAD_TIMEOUT_MS };
  const names = Array.from({ length: WORKERS }, (_, worker) =>
    Array.from({ length: KEYS_PER_WORKER }, (_key, key) => `${runId}/${worker}/${key}`),
  );
  const entries = await Promise.all(
    names.map((keys) => Promise.all(keys.map((key) => client.putBlind(BUCKET, key, value, preloadOptions)))),
  );
  const startMs = performance.now();
  const cpuBefore = process.cpuUsage();
  const deadlineMs = startMs + options.seconds * 1_000;
  const runWorker = async (worker: number): Promise<void> => {
    const workerEntries = entries[worker]!;
    for (let monotonicMs = performance.now(); monotonicMs < deadlineMs; monotonicMs = performance.now()) {
      const index = Math.floor(Math.random() * KEYS_PER_WORKER);
      const isGet = Math.random() < options.readRatio;
      try {
        if (isGet) await client.get(BUCKET, workerEntries[index]!.key);
        else workerEntries[index] = await client.put(workerEntries[index]!, value, writeOptions);
        (isGet ? gets : puts).add(performance.now() - monotonicMs);
      } catch (error) {
        if (!(error instanceof DynamoError)) throw error;
        errors.set(error.code, (errors.get(error.code) ?? 0) + 1);
      }
    }
  };
  await Promise.all(names.map((_, worker) => runWorker(worker)));
  const seconds = (performance.now() - startMs) / 1_000;
  const { user, system } = process.cpuUsage(cpuBefore);
  return { gets, puts, errors, seconds, generatorCores: (user + system) / 1e6 / seconds };
}

/**
 * A latency histogram with exponential buckets, each 2 % wider than the last. Quantiles are accurate to 2 %,
 * and memory does not grow with the length of the run.
 */
export class LatencyHistogram {
  readonly #buckets: number[] = [];
  #count = 0;

  get count(): number {
    return this.#count;
  }

  add(ms: number): void {
    const index = Math.max(0, Math.ceil(Math.log(ms / MIN_LATENCY_MS) / STEP));
    this.#buckets[index] = (this.#buckets[index] ?? 0) + 1;
    this.#count += 1;
  }

  /** The latency in milliseconds at the given quantile, from 0 to 1. Undefined if there are no samples. */
  quantile(fraction: number): number | undefined {
    let remaining = Math.max(1, Math.ceil(this.#count * fraction));
    // The array is sparse, so empty buckets need a default.
    for (const [index, calls = 0] of this.#buckets.entries()) {
      remaining -= calls;
      if (remaining <= 0) return MIN_LATENCY_MS * Math.exp(index * STEP);
    }
    return undefined;
  }
}

const MIN_LATENCY_MS = 0.01;
const STEP = Math.log(1.02);
