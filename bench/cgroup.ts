import { existsSync, mkdirSync, readFileSync, rmdirSync, writeFileSync } from "node:fs";
import path from "node:path";

const MIB = 1024 ** 2;
const V1_ROOT = "/sys/fs/cgroup/memory";
const V2_ROOT = "/sys/fs/cgroup";
const IS_V1 = existsSync(V1_ROOT);

/**
 * A memory limit that the kernel enforces, as for a container: it counts the page cache that the processes fill, and
 * kills one of them if it cannot reclaim enough. Creating one needs root.
 */
export class MemoryCgroup {
  readonly #directory: string;

  constructor(name: string, limitMib: number) {
    // In cgroup v2, a group that has processes cannot give a limit to a child.
    const own = /^\d+:memory:(.*)$/m.exec(readFileSync("/proc/self/cgroup", "utf8"))?.[1] ?? "";
    const parent = IS_V1 ? path.join(V1_ROOT, own) : V2_ROOT;
    this.#directory = path.join(parent, `dynamokv-${process.pid}-${name}`);
    try {
      mkdirSync(this.#directory);
      writeFileSync(this.#file(IS_V1 ? "memory.limit_in_bytes" : "memory.max"), String(limitMib * MIB));
      // Swap would hide a lack of memory.
      const swap = this.#file(IS_V1 ? "memory.swappiness" : "memory.swap.max");
      if (existsSync(swap)) writeFileSync(swap, "0");
    } catch (error) {
      throw new Error(`cannot create the memory cgroup ${this.#directory}; run as root`, { cause: error });
    }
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
