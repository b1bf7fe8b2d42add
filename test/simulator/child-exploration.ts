import { spawn } from "node:child_process";
import { fileURLToPath } from "node:url";
import {
  addExploration,
  emptyExploration,
  type Exploration,
  type ExplorationProgress,
  type ExplorationRange,
  listSeeds,
} from "./exploration.ts";
import type { Selection } from "./scenario.ts";

/** Runs ranges of seeds in child processes. */

/**
 * The maximum number of seeds per child. The first fifty run at half speed while the JIT compiler warms up.
 */
const MAX_SEEDS_PER_CHILD = 1_000;

/**
 * A seed creates little long-lived garbage, so a large young generation is collected rarely and has few
 * survivors.
 */
const NODE_OPTIONS = ["--max-semi-space-size=32", "--single-threaded-gc"];

/**
 * A stopped child exits after its current seed, within a second. One that hangs is killed after this time.
 */
const MAX_STOP_MS = 10_000;

interface Progress {
  readonly progress?: (snapshot: ExplorationProgress) => void;
}

/**
 * Runs a range of seeds in parallel child processes. If one child dies, the others are stopped, and the
 * result contains only the seeds that ran until then.
 */
export async function exploreInChildren(
  range: Omit<ExplorationRange, "progress">,
  jobs: number,
  progress: (snapshot: ExplorationProgress) => void,
): Promise<Exploration> {
  const main = fileURLToPath(new URL("main.ts", import.meta.url));
  const totals = emptyExploration();
  const running = new Map<number, ExplorationProgress>();
  const reportProgress = (): void => {
    const snapshots = [...running.values(), { seeds: totals.seeds, violated: totals.failed.length }];
    progress({ seeds: total(snapshots, "seeds"), violated: total(snapshots, "violated") });
  };
  const abortOnCrash = new AbortController();
  const signal =
    range.signal === undefined ? abortOnCrash.signal : AbortSignal.any([range.signal, abortOnCrash.signal]);
  const seeds = listSeeds(range);
  const seedsPerChild = Math.min(MAX_SEEDS_PER_CHILD, Math.ceil(range.count / jobs));
  const runWorker = async (): Promise<void> => {
    while (seeds.length > 0 && !signal.aborted && !(range.stopAtFirst && totals.failed.length > 0)) {
      const from = seeds[0]!;
      const childRange = { ...range, from, count: seeds.splice(0, seedsPerChild).length, signal };
      const childProgress = (snapshot: ExplorationProgress): void => {
        running.set(from, snapshot);
        reportProgress();
      };
      try {
        addExploration(totals, await exploreInChild(main, { ...childRange, progress: childProgress }));
      } catch (error) {
        process.stderr.write(`${error instanceof Error ? error.message : String(error)}\n`);
        abortOnCrash.abort();
      }
      running.delete(from);
      reportProgress();
    }
  };
  await Promise.all(Array.from({ length: jobs }, runWorker));
  totals.failed.sort((a, b) => a.seed - b.seed);
  return totals;
}

/** Runs seeds in one child process. Throws if the child crashes or has to be killed. */
export async function exploreInChild(
  main: string,
  range: Omit<ExplorationRange, "progress"> & Progress,
): Promise<Exploration> {
  const { from, count, features = [], stopAtFirst, signal, progress } = range;
  const seeds = ["--json", "--seeds", String(count), "--from", String(from)];
  if (features.length > 0) seeds.push("--with", features.join());
  seeds.push(...selectionOptions(range));
  const args = [...NODE_OPTIONS, main, ...seeds, ...(stopAtFirst ? ["--stop-at-first"] : [])];
  const child = spawn(process.execPath, args, { stdio: ["ignore", "pipe", "inherit", "ipc"] });
  let output = "";
  child.stdout!.setEncoding("utf8").on("data", (text: string) => (output += text));
  if (progress !== undefined) child.on("message", (snapshot) => progress(snapshot as ExplorationProgress));
  let killTimer: NodeJS.Timeout | undefined;
  const stop = (): void => {
    child.kill("SIGTERM");
    killTimer = setTimeout(() => child.kill("SIGKILL"), MAX_STOP_MS);
  };
  if (signal?.aborted === true) stop();
  signal?.addEventListener("abort", stop, { once: true });
  try {
    const status = await new Promise<number | string | null>((resolve, reject) =>
      child.on("close", (code, exitSignal) => resolve(code ?? exitSignal)).on("error", reject),
    );
    if (status !== 0 && status !== 1)
      throw new Error(`the child process for the seeds from ${from} exited with ${status}`);
  } finally {
    clearTimeout(killTimer);
    signal?.removeEventListener("abort", stop);
  }
  return JSON.parse(output) as Exploration;
}

/** The command-line options for a selection. */
export function selectionOptions({ workloads, phases }: Selection): string[] {
  return [
    ...(workloads === undefined ? [] : [`--only-workloads=${workloads.join()}`]),
    ...(phases === undefined ? [] : [`--only-phases=${phases.join()}`]),
  ];
}

function total(snapshots: readonly ExplorationProgress[], field: keyof ExplorationProgress): number {
  return snapshots.reduce((sum, snapshot) => sum + snapshot[field], 0);
}
