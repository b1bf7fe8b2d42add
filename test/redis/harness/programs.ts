import { type ChildProcessWithoutNullStreams, spawn } from "node:child_process";
import { readFileSync } from "node:fs";
import { fileURLToPath } from "node:url";

export const ROOT = fileURLToPath(new URL("../../..", import.meta.url));
export const INSTALLED = `${ROOT}.local/redis-clients`;
export const PYTHON = `${INSTALLED}/python/bin/python`;

export interface Command {
  readonly argv: readonly string[];
  readonly env?: Readonly<Record<string, string>>;
}

/** A third-party program that a test runs. */
export class Program {
  readonly #child: ChildProcessWithoutNullStreams;
  readonly #exit: Promise<number | null>;
  #out = "";
  /** The tail of its stderr. */
  errors = "";

  constructor({ argv: [file, ...args], env }: Command, extraEnv: Command["env"] = {}) {
    const all = { ...process.env, SESSION_SECRET: "a secret of the test", ...env, ...extraEnv };
    this.#child = spawn(file!, args, { cwd: ROOT, env: all });
    this.#child.stdout.on("data", (chunk: Buffer) => (this.#out += chunk.toString()));
    this.#child.stderr.on(
      "data",
      (chunk: Buffer) => (this.errors = (this.errors + chunk.toString()).slice(-4_000)),
    );
    this.#child.stdin.on("error", () => undefined);
    this.#child.on("error", ({ message }) => (this.errors += `${message}: run make test-redis`));
    this.#exit = new Promise((resolve) => this.#child.on("close", resolve));
  }

  /** Writes `input`, closes stdin and returns the program's stdout. Throws if the program fails. */
  async output(input = ""): Promise<string> {
    this.#child.stdin.end(input);
    if ((await this.#exit) !== 0)
      throw new Error(`${this.#child.spawnfile} failed: ${this.errors}${this.#out}`);
    return this.#out.trimEnd();
  }

  async kill(): Promise<void> {
    this.#child.kill("SIGKILL");
    await this.#exit;
  }
}

/** Returns the first code block under this heading of the page on Redis. */
export function readExample(heading: string): string {
  const page = readFileSync(`${ROOT}docs/redis.md`, "utf8");
  const block = /```\w+\n([^]*?)```/.exec(page.split(`# ${heading}\n`)[1] ?? "")?.[1];
  if (block === undefined) throw new Error(`docs/redis.md has no example under "${heading}"`);
  return block;
}
