import { latin1Of } from "../../codec/bytes.ts";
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
  readonly #drawLife: () => string;
  #life: string | undefined;
  #at = 0;
  /** By position, with the most recently checked last. */
  readonly #places = new Map<string, Watched>();

  constructor(drawLife: () => string) {
    this.#drawLife = drawLife;
  }

  /** Starts watching these positions, as far as capacity allows. */
  begin(positions: readonly Uint8Array[], nowMs: number): WatchMark {
    const before = this.#at;
    this.#at += 1;
    for (const position of positions) {
      const place = latin1Of(position);
      const known = this.#places.get(place);
      if (known !== undefined) this.#places.delete(place);
      else if (!this.#hasRoom(nowMs)) continue;
      this.#places.set(place, { changedAt: known?.changedAt ?? before, askedMs: nowMs });
    }
    this.#life ??= this.#drawLife();
    return { life: this.#life, at: this.#at };
  }

  isUnchangedSince(position: Uint8Array, { life, at }: WatchMark): boolean {
    const watched = this.#places.get(latin1Of(position));
    return watched !== undefined && life === this.#life && watched.changedAt < at;
  }

  /** Call this for every row that is written or deleted. */
  changed(position: Uint8Array): void {
    if (this.#places.size === 0) return;
    const watched = this.#places.get(latin1Of(position));
    if (watched !== undefined) watched.changedAt = this.#at;
  }

  /** Stops watching a row whose GC round has finished. */
  release(position: Uint8Array): void {
    this.#places.delete(latin1Of(position));
  }

  /** Treats all rows as changed. Call this when rows may have changed without a write. */
  forget(): void {
    this.#places.clear();
  }

  #hasRoom(nowMs: number): boolean {
    if (this.#places.size < MAX_PLACES) return true;
    const [oldest] = this.#places;
    if (oldest === undefined || nowMs - oldest[1].askedMs < MIN_WATCHED_MS) return false;
    this.#places.delete(oldest[0]);
    return true;
  }
}

interface Watched {
  /** The value of `#at` at the row's last write, or just before it was first watched. */
  changedAt: number;
  askedMs: number;
}

/** About 10 MiB. */
const MAX_PLACES = 65_536;
/** Longer than a GC round takes. When the table is full, entries older than this are evicted. */
const MIN_WATCHED_MS = 900_000;
