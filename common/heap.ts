import { totalmem } from "node:os";

/**
 * At this old-space size and above, V8 lets the heap grow fourfold between full GCs instead of at most
 * twofold.
 */
const OLD_SPACE_MIB_FAST_GROWTH = 2_048;

/**
 * Computes the V8 heap flags of a node from its memory limit. Without a container limit, V8 would size its
 * heap for the entire machine, and a busy node would hold more garbage than data.
 *
 * Omits any flag that `execArgv` or NODE_OPTIONS already sets, so that an administrator can override it.
 */
export function heapFlags(execArgv: readonly string[] = []): string[] {
  const limitMib = memoryLimitBytes() / 1024 ** 2;
  const sizesMib = {
    // Applies to each storage thread as well.
    "--max-semi-space-size": Math.min(limitMib / 128, 4),
    "--max-old-space-size": Math.min(limitMib * 0.75, OLD_SPACE_MIB_FAST_GROWTH - 1),
  };
  const existingFlags = [process.env["NODE_OPTIONS"], ...execArgv].join(" ").replaceAll("_", "-");
  return Object.entries(sizesMib)
    .filter(([flag]) => !existingFlags.includes(flag))
    .map(([flag, mib]) => `${flag}=${Math.max(1, Math.floor(mib))}`);
}

/**
 * The memory available to this process: its cgroup (v1 or v2) limit, or else the machine's memory. The kernel
 * kills a process that exceeds its cgroup limit.
 */
export function memoryLimitBytes(): number {
  const constrained = process.constrainedMemory();
  // 0 means that the limit is unknown. If there is no limit, the value exceeds the machine's memory.
  return constrained > 0 ? Math.min(constrained, totalmem()) : totalmem();
}
