import { type Command, Option } from "commander";
import type { Entry } from "../../client/entry.ts";
import { isObject, parseJson } from "../../client/http.ts";
import { CLI_ENV } from "../../common/api/deployment.ts";
import type { CliIo } from "../io.ts";
import { parseBackupTime } from "./manifest.ts";

/**
 * What backups and restores share in order to run in parallel and to resume. Neither resumes unless asked to: a
 * resumed backup lacks recent writes, and a resumed restore skips keys that may have been lost again.
 */

/** The most segments or files in progress. The CLI has one thread, which more would not make faster. */
export const MAX_PARALLEL = 16;

/** The bucket in which restores keep their checkpoints and the records of `--once`. */
export const RESTORE_BUCKET = "dynamokv.restores";

/**
 * Whether this is such a checkpoint or record, and not a user's key in that bucket. Backups leave these out, because
 * they would make another cluster skip a restore that it has not had.
 */
export function isRestoreState({ bucket, key, sort, siblings }: Entry): boolean {
  if (bucket !== RESTORE_BUCKET || sort !== undefined || typeof key !== "string") return false;
  const namesBackup = (value: unknown): boolean =>
    isObject(value) && typeof value["backup"] === "string" && !Number.isNaN(parseBackupTime(value["backup"]));
  return (
    /^(?:once\.|[0-9a-f]{16}$)/.test(key) && siblings.every(({ bytes }) => namesBackup(parseJson(bytes)))
  );
}

export interface ResumeFlags {
  readonly resume: boolean;
  readonly job?: string | undefined;
}

export function addResumeOptions(command: Command, noun: "backup" | "restore"): Command {
  return command
    .option("--resume", `continue an interrupted ${noun}, if there is one`, false)
    .addOption(
      new Option("--job <id>", `for schedulers that retry: resume only a ${noun} that had the same ID`).env(
        CLI_ENV.job,
      ),
    );
}

export function mayResume({ resume, job }: ResumeFlags, checkpoint: Pick<ResumeFlags, "job">): boolean {
  return resume || (job !== undefined && job !== "" && job === checkpoint.job);
}

const MIN_INTERVAL_MS = 2_000;
const MAX_INTERVAL_MS = 60_000;

/** Saves checkpoints often enough that a killed run repeats at most a tenth of its time, or a minute. */
export class CheckpointTimer {
  readonly #io: CliIo;
  readonly #countFiles: () => number;
  readonly #write: () => Promise<unknown>;
  readonly #startedMs = performance.now();
  #dueMs = this.#startedMs + MIN_INTERVAL_MS;
  #savedFiles: number;
  #isSaved = false;
  #hasFailed = false;

  /** @param countFiles returns how many files are done; nothing is saved unless there are more than before */
  constructor(io: CliIo, countFiles: () => number, write: () => Promise<unknown>) {
    this.#io = io;
    this.#countFiles = countFiles;
    this.#write = write;
    this.#savedFiles = countFiles();
  }

  /** Whether this run has saved a checkpoint. */
  get isSaved(): boolean {
    return this.#isSaved;
  }

  async saveIfDue(): Promise<void> {
    if (performance.now() >= this.#dueMs) await this.save();
  }

  /** Returns whether there is a checkpoint. Never rejects, because the work itself does not depend on one. */
  async save(): Promise<boolean> {
    const files = this.#countFiles();
    if (files === this.#savedFiles) return files > 0;
    this.#dueMs = Infinity;
    try {
      await this.#write();
      this.#savedFiles = files;
      this.#isSaved = true;
    } catch (error) {
      if (!this.#hasFailed)
        this.#io.err(`Cannot save a checkpoint to resume from: ${(error as Error).message}\n`);
      this.#hasFailed = true;
    }
    const monotonicMs = performance.now();
    this.#dueMs =
      monotonicMs +
      Math.min(MAX_INTERVAL_MS, Math.max(MIN_INTERVAL_MS, (monotonicMs - this.#startedMs) / 10));
    return this.#savedFiles > 0;
  }
}
