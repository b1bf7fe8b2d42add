import { cpSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";
import type * as paxos from "../../../../../node/core/reconfig/paxos.ts";
import { PAXOS, type Paxos } from "./ballot-cluster.ts";

/** A mutation of the core's source. `search` must occur exactly once; otherwise the mutant is out of date. */
export interface Edit {
  /** The path under node/core, without the extension. */
  readonly file: string;
  readonly search: string;
  readonly replace: string;
}

const CORE = fileURLToPath(new URL("../../../../../node/core/", import.meta.url));

/** Loads a mutated copy of the production code alongside the original. */
export async function mutatedPaxos({ file, search, replace }: Edit): Promise<Paxos> {
  const folder = mkdtempSync(join(tmpdir(), "dynamokv-paxos-"));
  try {
    writeFileSync(join(folder, "package.json"), '{"type":"module"}');
    symlinkSync(join(CORE, "../../node_modules"), join(folder, "node_modules"));
    for (const part of ["ring", "reconfig", "codec", "errors.ts", "node-id.ts"])
      cpSync(join(CORE, part), join(folder, part), { recursive: true });
    const path = join(folder, `${file}.ts`);
    const parts = readFileSync(path, "utf8").split(search);
    if (parts.length !== 2) throw new Error(`${file} has ${parts.length - 1} times, not once: ${search}`);
    writeFileSync(path, parts.join(replace));
    const url = pathToFileURL(join(folder, "reconfig/paxos.ts")).href;
    const { answerBallot, serveDecided, Proposal } = (await import(url)) as typeof paxos;
    return { ...PAXOS, answerBallot, serveDecided, Proposal };
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}
