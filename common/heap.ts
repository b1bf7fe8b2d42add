import { totalmem } from "node:os";

/** From this size on, V8 lets the heap grow fourfold between full collections instead of twofold at most. */
const OLD_SPACE_MIB_FAST_GROWTH = 2_048;

/**
 * The heap flags of a node, derived from the memory limit. Without a container limit V8 would size its heap
 * for the whole machine, and a busy node would hold more garbage than data.
 *
 * Omits a flag that `execArgv` or NODE_OPTIONS already sets, so an administrator can override each one.
 */
export function heapFlags(execArgv: readonly string[] = []): string[] {
  const limitMib = memoryLimitBytes() / 1024 ** 2;
  const sizesMib = {
    // Applies to each storage thread as well.
    "--max-semi-space-size": Math.min(limitMib / 128, 4),
    "--max-old-space-size": Math.min(limitMib * 0.75, OLD_SPACE_MIB_FAST_GROWTH - 1),
  };
  const given = [process.env["NODE_OPTIONS"], ...execArgv].join(" ").replaceAll("_", "-");
  return Object.entries(sizesMib)
    .filter(([flag]) => !given.includes(flag))
    .map(([flag, mib]) => `${flag}=${Math.max(1, Math.floor(mib))}`);
}

/**
 * The memory that this process may use: the limit of its control group (a container's, version 1 or 2), or
 * the machine's memory. The kernel kills a process that exceeds the limit of its control group.
 */
export function memoryLimitBytes(): number {
  const constrained = process.constrainedMemory();
  // 0 means that the limit is unknown. Without a limit, the number is larger than the machine's memory.
  return constrained > 0 ? Math.min(constrained, totalmem()) : totalmem();
}
