import { randomFillSync } from "node:crypto";
import { rmSync, type StatsFs } from "node:fs";
import { open, rm, stat, statfs } from "node:fs/promises";
import type { Reserve } from "../../core/ports/replica-store.ts";
import type { CancelTimer, Clock, Timers } from "../../core/ports/runtime.ts";
import { abortAfterFailedSync } from "../sync.ts";

/**
 * Makes the node read-only before its disk fills up, and writable again when space is available. Free space
 * is polled every second, or sooner if the writes since the last poll could have used much of it. A commit that fails
 * for lack of space takes effect immediately.
 *
 * A read-only node still accepts deletes, whose tombstones may use a part of the space below the watermark
 * (core/storage/writer/full-disk.ts).
 *
 * To avoid flapping, the node becomes writable again only when 25% more than the watermark is free in
 * addition to the ballast, and several seconds have passed since the last failed commit.
 *
 * data.db never shrinks but reuses its free pages, so those count as free space. Otherwise a disk full of
 * sessions would remain full after they expire. The write-ahead logs still need some space on the volume
 * itself.
 */
interface WatermarkOptions {
  readonly dataDir: string;
  readonly ballastPath: string;
  readonly ballastBytes: number;
  /** The watermark: the node becomes read-only below this much free space. */
  readonly minFreeBytes: number;
  readonly timers: Timers;
  readonly clock: Clock;
  /** Called on every mode change. `reason` explains the read-only mode to clients and administrators. */
  onChange(mode: StorageMode, reason: string): void;
  /** Receives the file system errors of the ballast and of the polls, none of which stops the node. */
  onError(operation: string, error: Error): void;
  /** Called after every poll. */
  onPoll(freeBytes: number, reserve: Reserve): Promise<void>;
  /** Returns the space of the write-ahead logs to the volume. */
  truncateLogs(): void;
  /** Bytes inside data.db that later writes can reuse. */
  readonly reusableBytes: () => number;
  /** Returns the bytes available to unprivileged users. Defaults to statfs on the volume. */
  readonly measureFreeBytes?: (() => Promise<number>) | undefined;
}

export type StorageMode = "read_write" | "read_only";

const POLL_INTERVAL_MS = 1_000;
const COOLDOWN_MS = 10_000;
const RESUME_FACTOR = 1.25;
/**
 * Fractions of the watermark that must be free on the volume itself to stay writable and to become so again.
 */
const MIN_VOLUME_RATIO = 0.25;
const RESUME_VOLUME_RATIO = 0.5;
/**
 * The reserve is exhausted when less than this fraction of the watermark is free. If tombstones used more space, the
 * node might never become writable again.
 */
const RESERVE_RATIO = 0.75;
/** A read-only node truncates its logs once deletes have freed this fraction of the watermark. */
const TRUNCATION_RATIO = 0.125;

export class DiskWatermark {
  readonly #options: WatermarkOptions;
  #mode: StorageMode = "read_write";
  #readOnlyReason = "";
  /** While the node is read-only, the logs are truncated from this many reusable bytes on. */
  #truncationBytes = Infinity;
  #lastFullMs = Number.NEGATIVE_INFINITY;
  /** How much may be written before the next poll. */
  #bytesUntilPoll = Infinity;
  /** Undefined during a poll. */
  #cancel: CancelTimer | undefined;
  #stopped = false;

  constructor(options: WatermarkOptions) {
    this.#options = options;
  }

  get mode(): StorageMode {
    return this.#mode;
  }

  /** Empty while the node accepts writes. */
  get readOnlyReason(): string {
    return this.#readOnlyReason;
  }

  /** Resolves after the first poll. */
  async start(): Promise<void> {
    await this.#poll();
    if (this.#mode === "read_write") await this.#createBallast();
    this.#schedule();
  }

  /** Reports that a commit ran out of space. The disk then counts as full, whatever the measurements show. */
  reportFull(message: string): void {
    this.#lastFullMs = this.#options.clock.monotonicMs();
    void this.#enterReadOnly(`disk full: ${message}`);
  }

  /**
   * Polls early after many writes. Within one interval, a fast disk could use up the space below the watermark, and
   * data.db would never return it to the volume.
   */
  reportWritten(bytes: number): void {
    this.#bytesUntilPoll -= bytes;
    if (this.#bytesUntilPoll <= 0 && this.#cancel !== undefined) this.#pollNow();
  }

  stop(): void {
    this.#stopped = true;
    this.#cancel?.();
  }

  #schedule(): void {
    if (this.#stopped) return;
    this.#cancel = this.#options.timers.after(POLL_INTERVAL_MS, () => this.#pollNow());
  }

  #pollNow(): void {
    this.#cancel?.();
    this.#cancel = undefined;
    void this.#poll().then(() => this.#schedule());
  }

  async #poll(): Promise<void> {
    const { minFreeBytes, ballastBytes, clock, onPoll, reusableBytes, truncateLogs } = this.#options;
    this.#bytesUntilPoll = Infinity;
    const free = await this.#freeBytes();
    if (free === undefined || this.#stopped) return;
    const usable = this.#availableBytes(free, MIN_VOLUME_RATIO);
    this.#bytesUntilPoll = Math.max(minFreeBytes / 16, (usable - minFreeBytes) / 4);
    await onPoll(free, usable < RESERVE_RATIO * minFreeBytes ? "exhausted" : "available");
    if (this.#mode === "read_write") {
      if (usable < minFreeBytes) await this.#enterReadOnly(this.#describeLowSpace(free));
      return;
    }
    const hasCooledDown = clock.monotonicMs() - this.#lastFullMs >= COOLDOWN_MS;
    const availableBytes = this.#availableBytes(free - ballastBytes, RESUME_VOLUME_RATIO);
    if (hasCooledDown && availableBytes >= minFreeBytes * RESUME_FACTOR) await this.#enterReadWrite();
    // Deletes free pages in data.db, but a burst of them enlarges its WAL, which alone may keep the node read-only.
    else if (reusableBytes() >= this.#truncationBytes) truncateLogs();
  }

  /**
   * Bytes available for writes. Reusable pages count only if `volumeRatio` of the watermark is free on the
   * volume.
   */
  #availableBytes(free: number, volumeRatio: number): number {
    const { minFreeBytes, reusableBytes } = this.#options;
    return free < volumeRatio * minFreeBytes ? free : free + reusableBytes();
  }

  async #enterReadOnly(reason: string): Promise<void> {
    if (this.#mode === "read_only") return;
    this.#mode = "read_only";
    this.#readOnlyReason = reason;
    const { minFreeBytes, reusableBytes } = this.#options;
    const afterDeletes = reusableBytes() + TRUNCATION_RATIO * minFreeBytes;
    this.#truncationBytes = Math.min(afterDeletes, RESUME_VOLUME_RATIO * minFreeBytes);
    this.#options.onChange("read_only", reason);
    await removeBallast(this.#options.ballastPath).catch((error: unknown) =>
      this.#report("removal of the ballast", error),
    );
  }

  async #enterReadWrite(): Promise<void> {
    await this.#createBallast();
    this.#mode = "read_write";
    this.#readOnlyReason = "";
    this.#options.onChange("read_write", "the volume has enough free space");
  }

  async #createBallast(): Promise<void> {
    const { ballastPath, ballastBytes } = this.#options;
    await createBallast(ballastPath, ballastBytes).catch((error: unknown) =>
      this.#report("creation of the ballast", error),
    );
  }

  /**
   * Returns undefined if the volume cannot be queried, in which case failed writes will reveal the problem.
   */
  async #freeBytes(): Promise<number | undefined> {
    const { measureFreeBytes, dataDir } = this.#options;
    try {
      if (measureFreeBytes !== undefined) return await measureFreeBytes();
      return spaceOf(await statfs(dataDir)).freeBytes;
    } catch (error) {
      this.#report("measurement of free space", error);
      return undefined;
    }
  }

  /** File system errors are recognized by their code. Any other error is a bug and is rethrown. */
  #report(operation: string, error: unknown): void {
    if (!(error instanceof Error && "code" in error)) throw error;
    this.#options.onError(operation, error);
  }

  #describeLowSpace(free: number): string {
    const { dataDir, minFreeBytes } = this.#options;
    const detail = `only ${free} bytes are free in ${dataDir}, below the minimum of ${minFreeBytes}`;
    return `${detail}. Delete data, free up space or expand the volume to resume writes.`;
  }
}

/**
 * The size of a volume, and how much of it unprivileged users can still fill. The counts are in units of `frsize`, which
 * can be far smaller than `bsize`. Older releases of Node.js do not report it.
 */
export function spaceOf({
  blocks,
  bavail,
  bsize,
  frsize = bsize,
}: StatsFs & { readonly frsize?: number }): Record<"totalBytes" | "freeBytes", number> {
  return { totalBytes: blocks * frsize, freeBytes: bavail * frsize };
}

// The ballast is a file that only reserves space. On a full disk SQLite can neither delete nor checkpoint, so
// removing the ballast lets it finish its work. The file is filled with random bytes and fsynced, because a
// sparse or compressed file would reserve nothing.
const CHUNK_BYTES = 1024 * 1024;

async function createBallast(path: string, bytes: number): Promise<void> {
  const existingBytes = await stat(path).then(
    ({ size }) => size,
    () => 0,
  );
  if (existingBytes === bytes) return;
  const file = await open(path, "w");
  try {
    for (let written = 0; written < bytes; written += CHUNK_BYTES) {
      await file.write(randomFillSync(new Uint8Array(Math.min(CHUNK_BYTES, bytes - written))));
    }
    await file.datasync().catch((error: unknown) => {
      try {
        // The next start would judge the file by its size, although it reserves nothing.
        rmSync(path);
      } finally {
        abortAfterFailedSync(path, error);
      }
    });
  } finally {
    await file.close();
  }
}

async function removeBallast(path: string): Promise<void> {
  await rm(path, { force: true });
}

/**
 * The default limit on hint storage: at most a quarter of the volume. During a long outage of an owner, this
 * node then rejects further hints and other fallback nodes take them. Without a limit, hints could fill the
 * disk and make the node reject its own writes.
 */
export function defaultHintLimit(volumeBytes: number, maxBytes: number): number {
  return Math.min(maxBytes, Math.max(1, Math.floor(volumeBytes / HINT_VOLUME_DIVISOR)));
}

/** The size of the volume of `directory` in bytes, or undefined if it cannot be queried. */
export async function measureVolume(directory: string): Promise<number | undefined> {
  try {
    return spaceOf(await statfs(directory)).totalBytes;
  } catch (error) {
    if (!(error instanceof Error && "code" in error)) throw error;
    return undefined;
  }
}

const HINT_VOLUME_DIVISOR = 4;
