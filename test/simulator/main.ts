import { randomInt } from "node:crypto";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { treeCommit } from "../support/tree-commit.ts";
import { exploreInChildren, selectionOptions } from "./child-exploration.ts";
import { ALL_PAIRS, type Pair } from "./combinations.ts";
import { type Exploration, type ExplorationProgress, explore } from "./exploration.ts";
import {
  type ExplorationSummary,
  formatFailure,
  formatVerdicts,
  wasInterrupted,
  SEEDS_FOR_MARKS,
  listFailures,
  summaryLine,
  summarize,
  writeSummary,
} from "./exploration-summary.ts";
import { runMutants } from "./mutants/runner.ts";
import { ROOT } from "./mutants/mutated-build.ts";
import { shrinkMutant } from "./mutants/shrink-mutant.ts";
import {
  describe,
  FEATURE_NAMES,
  generateScenario,
  type Scenario,
  SELECTABLE_PHASES,
  TRAIT_NAMES,
  WORKLOAD_NAMES,
} from "./scenario.ts";
import { describeRegression, readRegression, writeRegression } from "./regression.ts";
import type { Schedule } from "./schedule.ts";
import { shrink } from "./shrink.ts";
import { simulate } from "./simulation.ts";

/** The simulator's command line: replays, explores and shrinks seeds, and runs the mutants. */

const HELP = `DynamoKV's deterministic simulator: runs the core with simulated time, network, disks and threads.

  npm run sim -- --seed N             replay one seed and print its trace and violations
  npm run sim -- --seeds COUNT        explore seeds; exit with 1 if a seed fails, the run is interrupted,
                                      or a run of ${SEEDS_FOR_MARKS} seeds or more misses a required coverage mark
                                      or never combines some workload with another or with a fault
      [--with A,B]                      only seeds that have these workloads, phases, faults or traits
      [--from N] [--jobs J]             first seed (a random one, which is printed), number of processes (1)
      [--write]                         save the summary in test/simulator/exploration.json
  npm run sim -- --mutants            apply each mutant to a copy of the sources; all must be detected
      [--seeds COUNT] [--only A,B]      maximum seeds per mutant (1000), only these mutants
      [--jobs J]                        number of mutants to run in parallel (1)
      [--write]                         save the results in test/simulator/mutants/detections.json
  npm run sim -- --shrink N           minimize the failing seed N
      [--out FILE] [--only NAME]        save it as a regression, apply this mutant first
      [--violation KIND]                the violation to preserve (the first)
  npm run sim -- --replay FILE        replay a regression
  --only-workloads A,B                with --seed, --seeds or --shrink: replace the seed's workloads
  --only-phases=A,B                   the same for its phases; an empty list leaves none
  --quiet                             with --seed: do not print the trace
  --json                              print the result as one line of JSON

On SIGINT or SIGTERM, --seeds and --mutants finish the running seeds and report the results so far.

Workloads: ${WORKLOAD_NAMES.join(", ")}
Phases: ${SELECTABLE_PHASES.join(", ")}
Traits: ${TRAIT_NAMES.join(", ")}
`;

/** The maximum number of failed seeds that are listed individually. */
const MAX_LISTED_FAILURES = 20;
const MAX_FIRST_SEED = 1_000_000_000;
const MAX_SHRINK_RUNS = 1_500;
const EXPLORATION = join(ROOT, "test/simulator/exploration.json");
/** The interval between progress lines. On a terminal, each line overwrites the previous one. */
const [TERMINAL_PROGRESS_MS, LOG_PROGRESS_MS] = [250, 15_000];
/** A child process reports its progress to the parent after this many seeds. */
const SEEDS_PER_MESSAGE = 10;
let printedFailures = 0;
let lastProgressMs = 0;

const { values } = parseArgs({
  options: {
    seed: { type: "string" },
    seeds: { type: "string" },
    from: { type: "string" },
    jobs: { type: "string" },
    only: { type: "string" },
    with: { type: "string" },
    "only-workloads": { type: "string" },
    "only-phases": { type: "string" },
    violation: { type: "string" },
    shrink: { type: "string" },
    out: { type: "string" },
    replay: { type: "string" },
    mutants: { type: "boolean" },
    write: { type: "boolean" },
    quiet: { type: "boolean" },
    verbose: { type: "boolean" },
    json: { type: "boolean" },
    "stop-at-first": { type: "boolean" },
    help: { type: "boolean" },
  },
});

const workloads = namesOption("only-workloads", WORKLOAD_NAMES);
if (workloads?.every((name) => ["scans", "watches", "quotas"].includes(name)) === true) {
  process.stderr.write("--only-workloads: these only observe keys; add one that writes, such as registers\n");
  process.exit(2);
}

const selection = { workloads, phases: namesOption("only-phases", SELECTABLE_PHASES) };

process.exitCode = await main();

async function main(): Promise<number> {
  if (values.mutants === true)
    return runMutants({
      seeds: integerOption("seeds", 1_000),
      only: values.only?.split(","),
      jobs: Math.max(1, integerOption("jobs", 1)),
      write: values.write === true,
      signal: stopSignal(),
    });
  if (values.shrink !== undefined) return shrinkSeed(integerOption("shrink", 1));
  if (values.replay !== undefined) return replay(readRegression(values.replay).schedule);
  if (values.seed !== undefined) return replay(generateScenario(integerOption("seed", 1), selection));
  if (values.seeds !== undefined) return runExploration();
  process.stdout.write(HELP);
  return values.help === true ? 0 : 2;
}

async function shrinkSeed(seed: number): Promise<number> {
  if (values.only !== undefined) {
    const options = values.violation === undefined ? [] : [`--violation=${values.violation}`];
    return shrinkMutant(values.only, seed, { out: values.out, options });
  }
  const progress = (steps: number, runs: number): void =>
    void process.stderr.write(`${steps} operations and faults remain after ${runs} runs\n`);
  const shrunk = await shrink(generateScenario(seed, selection), {
    kind: values.violation,
    maxRuns: MAX_SHRINK_RUNS,
    progress,
  });
  if (shrunk === undefined) process.stderr.write(`cannot shrink seed ${seed}: it has no violation\n`);
  else {
    const regression = { seed, mutant: undefined, ...shrunk };
    process.stdout.write(`${describeRegression(regression)}\n`);
    if (values.out !== undefined) writeRegression(values.out, regression);
  }
  return shrunk === undefined ? 1 : 0;
}

async function replay(source: Scenario | Schedule): Promise<number> {
  const print = (line: string): void => void process.stdout.write(`${line}\n`);
  print(
    "scenario" in source
      ? `schedule: ${describe(source.scenario)}`
      : `seed ${source.seed}: ${describe(source)}`,
  );
  const report = await simulate(source, values.quiet === true ? undefined : print);
  print(`trace ${report.traceHash}, ${report.events} events, ${report.operations} operations`);
  for (const { kind, atMs, detail } of report.violations)
    print(`VIOLATED at ${atMs.toFixed(3)} ms ${kind}: ${detail}`);
  print(report.violations.length === 0 ? "no violation" : `${report.violations.length} violations`);
  return report.violations.length === 0 ? 0 : 1;
}

/**
 * Returns a signal that aborts on the first SIGINT or SIGTERM. A second signal terminates the process
 * immediately.
 */
function stopSignal(): AbortSignal {
  const stop = new AbortController();
  for (const name of ["SIGINT", "SIGTERM"] as const) process.once(name, () => stop.abort());
  return stop.signal;
}

async function runExploration(): Promise<number> {
  const startedMs = performance.now();
  const commit = treeCommit(ROOT);
  const range = {
    from: integerOption("from", randomInt(1, MAX_FIRST_SEED)),
    count: integerOption("seeds", 100),
    features: namesOption("with", FEATURE_NAMES),
    ...selection,
    stopAtFirst: values["stop-at-first"] === true,
    signal: stopSignal(),
  };
  if (
    values.write === true &&
    (range.count < SEEDS_FOR_MARKS || (range.features ?? workloads ?? range.phases) !== undefined)
  ) {
    process.stderr.write(
      `--write requires --seeds ${SEEDS_FOR_MARKS} or more, without --with, --only-workloads or --only-phases\n`,
    );
    return 2;
  }
  if (values.from === undefined) process.stderr.write(`starting at a random seed: --from ${range.from}\n`);
  const jobs = integerOption("jobs", 1);
  const reportProgress = (snapshot: ExplorationProgress): void =>
    printProgress(snapshot, range.count, performance.now() - startedMs);
  const progress = (snapshot: Exploration): void => {
    // Child processes print their own failed seeds as soon as they find them.
    printFailures(snapshot);
    reportProgress({ seeds: snapshot.seeds, violated: snapshot.failed.length });
  };
  const result = await (jobs > 1
    ? exploreInChildren(range, jobs, reportProgress)
    : explore({ ...range, progress }));
  const summary = summarize(result, { ...range, at: new Date().toISOString(), commit });
  if (values.json === true) process.stdout.write(`${JSON.stringify(result)}\n`);
  else printReport(result, summary, performance.now() - startedMs);
  if (values.write === true) saveSummary(summary);
  return listFailures(summary).length === 0 ? 0 : 1;
}

/** An interrupted exploration is not saved, because the stored summary may cover more seeds. */
function saveSummary(summary: ExplorationSummary): void {
  if (wasInterrupted(summary)) process.stderr.write(`interrupted: ${EXPLORATION} was not updated\n`);
  else writeSummary(EXPLORATION, summary);
}

/** Prints failed seeds immediately, because a long exploration may be interrupted. */
function printFailures({ failed }: Exploration): void {
  for (const { seed, violations } of failed.slice(printedFailures))
    process.stderr.write(`seed ${seed} ${violations[0]!.kind}: ${violations[0]!.detail}\n`);
  printedFailures = failed.length;
}

function printProgress(
  { seeds, violated }: ExplorationProgress,
  totalSeeds: number,
  elapsedMs: number,
): void {
  // Only a child process has a parent to report to.
  if (process.connected && seeds % SEEDS_PER_MESSAGE === 0) process.send?.({ seeds, violated });
  const everyMs = process.stderr.isTTY ? TERMINAL_PROGRESS_MS : LOG_PROGRESS_MS;
  if (values.json === true || elapsedMs - lastProgressMs < everyMs) return;
  lastProgressMs = elapsedMs;
  const line = `${seeds} of ${totalSeeds} seeds, ${(seeds / (elapsedMs / 1_000)).toFixed(1)}/s, ${violated} failed`;
  process.stderr.write(process.stderr.isTTY ? `\r${line} ` : `${line}\n`);
}

function printReport(result: Exploration, summary: ExplorationSummary, elapsedMs: number): void {
  const print = (line: string): void => void process.stdout.write(`${line}\n`);
  const { virtualMs, failed, marks } = result;
  print(`\n${(elapsedMs / 1_000).toFixed(0)} s, ${(virtualMs / 3_600_000).toFixed(1)} virtual hours`);
  for (const [mark, hits] of Object.entries(marks).sort(([a], [b]) => (a < b ? -1 : 1)))
    print(`  sometimes ${mark}: ${hits}`);
  for (const mark of summary.marksNeverHit) print(`  NEVER ${mark}`);
  print(formatPairs(summary.pairsNeverCombined));
  print(formatVerdicts(result.verdicts));
  print(`stale reads: ${result.staleReads} of ${result.reads}; ${formatConvergence(result.convergedMs)}`);
  const options = selectionOptions(selection);
  for (const each of failed.slice(0, MAX_LISTED_FAILURES)) print([formatFailure(each), ...options].join(" "));
  print(summaryLine(summary));
  const failures = listFailures(summary);
  print(failures.length === 0 ? "no violation" : failures.join("\n"));
}

function formatPairs(missing: readonly Pair[]): string {
  const lines = WORKLOAD_NAMES.flatMap((name) => {
    const others = missing
      .filter((pair) => pair.startsWith(`${name} + `))
      .map((pair) => pair.split(" + ")[1]);
    return others.length === 0 ? [] : `  NEVER ${name} with ${others.join(", ")}`;
  });
  const count = `${ALL_PAIRS.length - missing.length} of ${ALL_PAIRS.length}`;
  return [`combined ${count} pairs of a workload with a workload, fault or background task`, ...lines].join(
    "\n",
  );
}

function formatConvergence(timesMs: readonly number[]): string {
  const sorted = [...timesMs].sort((a, b) => a - b);
  const percentile = (fraction: number): number =>
    sorted[Math.min(sorted.length - 1, Math.floor(fraction * sorted.length))] ?? 0;
  return (
    `time to converge after the last fault: ${percentile(0.5)} ms (median), ${percentile(0.99)} ms (p99), ${percentile(1)} ms ` +
    "(maximum)"
  );
}

/** Returns the names in a comma-separated option, in the order of `known`. */
function namesOption<Name extends string>(
  option: "with" | "only-workloads" | "only-phases",
  known: readonly Name[],
): Name[] | undefined {
  const names = values[option]?.split(",").filter((name) => name !== "");
  const unknown = names?.find((name) => !known.includes(name as Name));
  if (unknown === undefined) return names && known.filter((name) => names.includes(name));
  process.stderr.write(`--${option}: ${JSON.stringify(unknown)} is not one of ${known.join(", ")}\n`);
  return process.exit(2);
}

function integerOption(name: "seed" | "seeds" | "from" | "jobs" | "shrink", defaultValue: number): number {
  const text = values[name];
  if (text === undefined) return defaultValue;
  const value = Number(text);
  if (Number.isInteger(value) && value >= 0) return value;
  process.stderr.write(`--${name} must be a non-negative integer, not ${JSON.stringify(text)}\n`);
  return process.exit(2);
}
