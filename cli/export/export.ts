import { setMaxListeners } from "node:events";
import {
  appendFileSync,
  closeSync,
  existsSync,
  fdatasyncSync,
  fstatSync,
  ftruncateSync,
  openSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
} from "node:fs";
import { type Entry, entryToJson } from "../../client/entry.ts";
import { DynamoError } from "../../client/errors.ts";
import { isObject, parseJson } from "../../client/http.ts";
import type { Page, ScanOptions } from "../../client/options.ts";
import { writeAtomic } from "../atomic-file.ts";
import { withRetries } from "../retry.ts";

/** The resumable export file, and the segmented scan that export, backup and count share. */

/** What an export reads. It can be resumed only with the same source. */
export interface ExportSource {
  readonly clusterId: string;
  /** Percent-encoded, or undefined for all buckets. */
  readonly bucket: string | undefined;
}

interface ExportState extends ExportSource {
  readonly cursors: Cursors;
  /** The length of the partial file that corresponds to `cursors`. */
  readonly bytes: number;
  readonly keys: number;
  readonly unreadable: number;
}

/**
 * An export file, with one JSON object per line. Until it is complete it is named `FILE.part`, and
 * `FILE.progress` holds a checkpoint, so that an interrupted export can be resumed.
 */
export class ExportFile {
  readonly #path: string;
  readonly #source: ExportSource;
  readonly #file: number;
  readonly cursors: Cursors;
  #bytes: number;
  #keys: number;
  /** The sum of `Page.unreadable`, including that of earlier runs. */
  unreadable: number;
  readonly #saveMs: number;
  #savedMs = performance.now();

  /**
   * Resumes an unfinished export or starts a new one. Throws DynamoError invalid_argument if the file exists,
   * or if the unfinished export has a different source.
   *
   * @param saveMs the checkpoint interval, which bounds the work lost if the process is killed
   */
  constructor(path: string, source: ExportSource, { saveMs = 1_000 }: { saveMs?: number } = {}) {
    if (existsSync(path)) throw invalidArgument(`${path} already exists; choose another file or remove it`);
    const checkpoint = loadCheckpoint(path, source);
    this.#path = path;
    this.#saveMs = saveMs;
    this.#source = source;
    this.cursors = checkpoint?.cursors ?? initialCursors();
    this.#bytes = checkpoint?.bytes ?? 0;
    this.#keys = checkpoint?.keys ?? 0;
    this.unreadable = checkpoint?.unreadable ?? 0;
    // The values may be sensitive.
    this.#file = openSync(partialPath(path), "a", 0o600);
    ftruncateSync(this.#file, this.#bytes);
  }

  get bytes(): number {
    return this.#bytes;
  }

  get keys(): number {
    return this.#keys;
  }

  get fraction(): number {
    return scanProgress(this.cursors);
  }

  /** Appends a page. `cursors` must already point past it. */
  add(entries: readonly Entry[]): void {
    const lines = encodeEntryLines(entries);
    appendFileSync(this.#file, lines);
    this.#bytes += lines.length;
    this.#keys += entries.length;
    if (performance.now() - this.#savedMs >= this.#saveMs) this.#save();
  }

  /** Renames the completed file to its final name. */
  finish(): void {
    this.#save();
    closeSync(this.#file);
    renameSync(partialPath(this.#path), this.#path);
    rmSync(checkpointPath(this.#path));
  }

  /** Deletes the partial file and its checkpoint. */
  discard(): void {
    closeSync(this.#file);
    for (const path of [checkpointPath(this.#path), partialPath(this.#path)]) rmSync(path, { force: true });
  }

  /** Syncs the lines before writing the checkpoint; otherwise a power failure could leave a gap. */
  #save(): void {
    if (fstatSync(this.#file).size !== this.#bytes)
      throw invalidArgument(
        `another process is writing to ${partialPath(this.#path)}; stop all but one and export again`,
      );
    fdatasyncSync(this.#file);
    const state: ExportState = {
      ...this.#source,
      cursors: this.cursors,
      bytes: this.#bytes,
      keys: this.#keys,
      unreadable: this.unreadable,
    };
    writeAtomic(checkpointPath(this.#path), JSON.stringify(state));
    this.#savedMs = performance.now();
  }
}

/** An export to a stream, which unlike an `ExportFile` cannot be resumed. */
export class ExportStream {
  readonly cursors = initialCursors();
  readonly #write: (bytes: Uint8Array) => void;
  bytes = 0;
  keys = 0;
  unreadable = 0;

  constructor(write: (bytes: Uint8Array) => void) {
    this.#write = write;
  }

  get fraction(): number {
    return scanProgress(this.cursors);
  }

  add(entries: readonly Entry[]): void {
    const lines = encodeEntryLines(entries);
    this.#write(lines);
    this.bytes += lines.length;
    this.keys += entries.length;
  }
}

const partialPath = (path: string): string => `${path}.part`;
const checkpointPath = (path: string): string => `${path}.progress`;

/** Whether this is the partial file of an export, which has valid lines but lacks keys. */
export function isUnfinishedExport(path: string): boolean {
  return path.endsWith(partialPath(""));
}

/** Returns undefined if there is nothing to resume. */
function loadCheckpoint(path: string, { clusterId, bucket }: ExportSource): ExportState | undefined {
  const state = readState<ExportState>(checkpointPath(path));
  const size = statSync(partialPath(path), { throwIfNoEntry: false })?.size ?? 0;
  if (state === undefined || size < state.bytes) return undefined;
  if (state.clusterId === clusterId && state.bucket === bucket) return state;
  const scope = state.bucket === undefined ? "all buckets" : `bucket ${state.bucket}`;
  const description = `${partialPath(path)} is an unfinished export of ${scope} from cluster ${state.clusterId}`;
  throw invalidArgument(`${description}; resume that export, or remove ${checkpointPath(path)}`);
}

function invalidArgument(message: string): DynamoError {
  return new DynamoError(message, { code: "invalid_argument" });
}

/**
 * Reads the checkpoint of an interrupted export. Returns undefined if the file is missing, or empty as it can
 * be after a power failure.
 */
function readState<T>(path: string): T | undefined {
  let bytes: Uint8Array;
  try {
    bytes = readFileSync(path);
  } catch (error) {
    if (error instanceof Error && "code" in error && error.code === "ENOENT") return undefined;
    throw error;
  }
  const state = parseJson(bytes);
  return isObject(state) ? (state as T) : undefined;
}

/**
 * The scan position in each segment: "" at the start, then the `next` cursor of the last page, and null when
 * done.
 */
export type Cursors = (string | null)[];

/** The fewest segments that a scan is split into. Progress is measured in completed segments. */
const SEGMENTS = 16;
/** How many segments are scanned concurrently. A node scans one at a time, so more would only queue there. */
const DEFAULT_CONCURRENCY = 4;
const GOLDEN_RATIO = (1 + Math.sqrt(5)) / 2;

export function initialCursors(segments = 0): Cursors {
  return Array.from({ length: Math.max(SEGMENTS, segments) }, () => "");
}

/**
 * Scans the store from `cursors`, several segments at a time, and calls `onPage` with each page. The cursors
 * are advanced before that call, so if `onPage` persists them together with the page, a later scan can resume
 * without gaps or duplicates. A segment's next page is fetched only after `onPage` has finished.
 *
 * Retries while the cluster is temporarily unavailable. Rejects with the first persistent error, or with one
 * that `onPage` throws, once no call of `onPage` is running.
 *
 * @param concurrency returns how many segments are scanned at once, and is asked again after each page
 */
export async function scanSegments<T>(
  cursors: Cursors,
  fetchPage: (options: ScanOptions) => Promise<Page<T>>,
  onPage: (page: Page<T>, segment: number) => void | Promise<void>,
  concurrency = (): number => DEFAULT_CONCURRENCY,
): Promise<void> {
  // Neighboring segments often have the same owners. This order keeps consecutive ones far apart on the ring.
  const waiting = cursors
    .flatMap((cursor, segment) => (cursor === null ? [] : [segment]))
    .sort((a, b) => ((a * GOLDEN_RATIO) % 1) - ((b * GOLDEN_RATIO) % 1));
  const failure = new AbortController();
  const { signal } = failure;
  // Each page in flight listens to it.
  setMaxListeners(0, signal);
  const scanPage = async (segment: number): Promise<void> => {
    const shard = { segment, segments: cursors.length };
    const after = cursors[segment] || undefined;
    const page = await withRetries(() => fetchPage({ shard, after, signal }), { signal });
    signal.throwIfAborted();
    cursors[segment] = page.next ?? null;
    await onPage(page, segment);
    if (page.next !== undefined) waiting.unshift(segment);
  };
  const running = new Set<Promise<void>>();
  do {
    while (!signal.aborted && waiting.length > 0 && running.size < concurrency()) {
      const work: Promise<void> = scanPage(waiting.shift()!)
        .catch((error: unknown) => failure.abort(error))
        .finally(() => running.delete(work));
      running.add(work);
    }
    if (running.size > 0) await Promise.race(running);
  } while (running.size > 0 || (waiting.length > 0 && !signal.aborted));
  signal.throwIfAborted();
}

/** The fraction of the store scanned so far, from 0 to 1. */
export function scanProgress(cursors: Cursors): number {
  return cursors.filter((cursor) => cursor === null).length / cursors.length;
}

/** Encodes entries in the format of exports and backups: one JSON object per line. */
export function encodeEntryLines(entries: readonly Entry[]): Buffer {
  return Buffer.from(entries.map((entry) => `${JSON.stringify(entryToJson(entry))}\n`).join(""));
}
