import { encode } from "../../codec/codec.ts";
import type { Database, ExpiryEntry, StoredRow } from "../../ports/database.ts";
import type { GcCheckRequest, SurveyRequest, SweepRequest } from "../../ports/node-store.ts";
import { LEAF_COUNT } from "../../ports/replica-store.ts";
import type { Clock, Digester } from "../../ports/runtime.ts";
import { stepTimer } from "../../scheduling.ts";
import { encodeRecord } from "../../version/codec.ts";
import { logEndMs, withEmptiedLog } from "../../version/decision-log.ts";
import { erasableAt, eraseExpired, sweepableAt } from "../../version/erasure.ts";
import { applyGc, isCovered, isDead, isCollectable, type GcCandidateRow } from "../../version/gc.ts";
import { finalExpiry, isRemovedByExpiry } from "../../version/kind.ts";
import { compareRanks, type Rank } from "../../version/rank.ts";
import { highestRank, removableAt, type KeyRecord } from "../../version/record.ts";
import { leafLowerBound } from "../merkle/leaves.ts";
import { gcCheckResultCodec, purgeResultCodec, surveyResultCodec, sweepResultCodec } from "../messages.ts";
import { type CheckedRow, isHintMarker, itemIndexKey, sameKey } from "../rows.ts";
import type { BatchTable } from "./batch.ts";
import type { RowTracker } from "./row-tracker.ts";

/**
 * The writer's side of garbage collection: the commands of tombstone GC, and the expiry index with its
 * sweeps.
 */

/**
 * What GC commands use within one batch. Hints are treated like any other copy, because delivering one later
 * could resurrect a deleted value.
 */
export interface GcDeps {
  readonly data: BatchTable;
  readonly hints: BatchTable;
  /** Verifies a row, and reports it if it is corrupt. */
  readonly check: (table: BatchTable, row: StoredRow | undefined) => CheckedRow;
  readonly tracker: RowTracker;
  readonly expiry: ExpiryIndex;
  readonly hash: Digester;
  readonly clock: Clock;
}

/** Yields the rows that one step has time for, and at least one. */
function* withinStep<T>(rows: readonly T[], clock: Clock): Generator<T, void, undefined> {
  const isOver = stepTimer(clock);
  for (const row of rows) {
    yield row;
    if (isOver()) return;
  }
}

/** Runs one check of a GC round. Returns the encoded result, with the mark from which the rows are tracked. */
export function checkCandidates({ rows, since }: GcCheckRequest, deps: GcDeps): Uint8Array {
  const { tracker } = deps;
  const covered = Array.from(
    withinStep(rows, deps.clock),
    (row) =>
      (since === undefined || tracker.isUnchangedSince(row.position, since)) &&
      subsumesLocalCopies(row, deps),
  );
  const positions = rows.slice(0, covered.length).map(({ position }) => position);
  return encode(gcCheckResultCodec, { covered, mark: since ?? tracker.begin(positions) });
}

/** Runs one survey of a GC round, for as many of the partitions as there is time. Returns the encoded result. */
export function surveyPartitions(
  request: SurveyRequest,
  { tracker, data, hints, clock }: GcDeps,
): Uint8Array {
  const startOf = (partition: number) => leafLowerBound((partition * LEAF_COUNT) / request.partitionCount);
  const keys = Array.from(withinStep(request.partitions, clock), (partition) =>
    tracker.survey(partition, request, (limit) =>
      [data, hints].flatMap((table) => table.positions(startOf(partition), startOf(partition + 1), limit)),
    ),
  );
  return encode(surveyResultCodec, { keys, mark: tracker.mark() });
}

/** Purges or prunes the rows that a GC round found collectable. Returns the encoded counts. */
export function purgeRows(rows: readonly GcCandidateRow[], deps: GcDeps): Uint8Array {
  const totals = { rowsRead: 0, dropped: 0, pruned: 0 };
  for (const row of withinStep(rows, deps.clock)) {
    totals.rowsRead += 1;
    deps.tracker.release(row.position);
    const { dropped, pruned } = purgeRow(row, deps);
    totals.dropped += dropped;
    totals.pruned += pruned;
  }
  return encode(purgeResultCodec, totals);
}

/**
 * Whether the candidate subsumes everything that this node has for the key. False for a corrupt or partial row,
 * whose content is unknown.
 */
function subsumesLocalCopies(candidate: GcCandidateRow, deps: GcDeps): boolean {
  return [deps.data, deps.hints].every((table) => {
    const local = deps.check(table, table.read(candidate.position));
    const { expiredBeforeMs } = deps.expiry;
    // A hint marker has no record of its own, and refers to the one in data.db.
    if (local.state === "absent" || local.state === "marker")
      return isCovered(undefined, candidate, expiredBeforeMs);
    return (
      local.state === "valid" &&
      sameKey(local.record, candidate) &&
      isCovered(local.record, candidate, expiredBeforeMs)
    );
  });
}

/**
 * Deletes the rows of a dead key, including its hints, or prunes the idle vector clock entries of a live key.
 * A key that has been written since is left unchanged.
 */
function purgeRow(candidate: GcCandidateRow, deps: GcDeps): { dropped: number; pruned: number } {
  if (!subsumesLocalCopies(candidate, deps)) return { dropped: 0, pruned: 0 };
  const { data, hints, check, hash } = deps;
  const own = check(data, data.read(candidate.position));
  if (!isDead(candidate)) {
    const after =
      own.state === "valid" ? applyGc(own.record, candidate, deps.expiry.expiredBeforeMs) : "keep";
    if (own.state !== "valid" || after === "keep" || after === "drop") return { dropped: 0, pruned: 0 };
    const record = encodeRecord(after);
    // The row's own actor may have been among the pruned entries.
    data.replace(own.row, { ...own.row, record, digest: hash.md5(record), localActor: NO_ACTOR });
    data.recordChanged(candidate.position, own.record, after);
    return { dropped: 0, pruned: 1 };
  }
  let dropped = 0;
  if (own.state === "valid") {
    data.replace(own.row, undefined);
    data.recordChanged(candidate.position, own.record, undefined);
    dropped += 1;
  }
  const hint = hints.read(candidate.position);
  if (hint === undefined) return { dropped, pruned: 0 };
  hints.replace(hint, undefined);
  return { dropped: dropped + 1, pruned: 0 };
}

const NO_ACTOR = new Uint8Array(0);

/**
 * Maintains the expiry index and runs expiry sweeps. Each database indexes its rows by the minute at which a
 * sweep must examine them. Minute 0 of data.db lists the candidates for tombstone GC
 * (repair/tombstone-gc.ts).
 *
 * Invariant: a row that will expire has an entry at or before the minute of `sweepableAt`. A renewal therefore
 * need not update the index, since a sweep that comes too early simply reindexes the row. Rows whose values
 * never expire have no entry, unless they have a log of conditional requests to empty (version/decision-log.ts).
 *
 * The writer never consults a clock for this. What counts as expired is determined by the last sweep, and the
 * main thread sends one only when it trusts the cluster time (repair/expiry.ts).
 */
export class ExpiryIndex {
  #expiredBeforeMs = 0;
  /** The row that a sweep is examining. It remains set if the disk fails on that row. */
  #currentRow: string | undefined;
  /** Rows on which recent sweeps failed. They are skipped so that they do not block all others. */
  readonly #skipped = new Set<string>();
  /** How often sweeps have failed on each row, for exponential backoff. */
  readonly #failures = new Map<string, number>();

  /**
   * The cluster time up to which this writer treats values as expired. 0 while the node does not trust the
   * time.
   */
  get expiredBeforeMs(): number {
    return this.#expiredBeforeMs;
  }

  /** Updates the index after the record at `position` has changed. Only data.db tracks GC candidates. */
  changed(
    { expiry }: Pick<Database, "expiry">,
    position: Uint8Array,
    change: { readonly before: KeyRecord | undefined; readonly after: KeyRecord | undefined },
    tracksGcCandidates: boolean,
  ): void {
    const { before, after } = change;
    const dueMs = Math.min(this.#nextDueMs(after), after === undefined ? Infinity : logEndMs(after));
    // `expiredBeforeMs` can move in both directions, so the existing entry can be as late as this.
    const indexedMs = before === undefined ? Infinity : sweepableAt(before);
    if (dueMs < indexedMs) {
      // Remove the later entry that the new one replaces. Otherwise each renewal of a 30-day TTL would leave an
      // obsolete entry for 30 days.
      const previousDueMs = this.#nextDueMs(before);
      if (dueMs < previousDueMs && previousDueMs < Infinity)
        expiry.remove({ minute: minuteAfter(previousDueMs), position });
      expiry.add({ minute: minuteAfter(dueMs), position });
    }
    if (!tracksGcCandidates) return;
    const entry = { minute: GC_CANDIDATE_MINUTE, position };
    if (after !== undefined && isCollectable(after, this.#expiredBeforeMs)) expiry.add(entry);
    else if (before !== undefined && isCollectable(before, Infinity)) expiry.remove(entry);
  }

  /**
   * Deletes or trims the rows that are due. Returns an encoded result with the positions of both, for invalidating the
   * read cache. It stops before deleting a row that ranks above `rankFloor`, and returns that rank, because the main
   * thread must raise the floor first.
   */
  sweep({ expiredBeforeMs, maxRows }: SweepRequest, rankFloor: Rank, deps: GcDeps): Uint8Array {
    this.#expiredBeforeMs = expiredBeforeMs;
    if (this.#currentRow !== undefined) {
      this.#skipped.add(this.#currentRow);
      this.#failures.set(this.#currentRow, (this.#failures.get(this.#currentRow) ?? 0) + 1);
      this.#currentRow = undefined;
    }
    const minute = Math.floor(expiredBeforeMs / MINUTE_MS);
    const changed = { removed: [] as Uint8Array[], trimmed: [] as Uint8Array[], rank: undefined };
    const isOver = stepTimer(deps.clock);
    let remainingRows = maxRows;
    let remainingBytes = BYTES_PER_SWEEP;
    for (const table of [deps.data, deps.hints])
      for (const entry of table.expiryEntriesDueBy(minute, remainingRows)) {
        if (remainingBytes <= 0 || (remainingRows < maxRows && isOver()))
          return encode(sweepResultCodec, { ...changed, isDone: false });
        remainingRows -= 1;
        table.removeExpiryEntry(entry);
        const rowKey = entry.position.join();
        if (this.#skipped.has(rowKey)) {
          const minutes = 2 ** ((this.#failures.get(rowKey) ?? 1) - 1);
          table.addExpiryEntry({ minute: minute + minutes, position: entry.position });
          continue;
        }
        this.#currentRow = rowKey;
        const row = table.read(entry.position);
        remainingBytes -= row?.record.length ?? 0;
        const change = this.#sweepRow(entry, row, { table, rankFloor, deps });
        this.#currentRow = undefined;
        this.#failures.delete(rowKey);
        if (typeof change === "object") {
          table.addExpiryEntry(entry);
          return encode(sweepResultCodec, { ...changed, isDone: false, rank: change });
        }
        if (change !== undefined && table === deps.data) changed[change].push(entry.position);
      }
    this.#skipped.clear();
    return encode(sweepResultCodec, { ...changed, isDone: remainingRows > 0 });
  }

  /**
   * Recomputes the index entries for these positions of data.db, which the scrub reported as possibly wrong.
   */
  reindex(positions: readonly Uint8Array[], { data, check }: GcDeps): void {
    for (const position of positions) {
      const checked = check(data, data.read(position));
      data.removeExpiryEntry({ minute: GC_CANDIDATE_MINUTE, position });
      if (checked.state !== "valid") continue;
      data.reindexExpiry(position, checked.record);
      // Writing an item again restores its entry in the item index, or reveals that the index is corrupt.
      if (itemIndexKey(checked.row) !== undefined) data.replace(checked.row, checked.row);
    }
  }

  /** Deletes or trims a due row. A corrupt or partial row is reindexed when it is repaired. */
  #sweepRow(
    { position }: ExpiryEntry,
    row: StoredRow | undefined,
    { table, rankFloor, deps }: { table: BatchTable; rankFloor: Rank; deps: GcDeps },
  ): "removed" | "trimmed" | Rank | undefined {
    const { check, hints, hash } = deps;
    const checked = check(table, row);
    if (checked.state !== "valid") return undefined;
    if (removableAt(checked.record) > this.#expiredBeforeMs) return this.#trimRow(checked, table, hash);
    const rank = highestRank(checked.record);
    if (rank !== undefined && compareRanks(rank, rankFloor) > 0) return rank;
    table.replace(checked.row, undefined);
    table.recordChanged(position, checked.record, undefined);
    // A hint marker refers to this row, so it is deleted with it.
    const marker = table === hints ? undefined : hints.read(position);
    if (marker !== undefined && isHintMarker(marker)) hints.replace(marker, undefined);
    return "removed";
  }

  /** Reindexes a row that must stay, erases its expired values, and empties its log if that is old. */
  #trimRow(
    { row, record: before }: { row: StoredRow; record: KeyRecord },
    table: BatchTable,
    hash: Digester,
  ): "trimmed" | undefined {
    const { position } = row;
    const erased = eraseExpired(before, this.#expiredBeforeMs);
    const after = logEndMs(erased) <= this.#expiredBeforeMs ? withEmptiedLog(erased) : erased;
    table.reindexExpiry(position, after);
    const isExpiredDocument = before.document !== undefined && finalExpiry(before) <= this.#expiredBeforeMs;
    if (erased !== before || isExpiredDocument) table.logExpiry(before);
    if (after === before) return undefined;
    const record = encodeRecord(after);
    const trimmed = { ...row, record, digest: hash.md5(record) };
    if (erased === before) table.replace(row, trimmed);
    else {
      // Delete the row and insert it again. Shrinking it in place would free no page, because SQLite merges pages only
      // after a delete, and appends new rows.
      table.replace(row, undefined);
      table.replace(undefined, trimmed);
    }
    return "trimmed";
  }

  /** When a sweep must next examine the record: at `sweepableAt`, or when it becomes a GC candidate or its document expires. */
  #nextDueMs(record: KeyRecord | undefined): number {
    if (record === undefined) return Infinity;
    const finalExpiryMs = finalExpiry(record);
    if (finalExpiryMs === Infinity) return erasableAt(record);
    return finalExpiryMs > this.#expiredBeforeMs &&
      (record.document !== undefined || !isRemovedByExpiry(record))
      ? Math.min(finalExpiryMs, erasableAt(record))
      : sweepableAt(record);
  }
}

/** The minutes under which the record may be indexed. Empty if it needs no entry. */
export function expiryMinutes(record: KeyRecord): number[] {
  const trimTimesMs = [logEndMs(record), erasableAt(record)].filter((timeMs) => timeMs < Infinity);
  return [...trimTimesMs.map(minuteAfter), ...minutesOfVersions(record)];
}

function minutesOfVersions(record: KeyRecord): number[] {
  const finalExpiryMs = finalExpiry(record);
  if (finalExpiryMs === Infinity) return isCollectable(record, 0) ? [GC_CANDIDATE_MINUTE] : [];
  const removableMs = removableAt(record);
  return isRemovedByExpiry(record)
    ? (record.document !== undefined && finalExpiryMs > 0 ? [finalExpiryMs, removableMs] : [removableMs]).map(
        minuteAfter,
      )
    : [
        GC_CANDIDATE_MINUTE,
        ...[finalExpiryMs, removableMs].filter((timeMs) => timeMs < Infinity).map(minuteAfter),
      ];
}

function minuteAfter(timeMs: number): number {
  return Math.ceil(timeMs / MINUTE_MS);
}

const GC_CANDIDATE_MINUTE = 0;
const MINUTE_MS = 60_000;
/** A sweep ends with the row that exceeds this size, because other writes are waiting for it. */
const BYTES_PER_SWEEP = 4 * 1024 * 1024;
