import { existsSync, mkdirSync, readFileSync, rmdirSync, writeFileSync } from "node:fs";
import path from "node:path";

const MIB = 1024 ** 2;
const ROOT = "/sys/fs/cgroup";
const IS_V1 = existsSync(path.join(ROOT, "memory"));
/** A slowed process waits for the rest of each period, so that must be short beside a request's deadline. */
const CPU_PERIOD_US = 10_000;
/** The kernel refuses a quota of less than a millisecond. */
export const MIN_CORES = 1_000 / CPU_PERIOD_US;

/** Creates a group, and returns its directory. That needs root. */
function createCgroup(controller: "cpu" | "memory", name: string): string {
  // In cgroup v2, a group that has processes cannot give a limit to a child.
  const own = new RegExp(`^\\d+:${controller}(?:,\\w+)?:(.*)$`, "m").exec(
    readFileSync("/proc/self/cgroup", "utf8"),
  );
  const parent = IS_V1 ? path.join(ROOT, controller, own?.[1] ?? "") : ROOT;
  const directory = path.join(parent, `dynamokv-${process.pid}-${name}`);
  try {
    mkdirSync(directory);
  } catch (error) {
    throw new Error(`cannot create the ${controller} cgroup ${directory}; run as root`, { cause: error });
  }
  return directory;
}

/** A limit on the CPU time of some processes together. Creating one needs root. */
export class CpuCgroup {
  readonly #directory = createCgroup("cpu", "cpu");

  /** Moves a running process into the group, with all its threads. */
  add(pid: number): void {
    writeFileSync(path.join(this.#directory, "cgroup.procs"), String(pid));
  }

  /** Allows this many cores, at least `MIN_CORES`. */
  limit(cores: number): void {
    const quotaUs = Math.round(cores * CPU_PERIOD_US);
    const files = IS_V1
      ? { "cpu.cfs_period_us": CPU_PERIOD_US, "cpu.cfs_quota_us": quotaUs }
      : { "cpu.max": `${quotaUs} ${CPU_PERIOD_US}` };
    for (const [file, value] of Object.entries(files))
      writeFileSync(path.join(this.#directory, file), String(value));
  }

  /** Returns the group's processes to its parent, and removes it. */
  [Symbol.dispose](): void {
    const pids = readFileSync(path.join(this.#directory, "cgroup.procs"), "utf8").match(/\d+/g) ?? [];
    for (const pid of pids) writeFileSync(path.join(this.#directory, "../cgroup.procs"), pid);
    rmdirSync(this.#directory);
  }
}

/**
 * A memory limit that the kernel enforces, as for a container: it counts the page cache that the processes fill, and
 * kills one of them if it cannot reclaim enough. Creating one needs root.
 */
export class MemoryCgroup {
  readonly #directory: string;

  constructor(name: string, limitMib: number) {
    this.#directory = createCgroup("memory", name);
    writeFileSync(this.#file(IS_V1 ? "memory.limit_in_bytes" : "memory.max"), String(limitMib * MIB));
    // Swap would hide a lack of memory.
    const swap = this.#file(IS_V1 ? "memory.swappiness" : "memory.swap.max");
    if (existsSync(swap)) writeFileSync(swap, "0");
  }

  /** Returns a command that runs `command` in the group, in the same process. */
  wrap(command: readonly string[]): string[] {
    return ["sh", "-c", 'echo $$ > "$0" && exec "$@"', this.#file("cgroup.procs"), ...command];
  }

  /** The group's processes must have exited. */
  remove(): void {
    rmdirSync(this.#directory);
  }

  #file(name: string): string {
    return path.join(this.#directory, name);
  }
}
