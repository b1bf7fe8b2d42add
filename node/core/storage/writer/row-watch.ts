import { latin1Of } from "../../codec/bytes.ts";
import type { WatchMark } from "../../version/gc.ts";

/**
 * Remembers which rows were written since a seal round asked about them. An old value may be on its way
 * during the first pass. It may reach a row, go on from there, and be gone from the row before the second
 * pass. So a row that is covered in both passes must also not have been written in between.
 *
 * Invariant: `isUnchangedSince(position, mark)` is true only if the position was watched from the mark on,
 * and no row there was written since. That includes both databases, and writes that are not committed. Kept
 * in memory only. After a restart, or when the table is full, a row counts as changed.
 */
export class RowWatch {
  readonly #drawLife: () => string;
  #life: string | undefined;
  #at = 0;
  /** By position; the ones that were asked about last are at the end. */
  readonly #places = new Map<string, Watched>();

  constructor(drawLife: () => string) {
    this.#drawLife = drawLife;
  }

  /** Watches these positions from now on, as far as there is room. */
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

  /** Call this for each row that is written or removed. */
  changed(position: Uint8Array): void {
    if (this.#places.size === 0) return;
    const watched = this.#places.get(latin1Of(position));
    if (watched !== undefined) watched.changedAt = this.#at;
  }

  /** The round about this row is over: makes room for others. */
  release(position: Uint8Array): void {
    this.#places.delete(latin1Of(position));
  }

  /** Rows may have changed without a write. */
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
  /** `#at` when the row was last written, or when it was not watched yet. */
  changedAt: number;
  askedMs: number;
}

/** About 10 MiB. */
const MAX_PLACES = 65_536;
/** Longer than a round takes. When the table is full, older entries make room for new ones. */
const MIN_WATCHED_MS = 900_000;
