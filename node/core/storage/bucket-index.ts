import { ByteReader, ByteWriter, compareBytes, tryDecode } from "../codec/bytes.ts";
import { BLOCK_BYTES, type BlockTable, type Database, type StoredRow } from "../ports/database.ts";
import type { Digester } from "../ports/runtime.ts";
import type { PageQuery, PageRange } from "../ports/scan.ts";
import { endOfShard, MAX_BUCKET_BYTES } from "../ring/ring.ts";
import type { StepTimer } from "../scheduling.ts";
import { successorOf, toClientName } from "../version/item-name.ts";
import { decodeRecordKey, matchingDigest } from "./rows.ts";

/**
 * The bucket index lists the rows of data.db by bucket and position, with their keys, so that a listing reads no other
 * records than those it returns (docs/contributing/decisions/0040-bucket-index.md).
 *
 *   index key = len(bucket) · bucket · position
 *   block = len(after) · after · entries, stored under the index key `through`
 *   entry = position · u16 (2 × len(key) + 1 for an item) · key
 *
 * A block has all entries with after < index key <= through, and they belong to the bucket in `through`. The blocks tile
 * the index keys without a gap, so a lookup notices a block that is missing or fails its checksum.
 *
 * Invariant: while the header says that the index is complete, each row has its entry or lies in such a gap. A writer
 * that meets a gap removes the header, and the scrub builds the index anew. An entry may outlive a corrupt row.
 */

/** The bucket of the rows whose name is unreadable or in doubt. No client can use it, and every listing includes it. */
export const NAMELESS = new Uint8Array(0);

const EMPTY = new Uint8Array(0);
/** The key of the header. Its value is the position that a build has reached, or empty once the index is complete. */
const HEADER = EMPTY;
/** The key of the last block, which has no entries. */
const END = Uint8Array.of(0xff, 0xff);
const LAST_POSITION = endOfShard(0, 1);
const [POSITION_BYTES, KEY_OFFSET, MAX_KEY_BYTES] = [16, 18, 0x7fff];
const MAX_BLOCKS_PER_CHUNK = 64;
const ROWS_PER_BUILD_STEP = 2_048;

interface Block {
  readonly after: Uint8Array;
  readonly through: Uint8Array;
  readonly entries: Uint8Array;
}

interface Entry {
  readonly indexKey: Uint8Array;
  readonly key: Uint8Array;
  readonly isItem: boolean;
}

/** All positions that a source has in a range up to `through`, ascending. */
export interface Chunk {
  readonly positions: readonly Uint8Array[];
  readonly through: Uint8Array;
}

export type Filter = Pick<PageQuery, "prefix" | "withItems"> & { readonly bucket: Uint8Array };
type NamedRow = Pick<StoredRow, "position" | "record">;

export function everyRowOf(bucket: Uint8Array): Filter {
  return { bucket, prefix: EMPTY, withItems: true };
}

/** Without a position, returns the last index key of the bucket. */
export function indexKeyOf(bucket: Uint8Array, position: Uint8Array = LAST_POSITION): Uint8Array {
  return new ByteWriter(2 + bucket.length + POSITION_BYTES).bytes(bucket).raw(position).finish();
}

/** Reads the index. What it returns is all there is only if `isComplete`. Methods throw DatabaseError. */
export class BucketIndexReader {
  readonly isComplete: boolean;
  readonly #table: BlockTable;

  constructor(table: BlockTable) {
    this.#table = table;
    this.isComplete = readHeader(table)?.length === 0;
  }

  /**
   * Returns the first rows of the range that match, or undefined at a gap. The chunk ends with the block in which it
   * reaches `limit` rows, or after a bounded number of blocks.
   */
  list(filter: Filter, range: Omit<PageRange, "content">, limit: number): Chunk | undefined {
    const last = indexKeyOf(filter.bucket, range.through);
    const positions: Uint8Array[] = [];
    for (let cursor = indexKeyOf(filter.bucket, range.after), blocks = 1; ; blocks++) {
      const block = findBlock(this.#table, successorOf(cursor));
      if (block === undefined) return undefined;
      const { entries } = block;
      const start = blocks === 1 ? offsetAfter(entries, range.after) : 0;
      const isLast = compareBytes(block.through, last) >= 0;
      const end = !isSameBucket(block.through, last)
        ? 0
        : isLast
          ? offsetAfter(entries, range.through)
          : entries.length;
      for (let at = start; at < end; at = endOfEntry(entries, at))
        if (matches(entries, at, filter)) positions.push(positionAt(entries, at));
      if (isLast) return { positions, through: range.through };
      cursor = block.through;
      if (positions.length >= limit || blocks === MAX_BLOCKS_PER_CHUNK)
        return { positions, through: positionIn(cursor) };
    }
  }

  /** Returns the rows of one bucket that follow an index key, up to the index key `through`. Undefined at a gap. */
  next(cursor: Uint8Array): (Chunk & { readonly bucket: Uint8Array }) | "end" | undefined {
    const block = findBlock(this.#table, successorOf(cursor));
    if (block === undefined) return undefined;
    const { entries, through } = block;
    if (compareBytes(through, END) === 0) return "end";
    const positions: Uint8Array[] = [];
    for (let at = 0; at < entries.length; at = endOfEntry(entries, at))
      positions.push(positionAt(entries, at));
    return { bucket: new ByteReader(through).bytes(MAX_BUCKET_BYTES), positions, through };
  }

  /** Whether the index is complete and has the exact entry of this row. */
  has(row: NamedRow): boolean {
    const entry = entryOf(row);
    const block = this.isComplete ? findBlock(this.#table, entry.indexKey) : undefined;
    if (block === undefined || !isSameBucket(block.through, entry.indexKey)) return false;
    const { start, end } = locate(block.entries, row.position);
    return compareBytes(block.entries.subarray(start, end), encodeEntry(entry)) === 0;
  }
}

/** Changes the index in the transactions of its rows. It has no state of its own. Methods throw DatabaseError. */
export class BucketIndexWriter {
  readonly #data: Database;
  readonly #table: BlockTable;

  constructor(data: Database) {
    this.#data = data;
    this.#table = data.bucketIndex;
  }

  /**
   * Call this before a row is added, replaced or deleted. An overwrite costs no access to the table.
   * @param isRepair whether `before` may have been corrupt when the index was built
   */
  change(before: NamedRow | undefined, after: NamedRow | undefined, isRepair: boolean): void {
    if (isRepair && before !== undefined) this.#remove(indexKeyOf(NAMELESS, before.position));
    else if (before !== undefined && after !== undefined && hasSameName(before.record, after.record)) return;
    if (before !== undefined) this.#remove(entryOf(before).indexKey);
    if (after === undefined || this.#add(entryOf(after))) return;
    // A new database gets its index with its first row.
    if (this.#data.scan(undefined, 1).length > 0) return;
    this.#restart(EMPTY);
    this.#add(entryOf(after));
  }

  /** Makes readers ignore the index until it has been built anew. */
  invalidate(): void {
    this.#table.remove(HEADER);
  }

  /**
   * Runs one step of a build, and returns whether the index is complete. It starts over unless a build is under way. The
   * rows are taken in position order, so that a step writes only the last blocks of each bucket.
   */
  build(hash: Digester, isOver: StepTimer): boolean {
    let cursor = readHeader(this.#table);
    if (cursor === undefined || cursor.length === 0) this.#restart((cursor = endOfShard(-1, 1)));
    const positions = this.#data.positions(cursor, successorOf(LAST_POSITION), ROWS_PER_BUILD_STEP);
    for (const position of positions) {
      const row = this.#data.read(position);
      if (row !== undefined) {
        // The damage may be in the name, so a corrupt row is listed as nameless too.
        const isInDoubt = matchingDigest(row, hash) === undefined;
        if (!this.#add(entryOf(row)) || (isInDoubt && !this.#add(namelessEntry(position)))) return false;
      }
      cursor = position;
      if (isOver()) break;
    }
    const isComplete = positions.length === 0;
    this.#table.write(HEADER, isComplete ? EMPTY : cursor);
    return isComplete;
  }

  #restart(header: Uint8Array): void {
    this.#table.clear();
    this.#table.write(HEADER, header);
    this.#write({ after: HEADER, through: END, entries: EMPTY });
  }

  /** Returns false at a gap. */
  #add(entry: Entry): boolean {
    const block = this.#find(entry.indexKey);
    if (block === undefined) return false;
    const added = encodeEntry(entry);
    if (isSameBucket(block.through, entry.indexKey)) {
      const { start, end } = locate(block.entries, positionIn(entry.indexKey));
      const entries = concat(block.entries.subarray(0, start), added, block.entries.subarray(end));
      this.#writeSplit({ ...block, entries }, start + added.length === entries.length ? start : undefined);
      return true;
    }
    // The entry is the last of its bucket, so a new block takes over the rest of that bucket.
    const through = concat(bucketPartOf(entry.indexKey), LAST_POSITION);
    this.#write({ after: block.after, through, entries: added });
    this.#write({ ...block, after: through });
    return true;
  }

  #remove(indexKey: Uint8Array): void {
    const block = this.#find(indexKey);
    if (block === undefined || !isSameBucket(block.through, indexKey)) return;
    const { start, end } = locate(block.entries, positionIn(indexKey));
    if (start === end) return;
    const entries = concat(block.entries.subarray(0, start), block.entries.subarray(end));
    const next = entries.length < BLOCK_BYTES / 4 ? this.#find(successorOf(block.through)) : undefined;
    if (next === undefined || (entries.length > 0 && !isSameBucket(block.through, next.through)))
      return this.#write({ ...block, entries });
    this.#table.remove(block.through);
    this.#writeSplit({ after: block.after, through: next.through, entries: concat(entries, next.entries) });
  }

  #find(indexKey: Uint8Array): Block | undefined {
    const block = findBlock(this.#table, indexKey);
    if (block === undefined) this.invalidate();
    return block;
  }

  /** @param cut where to split a block that is too large. A build appends, and would leave halves that never fill. */
  #writeSplit(block: Block, cut?: number): void {
    const { after, through, entries } = block;
    const fits = 2 + after.length + through.length + entries.length <= BLOCK_BYTES;
    if (fits || endOfEntry(entries, 0) >= entries.length) return this.#write(block);
    let [last, at] = [0, endOfEntry(entries, 0)];
    while (endOfEntry(entries, at) <= (cut ?? entries.length / 2)) [last, at] = [at, endOfEntry(entries, at)];
    const middle = concat(bucketPartOf(through), positionAt(entries, last));
    this.#writeSplit({ after, through: middle, entries: entries.subarray(0, at) });
    this.#writeSplit({ after: middle, through, entries: entries.subarray(at) });
  }

  #write({ after, through, entries }: Block): void {
    this.#table.write(
      through,
      new ByteWriter(2 + after.length + entries.length).bytes(after).raw(entries).finish(),
    );
  }
}

function readHeader(table: BlockTable): Uint8Array | undefined {
  const row = table.atOrAfter(HEADER);
  return row?.key.length === 0 ? row.value : undefined;
}

/** Returns the block that covers the index key, or undefined at a gap. */
function findBlock(table: BlockTable, indexKey: Uint8Array): Block | undefined {
  const row = table.atOrAfter(indexKey);
  if (row === undefined) return undefined;
  const reader = new ByteReader(row.value);
  const after = tryDecode(() => reader.bytes(reader.remaining));
  if (after === undefined || compareBytes(after, indexKey) >= 0) return undefined;
  // A damaged B-tree can return any row.
  if (compareBytes(indexKey, row.key) > 0) return undefined;
  return { after, through: row.key, entries: reader.raw(reader.remaining) };
}

/** An item is listed under the bucket and the key of its collection. */
function entryOf({ position, record }: NamedRow): Entry {
  const name = tryDecode(() => toClientName(decodeRecordKey(record)));
  if (name === undefined || name.bucket.length > MAX_BUCKET_BYTES || name.key.length > MAX_KEY_BYTES)
    return namelessEntry(position);
  return { indexKey: indexKeyOf(name.bucket, position), key: name.key, isItem: name.sort !== undefined };
}

function namelessEntry(position: Uint8Array): Entry {
  return { indexKey: indexKeyOf(NAMELESS, position), key: EMPTY, isItem: false };
}

/** Compares the records up to the end of their keys. */
function hasSameName(before: Uint8Array, after: Uint8Array): boolean {
  const key = tryDecode(() => decodeRecordKey(after).key);
  if (key === undefined) return false;
  const end = key.byteOffset - after.byteOffset + key.length;
  for (let i = 0; i < end; i++) if (before[i] !== after[i]) return false;
  return true;
}

function encodeEntry({ indexKey, key, isItem }: Entry): Uint8Array {
  const tag = 2 * key.length + Number(isItem);
  return new ByteWriter(KEY_OFFSET + key.length)
    .raw(positionIn(indexKey))
    .u8(tag >> 8)
    .u8(tag)
    .raw(key)
    .finish();
}

/** The functions below read the entry at offset `at` in place, because a prefix is compared with every entry of a bucket. */
function endOfEntry(entries: Uint8Array, at: number): number {
  return at + KEY_OFFSET + ((entries[at + POSITION_BYTES]! << 7) | (entries[at + POSITION_BYTES + 1]! >> 1));
}

function matches(entries: Uint8Array, at: number, { prefix, withItems }: Filter): boolean {
  if (!withItems && (entries[at + POSITION_BYTES + 1]! & 1) === 1) return false;
  return (
    at + KEY_OFFSET + prefix.length <= endOfEntry(entries, at) &&
    compareAt(entries, at + KEY_OFFSET, prefix) === 0
  );
}

function positionAt(entries: Uint8Array, at: number): Uint8Array {
  return entries.subarray(at, at + POSITION_BYTES);
}

function compareAt(entries: Uint8Array, at: number, bytes: Uint8Array): number {
  for (let i = 0; i < bytes.length; i++)
    if (entries[at + i] !== bytes[i]) return entries[at + i]! - bytes[i]!;
  return 0;
}

/** The offsets of the entry with this position. If there is none, both are the offset at which it belongs. */
function locate(entries: Uint8Array, position: Uint8Array): { start: number; end: number } {
  let start = 0;
  while (start < entries.length && compareAt(entries, start, position) < 0)
    start = endOfEntry(entries, start);
  const isFound = start < entries.length && compareAt(entries, start, position) === 0;
  return { start, end: isFound ? endOfEntry(entries, start) : start };
}

function offsetAfter(entries: Uint8Array, position: Uint8Array): number {
  return locate(entries, position).end;
}

function positionIn(indexKey: Uint8Array): Uint8Array {
  return indexKey.subarray(-POSITION_BYTES);
}

function bucketPartOf(indexKey: Uint8Array): Uint8Array {
  return indexKey.subarray(0, -POSITION_BYTES);
}

function isSameBucket(a: Uint8Array, b: Uint8Array): boolean {
  return compareBytes(bucketPartOf(a), bucketPartOf(b)) === 0;
}

function concat(...parts: readonly Uint8Array[]): Uint8Array {
  const writer = new ByteWriter(parts.reduce((sum, { length }) => sum + length, 0));
  for (const part of parts) writer.raw(part);
  return writer.finish();
}
