import { compareBytes, toLatin1, tryDecode } from "../../codec/bytes.ts";
import { isError } from "../../errors.ts";
import type { NodeId } from "../../node-id.ts";
import type { PageStore } from "../../ports/node-store.ts";
import { readError } from "../../ports/replica-store.ts";
import { type ListQuery, type PageRead, type PageRow, partitionsIn } from "../../ports/scan.ts";
import type { Endpoint } from "../../rpc/endpoint.ts";
import { type FencedRequest, isRingOutdated, type OutdatedRing } from "../../rpc/replica-endpoints.ts";
import { decodeFully } from "../../storage/rows.ts";
import { lastChangeMs, lastWriteMs } from "../../version/age.ts";
import { EncodedRecord } from "../../version/context.ts";
import { kindOf, visibleLifetimes } from "../../version/kind.ts";
import type { KeyRecord } from "../../version/record.ts";
import {
  beforeDeadline,
  type CoordinatorDeps,
  requestError,
  isFencedLocally,
  memoryBudgetExceeded,
  planRequest,
  type RequestPlan,
} from "../quorum/plan.ts";
import { explainFailures, FAILURE_CAUSES } from "../quorum/quorum-failure.ts";
import { keyUndecodable, readMerged, type ReadDeps } from "../quorum/read.ts";
import type { RequestError, BucketKey, ScannedRecord, PageResult, PageRequest } from "../types.ts";

/**
 * Coordinates one page of a scan (scan.ts) or of a range read (range.ts). Any member can do this. R owners
 * list their rows; a record on which they agree is returned directly, and any other is read with an ordinary
 * get, which merges and repairs it. Every record is therefore as consistent as a get with the same R.
 *
 * A row's cursor never changes, so a reader that resumes after its last cursor misses no key, however the ring
 * changes.
 */
export function readPage(source: PageSource, request: PageOptions, deps: ReadDeps): Promise<PageResult> {
  return new PageScan(source, request, deps).run();
}

export type PageDeps = CoordinatorDeps & { readonly pages: PageStore };

type PageOptions = Pick<
  PageRequest,
  "limit" | "projection" | "writtenBeforeMs" | "options" | "reservation" | "trace"
>;

/** The rows that a page is read from: those with after < cursor <= through. */
export interface PageSource {
  readonly order: RowOrder;
  readonly after: Uint8Array;
  readonly through: Uint8Array;
  /** The key whose plan `list` receives. */
  readonly planKey: BucketKey;
  /** The most calls of `list` for one page. A page also ends after half of its timeout. */
  readonly maxRounds: number;
  /**
   * Queries R owners for the rows that follow `after`. Fallback nodes do not count, because they hold only
   * hints and a page must not silently miss keys.
   */
  list(span: { readonly after: Uint8Array; readonly maxRows: number }, plan: RequestPlan): Promise<Listing>;
}

export interface Listing {
  readonly lists: readonly OwnerList[];
  /** The cursor up to which R owners responded, which is `after` itself if there were too few. */
  readonly complete: Uint8Array;
  /** The positions of the rows of which no owner has an intact copy (unreadable.ts). */
  readonly unreadable: readonly Uint8Array[];
}

export interface RowOrder {
  /** The field of a row that is its cursor. */
  readonly cursor: "position" | "key";
  /** Negative if `a` is read before `b`. */
  readonly compare: (a: Uint8Array, b: Uint8Array) => number;
}

/**
 * Limits the size of a page's records, or of their buckets and keys in a key listing. The last one may exceed
 * it.
 */
const MAX_PAGE_BYTES = 1024 * 1024;
/** Limits the memory that a page reserves for listed records, including those that turn out to be deleted. */
const MAX_LISTED_BYTES = 16 * MAX_PAGE_BYTES;
const MAX_CONCURRENT_GETS = 16;
/** A page yields to the event loop after running for this long. */
const TIME_SLICE_MS = 2;

/** A record that is decoded only once. The constructor throws MalformedBytes. */
class DecodedRecord extends EncodedRecord {
  readonly #record = decodeFully(this.bytes);

  override decode(): KeyRecord {
    return this.#record;
  }
}

class PageScan {
  readonly #source: PageSource;
  readonly #request: PageOptions;
  readonly #deps: ReadDeps;
  readonly #records: ScannedRecord[] = [];
  /** Positions. Several rounds can report the same one. */
  readonly #unreadable = new Map<string, Uint8Array>();
  /** The page is complete up to this cursor. */
  #after: Uint8Array;
  #bytes = 0;
  #listedBytes = 0;
  #expiredBytes = 0;
  #renewable = 0;
  #sliceStartMs = 0;

  constructor(source: PageSource, request: PageOptions, deps: ReadDeps) {
    this.#source = source;
    this.#request = request;
    this.#deps = deps;
    this.#after = source.after;
  }

  async run(): Promise<PageResult> {
    const { clock, ring, settings } = this.#deps;
    const timeoutMs = Math.min(
      this.#request.options.timeoutMs ?? settings.requestTimeoutMs,
      settings.maxRequestTimeoutMs,
    );
    const startedMs = clock.monotonicMs();
    let error: RequestError | undefined;
    for (let round = 1; round <= this.#source.maxRounds && !this.#isFull; round++) {
      const timeLeftMs = timeoutMs - (clock.monotonicMs() - startedMs);
      if (round > 1 && (timeLeftMs < timeoutMs / 2 || this.#listedBytes >= MAX_LISTED_BYTES)) break;
      const initialRing = ring.current();
      error = await this.#round(timeLeftMs);
      if (error === memoryBudgetExceeded) return memoryBudgetExceeded;
      if (this.#isAtEnd) return this.#toPage(undefined);
      // If a replica rejected the query because it has a newer ring, this node has fetched it by now and can
      // retry.
      if (error !== undefined && initialRing === ring.current()) break;
    }
    if (error !== undefined && this.#after === this.#source.after) return error;
    return this.#toPage(this.#after);
  }

  #toPage(next: Uint8Array | undefined): PageResult {
    const expiredBytes = this.#expiredBytes;
    // An unreadable item has no known sort key, so every page of a range counts it.
    const unreadable = [...this.#unreadable.values()].filter(
      (position) => this.#source.order.cursor === "key" || compareBytes(position, this.#after) <= 0,
    ).length;
    return {
      kind: "page",
      records: this.#records,
      next,
      ...(expiredBytes > 0 && { expiredBytes }),
      ...(this.#renewable > 0 && { renewable: this.#renewable }),
      ...(unreadable > 0 && { unreadable }),
    };
  }

  get #isAtEnd(): boolean {
    return this.#source.order.compare(this.#after, this.#source.through) >= 0;
  }

  get #isFull(): boolean {
    return this.#records.length >= this.#request.limit || this.#bytes >= MAX_PAGE_BYTES;
  }

  /** Continues the page from `#after`. Returns the error that stopped it early, if any. */
  async #round(timeoutMs: number): Promise<RequestError | undefined> {
    const { order, planKey } = this.#source;
    const plan = this.#plan(planKey, timeoutMs);
    if (isError(plan)) return plan;
    const { limit, reservation } = this.#request;
    const span = { after: this.#after, maxRows: limit - this.#records.length };
    const { lists, complete, unreadable } = await this.#source.list(span, plan);
    for (const position of unreadable) this.#unreadable.set(toLatin1(position), position);
    const bytes = lists
      .flatMap(({ rows }) => rows)
      .reduce((sum, { record }) => sum + (record?.length ?? 0), 0);
    this.#listedBytes += bytes;
    reservation?.grow(bytes);
    if (reservation?.isExceeded === true) return memoryBudgetExceeded;
    const end = findPageEnd(lists, complete, order);
    const rows = mergeLists(lists, { end, r: plan.quorum.r, order });
    const error = await this.#appendRows(rows, plan);
    if (error !== undefined || this.#records.length >= limit) return error;
    // If the page fills up exactly with the last row, it needs no cursor, which a watch would report as truncation.
    if (this.#isFull && this.#after !== rows.at(-1)![order.cursor]) return undefined;
    if (order.compare(end, this.#after) > 0) this.#after = end;
    return complete === span.after ? pageQuorumError(plan, this.#deps) : undefined;
  }

  async #appendRows(rows: readonly MergedRow[], plan: RequestPlan): Promise<RequestError | undefined> {
    this.#sliceStartMs = this.#deps.clock.monotonicMs();
    for (let i = 0; i < rows.length; i += MAX_CONCURRENT_GETS) {
      const batch = rows.slice(i, i + MAX_CONCURRENT_GETS);
      const agreed = batch.map(({ record }) => record && tryDecode(() => new DecodedRecord(record)));
      const found = agreed.includes(undefined)
        ? await Promise.all(batch.map(async (row, j) => agreed[j] ?? this.#reread(row, plan)))
        : agreed;
      for (const [j, row] of batch.entries()) {
        const record = found[j];
        if (isError(record)) return record;
        if (record !== undefined && kindOf(row) === "documents")
          await this.#deps.steps.run(record.bytes.length, () => this.#appendRecord(row, record, plan));
        else if (record !== undefined) this.#appendRecord(row, record, plan);
        this.#after = row[this.#source.order.cursor];
        if (this.#isFull) return undefined;
      }
      await this.#yieldIfDue();
    }
    return undefined;
  }

  /** Returns undefined if no replica has the key, or if it is lost or undecodable. */
  async #reread({ bucket, key }: MergedRow, plan: RequestPlan) {
    this.#deps.observer.event({ kind: "scan_record_reread" });
    const timeLeftMs = plan.deadlineMs - this.#deps.clock.monotonicMs();
    // PR = R, because fallback nodes do not count here either.
    const keyPlan = this.#plan({ bucket, key }, timeLeftMs, plan.quorum.r);
    if (isError(keyPlan)) return keyPlan;
    const read = await readMerged({ bucket, key }, keyPlan, this.#deps);
    if (read.kind !== "failed") return read.found;
    if (read.code !== "key_lost" && read !== keyUndecodable) return read;
    this.#unreadable.set(toLatin1(keyPlan.position), keyPlan.position);
    return undefined;
  }

  #appendRecord(
    { bucket, key, position }: MergedRow,
    record: EncodedRecord,
    { clusterId }: RequestPlan,
  ): void {
    const { hash } = this.#deps;
    const nowMs = this.#deps.clusterTimeMs();
    if (!this.#isOldEnough(record, nowMs)) return;
    if (this.#request.projection === "keys" || this.#request.projection === "names") {
      if (visibleLifetimes(record.decode(), nowMs).length === 0) return;
      this.#records.push({ bucket, key, siblings: [], context: undefined });
      this.#bytes += bucket.length + key.length;
      return;
    }
    const { siblings, context } = record.view({ clusterId, position }, hash, nowMs);
    const isMissingDocument = siblings.length === 0 && kindOf({ bucket, key }) === "documents";
    if (isMissingDocument && visibleLifetimes(record.decode(), 0).length > 0)
      this.#expiredBytes += record.bytes.length;
    if (siblings.length === 0) return;
    this.#records.push({ bucket, key, siblings, context });
    this.#bytes += record.bytes.length;
  }

  #isOldEnough(encoded: EncodedRecord, nowMs: number): boolean {
    const { writtenBeforeMs } = this.#request;
    if (writtenBeforeMs === undefined) return true;
    const record = encoded.decode();
    if (lastWriteMs(record) < writtenBeforeMs) return true;
    if (lastChangeMs(record) < writtenBeforeMs && visibleLifetimes(record, nowMs).length > 0)
      this.#renewable += 1;
    return false;
  }

  #plan(key: BucketKey, timeoutMs: number, pr?: number) {
    const { reservation, trace, options } = this.#request;
    return planRequest({ ...key, options: { ...options, pr, timeoutMs }, reservation, trace }, this.#deps);
  }

  async #yieldIfDue(): Promise<void> {
    const { clock, timers } = this.#deps;
    if (clock.monotonicMs() - this.#sliceStartMs < TIME_SLICE_MS) return;
    await new Promise<void>((resolve) => timers.soon(resolve));
    this.#sliceStartMs = clock.monotonicMs();
  }
}

/** A page may span partitions, so the error describes all members instead of the owners of one key. */
function pageQuorumError({ quorum: { r }, ring }: RequestPlan, deps: CoordinatorDeps): RequestError {
  const causes = ring.members.map(({ id }) => {
    if (!deps.isHealthy(id)) return FAILURE_CAUSES.unreachable;
    return deps.countsForQuorum(id) ? undefined : FAILURE_CAUSES.recovering;
  });
  const isExplained = causes.some((cause) => cause !== undefined);
  return requestError(
    "quorum_unreachable",
    `read quorum not reached: fewer than r=${r} owners of the next keys could list them all` +
      `${isExplained ? "" : ", because they were too slow or overloaded"}. ` +
      explainFailures(causes, "cluster", "nodes"),
  );
}

/** One owner's part of `PageSource.list`. */
interface OwnerQuery<Query> {
  readonly endpoint: Endpoint<FencedRequest<Query>, PageRead | OutdatedRing>;
  readonly query: Query;
  readonly readLocally: () => Promise<PageRead>;
  readonly timeoutMs: number;
}

export async function queryOwner<Query extends ListQuery>(
  node: NodeId,
  { endpoint, query, readLocally, timeoutMs }: OwnerQuery<Query>,
  plan: RequestPlan,
  deps: CoordinatorDeps,
): Promise<PageRead> {
  const deadlineMs = deps.clock.monotonicMs() + timeoutMs;
  const isLocal = node === deps.self;
  const readFromPeer = async (): Promise<PageRead> => {
    const { status, response } = await deps.rpc.call(
      node,
      endpoint,
      { ringVersion: plan.ring, body: query },
      { timeoutMs, calls: plan.trace?.calls },
    );
    if (response === undefined) return readError(status);
    if (!isRingOutdated(response)) return response;
    // The failure is reported once this node has the owner's ring, so that the next attempt uses it.
    await deps.ring.catchUp(node, response.replicaRing);
    return readError(response.kind);
  };
  const pending = isLocal ? readLocally() : readFromPeer();
  const read = await beforeDeadline(pending, { deadlineMs }, deps);
  if (read === undefined) return unavailable;
  if (!isLocal) return read;
  const partitions = partitionsIn(query, plan.ring.parameters.partitions, deps.hash);
  return isFencedLocally(plan, deps) || !deps.countsForQuorum(node, partitions) ? unavailable : read;
}

const unavailable = readError("this node cannot serve the page right now");

/** The rows that one owner returned. Each partition of a page is listed by R owners. */
export type OwnerList = Pick<Extract<PageRead, { kind: "read" }>, "rows" | "through">;

/** A record that at least one owner returned. */
interface MergedRow extends Pick<PageRow, "position" | "bucket" | "key"> {
  /** The record, if R owners returned the same one. Otherwise it must be read with a get. */
  readonly record: Uint8Array | undefined;
}

/**
 * A page ends at the nearest `through`, because beyond it one owner has not yet listed rows that another may
 * be missing. `limit` is the end if no list is truncated.
 */
export function findPageEnd(
  lists: readonly OwnerList[],
  limit: Uint8Array,
  { compare }: RowOrder,
): Uint8Array {
  return lists.reduce(
    (end, { through }) => (through !== undefined && compare(through, end) < 0 ? through : end),
    limit,
  );
}

/**
 * Merges the lists in order, up to `end`. A record that some owner lacks is not trusted, because
 * either that owner missed a write or the others missed a delete.
 * @param r the number of owners that list a record if all of them have it
 */
export function mergeLists(
  lists: readonly OwnerList[],
  {
    end,
    r,
    order: { cursor, compare },
  }: { readonly end: Uint8Array; readonly r: number; readonly order: RowOrder },
): MergedRow[] {
  const merged: MergedRow[] = [];
  const next = lists.map(() => 0);
  for (;;) {
    let same: PageRow[] = [];
    for (let i = 0; i < lists.length; i++) {
      const row = lists[i]!.rows[next[i]!];
      if (row === undefined) continue;
      const order = same.length === 0 ? 0 : compare(row[cursor], same[0]![cursor]);
      if (order < 0) same = [row];
      else if (order === 0) same.push(row);
    }
    const [first] = same;
    if (first === undefined || compare(first[cursor], end) > 0) return merged;
    for (let i = 0; i < lists.length; i++) if (same.includes(lists[i]!.rows[next[i]!]!)) next[i]! += 1;
    const { position, bucket, key, digest } = first;
    const isAgreed = same.length >= r && same.every((row) => compareBytes(row.digest, digest) === 0);
    const record = isAgreed ? same.find((row) => row.record !== undefined)?.record : undefined;
    merged.push({ position, bucket, key, record });
  }
}
