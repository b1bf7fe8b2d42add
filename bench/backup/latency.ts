import { randomBytes, randomInt } from "node:crypto";
import { setTimeout as pause } from "node:timers/promises";
import { parseArgs } from "node:util";
import { Worker } from "node:worker_threads";
import { DynamoClient } from "../../client/client.ts";
import type { Entry } from "../../client/entry.ts";
import { type Cluster, OWN_DIST, startCluster } from "../cluster.ts";
import { median } from "../median.ts";
import { whileRunning } from "../run.ts";
import { BackupGate } from "./backup-gate.ts";
import type { EndlessBackups } from "./endless-backups.ts";

/**
 * What clients notice of a backup. Gets and puts come at a fixed rate, whether or not they are answered. The
 * backup runs and stands still in turns, so other work on the machine disturbs both sides.
 */
const { values } = parseArgs({
  options: { rate: { type: "string", default: "500" }, rounds: { type: "string", default: "45" } },
});
const KEYS = 10_000;
/** No divisor of a second, so that what nodes do each second meets both sides. */
const TURN_MS = 830;
const WARM_UP_MS = 15_000;
const ALONE_MS = 3_000;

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

  /** Returns how long each call took, from when it was due. So a late generator hides nothing. */
  async run(goesOn: (sinceMs: number) => boolean): Promise<number[]> {
    const calls: Promise<number>[] = [];
    const beganMs = performance.now();
    for (let dueMs = beganMs; goesOn(dueMs - beganMs); dueMs += 1_000 / Number(values.rate)) {
      if (dueMs > performance.now()) await pause(dueMs - performance.now());
      calls.push(this.#call(Math.min(dueMs, performance.now())));
    }
    return Promise.all(calls);
  }

  async #call(dueMs: number): Promise<number> {
    const at = randomInt(KEYS);
    const entry = this.#entries[at]!;
    this.#entries[at] = await (randomInt(2) === 0
      ? this.#client.get("b", entry.key)
      : this.#client.put(entry, randomBytes(1_024)));
    return performance.now() - dueMs;
  }
}

/** The times of the calls in two turns. */
interface Round {
  readonly without: readonly number[];
  readonly beside: readonly number[];
}

async function roundOf(load: SteadyLoad, gate: BackupGate, isBackupFirst: boolean): Promise<Round> {
  const runWithout = (): Promise<number[]> => load.run((sinceMs) => sinceMs < TURN_MS);
  const before = isBackupFirst ? undefined : await runWithout();
  const beside = await runBeside(load, gate, TURN_MS);
  return { beside, without: before ?? (await runWithout()) };
}

/** Ends when the backup stands still. So none of its work falls into the other turn. */
function runBeside(load: SteadyLoad, gate: BackupGate, ms: number): Promise<number[]> {
  gate.open();
  return load.run((sinceMs) => {
    if (sinceMs >= ms) gate.close();
    return !gate.isClosed;
  });
}

function quantileOf(rounds: readonly Round[], side: keyof Round, share: number): number {
  const sorted = Float64Array.from(rounds.flatMap((round) => round[side])).sort();
  return sorted[Math.floor(share * sorted.length)]!;
}

function report(rounds: readonly Round[]): void {
  const ratioOf = (some: readonly Round[], share = 0.99): number =>
    quantileOf(some, "beside", share) / quantileOf(some, "without", share);
  for (const share of [0.5, 0.9, 0.99]) {
    const both = (["without", "beside"] as const).map((side) => quantileOf(rounds, side, share).toFixed(1));
    console.log(
      `p${100 * share}: ${both.join(" ms, beside a backup ")} ms: ${ratioOf(rounds, share).toFixed(2)}`,
    );
  }
  // One stall delays many calls. So whole rounds are drawn again, and not single calls.
  const drawn = Array.from({ length: 100 }, () =>
    ratioOf(rounds.map(() => rounds[randomInt(rounds.length)]!)),
  );
  const [least, most] = drawn.sort((a, b) => a - b).filter((_, i) => i === 5 || i === 94) as [number, number];
  console.log(`ratio of p99, 90 % interval: ${least.toFixed(2)} to ${most.toFixed(2)}`);
  console.log(`p99 within a round, median: ${median(rounds.map((round) => ratioOf([round]))).toFixed(2)}`);
}

async function measure({ baseUrls, adminUrls }: Cluster, interrupted: AbortSignal): Promise<void> {
  const client = new DynamoClient({ endpoints: baseUrls });
  const load = new SteadyLoad(client);
  await load.fill();
  const [gate, copied] = [new BackupGate(), new Int32Array(new SharedArrayBuffer(4))];
  const workerData: EndlessBackups = { baseUrls, adminUrls, gate: gate.memory, copied };
  const backups = new Worker(new URL("endless-backups.ts", import.meta.url), { workerData });
  const takeCopied = (): number => Atomics.exchange(copied, 0, 0);
  const rounds: Round[] = [];
  try {
    await pause(ALONE_MS);
    takeCopied();
    await pause(ALONE_MS);
    console.log(`keys copied a second, without clients: ${Math.round((1_000 * takeCopied()) / ALONE_MS)}`);
    await runBeside(load, gate, WARM_UP_MS);
    takeCopied();
    while (rounds.length < Number(values.rounds) && !interrupted.aborted)
      rounds.push(await roundOf(load, gate, rounds.length % 2 === 1));
  } finally {
    await backups.terminate();
    client.close();
  }
  const calls = rounds.reduce((sum, { beside }) => sum + beside.length, 0);
  const perSecond = Math.round((takeCopied() * Number(values.rate)) / calls);
  console.log(`keys copied a second, beside ${calls} calls: ${perSecond}`);
  report(rounds);
}

await whileRunning(
  [(directory) => startCluster(directory, { name: "dynamokv", dist: OWN_DIST })],
  ([cluster], interrupted) => measure(cluster as Cluster, interrupted),
);
