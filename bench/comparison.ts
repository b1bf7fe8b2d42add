import { availableParallelism, cpus } from "node:os";
import {
  type SystemUnderTest,
  generatorCpuSeconds,
  type Memory,
  type StartSystem,
  withSystems,
} from "./system.ts";
import { CONNECTIONS, buildPhase, type LoadResult, type PhaseName } from "./load.ts";

/**
 * Compares systems in interleaved runs of a few seconds while all of them stay up. The order alternates
 * between rounds, so background load affects all systems alike and the ratio within a round is meaningful
 * even when the absolute figures are not. CPU time per response is more stable than throughput.
 */

/** The default durations of a comparison. */
export interface Durations {
  readonly rounds: string;
  readonly seconds: string;
  readonly warmup: string;
}

/** The `parseArgs` options of a comparison command. */
export const comparisonOptions = ({ rounds, seconds, warmup }: Durations) =>
  ({
    rounds: { type: "string", default: rounds },
    seconds: { type: "string", default: seconds },
    warmup: { type: "string", default: warmup },
    output: { type: "string", default: "text" },
    help: { type: "boolean", default: false },
  }) as const;

export const comparisonHelp = ({ rounds, seconds, warmup }: Durations): string =>
  `  --rounds N      runs per system; the report shows medians (default ${rounds})
  --seconds N     length of each run (default ${seconds})
  --warmup N      seconds of each workload before its first round; the first 3 count as cold (default ${warmup})
  --output NAME   text (default): a Markdown table; json: all measurements, with the table on stderr`;

export interface Comparison {
  /** The first system is the baseline for all ratios. */
  readonly starts: readonly StartSystem[];
  readonly phases: readonly PhaseName[];
  /** The command that reproduces the measurement. */
  readonly command: string;
  readonly values: Durations;
}

/** Starts the systems, measures them in interleaved runs, and stops them. */
export function compare({ starts, phases, command, values }: Comparison): Promise<Report> {
  const [rounds, seconds, warmup] = [values.rounds, values.seconds, values.warmup].map(Number);
  const progress = (line: string): void => console.error(line);
  const schedule = { phases, rounds: rounds!, seconds: seconds!, warmup: warmup!, progress };
  return withSystems(starts, async (systems, interrupted) => ({
    date: new Date().toISOString().slice(0, 10),
    machine: describeMachine(),
    command,
    systems: systems.map(({ name, conditions }) => ({ name, conditions })),
    measurements: await measureInterleaved(systems, schedule, interrupted),
  }));
}

export function describeMachine(): string {
  return `${availableParallelism()} × ${cpus()[0]?.model ?? "CPU"}, Node.js ${process.version}, load generators on the same cores`;
}

export type Output = "text" | "json";

export function parseOutput(text: string): Output {
  if (text !== "text" && text !== "json") throw new Error(`--output must be text or json, got ${text}`);
  return text;
}

/** Prints the table, plus the raw measurements for JSON output. */
export function printResult(measurements: unknown, table: string, output: Output): void {
  if (output === "text") return console.log(`\n${table}`);
  console.error(`\n${table}`);
  console.log(JSON.stringify(measurements));
}

/** All measurements of one comparison, as printed by `--output json`. */
export interface Report {
  readonly date: string;
  readonly machine: string;
  /** The command that reproduces the measurement. */
  readonly command: string;
  readonly systems: readonly Pick<SystemUnderTest, "name" | "conditions">[];
  readonly measurements: readonly Measurement[];
}

export interface Schedule {
  readonly phases: readonly PhaseName[];
  readonly rounds: number;
  readonly seconds: number;
  /** Seconds of each workload per system before the first round. */
  readonly warmup: number;
  readonly progress: (line: string) => void;
}

/** One run of one workload against one system. */
export interface Measurement extends LoadResult {
  readonly system: string;
  readonly phase: PhaseName;
  /**
   * "cold" is the first run of this workload after startup, and "warm-up" is the rest of the warm-up. Rounds
   * are numbered from 1.
   */
  readonly round: "cold" | "warm-up" | number;
  /** The CPU time of all nodes per successful response. */
  readonly cpuUs: number;
  /** The same for the load generators, which compete with the nodes for CPU. */
  readonly generatorCpuUs: number;
  /** Per node, after the run. */
  readonly memory: readonly Memory[];
  readonly diskBytes: number;
}

const COLD_SECONDS = 3;

export async function measureInterleaved(
  systems: readonly SystemUnderTest[],
  { phases, rounds, seconds, warmup, progress }: Schedule,
  interrupted: AbortSignal,
): Promise<Measurement[]> {
  const measurements: Measurement[] = [];
  /** How many keys the put warm-up wrote, for the gets to read. */
  const writtenKeys = new Map<SystemUnderTest, number>();
  const measure = async (
    system: SystemUnderTest,
    phase: PhaseName,
    round: Measurement["round"],
    length: number,
  ): Promise<void> => {
    const prefix = phase === "get" ? "put-warm-up-" : `${phase}-${round}-`;
    const load = buildPhase(phase, { seconds: length, prefix, keysWritten: writtenKeys.get(system) ?? 0 });
    const [cpu, generatorCpu] = [system.cpuSeconds(), generatorCpuSeconds()];
    const result = await system.load(load, interrupted);
    const measurement: Measurement = {
      system: system.name,
      phase,
      round,
      ...result,
      cpuUs: ((system.cpuSeconds() - cpu) / result.good) * 1e6,
      generatorCpuUs: ((generatorCpuSeconds() - generatorCpu) / result.good) * 1e6,
      memory: system.memory(),
      diskBytes: system.diskBytes(),
    };
    measurements.push(measurement);
    progress(formatProgress(measurement));
    if (phase === "put" && round === "warm-up")
      writtenKeys.set(system, Math.max(1, result.keysWritten - CONNECTIONS));
  };
  // Puts are always warmed up, because gets read what they wrote.
  for (const phase of new Set<PhaseName>(["put", ...phases])) {
    for (const system of systems) {
      await measure(system, phase, "cold", COLD_SECONDS);
      await measure(system, phase, "warm-up", Math.max(1, warmup * system.warmupFactor - COLD_SECONDS));
    }
    if (!phases.includes(phase)) continue;
    for (let round = 1; round <= rounds; round += 1)
      for (const system of round % 2 === 1 ? systems : systems.toReversed())
        await measure(system, phase, round, seconds);
  }
  return measurements;
}

function formatProgress({ system, phase, round, requestsPerSecond, cpuUs, bad }: Measurement): string {
  const label = typeof round === "number" ? `round ${round}` : round;
  return (
    `${phase}, ${label}, ${system}: ${Math.round(requestsPerSecond)}/s, CPU ${Math.round(cpuUs)} µs, ` +
    `${bad} errors`
  );
}
