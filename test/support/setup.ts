/**
 * Global test setup. Mocha loads this file before the tests, in its main process and in each `--parallel`
 * worker.
 */
import { execFileSync } from "node:child_process";
import { existsSync } from "node:fs";
import path from "node:path";
import { checkRecords } from "./virtual/record-invariants.ts";

checkRecords((problem) => {
  throw new Error(`invalid record: ${problem}`);
});

/** The tests in these directories start no program from dist, so they need not wait for the compiler. */
const SOURCE_ONLY = /^(?:unit\/(?:client|node|operator)|paper|scenarios|explorer|simulator)\b/;

const TESTS = path.join(import.meta.dirname, "..");
const selected = process.argv
  .filter((argument) => existsSync(argument))
  .map((file) => path.relative(TESTS, file))
  .filter((file) => !/^(?:\.\.|support)/.test(file));
const isSourceOnly = selected.length > 0 && selected.every((file) => SOURCE_ONLY.test(file));

// Tests run from source, but the nodes and commands that they spawn run from dist, as they do for users.
if (process.env["MOCHA_WORKER_ID"] === undefined && !isSourceOnly)
  execFileSync("npm", ["run", "--silent", "compile"], { stdio: "inherit" });
