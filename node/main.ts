/**
 * Entry point of a node. V8 reads its heap flags only at startup, so the process first replaces itself with
 * one that has them. It keeps its pid and standard streams, and has loaded nothing else by then.
 */
import { heapFlags } from "../common/heap.ts";

/** `execve` exists since Node.js 22.15, but not in our version of @types/node. */
type ProcessWithExecve = NodeJS.Process & {
  execve(file: string, args: string[], env: NodeJS.ProcessEnv): never;
};

const flags = heapFlags(process.execArgv);
// Windows has no execve. There, V8's defaults apply.
if (flags.length > 0 && process.platform !== "win32") {
  const { execPath, execArgv, argv, env, execve } = process as ProcessWithExecve;
  execve(execPath, [execPath, ...execArgv, ...flags, ...argv.slice(1)], env);
}

const { runNodeProcess } = await import("./process.ts");
await runNodeProcess(process.argv.slice(2));
