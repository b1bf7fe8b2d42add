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
import { type Entry, recordOf } from "../../client/entry.ts";
import { DynamoError } from "../../client/errors.ts";
import { isObject, parseJson } from "../../client/http.ts";
import type { Page, ScanOptions } from "../../client/options.ts";
import { backoffMs, defaultRetryLimits, pause } from "../../client/retry.ts";
import { writeWhole } from "../atomic-file.ts";

/** The resumable export file, and the segmented scan that export, backup and count share. */


/** What an export reads. It can be resumed only with the same source. */
export interface ExportSource {
  readonly clusterId: string;
  /** Percent-encoded, or undefined for all buckets. */
  readonly bucket: string | undefined;
}

interface ExportState extends ExportSource {
  readonly places: Places;
  /** The length of the partial file that corresponds to `cursors`. */
  readonly bytes: number;
  readonly keys: number;
}

/**
 * An export file, with one JSON object per line. Until it is complete it is named `FILE.part`, and
 * `FILE.progress` holds a checkpoint, so that an interrupted export can be resumed.
 */
export class ExportFile {
  readonly #path: string;
  readonly #source: ExportSource;
  readonly #file: number;
  readonly places: Places;
  #bytes: number;
  #keys: number;
  readonly #saveMs: number;
  #savedMs = performance.now();

  /**
   * Resumes an unfinished export or starts a new one. Throws DynamoError invalid_argument if the file exists,
   * or if the unfinished export has a different source.
   *
   * @param saveMs the checkpoint interval, which bounds the work lost if the process is killed
   */
  constructor(path: string, source: ExportSource, { saveMs = 1_000 }: { saveMs?: number } = {}) {
    if (existsSync(path)) throw refusal(`${path} exists: name another file, or remove it`);
    const begun = stateOf(path, source);
    this.#path = path;
    this.#saveMs = saveMs;
    this.#source = source;
    this.places = begun?.places ?? placesAtStart();
    this.#bytes = begun?.bytes ?? 0;
    this.#keys = begun?.keys ?? 0;
    // The values may be sensitive.
    this.#file = openSync(partOf(path), "a", 0o600);
    ftruncateSync(this.#file, this.#bytes);
  }

  get bytes(): number {
    return this.#bytes;
  }

  get keys(): number {
    return this.#keys;
  }

  get part(): number {
    return partPassed(this.places);
  }

  /** Appends a page. `cursors` must already point past it. */
  add(entries: readonly Entry[]): void {
    const lines = linesOfEntries(entries);
    appendFileSync(this.#file, lines);
    this.#bytes += lines.length;
    this.#keys += entries.length;
    if (performance.now() - this.#savedMs >= this.#saveMs) this.#save();
  }

  /** Renames the completed file to its final name. */
  finish(): void {
    this.#save();
    closeSync(this.#file);
    renameSync(partOf(this.#path), this.#path);
    rmSync(progressOf(this.#path));
  }

  /** Syncs the lines before writing the checkpoint; otherwise a power failure could leave a gap. */
  #save(): void {
    if (fstatSync(this.#file).size !== this.#bytes)
      throw refusal(`another process writes to ${partOf(this.#path)}: end all but one, and export again`);
    fdatasyncSync(this.#file);
    const state: ExportState = { ...this.#source, places: this.places, bytes: this.#bytes, keys: this.#keys };
    writeWhole(progressOf(this.#path), JSON.stringify(state));
    this.#savedMs = performance.now();
  }
}

const partOf = (path: string): string => `${path}.part`;
const progressOf = (path: string): string => `${path}.progress`;

/** Returns undefined if there is nothing to resume. */
function stateOf(path: string, { clusterId, bucket }: ExportSource): ExportState | undefined {
  const state = readState<ExportState>(progressOf(path));
  const written = statSync(partOf(path), { throwIfNoEntry: false })?.size ?? 0;
  if (state === undefined || written < state.bytes) return undefined;
  if (state.clusterId === clusterId && state.bucket === bucket) return state;
  const of = state.bucket === undefined ? "all buckets" : `the bucket ${state.bucket}`;
  const begun = `${partOf(path)} is an unfinished export of ${of} of the cluster ${state.clusterId}`;
  throw refusal(`${begun}: go on with that, or remove ${progressOf(path)}`);
}

function refusal(message: string): DynamoError {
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
export type Places = (string | null)[];

/** The number of segments that a scan is split into. Progress is measured in completed segments. */
const SEGMENTS = 16;
/** How many segments are scanned concurrently. A node scans one at a time, so more would only queue there. */
const PARALLEL = 4;

export function placesAtStart(): Places {
  return Array.from({ length: SEGMENTS }, () => "");
}

/**
 * Scans the store from `cursors`, several segments at a time, and calls `onPage` with each page. The cursors
 * are advanced before that call, so if `onPage` persists them together with the page, a later scan can resume
 * without gaps or duplicates. A segment's next page is fetched only after `onPage` has finished.
 *
 * Retries while the cluster is temporarily unavailable. Rejects with the first persistent error, or with one
 * that `onPage` throws.
 *
 * @param concurrency how many segments are scanned at once
 */
export async function walkSegments<T>(
  places: Places,
  ask: (options: ScanOptions) => Promise<Page<T>>,
  take: (items: readonly T[], segment: number) => void | Promise<void>,
  parallel = PARALLEL,
): Promise<void> {
  const waiting = places.flatMap((place, segment) => (place === null ? [] : [segment]));
  const failure = new AbortController();
  const { signal } = failure;
  const walk = async (segment: number): Promise<void> => {
    const part = { segment, segments: places.length };
    while (places[segment] !== null) {
      const after = places[segment] || undefined;
      const { items, next } = await patiently(() => ask({ part, after, signal }), signal);
      signal.throwIfAborted();
      places[segment] = next ?? null;
      await take(items, segment);
    }
  };
  const walkAll = async (): Promise<void> => {
    try {
      for (let next = waiting.shift(); next !== undefined; next = waiting.shift()) await walk(next);
    } catch (error) {
      failure.abort(error);
      throw error;
    }
  };
  await Promise.all(Array.from({ length: parallel }, walkAll));
}

/** The fraction of the store scanned so far, from 0 to 1. */
export function partPassed(places: Places): number {
  return places.filter((place) => place === null).length / places.length;
}

/** Encodes entries in the format of exports and backups: one JSON object per line. */
export function linesOfEntries(entries: readonly Entry[]): Buffer {
  return Buffer.from(entries.map((entry) => `${JSON.stringify(recordOf(entry))}\n`).join(""));
}

/** How long an export or import waits for an unavailable cluster, for example during a restart. */
const PATIENCE_MS = 60_000;
const LIMITS = { ...defaultRetryLimits, minBackoffMs: 100, maxBackoffMs: 5_000 };

/** Retries `call` with backoff while its errors are retriable. `call` must be idempotent. */
export async function patiently<T>(call: () => Promise<T>, signal?: AbortSignal): Promise<T> {
  const endMs = performance.now() + PATIENCE_MS;
  for (let retry = 0; ; retry++) {
    try {
      return await call();
    } catch (error) {
      const mayPass = error instanceof DynamoError && error.retriable && signal?.aborted !== true;
      if (!mayPass || performance.now() >= endMs) throw error;
      await pause(Math.max(error.retryAfterMs ?? 0, backoffMs(retry, LIMITS, Math.random)), signal);
    }
  }
}
