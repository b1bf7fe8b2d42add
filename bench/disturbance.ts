import { availableParallelism } from "node:os";
import { compilerSecondsOf, cpuSecondsOf, majorFaultsOf, stolenMs, type SystemUnderTest } from "./system.ts";

/** Decides whether a round was disturbed. The rule is the same for all systems, and never sees a result. */

/** What happened on the machine during a round. */
export interface Usage {
  readonly seconds: number;
  /** The length times the number of cores. */
  readonly coreSeconds: number;
  /** Summed over the nodes of the measured system, without the load generator. */
  readonly cpuSeconds: number;
  /** The part of it that compiler threads took. */
  readonly compilerSeconds: number;
  readonly majorFaults: number;
  readonly stolenSeconds: number;
  /** The CPU time of the systems that were waiting for their turn. */
  readonly othersSeconds: number;
}

/**
 * bench/README.md states these limits. They leave room for what a round causes by itself: a hypervisor
 * steals a few percent from any system that fills the cores and syncs often, and idle clusters still exchange heartbeats.
 */
const RULES: Readonly<Record<string, (usage: Usage) => boolean>> = {
  "stolen time": ({ stolenSeconds, coreSeconds }) => stolenSeconds > 0.07 * coreSeconds,
  "page faults": ({ majorFaults, seconds }) => majorFaults > 20 * seconds,
  compilation: ({ compilerSeconds, cpuSeconds }) => compilerSeconds > 0.1 * cpuSeconds,
  "other systems": ({ othersSeconds, coreSeconds }) => othersSeconds > 0.2 * coreSeconds,
};

const MAX_REPEATS = 3;

/** The names of the rules that a round broke. */
export const disturbancesOf = (usage: Usage): string[] =>
  Object.keys(RULES).filter((name) => RULES[name]!(usage));

/** Whether a round with these attempts needs another. */
export const needsRepeat = (attempts: readonly Usage[]): boolean =>
  attempts.length > 0 && attempts.length <= MAX_REPEATS && disturbancesOf(attempts.at(-1)!).length > 0;

/** Returns a function that gives the usage since this call. */
export function meterUsage(system: SystemUnderTest, others: readonly SystemUnderTest[]): () => Usage {
  const read = (): Usage => ({
    seconds: process.uptime(),
    coreSeconds: process.uptime() * availableParallelism(),
    cpuSeconds: cpuSecondsOf(system),
    compilerSeconds: compilerSecondsOf(system),
    majorFaults: majorFaultsOf(system),
    stolenSeconds: stolenMs() / 1_000,
    othersSeconds: others.reduce((sum, other) => sum + cpuSecondsOf(other), 0),
  });
  const before = read();
  return () => {
    const usage = { ...read() };
    for (const name of Object.keys(usage) as (keyof Usage)[])
      usage[name] = Number((usage[name] - before[name]).toFixed(2));
    return usage;
  };
}
