import { spawnSync } from "node:child_process";
import { selectionOptions } from "../child-exploration.ts";
import { readRegression, writeRegression } from "../regression.ts";
import { selectionFor } from "./mutant.ts";
import { buildMutant } from "./mutated-build.ts";
import { MUTANTS } from "./mutants.ts";

/**
 * Shrinks a seed that fails under a mutant by running the shrinker in the mutated build. Returns its exit
 * status. `options` are further arguments for it.
 */
export async function shrinkMutant(
  name: string,
  seed: number,
  { out, options }: { out: string | undefined; options: readonly string[] },
): Promise<number> {
  const mutant = MUTANTS.find((each) => each.name === name);
  if (mutant === undefined) {
    process.stderr.write(`unknown mutant: ${name}\n`);
    return 2;
  }
  const build = await buildMutant(mutant);
  try {
    const args = [
      build.main,
      "--shrink",
      String(seed),
      ...selectionOptions(selectionFor(mutant)),
      ...options,
      ...(out === undefined ? [] : ["--out", out]),
    ];
    const status = spawnSync(process.execPath, args, { stdio: "inherit" }).status ?? 1;
    if (status === 0 && out !== undefined) writeRegression(out, { ...readRegression(out), mutant: name });
    return status;
  } finally {
    build.remove();
  }
}
