import { counterOrigin } from "../../counters.ts";
import type { SurveyRequest } from "../../ports/node-store.ts";
import { partitionOf } from "../../ring/ring.ts";
import type { TrackingMark } from "../../version/gc.ts";

/**
 * Detects writes to the rows that a GC round has checked. A row must not only be covered in both checks, but also
 * unmodified in between. Otherwise an old version that is in flight during the first check could reach the row, be sent
 * on from there, and be gone again before the second check.
 *
 * Invariant: `isUnchangedSince(position, mark)` is true only if the position has been tracked since the mark
 * and has had no write in either database, committed or not. The state is kept only in memory, so after a
 * restart, or if its entry was evicted, a row counts as changed.
 *
 * A node tracks all its rows that are collected in one grace period, so the table must be compact.
 * It is set-associative, like a CPU cache: the position, which is a hash, selects a set and provides a 32-bit
 * tag. An entry is a tag and the time since which it has been tracked. A write removes the entry, so two
 * positions with the same set and tag can only make each other count as changed.
 *
 * A node does not learn the candidates of the partitions that it does not own. It tracks such a partition as a
 * whole, by collecting the tags of the few rows that it has or gets there.
 */
export class RowTracker {
  readonly #generateWriterId: () => string;
  #writerId: string | undefined;
  #at = counterOrigin.value;
  /** By the last byte of the position, and allocated on first use. 16 MiB in total. */
  readonly #shards = new Map<number, Shard>();
  /**
   * The tracked partitions, oldest first. An entry outlasts its round, until a later round replaces it or it is
   * evicted.
   */
  readonly #partitions = new Map<number, { readonly since: number; readonly tags: Set<number> }>();
  #tagCount = 0;
  #partitionCount = 1;

  constructor(generateWriterId: () => string) {
    this.#generateWriterId = generateWriterId;
  }

  /** Starts tracking these positions. A full set evicts its oldest entry, such as one of an aborted round. */
  begin(positions: readonly Uint8Array[]): TrackingMark {
    this.#tick();
    for (const position of positions) {
      const shard = this.#shards.get(position[15]!) ?? this.#allocate(position[15]!);
      if (findEntry(shard, position) !== undefined) continue;
      const first = firstEntryOfSet(position);
      let oldest = first;
      for (let i = first; i < first + WAYS; i++) if (shard.since[i]! < shard.since[oldest]!) oldest = i;
      shard.tags[oldest] = tagOf(position);
      shard.since[oldest] = this.#at;
    }
    return this.mark();
  }

  /**
   * Returns the tags of all rows that a partition has had since the mark, or undefined if that is not known.
   * Without a mark, it starts to track the partition, which ends any earlier tracking of it.
   * @param listRows returns the positions of the present rows, or at least `limit` of them. They are listed every
   * time, because the repair of an index can reveal a row without writing it.
   */
  survey(
    partition: number,
    { partitionCount, since }: Pick<SurveyRequest, "partitionCount" | "since">,
    listRows: (limit: number) => Uint8Array[],
  ): number[] | undefined {
    if (partitionCount !== this.#partitionCount) this.#untrackAll();
    this.#partitionCount = partitionCount;
    if (since === undefined) {
      this.#untrack(partition);
      this.#tick();
      this.#partitions.set(partition, { since: this.#at, tags: new Set() });
    }
    // Ask for more rows than the maximum, because corrupt index entries are omitted after the limit is applied.
    // Otherwise a truncated list could look complete.
    const limit = 2 * MAX_PARTITION_TAGS;
    const rows = listRows(limit);
    if (rows.length >= MAX_PARTITION_TAGS) this.#untrack(partition);
    for (const position of rows) this.#collect(partition, position);
    const tracked = this.#partitions.get(partition);
    if (tracked === undefined || since === undefined) return undefined;
    return since.writerId === this.#writerId && tracked.since <= since.at ? [...tracked.tags] : undefined;
  }

  /**
   * Advances the logical time. Entries store it in 32 bits, so on overflow the tracker is reset, which invalidates all
   * marks.
   */
  #tick(): void {
    if (this.#at === 0xffff_ffff) {
      this.clear();
      this.#writerId = undefined;
      this.#at = 0;
    }
    this.#at += 1;
  }

  /** Returns the current logical time. */
  mark(): TrackingMark {
    this.#writerId ??= this.#generateWriterId();
    return { writerId: this.#writerId, at: this.#at };
  }

  isUnchangedSince(position: Uint8Array, { writerId, at }: TrackingMark): boolean {
    const shard = this.#shards.get(position[15]!);
    if (shard === undefined || writerId !== this.#writerId) return false;
    const entry = findEntry(shard, position);
    return entry !== undefined && shard.since[entry]! <= at;
  }

  /** Call this for every row that is written or deleted. */
  changed(position: Uint8Array): void {
    this.release(position);
    this.#collect(partitionOf(position, this.#partitionCount), position);
  }

  #collect(partition: number, position: Uint8Array): void {
    const tags = this.#partitions.get(partition)?.tags;
    if (tags === undefined || tags.has(tagOf(position))) return;
    tags.add(tagOf(position));
    this.#tagCount += 1;
    if (tags.size >= MAX_PARTITION_TAGS) this.#untrack(partition);
    while (this.#tagCount > MAX_TAGS) this.#untrack(this.#partitions.keys().next().value!);
  }

  #untrack(partition: number): void {
    this.#tagCount -= this.#partitions.get(partition)?.tags.size ?? 0;
    this.#partitions.delete(partition);
  }

  #untrackAll(): void {
    this.#partitions.clear();
    this.#tagCount = 0;
  }

  /** Stops tracking a row. Call this when its round has finished. */
  release(position: Uint8Array): void {
    const shard = this.#shards.get(position[15]!);
    if (shard === undefined) return;
    const entry = findEntry(shard, position);
    if (entry !== undefined) shard.since[entry] = FREE;
  }

  /** Treats all rows as changed. Call this when rows may have changed without a write. */
  clear(): void {
    this.#shards.clear();
    this.#untrackAll();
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

/**
 * The limit for all partitions together, at most 10 MiB. Partitions get no equal shares, because all items of a busy
 * collection are in one partition.
 */
const MAX_TAGS = 2 ** 18;
/** Limits the time that the writer spends on listing a partition. */
export const MAX_PARTITION_TAGS = 2 ** 14;
const FREE = 0;
const WAYS = 16;
const SETS_PER_SHARD = 512;

/** How many rows a node may track at once. At this load, about 1% of them are evicted. */
export const MAX_TRACKED_ROWS = 0.7 * 256 * SETS_PER_SHARD * WAYS;

function findEntry({ tags, since }: Shard, position: Uint8Array): number | undefined {
  const first = firstEntryOfSet(position);
  const tag = tagOf(position);
  for (let i = first; i < first + WAYS; i++) if (tags[i] === tag && since[i] !== FREE) return i;
  return undefined;
}

// The set and the tag do not use the first bytes of the position, which the rows of a round have in common.

function firstEntryOfSet(position: Uint8Array): number {
  return (((position[13]! << 8) | position[14]!) % SETS_PER_SHARD) * WAYS;
}

/** A 32-bit hash of a position. */
export function tagOf(position: Uint8Array): number {
  return ((position[9]! << 24) | (position[10]! << 16) | (position[11]! << 8) | position[12]!) >>> 0;
}
