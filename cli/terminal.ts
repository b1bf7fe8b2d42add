import { EXIT, type ExitCode } from "./io.ts";
import { runCli } from "./program.ts";

/** Runs the command line on the standard streams of this process. */
export function runAtTerminal(args: readonly string[]): Promise<ExitCode> {
  // A reader may close the pipe when it has seen enough (`dynamokv get … | head -c 10`). That is no error.
  process.stdout.on("error", (error: NodeJS.ErrnoException) => {
    if (error.code === "EPIPE") process.exit(EXIT.ok);
    process.stderr.write(`dynamokv: cannot write to standard output: ${error.message}\n`);
    process.exit(EXIT.failed);
  });
  // Progress and advice are for a person who watches. Without a reader, the command goes on.
  process.stderr.on("error", () => undefined);
  return runCli(args, {
    stdin: process.stdin,
    stdinIsTerminal: process.stdin.isTTY,
    stdoutIsTerminal: process.stdout.isTTY,
    stderrIsTerminal: process.stderr.isTTY,
    out: (bytes) => process.stdout.write(bytes),
    err: (text) => process.stderr.write(text),
    // Goes to the beginning of the line, writes the text, then erases what is left of a longer one.
    redraw: (line) => process.stderr.write(`\r${line}\u001B[K`),
  });
}
