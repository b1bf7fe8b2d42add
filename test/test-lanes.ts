/**
 * Runs test files in lanes. Each lane takes the next batch of files from one queue and runs it in a process
 * of its own, until the queue is empty. The output of a process is printed when it has ended. So the output
 * of two lanes never mixes.
 */
import { type ChildProcess, spawn } from "node:child_process";
import { closeSync, mkdtempSync, openSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

import type { PlacedCommand } from "./private-network.ts";
import type { TestResult } from "./run-files.ts";

/** Test files that share a process. */
export interface Batch {
  readonly name: string;
  readonly files: readonly string[];
  readonly testTimeoutMs: number;
}

export interface Lanes {
  readonly count: number;
  /** Gets the time limit and the files as further arguments, and sends results. TEST_LANE has its lane. */
  readonly command: PlacedCommand;
  /** Its reason says why all processes end at once. */
  readonly stop: AbortSignal;
  /** Gets each line that says which tests were left out (needed-tools.ts). */
  readonly onLeftOut: (line: string) => void;
}

/** How long a process may live on after its last test. */
const LINGER_MS = 3_000;

export async function runInLanes(batches: readonly Batch[], lanes: Lanes): Promise<TestResult[]> {
  const queue = [...batches];
  const results: TestResult[] = [];
  let ended = 0;
  const lane = async (number: number): Promise<void> => {
    while (queue.length > 0 && !lanes.stop.aborted) {
      const batch = queue.shift()!;
      const startedAtMs = Date.now();
      const { output, trouble, ...end } = await runBatch(batch, lanes, number);
      ended += 1;
      const progress = `${ended} of ${batches.length}, ${Math.round((Date.now() - startedAtMs) / 1_000)} s`;
      process.stdout.write(`\n-- ${batch.name} (${progress})\n${output.trimEnd()}\n`);
      results.push(...end.results);
      for (const line of output.match(/^left out: .*/gm) ?? []) lanes.onLeftOut(line);
      if (trouble !== undefined) results.push(failure(`${batch.name}: ${trouble}`));
    }
  };
  await Promise.all(Array.from({ length: lanes.count }, (_, index) => lane(index + 1)));
  if (queue.length > 0)
    results.push(failure(`${queue.map(({ name }) => name).join(", ")}: did not run: ${lanes.stop.reason}`));
  return results;
}

/** Prints what went wrong outside of a test, and counts it like a failed test. */
export function failure(what: string): TestResult {
  process.stdout.write(`  FAILED: ${what}\n`);
  return { name: what, passed: false, tookMs: 0 };
}

interface BatchEnd {
  readonly results: readonly TestResult[];
  /** Why the results are not all that there is to say. */
  readonly trouble: string | undefined;
}

async function runBatch(
  { files, testTimeoutMs }: Batch,
  { command, stop }: Lanes,
  lane: number,
): Promise<BatchEnd & { readonly output: string }> {
  const folder = mkdtempSync(join(tmpdir(), "dynamokv-tests-"));
  try {
    // A file, not a pipe: a process that a test forgot may hold the other end of a pipe for ever.
    const output = openSync(join(folder, "output"), "a");
    // A process group of its own: `killGroup` also ends processes that a test started and forgot.
    const child = spawn(command.file, [...command.args, String(testTimeoutMs), ...files], {
      stdio: ["ignore", output, output, "ipc"],
      detached: true,
      env: { ...command.env, TEST_LANE: String(lane) },
    });
    closeSync(output);
    return { ...(await endOf(child, stop)), output: readFileSync(join(folder, "output"), "utf8") };
  } finally {
    rmSync(folder, { recursive: true });
  }
}

function endOf(child: ChildProcess, stop: AbortSignal): Promise<BatchEnd> {
  return new Promise((resolve) => {
    let results: readonly TestResult[] | undefined;
    let trouble: string | undefined;
    let linger: NodeJS.Timeout | undefined;
    const kill = (why: string): void => {
      trouble = why;
      killGroup(child);
    };
    const onStop = (): void => kill(String(stop.reason));
    stop.addEventListener("abort", onStop);
    child.once("message", (message) => {
      results = message as TestResult[];
      linger = setTimeout(() => {
        kill(
          "left a timer, socket or process open after its last test; find it with `node --inspect` and close it",
        );
      }, LINGER_MS);
    });
    // Unlike "exit", this event comes after all messages.
    child.once("close", (code, signal) => {
      clearTimeout(linger);
      stop.removeEventListener("abort", onStop);
      if (results === undefined) trouble ??= `ended without results (exit code ${code}, signal ${signal})`;
      resolve({ results: results ?? [], trouble });
    });
  });
}

function killGroup(child: ChildProcess): void {
  if (child.pid === undefined) return;
  try {
    process.kill(-child.pid, "SIGKILL");
  } catch {
    // The group has ended already.
  }
}
