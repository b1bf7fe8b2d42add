import { cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";
import type * as acceptor from "../../../../../node/core/ring-change/acceptor.ts";
import type * as proposal from "../../../../../node/core/ring-change/proposal.ts";
import { PAXOS, type Paxos } from "./ballot-cluster.ts";

/** A bug, as an edit of the core's source. `search` must occur exactly once, else the edit is out of date. */
export interface Edit {
  /** The path under node/core, without the extension. */
  readonly file: string;
  readonly search: string;
  readonly replace: string;
}

const CORE = fileURLToPath(new URL("../../../../../node/core/", import.meta.url));

/** Loads the shipped code with a bug in it, beside the code without the bug. */
export async function mutatedPaxos({ file, search, replace }: Edit): Promise<Paxos> {
  const folder = mkdtempSync(join(tmpdir(), "dynamokv-paxos-"));
  try {
    writeFileSync(join(folder, "package.json"), '{"type":"module"}');
    for (const part of ["ring", "ring-change", "bytes", "invariant.ts", "node-id.ts", "refusal.ts"])
      cpSync(join(CORE, part), join(folder, part), { recursive: true });
    const path = join(folder, `${file}.ts`);
    const parts = readFileSync(path, "utf8").split(search);
    if (parts.length !== 2) throw new Error(`${file} has ${parts.length - 1} times, not once: ${search}`);
    writeFileSync(path, parts.join(replace));
    const load = (name: string): Promise<unknown> =>
      import(pathToFileURL(join(folder, "ring-change", name)).href);
    const { answerBallot, serveDecided } = (await load("acceptor.ts")) as typeof acceptor;
    const { Proposal } = (await load("proposal.ts")) as typeof proposal;
    return { ...PAXOS, answerBallot, serveDecided, Proposal };
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}
