import { encodeUtf8, toLatin1, tryDecode } from "../../codec/bytes.ts";
import type { Database, StoredRow } from "../../ports/database.ts";
import { LEAF_COUNT } from "../../ports/replica-store.ts";
import type { Clock } from "../../ports/runtime.ts";
import type { UsageCount, UsageQuery, UsageReport } from "../../ports/usage.ts";
import { MAX_BUCKET_BYTES, partitionOf } from "../../ring/ring.ts";
import { decodeRecord, encodeRecord } from "../../version/codec.ts";
import { visibleVersions } from "../../version/document.ts";
import { toClientName } from "../../version/item-name.ts";
import { compareBytes, type ConflictPolicy, type KeyRecord } from "../../version/record.ts";
import { leafLowerBound } from "../merkle/leaves.ts";
import { decodeRecordKey } from "../rows.ts";

/**
 * Measures the buckets that have a quota (coordinator/quotas.ts), by partition and in memory only. A count
 * walks through data.db in short steps between writes, and every change to a row that it has passed is added as
 * a delta. A finished count therefore stays exact, whether a client, repair or garbage collection changes a row.
 *
 * Only the next count accounts for a row that was corrupt.
 */
export class UsageMeter {
  readonly #data: Database;
  readonly #clock: Pick<Clock, "monotonicMs">;
  #finished: Tally | undefined;
  #running: Tally | undefined;
  /** The changes of the open transaction. */
  readonly #uncommitted: { before: StoredRow | undefined; after: StoredRow | undefined }[] = [];

  constructor(data: Database, clock: Pick<Clock, "monotonicMs">) {
    this.#data = data;
    this.#clock = clock;
  }

  /** See `UsageStore.countUsage`. Returns whether the count is done. Throws DatabaseError. */
  count(start: UsageCount | undefined): boolean {
    if (start?.buckets.length === 0) this.#finished = this.#running = undefined;
    else if (start !== undefined) this.#running = new Tally(start);
    const tally = this.#running;
    if (tally === undefined) return true;
    // The first step reads no rows, because its retry would start over.
    if (start !== undefined) return false;
    const untilMs = this.#clock.monotonicMs() + MAX_STEP_MS;
    const positions = this.#data.positions(tally.through, END, MAX_STEP_ROWS);
    for (const position of positions) {
      // Advance first, so that an unreadable row is skipped when the step is retried.
      tally.through = position;
      tally.add(this.#data.read(position), 1);
      if (this.#clock.monotonicMs() >= untilMs) return false;
    }
    if (positions.length === MAX_STEP_ROWS) return false;
    tally.through = END;
    this.#finished = tally;
    this.#running = undefined;
    return true;
  }

  read(query: UsageQuery): UsageReport {
    return this.#finished?.sum(query) ?? [];
  }

  /** Call this for every change to a row of data.db. */
  changed(before: StoredRow | undefined, after: StoredRow | undefined): void {
    if (this.#finished === undefined && this.#running === undefined) return;
    this.#uncommitted.push({ before, after });
    this.#replace(before, after);
  }

  commit(): void {
    this.#uncommitted.length = 0;
  }

  rollback(): void {
    for (const { before, after } of this.#uncommitted.splice(0)) this.#replace(after, before);
  }

  #replace(before: StoredRow | undefined, after: StoredRow | undefined): void {
    for (const tally of [this.#finished, this.#running]) {
      tally?.add(before, -1);
      tally?.add(after, 1);
    }
  }
}

/** Writes wait for a step, so it must be short. */
const MAX_STEP_MS = 2;
const MAX_STEP_ROWS = 256;
const END = leafLowerBound(LEAF_COUNT);

/** A bucket's usage in one partition, by the time at which it expires (`Tally.#slotOf`). */
type Slots = Map<number, { keys: number; bytes: number }>;

/** The totals of one count. */
class Tally {
  /** The totals include exactly the rows up to this position. */
  through: Uint8Array = new Uint8Array(0);
  readonly #count: UsageCount;
  /** By the bytes of the bucket's name. */
  readonly #buckets: ReadonlyMap<
    string,
    { readonly policy: ConflictPolicy; readonly partitions: Map<number, Slots> }
  >;

  constructor(count: UsageCount) {
    this.#count = count;
    this.#buckets = new Map(
      count.buckets.map(({ name, policy }) => [
        toLatin1(encodeUtf8(name)),
        { policy, partitions: new Map() },
      ]),
    );
  }

  /** Visibility is judged at the start of the count, so that a row is subtracted exactly as it was added. */
  add(row: StoredRow | undefined, sign: 1 | -1): void {
    if (row === undefined || compareBytes(row.position, this.through) > 0) return;
    tryDecode(() => {
      const name = toClientName(decodeRecordKey(row.record)).bucket;
      // The name in a corrupt row can have any length.
      const bucket = name.length > MAX_BUCKET_BYTES ? undefined : this.#buckets.get(toLatin1(name));
      if (bucket === undefined) return;
      const record = decodeRecord(row.record);
      const visible = visibleVersions(record, this.#count.nowMs, bucket.policy);
      if (visible.length === 0) return;
      const partition = partitionOf(row.position, this.#count.partitions);
      const slots: Slots = bucket.partitions.get(partition) ?? new Map();
      bucket.partitions.set(partition, slots);
      const addUntil = (expiresAtMs: number, keys: number, bytes: number): void => {
        const slot = this.#slotOf(expiresAtMs);
        const usage = slots.get(slot) ?? { keys: 0, bytes: 0 };
        slots.set(slot, { keys: usage.keys + sign * keys, bytes: usage.bytes + sign * bytes });
      };
      for (const { lifetime, value } of visible) addUntil(lifetime.expiresAtMs, 0, value.length);
      const isDocumentHidden = record.document !== undefined && visible.every(({ head }) => !head);
      const size = isDocumentHidden ? encodeRecord(withoutDocument(record)).length : row.record.length;
      addUntil(
        visible.reduce((latest, { lifetime }) => Math.max(latest, lifetime.expiresAtMs), 0),
        1,
        record.siblings.reduce((rest, { value }) => rest - value.length, size),
      );
    });
  }

  sum({ buckets, partitions, nowMs }: UsageQuery): UsageReport {
    return buckets.map((name) => {
      const bucket = this.#buckets.get(toLatin1(encodeUtf8(name)));
      if (bucket === undefined) return undefined;
      const total = { keys: 0, bytes: 0 };
      for (const partition of partitions)
        for (const [untilMs, { keys, bytes }] of bucket.partitions.get(partition) ?? []) {
          if (untilMs <= nowMs) continue;
          // Deleting a row that was corrupt when it was counted can make a slot negative.
          total.keys += Math.max(0, keys);
          total.bytes += Math.max(0, bytes);
        }
      return total;
    });
  }

  /**
   * Rounds an expiry time up by at most a second, or an eighth of its distance from the start of the count. That
   * leaves a few hundred slots at most, and a distant expiry gets a finer slot in a later count.
   */
  #slotOf(expiresAtMs: number): number {
    if (expiresAtMs === Infinity) return Infinity;
    const distanceMs = expiresAtMs - this.#count.nowMs;
    let stepMs = 1_000;
    while (16 * stepMs <= distanceMs) stepMs *= 2;
    return this.#count.nowMs + Math.ceil(distanceMs / stepMs) * stepMs;
  }
}

function withoutDocument(record: KeyRecord): KeyRecord {
  const { document: _, ...rest } = record;
  return rest;
}
