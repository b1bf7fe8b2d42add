/**
 * Entry point of a node. V8 and malloc read their settings only at startup, so the process first re-executes itself
 * with them, before loading anything else. It keeps its PID and standard streams.
 */
import { heapFlags, mallocVariables } from "../common/heap.ts";
import type * as NodeProcess from "./process.ts";

// npm only warns about `engines`, and on an old Node.js better-sqlite3 crashes without a message.
if (Number.parseInt(process.versions.node) < 26) {
  process.stderr.write(
    `dynamokv node: cannot run on Node.js ${process.versions.node}; install Node.js 26 or later\n`,
  );
  process.exit(1);
}

const flags = heapFlags(process.execArgv);
const variables = mallocVariables();
// Windows has no execve, so the defaults apply there.
if (flags.length + Object.keys(variables).length > 0 && process.platform !== "win32") {
  const { execPath, execArgv, argv, env } = process;
  process.execve!(execPath, [execPath, ...execArgv, ...flags, ...argv.slice(1)], { ...env, ...variables });
}

// process.ts and everything that it imports, as one file (release/bundle.ts).
const { runNodeProcess } = (await import(new URL("bundle.js", import.meta.url).href)) as typeof NodeProcess;
await runNodeProcess(process.argv.slice(2));
