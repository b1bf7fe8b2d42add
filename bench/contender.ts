import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, statSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import type { LoadPhase, LoadResult } from "./load.ts";

/** Something that runs and takes load: our cluster, the bare prototype, or another system. */
export interface Contender {
  readonly name: string;
  readonly conditions: Conditions;
  /** How many times the usual warm-up it needs. */
  readonly warmups: number;
  /** Rejects when the run is interrupted. */
  load(phase: LoadPhase, interrupted: AbortSignal): Promise<LoadResult>;
  /** CPU seconds that all processes have used so far. */
  cpuSeconds(): number;
  /** Memory of each process. */
  memory(): Memory[];
  /** What the data directories of all processes take from the disk. */
  diskBytes(): number;
  stop(): Promise<void>;
}

/** What a reader must know before comparing figures. */
export interface Conditions {
  readonly version: string;
  readonly settings: string;
  /** Whether an acknowledged write is on disk already. */
  readonly syncsFirst: boolean;
}

export interface Memory {
  readonly residentMib: number;
  /** Without the pages of files, which the kernel can take back at any time. */
  readonly anonymousMib: number;
}

export interface RunningProcess {
  readonly pid: number;
  readonly dataDir: string;
}

/** The part of a contender that its processes tell. */
export function usageOf(
  processes: readonly RunningProcess[],
): Pick<Contender, "cpuSeconds" | "memory" | "diskBytes"> {
  return {
    cpuSeconds: () => processes.reduce((sum, { pid }) => sum + cpuSecondsOf(pid), 0),
    memory: () => processes.map(({ pid }) => memoryOf(pid)),
    diskBytes: () => processes.reduce((sum, { dataDir }) => sum + bytesUnder(dataDir), 0),
  };
}

/** CPU seconds of all load generators that have ended so far. */
export function generatorCpuSeconds(): number {
  const [, , childrenUser, childrenSystem] = cpuTimes("self");
  return childrenUser! + childrenSystem!;
}

/** Includes threads that have ended. The sum is the scheduler's own count, and not one of clock ticks. */
function cpuSecondsOf(pid: number): number {
  const [user, system] = cpuTimes(pid);
  return user! + system!;
}

/** User and system time of the process, then of its children that have ended. */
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

/** Counts blocks, because some systems reserve space in files. A file may go away meanwhile. */
function bytesUnder(directory: string): number {
  let bytes = 0;
  for (const entry of readdirSync(directory, { withFileTypes: true })) {
    const path = join(directory, entry.name);
    if (entry.isDirectory()) bytes += bytesUnder(path);
    else if (entry.isFile() && entry.name !== "ballast")
      bytes += (statSync(path, { throwIfNoEntry: false })?.blocks ?? 0) * 512;
  }
  return bytes;
}

/**
 * Where everything lies that a benchmark installs or writes. It is in the checkout, because some machines
 * keep /tmp in memory, where a sync costs nothing.
 */
export const LOCAL = fileURLToPath(new URL("../.local", import.meta.url));

/** Keeps all its data below the directory. Stops what it started if it fails or is interrupted. */
export type Start = (directory: string, interrupted: AbortSignal) => Promise<Contender>;

/**
 * Starts the contenders, and lets them all run until the work is done. Then it stops them and deletes their
 * data. It also does that after Ctrl-C, or if the terminal is closed. Then it ends this process as the signal
 * asked.
 */
export async function whileRunning<T>(
  starts: readonly Start[],
  work: (contenders: readonly Contender[], interrupted: AbortSignal) => Promise<T>,
): Promise<T> {
  const interruption = new AbortController();
  let received: NodeJS.Signals | undefined;
  const interrupt = (signal: NodeJS.Signals): void => {
    received = signal;
    interruption.abort();
  };
  for (const signal of SIGNALS) process.on(signal, interrupt);
  mkdirSync(LOCAL, { recursive: true });
  const directory = mkdtempSync(join(LOCAL, "bench-"));
  const running: Contender[] = [];
  try {
    for (const start of starts) {
      running.push(await start(directory, interruption.signal));
      interruption.signal.throwIfAborted();
    }
    return await work(running, interruption.signal);
  } finally {
    await Promise.all(running.map((contender) => contender.stop()));
    rmSync(directory, { recursive: true, force: true });
    for (const signal of SIGNALS) process.off(signal, interrupt);
    if (received !== undefined) process.kill(process.pid, received);
  }
}

const SIGNALS = ["SIGINT", "SIGTERM", "SIGHUP"] as const;
