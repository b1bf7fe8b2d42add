import { randomBytes, randomInt } from "node:crypto";
import { setTimeout as pause } from "node:timers/promises";
import { parseArgs } from "node:util";
import { Worker } from "node:worker_threads";
import { Latencies } from "../../client/bench/latencies.ts";
import { DynamoClient } from "../../client/dynamo-client.ts";
import type { Entry } from "../../client/entry.ts";
import { type Cluster, OWN_DIST, startCluster } from "../cluster.ts";
import { median } from "../median.ts";
import { whileRunning } from "../run.ts";
import type { EndlessBackups } from "./endless-backups.ts";

/**
 * What clients notice of a backup. Gets and puts come at a fixed rate, whether or not they are answered. The
 * backup runs and stands still in turns, so other work on the machine disturbs both sides.
 */
const { values } = parseArgs({
  options: { rate: { type: "string", default: "500" }, rounds: { type: "string", default: "56" } },
});
const KEYS = 5_000;
/** No divisor of a second, so that what nodes do each second meets both sides. */
const TURN_MS = 430;
const WARM_UP_MS = 15_000;

class SteadyLoad {
  readonly #client: DynamoClient;
  readonly #entries: Entry[] = [];

  constructor(client: DynamoClient) {
    this.#client = client;
  }

  async fill(): Promise<void> {
    let next = 0;
    const work = async (): Promise<void> => {
      while (next < KEYS)
        this.#entries.push(await this.#client.putBlind("b", `k${next++}`, randomBytes(1_024)));
    };
    await Promise.all(Array.from({ length: 32 }, work));
  }

  async run(ms: number, latencies: readonly Latencies[]): Promise<void> {
    const calls: Promise<void>[] = [];
    const beganMs = performance.now();
    for (let dueMs = beganMs; dueMs < beganMs + ms; dueMs += 1_000 / Number(values.rate)) {
      if (dueMs > performance.now()) await pause(dueMs - performance.now());
      calls.push(this.#call(latencies));
    }
    await Promise.all(calls);
  }

  async #call(latencies: readonly Latencies[]): Promise<void> {
    const [at, beganMs] = [randomInt(KEYS), performance.now()];
    const entry = this.#entries[at]!;
    this.#entries[at] = await (randomInt(2) === 0
      ? this.#client.get("b", entry.key)
      : this.#client.put(entry, randomBytes(1_024)));
    for (const each of latencies) each.add(performance.now() - beganMs);
  }
}

async function measure({ baseUrls, adminUrls }: Cluster, interrupted: AbortSignal): Promise<void> {
  const client = new DynamoClient({ endpoints: baseUrls });
  const load = new SteadyLoad(client);
  await load.fill();
  const shared = (): Int32Array => new Int32Array(new SharedArrayBuffer(4));
  const workerData: EndlessBackups = { baseUrls, adminUrls, gate: shared().fill(1), copied: shared() };
  const backups = new Worker(new URL("endless-backups.js", import.meta.url), { workerData });
  const all = [new Latencies(), new Latencies()] as const;
  const ratios: number[] = [];
  try {
    await load.run(WARM_UP_MS, []);
    Atomics.store(workerData.copied, 0, 0);
    while (ratios.length < Number(values.rounds) && !interrupted.aborted) {
      const round = [new Latencies(), new Latencies()] as const;
      for (const runs of ratios.length % 2 === 0 ? [0, 1] : [1, 0]) {
        Atomics.store(workerData.gate, 0, runs);
        Atomics.notify(workerData.gate, 0);
        await load.run(TURN_MS, [all[runs]!, round[runs]!]);
      }
      ratios.push(round[1].quantile(0.99)! / round[0].quantile(0.99)!);
    }
  } finally {
    await backups.terminate();
    client.close();
  }
  for (const share of [0.5, 0.9, 0.99]) {
    const [without, beside] = all.map((each) => each.quantile(share)!) as [number, number];
    console.log(
      `p${100 * share}: ${without.toFixed(1)} ms, beside a backup ${beside.toFixed(1)} ms: ${(beside / without).toFixed(2)}`,
    );
  }
  console.log(`p99 within a round, median: ${median(ratios).toFixed(2)}`);
  console.log(
    `keys copied a second: ${Math.round((1_000 * workerData.copied[0]!) / ratios.length / TURN_MS)}`,
  );
}

await whileRunning(
  [(directory) => startCluster(directory, { name: "dynamokv", dist: OWN_DIST })],
  ([cluster], interrupted) => measure(cluster as Cluster, interrupted),
);
