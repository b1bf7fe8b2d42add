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
 * Coordinates one page of a scan, in the order of positions. Any member can do it: R owners of each partition
 * list what they have. If they agree on a record, it is shown. If not, it is read by an ordinary get, which
 * merges and repairs. So each record is as good as that of a get with the same R.
 *
 * Positions never change. So a scan that goes on behind the last position misses no key, whatever happens to
 * the ring meanwhile.
 */
export function readPage(request: PageRequest, parts: PageDeps & ReadDeps): Promise<PageResult> {
  return new PageReading(request, parts).run();
}

const MAX_ROUNDS = 4;
/** Of the records, or of their names if only keys are listed. The last one may exceed it. */
const MAX_PAGE_BYTES = 1024 * 1024;
const GETS_AT_ONCE = 16;
/** After a turn of this length, the event loop handles the events that are waiting. */
const MAX_TURN_MS = 2;

class PageReading {
  readonly #request: PageRequest;
  readonly #parts: PageDeps & ReadDeps;
  readonly #first: Uint8Array;
  readonly #through: Uint8Array;
  readonly #buckets = new BucketTable();
  readonly #records: ListedRecord[] = [];
  /** The page is complete up to there. */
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
      // A replica with a later ring refuses the question. By then this node has that ring too.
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

  /** Goes on from `#after`. Returns why it could not go as far as it should. */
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

  /** Undefined if nothing is known about the key. */
  async #recordOf({ bucket, key, record }: MergedRow, plan: RequestPlan) {
    if (record !== undefined) return new KnownRecord(record);
    this.#parts.observer.event({ kind: "scan_record_reread" });
    const leftMs = plan.deadlineMs - this.#parts.clock.monotonicMs();
    // Stand-ins do not count here either.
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
/** R and the deadline are the same for every key. */
const anyKey: KeyOfBucket = { bucket: nothing, key: nothing };

function tooFewOwners({ quorum: { r } }: RequestPlan): Failure {
  return failure(
    "quorum_unreachable",
    `fewer than r=${r} owners of the next keys answered in time: retry, or read with a smaller r and perhaps miss keys`,
  );
}

export type PageDeps = CoordinatorDeps & { readonly pages: PageStore };

/** What is read: positions > `after` and <= `through`. */
interface PageSpan extends Pick<PageQuery, "bucket" | "prefix"> {
  readonly after: Uint8Array;
  readonly through: Uint8Array;
  readonly content: Exclude<PageContent, "digests">;
  readonly maxRows: number;
}

/** One partition, or the part of it that lies in the span. */
interface Part extends Pick<PageSpan, "after" | "through"> {
  /** Owners that can still be asked, best first. */
  readonly candidates: NodeId[];
  /** Owners that have answered. */
  answered: number;
  /** Whether one of them sent more than digests. */
  isShown: boolean;
}

/** The nodes that one question goes to at most. So a page costs the same in a cluster of any size. */
const MAX_NODES = 16;
const MAX_PARTS = 4_096;
const MAX_BYTES = 1024 * 1024;

/**
 * Asks R owners of each partition, each owner once for all of its partitions. If one fails, the next owner is
 * asked. Stand-ins do not count: they know only what they were given, and a list must not miss keys in
 * silence. `complete`: R owners have answered up to there. It is `after` if the first partition has too few.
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
    // Each node has its share of the rows. Twice that, because the shares are not quite equal.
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

/** One owner of each partition sends records, the others send digests. */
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

/** Neighbouring partitions are one range. */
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

/** An owner has half of the time that is left. Then another one can still answer. */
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

/** What one owner listed. Each partition of a page is listed by R owners. */
export type OwnerList = Pick<Extract<PageRead, { status: "read" }>, "rows" | "through">;

/** A record that at least one owner listed. */
export interface MergedRow extends Pick<PageRow, "position" | "bucket" | "key"> {
  /** The record, if R owners listed the same one. Otherwise only an ordinary get can tell. */
  readonly record: Uint8Array | undefined;
}

/**
 * Where a page ends: at the least `through`. Beyond it, one owner has not listed yet what another may have
 * missed. `most`: where it ends if all lists are complete.
 */
export function endOfPage(lists: readonly OwnerList[], most: Uint8Array): Uint8Array {
  return lists.reduce(
    (end, { through }) => (through !== undefined && compareBytes(through, end) < 0 ? through : end),
    most,
  );
}

/**
 * Joins the lists up to `end`, ascending by position. If an owner lacks a record, it may have missed a write,
 * or another owner may have missed a delete.
 * @param r owners that list each record, if all have it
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
