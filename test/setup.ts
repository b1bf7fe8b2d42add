/** Mocha loads this file before the tests: in its main process, and in each worker of `--parallel`. */
import { execFileSync } from "node:child_process";

// Tests run from source, but the nodes and commands that they start run from dist, as they do for users.
if (process.env["MOCHA_WORKER_ID"] === undefined)
  execFileSync("npm", ["run", "--silent", "compile"], { stdio: "inherit" });
