import type { WatchMark } from "../../version/gc.ts";

/**
 * Detects writes to the rows that a GC round has checked. An old version that is in flight during the first
 * pass could reach a row, be sent on from there, and be gone again before the second pass. A row must
 * therefore not only be covered in both passes, but also unmodified in between.
 *
 * Invariant: `isUnchangedSince(position, mark)` is true only if the position has been watched since the mark
 * and has had no write in either database, committed or not. The state is kept only in memory, so after a
 * restart, or if its entry was evicted, a row counts as changed.
 *
 * Every member watches all rows that the cluster collects in one grace period, so the table must be compact.
 * It is set-associative, like a CPU cache: the position, which is a hash, selects a set and provides a 32-bit
 * tag. An entry is a tag and the time since which it has been watched. A write removes the entry, so two
 * positions with the same set and tag can only make each other count as changed.
 */
export class RowWatch {
  readonly #generateWriterId: () => string;
  #writerId: string | undefined;
  #at = 0;
  /** By the last byte of the position, and allocated on first use. 16 MiB in total. */
  readonly #shards = new Map<number, Shard>();

  constructor(generateWriterId: () => string) {
    this.#generateWriterId = generateWriterId;
  }

  /** Starts watching these positions. A full set evicts its oldest entry, such as one of an aborted round. */
  begin(positions: readonly Uint8Array[]): WatchMark {
    this.#at += 1;
    for (const position of positions) {
      const shard = this.#shards.get(position[15]!) ?? this.#allocate(position[15]!);
      if (findEntry(shard, position) !== undefined) continue;
      const first = firstEntryOfSet(position);
      let oldest = first;
      for (let i = first; i < first + WAYS; i++) if (shard.since[i]! < shard.since[oldest]!) oldest = i;
      shard.tags[oldest] = tagOf(position);
      shard.since[oldest] = this.#at;
    }
    this.#writerId ??= this.#generateWriterId();
    return { writerId: this.#writerId, at: this.#at };
  }

  isUnchangedSince(position: Uint8Array, { writerId, at }: WatchMark): boolean {
    const shard = this.#shards.get(position[15]!);
    if (shard === undefined || writerId !== this.#writerId) return false;
    const entry = findEntry(shard, position);
    return entry !== undefined && shard.since[entry]! <= at;
  }

  /** Call this for every row that is written or deleted, and when the round of a row has finished. */
  release(position: Uint8Array): void {
    const shard = this.#shards.get(position[15]!);
    if (shard === undefined) return;
    const entry = findEntry(shard, position);
    if (entry !== undefined) shard.since[entry] = FREE;
  }

  /** Treats all rows as changed. Call this when rows may have changed without a write. */
  clear(): void {
    this.#shards.clear();
  }

  #allocate(index: number): Shard {
    const entries = SETS_PER_SHARD * WAYS;
    const shard = { tags: new Uint32Array(entries), since: new Uint32Array(entries) };
    this.#shards.set(index, shard);
    return shard;
  }
}

interface Shard {
  readonly tags: Uint32Array;
  /** The `at` of the mark with which the entry was added, or FREE. */
  readonly since: Uint32Array;
}

const FREE = 0;
const WAYS = 16;
const SETS_PER_SHARD = 512;

/** How many rows the rounds of all nodes may watch at once. At this load, about 1% of them are evicted. */
export const MAX_WATCHED_ROWS = 0.7 * 256 * SETS_PER_SHARD * WAYS;

function findEntry({ tags, since }: Shard, position: Uint8Array): number | undefined {
  const first = firstEntryOfSet(position);
  const tag = tagOf(position);
  for (let i = first; i < first + WAYS; i++) if (tags[i] === tag && since[i] !== FREE) return i;
  return undefined;
}

// Both avoid the first bytes of the position, which the rows of a round have in common.

function firstEntryOfSet(position: Uint8Array): number {
  return (((position[13]! << 8) | position[14]!) % SETS_PER_SHARD) * WAYS;
}

function tagOf(position: Uint8Array): number {
  return ((position[9]! << 24) | (position[10]! << 16) | (position[11]! << 8) | position[12]!) >>> 0;
}
