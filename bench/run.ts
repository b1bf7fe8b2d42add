import { mkdirSync, mkdtempSync, rmSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import type { Contender } from "./contender.ts";

/**
 * Where everything lies that a benchmark installs or writes. It is in the checkout, because some machines
 * keep /tmp in memory, where a sync costs nothing.
 */
export const LOCAL = fileURLToPath(new URL("../.local", import.meta.url));

/** Keeps all its data below the directory. Stops what it started if it fails or is interrupted. */
export type Start = (directory: string, interrupted: AbortSignal) => Promise<Contender>;

/**
 * Starts the contenders, and lets them all run until the work is done. Then it stops them and deletes their
 * data. It also does that after Ctrl-C, or if the terminal is closed. Then it ends this process as the signal
 * asked.
 */
export async function whileRunning<T>(
  starts: readonly Start[],
  work: (contenders: readonly Contender[], interrupted: AbortSignal) => Promise<T>,
): Promise<T> {
  const interruption = new AbortController();
  let received: NodeJS.Signals | undefined;
  const interrupt = (signal: NodeJS.Signals): void => {
    received = signal;
    interruption.abort();
  };
  for (const signal of SIGNALS) process.on(signal, interrupt);
  mkdirSync(LOCAL, { recursive: true });
  const directory = mkdtempSync(join(LOCAL, "bench-"));
  const running: Contender[] = [];
  try {
    for (const start of starts) {
      running.push(await start(directory, interruption.signal));
      interruption.signal.throwIfAborted();
    }
    return await work(running, interruption.signal);
  } finally {
    await Promise.all(running.map((contender) => contender.stop()));
    rmSync(directory, { recursive: true, force: true });
    for (const signal of SIGNALS) process.off(signal, interrupt);
    if (received !== undefined) process.kill(process.pid, received);
  }
}

const SIGNALS = ["SIGINT", "SIGTERM", "SIGHUP"] as const;
