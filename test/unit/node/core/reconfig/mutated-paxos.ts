import { cpSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";
import type * as paxos from "../../../../../node/core/reconfig/paxos.ts";
import { PAXOS, type Paxos } from "./paxos-cluster.ts";

/** A mutation of the core's source. `search` must occur exactly once; otherwise the mutant is out of date. */
export interface Mutation {
  /** The path under node/core, without the extension. */
  readonly file: string;
  readonly search: string;
  readonly replace: string;
}

const CORE = fileURLToPath(new URL("../../../../../node/core/", import.meta.url));

/** Loads a mutated copy of the production code alongside the original. */
export async function loadPaxosMutant({ file, search, replace }: Mutation): Promise<Paxos> {
  const directory = mkdtempSync(join(tmpdir(), "dynamokv-paxos-"));
  try {
    writeFileSync(join(directory, "package.json"), '{"type":"module"}');
    symlinkSync(join(CORE, "../../node_modules"), join(directory, "node_modules"));
    for (const entry of ["ring", "reconfig", "codec", "version", "errors.ts", "node-id.ts"])
      cpSync(join(CORE, entry), join(directory, entry), { recursive: true });
    const path = join(directory, `${file}.ts`);
    const parts = readFileSync(path, "utf8").split(search);
    if (parts.length !== 2)
      throw new Error(`expected one match in ${file}, but found ${parts.length - 1}: ${search}`);
    writeFileSync(path, parts.join(replace));
    const url = pathToFileURL(join(directory, "reconfig/paxos.ts")).href;
    const { handlePaxosRequest, applyDecided, Proposal } = (await import(url)) as typeof paxos;
    return { ...PAXOS, handlePaxosRequest, applyDecided, Proposal };
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
}
