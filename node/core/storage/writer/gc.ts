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
 * What a seal round asks of this node's two databases, within one batch. A hint counts like any other copy:
 * if it were delivered later, the value that a tombstone deletes would come back.
 */
export interface SealTables {
  readonly data: BatchTable;
  readonly hints: BatchTable;
  /** Checks a row, and reports it if it fails. */
  readonly check: (table: BatchTable, row: StoredRow | undefined) => CheckedRow;
  readonly watch: RowWatch;
  readonly due: DueRows;
  readonly hash: Digester;
  readonly clock: Clock;
}

/** The writer's answer to one pass, with the mark from which it watches the rows; see storage/messages.ts. */
export function answerSealed({ rows, since }: SealedQuestion, tables: SealTables): Uint8Array {
  const { watch, clock } = tables;
  const covered = rows.map(
    (row) => (since === undefined || watch.isUnchangedSince(row.position, since)) && isHeldAlone(row, tables),
  );
  const positions = rows.map(({ position }) => position);
  return encode(sealedAnswerShape, { covered, mark: since ?? watch.begin(positions, clock.monotonicMs()) });
}

/** Removes what the round has sealed, and says how much that was; see storage/messages.ts. */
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
 * True if this node has nothing of the key but what the sealed record contains. False for a corrupt row: its
 * content is unknown.
 */
function isHeldAlone(sealed: SealedRow, tables: SealTables): boolean {
  return [tables.data, tables.hints].every((table) => {
    const held = tables.check(table, table.read(sealed.position));
    const { overMs } = tables.due;
    // A marker has no record of its own: it owes the one in data.db.
    if (held.state === "absent" || held.state === "marker") return isCovered(undefined, sealed, overMs);
    return held.state === "sound" && sameKey(held.record, sealed) && isCovered(held.record, sealed, overMs);
  });
}

/**
 * Removes what the round found to be no longer needed. If no value is left to show, these are the key's rows,
 * hints included. Of a live key these are old entries of its vector. A key with a later write stays as it is.
 */
function sealRow(sealed: SealedRow, tables: SealTables): { dropped: number; pruned: number } {
  if (!isHeldAlone(sealed, tables)) return { dropped: 0, pruned: 0 };
  const { data, hints, check, hash } = tables;
  const own = check(data, data.read(sealed.position));
  if (!isOver(sealed)) {
    const after = own.state === "sound" ? afterSeal(own.record, sealed, tables.due.overMs) : "keep";
    if (own.state !== "sound" || after === "keep" || after === "drop") return { dropped: 0, pruned: 0 };
    const record = encodeRecord(after);
    // This node's own counter may have been among the removed entries.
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
 * The rows that the clock removes. Each database lists them by the minute at which a sweep must look at them.
 * Minute 0 of data.db is the list for seal rounds (repair/tombstone-gc.ts).
 *
 * Invariant: a row that the clock will remove has an entry, at that minute or earlier. So a renewal need not
 * touch the list. A sweep that comes too early lists the row under its new minute. Rows whose values never
 * expire have no entry.
 *
 * The writer has no clock for this. What "over" means follows from the last sweep, and the network thread
 * sends one only if it is sure of the time (repair/expiry.ts).
 */
export class DueRows {
  #overMs = 0;
  /** The row that a sweep is looking at. It stays set if the disk fails there. */
  #lookingAt: string | undefined;
  /** Rows at which the last sweeps have failed. They are passed over, or they would hold up all others. */
  readonly #passedOver = new Set<string>();
  /** How often sweeps have failed at a row. A later one looks again, each time after twice as long. */
  readonly #failures = new Map<string, number>();

  /** Cluster time. What ended by then is over, for this writer. 0 while the node is not sure of the time. */
  get overMs(): number {
    return this.#overMs;
  }

  /** The record at `position` has changed. `hasSeals`: the database has a list for seal rounds. */
  changed(
    { due }: Pick<Database, "due">,
    position: Uint8Array,
    change: { readonly before: KeyRecord | undefined; readonly after: KeyRecord | undefined },
    hasSeals: boolean,
  ): void {
    const { before, after } = change;
    const lookMs = this.#lookAt(after);
    // What is over can change both ways, so the entry of `before` can be as late as this.
    const listedMs = before === undefined ? Infinity : forgetAt(before);
    if (lookMs < listedMs) due.add({ minute: minuteAfter(lookMs), position });
    if (!hasSeals) return;
    const entry = { minute: FOR_SEALS, position };
    if (after !== undefined && isSealable(after, this.#overMs)) due.add(entry);
    else if (before !== undefined && isSealable(before, Infinity)) due.remove(entry);
  }

  /** Removes rows, and answers with their positions for the read cache; see storage/messages.ts. */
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

  /** Makes the lists right for these positions of data.db. The scrub has found that they may be wrong. */
  relist(positions: readonly Uint8Array[], { data, check }: SealTables): void {
    for (const position of positions) {
      const found = check(data, data.read(position));
      data.unlist({ minute: FOR_SEALS, position });
      if (found.state === "sound") data.listAgain(position, found.record);
    }
  }

  /** True if the row was removed. A corrupt row is listed again when a sound copy replaces it. */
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
    // A marker owes its owners this row, and leaves with it.
    const marker = table === hints ? undefined : hints.read(position);
    if (marker !== undefined && isMarker(marker)) hints.replace(marker, undefined);
    return true;
  }

  /** When a sweep must look at the record: when it can go, or when it becomes a matter of seal rounds. */
  #lookAt(record: KeyRecord | undefined): number {
    const endsMs = record === undefined ? Infinity : endsAt(record);
    if (record === undefined || endsMs === Infinity) return Infinity;
    return endsMs > this.#overMs && !goesByItself(record) ? endsMs : forgetAt(record);
  }
}

/** The minutes at which a list may have the record. Empty if it need not be listed. */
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
/** A sweep ends with the row that exceeds this: other writes wait for it. */
const BYTES_PER_SWEEP = 4 * 1024 * 1024;
