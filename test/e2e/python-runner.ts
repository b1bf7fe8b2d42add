import { type ChildProcess, spawn } from "node:child_process";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";
import type { CaseJob, ClientRunner } from "../integration/clients/client-case.ts";

const SOURCES = new URL("../../", import.meta.url);
/**
 * Disables installed packages, because the client needs only the standard library, and turns warnings into
 * errors.
 */
const FLAGS = ["-I", "-S", "-B", "-X", "dev", "-W", "error"];

export class PythonRunner implements ClientRunner {
  readonly language = "Python";
  readonly #process: ChildProcess;
  readonly #results: AsyncIterator<string>;

  constructor() {
    const program = fileURLToPath(new URL("test/e2e/python_runner.py", SOURCES));
    const client = fileURLToPath(new URL("client/python", SOURCES));
    this.#process = spawn("python3", [...FLAGS, program, client], { stdio: ["pipe", "pipe", "inherit"] });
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
