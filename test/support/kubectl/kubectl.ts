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
      const details =
        signal === null ? errors + output : `${errors}${output}killed by ${signal} (timeout ${timeoutMs} ms)`;
      reject(new CommandFailed([file, ...args].join(" "), details));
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
export function waitForLine(
  file: string,
  args: readonly string[],
  { matches, timeoutMs }: { readonly matches: (line: string) => boolean; readonly timeoutMs: number },
): Promise<string> {
  return new Promise((resolve, reject) => {
    const child = spawn(file, args, { timeout: timeoutMs, stdio: ["ignore", "pipe", "pipe"] });
    let errors = "";
    let match: string | undefined;
    child.stderr.on("data", (chunk: Buffer) => (errors += chunk.toString("utf8")));
    child.once("error", reject);
    createInterface(child.stdout).on("line", (line) => {
      if (match !== undefined || !matches(line)) return;
      match = line;
      resolve(line);
      child.kill();
    });
    child.once("close", () => {
      if (match !== undefined) return;
      const details = `exited without printing a matching line (timeout ${timeoutMs} ms) ${errors}`;
      reject(new CommandFailed([file, ...args].join(" "), details));
    });
  });
}
