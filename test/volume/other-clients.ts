import { randomInt, randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { parentPort } from "node:worker_threads";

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
const TIMEOUT_MS = 5_000;
const NEW_KEY = { "X-Dynamo-Context": "none" };

async function measureP99({ baseUrls, seconds, keys }: LoadJob): Promise<number> {
  const send = async (n: number, dueMs: number): Promise<number> => {
    const [url, signal] = [`${baseUrls[n % baseUrls.length]}/v1/kv`, AbortSignal.timeout(TIMEOUT_MS)];
    const response = await (n % 2 === 0
      ? fetch(`${url}/all/${randomInt(keys)}`, { signal })
      : fetch(`${url}/others/${randomUUID()}`, { signal, method: "PUT", body: "v", headers: NEW_KEY }));
    await response.arrayBuffer();
    return response.ok ? performance.now() - dueMs : Infinity;
  };
  const requests: Promise<number>[] = [];
  const startMs = performance.now();
  for (let n = 0; n < seconds * PER_SECOND; n++) {
    const dueMs = startMs + (1_000 * n) / PER_SECOND;
    const waitMs = dueMs - performance.now();
    if (waitMs > 0) await sleep(waitMs);
    requests.push(send(n, dueMs).catch(() => Infinity));
  }
  const latencies = (await Promise.all(requests)).sort((a, b) => a - b);
  return latencies.includes(Infinity) ? Infinity : latencies[Math.floor(0.99 * latencies.length)]!;
}

parentPort!.on(
  "message",
  (job: LoadJob) => void measureP99(job).then((p99Ms) => parentPort!.postMessage(p99Ms)),
);
