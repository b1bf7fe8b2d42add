import { compareBytes, MalformedBytes, toLatin1, tryDecode } from "../../codec/bytes.ts";
import type { Database, StoredRow } from "../../ports/database.ts";
import { readError } from "../../ports/replica-store.ts";
import type { Clock, Digester } from "../../ports/runtime.ts";
import {
  type BucketsQuery,
  type LocalBucketsQuery,
  matchesQuery,
  type PageContent,
  type PageQuery,
  type PageRange,
  type PageRead,
  type PageRow,
} from "../../ports/scan.ts";
import { endOfShard, partitionOf } from "../../ring/ring.ts";
import { ROWS_PER_CHUNK, stepTimer } from "../../scheduling.ts";
import { decodeRecord, encodeRecord } from "../../version/codec.ts";
import { successorOf, toClientName } from "../../version/item-name.ts";
import { visibleLifetimes } from "../../version/kind.ts";
import type { KeyRecord } from "../../version/record.ts";
import { BucketIndexReader, type Chunk, everyRowOf, indexKeyOf, NAMELESS } from "../bucket-index.ts";
import {
  checkRow,
  decodeFully,
  decodeRecordKey,
  isHintMarker,
  isLossMarker,
  isPartial,
  matchingDigest,
  resolveHint,
  verifiedDigest,
} from "../rows.ts";

/** An owner's part of a scan, and of a listing of the buckets. */

export interface Tables {
  readonly data: Database;
  readonly hints: Database;
}

interface PageDeps {
  readonly hash: Digester;
  readonly clock: Pick<Clock, "monotonicMs">;
}

const MAX_ROWS_READ = 10_000;
const MAX_BYTES = 1024 * 1024;
const POSITIONS_PER_READ = 256;
const EMPTY = new Uint8Array(0);
export const NO_DIGEST = new Uint8Array(16);

/**
 * Reads part of a scan in position order, merging in hints as a get does. The time is bounded as well as the
 * size, because gets may be waiting for this thread. It always passes at least one position, so every scan makes
 * progress.
 */
export function readLocalPage(query: PageQuery, tables: Tables, { hash, clock }: PageDeps): PageRead {
  const isOver = stepTimer(clock);
  const index = new BucketIndexReader(tables.data.bucketIndex);
  const maxBytes = Math.min(MAX_BYTES, query.maxBytes);
  const rows: PageRow[] = [];
  const corrupt: Uint8Array[] = [];
  const lost: Uint8Array[] = [];
  let rowsRead = 0;
  let bytes = 0;
  let through: Uint8Array | undefined;
  for (const range of query.ranges) {
    const deps = { hints: tables.hints, hash, content: range.content };
    for (let { after } = range; compareBytes(after, range.through) < 0;) {
      const limit = Math.max(1, Math.min(POSITIONS_PER_READ, query.maxRows + 1 - rows.length));
      const chunk = listCandidates(query, { ...range, after }, { ...tables, index, limit });
      let prefetched: (StoredRow | undefined)[] = [];
      for (const [i, entry] of chunk.entries.entries()) {
        const isFull = rows.length >= query.maxRows || bytes >= maxBytes;
        if (rowsRead > 0 && (isFull || rowsRead >= MAX_ROWS_READ || isOver()))
          return { kind: "read", rows, through, corrupt, lost };
        rowsRead += 1;
        through = entry.position;
        if (i % ROWS_PER_CHUNK === 0)
          prefetched = tables.data.readSmall(
            chunk.entries.slice(i, i + ROWS_PER_CHUNK).map(({ position }) => position),
          );
        const stored = prefetched[i % ROWS_PER_CHUNK] ?? tables.data.read(entry.position);
        const row = readPageRow(entry, stored, query, deps);
        if (row === "corrupt") corrupt.push(entry.position);
        else if (row === "lost") lost.push(entry.position);
        else if (row !== undefined) {
          rows.push(row);
          bytes += row.bucket.length + row.key.length + (row.record?.length ?? 0);
        }
      }
      through = after = chunk.through;
      // A prefix can pass over many entries of the index without reading a row.
      if (compareBytes(after, query.ranges.at(-1)!.through) < 0 && isOver())
        return { kind: "read", rows, through, corrupt, lost };
    }
  }
  return { kind: "read", rows, through: undefined, corrupt, lost };
}

interface ScanPosition {
  readonly position: Uint8Array;
  readonly isInHints: boolean;
}

/**
 * Returns the first positions of the range that may match the query, from both databases and in order. Where the bucket
 * index cannot tell, those are the positions of all rows.
 */
function listCandidates(
  { bucket, prefix, withItems }: PageQuery,
  range: PageRange,
  { data, hints, index, limit }: Tables & { readonly index: BucketIndexReader; readonly limit: number },
): { entries: ScanPosition[]; through: Uint8Array } {
  const before = successorOf(range.through);
  const toChunk = (positions: Uint8Array[]): Chunk => ({
    positions,
    through: positions.length < POSITIONS_PER_READ ? range.through : positions.at(-1)!,
  });
  const filters =
    bucket === undefined || !index.isComplete ? [] : [{ bucket, prefix, withItems }, everyRowOf(NAMELESS)];
  const indexed = filters.flatMap((filter) => index.list(filter, range, limit) ?? []);
  const isIndexed = filters.length > 0 && indexed.length === filters.length;
  const own = isIndexed ? indexed : [toChunk(data.positions(range.after, before, POSITIONS_PER_READ))];
  // Hint markers have no record, and there can be one for every key while an owner is down.
  const listHints = isIndexed ? "hintsWithRecords" : "positions";
  const hinted = toChunk(hints[listHints](range.after, before, POSITIONS_PER_READ));
  const chunks = [hinted, ...own];
  const through = chunks.map((chunk) => chunk.through).sort(compareBytes)[0]!;
  // The sort is stable, so of two equal positions, that of the hint comes first and stays.
  const entries = chunks
    .flatMap((chunk) => chunk.positions.map((position) => ({ position, isInHints: chunk === hinted })))
    .sort((a, b) => compareBytes(a.position, b.position))
    .filter(({ position }, i, all) => i === 0 || compareBytes(all[i - 1]!.position, position) < 0);
  return { entries: entries.filter(({ position }) => compareBytes(position, through) <= 0), through };
}

/** Returns undefined if there is no record or it does not match the query. */
function readPageRow(
  { position, isInHints }: ScanPosition,
  stored: StoredRow | undefined,
  query: PageQuery,
  {
    hints,
    hash,
    content,
  }: Pick<Tables, "hints"> & { readonly hash: Digester; readonly content: PageContent },
): PageRow | "corrupt" | "lost" | undefined {
  const isLost = stored !== undefined && isLossMarker(stored);
  const own = isLost ? undefined : stored;
  // Checked before the filter, because the damage may be in the bucket or key.
  if (own !== undefined && matchingDigest(own, hash) === undefined) return "corrupt";
  const hint = isInHints ? hints.read(position) : undefined;
  try {
    const pending = hint === undefined || isHintMarker(hint) ? undefined : resolveHint(hint, own, hash);
    // A corrupt hint does not affect this node's own replica.
    const copy = pending?.state === "record" ? pending : own;
    if (copy === undefined && isLost) return "lost";
    if (copy === undefined) return pending === undefined ? undefined : "corrupt";
    const { bucket, key } = decodeRecordKey(copy.record);
    if (!matchesQuery({ bucket, key }, query)) return undefined;
    // Throws if the record is undecodable. This follows the filter, so that rows that do not match are never decoded.
    const decoded = own && decodeFully(own.record);
    // A partial row is listed without its record, which makes the coordinator read the key with a get.
    if (own !== undefined && isPartial(own))
      return { position, digest: NO_DIGEST, bucket, key, record: undefined };
    const record = projectRecord(copy.record, content, copy === own ? decoded : undefined);
    return { position, digest: copy.digest, bucket, key, record };
  } catch (error) {
    if (error instanceof MalformedBytes) return "corrupt";
    throw error;
  }
}

export function projectRecord(
  bytes: Uint8Array,
  content: PageContent,
  decoded?: KeyRecord,
): Uint8Array | undefined {
  if (content === "digests") return undefined;
  if (content === "records") return bytes;
  const record = decoded ?? decodeRecord(bytes);
  if (record.document !== undefined) return bytes;
  return encodeRecord({
    ...record,
    siblings: record.siblings.map((sibling) => ({ ...sibling, value: EMPTY })),
  });
}

const bucketsUnknown = readError("the bucket index is incomplete, or a row has no readable name");
const hintsUnknown = readError("the hints are too many to search for buckets, or one has no readable name");

/**
 * Returns a row without a key for each bucket that may have a value on this node. The coordinator sorts the rows, and
 * drops repeats and those beyond its page. Fails if it cannot tell the bucket of every row. It is bounded like
 * `readLocalPage`, and its `through` is an index key.
 */
export function readLocalBuckets(
  query: LocalBucketsQuery,
  { data, hints }: Tables,
  deps: PageDeps,
): PageRead {
  // The hints are read first, because handoff may be moving one of them to data.db.
  const hinted = findHintedBuckets(query, hints, deps);
  if (hinted === undefined) return hintsUnknown;
  const page = readIndexedBuckets(query, data, deps);
  return page.kind === "failed" ? page : { ...page, rows: [...page.rows, ...hinted] };
}

/**
 * Searches the hints of the partitions that this node owns, which are those that a listing of keys merges. Hints have no
 * bucket index, so this returns undefined if one step is not enough, or if a name is unreadable.
 */
function findHintedBuckets(
  query: LocalBucketsQuery,
  hints: Database,
  { hash, clock }: PageDeps,
): PageRow[] | undefined {
  const isOver = stepTimer(clock);
  const owned = new Set(query.partitions);
  const found = new Map<string, PageRow>();
  for (let after = endOfShard(-1, 1); ;) {
    const positions = hints.hintsWithRecords(after, successorOf(endOfShard(0, 1)), ROWS_PER_CHUNK);
    if (positions.length === 0) break;
    for (const position of positions) {
      if (isOver()) return undefined;
      const partition = partitionOf(position, query.partitionCount);
      after = owned.has(partition) ? position : endOfShard(partition, query.partitionCount);
      const hint = owned.has(partition) ? hints.read(position) : undefined;
      if (hint === undefined || isHintMarker(hint) || !mayHaveValue(hint, query, hash)) continue;
      const name = verifiedDigest(hint, hash) && tryDecode(() => toClientName(decodeRecordKey(hint.record)));
      if (name === undefined) return undefined;
      // The copy lets go of the record, which can be large.
      const bucket = Uint8Array.from(name.bucket);
      if (compareBytes(indexKeyOf(bucket), query.after) > 0)
        found.set(toLatin1(indexKeyOf(bucket)), {
          position,
          digest: NO_DIGEST,
          bucket,
          key: EMPTY,
          record: undefined,
        });
    }
  }
  // One extra row shows the coordinator that more follow.
  return [...found.keys()]
    .sort()
    .slice(0, query.maxRows + 1)
    .map((indexKey) => found.get(indexKey)!);
}

function readIndexedBuckets(query: BucketsQuery, data: Database, { hash, clock }: PageDeps): PageRead {
  const isOver = stepTimer(clock);
  const index = new BucketIndexReader(data.bucketIndex);
  if (!index.isComplete || hasNamelessRows(index, data, hash)) return bucketsUnknown;
  const rows: PageRow[] = [];
  for (let through = query.after; ;) {
    const chunk = index.next(through);
    if (chunk === undefined) return bucketsUnknown;
    if (chunk === "end") return { kind: "read", rows, through: undefined, corrupt: [], lost: [] };
    const { bucket, positions } = chunk;
    const position = positions.find(
      (each) => bucket.length > 0 && mayHaveValue(data.read(each), query, hash),
    );
    if (position !== undefined)
      rows.push({ position, digest: NO_DIGEST, bucket, key: EMPTY, record: undefined });
    through = position === undefined ? chunk.through : indexKeyOf(bucket);
    if (rows.length >= query.maxRows || isOver())
      return { kind: "read", rows, through, corrupt: [], lost: [] };
  }
}

function hasNamelessRows(index: BucketIndexReader, data: Database, hash: Digester): boolean {
  const everywhere = { after: endOfShard(-1, 1), through: endOfShard(0, 1) };
  const chunk = index.list(everyRowOf(NAMELESS), everywhere, POSITIONS_PER_READ);
  if (chunk?.through !== everywhere.through) return true;
  return chunk.positions.some((position) => {
    const row = data.read(position);
    return row !== undefined && verifiedDigest(row, hash) === undefined;
  });
}

/** A row that is not valid counts, so that a listing of its bucket can repair or report it. */
function mayHaveValue(row: StoredRow | undefined, { nowMs }: BucketsQuery, hash: Digester): boolean {
  const checked = checkRow(row, hash);
  return checked.state === "valid" ? visibleLifetimes(checked.record, nowMs).length > 0 : row !== undefined;
}
