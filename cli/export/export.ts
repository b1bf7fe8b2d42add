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

/** What an export reads. An export goes on only with the same. */
export interface ExportSource {
  readonly clusterId: string;
  /** As in a path. Undefined for all buckets. */
  readonly bucket: string | undefined;
}

interface ExportState extends ExportSource {
  readonly places: Places;
  /** Of the unfinished file, up to which it belongs to `places`. */
  readonly bytes: number;
  readonly keys: number;
}

/**
 * The file that an export writes: a JSON object a line. Until it is whole, it is called `FILE.part`, and
 * `FILE.progress` says how far it is. So an export can be ended at any moment, and the next one goes on.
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
   * Goes on with an unfinished export, or begins one. Throws DynamoError invalid_argument if the file
   * exists, or if the unfinished one is of another source.
   *
   * @param saveMs how much work may be lost if the process is ended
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
    // The values may be secret.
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

  /** Adds a page that `places` have passed. */
  add(entries: readonly Entry[]): void {
    const lines = linesOfEntries(entries);
    appendFileSync(this.#file, lines);
    this.#bytes += lines.length;
    this.#keys += entries.length;
    if (performance.now() - this.#savedMs >= this.#saveMs) this.#save();
  }

  /** Gives the whole file its name. */
  finish(): void {
    this.#save();
    closeSync(this.#file);
    renameSync(partOf(this.#path), this.#path);
    rmSync(progressOf(this.#path));
  }

  /** First the lines and then how far they go. Otherwise a power failure could leave a gap. */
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

/** Undefined if there is nothing to go on with. */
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
 * What `writeWhole` kept of an export that was ended. Undefined if there is no such file. A power
 * failure can leave an empty one: then it counts as missing, too.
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

/** Where a walk is in each segment: before its first page "", then the `next` of a page, at the end null. */
export type Places = (string | null)[];

/** How many parts the store is read in. Progress is counted in them. */
const SEGMENTS = 16;
/** How many of them are read at once. A node reads one at a time, so more would only wait there. */
const PARALLEL = 4;

export function placesAtStart(): Places {
  return Array.from({ length: SEGMENTS }, () => "");
}

/**
 * Reads the store from `places` on, several segments at once, and gives `take` each page. The places have
 * moved on by then. So if `take` keeps them together with the page, a later walk can go on there: it misses
 * nothing, and gets nothing twice. A segment goes on when `take` is done with its last page.
 *
 * Waits if the cluster cannot answer for a while. Rejects with the first error that stays, or that `take`
 * throws.
 *
 * @param parallel how many segments are read at once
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

/** Which part of the store a walk has passed, from 0 to 1. */
export function partPassed(places: Places): number {
  return places.filter((place) => place === null).length / places.length;
}

/** Exports and backups have a JSON object a line for each key. */
export function linesOfEntries(entries: readonly Entry[]): Buffer {
  return Buffer.from(entries.map((entry) => `${JSON.stringify(recordOf(entry))}\n`).join(""));
}

/** How long an export or import waits for a cluster that cannot serve, such as during a restart. */
const PATIENCE_MS = 60_000;
const LIMITS = { ...defaultRetryLimits, minBackoffMs: 100, maxBackoffMs: 5_000 };

/** Repeats a call that may succeed later. `call` must be one that can be repeated. */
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
