import { encode } from "../../codec/codec.ts";
import type { Database, DueEntry, StoredRow } from "../../ports/database.ts";
import type { SealedQuestion, Sweep } from "../../ports/node-store.ts";
import type { Clock, Digester } from "../../ports/runtime.ts";
import { encodeRecord } from "../../version/codec.ts";
import { afterSeal, isCovered, isOver, isSealable, type SealedRow } from "../../version/gc.ts";
import { endsAt, forgetAt, goesByItself, type KeyRecord } from "../../version/record.ts";
import { sealedAnswerShape, sealingShape, sweptShape } from "../messages.ts";
import { type CheckedRow, isMarker, sameKey } from "../rows.ts";
import type { BatchTable } from "./batch.ts";
import type { RowWatch } from "./row-watch.ts";

/**
 * The writer's side of garbage collection: the commands of tombstone GC, and the expiry index with its
 * sweeps.
 */


/**
 * What GC commands use within one batch. Hints are treated like any other copy, because delivering one later
 * could resurrect a deleted value.
 */
export interface SealTables {
  readonly data: BatchTable;
  readonly hints: BatchTable;
  /** Verifies a row, and reports it if it is corrupt. */
  readonly check: (table: BatchTable, row: StoredRow | undefined) => CheckedRow;
  readonly watch: RowWatch;
  readonly due: DueRows;
  readonly hash: Digester;
  readonly clock: Clock;
}

/** Runs one pass of a GC round. Returns the encoded result, with the mark from which the rows are watched. */
export function answerSealed({ rows, since }: SealedQuestion, tables: SealTables): Uint8Array {
  const { watch, clock } = tables;
  const covered = rows.map(
    (row) => (since === undefined || watch.isUnchangedSince(row.position, since)) && isHeldAlone(row, tables),
  );
  const positions = rows.map(({ position }) => position);
  return encode(sealedAnswerShape, { covered, mark: since ?? watch.begin(positions, clock.monotonicMs()) });
}

/** Purges or prunes the rows that a GC round found collectable. Returns the encoded counts. */
export function sealRows(rows: readonly SealedRow[], tables: SealTables): Uint8Array {
  const sum = { dropped: 0, pruned: 0 };
  for (const row of rows) {
    tables.watch.release(row.position);
    const { dropped, pruned } = sealRow(row, tables);
    sum.dropped += dropped;
    sum.pruned += pruned;
  }
  return encode(sealingShape, sum);
}

/**
 * Whether the candidate subsumes everything that this node has for the key. False for a corrupt row, whose
 * content is unknown.
 */
function isHeldAlone(sealed: SealedRow, tables: SealTables): boolean {
  return [tables.data, tables.hints].every((table) => {
    const held = tables.check(table, table.read(sealed.position));
    const { overMs } = tables.due;
    // A hint marker has no record of its own, and refers to the one in data.db.
    if (held.state === "absent" || held.state === "marker") return isCovered(undefined, sealed, overMs);
    return held.state === "sound" && sameKey(held.record, sealed) && isCovered(held.record, sealed, overMs);
  });
}

/**
 * Deletes the rows of a dead key, including its hints, or prunes the idle vector clock entries of a live key.
 * A key that has been written since is left unchanged.
 */
function sealRow(sealed: SealedRow, tables: SealTables): { dropped: number; pruned: number } {
  if (!isHeldAlone(sealed, tables)) return { dropped: 0, pruned: 0 };
  const { data, hints, check, hash } = tables;
  const own = check(data, data.read(sealed.position));
  if (!isOver(sealed)) {
    const after = own.state === "sound" ? afterSeal(own.record, sealed, tables.due.overMs) : "keep";
    if (own.state !== "sound" || after === "keep" || after === "drop") return { dropped: 0, pruned: 0 };
    const record = encodeRecord(after);
    // The row's own actor may have been among the pruned entries.
    data.replace(own.row, { ...own.row, record, digest: hash.md5(record), mine: nobody });
    data.recordChanged(sealed.position, own.record, after);
    return { dropped: 0, pruned: 1 };
  }
  let dropped = 0;
  if (own.state === "sound") {
    data.replace(own.row, undefined);
    data.recordChanged(sealed.position, own.record, undefined);
    dropped += 1;
  }
  const kept = hints.read(sealed.position);
  if (kept === undefined) return { dropped, pruned: 0 };
  hints.replace(kept, undefined);
  return { dropped: dropped + 1, pruned: 0 };
}

const nobody = new Uint8Array(0);

/**
 * Maintains the expiry index and runs expiry sweeps. Each database indexes its rows by the minute at which a
 * sweep must examine them. Minute 0 of data.db lists the candidates for tombstone GC
 * (repair/tombstone-gc.ts).
 *
 * Invariant: a row that will expire has an entry at or before the minute of its removal. A renewal therefore
 * need not update the index, since a sweep that comes too early simply reindexes the row. Rows whose values
 * never expire have no entry.
 *
 * The writer never consults a clock for this. What counts as expired is determined by the last sweep, and the
 * network thread sends one only when it trusts the cluster time (repair/expiry.ts).
 */
export class DueRows {
  #overMs = 0;
  /** The row that a sweep is examining. It remains set if the disk fails on that row. */
  #lookingAt: string | undefined;
  /** Rows on which recent sweeps failed. They are skipped so that they do not block all others. */
  readonly #passedOver = new Set<string>();
  /** How often sweeps have failed on each row, for exponential backoff. */
  readonly #failures = new Map<string, number>();

  /**
   * The cluster time up to which this writer treats values as expired. 0 while the node does not trust the
   * time.
   */
  get overMs(): number {
    return this.#overMs;
  }

  /** Updates the index after the record at `position` has changed. Only data.db tracks GC candidates. */
  changed(
    { due }: Pick<Database, "due">,
    position: Uint8Array,
    change: { readonly before: KeyRecord | undefined; readonly after: KeyRecord | undefined },
    hasSeals: boolean,
  ): void {
    const { before, after } = change;
    const lookMs = this.#lookAt(after);
    // `expiredBeforeMs` can move in both directions, so the existing entry can be as late as this.
    const listedMs = before === undefined ? Infinity : forgetAt(before);
    if (lookMs < listedMs) due.add({ minute: minuteAfter(lookMs), position });
    if (!hasSeals) return;
    const entry = { minute: FOR_SEALS, position };
    if (after !== undefined && isSealable(after, this.#overMs)) due.add(entry);
    else if (before !== undefined && isSealable(before, Infinity)) due.remove(entry);
  }

  /**
   * Deletes expired rows. Returns an encoded result with their positions, for invalidating the read cache.
   */
  sweep({ overMs, maxRows }: Sweep, tables: SealTables): Uint8Array {
    this.#overMs = overMs;
    if (this.#lookingAt !== undefined) {
      this.#passedOver.add(this.#lookingAt);
      this.#failures.set(this.#lookingAt, (this.#failures.get(this.#lookingAt) ?? 0) + 1);
      this.#lookingAt = undefined;
    }
    const minute = Math.floor(overMs / MINUTE_MS);
    const removed: Uint8Array[] = [];
    let rowsLeft = maxRows;
    let bytesLeft = BYTES_PER_SWEEP;
    for (const table of [tables.data, tables.hints])
      for (const entry of table.dueThrough(minute, rowsLeft)) {
        if (bytesLeft <= 0) return encode(sweptShape, { removed, isDone: false });
        rowsLeft -= 1;
        table.unlist(entry);
        const place = entry.position.join();
        if (this.#passedOver.has(place)) {
          const minutes = 2 ** ((this.#failures.get(place) ?? 1) - 1);
          table.list({ minute: minute + minutes, position: entry.position });
          continue;
        }
        this.#lookingAt = place;
        const row = table.read(entry.position);
        bytesLeft -= row?.record.length ?? 0;
        if (this.#look(entry, row, { table, tables }) && table === tables.data) removed.push(entry.position);
        this.#lookingAt = undefined;
        this.#failures.delete(place);
      }
    this.#passedOver.clear();
    return encode(sweptShape, { removed, isDone: rowsLeft > 0 });
  }

  /**
   * Recomputes the index entries for these positions of data.db, which the scrub reported as possibly wrong.
   */
  relist(positions: readonly Uint8Array[], { data, check }: SealTables): void {
    for (const position of positions) {
      const found = check(data, data.read(position));
      data.unlist({ minute: FOR_SEALS, position });
      if (found.state === "sound") data.listAgain(position, found.record);
    }
  }

  /**
   * Deletes or reindexes a due row, and returns true if deleted. A corrupt row is reindexed when it is
   * repaired.
   */
  #look(
    { position }: DueEntry,
    row: StoredRow | undefined,
    { table, tables: { check, hints } }: { readonly table: BatchTable; readonly tables: SealTables },
  ): boolean {
    const found = check(table, row);
    if (found.state !== "sound") return false;
    if (forgetAt(found.record) > this.#overMs) {
      table.listAgain(position, found.record);
      return false;
    }
    table.replace(found.row, undefined);
    table.recordChanged(position, found.record, undefined);
    // A hint marker refers to this row, so it is deleted with it.
    const marker = table === hints ? undefined : hints.read(position);
    if (marker !== undefined && isMarker(marker)) hints.replace(marker, undefined);
    return true;
  }

  /** When a sweep must next examine the record: when it can be removed, or when it becomes a GC candidate. */
  #lookAt(record: KeyRecord | undefined): number {
    const endsMs = record === undefined ? Infinity : endsAt(record);
    if (record === undefined || endsMs === Infinity) return Infinity;
    return endsMs > this.#overMs && !goesByItself(record) ? endsMs : forgetAt(record);
  }
}

/** The minutes under which the record may be indexed. Empty if it needs no entry. */
export function minutesOf(record: KeyRecord): number[] {
  const endsMs = endsAt(record);
  if (endsMs === Infinity) return isSealable(record, 0) ? [FOR_SEALS] : [];
  const forgetMs = forgetAt(record);
  return goesByItself(record)
    ? [minuteAfter(forgetMs)]
    : [FOR_SEALS, ...[endsMs, forgetMs].filter((timeMs) => timeMs < Infinity).map(minuteAfter)];
}

function minuteAfter(timeMs: number): number {
  return Math.ceil(timeMs / MINUTE_MS);
}

const FOR_SEALS = 0;
const MINUTE_MS = 60_000;
/** A sweep ends with the row that exceeds this size, because other writes are waiting for it. */
const BYTES_PER_SWEEP = 4 * 1024 * 1024;
