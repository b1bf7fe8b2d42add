import type { Database, DueEntry, HintCounts, StoredRow } from "../../ports/database.ts";
import { LEAF_COUNT, type Stored } from "../../ports/replica-store.ts";
import type { Digester } from "../../ports/runtime.ts";
import { positionOf } from "../../ring/ring.ts";
import { compareBytes, type KeyRecord, type Sibling } from "../../version/record.ts";
import type { VectorClock } from "../../version/vector-clock.ts";
import { boundOf, leafOf } from "../merkle/leaves.ts";
import type { TreeWriter } from "../merkle/tree.ts";
import type { RowsDisplaced, SettledRun, WriteCommand } from "../messages.ts";
import {
  addTo,
  checkRow,
  hasSoundDigest,
  isMarker,
  isMisplaced,
  isUnreadableHint,
  keyOfRecord,
  noRows,
  type RowCounts,
  type RowRecount,
  union,
} from "../rows.ts";
import { applyIncoming } from "./apply.ts";
import type { RowWatch } from "./row-watch.ts";
import { type LoggedAttempt, ReplacedLog } from "./superseded-log.ts";

/** A batch of group-commit.ts and its report. If the batch failed, the report counts only what was kept. */
export interface QueuedWrite {
  readonly call: number;
  readonly command: WriteCommand;
}

export interface Batch {
  readonly startMs: number;
  /** The last ones go back to the queue if the rows of the others are long. */
  readonly writes: QueuedWrite[];
  bytes: number;
  readonly data: BatchTable;
  readonly hints: BatchTable;
  readonly results: Stored[];
  /** Further results of some commands, sent once the batch is on stable storage. */
  readonly answers: { readonly call: number; readonly answer: Uint8Array }[];
  /** Copies and markers that were refused, because hints.db is at its limit. */
  hintsRefused: number;
  /** Bytes in use in hints.db; undefined if the batch did not touch it. */
  hintBytes: number | undefined;
  /** True once data.db is committed, even if hints.db then fails, and the batch with it. */
  isDataKept: boolean;
}

export function rowsAdded({ data, hints, isDataKept }: Batch, areHintsKept: boolean): RowCounts {
  if (!areHintsKept) return { ...noRows, data: isDataKept ? data.rowsAdded : 0 };
  const { markersAdded: markers, hintsAdded: hintsByOwner } = hints;
  return { data: data.rowsAdded, hints: hints.rowsAdded, markers, hintsByOwner };
}

export function rowsCounted({ data, hints, isDataKept }: Batch, areHintsKept: boolean): RowRecount {
  const kept = areHintsKept ? hints.counted?.kept : undefined;
  return { data: isDataKept ? data.counted?.rows : undefined, hints: kept };
}

export function rowsDisplaced({ data, hints, isDataKept }: Batch, areHintsKept: boolean): RowsDisplaced {
  return {
    data: isDataKept ? data.rowsDisplaced : undefined,
    hints: areHintsKept ? hints.rowsDisplaced : undefined,
  };
}

/** One object for all stored writes, so that neighbours become one run. */
export const stored: Stored = { ok: true };

/** Neighbours with the same result become one run: usually the whole batch is one. */
export function runsOf({ writes, results }: Batch): SettledRun[] {
  const runs: { firstCall: number; count: number; result: Stored }[] = [];
  for (let i = 0; i < writes.length; i++) {
    const { call } = writes[i]!;
    const result = results[i]!;
    const last = runs.at(-1);
    if (last !== undefined && last.firstCall + last.count === call && last.result === result) last.count += 1;
    else runs.push({ firstCall: call, count: 1, result });
  }
  return runs;
}

/** Keeps the table of due rows in step with the records (`DueRows` in gc.ts). */
interface ExpiryIndex {
  changed(
    database: Database,
    position: Uint8Array,
    change: { readonly before: KeyRecord | undefined; readonly after: KeyRecord | undefined },
    hasSeals: boolean,
  ): void;
}

/** What learns of each changed row. */
interface BatchFollowers {
  readonly due: ExpiryIndex;
  readonly tree?: TreeWriter;
  readonly watch?: RowWatch;
}

/** One database within one batch: its transaction, begun at the first access, and how its rows change. */
export class BatchTable {
  readonly database: Database;
  touched = false;
  /** Whether there is anything to commit. */
  changed = false;
  /** Rows that failed their check. */
  rowsCorrupt = 0;
  /** True if rows that no command named may now read differently. */
  areRowsRestored = false;
  /** See apply.ts. */
  retriesDropped = 0;
  rowsAdded = 0;
  markersAdded = 0;
  /** By owner; negative if more hints were removed than added. */
  readonly hintsAdded = new Map<string, number>();
  /** Rows whose position a later row took when the indexes were rebuilt; undefined if they were not. */
  rowsDisplaced: number | undefined;
  /** New totals after a batch that met damage: rows, and in hints.db also the rows of each owner. */
  counted: { readonly rows: number; readonly kept: HintCounts | undefined } | undefined;
  #mustCount = false;

  /** Undefined for hints.db: its rows are in no tree. */
  readonly #tree: TreeWriter | undefined;
  readonly #watch: RowWatch | undefined;
  readonly #due: ExpiryIndex;
  readonly #replaced: ReplacedLog;

  constructor(database: Database, followers: BatchFollowers) {
    this.database = database;
    this.#due = followers.due;
    this.#replaced = new ReplacedLog(database.replaced);
    this.#tree = followers.tree;
    this.#watch = followers.watch;
  }

  read(position: Uint8Array): StoredRow | undefined {
    this.#touch();
    return this.database.read(position);
  }

  /** The row failed its check: its digest may differ from the one that went into its leaf. */
  foundCorrupt({ position }: StoredRow): void {
    this.rowsCorrupt += 1;
    this.#tree?.doubt(leafOf(position));
  }

  /** Marks a change of something other than a row. */
  change(): void {
    this.#touch();
    this.changed = true;
  }

  /** Like `read`, but never returns the row of another key, to which a damaged index entry can lead. */
  readOwn(position: Uint8Array, hash: Digester): StoredRow | undefined {
    const row = this.read(position);
    if (row === undefined || !isAstray(row, this.database, hash)) return row;
    this.rebuildIndexes();
    const found = this.database.read(position);
    if (found === undefined || !isAstray(found, this.database, hash)) return found;
    refileRow(this.database, found, hash);
    return this.database.read(position);
  }

  rebuildIndexes(): void {
    this.change();
    this.database.rebuildIndexes();
  }

  rebuildLeaves(leaves: readonly number[], hash: Digester): void {
    this.change();
    // Readers found the damage on the disk. The pages in memory may not show it.
    this.database.forgetPages();
    const refiled = refileRows(this.database, leaves, hash);
    if (refiled.length > 0) {
      this.areRowsRestored = true;
      this.#watch?.forget();
    }
    for (const leaf of [...leaves, ...refiled]) this.#tree?.rebuild(leaf);
  }

  /** If the database meets damage, it throws. In its next transaction it repairs what it can. */
  reread(leaf: number): void {
    this.#touch();
    this.database.forgetPages();
    this.database.digests(boundOf(leaf), boundOf(LEAF_COUNT), ROWS_REREAD);
  }

  /** Call this with `replace` if a sound record came, went or changed. */
  recordChanged(position: Uint8Array, before: KeyRecord | undefined, after: KeyRecord | undefined): void {
    this.#due.changed(this.database, position, { before, after }, this.#tree !== undefined);
  }

  logReplaced(position: Uint8Array, attempt: LoggedAttempt): void {
    this.change();
    this.#replaced.add(position, attempt);
  }

  /** See superseded-log.ts `has`. Call this after `read`. */
  wasReplaced(position: Uint8Array, retry: Sibling, coverage: VectorClock): boolean {
    return this.#replaced.has(position, retry, coverage);
  }

  dueThrough(minute: number, limit: number): DueEntry[] {
    this.#touch();
    return this.database.due.through(minute, limit);
  }

  /** Takes an entry from the list of due rows. Its row must be removed or listed again. */
  unlist(entry: DueEntry): void {
    this.change();
    this.database.due.remove(entry);
  }

  list(entry: DueEntry): void {
    this.change();
    this.database.due.add(entry);
  }

  listAgain(position: Uint8Array, record: KeyRecord): void {
    this.change();
    this.#due.changed(
      this.database,
      position,
      { before: undefined, after: record },
      this.#tree !== undefined,
    );
  }

  /** Call this after the last change and before the commit. */
  flush(hash: Digester): void {
    if (!this.touched) return;
    const rebuilt = this.database.takeRebuilt();
    if (rebuilt !== undefined) {
      this.changed = true;
      this.areRowsRestored = true;
      this.#watch?.forget();
      for (const displaced of rebuilt.displaced) this.#putBack(displaced, hash);
      this.rowsDisplaced = rebuilt.displaced.length;
      this.#mustCount = true;
    }
    this.#replaced.flush();
    this.#tree?.flush();
    if (this.#mustCount) this.counted = this.#countAll();
  }

  commit(): void {
    if (this.touched) this.database.commit();
  }

  rollback(): void {
    if (this.touched) this.database.rollback();
    this.#tree?.forget();
  }

  /**
   * Replaces `before`, the row as it was read, by `after`. Without `after`, `before` is removed.
   * @param rewrite writes the row in full: otherwise a database may skip what is equal to the page in its
   * memory
   */
  replace(before: StoredRow | undefined, after: StoredRow | undefined, rewrite = false): void {
    this.changed = true;
    if (this.#tree === undefined && before !== undefined && isUnreadableHint(before)) this.#mustCount = true;
    // For a row of hints.db: a read merges it into this node's own copy.
    if (rewrite) this.areRowsRestored = true;
    if (rewrite && before !== undefined) this.database.remove(before.position);
    if (after !== undefined) this.database.write(after);
    else if (before !== undefined) this.database.remove(before.position);
    this.rowsAdded += Number(after !== undefined) - Number(before !== undefined);
    this.markersAdded += countOfMarkers(after) - countOfMarkers(before);
    for (const owner of after?.hintFor ?? []) addTo(this.hintsAdded, owner, 1);
    for (const owner of before?.hintFor ?? []) addTo(this.hintsAdded, owner, -1);
    const position = (after ?? before)?.position;
    if (position === undefined) return;
    this.#tree?.replaced(position, before?.digest, after?.digest);
    this.#watch?.changed(position);
  }

  /** The leaf still includes the displaced row's digest. */
  #putBack(displaced: StoredRow, hash: Digester): void {
    const { position } = displaced;
    const before = this.database.read(position);
    const after = withDisplaced(before, displaced, hash);
    this.#tree?.doubt(leafOf(position));
    if (after !== undefined) this.replace(before, after);
  }

  /** Counts all rows, which reads a whole index. After damage the sum of changes is not reliable. */
  #countAll(): NonNullable<BatchTable["counted"]> {
    const rows = this.database.count();
    return {
      rows,
      kept: this.#tree === undefined ? { hints: rows, ...this.database.countKept() } : undefined,
    };
  }

  #touch(): void {
    if (this.touched) return;
    this.database.begin();
    this.touched = true;
    this.#tree?.begin();
  }
}

/** More than a step of the scrub reads (repair/scrub.ts), with the earlier rows of its first leaf. */
const ROWS_REREAD = 1_024;

function countOfMarkers(row: StoredRow | undefined): number {
  return row !== undefined && isMarker(row) ? 1 : 0;
}

/**
 * Moves rows whose position the disk has damaged back to their own. No lookup finds such a row, so its owner
 * answers that the key does not exist. Once the key is written again, the old row makes a leaf that no
 * co-owner will ever have. Usually the index is damaged, and is rebuilt. If the position in a sound row is
 * damaged, the row is written again at its own position.
 *
 * Call this within a transaction. Returns the leaves that have changed besides the given ones.
 */
function refileRows(database: Database, leaves: readonly number[], hash: Digester): number[] {
  const found = misplacedIn(database, leaves, hash);
  if (found === "disordered") {
    database.rebuildIndexes();
    return [];
  }
  if (found.length === 0) return [];
  const touched = found.map((row) => leafOf(placeOf(row, hash)));
  database.rebuildIndexes();
  const still = misplacedIn(database, leaves, hash);
  if (still !== "disordered") for (const row of still) refileRow(database, row, hash);
  return touched;
}

/**
 * True if a row lies at the position of another key. If the row failed its check, two things must say so: the
 * key in its record, and the position column. Otherwise one flipped bit in a key would move the row to the
 * position of another key.
 */
export function isAstray(row: StoredRow, database: Database, hash: Digester): boolean {
  if (!isMisplaced(row, hash)) return false;
  if (hasSoundDigest(row, hash)) return true;
  const inRow = database.positionInRow(row.position);
  return inRow !== undefined && compareBytes(inRow, placeOf(row, hash)) === 0;
}

/** Removes a row where it was read. A sound row is merged into what is at its own position. */
function refileRow(database: Database, row: StoredRow, hash: Digester): void {
  const position = placeOf(row, hash);
  database.remove(row.position);
  const refiled = withDisplaced(database.read(position), { ...row, position }, hash);
  if (refiled !== undefined) database.write(refiled);
}

/**
 * Merges a displaced row into the row that took its position, because each of them may have been
 * acknowledged. Undefined if that row already contains all of it, or if the displaced row failed its check.
 */
function withDisplaced(
  before: StoredRow | undefined,
  displaced: StoredRow,
  hash: Digester,
): StoredRow | undefined {
  const { position, record, hintFor } = displaced;
  if (!hasSoundDigest(displaced, hash)) return undefined;
  if (isMarker(displaced)) {
    return before === undefined ? displaced : { ...before, hintFor: union(before.hintFor, hintFor) };
  }
  // Nothing is over here: the next sweep decides what can go.
  const tools = { hash, due: { overMs: 0 }, wasReplaced: () => false };
  const merged = applyIncoming(checkRow(before, hash), { position, record, hintFor }, tools);
  return merged.ok ? merged.row : undefined;
}

const ROWS_PER_READ = 1_024;

/** "disordered": the index lists a row that a lookup does not find there, or a row of another leaf. */
function misplacedIn(
  database: Database,
  leaves: readonly number[],
  hash: Digester,
): StoredRow[] | "disordered" {
  const misplaced: StoredRow[] = [];
  for (const leaf of leaves) {
    for (let after: Uint8Array | undefined = boundOf(leaf); after !== undefined;) {
      const rows = database.digests(after, boundOf(leaf + 1), ROWS_PER_READ);
      for (const { position } of rows) {
        const row = database.read(position);
        if (row === undefined || leafOf(position) !== leaf) return "disordered";
        if (isAstray(row, database, hash)) misplaced.push(row);
      }
      after = rows.length < ROWS_PER_READ ? undefined : rows.at(-1)!.position;
    }
  }
  return misplaced;
}

/** The position of the key that the record names. Throws MalformedBytes. */
export function placeOf({ record }: StoredRow, hash: Digester): Uint8Array {
  return positionOf(keyOfRecord(record), hash);
}
