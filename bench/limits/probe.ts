import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { pathToFileURL } from "node:url";

/**
 * Measures the steps of every thread of a node, without changing its code. A step of the main thread is one iteration
 * of its event loop, and one of a storage thread also ends with a reply. Steps are measured in CPU time of their thread, so
 * waiting for the disk or for a core does not count.
 */

export type Thread = "main" | "writer" | "reader";

export class Probe {
  /** The NODE_OPTIONS of the processes to measure. */
  readonly nodeOptions: string;
  readonly #log: string;

  /** The nodes size their heaps and buffers as if their container had `memoryMib`. */
  constructor(directory: string, memoryMib: number) {
    this.#log = join(directory, "steps.log");
    // A TypeScript module would load a compiler into every thread, which distorts the memory.
    const script = join(directory, "probe.mjs");
    writeFileSync(script, `(${measureSteps.toString()})(${JSON.stringify(this.#log)}, ${memoryMib});`);
    this.nodeOptions = `--import=${pathToFileURL(script).href}`;
    this.reset();
  }

  reset(): void {
    writeFileSync(this.#log, "");
  }

  /** The longest step of each kind of thread on any node since the reset, in milliseconds. */
  longestSteps(): Record<Thread, number> {
    const longest = { main: 0, writer: 0, reader: 0 };
    for (const [, thread, ms] of readFileSync(this.#log, "utf8").matchAll(/^(\w+) (\d+)$/gm))
      longest[thread as Thread] = Math.max(longest[thread as Thread], Number(ms));
    return longest;
  }
}

/** Runs in each thread, so it must not refer to anything outside itself. */
function measureSteps(log: string, memoryMib: number): void {
  const thread = /node\/(main)\.js$|(writer|reader)-thread\.js$/
    .exec(process.argv[1] ?? "")
    ?.findLast(Boolean);
  if (thread === undefined) return;
  const { appendFileSync } = process.getBuiltinModule("node:fs");
  let startMs = 0;
  const endStep = (): void => {
    // Node.js 24 has it, but our version of @types/node does not.
    const { user, system } = (process as unknown as { threadCpuUsage(): NodeJS.CpuUsage }).threadCpuUsage();
    const cpuMs = (user + system) / 1_000;
    if (cpuMs - startMs >= 5) appendFileSync(log, `${thread} ${Math.round(cpuMs - startMs)}\n`);
    startMs = cpuMs;
  };
  setInterval(endStep, thread === "main" ? 2 : 50).unref();
  if (thread === "main") {
    process.constrainedMemory = () => memoryMib * 2 ** 20;
    return;
  }
  const { port } = process.getBuiltinModule("node:worker_threads").workerData as {
    port: { postMessage: (...args: unknown[]) => void };
  };
  const post = port.postMessage.bind(port);
  port.postMessage = (...args) => {
    post(...args);
    endStep();
  };
}
