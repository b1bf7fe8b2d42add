import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { ROOT } from "./mutated-build.ts";

/** The file with the published result for each mutant, detected or not. */
export const DETECTIONS = join(ROOT, "test/simulator/mutants/detections.json");

export interface Detection {
  readonly name: string;
  /** A seed that detects the mutant, or null if none did. */
  readonly seed: number | null;
  /** The kind of violation that the seed or a saved schedule showed, or the file of a scenario or script. Empty if it survived. */
  readonly caughtBy: string;
  /** The number of seeds that ran. */
  readonly seedsTried: number;
  /** The commit that the mutant was applied to, from test/support/tree-commit.ts. */
  readonly commit: string;
}

export function readDetections(): Detection[] {
  return JSON.parse(readFileSync(DETECTIONS, "utf8")) as Detection[];
}

export function writeDetections(detections: readonly Detection[]): void {
  writeFileSync(DETECTIONS, `${JSON.stringify(detections, undefined, 2)}\n`);
}

/**
 * Replaces entries in `stored` with newer ones for the same mutant. The result follows the order of `mutants`
 * and omits mutants that no longer exist.
 */
export function mergeDetections(
  stored: readonly Detection[],
  newer: readonly Detection[],
  mutants: readonly { readonly name: string }[],
): Detection[] {
  const byName = new Map([...stored, ...newer].map((detection) => [detection.name, detection]));
  return mutants.flatMap(({ name }) => byName.get(name) ?? []);
}
