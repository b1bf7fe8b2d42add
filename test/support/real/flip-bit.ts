import { closeSync, openSync, readFileSync, statSync, writeSync } from "node:fs";
import Sqlite from "better-sqlite3";
import { PAGE_BYTES } from "../../../node/adapters/sqlite/data-dir.ts";

/** Flips the bits of `mask` in the byte at offset `at`, to simulate disk corruption. */
export function flipBit(path: string, at: number, mask = 1): void {
  const file = openSync(path, "r+");
  writeSync(file, Uint8Array.of(readFileSync(path)[at]! ^ mask), 0, 1, at);
  closeSync(file);
}

/** Returns the offset of `needle` in the file, searching from `from`. Throws if it is not found. */
export function findOffset(path: string, needle: string | Uint8Array, from = 0): number {
  const at = readFileSync(path).indexOf(needle, from);
  if (at < 0) throw new Error(`${path} does not contain ${needle.toString()}`);
  return at;
}

/** A page of a database file. `name` is its table or index, and `type` is internal, leaf or overflow. */
export interface Page {
  readonly name: string;
  readonly type: string;
  readonly offset: number;
}

/** Lists the pages of all tables and indexes, each in B-tree order. */
export function listPages(path: string): Page[] {
  const database = new Sqlite(path);
  const pages = database
    .prepare("SELECT name, pagetype AS type, pgoffset AS offset FROM dbstat ORDER BY name, path")
    .all() as Page[];
  database.close();
  return pages;
}

/** Zeroes the 4 KiB at `offset`, or as much of that as the file has. */
export function zeroBlock(path: string, offset: number): void {
  const length = Math.min(PAGE_BYTES, statSync(path).size - offset);
  const file = openSync(path, "r+");
  writeSync(file, Buffer.alloc(length), 0, length, offset);
  closeSync(file);
}
