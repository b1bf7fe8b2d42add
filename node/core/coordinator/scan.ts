import { isError } from "../errors.ts";
import type { NodeId } from "../node-id.ts";
import type { PageStore } from "../ports/node-store.ts";
import type { PageContent, PageQuery, PageRange, PageRead, PageRow } from "../ports/scan.ts";
import { BucketTable, endOfShard, partitionOf } from "../ring/ring.ts";
import { isStale, PAGE } from "../rpc/replica-endpoints.ts";
import { EncodedRecord } from "../version/context.ts";
import { visibleValues } from "../version/document.ts";
import { compareBytes } from "../version/record.ts";
import { readMerged, type ReadDeps } from "./get.ts";
import {
  beforeDeadline,
  rankNodes,
  type CoordinatorDeps,
  requestError,
  isFencedLocally,
  memoryBudgetExceeded,
  planRequest,
  remainingMs,
  type RequestPlan,
} from "./plan.ts";
import type { RequestError, BucketKey, ScannedRecord, PageResult, PageRequest } from "./types.ts";

/**
 * Coordinates one page of a scan, in position order. Any member can do this. R owners of each partition list
 * their rows; a record on which they agree is returned directly, and any other is read with an ordinary get,
 * which merges and repairs it. Every record is therefore as consistent as a get with the same R.
 *
 * Positions never change, so a scan that resumes after its last position misses no key, however the ring
 * changes.
 */
export function readPage(request: PageRequest, deps: PageDeps & ReadDeps): Promise<PageResult> {
  return new PageScan(request, deps).run();
}

const MAX_ROUNDS = 4;
/**
 * Limits the size of a page's records, or of their buckets and keys in a key listing. The last one may exceed
 * it.
 */
const MAX_PAGE_BYTES = 1024 * 1024;
const MAX_CONCURRENT_GETS = 16;
/** A scan yields to the event loop after running for this long. */
const TIME_SLICE_MS = 2;

class PageScan {
  readonly #request: PageRequest;
  readonly #deps: PageDeps & ReadDeps;
  readonly #first: Uint8Array;
  readonly #through: Uint8Array;
  readonly #buckets = new BucketTable();
  readonly #records: ScannedRecord[] = [];
  /** The cursor: the page is complete up to this position. */
  #after: Uint8Array;
  #bytes = 0;
  #sliceStartMs = 0;

  constructor(request: PageRequest, deps: PageDeps & ReadDeps) {
    const { after, segment = { index: 0, of: 1 } } = request;
    this.#request = request;
    this.#deps = deps;
    this.#first = after ?? endOfShard(segment.index - 1, segment.of);
    this.#after = this.#first;
    this.#through = endOfShard(segment.index, segment.of);
  }

  async run(): Promise<PageResult> {
    const { clock, ring, settings } = this.#deps;
    const timeoutMs = Math.min(
      this.#request.options.timeoutMs ?? settings.requestTimeoutMs,
      settings.maxRequestTimeoutMs,
    );
    const startedMs = clock.monotonicMs();
    let error: RequestError | undefined;
    for (let round = 1; round <= MAX_ROUNDS && !this.#isFull; round++) {
      const timeLeftMs = timeoutMs - (clock.monotonicMs() - startedMs);
      if (round > 1 && timeLeftMs < timeoutMs / 2) break;
      const initialRing = ring.current();
      error = await this.#round(timeLeftMs);
      if (error === memoryBudgetExceeded) return memoryBudgetExceeded;
      if (this.#isAtEnd) return { kind: "page", records: this.#records, next: undefined };
      // If a replica rejected the query because it has a newer ring, this node has fetched it by now and can
      // retry.
      if (error !== undefined && initialRing === ring.current()) break;
    }
    if (error !== undefined && this.#after === this.#first) return error;
    return { kind: "page", records: this.#records, next: this.#after };
  }

  get #isAtEnd(): boolean {
    return compareBytes(this.#after, this.#through) >= 0;
  }

  get #isFull(): boolean {
    return this.#records.length >= this.#request.limit || this.#bytes >= MAX_PAGE_BYTES;
  }

  /** Continues the page from `#after`. Returns the error that stopped it early, if any. */
  async #round(timeoutMs: number): Promise<RequestError | undefined> {
    const plan = this.#plan(anyKey, timeoutMs);
    if (isError(plan)) return plan;
    const { bucket, prefix, limit, projection, reservation } = this.#request;
    const span = {
      after: this.#after,
      through: this.#through,
      bucket,
      prefix,
      content: projection === "records" ? projection : "metadata",
      maxRows: limit - this.#records.length,
    } as const;
    const { lists, complete } = await queryOwners(span, plan, this.#deps);
    for (const { rows } of lists) for (const { record } of rows) reservation?.grow(record?.length ?? 0);
    if (reservation?.isExceeded === true) return memoryBudgetExceeded;
    const end = findPageEnd(lists, complete);
    const error = await this.#appendRows(mergeLists(lists, { end, r: plan.quorum.r }), plan);
    if (error !== undefined || this.#isFull) return error;
    if (compareBytes(end, this.#after) > 0) this.#after = end;
    return complete === span.after ? scanQuorumError(plan) : undefined;
  }

  async #appendRows(rows: readonly MergedRow[], plan: RequestPlan): Promise<RequestError | undefined> {
    this.#sliceStartMs = this.#deps.clock.monotonicMs();
    for (let i = 0; i < rows.length; i += MAX_CONCURRENT_GETS) {
      const batch = rows.slice(i, i + MAX_CONCURRENT_GETS);
      const found = await Promise.all(batch.map((row) => this.#resolveRecord(row, plan)));
      for (const [j, row] of batch.entries()) {
        const record = found[j];
        if (isError(record)) return record;
        if (record !== undefined) this.#appendRecord(row, record, plan);
        this.#after = row.position;
        if (this.#isFull) return undefined;
      }
      await this.#yieldIfDue();
    }
    return undefined;
  }

  /** Returns undefined if no replica has the key. */
  async #resolveRecord({ bucket, key, record }: MergedRow, plan: RequestPlan) {
    if (record !== undefined) return new EncodedRecord(record);
    this.#deps.observer.event({ kind: "scan_record_reread" });
    const timeLeftMs = plan.deadlineMs - this.#deps.clock.monotonicMs();
    // PR = R, because fallback nodes do not count here either.
    const keyPlan = this.#plan({ bucket, key }, timeLeftMs, plan.quorum.r);
    if (isError(keyPlan)) return keyPlan;
    const read = await readMerged({ bucket, key }, keyPlan, this.#deps);
    return read.kind === "failed" ? read : read.found;
  }

  #appendRecord(
    { bucket, key, position }: MergedRow,
    record: EncodedRecord,
    { clusterId, ring }: RequestPlan,
  ): void {
    const { hash } = this.#deps;
    const nowMs = this.#deps.clusterTimeMs();
    const isLww = this.#buckets.find(bucket, ring.buckets)?.conflicts === "last-write-wins";
    if (this.#request.projection === "keys") {
      if (visibleValues(record.decode(), nowMs, isLww).length === 0) return;
      this.#records.push({ bucket, key, siblings: [], context: EMPTY });
      this.#bytes += bucket.length + key.length;
      return;
    }
    const { siblings, context } = record.view({ clusterId, position }, hash, nowMs, isLww);
    if (siblings.length === 0) return;
    this.#records.push({ bucket, key, siblings, context });
    this.#bytes += record.bytes.length;
  }

  #plan(key: BucketKey, timeoutMs: number, pr?: number) {
    const { reservation, options } = this.#request;
    return planRequest({ ...key, options: { ...options, pr, timeoutMs }, reservation }, this.#deps);
  }

  async #yieldIfDue(): Promise<void> {
    const { clock, timers } = this.#deps;
    if (clock.monotonicMs() - this.#sliceStartMs < TIME_SLICE_MS) return;
    await new Promise<void>((resolve) => timers.soon(resolve));
    this.#sliceStartMs = clock.monotonicMs();
  }
}

const EMPTY = new Uint8Array(0);
/** A placeholder for planning, since R and the deadline are the same for every key. */
const anyKey: BucketKey = { bucket: EMPTY, key: EMPTY };

function scanQuorumError({ quorum: { r } }: RequestPlan): RequestError {
  return requestError(
    "quorum_unreachable",
    `scan quorum not reached: fewer than r=${r} owners of the next keys responded before the timeout; ` +
      "retry, or use a smaller r and accept that keys may be missed",
  );
}

export type PageDeps = CoordinatorDeps & { readonly pages: PageStore };

/** The range to read: after < position <= through. */
interface PageSpan extends Pick<PageQuery, "bucket" | "prefix"> {
  readonly after: Uint8Array;
  readonly through: Uint8Array;
  readonly content: Exclude<PageContent, "digests">;
  readonly maxRows: number;
}

/** The intersection of one partition with the span. */
interface PartitionSpan extends Pick<PageSpan, "after" | "through"> {
  /** The owners that have not been queried yet, best first. */
  readonly candidates: NodeId[];
  /** The number of owners that have responded. */
  responded: number;
  /** Whether any of them sent more than digests. */
  hasContent: boolean;
}

/** The maximum fan-out of one round, which keeps the cost of a page independent of the cluster size. */
const MAX_NODES = 16;
const MAX_PARTITIONS = 4_096;
const MAX_BYTES = 1024 * 1024;

/**
 * Queries R owners of each partition, with one request per owner for all its partitions, and replaces an
 * owner that fails with the next one. Fallback nodes do not count, because they hold only hints and a scan
 * must not silently miss keys. `complete` is the position up to which R owners responded, which is
 * `span.after` if the first partition has too few.
 */
async function queryOwners(
  span: PageSpan,
  plan: RequestPlan,
  deps: PageDeps,
): Promise<{ lists: OwnerList[]; complete: Uint8Array }> {
  const { r } = plan.quorum;
  const pending = splitByPartition(span, plan, deps);
  const lists: OwnerList[] = [];
  let complete = pending.at(-1)?.through ?? span.through;
  for (;;) {
    const unavailableIndex = pending.findIndex(
      ({ responded, candidates }) => responded + candidates.length < r,
    );
    if (unavailableIndex >= 0) {
      complete = pending[unavailableIndex]!.after;
      pending.length = unavailableIndex;
    }
    const assignments = assignOwners(pending, span, r);
    if (assignments.size === 0) return { lists, complete };
    // Each node may return twice its even share of the rows, because keys are not distributed exactly evenly.
    const share = Math.min(1, (2 * r) / assignments.size);
    const { bucket, prefix, maxRows } = span;
    const limits = { maxRows: Math.ceil(maxRows * share), maxBytes: Math.ceil(MAX_BYTES * share) };
    const calls = [...assignments].map(async ([node, assignment]) => {
      const query = { ranges: coalesceRanges(assignment), bucket, prefix, ...limits };
      const read = await queryOwner(node, query, plan, deps);
      if (read.status !== "read") return;
      lists.push(read);
      for (const { partition, content } of assignment) {
        partition.responded += 1;
        partition.hasContent ||= content !== "digests";
      }
    });
    await Promise.all(calls);
  }
}

function splitByPartition({ after, through }: PageSpan, plan: RequestPlan, deps: PageDeps): PartitionSpan[] {
  const { partitions } = plan.ring.parameters;
  const spans: PartitionSpan[] = [];
  const nodes = new Set<NodeId>();
  let from = after;
  for (let partition = partitionOf(after, partitions); compareBytes(from, through) < 0; partition++) {
    const end = endOfShard(partition, partitions);
    if (compareBytes(from, end) >= 0) continue;
    const { owners } = deps.ring.routes(partition).read;
    const candidates = rankNodes(owners, plan, deps).filter(deps.countsForQuorum);
    for (const node of candidates) nodes.add(node);
    if (spans.length > 0 && (nodes.size > MAX_NODES || spans.length >= MAX_PARTITIONS)) break;
    const until = compareBytes(end, through) < 0 ? end : through;
    spans.push({ after: from, through: until, candidates, responded: 0, hasContent: false });
    from = until;
  }
  return spans;
}

type Assignment = { readonly partition: PartitionSpan; readonly content: PageContent }[];

/** One owner of each partition is asked for records, and the others for digests. */
function assignOwners(
  pending: readonly PartitionSpan[],
  { content }: PageSpan,
  r: number,
): Map<NodeId, Assignment> {
  const assignments = new Map<NodeId, Assignment>();
  for (const partition of pending) {
    const nodes = partition.candidates.splice(0, r - partition.responded);
    for (const [i, node] of nodes.entries()) {
      const item = { partition, content: i === 0 && !partition.hasContent ? content : "digests" } as const;
      const assignment = assignments.get(node);
      if (assignment === undefined) assignments.set(node, [item]);
      else assignment.push(item);
    }
  }
  return assignments;
}

/** Coalesces adjacent partitions into one range. */
function coalesceRanges(assignment: Assignment): PageRange[] {
  const ranges: PageRange[] = [];
  for (const { partition, content } of assignment) {
    const { after, through } = partition;
    const last = ranges.at(-1);
    if (last?.through === after && last.content === content) ranges[ranges.length - 1] = { ...last, through };
    else ranges.push({ after, through, content });
  }
  return ranges;
}

/** An owner gets half of the remaining time, which leaves enough to try another one. */
async function queryOwner(
  node: NodeId,
  query: PageQuery,
  plan: RequestPlan,
  deps: PageDeps,
): Promise<PageRead> {
  const timeoutMs = remainingMs(plan, deps) / 2;
  const deadlineMs = deps.clock.monotonicMs() + timeoutMs;
  const isLocal = node === deps.self;
  const readFromPeer = async (): Promise<PageRead> => {
    const { status, response } = await deps.rpc.call(
      node,
      PAGE,
      { ringVersion: plan.ring, body: query },
      { timeoutMs },
    );
    if (response === undefined) return { status: "failed", message: status };
    if (!isStale(response)) return response;
    // The failure is reported once this node has the owner's ring, so that the next attempt uses it.
    await deps.ring.catchUp(node, response.replicaRing);
    return { status: "failed", message: response.status };
  };
  const pending = isLocal ? deps.pages.readPage(query) : readFromPeer();
  const read = await beforeDeadline(pending, { deadlineMs }, deps);
  if (read === undefined) return unavailable;
  return isLocal && (isFencedLocally(plan, deps) || !deps.countsForQuorum(node)) ? unavailable : read;
}

const unavailable = { status: "failed", message: "this node cannot serve the scan right now" } as const;

/** The rows that one owner returned. Each partition of a page is listed by R owners. */
export type OwnerList = Pick<Extract<PageRead, { status: "read" }>, "rows" | "through">;

/** A record that at least one owner returned. */
export interface MergedRow extends Pick<PageRow, "position" | "bucket" | "key"> {
  /** The record, if R owners returned the same one. Otherwise it must be read with a get. */
  readonly record: Uint8Array | undefined;
}

/**
 * A page ends at the lowest `through`, because beyond it one owner has not yet listed rows that another may
 * be missing. `limit` is the end if no list is truncated.
 */
export function findPageEnd(lists: readonly OwnerList[], limit: Uint8Array): Uint8Array {
  return lists.reduce(
    (end, { through }) => (through !== undefined && compareBytes(through, end) < 0 ? through : end),
    limit,
  );
}

/**
 * Merges the lists in position order, up to `end`. A record that some owner lacks is not trusted, because
 * either that owner missed a write or the others missed a delete.
 * @param r the number of owners that list a record if all of them have it
 */
export function mergeLists(
  lists: readonly OwnerList[],
  { end, r }: { readonly end: Uint8Array; readonly r: number },
): MergedRow[] {
  const merged: MergedRow[] = [];
  const next = lists.map(() => 0);
  for (;;) {
    let same: PageRow[] = [];
    for (const [i, { rows }] of lists.entries()) {
      const row = rows[next[i]!];
      if (row === undefined) continue;
      const order = same.length === 0 ? 0 : compareBytes(row.position, same[0]!.position);
      if (order < 0) same = [row];
      else if (order === 0) same.push(row);
    }
    const [first] = same;
    if (first === undefined || compareBytes(first.position, end) > 0) return merged;
    for (const [i, { rows }] of lists.entries()) if (same.includes(rows[next[i]!]!)) next[i]! += 1;
    const { position, bucket, key, digest } = first;
    const isAgreed = same.length === r && same.every((row) => compareBytes(row.digest, digest) === 0);
    const record = isAgreed ? same.find((row) => row.record !== undefined)?.record : undefined;
    merged.push({ position, bucket, key, record });
  }
}
