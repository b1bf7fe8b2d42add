import type { Measurement, Report } from "./comparison.ts";
import { median } from "./median.ts";

/** Formats benchmark results as Markdown. */


/** The rounds of one contender in one phase. The first contender is the baseline for all ratios. */
interface Row {
  readonly contender: Report["contenders"][number];
  readonly rounds: readonly Measurement[];
  readonly reference: readonly Measurement[];
  readonly cold: Measurement;
  /** Undefined unless the phase writes new rows and no other phase has written any. */
  readonly diskBytesPerCopy: number | undefined;
}

/** Reports the medians over the rounds, with a row for each phase and contender. */
export function markdownReport({ date, machine, command, contenders, measurements }: Report): string {
  const [{ name: reference }] = contenders as [Report["contenders"][number]];
  const figures = [
    "requests/s",
    `of ${reference}`,
    "CPU µs: nodes + generators",
    `of ${reference}`,
    "cold: requests/s",
    "cold: CPU µs",
    "p50 / p99 / p99.9 ms",
    "bad answers",
    "MiB of a node (without files)",
    "disk bytes a copy",
  ];
  const words = ["on disk before the answer", "version and settings", "command"];
  const phases = new Set(measurements.filter(isRound).map(({ phase }) => phase));
  const rows = [...phases].flatMap((phase) =>
    contenders.map((contender) => {
      const ofPhase = measurements.filter((measurement) => measurement.phase === phase);
      const own = ofPhase.filter((measurement) => measurement.contender === contender.name);
      return [
        phase,
        ...cellsOf({
          contender,
          rounds: own.filter(isRound),
          reference: ofPhase.filter((one) => isRound(one) && one.contender === reference),
          cold: own.find(({ round }) => round === "cold")!,
          diskBytesPerCopy: phase === "put" ? diskBytesPerCopy(own) : undefined,
        }),
        `\`${command}\``,
      ];
    }),
  );
  return [
    `Measured ${date} on ${machine}.`,
    "",
    line(["phase", "who", ...figures, ...words]),
    line(["---", "---", ...figures.map(() => "---:"), ...words.map(() => "---")]),
    ...rows.map(line),
    "",
  ].join("\n");
}

export const line = (cells: readonly string[]): string => `| ${cells.join(" | ")} |`;

export const isRound = ({ round }: Measurement): boolean => typeof round === "number";

function cellsOf({ contender, rounds, reference, cold, diskBytesPerCopy: disk }: Row): string[] {
  const middle = (of: (one: Measurement) => number): number => median(rounds.map(of));
  const ratio = (of: (one: Measurement) => number): string =>
    contender.name === reference[0]!.contender ? "" : ratioText(rounds.map(of), reference.map(of));
  const ms = [middle(({ p50Ms }) => p50Ms), middle(({ p99Ms }) => p99Ms), middle(({ p999Ms }) => p999Ms)].map(
    (value) => value.toFixed(1),
  );
  const memory = rounds.flatMap((round) => round.memory);
  const most = (values: readonly number[]): number => Math.round(Math.max(...values));
  const { version, settings, syncsFirst } = contender.conditions;
  return [
    contender.name,
    whole(middle(({ requestsPerSecond }) => requestsPerSecond)),
    ratio(({ requestsPerSecond }) => requestsPerSecond),
    `${whole(middle(({ cpuUs }) => cpuUs))} + ${whole(middle(({ generatorCpuUs }) => generatorCpuUs))}`,
    ratio(({ cpuUs }) => cpuUs),
    whole(cold.requestsPerSecond),
    whole(cold.cpuUs),
    ms.join(" / "),
    String(rounds.reduce((sum, { bad }) => sum + bad, 0)),
    `${most(memory.map(({ residentMib }) => residentMib))} (${most(memory.map(({ anonymousMib }) => anonymousMib))})`,
    disk === undefined ? "" : whole(disk),
    syncsFirst ? "yes" : "no",
    `${version}: ${settings}`,
  ];
}

export const whole = (value: number): string => String(Math.round(value));

/** Formats the median of the per-round ratios, with the minimum and maximum. */
export function ratioText(own: readonly number[], reference: readonly number[]): string {
  const ratios = own.map((value, index) => value / reference[index]!);
  return `${median(ratios).toFixed(2)} (${Math.min(...ratios).toFixed(2)} to ${Math.max(...ratios).toFixed(2)})`;
}

/** Takes all put runs since startup, because the rows of all of them are on disk. */
function diskBytesPerCopy(puts: readonly Measurement[]): number {
  const rows = puts.reduce((sum, { good }) => sum + good, 0);
  const last = puts.at(-1)!;
  return last.diskBytes / (rows * last.memory.length);
}

/**
 * Replaces the generated section of a hand-written page: the text between `<!-- generated: NAME -->` and the
 * next `<!-- end -->`. Throws if the page has no such section.
 */
export function withPart(page: string, name: string, content: string): string {
  const [start, end] = [`<!-- generated: ${name} -->`, "<!-- end -->"];
  const from = page.indexOf(start);
  const to = page.indexOf(end, from);
  if (from < 0 || to < 0) throw new Error(`the page has no part "${start} … ${end}"`);
  return `${page.slice(0, from + start.length)}\n\n${content}\n\n${page.slice(to)}`;
}
