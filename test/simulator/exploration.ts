import type { VerdictCounts } from "./checkers/verdicts.ts";
import type { Pair } from "./combinations.ts";
import type { Mark } from "./coverage-marks.ts";
import { generateScenario, hasFeature, type Selection } from "./scenario.ts";
import { simulate } from "./simulation.ts";
import type { Violation } from "./violation.ts";

/** Runs a range of seeds in this process and aggregates the results. */

/** The aggregate result of many seeds. It is plain data so that a child process can send it to its parent. */
export interface Exploration {
  seeds: number;
  operations: number;
  acknowledged: number;
  events: number;
  virtualMs: number;
  reads: number;
  staleReads: number;
  /** For each seed that converged, the time from the last fault to convergence. */
  readonly convergedMs: number[];
  readonly failed: { readonly seed: number; readonly violations: readonly Violation[] }[];
  readonly marks: Partial<Record<Mark, number>>;
  readonly verdicts: VerdictCounts;
  /** The number of seeds in which each pair occurred. */
  readonly pairs: Partial<Record<Pair, number>>;
}

export interface ExplorationRange extends Selection {
  readonly from: number;
  readonly count: number;
  /** Skips the seeds that lack one of these features (`hasFeature`). They do not count. */
  readonly features?: readonly string[] | undefined;
  readonly stopAtFirst: boolean;
  /** Stops the exploration after the current seed. The result covers the seeds that ran until then. */
  readonly signal?: AbortSignal | undefined;
  /** Called after each seed. */
  readonly progress: (totals: Exploration) => void;
}

export interface ExplorationProgress {
  readonly seeds: number;
  readonly violated: number;
}

export function emptyExploration(): Exploration {
  return {
    seeds: 0,
    operations: 0,
    acknowledged: 0,
    events: 0,
    virtualMs: 0,
    reads: 0,
    staleReads: 0,
    convergedMs: [],
    failed: [],
    marks: {},
    verdicts: {},
    pairs: {},
  };
}

/** Stops looking for a combination of features that no seed has. */
const MAX_SKIPPED_SEEDS = 100_000;

export function listSeeds({
  from,
  count,
  features = [],
  ...selection
}: Omit<ExplorationRange, "progress">): number[] {
  const seeds: number[] = [];
  for (let seed = from; seeds.length < count; seed++) {
    if (seed - (seeds.at(-1) ?? from) > MAX_SKIPPED_SEEDS)
      throw new Error(`no seed has ${features.join(" and ")}`);
    if (features.every((name) => hasFeature(generateScenario(seed, selection), name))) seeds.push(seed);
  }
  return seeds;
}

export async function explore(range: ExplorationRange): Promise<Exploration> {
  const { stopAtFirst, signal, progress } = range;
  const totals = emptyExploration();
  for (const seed of listSeeds(range)) {
    const report = await simulate(generateScenario(seed, range));
    totals.seeds += 1;
    totals.operations += report.operations;
    totals.acknowledged += report.acknowledged;
    totals.events += report.events;
    totals.virtualMs += report.virtualMs;
    totals.reads += report.reads;
    totals.staleReads += report.staleReads;
    if (report.convergedMs !== undefined) totals.convergedMs.push(Math.round(report.convergedMs));
    addCounts(totals.marks, report.marks.counts());
    addCounts(totals.verdicts, report.verdicts);
    for (const pair of report.pairs) addCounts(totals.pairs, { [pair]: 1 });
    if (report.violations.length > 0) totals.failed.push({ seed, violations: report.violations });
    progress(totals);
    if (stopAtFirst && totals.failed.length > 0) break;
    if (signal === undefined) continue;
    // A seed runs almost entirely in microtasks, so yield to the event loop to let signal handlers run.
    await new Promise((resolve) => setImmediate(resolve));
    if (signal.aborted) break;
  }
  return totals;
}

export function addExploration(totals: Exploration, part: Exploration): void {
  totals.seeds += part.seeds;
  totals.operations += part.operations;
  totals.acknowledged += part.acknowledged;
  totals.events += part.events;
  totals.virtualMs += part.virtualMs;
  totals.reads += part.reads;
  totals.staleReads += part.staleReads;
  totals.convergedMs.push(...part.convergedMs);
  totals.failed.push(...part.failed);
  addCounts(totals.marks, part.marks);
  addCounts(totals.verdicts, part.verdicts);
  addCounts(totals.pairs, part.pairs);
}

function addCounts(totals: Partial<Record<string, number>>, part: Partial<Record<string, number>>): void {
  for (const [name, count = 0] of Object.entries(part)) totals[name] = (totals[name] ?? 0) + count;
}

/** Returns the required marks that the exploration never hit. */
export function missingMarks({ marks }: Exploration, required: readonly Mark[]): Mark[] {
  return required.filter((mark) => (marks[mark] ?? 0) === 0);
}
