import { setTimeout as sleep } from "node:timers/promises";
import { compilerSecondsOf, cpuSecondsOf, type SystemUnderTest } from "./system.ts";
import type { Workload } from "./workloads.ts";

/** Warms up a system on the JVM, which compiles for minutes and gets cheaper all the while. */

/** A workload is warm once the compiler threads take less than this share of the CPU time. */
export const WARM_SHARE = 0.03;
/** Saturation would starve the compiler threads, and their share would be low although much is left to compile. */
const BURST = { seconds: 5, connections: 12 };
const POLL_MS = 200;

export interface JitWarmup {
  readonly system: string;
  readonly seconds: number;
  /** The compiler threads' share of the CPU time in each workload's last burst and the pause after it. */
  readonly shares: Partial<Record<Workload, number>>;
}

/**
 * Sends bursts of the workloads in turn, until each is warm or `maxSeconds` have passed. `send` returns whether
 * the burst was served.
 */
export async function warmUpJit(
  system: SystemUnderTest,
  workloads: readonly Workload[],
  maxSeconds: number,
  send: (workload: Workload, burst: typeof BURST) => Promise<boolean>,
): Promise<JitWarmup> {
  const startMs = performance.now();
  const elapsed = (): number => Math.round((performance.now() - startMs) / 1_000);
  const shares: JitWarmup["shares"] = {};
  const cold = [...workloads];
  while (cold.length > 0 && elapsed() < maxSeconds) {
    const workload = cold.shift()!;
    const [cpuBefore, compilerBefore] = [cpuSecondsOf(system), compilerSecondsOf(system)];
    const isServed = await send(workload, BURST);
    await untilCompilerIdles(system);
    const share = (compilerSecondsOf(system) - compilerBefore) / (cpuSecondsOf(system) - cpuBefore);
    if (isServed) shares[workload] = Number(share.toFixed(4));
    if (!isServed || share >= WARM_SHARE) cold.push(workload);
    console.error(
      `warming up ${system.name}, ${elapsed()} of at most ${maxSeconds} s: ${workload}, ${(100 * share).toFixed(1)} % compiling`,
    );
  }
  return { system: system.name, seconds: elapsed(), shares };
}

/** Waits for 20 s at most. */
async function untilCompilerIdles(system: SystemUnderTest): Promise<void> {
  for (let waitedMs = 0; waitedMs < 20_000; waitedMs += POLL_MS) {
    const before = compilerSecondsOf(system);
    await sleep(POLL_MS);
    if (compilerSecondsOf(system) === before) return;
  }
}
