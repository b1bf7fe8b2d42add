/**
 * Runs kubectl and helm as a user would, so that tests see the same output. Every call has a timeout, and a
 * failed call rejects with the command's output.
 */
import { spawn } from "node:child_process";
import { createInterface } from "node:readline";

export class CommandFailed extends Error {
  readonly output: string;

  constructor(command: string, output: string) {
    super(`${command}: ${output.trim()}`);
    this.name = "CommandFailed";
    this.output = output;
  }
}

export interface RunOptions {
  /** The command's stdin. */
  readonly input?: string;
  readonly timeoutMs?: number;
  /** The working directory. Defaults to the current one. */
  readonly directory?: string;
  /** Additional environment variables. */
  readonly env?: Readonly<Record<string, string>>;
}

const TIMEOUT_MS = 60_000;

/** Resolves with the command's stdout. */
export function run(
  file: string,
  args: readonly string[],
  { input = "", timeoutMs = TIMEOUT_MS, directory, env }: RunOptions = {},
): Promise<string> {
  return new Promise((resolve, reject) => {
    const child = spawn(file, args, { timeout: timeoutMs, cwd: directory, env: { ...process.env, ...env } });
    let output = "";
    let errors = "";
    child.stdout.on("data", (chunk: Buffer) => (output += chunk.toString("utf8")));
    child.stderr.on("data", (chunk: Buffer) => (errors += chunk.toString("utf8")));
    child.once("error", reject);
    child.once("close", (code, signal) => {
      if (code === 0) return resolve(output);
      const why =
        signal === null ? errors + output : `${errors}${output}ended by ${signal} (limit ${timeoutMs} ms)`;
      reject(new CommandFailed([file, ...args].join(" "), why));
    });
    // A command that does not read its input may exit before it is written.
    child.stdin.on("error", () => undefined);
    child.stdin.end(input);
  });
}

export function kubectl(args: readonly string[], options?: RunOptions): Promise<string> {
  return run("kubectl", args, options);
}

export function helm(args: readonly string[], options?: RunOptions): Promise<string> {
  return run("helm", args, { timeoutMs: 120_000, ...options });
}

/**
 * Runs a streaming command, such as `kubectl get --watch`, until it prints a matching line. Then kills the
 * command and resolves with that line. Rejects after `timeoutMs` or if the command exits first.
 */
export function firstLine(
  file: string,
  args: readonly string[],
  { wanted, timeoutMs }: { readonly wanted: (line: string) => boolean; readonly timeoutMs: number },
): Promise<string> {
  return new Promise((resolve, reject) => {
    const child = spawn(file, args, { timeout: timeoutMs, stdio: ["ignore", "pipe", "pipe"] });
    let errors = "";
    let found: string | undefined;
    child.stderr.on("data", (chunk: Buffer) => (errors += chunk.toString("utf8")));
    child.once("error", reject);
    createInterface(child.stdout).on("line", (line) => {
      if (found !== undefined || !wanted(line)) return;
      found = line;
      resolve(line);
      child.kill();
    });
    child.once("close", () => {
      if (found !== undefined) return;
      const why = `ended without the line that was looked for (limit ${timeoutMs} ms) ${errors}`;
      reject(new CommandFailed([file, ...args].join(" "), why));
    });
  });
}
