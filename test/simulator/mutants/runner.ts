import { spawn } from "node:child_process";
import { existsSync } from "node:fs";
import { basename, join } from "node:path";
import { text as readText } from "node:stream/consumers";
import { treeCommit } from "../../support/tree-commit.ts";
import { exploreInChild } from "../child-exploration.ts";
import type { ExplorationProgress } from "../exploration.ts";
import { generateScenario } from "../scenario.ts";
import { simulate } from "../simulation.ts";
import { type Detection, mergeDetections, readDetections, writeDetections } from "./detection.ts";
import { buildMutant, type MutatedBuild, ROOT } from "./mutated-build.ts";
import { type Mutant, selectionFor } from "./mutant.ts";
import { MUTANTS } from "./mutants.ts";

/** Mutation testing: runs the simulator against each mutant until a seed detects it. */

export type MutantResult = Omit<Detection, "name" | "commit">;

/**
 * Applies a mutant to a copy of the sources and runs seeds until one fails. The seed that detected it last time is tried
 * first because it usually does so again, followed by its saved schedule, and then by those of the seeds 1, 2, … that have
 * what the mutant needs. The failing seed must pass without the mutant, or it would prove nothing.
 */
export async function runMutant(
  mutant: Mutant,
  maxSeeds: number,
  signal?: AbortSignal,
): Promise<MutantResult> {
  const build = await buildMutant(mutant);
  const search = async (from: number, count: number, features?: Mutant["needs"]): Promise<MutantResult> => {
    // Some seeds take many seconds, so a silent search for a survivor would look like a hang.
    const progress = ({ seeds }: ExplorationProgress): void =>
      void process.stderr.write(`${mutant.name}: ${seeds} of ${count} seeds\n`);
    const range = { from, count, features, ...selectionFor(mutant), stopAtFirst: true, signal, progress };
    const {
      failed: [failed],
      seeds,
    } = await exploreInChild(build.main, range);
    if (failed === undefined) return { seed: null, caughtBy: "", seedsTried: seeds };
    const { kind, detail } = failed.violations[0]!;
    assertFitsCode(detail);
    await assertPassesUnmodified(failed.seed, mutant);
    return { seed: failed.seed, caughtBy: kind, seedsTried: seeds };
  };
  try {
    const file = mutant.scenario ?? mutant.script;
    if (file !== undefined) {
      const isDetected = await failsFile(file, build.directory);
      if (isDetected && (await failsFile(file, ROOT)))
        throw new Error(`${file} also fails without the mutant ${mutant.name}`);
      return { seed: null, caughtBy: isDetected ? basename(file) : "", seedsTried: 0 };
    }
    const previousSeed = readDetections().find(({ name }) => name === mutant.name)?.seed ?? undefined;
    const again = previousSeed === undefined ? undefined : await search(previousSeed, 1);
    if (again !== undefined && again.seed !== null) return again;
    const caughtBy = await replaySchedule(mutant.name, build);
    return caughtBy === undefined
      ? await search(1, maxSeeds, mutant.needs)
      : { seed: null, caughtBy, seedsTried: 0 };
  } finally {
    build.remove();
  }
}

/** Returns the first violation that the mutant's saved schedule shows, or undefined if it has none or shows none. */
export async function replaySchedule(name: string, build: MutatedBuild): Promise<string | undefined> {
  const file = join(ROOT, "test/simulator/regressions", `${name}.json`);
  if (!existsSync(file)) return undefined;
  const child = spawn(process.execPath, [build.main, "--replay", file, "--quiet"], {
    stdio: ["ignore", "pipe", "inherit"],
  });
  const [, kind, detail = ""] = /^VIOLATED at \S+ ms (\w+)(.*)/m.exec(await readText(child.stdout)) ?? [];
  assertFitsCode(detail);
  return kind;
}

/** Mutants are not type-checked. One that no longer fits the code just throws, which shows nothing about the checkers. */
function assertFitsCode(violation: string): void {
  if (/\b(Type|Reference)Error\b/.test(violation))
    throw new Error(`the mutant's replacement text must be updated for the current code: ${violation}`);
}

/** Whether a scenario or script of this file gets a wrong response from the sources in `cwd`. An exception does not count. */
async function failsFile(file: string, cwd: string): Promise<boolean> {
  const mocha = ["node_modules/mocha/bin/mocha.js", "--no-config", "--timeout", "5m", "--bail", "--exit"];
  const isScenario = file.endsWith(".txt");
  const args = [
    ...mocha,
    ...(isScenario ? ["--fgrep", ` ${file}: `, "test/scenarios/scenarios.test.ts"] : [file]),
  ];
  const child = spawn(process.execPath, args, { cwd, stdio: ["ignore", "pipe", "inherit"] });
  return (isScenario ? /Error: .* returned [2-4]\d\d/ : /AssertionError/).test(await readText(child.stdout));
}

/** These runs share this process, whose code is already compiled, so they must take turns. */
let lastUnmodifiedRun: Promise<unknown> = Promise.resolve();

async function assertPassesUnmodified(seed: number, mutant: Mutant): Promise<void> {
  const run = lastUnmodifiedRun.then(() => simulate(generateScenario(seed, selectionFor(mutant))));
  lastUnmodifiedRun = run;
  const [violation] = (await run).violations;
  if (violation !== undefined)
    throw new Error(`seed ${seed} also fails without the mutant ${mutant.name}: ${violation.detail}`);
}

export interface MutantRunOptions {
  readonly seeds: number;
  /** The names of the mutants to run, or undefined for all. */
  readonly only: readonly string[] | undefined;
  /** The number of mutants to run in parallel. */
  readonly jobs: number;
  /** Whether to save each result in detections.json as soon as it is known. */
  readonly write: boolean;
  /** Aborts the run. Mutants that are still running are not reported. */
  readonly signal: AbortSignal;
}

/**
 * Runs the mutants and prints each result as soon as it is known. Returns exit status 1 if a mutant survived
 * or could not be run.
 */
export async function runMutants({ seeds, only, jobs, write, signal }: MutantRunOptions): Promise<number> {
  const unknown = (only ?? []).filter((name) => !MUTANTS.some((mutant) => mutant.name === name));
  if (unknown.length > 0) {
    process.stderr.write(`unknown mutant: ${unknown.join(", ")}\n`);
    return 2;
  }
  const mutants = MUTANTS.filter(({ name }) => only === undefined || only.includes(name));
  const commit = treeCommit(ROOT);
  const queue = [...mutants];
  let [finishedCount, detectedCount] = [0, 0];
  const printResult = (name: string, text: string): void => {
    finishedCount += 1;
    process.stdout.write(`${`[${finishedCount}/${mutants.length}]`.padEnd(8)} ${name.padEnd(44)} ${text}\n`);
  };
  const runWorker = async (): Promise<void> => {
    for (let mutant = queue.shift(); mutant !== undefined && !signal.aborted; mutant = queue.shift()) {
      const result = await runMutant(mutant, seeds, signal).catch((error: unknown) => String(error));
      // An interrupted run says nothing about the mutant unless it was already detected.
      if (signal.aborted && (typeof result === "string" || result.seed === null)) return;
      if (typeof result === "string") {
        printResult(mutant.name, `NOT RUN: ${result}`);
        continue;
      }
      if (result.caughtBy !== "") detectedCount += 1;
      printResult(mutant.name, formatResult(result));
      if (write) {
        const detection = { name: mutant.name, ...result, commit };
        writeDetections(mergeDetections(readDetections(), [detection], MUTANTS));
      }
    }
  };
  await Promise.all(Array.from({ length: jobs }, runWorker));
  const prefix = signal.aborted ? `interrupted, ${mutants.length - finishedCount} not run: ` : "";
  process.stdout.write(`${prefix}${detectedCount} of ${mutants.length} mutants detected, commit ${commit}\n`);
  return detectedCount === mutants.length ? 0 : 1;
}

function formatResult({ seed, seedsTried, caughtBy }: MutantResult): string {
  if (seed !== null) return `seed ${seed}, ${caughtBy}`;
  if (/\.(txt|ts)$/.test(caughtBy)) return `scenario in ${caughtBy}`;
  return caughtBy === "" ? `SURVIVED ${seedsTried} seeds` : `saved schedule, ${caughtBy}`;
}
