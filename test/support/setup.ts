/**
 * Global test setup. Mocha loads this file before the tests, in its main process and in each `--parallel`
 * worker.
 */
import { execFileSync } from "node:child_process";
import { checkRecords } from "./virtual/record-invariants.ts";

checkRecords((problem) => {
  throw new Error(`invalid record: ${problem}`);
});

// Tests run from source, but the nodes and commands that they spawn run from dist, as they do for users.
if (process.env["MOCHA_WORKER_ID"] === undefined)
  execFileSync("npm", ["run", "--silent", "compile"], { stdio: "inherit" });
