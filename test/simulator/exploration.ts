import type { Mark } from "./coverage-marks.ts";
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
}

export interface ExplorationRange {
  readonly from: number;
  readonly count: number;
  readonly stopAtFirst: boolean;
  /** Stops the exploration after the current seed. The result covers the seeds that ran until then. */
  readonly signal?: AbortSignal | undefined;
  /** Called after each seed. */
  readonly progress: (so: Exploration) => void;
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
  };
}

export async function explore({
  from,
  count,
  stopAtFirst,
  signal,
  progress,
}: ExplorationRange): Promise<Exploration> {
  const sum = emptyExploration();
  for (let seed = from; seed < from + count; seed++) {
    const report = await simulate(seed);
    sum.seeds += 1;
    sum.operations += report.operations;
    sum.acknowledged += report.acknowledged;
    sum.events += report.events;
    sum.virtualMs += report.virtualMs;
    sum.reads += report.reads;
    sum.staleReads += report.staleReads;
    if (report.convergedMs !== undefined) sum.convergedMs.push(Math.round(report.convergedMs));
    addMarks(sum.marks, report.marks.counts());
    if (report.violations.length > 0) sum.failed.push({ seed, violations: report.violations });
    progress(sum);
    if (stopAtFirst && sum.failed.length > 0) break;
    if (signal === undefined) continue;
    // A seed runs almost entirely in microtasks, so yield to the event loop to let signal handlers run.
    await new Promise((resolve) => setImmediate(resolve));
    if (signal.aborted) break;
  }
  return sum;
}

export function addExploration(sum: Exploration, part: Exploration): void {
  sum.seeds += part.seeds;
  sum.operations += part.operations;
  sum.acknowledged += part.acknowledged;
  sum.events += part.events;
  sum.virtualMs += part.virtualMs;
  sum.reads += part.reads;
  sum.staleReads += part.staleReads;
  sum.convergedMs.push(...part.convergedMs);
  sum.failed.push(...part.failed);
  addMarks(sum.marks, part.marks);
}

function addMarks(sum: Partial<Record<Mark, number>>, part: Partial<Record<Mark, number>>): void {
  for (const [mark, count] of Object.entries(part) as [Mark, number][]) sum[mark] = (sum[mark] ?? 0) + count;
}

/** Returns the required marks that the exploration never hit. */
export function missingMarks({ marks }: Exploration, wanted: readonly Mark[]): Mark[] {
  return wanted.filter((mark) => (marks[mark] ?? 0) === 0);
}
