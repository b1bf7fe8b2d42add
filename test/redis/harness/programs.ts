import { type ChildProcessWithoutNullStreams, spawn } from "node:child_process";
import { readFileSync } from "node:fs";
import { fileURLToPath } from "node:url";

export const ROOT = fileURLToPath(new URL("../../..", import.meta.url));
export const INSTALLED = `${ROOT}.local/redis-clients`;
export const PYTHON = `${INSTALLED}/python/bin/python`;

export interface Command {
  readonly words: readonly string[];
  readonly env?: Readonly<Record<string, string>>;
}

/** A third-party program that a test runs. */
export class Program {
  readonly #child: ChildProcessWithoutNullStreams;
  readonly #ended: Promise<number | null>;
  #out = "";
  /** The tail of its stderr. */
  errors = "";

  constructor({ words: [file, ...args], env }: Command, more: Command["env"] = {}) {
    const all = { ...process.env, SESSION_SECRET: "a secret of the test", ...env, ...more };
    this.#child = spawn(file!, args, { cwd: ROOT, env: all });
    this.#child.stdout.on("data", (piece: Buffer) => (this.#out += piece.toString()));
    this.#child.stderr.on(
      "data",
      (piece: Buffer) => (this.errors = (this.errors + piece.toString()).slice(-4_000)),
    );
    this.#child.stdin.on("error", () => undefined);
    this.#child.on("error", ({ message }) => (this.errors += `${message}: run make test-redis`));
    this.#ended = new Promise((resolve) => this.#child.on("close", resolve));
  }

  /** Writes `input`, closes stdin and returns the program's stdout. Throws if the program fails. */
  async output(input = ""): Promise<string> {
    this.#child.stdin.end(input);
    if ((await this.#ended) !== 0)
      throw new Error(`${this.#child.spawnfile} failed: ${this.errors}${this.#out}`);
    return this.#out.trimEnd();
  }

  async kill(): Promise<void> {
    this.#child.kill("SIGKILL");
    await this.#ended;
  }
}

/** Returns the first code block under this heading of the how-to page. */
export function exampleOf(heading: string): string {
  const page = readFileSync(`${ROOT}docs/how-to/redis-clients.md`, "utf8");
  const block = /```\w+\n([^]*?)```/.exec(page.split(`# ${heading}\n`)[1] ?? "")?.[1];
  if (block === undefined) throw new Error(`docs/how-to/redis-clients.md has no example below "${heading}"`);
  return block;
}
