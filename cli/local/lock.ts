import { existsSync, mkdirSync, readFileSync, rmSync } from "node:fs";
import path from "node:path";
import { createWhole } from "../atomic-file.ts";
import { commandLine } from "./process.ts";

/**
 * Allows one `up`, `down` or `wipe` at a time in a directory. Two at once would take each other's probes for
 * foreign listeners, and would overwrite each other's pid files.
 *
 * The lock is a file with the holder's process number and command line. After a reboot, the number alone may
 * belong to another process. If the holder has ended, the lock is taken over. The wait is bounded.
 */
export async function withDirectoryLock<T>(
  directory: string,
  progress: (line: string) => void,
  action: () => Promise<T>,
): Promise<T> {
  mkdirSync(directory, { recursive: true });
  const file = path.resolve(directory, "lock");
  await acquire(file, progress);
  try {
    return await action();
  } finally {
    rmSync(file, { force: true });
  }
}

/**
 * Call this before this process takes its first lock. In a container that was killed and is started again,
 * the holder may have had the number and the command line of this very process.
 */
export function dropLockOfNamesake(directory: string): void {
  const file = path.resolve(directory, "lock");
  if (existsSync(file) && keptIn(file)?.startsWith(`${process.pid}\n`) === true)
    rmSync(file, { force: true });
}

async function acquire(file: string, progress: (line: string) => void): Promise<void> {
  const deadlineMs = performance.now() + MAX_WAIT_MS;
  const own = `${process.pid}\n${await commandLine(process.pid)}`;
  for (let attempt = 0; ; attempt++) {
    if (await createWhole(file, own)) return;
    const kept = keptIn(file);
    if (kept === undefined) continue;
    const [, pid = "", command] = /^(\d{1,10})\n([^]*)$/.exec(kept) ?? [];
    if (pid === "" || command === "" || (await commandLine(Number(pid))) !== command) {
      rmSync(file, { force: true });
      continue;
    }
    if (attempt === 0) progress(`process ${pid} is starting or stopping nodes here: waiting for it`);
    if (performance.now() >= deadlineMs)
      throw new Error(`process ${pid} still starts or stops nodes here: wait for it, or end it`);
    await new Promise((resolve) => setTimeout(resolve, POLL_MS));
  }
}

/** Undefined if the holder has just removed it. */
function keptIn(file: string): string | undefined {
  try {
    return readFileSync(file, "utf8");
  } catch (error) {
    if (error instanceof Error && "code" in error && error.code === "ENOENT") return undefined;
    throw error;
  }
}

const MAX_WAIT_MS = 90_000;
const POLL_MS = 100;
