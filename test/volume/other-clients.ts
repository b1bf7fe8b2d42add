import { randomInt, randomUUID } from "node:crypto";
import { parentPort } from "node:worker_threads";
import { runOpenLoop } from "../../bench/overload/generator.ts";

/**
 * A worker thread that generates an open-loop load of half gets and half puts. For each job it posts the p99
 * latency in milliseconds, or Infinity if a request failed. On the test's own thread, the requests would
 * stall while it processes a scan page.
 */
export interface LoadJob {
  readonly baseUrls: readonly string[];
  readonly seconds: number;
  /** The number of keys in the bucket `all`, which are numbered from 0. */
  readonly keys: number;
}

const PER_SECOND = 400;

async function measureP99({ baseUrls, seconds, keys }: LoadJob): Promise<number> {
  const nextRequest = (): string =>
    randomInt(2) === 0
      ? `GET /v1/kv/all/${randomInt(keys)} HTTP/1.1\r\nHost: localhost\r\n\r\n`
      : `PUT /v1/kv/others/${randomUUID()} HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n\r\nv`;
  const { steps } = await runOpenLoop(
    { baseUrls, maxConnections: 256, deadlineMs: 5_000, nextRequest },
    { steps: [{ ratePerSecond: PER_SECOND, seconds }], arrivals: "poisson", random: Math.random },
  );
  const { scheduled, good, goodMs } = steps[0]!;
  return good === scheduled ? goodMs!.p99 : Infinity;
}

parentPort!.on(
  "message",
  (job: LoadJob) => void measureP99(job).then((p99Ms) => parentPort!.postMessage(p99Ms)),
);
