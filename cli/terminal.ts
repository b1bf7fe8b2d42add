import { EXIT, type ExitCode } from "./io.ts";
import { runCli } from "./program.ts";

/** Runs the CLI on the standard streams of this process. */
export function runInTerminal(args: readonly string[]): Promise<ExitCode> {
  // A reader may close the pipe early (`dynamokv get … | head -c 10`), which is not an error.
  process.stdout.on("error", (error: NodeJS.ErrnoException) => {
    if (error.code === "EPIPE") process.exit(EXIT.ok);
    process.stderr.write(`dynamokv: cannot write to standard output: ${error.message}\n`);
    process.exit(EXIT.failed);
  });
  // Progress and hints are optional, so the command continues if stderr is closed.
  process.stderr.on("error", () => undefined);
  return runCli(args, {
    stdin: process.stdin,
    stdinIsTerminal: process.stdin.isTTY,
    stdoutIsTerminal: process.stdout.isTTY,
    stderrIsTerminal: process.stderr.isTTY,
    out: (bytes) => process.stdout.write(bytes),
    err: (text) => process.stderr.write(text),
    // Carriage return, the text, then erase the rest of the line.
    redraw: (line) => process.stderr.write(`\r${line}\u001B[K`),
  });
}
