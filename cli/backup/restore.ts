import { createHash } from "node:crypto";
import type { DynamoClient } from "../../client/client.ts";
import { DynamoError } from "../../client/errors.ts";
import { isObject, parseJson, pathSegment } from "../../client/http.ts";
import { type BatchImporter, type Counts, importLines, ImportProgress } from "../export/import.ts";
import { type KeyLine, type Line, parseBackupLine } from "../export/lines.ts";
import { type ModeFlags, modeOf } from "../import-run.ts";
import type { CliIo } from "../io.ts";
import { startsWith } from "../names.ts";
import { type Attempt, retryWrite, withRetries } from "../retry.ts";
import type { BackupFile } from "./manifest.ts";
import { CorruptFileError } from "./read.ts";
import { CheckpointTimer, MAX_PARALLEL, mayResume, RESTORE_BUCKET, type ResumeFlags } from "./resume.ts";

/**
 * Restores the keys of a backup or a restore point, one file per member at a time.
 *
 * The checkpoint is a key in the cluster that is being restored. It therefore needs neither a volume nor write access
 * to the backups, and does not outlive the keys that it stands for if the cluster is recreated.
 */

/** Which keys a restore writes. A selected key includes its items. */
export interface Scope extends ModeFlags {
  /** Undefined for all buckets. */
  readonly bucket?: readonly string[] | undefined;
  readonly only?: readonly string[] | undefined;
  readonly prefix?: string | undefined;
  readonly onlyLost?: boolean | undefined;
  /** The bucket to write to, instead of the one that the keys are from. */
  readonly into?: string | undefined;
  /** Set if the keys are from an archive: the time to restore, in milliseconds since the Unix epoch. */
  readonly at?: number | undefined;
}

/** A backup or a restore point. No key is in two of its files. */
export interface RestoreSource {
  readonly id: string;
  readonly files: readonly RestoreFile[];
}

export interface RestoreFile extends Omit<BackupFile, "bytes"> {
  /** Throws CorruptFileError, before the first line, if the file is missing or has changed. */
  readonly readLines: () => AsyncIterable<Line>;
}

interface RestoreOptions extends Scope, ResumeFlags {
  readonly client: DynamoClient;
  readonly source: RestoreSource;
  readonly members: number;
  /** For `onlyLost`: returns the line to import, or undefined if its partition has lost nothing. */
  readonly select?: ((line: KeyLine) => KeyLine | undefined) | undefined;
}

interface RestoreCheckpoint {
  /** The ID of the backup. */
  readonly backup: string;
  readonly job: string | undefined;
  /** The files before this index are done, except for those in `unfinished`. */
  readonly next: number;
  readonly unfinished: readonly number[];
  /** Of the files that are done. */
  readonly counts: Counts;
  /** Those of `listSelectors` that no key has matched. */
  readonly unmatched: readonly string[];
}

/** Keeps a small cluster busy while a file is being read. */
const MIN_PARALLEL = 3;
/** Fewer files are restored at a time if large records would make their lines exceed this. */
const MAX_BYTES_IN_FLIGHT = 96 * 1024 * 1024;
const CHECKPOINT_TTL_SECONDS = 7 * 24 * 3_600;

/** The parts of the scope that must each match a key, in the words of the error if one does not. */
function listSelectors({ bucket = [], only = [], prefix }: Scope): string[] {
  const keys = prefix === undefined ? only.map(keySelector) : [prefixSelector(prefix)];
  return [...new Set([...bucket.map(bucketSelector), ...keys])];
}

const bucketSelector = (name: string): string => `keys in bucket ${name}`;
const keySelector = (key: string): string => `key ${JSON.stringify(key)}`;
const prefixSelector = (prefix: string): string => `keys that start with ${JSON.stringify(prefix)}`;

/** Does not depend on the backup, so that a resumed restore can look up which one it was restoring. */
function checkpointKey(scope: Scope): string {
  const { onlyLost = false, into, at } = scope;
  const origin = into === undefined && at === undefined ? [] : [into, at !== undefined];
  const text = JSON.stringify([listSelectors(scope).toSorted(), modeOf(scope), onlyLost, ...origin]);
  return createHash("sha256").update(text).digest("hex").slice(0, 16);
}

/** Returns the checkpoint of the last restore that had the same scope, if it did not finish. */
export async function readRestoreCheckpoint(
  client: DynamoClient,
  flags: Scope & ResumeFlags,
): Promise<RestoreCheckpoint | undefined> {
  const reading = withRetries(() => client.get(RESTORE_BUCKET, checkpointKey(flags)));
  const entry = await (flags.resume ? reading : reading.catch(ignoreRefusal));
  const stored = entry?.siblings[0] && parseJson(entry.siblings[0].bytes);
  return isObject(stored) ? (stored as unknown as RestoreCheckpoint) : undefined;
}

/** A user who may write only some buckets can restore those, but not resume. */
function ignoreRefusal(error: unknown): undefined {
  if (error instanceof DynamoError && !error.retriable) return undefined;
  throw error;
}

export class KeyRestore {
  readonly #options: RestoreOptions;
  readonly #io: CliIo;
  /** Shuffled in a repeatable order, to spread the load, because neighboring files have the same owners. */
  readonly #files: readonly RestoreFile[];
  readonly #key: string;
  readonly #done = new Set<number>();
  readonly #running = new Map<number, ImportProgress>();
  /** Of the files that are done or corrupt. */
  readonly #total: ImportProgress;
  #unmatched: Set<string>;
  #hasCheckpoint = false;

  constructor(options: RestoreOptions, io: CliIo) {
    const { source } = options;
    this.#options = options;
    this.#io = io;
    this.#files = source.files.toSorted((a, b) => (a.sha256 < b.sha256 ? -1 : 1));
    this.#unmatched = new Set(listSelectors(options));
    this.#key = checkpointKey(options);
    this.#total = new ImportProgress(this.#files.reduce((sum, file) => sum + file.uncompressedBytes, 0));
  }

  /** `counts` covers the files that are done, including those of earlier runs. */
  get progress(): Pick<ImportProgress, "size" | "bytes" | "keys" | "counts"> {
    const { size, counts } = this.#total;
    const sum = (field: "bytes" | "keys"): number =>
      [...this.#running.values()].reduce((total, each) => total + each[field], this.#total[field]);
    return { size, counts, bytes: sum("bytes"), keys: sum("keys") };
  }

  /** Continues from the result of `readRestoreCheckpoint` if the flags ask for that, and otherwise resets it. */
  async startFrom(checkpoint: RestoreCheckpoint | undefined): Promise<void> {
    const { source, dryRun, resume } = this.#options;
    if (dryRun) return;
    if (checkpoint?.backup !== source.id || !mayResume(this.#options, checkpoint)) {
      if (resume)
        this.#io.err(
          "Starting from the beginning, because no restore with this backup and these options was interrupted.\n",
        );
      else if (checkpoint !== undefined)
        this.#io.err("Checking every key again. An earlier restore was interrupted, but is not resumed.\n");
      // Reset the checkpoint now. Otherwise, if this run is interrupted early, resuming it would skip the files that
      // the earlier run had done.
      if (checkpoint !== undefined)
        await retryWrite((attempt) => this.#saveCheckpoint(attempt)).catch(ignoreRefusal);
      return;
    }
    const done = [...this.#files.keys()].filter(
      (i) => i < checkpoint.next && !checkpoint.unfinished.includes(i),
    );
    this.#hasCheckpoint = true;
    this.#io.err(`Resuming after ${done.length} of ${this.#files.length} files.\n`);
    const { rejected } = checkpoint.counts;
    if (rejected > 0)
      this.#io.err(`${rejected} of their keys were rejected. Only a new restore tries those again.\n`);
    for (const index of done) this.#done.add(index);
    this.#total.merge(
      checkpoint.counts,
      done.reduce((sum, i) => sum + this.#files[i]!.uncompressedBytes, 0),
    );
    this.#unmatched = new Set(checkpoint.unmatched);
  }

  /** Rejects with the first persistent error, or with invalid_argument if a selected bucket or key is not there. */
  async run(importer: BatchImporter): Promise<void> {
    const { client, members, dryRun } = this.#options;
    const parallel = Math.min(MAX_PARALLEL, Math.max(MIN_PARALLEL, members));
    // A restore that has not met a key yet leaves the cluster untouched.
    const countFiles = (): number => (dryRun || this.#total.keys === 0 ? 0 : this.#done.size);
    const checkpoints = new CheckpointTimer(this.#io, countFiles, () => this.#saveCheckpoint());
    const inFlight = new Map<Promise<void>, number>();
    const errors: unknown[] = [];
    for (const [index, { uncompressedBytes }] of this.#files.entries()) {
      if (this.#done.has(index)) continue;
      const fits = (): boolean =>
        inFlight.size < parallel &&
        [...inFlight.values()].reduce((sum, bytes) => sum + bytes, uncompressedBytes) <= MAX_BYTES_IN_FLIGHT;
      while (inFlight.size > 0 && !fits()) await Promise.race(inFlight.keys());
      if (errors.length > 0) break;
      const work: Promise<void> = this.#restoreFile(index, importer, () => errors.length > 0)
        .then(() => checkpoints.saveIfDue())
        .catch((error: unknown) => void errors.push(error))
        .finally(() => inFlight.delete(work));
      inFlight.set(work, uncompressedBytes);
    }
    await Promise.all(inFlight.keys());
    if (errors.length > 0) {
      await checkpoints.save();
      throw errors[0];
    }
    if (this.#hasCheckpoint) await retryWrite((attempt) => client.delete(RESTORE_BUCKET, this.#key, attempt));
    this.#assertAllMatched();
  }

  /** A corrupt file is reported. A resumed run tries it again, because it may have been repaired. */
  async #restoreFile(index: number, importer: BatchImporter, isCanceled: () => boolean): Promise<void> {
    const file = this.#files[index]!;
    const progress = new ImportProgress(file.uncompressedBytes);
    this.#running.set(index, progress);
    try {
      await importLines(importer, this.#readLines(file, isCanceled), progress, 1);
    } catch (error) {
      if (!(error instanceof CorruptFileError)) throw error;
      progress.add("corrupt", { end: file.uncompressedBytes, keys: file.keys });
      this.#io.err(`${error.message}. Its ${file.keys} keys were not restored.\n`);
    } finally {
      this.#running.delete(index);
    }
    this.#total.merge(progress.counts, file.uncompressedBytes);
    if (progress.counts.corrupt === 0) this.#done.add(index);
  }

  async *#readLines(file: RestoreFile, isCanceled: () => boolean): AsyncGenerator<KeyLine, void, undefined> {
    const { bucket: buckets, only, prefix, into, select = (line) => line } = this.#options;
    // Each line starts with its bucket (client/entry.ts), so those of other buckets need not be parsed.
    const starts = buckets?.map((name) => ({
      name,
      start: Buffer.from(`{"bucket":"${pathSegment(name, "bucket")}",`),
    }));
    const keys = new Set(only);
    for await (const raw of file.readLines()) {
      if (isCanceled()) throw new Error("another file has failed");
      const bucket = starts?.find(({ start }) => start.equals(raw.bytes.subarray(0, start.length)));
      if (bucket !== undefined) this.#unmatched.delete(bucketSelector(bucket.name));
      else if (starts !== undefined) continue;
      const line = select(parseBackupLine(raw, file.name));
      if (line === undefined) continue;
      if (prefix !== undefined) {
        if (!startsWith(line.key, prefix)) continue;
        this.#unmatched.delete(prefixSelector(prefix));
      } else if (only !== undefined) {
        if (typeof line.key !== "string" || !keys.has(line.key)) continue;
        this.#unmatched.delete(keySelector(line.key));
      }
      yield into === undefined ? line : { ...line, bucket: into };
    }
  }

  async #saveCheckpoint(attempt?: Attempt): Promise<void> {
    const { client, job, source } = this.#options;
    const snapshot = (): RestoreCheckpoint => {
      const next = this.#files.findLastIndex((_, i) => this.#done.has(i)) + 1;
      const unfinished = [...this.#files.keys()].filter((i) => i < next && !this.#done.has(i));
      return {
        backup: source.id,
        job,
        next,
        unfinished,
        counts: { ...this.#total.counts, corrupt: 0 },
        unmatched: [...this.#unmatched],
      };
    };
    try {
      await client.put(RESTORE_BUCKET, this.#key, snapshot(), {
        ttlSeconds: CHECKPOINT_TTL_SECONDS,
        ...attempt,
      });
      this.#hasCheckpoint = true;
    } catch (error) {
      if (error instanceof DynamoError && error.maybeApplied) this.#hasCheckpoint = true;
      throw error;
    }
  }

  /** A mistyped name must not look like a successful restore. */
  #assertAllMatched(): void {
    // The keys may be in the corrupt files.
    if (this.#unmatched.size === 0 || this.#total.counts.corrupt > 0) return;
    const { source, dryRun, at } = this.#options;
    const [noun, command] = at === undefined ? ["backup", "list"] : ["restore point", "points"];
    const others =
      this.#total.keys === 0 || dryRun
        ? ""
        : ` Of the other keys, ${this.#total.counts.stored} were restored.`;
    const message =
      `${source.id} has no ${[...this.#unmatched].join(" and no ")}; check the name. If this ${noun} is from ` +
      `after the loss, choose an earlier one (\`dynamokv backup ${command}\`).`;
    throw new DynamoError(message + others, { code: "invalid_argument" });
  }
}
