import { randomFillSync } from "node:crypto";
import { open, rm, stat, statfs } from "node:fs/promises";
import type { CancelTimer, Clock, Timers } from "../../core/ports/runtime.ts";

/**
 * Makes the node read-only before the disk is full, and writable when there is room again. It looks once a
 * second. A commit that fails for lack of space counts at once.
 *
 * To avoid flapping, the node becomes writable only when a quarter more than the watermark is free, and the
 * ballast fits too. Some seconds must also have passed since the last failed commit.
 *
 * data.db never shrinks, but it uses free pages again. So they count as free. Otherwise a disk that is full
 * of sessions would stay full when they have expired. The logs still need some space of the volume itself.
 */
interface WatermarkOptions {
  readonly dataDir: string;
  readonly ballastPath: string;
  readonly ballastBytes: number;
  /** Less free space than this makes the node read-only. */
  readonly minFreeBytes: number;
  readonly timers: Timers;
  readonly clock: Clock;
  /** Called after each change. `reason` tells clients and the person on call why the node is read-only. */
  onChange(mode: StorageMode, reason: string): void;
  /** Called after each look. */
  onLook(freeBytes: number): Promise<void>;
  /** Bytes inside data.db that later writes use again. */
  readonly reusableBytes: () => number;
  /** Free bytes for unprivileged users. If undefined, the volume is asked. */
  readonly measureFreeBytes?: (() => Promise<number>) | undefined;
}

export type StorageMode = "read_write" | "read_only";

const LOOK_MS = 1_000;
const SETTLE_MS = 10_000;
const COMEBACK_FACTOR = 1.25;
/** Shares of the watermark that must be free on the volume: to stay writable, and to become so again. */
const VOLUME_SHARE = 0.25;
const COMEBACK_VOLUME_SHARE = 0.5;

export class DiskWatermark {
  readonly #options: WatermarkOptions;
  #mode: StorageMode = "read_write";
  #readOnlyReason = "";
  #lastFullMs = Number.NEGATIVE_INFINITY;
  #cancel: CancelTimer | undefined;
  #stopped = false;

  constructor(options: WatermarkOptions) {
    this.#options = options;
  }

  get mode(): StorageMode {
    return this.#mode;
  }

  /** Empty while the node takes writes. */
  get readOnlyReason(): string {
    return this.#readOnlyReason;
  }

  /** Resolves after the first look. */
  async start(): Promise<void> {
    await this.#look();
    if (this.#mode === "read_write") await this.#layBallast();
    this.#schedule();
  }

  /** A commit found no space. The disk counts as full, whatever the numbers say. */
  reportFull(message: string): void {
    this.#lastFullMs = this.#options.clock.monotonicMs();
    void this.#turnReadOnly(`the disk is full: ${message}`);
  }

  stop(): void {
    this.#stopped = true;
    this.#cancel?.();
  }

  #schedule(): void {
    if (this.#stopped) return;
    this.#cancel = this.#options.timers.after(LOOK_MS, () => {
      void this.#look().then(() => this.#schedule());
    });
  }

  async #look(): Promise<void> {
    const { minFreeBytes, ballastBytes, clock, onLook } = this.#options;
    const free = await this.#freeBytes();
    if (free === undefined || this.#stopped) return;
    await onLook(free);
    if (this.#mode === "read_write") {
      if (this.#room(free, VOLUME_SHARE) < minFreeBytes) await this.#turnReadOnly(this.#explain(free));
      return;
    }
    const settled = clock.monotonicMs() - this.#lastFullMs >= SETTLE_MS;
    const room = this.#room(free - ballastBytes, COMEBACK_VOLUME_SHARE);
    if (settled && room >= minFreeBytes * COMEBACK_FACTOR) await this.#turnReadWrite();
  }

  /** Bytes for later writes. `volumeShare` of the watermark must be free on the volume itself. */
  #room(free: number, volumeShare: number): number {
    const { minFreeBytes, reusableBytes } = this.#options;
    return free < volumeShare * minFreeBytes ? free : free + reusableBytes();
  }

  async #turnReadOnly(reason: string): Promise<void> {
    if (this.#mode === "read_only") return;
    this.#mode = "read_only";
    this.#readOnlyReason = reason;
    this.#options.onChange("read_only", reason);
    await dropBallast(this.#options.ballastPath).catch(ignoreUnlessUnexpected);
  }

  async #turnReadWrite(): Promise<void> {
    await this.#layBallast();
    this.#mode = "read_write";
    this.#readOnlyReason = "";
    this.#options.onChange("read_write", "the volume has free space again");
  }

  async #layBallast(): Promise<void> {
    const { ballastPath, ballastBytes } = this.#options;
    await layBallast(ballastPath, ballastBytes).catch(ignoreUnlessUnexpected);
  }

  /** Undefined if the volume cannot be asked. Failed writes will then show what is wrong. */
  async #freeBytes(): Promise<number | undefined> {
    const { measureFreeBytes, dataDir } = this.#options;
    try {
      if (measureFreeBytes !== undefined) return await measureFreeBytes();
      const { bavail, bsize } = await statfs(dataDir);
      return bavail * bsize;
    } catch (error) {
      ignoreUnlessUnexpected(error);
      return undefined;
    }
  }

  #explain(free: number): string {
    const { dataDir, minFreeBytes } = this.#options;
    const numbers = `only ${free} bytes are free in ${dataDir}, and ${minFreeBytes} must stay free`;
    return `${numbers}. Free space or enlarge the volume: then the node takes writes again.`;
  }
}

/**
 * File system errors have a code. They mean that the disk is in trouble, which failed commits report. Other
 * errors are bugs.
 */
function ignoreUnlessUnexpected(error: unknown): void {
  if (!(error instanceof Error && "code" in error)) throw error;
}

/**
 * A file that only takes up space. On a full disk, SQLite can neither delete nor checkpoint. When the ballast
 * is removed, SQLite can finish what it has. The file has random bytes and is fsynced: a sparse or compressed
 * file would reserve no space.
 */
const CHUNK_BYTES = 1024 * 1024;

async function layBallast(path: string, bytes: number): Promise<void> {
  const present = await stat(path).then(
    ({ size }) => size,
    () => 0,
  );
  if (present === bytes) return;
  const file = await open(path, "w");
  try {
    for (let written = 0; written < bytes; written += CHUNK_BYTES) {
      await file.write(randomFillSync(new Uint8Array(Math.min(CHUNK_BYTES, bytes - written))));
    }
    await file.datasync();
  } finally {
    await file.close();
  }
}

async function dropBallast(path: string): Promise<void> {
  await rm(path, { force: true });
}

/**
 * The default limit for hints, in bytes: at most a quarter of the volume. When an owner is away for long,
 * this node then refuses hints, and other stand-ins take them. Without the limit, hints could fill the disk,
 * and the node would refuse its own writes.
 */
export function hintRoom(volumeBytes: number, maxBytes: number): number {
  return Math.min(maxBytes, Math.max(1, Math.floor(volumeBytes / VOLUME_PARTS)));
}

/** The same for the volume of `directory`. Returns `maxBytes` if the volume cannot be asked. */
export async function hintRoomIn(directory: string, maxBytes: number): Promise<number> {
  try {
    const { blocks, bsize } = await statfs(directory);
    return hintRoom(blocks * bsize, maxBytes);
  } catch (error) {
    if (!(error instanceof Error && "code" in error)) throw error;
    return maxBytes;
  }
}

const VOLUME_PARTS = 4;
