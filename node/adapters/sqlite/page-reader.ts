import { closeSync, existsSync, openSync, readSync, statSync } from "node:fs";
import { PAGE_BYTES, walPath } from "./data-dir.ts";
import { readFailure } from "./file-check.ts";

/** A row of a table or an entry of an index. It is not verified, so it can be anything if its page is damaged. */
export interface Cell {
  /** Undefined in an index. */
  readonly rowId: number | undefined;
  /** Blobs, text, and integers of up to 6 bytes. Any other value is null. */
  readonly columns: readonly (Buffer | string | number | null)[];
}

/** The readable part of a B-tree page. */
export interface TreePage {
  readonly number: number;
  readonly cells: Cell[];
  readonly children: number[];
  /** Whether the page may have had other cells or children. */
  isDamaged: boolean;
}

const [INDEX_INTERIOR, TABLE_INTERIOR, INDEX_LEAF, TABLE_LEAF] = [2, 5, 10, 13];
const [FILE_HEADER_BYTES, FREELIST_OFFSET] = [100, 32];
export const [WAL_HEADER_BYTES, FRAME_HEADER_BYTES] = [32, 24];
/** How much of a cell's payload stays on its page. */
const MIN_LOCAL_BYTES = Math.floor(((PAGE_BYTES - 12) * 32) / 255) - 23;
const MAX_LOCAL_BYTES = PAGE_BYTES - 35;
/** More pages than this with read errors are an outage of the volume rather than bad sectors. */
const [MAX_BAD_PAGES, MAX_BAD_SHARE] = [8, 0.01];

/**
 * Reads a database as of its last commit without SQLite, which stops at the first damaged page, and does not open
 * a file that is truncated or has lost its schema. See https://sqlite.org/fileformat.html. The process must have no
 * connection to the file.
 *
 * A page that is missing or on a bad sector reads as zeros. Methods throw if so many reads fail that the volume is
 * probably down.
 */
export class PageReader {
  /** Pages are numbered from 1. */
  readonly pageCount: number;
  readonly #path: string;
  readonly #file: number;
  readonly #wal: number | undefined;
  readonly #walOffsets = new Map<number, number>();
  readonly #badPages = new Set<number>();

  constructor(path: string) {
    this.#path = path;
    this.pageCount = Math.ceil(statSync(path).size / PAGE_BYTES);
    for (const { offsets, pageCount } of readCommits(walPath(path))) {
      for (const [page, offset] of offsets) this.#walOffsets.set(page, offset);
      this.pageCount = pageCount;
    }
    this.#file = openSync(path, "r");
    this.#wal = this.#walOffsets.size > 0 ? openSync(walPath(path), "r") : undefined;
  }

  /** Yields the pages of a B-tree, parents first. It needs one byte of memory for each page of the file. */
  *walk(root: number): Generator<TreePage, void, undefined> {
    const seen = new Uint8Array(this.pageCount + 1);
    for (const pending = [root]; pending.length > 0;) {
      const number = pending.pop()!;
      const page =
        seen[number] === 0 ? this.parse(number) : { number, cells: [], children: [], isDamaged: true };
      seen[number] = 1;
      // Only a root can be empty.
      page.isDamaged ||= number !== root && page.cells.length + page.children.length === 0;
      pending.push(...page.children.toReversed());
      yield page;
    }
  }

  /** Yields the pages of the freelist, as far as that is readable. */
  *freePages(): Generator<number, void, undefined> {
    const trunks = new Set([0]);
    for (let trunk = this.#read(1).readUInt32BE(FREELIST_OFFSET); !trunks.has(trunk);) {
      trunks.add(trunk);
      const page = this.#read(trunk);
      const end = 8 + 4 * page.readUInt32BE(4);
      if (end > PAGE_BYTES) return;
      for (let at = 8; at < end; at += 4) yield page.readUInt32BE(at);
      trunk = page.readUInt32BE(0);
    }
  }

  /** A page that is not part of any B-tree counts as damaged. */
  parse(number: number): TreePage {
    const bytes = this.#read(number);
    const header = number === 1 ? FILE_HEADER_BYTES : 0;
    const type = bytes[header]!;
    const isInterior = type === INDEX_INTERIOR || type === TABLE_INTERIOR;
    const isDamaged = !isInterior && type !== INDEX_LEAF && type !== TABLE_LEAF;
    const page: TreePage = { number, cells: [], children: [], isDamaged };
    if (isDamaged) return page;
    const pointers = header + (isInterior ? 12 : 8);
    const end = Math.min(PAGE_BYTES, pointers + 2 * bytes.readUInt16BE(header + 3));
    for (let pointer = pointers; pointer < end; pointer += 2) {
      try {
        const cell = new Cursor(bytes, bytes.readUInt16BE(pointer));
        if (cell.offset <= pointer) throw new RangeError("the cell is in the page header");
        if (isInterior) page.children.push(cell.take(4).readUInt32BE());
        if (type === TABLE_INTERIOR) continue;
        const size = cell.varint();
        const rowId = type === TABLE_LEAF ? cell.varint() : undefined;
        // Index entries are read without overflow pages. Those of the position index have none, and the other indexes
        // are not needed.
        const payload = type === TABLE_LEAF ? this.#readPayload(cell, size) : cell.take(size);
        page.cells.push({ rowId, columns: parseColumns(payload) });
      } catch (error) {
        if (!(error instanceof RangeError)) throw error;
        page.isDamaged = true;
      }
    }
    if (isInterior) page.children.push(bytes.readUInt32BE(header + 8));
    return page;
  }

  /** Throws if a page whose read failed is readable now, because the salvage would then lose intact rows. */
  confirmBadPages(): void {
    const pages = [...this.#badPages];
    this.#badPages.clear();
    for (const page of pages) this.#read(page);
    if (this.#badPages.size < pages.length) throw readFailure(this.#path);
  }

  close(): void {
    closeSync(this.#file);
    if (this.#wal !== undefined) closeSync(this.#wal);
  }

  /** The result is too short if the chain of overflow pages is broken. */
  #readPayload(cell: Cursor, size: number): Buffer {
    if (size <= MAX_LOCAL_BYTES) return cell.take(size);
    const fitting = MIN_LOCAL_BYTES + ((size - MIN_LOCAL_BYTES) % (PAGE_BYTES - 4));
    const parts = [cell.take(fitting <= MAX_LOCAL_BYTES ? fitting : MIN_LOCAL_BYTES)];
    const seen = new Set([0]);
    let next = cell.take(4).readUInt32BE();
    for (let left = size - parts[0]!.length; left > 0 && !seen.has(next); left -= PAGE_BYTES - 4) {
      seen.add(next);
      const page = this.#read(next);
      parts.push(page.subarray(4, 4 + left));
      next = page.readUInt32BE(0);
    }
    return Buffer.concat(parts);
  }

  #read(number: number): Buffer {
    const page = Buffer.alloc(PAGE_BYTES);
    if (number < 1 || number > this.pageCount || this.#badPages.has(number)) return page;
    const inWal = this.#walOffsets.get(number);
    try {
      readSync(inWal === undefined ? this.#file : this.#wal!, page, {
        position: inWal ?? (number - 1) * PAGE_BYTES,
      });
    } catch (error) {
      this.#badPages.add(number);
      if (this.#badPages.size > Math.max(MAX_BAD_PAGES, MAX_BAD_SHARE * this.pageCount))
        throw readFailure(`${this.#path}: ${(error as Error).message}`);
    }
    return page;
  }
}

/**
 * Yields the transactions of a WAL: where their pages are, and the size of the database afterwards. Each checksum
 * covers all that precedes it, so the frames that remain from an earlier use of the file do not match.
 */
function* readCommits(path: string): Generator<{ offsets: Map<number, number>; pageCount: number }> {
  if (!existsSync(path)) return;
  const file = openSync(path, "r");
  try {
    const frame = Buffer.alloc(FRAME_HEADER_BYTES + PAGE_BYTES);
    readSync(file, frame, { position: 0, length: WAL_HEADER_BYTES });
    const readWord = frame[3]! % 2 === 1 ? "readUInt32BE" : "readUInt32LE";
    let [first, second] = [frame.readUInt32BE(24), frame.readUInt32BE(28)];
    let offsets = new Map<number, number>();
    for (
      let position = WAL_HEADER_BYTES;
      readSync(file, frame, { position }) === frame.length;
      position += frame.length
    ) {
      // The checksum omits the frame header after its first 8 bytes.
      for (let at = 0; at < frame.length; at += at === 0 ? FRAME_HEADER_BYTES : 8) {
        first = (first + frame[readWord](at) + second) >>> 0;
        second = (second + frame[readWord](at + 4) + first) >>> 0;
      }
      if (first !== frame.readUInt32BE(16) || second !== frame.readUInt32BE(20)) return;
      offsets.set(frame.readUInt32BE(0), position + FRAME_HEADER_BYTES);
      const pageCount = frame.readUInt32BE(4);
      if (pageCount === 0) continue;
      yield { offsets, pageCount };
      offsets = new Map();
    }
  } finally {
    closeSync(file);
  }
}

/** The sizes of the serial types below those of blobs and text. */
const FIXED_SIZES = [0, 1, 2, 3, 4, 6, 8, 8, 0, 0, 0, 0];

function parseColumns(payload: Buffer): Cell["columns"] {
  const header = new Cursor(payload, 0);
  const headerBytes = Math.min(header.varint(), PAGE_BYTES);
  const values = new Cursor(payload, headerBytes);
  const columns: Cell["columns"][number][] = [];
  while (header.offset < headerBytes) {
    const type = header.varint();
    const value = values.take(FIXED_SIZES[type] ?? Math.floor((type - FIXED_SIZES.length) / 2));
    if (type >= FIXED_SIZES.length) columns.push(type % 2 === 0 ? value : value.toString());
    else columns.push(type >= 1 && type <= 5 ? value.readIntBE(0, value.length) : null);
  }
  return columns;
}

class Cursor {
  readonly #bytes: Buffer;
  offset: number;

  constructor(bytes: Buffer, offset: number) {
    this.#bytes = bytes;
    this.offset = offset;
  }

  /** Returns fewer bytes at the end. */
  take(length: number): Buffer {
    return this.#bytes.subarray(this.offset, (this.offset += length));
  }

  /** Throws RangeError at the end. */
  varint(): number {
    for (let value = 0, length = 1; ; length++) {
      const byte = this.#bytes.readUInt8(this.offset++);
      if (length === 9) return value * 256 + byte;
      value = value * 128 + (byte & 0x7f);
      if (byte < 0x80) return value;
    }
  }
}
