import { spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import path from "node:path";
import { stripVTControlCharacters } from "node:util";
import { treeCommit } from "./tree-commit.ts";

/** `make test-all`: runs the suites that its arguments name, and records them for docs/concepts/reliability.md. */

export interface SuiteRun {
  /** From tree-commit.ts. */
  readonly commit: string;
  readonly date: string;
  readonly minutes: number;
  readonly tests: number;
  readonly hasPassed: boolean;
  /** As run-parallel.sh reports them. Other failures name no file. */
  readonly failedFiles: readonly string[];
  /** Those that have passed since, with the commit. */
  readonly repeated: Record<string, string>;
}

const RECORD = path.join(import.meta.dirname, "suites.json");

export const readSuites = (): Record<string, SuiteRun> =>
  JSON.parse(readFileSync(RECORD, "utf8")) as Record<string, SuiteRun>;

async function run(suite: string): Promise<SuiteRun> {
  console.log(`### make ${suite}`);
  const [commit, startMs] = [treeCommit(path.dirname(import.meta.dirname)), performance.now()];
  const make = spawn("make", ["--no-print-directory", suite], { stdio: ["inherit", "pipe", "inherit"] });
  let output = "";
  make.stdout.on("data", (chunk: Buffer) => (output += chunk.toString())).pipe(process.stdout);
  const [status] = (await once(make, "close")) as [number | null];
  const find = (pattern: RegExp): string[] =>
    [...stripVTControlCharacters(output).matchAll(pattern)].map((match) => match[1]!);
  return {
    commit,
    date: new Date().toISOString().slice(0, 10),
    minutes: Math.round((performance.now() - startMs) / 60_000),
    tests: find(/^ +(\d+) (?:passing|failing)\b/gm).reduce((sum, count) => sum + Number(count), 0),
    hasPassed: status === 0,
    failedFiles: find(/^FAILED: (.+)$/gm),
    repeated: {},
  };
}

if (process.argv[1] === import.meta.filename) {
  const files = process.env["FILE"]?.split(" ").filter(Boolean) ?? [];
  const summary: string[] = [];
  for (const suite of process.argv.slice(2)) {
    const result = await run(suite);
    const suites = readSuites();
    // A part of a suite does not stand for the whole.
    if (files.length === 0) suites[suite] = result;
    else if (result.hasPassed)
      for (const file of suites[suite]?.failedFiles ?? [])
        if (files.includes(file)) suites[suite]!.repeated[file] = result.commit;
    if (!process.env["MOCHA_ARGS"]) writeFileSync(RECORD, `${JSON.stringify(suites, undefined, 2)}\n`);
    summary.push(`${result.hasPassed ? "passed" : "FAILED"}  make ${suite} (${result.minutes} min)`);
    if (!result.hasPassed) process.exitCode = 1;
  }
  console.log(`\n${summary.join("\n")}`);
}
