import { type Database, noTombstones, type StoredRow, type TombstoneCount } from "../../ports/database.ts";
import { LEAF_COUNT } from "../../ports/replica-store.ts";
import type { Digester } from "../../ports/runtime.ts";
import { compareBytes, isTombstone } from "../../version/record.ts";
import { boundOf } from "../merkle/leaves.ts";
import { checkRow } from "../rows.ts";

/**
 * The number of tombstones in data.db. The writer knows the record before and after each write, so it adds up
 * the changes. Each commit stores the sum in a row that it writes anyway (identity.ts). That costs no read,
 * and after a crash the sum and the rows are of the same transaction.
 *
 * The sum misses what a disk does to rows by itself. If the writer meets such a row, or a leaf that is wrong
 * because of it, the sum is in doubt. Then all rows are counted again, some at a time between the batches.
 *
 * Invariant of such a count: `found` is the current number of tombstones among the rows up to `through`.
 * Writes up to there change it. The count reaches the other rows later.
 */
export class TombstoneCounter {
  readonly #database: Database;
  #kept: TombstoneCount;
  /** Includes the changes of the open transaction. */
  #count: number;
  #inDoubt: boolean;
  #recount: { through: Uint8Array; found: number } | undefined;

  /**
   * @param kept what data.db says; undefined if it is new, or if that was damaged.
   * Throws DatabaseFailure.
   */
  constructor(database: Database, kept: TombstoneCount | undefined) {
    this.#database = database;
    this.#kept = kept ?? { ...noTombstones, inDoubt: database.digests(start, end, 1).length > 0 };
    this.#count = this.#kept.count;
    this.#inDoubt = this.#kept.inDoubt;
  }

  /** As of the last commit. */
  get kept(): TombstoneCount {
    return this.#kept;
  }

  /** Includes the changes of the open transaction, whose commit stores it. */
  get now(): TombstoneCount {
    return { count: this.#count, inDoubt: this.#inDoubt };
  }

  /** A write to the row at `position` changed the number of tombstones by `change`. */
  add(position: Uint8Array, change: number): void {
    if (change === 0) return;
    // It would fall below 0 only while in doubt, because then it can be too small.
    this.#count = Math.max(0, this.#count + change);
    const recount = this.#recount;
    if (recount !== undefined && compareBytes(position, recount.through) <= 0) recount.found += change;
  }

  /** Rows may have changed without a write. */
  doubt(): void {
    this.#inDoubt = true;
    this.#recount = undefined;
  }

  /**
   * Counts some more rows, for some milliseconds. Call this in a transaction. True if this was the last step
   * of a count: its result must be committed.
   */
  step(hash: Digester): boolean {
    if (!this.#inDoubt) return false;
    const recount = (this.#recount ??= { through: start, found: 0 });
    const rows = this.#database.digests(recount.through, end, ROWS_PER_STEP);
    let bytes = 0;
    let rowsRead = 0;
    for (const { position } of rows) {
      if (bytes > BYTES_PER_STEP) break;
      const row = this.#database.read(position);
      rowsRead += 1;
      recount.through = position;
      if (row === undefined) continue;
      bytes += row.record.length;
      if (isSoundTombstone(row, hash)) recount.found += 1;
    }
    if (rowsRead < rows.length || rows.length === ROWS_PER_STEP) return false;
    this.#count = recount.found;
    this.#inDoubt = false;
    this.#recount = undefined;
    return true;
  }

  committed(): void {
    const { count, inDoubt } = this.#kept;
    if (count !== this.#count || inDoubt !== this.#inDoubt) this.#kept = this.now;
  }

  /** The transaction was rolled back, and its changes do not count. A doubt stays. */
  failed(): void {
    this.#count = this.#kept.count;
    this.#inDoubt ||= this.#kept.inDoubt;
    this.#recount = undefined;
  }
}

/** Rows lie anywhere in the file. On a disk with slow seeks a put may have to wait for this many reads. */
const ROWS_PER_STEP = 64;
/** A step ends with the row that exceeds this. */
const BYTES_PER_STEP = 1024 * 1024;

const start = new Uint8Array(0);
const end = boundOf(LEAF_COUNT);

/** A damaged row does not count: no client is told that its key was deleted. */
function isSoundTombstone(row: StoredRow, hash: Digester): boolean {
  const checked = checkRow(row, hash);
  return checked.state === "sound" && isTombstone(checked.record);
}
