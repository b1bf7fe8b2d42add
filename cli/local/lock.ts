import { existsSync, mkdirSync, readFileSync, rmSync, statSync, utimes } from "node:fs";
import path from "node:path";
import { createAtomic } from "../atomic-file.ts";
import { commandLine } from "./process.ts";

/**
 * Serializes `up`, `down` and `wipe` in a directory. Concurrent runs would mistake each other's port probes
 * for foreign listeners and overwrite each other's PID files.
 *
 * The lock file holds the owner's PID and command line, because after a reboot the PID alone may belong to
 * another process. A lock whose owner has exited is taken over.
 *
 * The owner gives up when it makes no progress, so others wait for as long as it runs. It keeps touching the file,
 * which tells them that it is not suspended.
 */
export async function withDirectoryLock<T>(
  directory: string,
  progress: (line: string) => void,
  action: () => Promise<T>,
): Promise<T> {
  mkdirSync(directory, { recursive: true });
  const file = path.resolve(directory, "lock");
  await acquire(file, progress);
  const heartbeat = setInterval(() => utimes(file, new Date(), new Date(), () => {}), HEARTBEAT_MS);
  try {
    return await action();
  } finally {
    clearInterval(heartbeat);
    rmSync(file, { force: true });
  }
}

/**
 * Removes a stale lock that has this process's PID; call it before taking the first lock. In a container that
 * was killed and restarted, the previous owner may have had the same PID and command line.
 */
export function removeLockWithOwnPid(directory: string): void {
  const file = path.resolve(directory, "lock");
  if (existsSync(file) && readLock(file)?.startsWith(`${process.pid}\n`) === true)
    rmSync(file, { force: true });
}

async function acquire(file: string, progress: (line: string) => void): Promise<void> {
  let lastBeat = { modifiedMs: 0, seenMs: performance.now() };
  const ownContent = `${process.pid}\n${await commandLine(process.pid)}`;
  for (let attempt = 0; ; attempt++) {
    if (await createAtomic(file, ownContent)) return;
    const content = readLock(file);
    if (content === undefined) continue;
    const [, pid = "", command] = /^(\d{1,10})\n([^]*)$/.exec(content) ?? [];
    if (pid === "" || command === "" || (await commandLine(Number(pid))) !== command) {
      rmSync(file, { force: true });
      continue;
    }
    if (attempt === 0)
      progress(`waiting for process ${pid}, which is starting or stopping nodes in this directory`);
    const modifiedMs = statSync(file, { throwIfNoEntry: false })?.mtimeMs ?? 0;
    if (modifiedMs !== lastBeat.modifiedMs) lastBeat = { modifiedMs, seenMs: performance.now() };
    if (performance.now() - lastBeat.seenMs >= MAX_SILENCE_MS)
      throw new Error(
        `process ${pid} has locked this directory but is suspended or hung; resume it or kill it`,
      );
    await new Promise((resolve) => setTimeout(resolve, POLL_MS));
  }
}

/** Returns undefined if the owner has just released the lock. */
function readLock(file: string): string | undefined {
  try {
    return readFileSync(file, "utf8");
  } catch (error) {
    if (error instanceof Error && "code" in error && error.code === "ENOENT") return undefined;
    throw error;
  }
}

const HEARTBEAT_MS = 1_000;
const MAX_SILENCE_MS = 90_000;
const POLL_MS = 100;
