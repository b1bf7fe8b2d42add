import { type FileHandle, mkdir, open, stat } from "node:fs/promises";
import { extname } from "node:path";
import { invariant } from "../../core/errors.ts";
import type { CoreEvent, Observer } from "../../core/ports/events.ts";
import type { CancelTimer, Clock, Timers } from "../../core/ports/runtime.ts";
import { every, sleep } from "../../core/scheduling.ts";
import { defaultStoreClientLimits, StoreClient } from "../../core/storage/client.ts";
import type { StorageLimits } from "../../core/storage/writer/apply.ts";
import { logOf, PAGE_BYTES, SHARED, type StorageFiles, storageFiles, StorageLock } from "./data-dir.ts";
import { DiskWatermark, type StorageMode } from "./disk-space.ts";
import { PortPipe, startThread, type StorageThread } from "./worker.ts";

/**
 * This node's storage: one writer thread, some reader threads and one checkpoint thread over data.db and
 * hints.db. It also has the lock on their directory, and the watch on free space. The network thread touches
 * no database.
 */
export interface StorageOptions {
  readonly dataDir: string;
  /** Reader threads; at least 1. */
  readonly readers?: number;
  readonly limits: StorageLimits;
  /** Writes that wait for the disk; more are refused. */
  readonly maxWriteQueueBytes?: number;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly observer: Observer;
  /** A storage thread died, or its state is unknown. The process must end. The store answers nothing more. */
  onFatal(error: Error): void;
  /** The node became read-only, or writable again. For logs and alarms. */
  onMode?(mode: StorageMode, reason: string): void;
  /** Less free space than this makes the node read-only. */
  readonly minFreeBytes?: number;
  readonly ballastBytes?: number;
  /** Page cache of the writer and of each reader, for each of the two files. */
  readonly writerCacheBytes?: number;
  readonly readerCacheBytes?: number;
  /** Pages of 4 KiB in a log before it is checkpointed. The log grows to about twice that. */
  readonly minCheckpointPages?: number;
  /** Quota of each database file. Undefined: no limit. */
  readonly maxFileBytes?: number;
  readonly measureFreeBytes?: () => Promise<number>;
}

export interface Storage {
  readonly store: StoreClient;
  mode(): StorageMode;
  /** For people. Empty while the node takes writes. */
  readOnlyReason(): string;
  /** For metrics: never waits for a storage thread. */
  stats(): StorageStats;
  /** Waits some seconds at most for open requests, checkpoints, closes the files, frees the directory. */
  close(): Promise<void>;
}

interface StorageStats {
  readonly dataRows: number;
  /** Deleted keys in data.db, as counted in the last few seconds. */
  readonly tombstones: number;
  readonly hintRows: number;
  /** The hint rows that are markers. */
  readonly hintMarkers: number;
  /** Bytes in use inside hints.db. They count for its limit. */
  readonly hintBytesUsed: number;
  /** Hint rows by the owner that they wait for. One row may wait for several. */
  readonly hintsByOwner: ReadonlyMap<string, number>;
  readonly dataBytes: number;
  readonly dataLogBytes: number;
  readonly hintBytes: number;
  readonly hintLogBytes: number;
  readonly freeBytes: number;
}

const MEBIBYTE = 1024 * 1024;
const DEFAULTS = {
  readers: 2,
  minFreeBytes: 64 * MEBIBYTE,
  ballastBytes: 16 * MEBIBYTE,
  // SQLite walks the whole cache at nearly every commit. So more is slower until a file has 1 GiB
  // (docs/explanation/decisions/0010).
  writerCacheBytes: 4 * MEBIBYTE,
  readerCacheBytes: MEBIBYTE,
  maxWriteQueueBytes: defaultStoreClientLimits.writes.maxBytes,
  minCheckpointPages: 8_192,
} as const;

const TOMBSTONE_COUNT_INTERVAL_MS = 3_000;
const MAX_DRAIN_MS = 5_000;
const DRAIN_LOOK_MS = 5;

/** Rejects with DatabaseFailure if the directory is in use, a file is too new, or the disk fails. */
export async function startStorage(options: StorageOptions): Promise<Storage> {
  await mkdir(options.dataDir, { recursive: true });
  const files = storageFiles(options.dataDir);
  const lock = new StorageLock(files.lock);
  const fatal = new FatalRelay(options.onFatal);
  const opened: Opened = { threads: [], handles: [] };
  try {
    const shared = new Int32Array(new SharedArrayBuffer(SHARED.words * Int32Array.BYTES_PER_ELEMENT));
    await startThreads(options, { ...opened, shared }, (error) => fatal.raise(error));
    return await Running.start(options, { ...opened, files, lock, shared, fatal });
  } catch (error) {
    await closeAll(opened);
    lock.release();
    throw error;
  }
}

interface Opened {
  readonly threads: StorageThread[];
  /** For the syncs of the checkpoints. */
  readonly handles: FileHandle[];
}

/** The writer starts first, because it creates the files that the others open. */
async function startThreads(
  options: StorageOptions,
  { threads, handles, shared }: Opened & { readonly shared: Int32Array },
  onFatal: (error: Error) => void,
): Promise<void> {
  const { dataDir, limits, maxFileBytes } = options;
  const settings = { ...DEFAULTS, ...withoutUndefined(options) };
  const start = async (name: string, script: string, data: Record<string, unknown>): Promise<void> => {
    // Tests run this module from its source, nodes run it compiled.
    const url = new URL(script + extname(import.meta.url), import.meta.url);
    threads.push(await startThread({ name, script: url, data: { dataDir, ...data }, onFatal }));
  };
  const cacheBytes = settings.writerCacheBytes;
  await start("writer", "./writer-thread", { cacheBytes, limits, maxFileBytes, shared });
  for (let i = 1; i <= settings.readers; i++) {
    await start(`reader-${i}`, "./reader-thread", { cacheBytes: settings.readerCacheBytes });
  }
  const { data, hints } = storageFiles(dataDir);
  for (const path of [data, hints]) handles.push(await open(path, "r+"));
  const descriptors = { data: handles[0]!.fd, hints: handles[1]!.fd };
  await start("checkpoint", "./checkpoint-thread", {
    minPages: settings.minCheckpointPages,
    descriptors,
    shared,
  });
}

/** Closes in reverse order. The writer closes last, and leaves no log behind. */
async function closeAll({ threads, handles }: Opened): Promise<void> {
  for (const thread of threads.toReversed()) await thread.close();
  // Not earlier: the process loses all its locks on a file when it closes any handle of it.
  for (const handle of handles) await handle.close();
}

/** Passes on the first fatal error, and fails every request that the store has not answered. */
class FatalRelay {
  readonly #onFatal: (error: Error) => void;
  store: StoreClient | undefined;
  #raised = false;

  constructor(onFatal: (error: Error) => void) {
    this.#onFatal = onFatal;
  }

  raise(error: Error): void {
    this.store?.fail(error.message);
    if (this.#raised) return;
    this.#raised = true;
    this.#onFatal(error);
  }
}

interface Parts extends Opened {
  readonly files: StorageFiles;
  readonly lock: StorageLock;
  /** See SHARED in data-dir.ts. */
  readonly shared: Int32Array;
  readonly fatal: FatalRelay;
}

class Running implements Storage {
  readonly store: StoreClient;
  readonly #options: StorageOptions;
  readonly #parts: Parts;
  readonly #watermark: DiskWatermark;
  #bytes = { dataBytes: 0, dataLogBytes: 0, hintBytes: 0, hintLogBytes: 0, freeBytes: 0 };
  #tombstones = 0;
  #stopCounting: CancelTimer | undefined;

  private constructor(options: StorageOptions, parts: Parts) {
    const { clock, timers } = options;
    const settings = { ...DEFAULTS, ...withoutUndefined(options) };
    this.#options = options;
    this.#parts = parts;
    this.#watermark = new DiskWatermark({
      dataDir: options.dataDir,
      ballastPath: parts.files.ballast,
      ballastBytes: settings.ballastBytes,
      minFreeBytes: settings.minFreeBytes,
      timers,
      clock,
      measureFreeBytes: options.measureFreeBytes,
      reusableBytes: () => PAGE_BYTES * Atomics.load(parts.shared, SHARED.freePages),
      onChange: (mode, reason) => this.#changeMode(mode, reason),
      onLook: (freeBytes) => this.#measure(freeBytes),
    });
    const [writer, ...others] = parts.threads.map((thread) => new PortPipe(thread.port));
    const limits = defaultStoreClientLimits;
    this.store = new StoreClient({
      writer: writer!,
      readers: others.slice(0, -1),
      clock,
      timers,
      observer: { event: (event) => this.#observe(event) },
      limits: { ...limits, writes: { ...limits.writes, maxBytes: settings.maxWriteQueueBytes } },
      ...openedBy(parts.threads[0]!),
    });
    parts.fatal.store = this.store;
  }

  static async start(options: StorageOptions, parts: Parts): Promise<Running> {
    const running = new Running(options, parts);
    await running.#watermark.start();
    await running.#countTombstones();
    running.#stopCounting = every(TOMBSTONE_COUNT_INTERVAL_MS, options.timers, () =>
      running.#countTombstones(),
    );
    return running;
  }

  mode(): StorageMode {
    return this.#watermark.mode;
  }

  readOnlyReason(): string {
    return this.#watermark.readOnlyReason;
  }

  stats(): StorageStats {
    const { data, hints, markers, hintsByOwner } = this.store.rows();
    const hintBytesUsed = this.store.hintBytes();
    return {
      dataRows: data,
      tombstones: this.#tombstones,
      hintRows: hints,
      hintMarkers: markers,
      hintBytesUsed,
      hintsByOwner,
      ...this.#bytes,
    };
  }

  async close(): Promise<void> {
    this.#watermark.stop();
    this.#stopCounting?.();
    this.store.refuseWrites({ ok: false, code: "storage_failed", message: "this node is shutting down" });
    await this.#drained();
    await closeAll(this.#parts);
    this.store.fail("this node is shutting down");
    this.#parts.lock.release();
  }

  async #drained(): Promise<void> {
    const { clock, timers } = this.#options;
    const untilMs = clock.monotonicMs() + MAX_DRAIN_MS;
    while (this.store.pending > 0 && clock.monotonicMs() < untilMs) {
      await sleep(DRAIN_LOOK_MS, timers);
    }
  }

  /** If the read fails, the previous count stays. Gets and the scrub report a failing disk. */
  async #countTombstones(): Promise<void> {
    const read = await this.store.countTombstones();
    if (read.status === "read") this.#tombstones = read.count;
  }

  #observe(event: CoreEvent): void {
    this.#options.observer.event(event);
    if (event.kind === "commit_failed" && event.code === "disk_full")
      this.#watermark.reportFull(event.message);
  }

  #changeMode(mode: StorageMode, reason: string): void {
    this.store.refuseWrites(
      mode === "read_write" ? undefined : { ok: false, code: "read_only", message: reason },
    );
    this.#options.onMode?.(mode, reason);
  }

  async #measure(freeBytes: number): Promise<void> {
    const { data, hints } = this.#parts.files;
    const [dataBytes, dataLogBytes, hintBytes, hintLogBytes] = await Promise.all(
      [data, logOf(data), hints, logOf(hints)].map(sizeOf),
    );
    this.#bytes = {
      dataBytes: dataBytes!,
      dataLogBytes: dataLogBytes!,
      hintBytes: hintBytes!,
      hintLogBytes: hintLogBytes!,
      freeBytes,
    };
  }
}

/** What the writer found when it opened its files. */
function openedBy({ facts }: StorageThread) {
  const { rows, hintBytes, opened } = facts;
  invariant(opened !== undefined, "the first storage thread is the writer, and says what it opened");
  return { rows, hintBytes, opened };
}

/** 0 if the file does not exist: a clean close deletes the log. */
async function sizeOf(path: string): Promise<number> {
  return stat(path).then(
    ({ size }) => size,
    () => 0,
  );
}

/** An option that is present but undefined must not hide its default. */
function withoutUndefined(options: StorageOptions): Partial<typeof DEFAULTS> {
  return Object.fromEntries(Object.entries(options).filter(([, value]) => value !== undefined));
}
