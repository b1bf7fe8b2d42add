import { readFileSync, writeFileSync } from "node:fs";
import { EXCUSES, type Excuse } from "./checkers/excuses.ts";
import { DATA_WORKLOADS, FORGERIES, type VerdictCounts } from "./checkers/verdicts.ts";
import { ALL_PAIRS, type Pair } from "./combinations.ts";
import { type Mark, RARE_MARKS, REQUIRED_MARKS } from "./coverage-marks.ts";
import { type Exploration, missingMarks } from "./exploration.ts";

/** Summarizes an exploration, decides whether it passed, and stores the summary in exploration.json. */

/** An exploration of this many seeds must hit every mark that is not rare, and combine every pair. */
export const SEEDS_FOR_MARKS = 1_000;
/**
 * An exploration of this many seeds must also hit the rare marks. The rarest occurs about once in a thousand
 * seeds.
 */
export const SEEDS_FOR_RARE_MARKS = 10_000;

/** The published result of an exploration. */
export interface ExplorationSummary {
  /** When the exploration finished, in ISO 8601. */
  readonly at: string;
  /** The commit that was tested, from test/support/tree-commit.ts. */
  readonly commit: string;
  readonly firstSeed: number;
  /** The last seed that was requested. */
  readonly lastSeed: number;
  /** The number of seeds that ran, which is less than requested if the exploration was interrupted. */
  readonly seeds: number;
  readonly operations: number;
  readonly acknowledgedWrites: number;
  readonly events: number;
  /** The seeds that violated an invariant. */
  readonly violated: readonly number[];
  readonly marksNeverHit: readonly Mark[];
  readonly pairsNeverCombined: readonly Pair[];
  /** How many keys needed each excuse, and how many forged histories were caught. */
  readonly verdicts: VerdictCounts;
}

export function summarize(
  result: Exploration,
  run: { readonly from: number; readonly count: number; readonly at: string; readonly commit: string },
): ExplorationSummary {
  const { from, count, at, commit } = run;
  return {
    at,
    commit,
    firstSeed: from,
    lastSeed: from + count - 1,
    seeds: result.seeds,
    operations: result.operations,
    acknowledgedWrites: result.acknowledged,
    events: result.events,
    violated: result.failed.map(({ seed }) => seed).toSorted((a, b) => a - b),
    marksNeverHit: missingMarks(result, [...REQUIRED_MARKS, ...RARE_MARKS]),
    pairsNeverCombined: ALL_PAIRS.filter((pair) => result.pairs[pair] === undefined),
    verdicts: result.verdicts,
  };
}

export function wasInterrupted({ firstSeed, lastSeed, seeds }: ExplorationSummary): boolean {
  return seeds < lastSeed - firstSeed + 1;
}

/** Returns one line for each reason why the exploration failed, or an empty list if it passed. */
export function listFailures(summary: ExplorationSummary): string[] {
  const { seeds, violated, marksNeverHit, firstSeed, lastSeed } = summary;
  const lines: string[] = [];
  if (violated.length > 0) lines.push(`${violated.length} of ${seeds} seeds failed`);
  if (wasInterrupted(summary)) lines.push(`interrupted: ${seeds} of ${lastSeed - firstSeed + 1} seeds ran`);
  const missedMarks = marksNeverHit.filter(
    (mark) => seeds >= (isRare(mark) ? SEEDS_FOR_RARE_MARKS : SEEDS_FOR_MARKS),
  );
  if (missedMarks.length > 0) {
    lines.push(
      `missed ${missedMarks.length} of the required coverage marks (coverage-marks.ts): ${missedMarks.join(", ")}`,
    );
  }
  if (seeds >= SEEDS_FOR_MARKS && summary.pairsNeverCombined.length > 0)
    lines.push(`never combined: ${summary.pairsNeverCombined.join(", ")}`);
  return lines;
}

function isRare(mark: Mark): boolean {
  return RARE_MARKS.some((rare) => rare === mark);
}

/** Describes a failed seed, and ends with the command that replays it. */
export function formatFailure({ seed, violations }: Exploration["failed"][number]): string {
  const { kind, detail } = violations[0]!;
  return `seed ${seed} VIOLATED ${kind}: ${detail}\n  replay: npm run sim -- --seed ${seed}`;
}

/** Formats the summary as one line. */
export function summaryLine(summary: ExplorationSummary): string {
  const { seeds, firstSeed, lastSeed, commit, operations, acknowledgedWrites, events } = summary;
  const missedMarks = summary.marksNeverHit.length === 0 ? "none" : summary.marksNeverHit.join(", ");
  return (
    `${seeds} seeds (${firstSeed} to ${lastSeed}) on ${commit}: ${operations} operations, ` +
    `${acknowledgedWrites} acknowledged writes, ${events} events; failed seeds: ` +
    `${summary.violated.length}; marks never hit: ${missedMarks}`
  );
}

/** Returns two tables: how many keys needed each excuse, and how many forged histories the checkers caught. */
export function formatVerdicts(counts: VerdictCounts): string {
  const excuses = Object.entries(EXCUSES).map(
    ([name, meaning]) => `${String(counts[name as Excuse] ?? 0).padStart(8)}  ${name}: ${meaning}`,
  );
  const row = ([first, ...cells]: readonly string[]): string =>
    `  ${first!.padEnd(20)}${cells.map((cell) => cell.padStart(20)).join("")}`;
  const shares = DATA_WORKLOADS.map((workload) => {
    const cells = FORGERIES.map((forgery) => {
      const [tried, caught = 0] = (["tried", "caught"] as const).map(
        (each) => counts[`${each} ${forgery} in ${workload}`],
      );
      return tried === undefined ? "-" : `${Math.floor((100 * caught) / tried)} % of ${tried}`;
    });
    return row([workload, ...cells]);
  });
  return [
    `keys that needed each excuse, out of ${counts.keys ?? 0}:`,
    ...excuses,
    "forged histories that were caught, in seeds with N = 3 and R = W = 2:",
    row(["", ...FORGERIES]),
    ...shares,
  ].join("\n");
}

export function readSummary(file: string): ExplorationSummary {
  return JSON.parse(readFileSync(file, "utf8")) as ExplorationSummary;
}

export function writeSummary(file: string, summary: ExplorationSummary): void {
  writeFileSync(file, `${JSON.stringify(summary, undefined, 2)}\n`);
}
