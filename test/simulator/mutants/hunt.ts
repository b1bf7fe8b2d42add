import { fileURLToPath } from "node:url";
import { treeCommit } from "../../tree-commit.ts";
import { exploreInChild } from "../child-exploration.ts";
import { type Detection, mergedDetections, readDetections, writeDetections } from "./detection.ts";
import { buildMutant, ROOT } from "./mutated-build.ts";
import type { Mutant } from "./planted-bug.ts";
import { MUTANTS } from "./planted-bugs.ts";

/** Mutation testing: runs the simulator against each mutant until a seed detects it. */


/** The entry point of the unmodified simulator. */
const SOUND = fileURLToPath(new URL("../main.ts", import.meta.url));

export interface Catch {
  /** The seed that detected the mutant, or undefined if none did. */
  readonly seed: number | undefined;
  readonly seedsTried: number;
  readonly caughtBy: string;
  readonly detail: string;
}

/**
 * Applies a mutant to a copy of the sources and runs seeds until one fails. The seed that detected it last
 * time is tried first because it usually does so again, followed by seeds 1, 2, … The failing seed must pass
 * without the mutant, or it would prove nothing.
 */
export async function huntMutant(bug: Mutant, maxSeeds: number, signal?: AbortSignal): Promise<Catch> {
  const build = await buildMutant(bug);
  try {
    const run = (from: number, count: number): ReturnType<typeof exploreInChild> =>
      exploreInChild(build.main, { from, count, stopAtFirst: true, signal });
    const known = readDetections().find(({ name }) => name === bug.name)?.seed ?? undefined;
    let result = await run(known ?? 1, known === undefined ? maxSeeds : 1);
    if (known !== undefined && result.failed.length === 0) result = await run(1, maxSeeds);
    const failed = result.failed[0];
    const first = failed?.violations[0];
    if (failed !== undefined) await mustBeClean(failed.seed, bug);
    return {
      seed: failed?.seed,
      seedsTried: result.seeds,
      caughtBy: first?.kind ?? "",
      detail: first?.detail ?? "",
    };
  } finally {
    build.remove();
  }
}

async function mustBeClean(seed: number, { name }: Mutant): Promise<void> {
  const { failed } = await exploreInChild(SOUND, { from: seed, count: 1, stopAtFirst: true });
  const violation = failed[0]?.violations[0];
  if (violation !== undefined) {
    throw new Error(`seed ${seed} is violated without ${name}: ${violation.detail}`);
  }
}

export interface HuntOptions {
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
export async function huntMutants({ seeds, only, jobs, write, signal }: HuntOptions): Promise<number> {
  const unknown = (only ?? []).filter((name) => !MUTANTS.some((bug) => bug.name === name));
  if (unknown.length > 0) {
    process.stderr.write(`no planted bug is named ${unknown.join(", ")}\n`);
    return 2;
  }
  const bugs = MUTANTS.filter(({ name }) => only === undefined || only.includes(name));
  const commit = treeCommit(ROOT);
  const waiting = [...bugs];
  let [ended, caught] = [0, 0];
  const tell = (name: string, fate: string): void => {
    ended += 1;
    process.stdout.write(`${`[${ended}/${bugs.length}]`.padEnd(8)} ${name.padEnd(44)} ${fate}\n`);
  };
  const work = async (): Promise<void> => {
    for (let bug = waiting.shift(); bug !== undefined && !signal.aborted; bug = waiting.shift()) {
      const found = await huntMutant(bug, seeds, signal).catch((error: unknown) => String(error));
      // An interrupted run says nothing about the mutant unless it was already detected.
      if (signal.aborted && (typeof found === "string" || found.seed === undefined)) return;
      if (typeof found === "string") {
        tell(bug.name, `NOT HUNTED: ${found}`);
        continue;
      }
      if (found.seed !== undefined) caught += 1;
      tell(bug.name, fateOf(found));
      if (write) {
        const detection = detectionOf(bug, found, commit);
        writeDetections(mergedDetections(readDetections(), [detection], MUTANTS));
      }
    }
  };
  await Promise.all(Array.from({ length: jobs }, work));
  const cut = signal.aborted ? `interrupted, ${bugs.length - ended} not hunted: ` : "";
  process.stdout.write(`${cut}${caught} of ${bugs.length} planted bugs caught, commit ${commit}\n`);
  return caught === bugs.length ? 0 : 1;
}

function fateOf({ seed, seedsTried, caughtBy }: Catch): string {
  return seed === undefined ? `NOT CAUGHT in ${seedsTried} seeds` : `seed ${seed}, ${caughtBy}`;
}

function detectionOf({ name }: Mutant, found: Catch, commit: string): Detection {
  const { seed, caughtBy, seedsTried } = found;
  return { name, seed: seed ?? null, caughtBy, seedsTried, commit };
}
