import { cp, mkdtemp, readFile, symlink, writeFile } from "node:fs/promises";
import { rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { applyEdit, type Mutant } from "./planted-bug.ts";

export const ROOT = fileURLToPath(new URL("../../../", import.meta.url));

/** A temporary copy of the core and simulator sources with a mutant applied. */
export interface MutatedBuild {
  /** The simulator's entry point in the copy. */
  readonly main: string;
  remove(): void;
}

export async function buildMutant(bug: Pick<Mutant, "edits">): Promise<MutatedBuild> {
  const folder = await mkdtemp(join(tmpdir(), "dynamokv-mutant-"));
  for (const path of ["node/core", "test/simulator", "test/tree-commit.ts", "package.json"])
    await cp(join(ROOT, path), join(folder, path), { recursive: true });
  await symlink(join(ROOT, "node_modules"), join(folder, "node_modules"));
  for (const edit of bug.edits) {
    const path = join(folder, edit.file);
    await writeFile(path, applyEdit(await readFile(path, "utf8"), edit));
  }
  return {
    main: join(folder, "test/simulator/main.ts"),
    remove: () => rmSync(folder, { recursive: true, force: true }),
  };
}
