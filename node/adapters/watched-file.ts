import { readFile, stat } from "node:fs/promises";
import type { Timers } from "../core/ports/runtime.ts";

/** Reads and polls the files that an administrator provides and may change while the node is running. */

export class UnusableFile extends Error {
  /** `message` names the file, the problem and the remedy. */
  constructor(message: string) {
    super(message);
    this.name = "UnusableFile";
  }
}

/** Rejects if the file is missing or larger than `maxBytes`. */
export async function readSmallFile(
  path: string,
  maxBytes: number,
): Promise<{ readonly bytes: Buffer; readonly mode: number }> {
  const { size, mode } = await stat(path);
  if (size > maxBytes) throw new Error(`file size of ${size} bytes exceeds the limit of ${maxBytes}`);
  return { bytes: await readFile(path), mode };
}

export interface FileWatch {
  readonly intervalMs: number;
  /** Polling stops when these timers do. */
  readonly timers: Pick<Timers, "after">;
  /** Applies any changes in the file. Rejects with UnusableFile, in which case nothing was changed. */
  readonly reload: () => Promise<void>;
  /** Called once per distinct problem. */
  readonly onError: (problem: string) => void;
}

/** Returns why the last reload failed, or "" if it succeeded. */
export type ReloadError = () => string;

/** Calls `reload` periodically, never concurrently. */
export function watchFile({ intervalMs, timers, reload, onError }: FileWatch): ReloadError {
  let lastProblem = "";
  const schedule = (): void => void timers.after(intervalMs, () => void poll());
  const poll = async (): Promise<void> => {
    try {
      await reload();
      lastProblem = "";
    } catch (error) {
      if (!(error instanceof UnusableFile)) throw error;
      if (error.message !== lastProblem) onError(error.message);
      lastProblem = error.message;
    }
    schedule();
  };
  schedule();
  return () => lastProblem;
}
