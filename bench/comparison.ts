import { availableParallelism, cpus } from "node:os";
import type { PhaseName } from "./phases.ts";
import type { Report } from "./report.ts";
import { type Start, whileRunning } from "./run.ts";
import { measureInTurns } from "./turns.ts";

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
