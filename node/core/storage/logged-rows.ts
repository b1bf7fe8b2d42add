import { compareBytes, toLatin1 } from "../codec/bytes.ts";
import { coreError } from "../errors.ts";
import { InFlightMap } from "../in-flight-map.ts";
import type { LoggedRow, ReplicaQuery, ReplicaRead, StoreResult } from "../ports/replica-store.ts";
import type { CancelTimer, Digester, Timers } from "../ports/runtime.ts";
import {
  type BucketsQuery,
  matchesQuery,
  type PageQuery,
  type PageRead,
  type PageRow,
} from "../ports/scan.ts";
import { decodeRecord, encodeRecord } from "../version/codec.ts";
import { visibleLifetimes } from "../version/kind.ts";
import { hasDot } from "../version/record.ts";
import { attachSuperseded } from "../version/superseded.ts";
import { covers } from "../version/vector-clock.ts";
import { indexKeyOf } from "./bucket-index.ts";
import { NO_DIGEST } from "./reader/page.ts";
import { decodeRecordKey, sameKey } from "./rows.ts";
import { WRITE_TIMED_OUT, WRITE_TIMEOUT_MS } from "./timeouts.ts";

/** How long entries stay in the log. Whatever else the writer does has to apply them first, so they must be few. */
const APPLY_AFTER_MS = 50;
const RETRY_AFTER_MS = 1_000;
const MAX_WAITING = 4_096;

const tooManyWaiting = coreError(
  "overloaded",
  "node overloaded: too many reads are waiting for the disk; retry",
);
const timedOut = coreError("storage_lost", WRITE_TIMED_OUT);

/**
 * The main thread's view of the commit log (writer/commit-log.ts). The reader threads see only data.db, so this class
 * has the rows that are acknowledged but not there yet, and asks the writer to apply them.
 *
 * Invariant: every read sees every write that was acknowledged before it began. Gets and listings add the logged rows
 * to what they have read, with the functions below. Repairs wait for `applied`.
 */
export class LoggedRows {
  readonly #timers: Timers;
  readonly #applyLog: () => Promise<StoreResult>;
  /** By position. */
  readonly #rows = new InFlightMap<string, LoggedRow>();
  readonly #waiting = new Set<(result: StoreResult) => void>();
  #isApplying = false;
  #isStopped = false;
  #cancelTimer: CancelTimer | undefined;

  /** @param applyLog sends the writer a command that only applies the log */
  constructor(timers: Timers, applyLog: () => Promise<StoreResult>) {
    this.#timers = timers;
    this.#applyLog = applyLog;
  }

  get isEmpty(): boolean {
    return this.#rows.size === 0;
  }

  /** Whether the writer has yet to apply some rows, and still can. */
  get isPending(): boolean {
    return !this.isEmpty && !this.#isStopped;
  }

  get(position: Uint8Array): LoggedRow | undefined {
    return this.isEmpty ? undefined : this.#rows.get(toLatin1(position));
  }

  all(): LoggedRow[] {
    return Array.from(this.#rows, ([, row]) => row);
  }

  /** Call this before the write's caller learns that it is durable. */
  add(row: LoggedRow): void {
    const key = toLatin1(row.position);
    const earlier = this.#rows.get(key);
    this.#rows.set(
      key,
      earlier === undefined
        ? row
        : {
            ...row,
            storedDigest: earlier.storedDigest,
            localActor: row.localActor ?? earlier.localActor,
            replaced: [...earlier.replaced, ...row.replaced],
          },
    );
    this.#schedule(APPLY_AFTER_MS);
  }

  /** Call this when the databases have all entries. */
  clear(): void {
    this.#rows.clear();
    this.#cancelTimer?.();
    this.#cancelTimer = undefined;
  }

  /** Call this when the writer is gone. The rows stay, because the readers may still answer. */
  stop(): void {
    this.#isStopped = true;
    this.#cancelTimer?.();
  }

  /**
   * Resolves once the databases have the writes that are acknowledged by now. Resolves to an error if the disk fails or
   * hangs for 30 s, or if 4,096 callers are waiting.
   */
  applied(): Promise<StoreResult> {
    if (this.isEmpty) return Promise.resolve({ kind: "ok" });
    if (this.#isStopped || this.#waiting.size >= MAX_WAITING) return Promise.resolve(tooManyWaiting);
    return new Promise((resolve) => {
      const settle = (result: StoreResult): void => {
        cancel();
        this.#waiting.delete(settle);
        resolve(result);
      };
      const cancel = this.#timers.after(WRITE_TIMEOUT_MS, () => settle(timedOut));
      this.#waiting.add(settle);
      this.#apply();
    });
  }

  /** Callers share a command, because the writer acknowledges no later write before it. */
  #apply(): void {
    if (this.#isApplying) return;
    this.#isApplying = true;
    void this.#applyLog().then((result) => {
      this.#isApplying = false;
      for (const settle of this.#waiting) settle(result);
      this.#schedule(result.kind === "ok" ? APPLY_AFTER_MS : RETRY_AFTER_MS);
    });
  }

  #schedule(delayMs: number): void {
    if (!this.isPending) return;
    this.#cancelTimer ??= this.#timers.after(delayMs, () => {
      this.#cancelTimer = undefined;
      this.#apply();
    });
  }
}

/**
 * Returns what `query` will read once the logged row has replaced the `stored` one. Undefined if only data.db can tell,
 * as for a hint, a damaged row or a key collision. That includes a stored row that is not the expected one, because it
 * may be a later one, which another read has already returned.
 */
export function readWithLoggedRow(
  stored: ReplicaRead,
  { record, digest, storedDigest, localActor }: LoggedRow,
  query: ReplicaQuery,
): ReplicaRead | undefined {
  const isPlain = stored.kind === "found" && stored.hintFor.length === 0 && stored.recovering === undefined;
  const isExpected =
    storedDigest === undefined
      ? stored.kind === "not_found"
      : isPlain && compareBytes(stored.digest, storedDigest) === 0;
  if (!isExpected) return undefined;
  if (!sameKey(decodeRecordKey(record), query)) return undefined;
  if (query.want === "digest") return { kind: "found", record: undefined, digest, hintFor: [] };
  const actor = localActor ?? (isPlain ? stored.localActor : undefined) ?? "";
  return { kind: "found", record, digest, hintFor: [], localActor: actor };
}

/**
 * Returns the read of a retry, which lists its first attempt if this node has seen that replaced (version/superseded.ts).
 * @param current the key's record, with the logged row
 * @param stored the retry's record from data.db, which must have been read after `current`
 */
export function retryWithLoggedRow(
  { current, stored }: Readonly<Record<"current" | "stored", ReplicaRead>>,
  { replaced }: LoggedRow,
  { retry, want }: ReplicaQuery,
  hash: Digester,
): ReplicaRead {
  if (current.kind !== "found") return current;
  if (stored.kind === "failed" || stored.kind === "corrupt") return stored;
  const copy = decodeRecord(current.record!);
  const inDatabase = stored.kind === "found" ? (decodeRecord(stored.record!).superseded ?? []) : [];
  const first = [...inDatabase, ...replaced].find(
    (each) =>
      each.requestHash === retry!.requestHash && covers(copy.vectorClock, each.dot) && !hasDot(copy, each),
  );
  const record = encodeRecord(attachSuperseded(copy, first === undefined ? [] : [first]));
  const { localActor: _, ...read } = current;
  return { ...read, record: want === "record" ? record : undefined, digest: hash.md5(record) };
}

/** Lists the logged rows without their records, which makes the coordinator read their keys with gets. */
export function pageWithLoggedRows(page: PageRead, logged: readonly LoggedRow[], query: PageQuery): PageRead {
  if (page.kind === "failed") return page;
  const isListed = ({ position }: LoggedRow): boolean =>
    compareBytes(position, page.through ?? position) <= 0 &&
    query.ranges.some(
      ({ after, through }) => compareBytes(after, position) < 0 && compareBytes(position, through) <= 0,
    );
  const added = logged
    .filter(isListed)
    .map(toNamedRow)
    .filter((row) => matchesQuery(row, query));
  if (added.length === 0) return page;
  // The sort is stable, so of two rows with one position, the logged one comes first and stays.
  const rows = [...added, ...page.rows]
    .sort((a, b) => compareBytes(a.position, b.position))
    .filter(({ position }, i, all) => i === 0 || compareBytes(all[i - 1]!.position, position) < 0);
  return { ...page, rows };
}

/** Adds the buckets of the logged values. The coordinator sorts the rows, and drops repeats and those beyond its page. */
export function bucketsWithLoggedRows(
  page: PageRead,
  logged: readonly LoggedRow[],
  { after, nowMs }: BucketsQuery,
): PageRead {
  if (page.kind === "failed") return page;
  const added = logged
    .filter(({ record }) => visibleLifetimes(decodeRecord(record), nowMs).length > 0)
    .map(toNamedRow)
    .filter(({ bucket }) => compareBytes(indexKeyOf(bucket), after) > 0);
  return { ...page, rows: [...page.rows, ...added] };
}

function toNamedRow({ position, record }: LoggedRow): PageRow {
  const { bucket, key } = decodeRecordKey(record);
  return { position, digest: NO_DIGEST, bucket, key, record: undefined };
}
