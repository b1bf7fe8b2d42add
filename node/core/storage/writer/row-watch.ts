import { toLatin1 } from "../../codec/bytes.ts";
import type { WatchMark } from "../../version/gc.ts";

/**
 * Detects writes to the rows that a GC round has checked. An old version that is in flight during the first
 * pass could reach a row, be sent on from there, and be gone again before the second pass. A row must
 * therefore not only be covered in both passes, but also unmodified in between.
 *
 * Invariant: `isUnchangedSince(position, mark)` is true only if the position has been watched since the mark
 * and has had no write in either database, committed or not. The state is kept only in memory, so after a
 * restart, or if the table was full, a row counts as changed.
 */
export class RowWatch {
  readonly #generateWriterId: () => string;
  #writerId: string | undefined;
  #at = 0;
  /** By position, with the most recently checked last. */
  readonly #watched = new Map<string, WatchedRow>();

  constructor(generateWriterId: () => string) {
    this.#generateWriterId = generateWriterId;
  }

  /** Starts watching these positions, as far as capacity allows. */
  begin(positions: readonly Uint8Array[], nowMs: number): WatchMark {
    const before = this.#at;
    this.#at += 1;
    for (const position of positions) {
      const rowKey = toLatin1(position);
      const existing = this.#watched.get(rowKey);
      if (existing !== undefined) this.#watched.delete(rowKey);
      else if (!this.#makeSpace(nowMs)) continue;
      this.#watched.set(rowKey, { changedAt: existing?.changedAt ?? before, checkedAtMs: nowMs });
    }
    this.#writerId ??= this.#generateWriterId();
    return { writerId: this.#writerId, at: this.#at };
  }

  isUnchangedSince(position: Uint8Array, { writerId, at }: WatchMark): boolean {
    const watched = this.#watched.get(toLatin1(position));
    return watched !== undefined && writerId === this.#writerId && watched.changedAt < at;
  }

  /** Call this for every row that is written or deleted. */
  changed(position: Uint8Array): void {
    if (this.#watched.size === 0) return;
    const watched = this.#watched.get(toLatin1(position));
    if (watched !== undefined) watched.changedAt = this.#at;
  }

  /** Stops watching a row whose GC round has finished. */
  release(position: Uint8Array): void {
    this.#watched.delete(toLatin1(position));
  }

  /** Treats all rows as changed. Call this when rows may have changed without a write. */
  clear(): void {
    this.#watched.clear();
  }

  #makeSpace(nowMs: number): boolean {
    if (this.#watched.size < MAX_WATCHED_ROWS) return true;
    const [oldest] = this.#watched;
    if (oldest === undefined || nowMs - oldest[1].checkedAtMs < MIN_WATCHED_MS) return false;
    this.#watched.delete(oldest[0]);
    return true;
  }
}

interface WatchedRow {
  /** The value of `#at` at the row's last write, or just before it was first watched. */
  changedAt: number;
  checkedAtMs: number;
}

/** About 10 MiB. */
const MAX_WATCHED_ROWS = 65_536;
/** Longer than a GC round takes. When the table is full, entries older than this are evicted. */
const MIN_WATCHED_MS = 900_000;
