import { encodeUtf8, percentEncode, toLatin1 } from "../../codec/bytes.ts";
import { isError } from "../../errors.ts";
import type { NodeId } from "../../node-id.ts";
import { BucketTable, compareRings } from "../../ring/ring.ts";
import { sleep, withTimeout } from "../../scheduling.ts";
import { planRequest, remainingMs, requestError, type RequestPlan } from "../quorum/plan.ts";
import type { PageDeps } from "../scan/page.ts";
import type { ChangesRequest, ChangesResult, RequestError } from "../types.ts";
import { decodeCursor, isRetiredCursor, encodeCursor, progressOf, shortId } from "./cursor.ts";
import { FeedMember, type FeedDeps } from "./member.ts";
import { cursorExpired, type FeedPage, type FeedPageDeps, PageReader } from "./page.ts";

/**
 * The change feed of a bucket. Each node logs the names of the keys that change on its disk (storage/change-log.ts),
 * and a page reads those logs and returns each key's current state (page.ts). Nothing else in the node depends on it.
 *
 * The guarantee: if a consumer applies the pages in order, no key of its copy goes backwards, and after a page with
 * `caughtUp` the copy reflects every write that a majority of the owners had acknowledged before that request. If the
 * feed cannot keep that promise, it fails with "cursor_expired". A key without an intact copy is counted in `unreadable`.
 */

export interface FeedWait {
  readonly bucket: Uint8Array;
  readonly after: Uint8Array | undefined;
  readonly waitMs: number;
  /** Reads one page, through admission control. */
  readonly read: (after: Uint8Array | undefined) => Promise<ChangesResult>;
}

/** A page is read again if the ring changes meanwhile, which a ring change does twice. */
const MAX_ATTEMPTS = 3;
/** Lets all owners log a write before a waiting consumer reads, so that it gets the key once. */
const SETTLE_MS = 50;
/** A waiting request reads again after this long, because notifications can be lost and a node that was down sends none. */
const RECHECK_MS = { caughtUp: 10_000, otherwise: 1_000 };

export class ChangeFeed {
  readonly member: FeedMember;
  readonly #deps: FeedPageDeps;
  readonly #buckets = new BucketTable();
  /** How often each peer has connected. */
  readonly #connections = new Map<NodeId, number>();
  /** The waiting requests. A bucket is a Latin-1 string here. */
  readonly #waiters = new Set<{ readonly bucket: string; wake: () => void }>();

  constructor(deps: PageDeps & FeedDeps) {
    this.member = new FeedMember(deps, (name) => {
      const bucket = toLatin1(encodeUtf8(name));
      for (const waiter of this.#waiters) if (waiter.bucket === bucket) waiter.wake();
    });
    this.#deps = { ...deps, member: this.member };
  }

  peerConnected(peer: NodeId): void {
    this.#connections.set(peer, (this.#connections.get(peer) ?? 0) + 1);
  }

  /** Reads one page within the request's timeout. */
  async read(request: ChangesRequest): Promise<ChangesResult> {
    const deps = this.#deps;
    let deadlineMs: number | undefined;
    for (let attempt = 1; attempt <= MAX_ATTEMPTS; attempt++) {
      const plan = planRequest({ ...request, key: NO_KEY }, deps);
      if (isError(plan)) return plan;
      deadlineMs ??= plan.deadlineMs;
      if (remainingMs({ deadlineMs }, deps) <= 0) break;
      const connections = new Map(this.#connections);
      const page = await this.#readPage(request, { ...plan, deadlineMs });
      if (deps.ring.current() !== plan.ring) continue;
      if (isError(page)) {
        // Report only buckets with a feed, because anybody can forge a cursor, and each name would be a metric
        // series.
        const bucket = this.#feedOf(request, plan);
        if (page.code === "cursor_expired" && bucket !== undefined)
          deps.observer.event({ kind: "cursor_expired", bucket, reason: page.message });
        return page;
      }
      // Read the page again if a member has reconnected, because it may have lost its disk since its response.
      // Example: B has a record, loses its disk, and recovers from A and C, which lack it. If the page then stores
      // the record on A, there are two responses but one copy.
      if (page.members.some((node) => connections.get(node) !== this.#connections.get(node))) continue;
      const { records, cursor, unreadable } = page;
      const next = encodeCursor(cursor, request.bucket, deps.hash);
      const [more, caughtUp] = [cursor.progress === "more", cursor.progress === "caught_up"];
      return { kind: "changes", records, next, more, caughtUp, ...(unreadable > 0 && { unreadable }) };
    }
    return requestError(
      "quorum_unreachable",
      "the cluster changed while the page was read: retry with the same cursor",
    );
  }

  /**
   * Reads pages until one `hasNews`. When the time is up or the wait is interrupted, the result is the last empty page.
   * The caller limits the number of waits.
   */
  wait({ bucket, after, waitMs, read }: FeedWait): { result: Promise<ChangesResult>; interrupt: () => void } {
    const { timers } = this.#deps;
    const waiter = { bucket: toLatin1(bucket), wake: (): void => undefined };
    let isOver = false;
    const interrupt = (): void => {
      isOver = true;
      waiter.wake();
    };
    const follow = async (): Promise<ChangesResult> => {
      const progress = after && progressOf(after);
      for (let cursor = after; ;) {
        if (progress !== undefined && progress !== "more") await sleep(Math.min(SETTLE_MS, waitMs), timers);
        const woken = new Promise<void>((resolve) => (waiter.wake = resolve));
        const page = await read(cursor);
        if (isError(page) || hasNews(page, after)) return page;
        if (!isOver)
          await withTimeout(woken, RECHECK_MS[page.caughtUp ? "caughtUp" : "otherwise"], timers, undefined);
        if (isOver) return page;
        cursor = page.next;
      }
    };
    const cancelTimer = timers.after(waitMs, interrupt);
    this.#waiters.add(waiter);
    const result = follow().finally(() => {
      cancelTimer();
      this.#waiters.delete(waiter);
    });
    return { result, interrupt };
  }

  async #readPage(request: ChangesRequest, plan: RequestPlan): Promise<FeedPage | RequestError> {
    const { bucket, after } = request;
    const { ring, clusterId } = plan;
    const cursor = after && decodeCursor(after, bucket, this.#deps.hash);
    if (after !== undefined && cursor === undefined)
      return isRetiredCursor(after, clusterId, bucket, this.#deps.hash)
        ? cursorExpired("an earlier version has issued it")
        : invalidCursor;
    if (cursor !== undefined && cursor.cluster !== shortId(clusterId, this.#deps.hash))
      return cursorExpired("it belongs to another cluster, such as the one whose backup was restored here");
    const reader = new PageReader(request, plan, this.#deps);
    if (cursor !== undefined && compareRings(cursor.ring, ring) > 0) return reader.refuseLaterCursor();
    const name = this.#feedOf(request, plan);
    if (name === undefined) return notEnabled(bucket);
    if (cursor !== undefined && cursor.ring.generation < ring.generation)
      return cursorExpired("the ring has since lost most of its nodes, or they have lost their files");
    return reader.read(name, cursor);
  }

  /** The bucket's name, if it has a feed. */
  #feedOf({ bucket }: ChangesRequest, { ring }: RequestPlan): string | undefined {
    const settings = this.#buckets.find({ bucket, key: NO_KEY }, ring.buckets);
    return settings?.changesSeconds === undefined ? undefined : settings.name;
  }
}

/** Whether the page has failed, has records, omissions or `more`, or differs in `more` or `caughtUp` from the one before. */
export function hasNews(page: ChangesResult, after: Uint8Array | undefined): boolean {
  if (isError(page) || page.records.length > 0 || page.unreadable !== undefined || page.more) return true;
  return progressOf(page.next) !== (after && progressOf(after));
}

const NO_KEY = new Uint8Array(0);

export const invalidCursor = requestError(
  "invalid_query",
  "the cursor must be the `next` value of an earlier page of this bucket's changes",
);

function notEnabled(bucket: Uint8Array): RequestError {
  const name = percentEncode(bucket);
  return requestError(
    "changes_not_enabled",
    `bucket ${name} has no change feed: run \`dynamokv bucket set ${name} --changes 24h\`, or set its changesSeconds in Kubernetes`,
  );
}
