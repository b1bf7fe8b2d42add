import { compareBytes, percentEncode } from "../core/codec/bytes.ts";
import type { Clock, Timers } from "../core/ports/runtime.ts";
import type { LocalBucketsQuery, PageQuery, PageRange, PageRead, PageRow } from "../core/ports/scan.ts";
import { endOfShard, MAX_PARTITIONS, partitionOf, toFraction } from "../core/ring/ring.ts";
import { withTimeout } from "../core/scheduling.ts";
import { decodeRecord } from "../core/version/codec.ts";
import { toClientName } from "../core/version/item-name.ts";
import { visibleLifetimes } from "../core/version/kind.ts";

/**
 * Estimates how much each bucket stores on this node. Positions are hashes, so a bucket's first rows are a random
 * sample, and how far they reach into the ring tells how many there are in all. The bucket index finds them without
 * reading other rows. Writes pay nothing for this, and a node that nobody asks does nothing.
 */

export interface BucketSize {
  /** Percent-encoded. Empty for the sum of the buckets that are not listed. */
  readonly bucket: string;
  /** These two count only what a get would return. */
  readonly keys: number;
  readonly items: number;
  /** The size of the records, with their names and metadata, including deleted and expired ones. */
  readonly bytes: number;
  /** False if every row was counted. */
  readonly sampled: boolean;
}

export interface NodeSizes {
  /** The fraction of the partitions that the node owns. */
  readonly share: number;
  /** Largest first. */
  readonly buckets: readonly BucketSize[];
}

export interface BucketSizesDeps {
  readonly store: {
    readPage(query: PageQuery): Promise<PageRead>;
    readBuckets(query: LocalBucketsQuery): Promise<PageRead>;
  };
  /** A database has no bucket index before its first row. */
  readonly isEmpty: () => boolean;
  /** Ascending. Undefined unless the node has the data of its partitions. */
  readonly owned: () =>
    { readonly partitions: readonly number[]; readonly partitionCount: number } | undefined;
  readonly clock: Pick<Clock, "monotonicMs">;
  readonly timers: Pick<Timers, "after">;
  /** Cluster time, in milliseconds since the Unix epoch. */
  readonly nowMs: () => number;
}

export const MAX_LISTED_BUCKETS = 1_000;
const MAX_MEASURED_BUCKETS = 100_000;
/** A bucket's sample ends at either limit. The standard error of 1,024 rows is 3 %. */
const SAMPLE = { rows: 1_024, bytes: 32 * 1024 * 1024 };
/** The items of a collection share one slice of the ring. A slice with this much is sampled on its own. */
const SLICE = { count: MAX_PARTITIONS, rows: 64, bytes: 4 * 1024 * 1024 };
const PAGE = { maxRows: 128, maxBytes: 1024 * 1024 };
/** Decoding a larger record would delay requests. It counts as live, which all but expired documents are. */
const MAX_DECODED_BYTES = 32 * 1024;
/** For how long a result stands in for the next one. It exceeds the usual intervals between scrapes. */
const MAX_OVERDUE_MS = 5 * 60_000;
const EMPTY = new Uint8Array(0);

type Amounts = Record<"keys" | "items" | "bytes", number>;

export class BucketSizes {
  readonly #deps: BucketSizesDeps;
  #last: { sizes: NodeSizes | undefined; endedMs: number; tookMs: number } | undefined;
  #running: Promise<NodeSizes | undefined> | undefined;

  constructor(deps: BucketSizesDeps) {
    this.#deps = deps;
  }

  /**
   * Measures again, unless that would take more than `timeShare` of the node's time. Resolves within `waitMs`, if
   * necessary to a recent result. Undefined if there is none, or if the node cannot read its data or list its buckets.
   */
  read({ timeShare, waitMs }: Record<"timeShare" | "waitMs", number>): Promise<NodeSizes | undefined> {
    const { clock, timers } = this.#deps;
    const { sizes, endedMs = -Infinity, tookMs = 0 } = this.#last ?? {};
    const startMs = clock.monotonicMs();
    const overdueMs = startMs - endedMs - tookMs / timeShare;
    if (overdueMs < 0) return Promise.resolve(sizes);
    this.#running ??= this.#measure().then((measured) => {
      this.#last = { sizes: measured, endedMs: clock.monotonicMs(), tookMs: clock.monotonicMs() - startMs };
      this.#running = undefined;
      return measured;
    });
    return withTimeout(this.#running, waitMs, timers, overdueMs < MAX_OVERDUE_MS ? sizes : undefined);
  }

  async #measure(): Promise<NodeSizes | undefined> {
    const { store, isEmpty, owned, nowMs } = this.#deps;
    const { partitions = [], partitionCount = 1 } = owned() ?? {};
    if (partitions.length === 0) return undefined;
    const ranges = toRanges(partitions, partitionCount);
    const sizes = new Map<string, BucketSize>();
    for (let after: Uint8Array | undefined = isEmpty() ? undefined : EMPTY; after !== undefined;) {
      const query = { partitions, partitionCount, after, nowMs: Math.floor(nowMs()), maxRows: PAGE.maxRows };
      const page = await store.readBuckets(query);
      if (page.kind === "failed" || sizes.size >= MAX_MEASURED_BUCKETS) return undefined;
      for (const { bucket } of page.rows) {
        const size = sizes.get(percentEncode(bucket)) ?? (await this.#sample(bucket, ranges));
        if (size === undefined) return undefined;
        sizes.set(size.bucket, size);
      }
      after = page.through;
    }
    return {
      share: partitions.length / partitionCount,
      buckets: largest(sizes.values(), MAX_LISTED_BUCKETS),
    };
  }

  async #sample(bucket: Uint8Array, owned: readonly PageRange[]): Promise<BucketSize | undefined> {
    const { store, nowMs } = this.#deps;
    const slices = new Map<number, Amounts & { rows: number }>();
    const read = { rows: 0, bytes: 0 };
    let [ranges, sampled] = [owned, false];
    while (ranges.length > 0 && read.rows < SAMPLE.rows && read.bytes < SAMPLE.bytes) {
      const page = await store.readPage({ ranges, bucket, prefix: EMPTY, withItems: true, ...PAGE });
      if (page.kind === "failed") return undefined;
      for (const row of page.rows) {
        const index = partitionOf(row.position, SLICE.count);
        const slice = slices.getOrInsert(index, { rows: 0, keys: 0, items: 0, bytes: 0 });
        for (const counts of [slice, read]) {
          counts.rows += 1;
          counts.bytes += row.record?.length ?? 0;
        }
        if (isLive(row, nowMs())) slice[toClientName(row).sort === undefined ? "keys" : "items"] += 1;
      }
      let through = page.through ?? ranges.at(-1)!.through;
      const index = partitionOf(through, SLICE.count);
      const slice = slices.get(index);
      if (page.through !== undefined && slice && (slice.rows >= SLICE.rows || slice.bytes >= SLICE.bytes)) {
        // `toFraction` rounds down to 32 bits.
        Object.assign(slice, scale(slice, 1 / ((toFraction(through) + 2 ** -32) * SLICE.count - index)));
        [through, sampled] = [endOfShard(index, SLICE.count), true];
      }
      ranges = rangesAfter(ranges, through);
    }
    const amounts = scale(sum(slices.values()), widthOf(owned) / (widthOf(owned) - widthOf(ranges)));
    return { bucket: percentEncode(bucket), ...amounts, sampled: sampled || ranges.length > 0 };
  }
}

/** Combines the reports of nodes into the sizes of one replica, whether or not all nodes have reported. */
export function combineSizes(reports: readonly NodeSizes[]): BucketSize[] {
  const replicas = reports.reduce((total, { share }) => total + share, 0);
  const byBucket = Map.groupBy(
    reports.flatMap(({ buckets }) => buckets),
    ({ bucket }) => bucket,
  );
  const combined = [...byBucket].map(([bucket, sizes]) => ({
    bucket,
    ...scale(sum(sizes), 1 / replicas),
    sampled: sizes.some(({ sampled }) => sampled),
  }));
  return largest(combined, MAX_LISTED_BUCKETS);
}

/** The `count` largest buckets in order, followed by the sum of the others if there are any. */
export function largest(sizes: Iterable<BucketSize>, count: number): BucketSize[] {
  const sorted = [...sizes].sort((a, b) => b.bytes - a.bytes || (a.bucket < b.bucket ? -1 : 1));
  const listed = new Set(sorted.filter(({ bucket }) => bucket !== "").slice(0, count));
  const others = sorted.filter((size) => !listed.has(size));
  return [...listed, ...(others.length === 0 ? [] : [{ bucket: "", ...sum(others), sampled: true }])];
}

function isLive({ record }: PageRow, nowMs: number): boolean {
  if (record === undefined || record.length > MAX_DECODED_BYTES) return true;
  return visibleLifetimes(decodeRecord(record), nowMs).length > 0;
}

function sum(parts: Iterable<Amounts>): Amounts {
  const total = { keys: 0, items: 0, bytes: 0 };
  for (const { keys, items, bytes } of parts) {
    total.keys += keys;
    total.items += items;
    total.bytes += bytes;
  }
  return total;
}

function scale({ keys, items, bytes }: Amounts, factor: number): Amounts {
  return {
    keys: Math.round(factor * keys),
    items: Math.round(factor * items),
    bytes: Math.round(factor * bytes),
  };
}

/** Adjacent partitions share a range. */
function toRanges(partitions: readonly number[], count: number): PageRange[] {
  const ranges: PageRange[] = [];
  for (const [i, partition] of partitions.entries()) {
    const after =
      partitions[i - 1] === partition - 1 ? ranges.pop()!.after : endOfShard(partition - 1, count);
    ranges.push({ after, through: endOfShard(partition, count), content: "records" });
  }
  return ranges;
}

function rangesAfter(ranges: readonly PageRange[], position: Uint8Array): PageRange[] {
  return ranges
    .filter(({ through }) => compareBytes(through, position) > 0)
    .map((range) => (compareBytes(range.after, position) < 0 ? { ...range, after: position } : range));
}

function widthOf(ranges: readonly PageRange[]): number {
  return ranges.reduce((width, { after, through }) => width + toFraction(through) - toFraction(after), 0);
}
