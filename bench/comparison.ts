import { availableParallelism, cpus } from "node:os";
import { type Contender, generatorCpuSeconds, type Memory, type Start, whileRunning } from "./contender.ts";
import { CONNECTIONS, loadOf, type LoadResult, type PhaseName } from "./load.ts";

/** How long a comparison takes, unless options say otherwise. */
export interface Lengths {
  readonly rounds: string;
  readonly seconds: string;
  readonly warmup: string;
}

/** The options of a command that compares contenders in turns, for `parseArgs`. */
export const comparisonOptions = ({ rounds, seconds, warmup }: Lengths) =>
  ({
    rounds: { type: "string", default: rounds },
    seconds: { type: "string", default: seconds },
    warmup: { type: "string", default: warmup },
    output: { type: "string", default: "text" },
    help: { type: "boolean", default: false },
  }) as const;

export const comparisonHelp = ({ rounds, seconds, warmup }: Lengths): string =>
  `  --rounds N      turns of each; the report gives medians (default ${rounds})
  --seconds N     length of a turn (default ${seconds})
  --warmup N      seconds of each kind of load before its first round; the first 3 are the cold ones (default ${warmup})
  --output NAME   text (default): a table in Markdown; json: all that was measured, with the table on stderr`;

export interface Comparison {
  /** The first one is the reference of all ratios. */
  readonly starts: readonly Start[];
  readonly phases: readonly PhaseName[];
  /** Repeats the measurement. */
  readonly command: string;
  readonly values: Lengths;
}

/** Starts the contenders, measures them in turns, and stops them. */
export function compare({ starts, phases, command, values }: Comparison): Promise<Report> {
  const [rounds, seconds, warmup] = [values.rounds, values.seconds, values.warmup].map(Number);
  const progress = (line: string): void => console.error(line);
  const turns = { phases, rounds: rounds!, seconds: seconds!, warmup: warmup!, progress };
  return whileRunning(starts, async (contenders, interrupted) => ({
    date: new Date().toISOString().slice(0, 10),
    machine: machineText(),
    command,
    contenders: contenders.map(({ name, conditions }) => ({ name, conditions })),
    measurements: await measureInTurns(contenders, turns, interrupted),
  }));
}

export function machineText(): string {
  return `${availableParallelism()} × ${cpus()[0]?.model ?? "CPU"}, Node.js ${process.version}, load generators on the same cores`;
}

export type Output = "text" | "json";

export function parseOutput(text: string): Output {
  if (text !== "text" && text !== "json") throw new Error(`--output is text or json, not ${text}`);
  return text;
}

/** Prints the table, and all that was measured if asked for that. */
export function printResult(measured: unknown, table: string, output: Output): void {
  if (output === "text") return console.log(`\n${table}`);
  console.error(`\n${table}`);
  console.log(JSON.stringify(measured));
}

/** All that one run measured. `--output json` prints it as it is. */
export interface Report {
  readonly date: string;
  readonly machine: string;
  /** Repeats the measurement. */
  readonly command: string;
  readonly contenders: readonly Pick<Contender, "name" | "conditions">[];
  readonly measurements: readonly Measurement[];
}

/**
 * Loads contenders in turns of a few seconds, while all of them run. The order changes from round to round.
 * So other work on the machine affects all of them. The ratio within a round means something, although
 * neither figure does. Of the two measures, CPU time for each answer is the steadier one.
 */
export interface Turns {
  readonly phases: readonly PhaseName[];
  readonly rounds: number;
  readonly seconds: number;
  /** How long each contender gets each kind of load before the first round. */
  readonly warmup: number;
  readonly progress: (line: string) => void;
}

/** One load on one contender. */
export interface Measurement extends LoadResult {
  readonly contender: string;
  readonly phase: PhaseName;
  /**
   * "cold" is the first load of this kind after the start, and "warm-up" the rest of the warm-up. Rounds are
   * numbered from 1.
   */
  readonly round: "cold" | "warm-up" | number;
  /** CPU time of all nodes for each good answer. */
  readonly cpuUs: number;
  /** The same of the load generators, which take it from the nodes. */
  readonly generatorCpuUs: number;
  /** Of each node, after the load. */
  readonly memory: readonly Memory[];
  readonly diskBytes: number;
}

const COLD_SECONDS = 3;

export async function measureInTurns(
  contenders: readonly Contender[],
  { phases, rounds, seconds, warmup, progress }: Turns,
  interrupted: AbortSignal,
): Promise<Measurement[]> {
  const measurements: Measurement[] = [];
  /** How many keys the warm-up of puts wrote. Gets read them. */
  const known = new Map<Contender, number>();
  const measure = async (
    contender: Contender,
    phase: PhaseName,
    round: Measurement["round"],
    length: number,
  ): Promise<void> => {
    const prefix = phase === "get" ? "put-warm-up-" : `${phase}-${round}-`;
    const load = loadOf(phase, { seconds: length, prefix, keysWritten: known.get(contender) ?? 0 });
    const [cpu, generatorCpu] = [contender.cpuSeconds(), generatorCpuSeconds()];
    const result = await contender.load(load, interrupted);
    const measurement: Measurement = {
      contender: contender.name,
      phase,
      round,
      ...result,
      cpuUs: ((contender.cpuSeconds() - cpu) / result.good) * 1e6,
      generatorCpuUs: ((generatorCpuSeconds() - generatorCpu) / result.good) * 1e6,
      memory: contender.memory(),
      diskBytes: contender.diskBytes(),
    };
    measurements.push(measurement);
    progress(progressOf(measurement));
    if (phase === "put" && round === "warm-up")
      known.set(contender, Math.max(1, result.keysWritten - CONNECTIONS));
  };
  // Puts are always warmed up, because gets read what they wrote.
  for (const phase of new Set<PhaseName>(["put", ...phases])) {
    for (const contender of contenders) {
      await measure(contender, phase, "cold", COLD_SECONDS);
      await measure(contender, phase, "warm-up", Math.max(1, warmup * contender.warmups - COLD_SECONDS));
    }
    if (!phases.includes(phase)) continue;
    for (let round = 1; round <= rounds; round += 1)
      for (const contender of round % 2 === 1 ? contenders : contenders.toReversed())
        await measure(contender, phase, round, seconds);
  }
  return measurements;
}

function progressOf({ contender, phase, round, requestsPerSecond, cpuUs, bad }: Measurement): string {
  const turn = typeof round === "number" ? `round ${round}` : round;
  return `${phase}, ${turn}, ${contender}: ${Math.round(requestsPerSecond)}/s, CPU ${Math.round(cpuUs)} µs, ${bad} bad`;
}
