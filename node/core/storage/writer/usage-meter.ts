import { encodeUtf8, toLatin1, tryDecode } from "../../codec/bytes.ts";
import type { Database, StoredRow } from "../../ports/database.ts";
import { LEAF_COUNT } from "../../ports/replica-store.ts";
import type { Clock } from "../../ports/runtime.ts";
import type { UsageCount, UsageQuery, UsageReport } from "../../ports/usage.ts";
import { MAX_BUCKET_BYTES, partitionOf } from "../../ring/ring.ts";
import { decodeRecord } from "../../version/codec.ts";
import { toClientName } from "../../version/item-name.ts";
import { compareBytes, valuesExpireAt } from "../../version/record.ts";
import { leafLowerBound } from "../merkle/leaves.ts";
import { decodeRecordKey } from "../rows.ts";

/**
 * Measures the buckets that have a quota (coordinator/quotas.ts), by partition and in memory only. A count
 * walks through data.db in short steps between writes, and every change to a row that it has passed is added as
 * a delta. A finished count therefore stays exact, whether a client, repair or garbage collection changes a row.
 *
 * Only the next count accounts for a row that was corrupt, or whose value has expired while it stays on disk.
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

/** The totals of one count. */
class Tally {
  /** The totals include exactly the rows up to this position. */
  through: Uint8Array = new Uint8Array(0);
  readonly #count: UsageCount;
  /** By the bytes of the bucket's name, and then by partition. */
  readonly #totals: ReadonlyMap<string, { readonly keys: Float64Array; readonly bytes: Float64Array }>;

  constructor(count: UsageCount) {
    this.#count = count;
    const zeros = (): Float64Array => new Float64Array(count.partitions);
    this.#totals = new Map(
      count.buckets.map((name) => [toLatin1(encodeUtf8(name)), { keys: zeros(), bytes: zeros() }]),
    );
  }

  /** Expiry is judged at the start of the count, so that a row is subtracted exactly as it was added. */
  add(row: StoredRow | undefined, sign: 1 | -1): void {
    if (row === undefined || compareBytes(row.position, this.through) > 0) return;
    const { record, position } = row;
    tryDecode(() => {
      const { bucket } = toClientName(decodeRecordKey(record));
      // The name in a corrupt row can have any length.
      const totals = bucket.length > MAX_BUCKET_BYTES ? undefined : this.#totals.get(toLatin1(bucket));
      if (totals === undefined || valuesExpireAt(decodeRecord(record)) <= this.#count.nowMs) return;
      const partition = partitionOf(position, this.#count.partitions);
      totals.keys[partition]! += sign;
      totals.bytes[partition]! += sign * record.length;
    });
  }

  sum({ buckets, partitions }: UsageQuery): UsageReport {
    // Deleting a row that was corrupt when it was counted can make a total negative.
    const sum = (values: Float64Array): number =>
      partitions.reduce((total, partition) => total + Math.max(0, values[partition] ?? 0), 0);
    return buckets.map((name) => {
      const totals = this.#totals.get(toLatin1(encodeUtf8(name)));
      return totals && { keys: sum(totals.keys), bytes: sum(totals.bytes) };
    });
  }
}
