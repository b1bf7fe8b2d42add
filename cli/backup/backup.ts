import { createHash, randomBytes } from "node:crypto";
import { promisify } from "node:util";
import { gzip } from "node:zlib";
import type { Encrypter } from "age-encryption";
import type { DynamoClient } from "../../client/client.ts";
import type { Entry } from "../../client/entry.ts";
import type { AdminRing, DataLoss } from "../../common/api/admin.ts";
import type { AccessRules } from "../../common/api/auth.ts";
import type { AdminCluster } from "../../common/api/cluster.ts";
import { formatDuration } from "../../common/format.ts";
import {
  type Cursors,
  encodeEntryLines,
  initialCursors,
  scanProgress,
  scanSegments,
} from "../export/export.ts";
import { type CliIo, describeUnreadable } from "../io.ts";
import { ScanProgress } from "../progress.ts";
import { withRetries } from "../retry.ts";
import {
  type Checkpoint,
  discardUnfinished,
  findMissingFile,
  readCheckpoints,
  removeCheckpoint,
  writeCheckpoint,
} from "./checkpoint.ts";
import { fetchQuorums, PageReader, settleHints } from "./completeness.ts";
import { createEncrypter } from "./crypto.ts";
import {
  type BackupFile,
  createBackupId,
  dataDirectory,
  type Gap,
  isFinished,
  type Manifest,
  parseBackupTime,
  writeManifest,
} from "./manifest.ts";
import { CheckpointTimer, isRestoreState, MAX_PARALLEL, mayResume, type ResumeFlags } from "./resume.ts";
import type { BackupSigner } from "./signature.ts";
import { type BackupStorage, hasCode } from "./storage.ts";

/** Creates or resumes an online backup by scanning the cluster, one segment per member at a time. */

export interface BackupOptions extends ResumeFlags {
  /** Must have retries disabled, because the backup does its own. */
  readonly client: Pick<DynamoClient, "scan" | "time">;
  readonly fetchCluster: () => Promise<AdminCluster>;
  readonly ring: AdminRing;
  /** Undefined without the cluster secret. */
  readonly access: AccessRules | undefined;
  /** The first signer signs, and checkpoints by any of them are trusted. Undefined stands for no signature. */
  readonly signers: readonly (BackupSigner | undefined)[];
  readonly storage: BackupStorage;
  /** The public keys of those who can read the backup. If empty, the backup is not encrypted. */
  readonly encryptTo: readonly string[];
  /** Whether to delete the unfinished backups that nobody has resumed. */
  readonly prunes: boolean;
}

const PAGE_KEYS = 200;
/** Progress is measured in segments, and small ones keep all members busy until the end. */
const SEGMENTS_PER_MEMBER = 4;
/** Fewer pages are read at a time if large records would make them exceed this. Each is copied several times. */
const MAX_PAGE_BYTES_IN_FLIGHT = 32 * 1024 * 1024;
/**
 * Less than a day, so that a daily backup deletes what a failed predecessor has left, and failures
 * do not fill the location.
 */
const ABANDONED_AFTER_MS = 12 * 3_600_000;

/**
 * Copies every key to `storage`. The manifest is written last, so an interrupted backup does not count until it is
 * resumed and finished. Rejects with the first persistent error.
 */
export async function createBackup(options: BackupOptions, io: CliIo): Promise<Manifest> {
  const { client, fetchCluster, ring, access, signers, storage, encryptTo } = options;
  const encrypter = encryptTo.length === 0 ? undefined : createEncrypter(encryptTo);
  const runStartedAt = await withRetries(() => client.time());
  const runStartedMs = performance.now();
  const now = (): string => new Date(runStartedAt.getTime() + performance.now() - runStartedMs).toISOString();
  const quorums = await fetchQuorums(ring, fetchCluster);
  const members = ring.members.filter(({ state }) => state !== "joining").length;
  const parallel = Math.min(members, MAX_PARALLEL);

  const resumed = await findResumable(options, runStartedAt.getTime(), io);
  const start = resumed ?? {
    id: createBackupId(runStartedAt),
    cursors: initialCursors(SEGMENTS_PER_MEMBER * parallel),
    files: [],
    unreadable: 0,
    evidence: await settleHints(ring, fetchCluster, quorums),
  };
  const name = { clusterId: ring.clusterId, id: start.id };
  const encryptedTo = encrypter && encryptTo;
  const scan: DynamoClient["scan"] = (page) => client.scan({ ...page, limit: PAGE_KEYS });
  const pages = new PageReader({ scan, fetchCluster, evidence: start.evidence, ...quorums });
  const writer = new FileWriter(storage, { ...start, ...name, encrypter });
  const { files } = writer;
  const checkpoints = new CheckpointTimer(
    io,
    () => files.length,
    () => {
      const state = {
        cursors: writer.cursors,
        files,
        encryptedTo,
        evidence: pages.evidence,
        unreadable: writer.unreadable,
      };
      const run = { job: options.job, members: ring.members.map(({ id }) => id), savedAt: now() };
      return writeCheckpoint(storage, { ...name, ...run, ...state }, signers[0]);
    },
  );

  try {
    await copyKeys({ pages, writer, checkpoints, parallel }, io);
    await assertUnchanged(storage, { ...name, files }).catch((error: unknown) => {
      // Write-only credentials cannot make this check. They do not need it, because they can neither resume nor delete.
      if (resumed !== undefined || error instanceof ChangedError) throw error;
    });
    // A loss can be declared, or acknowledged, while the backup runs.
    const gap = findGap(writer.unreadable, [ring.loss, (await fetchCluster()).ring?.loss]);
    const warnings = [...(gap === undefined ? [] : describeGap(gap)), ...pages.evidence.warnings];
    const fields = {
      ...name,
      startedAt: new Date(parseBackupTime(name.id)).toISOString(),
      completedAt: now(),
      complete: warnings.length === 0,
      warnings,
      gap,
      keys: writer.keys,
      bytes: files.reduce((sum, file) => sum + file.bytes, 0),
      buckets: ring.buckets,
      access: access && (await encodeAccess(access, encrypter)),
      encryptedTo,
      files,
    };
    const manifest = await writeManifest(storage, fields, signers[0]);
    if (checkpoints.isSaved || resumed !== undefined) await removeCheckpoint(storage, name);
    return manifest;
  } catch (error) {
    // On a full volume, these files would make every later backup fail. The first error is the one to report.
    if (hasCode(error, "ENOSPC", "EDQUOT")) await discardUnfinished(storage, name).catch(() => undefined);
    else if (!(error instanceof ChangedError) && (await checkpoints.save()))
      io.err("The backup did not finish. To continue it, run the same command with --resume.\n");
    throw error;
  }
}

function findGap(unreadable: number, losses: readonly (DataLoss | undefined)[]): Gap | undefined {
  const { size: partitions } = new Set(
    losses.flatMap((loss) =>
      loss === undefined ? [] : [...loss.lostPartitions, ...loss.incompletePartitions],
    ),
  );
  return unreadable + partitions === 0 ? undefined : { unreadable, partitions };
}

function describeGap({ unreadable, partitions }: Gap): string[] {
  return [
    unreadable > 0 && describeUnreadable(unreadable),
    partitions > 0 &&
      `the cluster reported a loss of data in ${partitions} partitions (see \`dynamokv doctor\`)`,
  ].filter((warning) => warning !== false);
}

/** Returns the unfinished backup that has the most keys, if the flags ask for it. Reports what it finds. */
async function findResumable(
  options: BackupOptions,
  nowMs: number,
  io: CliIo,
): Promise<Checkpoint | undefined> {
  const { storage, ring, signers, encryptTo, prunes, resume } = options;
  const all = await readCheckpoints(storage, { clusterId: ring.clusterId, signers, nowMs }).catch(
    (error: Error) => {
      if (resume) throw error;
      // Credentials that may only write are enough for a backup.
      io.err(`Cannot look for unfinished backups: ${error.message}\n`);
      return [];
    },
  );
  const sorted = (keys: readonly string[]): string => [...new Set(keys)].sort().join();
  const candidates = all
    .filter(({ isSuperseded }) => !isSuperseded)
    .filter(({ members }) => ring.members.some(({ id }) => members.includes(id)))
    .filter(({ encryptedTo = [] }) => sorted(encryptedTo) === sorted(encryptTo))
    .sort((a, b) => countKeys(b.files) - countKeys(a.files));
  const describe = ({ id, files }: Checkpoint): string =>
    `${id}, which started ${formatDuration(nowMs - parseBackupTime(id))} ago and has ${countKeys(files)} keys`;

  let chosen = candidates.find((checkpoint) => mayResume(options, checkpoint));
  const missing = chosen && (await findMissingFile(storage, chosen));
  if (missing !== undefined) {
    io.err(`Cannot resume backup ${chosen!.id}, because ${missing} is missing.\n`);
    chosen = undefined;
  }
  const abandoned = all.filter(
    (each) => prunes && each !== chosen && nowMs - Date.parse(each.savedAt) > ABANDONED_AFTER_MS,
  );
  for (const checkpoint of abandoned)
    await discardUnfinished(storage, checkpoint).catch(({ message }: Error) =>
      io.err(`Failed to delete an unfinished backup: ${message}\n`),
    );
  const other = candidates.find((each) => !abandoned.includes(each) && !mayResume(options, each));
  if (chosen !== undefined)
    io.err(`Resuming backup ${describe(chosen)}. Writes since its start may be missing.\n`);
  else if (resume)
    io.err("Starting a new backup, because there is no unfinished one with these keys and options.\n");
  else if (other !== undefined)
    io.err(`Starting a new backup. --resume would continue ${describe(other)}.\n`);
  return chosen;
}

class ChangedError extends Error {}

/**
 * Throws if another process has finished this backup or deleted its files. That can happen because a run that seems
 * interrupted may still be going.
 */
async function assertUnchanged(
  storage: BackupStorage,
  backup: Pick<Checkpoint, "clusterId" | "id" | "files">,
): Promise<void> {
  if (await isFinished(storage, backup))
    throw new ChangedError(`another process has finished backup ${backup.id}; see \`dynamokv backup list\``);
  const missing = await findMissingFile(storage, backup);
  if (missing !== undefined)
    throw new ChangedError(`${missing} was deleted during the backup; start a new one`);
}

async function copyKeys(
  {
    pages,
    writer,
    checkpoints,
    parallel,
  }: { pages: PageReader<Entry>; writer: FileWriter; checkpoints: CheckpointTimer; parallel: number },
  io: CliIo,
): Promise<void> {
  const cursors = [...writer.cursors];
  const progress = new ScanProgress(io, "backing up", scanProgress(cursors));
  // The size of the records is unknown at first, so the number of parallel pages grows by one with each page.
  let concurrency = 1;
  let largestPageBytes = 1;
  try {
    await scanSegments(
      cursors,
      (page) => pages.read(page),
      async (page, segment) => {
        writer.unreadable += page.unreadable ?? 0;
        const entries = page.items.filter((entry) => !isRestoreState(entry));
        const lines = encodeEntryLines(entries);
        largestPageBytes = Math.max(lines.length, 0.99 * largestPageBytes, 1);
        const fitting = Math.floor(MAX_PAGE_BYTES_IN_FLIGHT / largestPageBytes);
        concurrency = Math.max(1, Math.min(concurrency + 1, parallel, fitting));
        await writer.add({ lines, keys: entries.length, segment, next: cursors[segment] ?? null });
        await checkpoints.saveIfDue();
        progress.show(scanProgress(cursors), () => `${writer.keys} keys`);
      },
      () => concurrency,
    );
  } finally {
    progress.close();
  }
}

async function encodeAccess(access: AccessRules, encrypter: Encrypter | undefined): Promise<string> {
  const bytes = Buffer.from(JSON.stringify(access));
  return Buffer.from((await encrypter?.encrypt(bytes)) ?? bytes).toString("base64");
}

function countKeys(files: readonly BackupFile[]): number {
  return files.reduce((sum, file) => sum + file.keys, 0);
}

/**
 * A file is written out once its lines reach this size, which they may exceed by one page. An interrupted backup or
 * restore repeats the files that it was working on.
 */
export const FILE_BYTES = 6 * 1024 * 1024;

export function compressLines(lines: Buffer): Promise<Buffer> {
  // The lowest level is three times as fast and compresses base64 just as well.
  return promisify(gzip)(lines, { level: 1 });
}

/** A file that is still being built in memory. */
interface OpenFile {
  /** Each page is compressed separately; gzip tools read concatenated members as one file. */
  readonly chunks: Uint8Array[];
  keys: number;
  uncompressedBytes: number;
}

/** Writes the pages of a backup to files, with a separate open file for each scan segment. */
class FileWriter {
  /** The files that are in the storage, and the positions up to which they cover the segments. */
  readonly files: BackupFile[];
  readonly cursors: Cursors;
  /** See `Checkpoint`. */
  unreadable: number;
  readonly #storage: BackupStorage;
  /** Differs for each run, so that a resumed run cannot overwrite the files of an earlier one that is still going. */
  readonly #prefix: string;
  readonly #encrypter: Encrypter | undefined;
  readonly #open = new Map<number, OpenFile>();
  #fileCount = 0;
  #keys: number;

  constructor(
    storage: BackupStorage,
    {
      clusterId,
      id,
      files,
      unreadable = 0,
      cursors,
      encrypter,
    }: Pick<Checkpoint, "clusterId" | "id" | "files" | "cursors" | "unreadable"> & {
      encrypter: Encrypter | undefined;
    },
  ) {
    this.files = [...files];
    this.cursors = [...cursors];
    this.unreadable = unreadable;
    this.#storage = storage;
    this.#prefix = `${dataDirectory(clusterId)}${id}/${files.length === 0 ? "" : `${randomBytes(3).toString("hex")}-`}`;
    this.#encrypter = encrypter;
    this.#keys = countKeys(files);
  }

  /** Includes the keys in open files. */
  get keys(): number {
    return this.#keys;
  }

  /** Adds a page. `next` is the segment's cursor after it, and null for the last one, which flushes the file. */
  async add({
    lines,
    keys,
    segment,
    next,
  }: {
    lines: Buffer;
    keys: number;
    segment: number;
    next: string | null;
  }): Promise<void> {
    const open = this.#open.get(segment) ?? { chunks: [], keys: 0, uncompressedBytes: 0 };
    this.#open.set(segment, open);
    if (keys > 0) open.chunks.push(await compressLines(lines));
    open.keys += keys;
    open.uncompressedBytes += lines.length;
    this.#keys += keys;
    if (open.uncompressedBytes < FILE_BYTES && next !== null) return;
    this.#open.delete(segment);
    const file = open.keys === 0 ? undefined : await this.#write(open);
    // Both change in the same step, because a checkpoint may be taken during any `await`.
    if (file !== undefined) this.files.push(file);
    this.cursors[segment] = next;
  }

  async #write({ chunks, keys, uncompressedBytes }: OpenFile): Promise<BackupFile> {
    this.#fileCount += 1;
    const extension = this.#encrypter === undefined ? "jsonl.gz" : "jsonl.gz.age";
    const name = `${this.#prefix}${String(this.#fileCount).padStart(6, "0")}.${extension}`;
    const compressed = Buffer.concat(chunks);
    const bytes = (await this.#encrypter?.encrypt(compressed)) ?? compressed;
    await this.#storage.write(name, bytes);
    const sha256 = createHash("sha256").update(bytes).digest("hex");
    return { name, keys, bytes: bytes.length, uncompressedBytes, sha256 };
  }
}
