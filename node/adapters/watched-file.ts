import { readFile, stat } from "node:fs/promises";
import type { Timers } from "../core/ports/runtime.ts";

/**
 * Files that a person gives to a node, and changes while it runs.
 */
export class UnusableFile extends Error {
  /** `message` names the file, and says what is wrong and what to do. */
  constructor(message: string) {
    super(message);
    this.name = "UnusableFile";
  }
}

/** Rejects with an error for people if the file is missing or has more than `maxBytes`. */
export async function readSmallFile(
  path: string,
  maxBytes: number,
): Promise<{ readonly bytes: Buffer; readonly mode: number }> {
  const { size, mode } = await stat(path);
  if (size > maxBytes) throw new Error(`${size} bytes, more than ${maxBytes}`);
  return { bytes: await readFile(path), mode };
}

export interface FileWatch {
  readonly everyMs: number;
  /** The watch ends with them. */
  readonly timers: Pick<Timers, "after">;
  /** Uses what is new in the file. Rejects with UnusableFile, and has then changed nothing. */
  readonly look: () => Promise<void>;
  /** Called once for each problem. */
  readonly refused: (problem: string) => void;
}

/** Calls `look` again and again, never two at a time. */
export function watchFile({ everyMs, timers, look, refused }: FileWatch): void {
  let problem = "";
  const again = (): void => void timers.after(everyMs, () => void next());
  const next = async (): Promise<void> => {
    try {
      await look();
      problem = "";
    } catch (error) {
      if (!(error instanceof UnusableFile)) throw error;
      if (error.message !== problem) refused(error.message);
      problem = error.message;
    }
    again();
  };
  again();
}
