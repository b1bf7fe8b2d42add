import { isError } from "../errors.ts";
import type { NodeId } from "../node-id.ts";
import type { PageStore } from "../ports/node-store.ts";
import type { PageContent, PageQuery, PageRange, PageRead, PageRow } from "../ports/scan.ts";
import { BucketTable, endOfShare, partitionOf } from "../ring/ring.ts";
import { isStale, PAGE } from "../rpc/replica-endpoints.ts";
import { KnownRecord } from "../version/context.ts";
import { compareBytes, latestValue, visibleSiblings } from "../version/record.ts";
import { readMerged, type ReadDeps } from "./get.ts";
import {
  beforeDeadline,
  bestFirst,
  type CoordinatorDeps,
  failure,
  isFencedHere,
  noRoom,
  planRequest,
  remainingMs,
  type RequestPlan,
} from "./plan.ts";
import type { Failure, KeyOfBucket, ListedRecord, PageResult, PageRequest } from "./types.ts";

/**
 * Coordinates one page of a scan, in position order. Any member can do this. R owners of each partition list
 * their rows; a record on which they agree is returned directly, and any other is read with an ordinary get,
 * which merges and repairs it. Every record is therefore as consistent as a get with the same R.
 *
 * Positions never change, so a scan that resumes after its last position misses no key, however the ring
 * changes.
 */
export function readPage(request: PageRequest, parts: PageDeps & ReadDeps): Promise<PageResult> {
  return new PageReading(request, parts).run();
}

const MAX_ROUNDS = 4;
/**
 * Limits the size of a page's records, or of their buckets and keys in a key listing. The last one may exceed
 * it.
 */
const MAX_PAGE_BYTES = 1024 * 1024;
const GETS_AT_ONCE = 16;
/** A scan yields to the event loop after running for this long. */
const MAX_TURN_MS = 2;

class PageReading {
  readonly #request: PageRequest;
  readonly #parts: PageDeps & ReadDeps;
  readonly #first: Uint8Array;
  readonly #through: Uint8Array;
  readonly #buckets = new BucketTable();
  readonly #records: ListedRecord[] = [];
  /** The cursor: the page is complete up to this position. */
  #after: Uint8Array;
  #bytes = 0;
  #turnSinceMs = 0;

  constructor(request: PageRequest, parts: PageDeps & ReadDeps) {
    const { after, segment = { index: 0, of: 1 } } = request;
    this.#request = request;
    this.#parts = parts;
    this.#first = after ?? endOfShare(segment.index - 1, segment.of);
    this.#after = this.#first;
    this.#through = endOfShare(segment.index, segment.of);
  }

  async run(): Promise<PageResult> {
    const { clock, ring, settings } = this.#parts;
    const timeoutMs = Math.min(
      this.#request.options.timeoutMs ?? settings.requestTimeoutMs,
      settings.maxRequestTimeoutMs,
    );
    const startedMs = clock.monotonicMs();
    let failed: Failure | undefined;
    for (let round = 1; round <= MAX_ROUNDS && !this.#isFull; round++) {
      const leftMs = timeoutMs - (clock.monotonicMs() - startedMs);
      if (round > 1 && leftMs < timeoutMs / 2) break;
      const planned = ring.current();
      failed = await this.#round(leftMs);
      if (failed === noRoom) return noRoom;
      if (this.#isAtEnd) return { kind: "page", records: this.#records, next: undefined };
      // If a replica rejected the query because it has a newer ring, this node has fetched it by now and can
      // retry.
      if (failed !== undefined && planned === ring.current()) break;
    }
    if (failed !== undefined && this.#after === this.#first) return failed;
    return { kind: "page", records: this.#records, next: this.#after };
  }

  get #isAtEnd(): boolean {
    return compareBytes(this.#after, this.#through) >= 0;
  }

  get #isFull(): boolean {
    return this.#records.length >= this.#request.limit || this.#bytes >= MAX_PAGE_BYTES;
  }

  /** Continues the page from `#after`. Returns the error that stopped it early, if any. */
  async #round(timeoutMs: number): Promise<Failure | undefined> {
    const plan = this.#plan(anyKey, timeoutMs);
    if (isError(plan)) return plan;
    const { bucket, prefix, limit, shows, reservation } = this.#request;
    const span = {
      after: this.#after,
      through: this.#through,
      bucket,
      prefix,
      content: shows === "records" ? shows : "outlines",
      maxRows: limit - this.#records.length,
    } as const;
    const { lists, complete } = await askOwners(span, plan, this.#parts);
    for (const { rows } of lists) for (const { record } of rows) reservation?.grow(record?.length ?? 0);
    if (reservation?.isOver === true) return noRoom;
    const end = endOfPage(lists, complete);
    const failed = await this.#take(mergeLists(lists, { end, r: plan.quorum.r }), plan);
    if (failed !== undefined || this.#isFull) return failed;
    if (compareBytes(end, this.#after) > 0) this.#after = end;
    return complete === span.after ? tooFewOwners(plan) : undefined;
  }

  async #take(rows: readonly MergedRow[], plan: RequestPlan): Promise<Failure | undefined> {
    this.#turnSinceMs = this.#parts.clock.monotonicMs();
    for (let i = 0; i < rows.length; i += GETS_AT_ONCE) {
      const some = rows.slice(i, i + GETS_AT_ONCE);
      const found = await Promise.all(some.map((row) => this.#recordOf(row, plan)));
      for (const [j, row] of some.entries()) {
        const record = found[j];
        if (isError(record)) return record;
        if (record !== undefined) this.#show(row, record, plan);
        this.#after = row.position;
        if (this.#isFull) return undefined;
      }
      await this.#giveWay();
    }
    return undefined;
  }

  /** Returns undefined if no replica has the key. */
  async #recordOf({ bucket, key, record }: MergedRow, plan: RequestPlan) {
    if (record !== undefined) return new KnownRecord(record);
    this.#parts.observer.event({ kind: "scan_record_reread" });
    const leftMs = plan.deadlineMs - this.#parts.clock.monotonicMs();
    // PR = R, because fallback nodes do not count here either.
    const keyPlan = this.#plan({ bucket, key }, leftMs, plan.quorum.r);
    if (isError(keyPlan)) return keyPlan;
    const read = await readMerged({ bucket, key }, keyPlan, this.#parts);
    return read.kind === "failed" ? read : read.found;
  }

  #show({ bucket, key, position }: MergedRow, record: KnownRecord, { clusterId, ring }: RequestPlan): void {
    const { hash } = this.#parts;
    const nowMs = this.#parts.clusterTimeMs();
    const isLww = this.#buckets.find(bucket, ring.buckets)?.conflicts === "latest";
    if (this.#request.shows === "keys") {
      const visible = isLww ? latestValue : visibleSiblings;
      if (visible(record.decode(), nowMs).length === 0) return;
      this.#records.push({ bucket, key, siblings: [], context: nothing });
      this.#bytes += bucket.length + key.length;
      return;
    }
    const { siblings, context } = record.show({ clusterId, position }, hash, nowMs, isLww);
    if (siblings.length === 0) return;
    this.#records.push({ bucket, key, siblings, context });
    this.#bytes += record.bytes.length;
  }

  #plan(key: KeyOfBucket, timeoutMs: number, pr?: number) {
    const { reservation, options } = this.#request;
    return planRequest({ ...key, options: { ...options, pr, timeoutMs }, reservation }, this.#parts);
  }

  async #giveWay(): Promise<void> {
    const { clock, timers } = this.#parts;
    if (clock.monotonicMs() - this.#turnSinceMs < MAX_TURN_MS) return;
    await new Promise<void>((resolve) => timers.soon(resolve));
    this.#turnSinceMs = clock.monotonicMs();
  }
}

const nothing = new Uint8Array(0);
/** A placeholder for planning, since R and the deadline are the same for every key. */
const anyKey: KeyOfBucket = { bucket: nothing, key: nothing };

function tooFewOwners({ quorum: { r } }: RequestPlan): Failure {
  return failure(
    "quorum_unreachable",
    `fewer than r=${r} owners of the next keys answered in time: retry, or read with a smaller r and perhaps miss keys`,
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
interface Part extends Pick<PageSpan, "after" | "through"> {
  /** The owners that have not been queried yet, best first. */
  readonly candidates: NodeId[];
  /** The number of owners that have responded. */
  answered: number;
  /** Whether any of them sent more than digests. */
  isShown: boolean;
}

/** The maximum fan-out of one round, which keeps the cost of a page independent of the cluster size. */
const MAX_NODES = 16;
const MAX_PARTS = 4_096;
const MAX_BYTES = 1024 * 1024;

/**
 * Queries R owners of each partition, with one request per owner for all its partitions, and replaces an
 * owner that fails with the next one. Fallback nodes do not count, because they hold only hints and a scan
 * must not silently miss keys. `complete` is the position up to which R owners responded, which is
 * `span.after` if the first partition has too few.
 */
async function askOwners(
  span: PageSpan,
  plan: RequestPlan,
  parts: PageDeps,
): Promise<{ lists: OwnerList[]; complete: Uint8Array }> {
  const { r } = plan.quorum;
  const pending = partsOf(span, plan, parts);
  const lists: OwnerList[] = [];
  let complete = pending.at(-1)?.through ?? span.through;
  for (;;) {
    const lacking = pending.findIndex(({ answered, candidates }) => answered + candidates.length < r);
    if (lacking >= 0) {
      complete = pending[lacking]!.after;
      pending.length = lacking;
    }
    const questions = questionsFor(pending, span, r);
    if (questions.size === 0) return { lists, complete };
    // Each node may return twice its even share of the rows, because keys are not distributed exactly evenly.
    const share = Math.min(1, (2 * r) / questions.size);
    const { bucket, prefix, maxRows } = span;
    const limits = { maxRows: Math.ceil(maxRows * share), maxBytes: Math.ceil(MAX_BYTES * share) };
    const asked = [...questions].map(async ([node, question]) => {
      const query = { ranges: rangesOf(question), bucket, prefix, ...limits };
      const read = await askOwner(node, query, plan, parts);
      if (read.status !== "read") return;
      lists.push(read);
      for (const { part, content } of question) {
        part.answered += 1;
        part.isShown ||= content !== "digests";
      }
    });
    await Promise.all(asked);
  }
}

function partsOf({ after, through }: PageSpan, plan: RequestPlan, parts: PageDeps): Part[] {
  const { partitions } = plan.ring.parameters;
  const found: Part[] = [];
  const nodes = new Set<NodeId>();
  let from = after;
  for (let partition = partitionOf(after, partitions); compareBytes(from, through) < 0; partition++) {
    const end = endOfShare(partition, partitions);
    if (compareBytes(from, end) >= 0) continue;
    const { owners } = parts.ring.routes(partition).read;
    const candidates = bestFirst(owners, plan, parts).filter(parts.isVoter);
    for (const node of candidates) nodes.add(node);
    if (found.length > 0 && (nodes.size > MAX_NODES || found.length >= MAX_PARTS)) break;
    const until = compareBytes(end, through) < 0 ? end : through;
    found.push({ after: from, through: until, candidates, answered: 0, isShown: false });
    from = until;
  }
  return found;
}

type Question = { readonly part: Part; readonly content: PageContent }[];

/** One owner of each partition is asked for records, and the others for digests. */
function questionsFor(pending: readonly Part[], { content }: PageSpan, r: number): Map<NodeId, Question> {
  const questions = new Map<NodeId, Question>();
  for (const part of pending) {
    const nodes = part.candidates.splice(0, r - part.answered);
    for (const [i, node] of nodes.entries()) {
      const asked = { part, content: i === 0 && !part.isShown ? content : "digests" } as const;
      const question = questions.get(node);
      if (question === undefined) questions.set(node, [asked]);
      else question.push(asked);
    }
  }
  return questions;
}

/** Coalesces adjacent partitions into one range. */
function rangesOf(question: Question): PageRange[] {
  const ranges: PageRange[] = [];
  for (const { part, content } of question) {
    const { after, through } = part;
    const last = ranges.at(-1);
    if (last?.through === after && last.content === content) ranges[ranges.length - 1] = { ...last, through };
    else ranges.push({ after, through, content });
  }
  return ranges;
}

/** An owner gets half of the remaining time, which leaves enough to try another one. */
async function askOwner(
  node: NodeId,
  query: PageQuery,
  plan: RequestPlan,
  parts: PageDeps,
): Promise<PageRead> {
  const timeoutMs = remainingMs(plan, parts) / 2;
  const deadlineMs = parts.clock.monotonicMs() + timeoutMs;
  const isOwn = node === parts.self;
  const readFromPeer = async (): Promise<PageRead> => {
    const { status, response } = await parts.rpc.call(
      node,
      PAGE,
      { planned: plan.ring, body: query },
      { timeoutMs },
    );
    if (response === undefined) return { status: "failed", message: status };
    if (!isStale(response)) return response;
    // The failure is reported once this node has the owner's ring, so that the next attempt uses it.
    await parts.ring.catchUp(node, response.theirs);
    return { status: "failed", message: response.status };
  };
  const asked = isOwn ? parts.pages.readPage(query) : readFromPeer();
  const read = await beforeDeadline(asked, { deadlineMs }, parts);
  if (read === undefined) return notNow;
  return isOwn && (isFencedHere(plan, parts) || !parts.isVoter(node)) ? notNow : read;
}

const notNow = { status: "failed", message: "this node cannot answer now" } as const;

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
export function endOfPage(lists: readonly OwnerList[], most: Uint8Array): Uint8Array {
  return lists.reduce(
    (end, { through }) => (through !== undefined && compareBytes(through, end) < 0 ? through : end),
    most,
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
