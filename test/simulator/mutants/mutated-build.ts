import { cp, mkdtemp, readFile, symlink, writeFile } from "node:fs/promises";
import { rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { applyEdit, type Mutant } from "./mutant.ts";

export const ROOT = fileURLToPath(new URL("../../../", import.meta.url));

/** A temporary copy of the sources with a mutant applied. */
export interface MutatedBuild {
  readonly directory: string;
  /** The simulator's entry point in the copy. */
  readonly main: string;
  remove(): void;
}

export async function buildMutant(
  mutant: Pick<Mutant, "edits" | "scenario" | "script">,
): Promise<MutatedBuild> {
  const directory = await mkdtemp(join(tmpdir(), "dynamokv-mutant-"));
  const sources =
    (mutant.scenario ?? mutant.script) === undefined
      ? ["node/core", "node/migrations/protocols.ts", "test/simulator", "test/support"]
      : ["node", "common", "test"];
  for (const path of [...sources, "client/attempts.ts", "package.json"])
    await cp(join(ROOT, path), join(directory, path), { recursive: true });
  await symlink(join(ROOT, "node_modules"), join(directory, "node_modules"));
  for (const edit of mutant.edits) {
    const path = join(directory, edit.file);
    await writeFile(path, applyEdit(await readFile(path, "utf8"), edit));
  }
  return {
    directory,
    main: join(directory, "test/simulator/main.ts"),
    remove: () => rmSync(directory, { recursive: true, force: true }),
  };
}
