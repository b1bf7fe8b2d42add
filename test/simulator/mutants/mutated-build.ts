import { execFile } from "node:child_process";
import { cpSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { applyEdit, type PlantedBug } from "./planted-bug.ts";

/** The project's root, seen from dist/test/simulator/mutants. */
export const ROOT = fileURLToPath(new URL("../../../../", import.meta.url));

/** A compiled copy of core and simulator, with a bug in it. */
export interface MutatedBuild {
  /** The path of the simulator's program in the copy. */
  readonly main: string;
  remove(): void;
}

/** Copies what is compiled already, and compiles only the files with edits. */
export async function buildMutant(bug: Pick<PlantedBug, "edits">): Promise<MutatedBuild> {
  const folder = mkdtempSync(join(tmpdir(), "dynamokv-mutant-"));
  const files = [...new Set(bug.edits.map(({ file }) => file))];
  const compiled = ["dist/node/core", "dist/test/simulator", "dist/test/tree-commit.js"];
  const filter = (path: string): boolean => !/\.(map|d\.ts)$/.test(path);
  for (const path of [...compiled, ...files, "tsconfig.base.json", "package.json"])
    cpSync(join(ROOT, path), join(folder, path), { recursive: true, filter });
  symlinkSync(join(ROOT, "node_modules"), join(folder, "node_modules"));
  for (const edit of bug.edits) {
    const path = join(folder, edit.file);
    writeFileSync(path, applyEdit(readFileSync(path, "utf8"), edit));
  }
  const tsconfig = {
    extends: "./tsconfig.base.json",
    compilerOptions: {
      composite: false,
      lib: ["es2023"],
      types: [],
      noResolve: true,
      rootDir: ".",
      outDir: "dist",
      noCheck: true,
      noEmitOnError: false,
    },
    files,
  };
  writeFileSync(join(folder, "tsconfig.json"), JSON.stringify(tsconfig));
  const tsc = join(ROOT, "node_modules/typescript/bin/tsc");
  await promisify(execFile)(process.execPath, [tsc, "-p", folder]);
  return {
    main: join(folder, "dist/test/simulator/main.js"),
    remove: () => rmSync(folder, { recursive: true, force: true }),
  };
}
