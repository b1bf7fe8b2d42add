import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, statSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import type { LoadPhase, LoadResult } from "./load.ts";

/** The interface of a system under test, its resource usage, and its lifecycle. */

/** A running system under test: DynamoKV, the minimal prototype, or another database. */
export interface SystemUnderTest {
  readonly name: string;
  readonly conditions: Conditions;
  /** A multiplier for the warm-up time. */
  readonly warmupFactor: number;
  /** Rejects if the run is interrupted. */
  load(phase: LoadPhase, interrupted: AbortSignal): Promise<LoadResult>;
  /** The CPU seconds used by all processes so far. */
  cpuSeconds(): number;
  /** Memory usage per process. */
  memory(): Memory[];
  /** The disk usage of all data directories. */
  diskBytes(): number;
  stop(): Promise<void>;
}

/** What a reader needs to know before comparing results. */
export interface Conditions {
  readonly version: string;
  readonly settings: string;
  /** Whether writes are on disk before they are acknowledged. */
  readonly syncsBeforeAck: boolean;
}

export interface Memory {
  readonly residentMib: number;
  /** Excludes file-backed pages, which the kernel can reclaim at any time. */
  readonly anonymousMib: number;
}

export interface RunningProcess {
  readonly pid: number;
  readonly dataDir: string;
}

/** Implements the resource usage methods of a SystemUnderTest from its processes. */
export function usageOf(
  processes: readonly RunningProcess[],
): Pick<SystemUnderTest, "cpuSeconds" | "memory" | "diskBytes"> {
  return {
    cpuSeconds: () => processes.reduce((sum, { pid }) => sum + cpuSecondsOf(pid), 0),
    memory: () => processes.map(({ pid }) => memoryOf(pid)),
    diskBytes: () => processes.reduce((sum, { dataDir }) => sum + diskUsage(dataDir), 0),
  };
}

/** The CPU seconds of all load generators that have exited so far. */
export function generatorCpuSeconds(): number {
  const [, , childrenUser, childrenSystem] = cpuTimes("self");
  return childrenUser! + childrenSystem!;
}

/**
 * Includes threads that have exited. The sum comes from the scheduler's accounting, not from sampled clock
 * ticks.
 */
function cpuSecondsOf(pid: number): number {
  const [user, system] = cpuTimes(pid);
  return user! + system!;
}

/** The user and system time of the process, then of its exited children. */
function cpuTimes(pid: number | "self"): number[] {
  const stat = readFileSync(`/proc/${pid}/stat`, "utf8");
  const fields = stat.slice(stat.lastIndexOf(")") + 2).split(" ");
  return fields.slice(11, 15).map((hundredths) => Number(hundredths) / 100);
}

function memoryOf(pid: number): Memory {
  const text = readFileSync(`/proc/${pid}/status`, "utf8");
  const mib = (name: string): number =>
    Number(new RegExp(`^${name}:\\s+(\\d+) kB`, "m").exec(text)?.[1] ?? 0) / 1_024;
  return { residentMib: mib("VmRSS"), anonymousMib: mib("RssAnon") };
}

/** Counts blocks, because some systems preallocate file space. Files may be deleted during the walk. */
function diskUsage(directory: string): number {
  let bytes = 0;
  for (const entry of readdirSync(directory, { withFileTypes: true })) {
    const path = join(directory, entry.name);
    if (entry.isDirectory()) bytes += diskUsage(path);
    else if (entry.isFile() && entry.name !== "ballast")
      bytes += (statSync(path, { throwIfNoEntry: false })?.blocks ?? 0) * 512;
  }
  return bytes;
}

/**
 * Where benchmarks install software and write data. It is inside the checkout because on some machines /tmp
 * is in memory, where fsync is free.
 */
export const BENCH_DIRECTORY = fileURLToPath(new URL("../.local", import.meta.url));

/**
 * Starts a system with all its data under `directory`. Cleans up after itself if it fails or is
 * interrupted.
 */
export type StartSystem = (directory: string, interrupted: AbortSignal) => Promise<SystemUnderTest>;

/**
 * Starts the systems, runs `work`, then stops them and deletes their data. It also cleans up on Ctrl-C or
 * when the terminal is closed, and then re-raises the signal.
 */
export async function withSystems<T>(
  starts: readonly StartSystem[],
  work: (systems: readonly SystemUnderTest[], interrupted: AbortSignal) => Promise<T>,
): Promise<T> {
  const interruption = new AbortController();
  let received: NodeJS.Signals | undefined;
  const interrupt = (signal: NodeJS.Signals): void => {
    received = signal;
    interruption.abort();
  };
  for (const signal of SIGNALS) process.on(signal, interrupt);
  mkdirSync(BENCH_DIRECTORY, { recursive: true });
  const directory = mkdtempSync(join(BENCH_DIRECTORY, "bench-"));
  const running: SystemUnderTest[] = [];
  try {
    for (const start of starts) {
      running.push(await start(directory, interruption.signal));
      interruption.signal.throwIfAborted();
    }
    return await work(running, interruption.signal);
  } finally {
    await Promise.all(running.map((system) => system.stop()));
    rmSync(directory, { recursive: true, force: true });
    for (const signal of SIGNALS) process.off(signal, interrupt);
    if (received !== undefined) process.kill(process.pid, received);
  }
}

const SIGNALS = ["SIGINT", "SIGTERM", "SIGHUP"] as const;
