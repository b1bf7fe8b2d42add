import { isDeepStrictEqual } from "node:util";
import type { DatabaseError, LogFile, StoredRow } from "../../../../node/core/ports/database.ts";
import type { Digester } from "../../../../node/core/ports/runtime.ts";
import { readGroups } from "../../../../node/core/storage/writer/commit-log.ts";
import type { SeededRandom } from "../../seeded-random.ts";
import type { DatabaseHooks } from "./simulated-database.ts";
import { overwritten, type SimulatedDisk } from "./simulated-disk.ts";
import type { SimulatedThread } from "./simulated-thread.ts";

interface LogFileDeps {
  readonly disk: SimulatedDisk;
  readonly thread: SimulatedThread;
  readonly random: SeededRandom;
  readonly hooks: DatabaseHooks;
  readonly hash: Digester;
}

const NO_ACTOR = new Uint8Array(0);

/** The writer's handle of the commit log on a simulated disk. A write takes as long as a commit, and fails like one. */
export class SimulatedLogFile implements LogFile {
  readonly #deps: LogFileDeps;

  constructor(deps: LogFileDeps) {
    this.#deps = deps;
  }

  read(): Uint8Array {
    return this.#deps.disk.data.log.slice();
  }

  writeAndSync(offset: number, bytes: Uint8Array): void {
    const { disk, thread, random, hooks, hash } = this.#deps;
    const copy = bytes.slice();
    const [group] = readGroups(copy, hash).groups;
    const rows = (group?.entries ?? []).map(({ position, record }): StoredRow => ({
      position,
      record,
      digest: hash.md5(record),
      localActor: NO_ACTOR,
      hintFor: [],
    }));
    const findGroup = (stored: Uint8Array) =>
      group && isDeepStrictEqual(readGroups(stored, hash).groups[0]?.at, group.at)
        ? { sequence: group.at.sequence, rows }
        : undefined;
    const write = { offset, bytes: copy, findGroup };
    // A full disk still lets a file overwrite its own blocks.
    const failure = disk.failureAt(thread.localMs, offset + bytes.length > disk.data.log.length);
    const durationMs = disk.syncMs(thread.localMs, random);
    const start = (): void => {
      disk.data.logWriteStarted(write);
      if (rows.length > 0) hooks.onCommitStart(durationMs, rows);
    };
    thread.effect(start, { detached: true });
    thread.spend(durationMs);
    // A write that fails may have stored its bytes all the same.
    const isStored = failure === undefined || random.chance(0.5);
    const logged = failure === undefined ? group && { sequence: group.at.sequence, rows } : undefined;
    const finish = (): void => disk.data.logWriteEnded(isStored ? Infinity : 0, logged);
    thread.effect(finish, { detached: true });
    if (failure === undefined) return;
    hooks.onCommitFailed();
    throw failure;
  }
}

/** A commit log without a clock, for tests of one storage stack. */
export class MemoryLogFile implements LogFile {
  bytes: Uint8Array = new Uint8Array(0);
  /** Every write throws this while it is set. */
  failure: DatabaseError | undefined;

  read(): Uint8Array {
    return this.bytes.slice();
  }

  writeAndSync(offset: number, bytes: Uint8Array): void {
    if (this.failure !== undefined) throw this.failure;
    this.bytes = overwritten(this.bytes, offset, bytes);
  }
}
