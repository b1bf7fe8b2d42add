import { type ChildProcess, spawn } from "node:child_process";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";
import type { CaseJob, ClientRunner } from "../support/clients/client-case.ts";

const SOURCES = new URL("../../", import.meta.url);
/** Has the packages of requirements.txt, which `make test-e2e` installs. */
export const PYTHON = fileURLToPath(new URL(".local/e2e-python/bin/python", SOURCES));
/** Turns warnings into errors. */
const FLAGS = ["-I", "-B", "-X", "dev", "-W", "error"];

export class PythonRunner implements ClientRunner {
  readonly language: string;
  readonly #process: ChildProcess;
  readonly #results: AsyncIterator<string>;

  constructor(kind: "threads" | "asyncio") {
    this.language = `Python-${kind}`;
    // The synchronous client must work without installed packages.
    const flags = kind === "threads" ? [...FLAGS, "-S"] : FLAGS;
    const program = fileURLToPath(new URL("test/e2e/python_runner.py", SOURCES));
    const client = fileURLToPath(new URL("client/python", SOURCES));
    this.#process = spawn(PYTHON, [...flags, program, client, kind], { stdio: ["pipe", "pipe", "inherit"] });
    this.#results = createInterface(this.#process.stdout!)[Symbol.asyncIterator]();
  }

  async run(job: CaseJob): Promise<void> {
    this.#process.stdin!.write(`${JSON.stringify(job)}\n`);
    const result = await this.#results.next();
    if (result.done === true) throw new Error("the Python runner exited unexpectedly; see its output");
    const failure = JSON.parse(result.value) as string | null;
    if (failure !== null) throw new Error(failure);
  }

  close(): void {
    this.#process.stdin!.end();
  }
}
