import type { Measurement, Report } from "./comparison.ts";
import { median } from "./median.ts";

/** Formats benchmark results as Markdown. */

/** The rounds of one system in one phase. The first system is the baseline for all ratios. */
interface Row {
  readonly system: Report["systems"][number];
  readonly rounds: readonly Measurement[];
  readonly reference: readonly Measurement[];
  readonly cold: Measurement;
  /** Undefined unless the phase writes new rows and no other phase has written any. */
  readonly diskBytesPerReplica: number | undefined;
}

/** Reports the medians over the rounds, with a row for each phase and system. */
export function markdownReport({ date, machine, command, systems, measurements }: Report): string {
  const [{ name: reference }] = systems as [Report["systems"][number]];
  const numericColumns = [
    "requests/s",
    `vs. ${reference}`,
    "CPU µs: nodes + generators",
    `vs. ${reference}`,
    "cold: requests/s",
    "cold: CPU µs",
    "p50 / p99 / p99.9 ms",
    "errors",
    "MiB per node (anonymous)",
    "disk bytes per replica",
  ];
  const textColumns = ["fsync before ack", "version and settings", "command"];
  const phases = new Set(measurements.filter(isRound).map(({ phase }) => phase));
  const rows = [...phases].flatMap((phase) =>
    systems.map((system) => {
      const phaseRuns = measurements.filter((measurement) => measurement.phase === phase);
      const own = phaseRuns.filter((measurement) => measurement.system === system.name);
      return [
        phase,
        ...formatCells({
          system,
          rounds: own.filter(isRound),
          reference: phaseRuns.filter((run) => isRound(run) && run.system === reference),
          cold: own.find(({ round }) => round === "cold")!,
          diskBytesPerReplica: phase === "put" ? diskBytesPerReplica(own) : undefined,
        }),
        `\`${command}\``,
      ];
    }),
  );
  return [
    `Measured ${date} on ${machine}.`,
    "",
    markdownRow(["phase", "system", ...numericColumns, ...textColumns]),
    markdownRow(["---", "---", ...numericColumns.map(() => "---:"), ...textColumns.map(() => "---")]),
    ...rows.map(markdownRow),
    "",
  ].join("\n");
}

export const markdownRow = (cells: readonly string[]): string => `| ${cells.join(" | ")} |`;

export const isRound = ({ round }: Measurement): boolean => typeof round === "number";

function formatCells({ system, rounds, reference, cold, diskBytesPerReplica: disk }: Row): string[] {
  const medianOf = (select: (run: Measurement) => number): number => median(rounds.map(select));
  const ratio = (select: (run: Measurement) => number): string =>
    system.name === reference[0]!.system ? "" : formatRatio(rounds.map(select), reference.map(select));
  const ms = [
    medianOf(({ p50Ms }) => p50Ms),
    medianOf(({ p99Ms }) => p99Ms),
    medianOf(({ p999Ms }) => p999Ms),
  ].map((value) => value.toFixed(1));
  const memory = rounds.flatMap((round) => round.memory);
  const max = (values: readonly number[]): number => Math.round(Math.max(...values));
  const { version, settings, syncsBeforeAck } = system.conditions;
  return [
    system.name,
    formatInteger(medianOf(({ requestsPerSecond }) => requestsPerSecond)),
    ratio(({ requestsPerSecond }) => requestsPerSecond),
    `${formatInteger(medianOf(({ cpuUs }) => cpuUs))} + ${formatInteger(medianOf(({ generatorCpuUs }) => generatorCpuUs))}`,
    ratio(({ cpuUs }) => cpuUs),
    formatInteger(cold.requestsPerSecond),
    formatInteger(cold.cpuUs),
    ms.join(" / "),
    String(rounds.reduce((sum, { bad }) => sum + bad, 0)),
    `${max(memory.map(({ residentMib }) => residentMib))} (${max(memory.map(({ anonymousMib }) => anonymousMib))})`,
    disk === undefined ? "" : formatInteger(disk),
    syncsBeforeAck ? "yes" : "no",
    `${version}: ${settings}`,
  ];
}

export const formatInteger = (value: number): string => String(Math.round(value));

/** Formats the median of the per-round ratios, with the minimum and maximum. */
export function formatRatio(own: readonly number[], reference: readonly number[]): string {
  const ratios = own.map((value, index) => value / reference[index]!);
  return `${median(ratios).toFixed(2)} (${Math.min(...ratios).toFixed(2)} to ${Math.max(...ratios).toFixed(2)})`;
}

/** Takes all put runs since startup, because the rows of all of them are on disk. */
function diskBytesPerReplica(puts: readonly Measurement[]): number {
  const rows = puts.reduce((sum, { good }) => sum + good, 0);
  const last = puts.at(-1)!;
  return last.diskBytes / (rows * last.memory.length);
}

/**
 * Replaces the generated section of a hand-written page: the text between `<!-- generated: NAME -->` and the
 * next `<!-- end -->`. Throws if the page has no such section.
 */
export function replaceGeneratedSection(page: string, name: string, content: string): string {
  const [start, end] = [`<!-- generated: ${name} -->`, "<!-- end -->"];
  const from = page.indexOf(start);
  const to = page.indexOf(end, from);
  if (from < 0 || to < 0) throw new Error(`the page has no section "${start} … ${end}"`);
  return `${page.slice(0, from + start.length)}\n\n${content}\n\n${page.slice(to)}`;
}
