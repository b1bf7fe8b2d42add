import {
  createReadStream,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
} from "node:fs";
import { availableParallelism, cpus, totalmem } from "node:os";
import { join } from "node:path";
import { finished } from "node:stream/promises";
import { fileURLToPath } from "node:url";

/** A system under test, its resource usage, and its lifecycle. */

/** How the load generator reaches a system. */
export interface Target {
  /** The name of its client in the load generator. */
  readonly client: string;
  /** The generator spreads its requests over one client for each entry. DynamoKV's own takes a list with commas. */
  readonly endpoints: readonly string[];
  /** The directory of the checkout whose Go client is used. The default is the working tree. */
  readonly checkout?: string;
  /** Fields of that client's `Config`. */
  readonly config?: Readonly<Record<string, unknown>>;
}

/** A running cluster of DynamoKV or of another database. */
export interface SystemUnderTest extends Target {
  readonly name: string;
  /** A release number, or for DynamoKV a commit. */
  readonly version: string;
  /** What a reader needs to know about its configuration. */
  readonly settings: string;
  /** Further clients, which a comparison measures beside its own. */
  readonly otherTargets?: readonly Target[];
  /** One process per node. */
  readonly pids: readonly number[];
  /** How many keys it stored before it started, if any. The benchmark then writes none before its gets. */
  readonly preloadedKeys?: number | undefined;
  /** The limit of each node, if it runs in a cgroup. */
  readonly memoryLimitMib?: number | undefined;
  /** The /proc entries of its compiler threads, if it has any. */
  readonly compilerThreads?: readonly string[];
  stop(): Promise<void>;
}

export const hasAllNodes = ({ pids }: SystemUnderTest): boolean =>
  pids.every((pid) => existsSync(`/proc/${pid}/exe`));

/** The user and system time of all nodes so far, including their threads and their exited children. */
export const cpuSecondsOf = (system: Pick<SystemUnderTest, "pids">): number =>
  sumStatFields(system.pids, [14, 15, 16, 17]) / 100;

/** The part of `cpuSecondsOf` that compiler threads have taken. */
export const compilerSecondsOf = ({ compilerThreads = [] }: SystemUnderTest): number =>
  sumStatFields(compilerThreads, [14, 15]) / 100;

/**
 * Returns entries of /proc, such as "70/task/82". V8 has no threads that only compile, so its helper threads count,
 * although they also collect garbage.
 */
export function findCompilerThreads(pid: number): string[] {
  const threads = readdirSync(`/proc/${pid}/task`).map((id) => `${pid}/task/${id}`);
  return threads.filter((thread) => {
    try {
      return /^C[12] Compiler|V8Worker/.test(readFileSync(`/proc/${thread}/comm`, "utf8"));
    } catch {
      // It has exited since the listing, which compiler threads are configured not to do.
      return false;
    }
  });
}

/** How often the nodes have waited for the disk to read a page of their code or of a mapped file. */
export const majorFaultsOf = (system: SystemUnderTest): number => sumStatFields(system.pids, [12]);

/**
 * Reads the nodes' mapped and open files. Some virtual machines drop the cached pages of an idle system. It leaves
 * nodes with a memory limit alone, because the pages that this process reads would not count against that.
 */
export async function warmPageCache({ pids, memoryLimitMib }: SystemUnderTest): Promise<void> {
  if (memoryLimitMib !== undefined) return;
  const inodes = new Set<number>();
  for (const pid of pids)
    for (const path of [
      ...(readFileSync(`/proc/${pid}/maps`, "utf8").match(/\/.*/g) ?? []),
      ...readdirSync(`/proc/${pid}/fd`).map((fd) => `/proc/${pid}/fd/${fd}`),
    ]) {
      const stat = statSync(path, { throwIfNoEntry: false });
      if (stat?.isFile() !== true || inodes.has(stat.ino)) continue;
      inodes.add(stat.ino);
      // The node may have closed the file since.
      await finished(createReadStream(path, { highWaterMark: 1 << 20 }).resume()).catch(() => undefined);
    }
}

/** Fields are numbered as in proc_pid_stat(5). The second is the command, which may contain spaces. */
function sumStatFields(entries: readonly (number | string)[], fields: readonly number[]): number {
  const values = entries.flatMap((entry) => {
    const stat = readFileSync(`/proc/${entry}/stat`, "utf8");
    const fromThird = stat.slice(stat.lastIndexOf(")") + 2).split(" ");
    return fields.map((field) => Number(fromThird[field - 3]));
  });
  return values.reduce((sum, value) => sum + value, 0);
}

/** The time so far in which the hypervisor did not let a core of this machine run, summed over the cores. */
export const stolenMs = (): number => 10 * Number(readFileSync("/proc/stat", "utf8").split(/\s+/)[8]);

/** The resident memory of a process without file-backed pages, which the kernel can reclaim at any time. */
export function anonymousMibOf(pid: number): number {
  const status = readFileSync(`/proc/${pid}/status`, "utf8");
  return Number(/^RssAnon:\s+(\d+) kB/m.exec(status)?.[1]) / 1_024;
}

export function describeMachine(): string {
  return `${availableParallelism()} cores of ${cpus()[0]?.model ?? "CPU"}, ${Math.round(totalmem() / 2 ** 30)} GiB`;
}

/** The root of this checkout. */
export const ROOT = fileURLToPath(new URL("..", import.meta.url));

/**
 * Where benchmarks install software and write data. It is inside the checkout because on some machines /tmp
 * is in memory, where fsync is free.
 */
export const BENCH_DIRECTORY = join(ROOT, ".local");

/**
 * Starts a system with all its data under `directory`. Cleans up after itself if it fails or is
 * interrupted.
 */
export type StartSystem<System = SystemUnderTest> = (
  directory: string,
  interrupted: AbortSignal,
) => Promise<System>;

/**
 * Starts the systems, runs `work`, then stops them and deletes their data. It also cleans up on Ctrl-C or
 * when the terminal is closed, and then re-raises the signal.
 */
export async function withSystems<System extends SystemUnderTest, T>(
  starts: readonly StartSystem<System>[],
  work: (systems: readonly System[], interrupted: AbortSignal) => Promise<T>,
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
  const running: System[] = [];
  try {
    for (const start of starts) {
      running.push(await start(directory, interruption.signal));
      interruption.signal.throwIfAborted();
    }
    return await work(running, interruption.signal);
  } finally {
    // If one load has failed, the others are still running.
    interruption.abort();
    await Promise.all(running.map((system) => system.stop()));
    rmSync(directory, { recursive: true, force: true });
    for (const signal of SIGNALS) process.off(signal, interrupt);
    if (received !== undefined) process.kill(process.pid, received);
  }
}

const SIGNALS = ["SIGINT", "SIGTERM", "SIGHUP"] as const;
