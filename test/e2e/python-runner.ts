import { type ChildProcess, spawn } from "node:child_process";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";
import type { CaseOrder, ClientRunner } from "../integration/clients/client-case.ts";

const SOURCES = new URL("../../", import.meta.url);
/**
 * Disables installed packages, because the client needs only the standard library, and turns warnings into
 * errors.
 */
const FLAGS = ["-I", "-S", "-B", "-X", "dev", "-W", "error"];

export class PythonRunner implements ClientRunner {
  readonly language = "Python";
  readonly #process: ChildProcess;
  readonly #answers: AsyncIterator<string>;

  constructor() {
    const program = fileURLToPath(new URL("test/e2e/python_runner.py", SOURCES));
    const client = fileURLToPath(new URL("client/python", SOURCES));
    this.#process = spawn("python3", [...FLAGS, program, client], { stdio: ["pipe", "pipe", "inherit"] });
    this.#answers = createInterface(this.#process.stdout!)[Symbol.asyncIterator]();
  }

  async run(order: CaseOrder): Promise<void> {
    this.#process.stdin!.write(`${JSON.stringify(order)}\n`);
    const answer = await this.#answers.next();
    if (answer.done === true) throw new Error("the Python program ended; its output says why");
    const trouble = JSON.parse(answer.value) as string | null;
    if (trouble !== null) throw new Error(trouble);
  }

  close(): void {
    this.#process.stdin!.end();
  }
}
