import { setTimeout as sleep } from "node:timers/promises";
import type { Principal } from "../core/auth/acl.ts";
import { type ChangeFeed, hasNews } from "../core/coordinator/changes/feed.ts";
import type { Snapshot, Watches } from "../core/coordinator/watches.ts";
import type { Admission } from "../core/requests/admission.ts";
import type { Executor } from "../core/requests/executor.ts";
import type { Caller, Request } from "../core/requests/operations.ts";
import { MIN_QUEUED_BYTES } from "../core/scheduling.ts";
import { toClientName } from "../core/version/item-name.ts";
import { LARGE_RESPONSE_BYTES } from "../server/socket-buffers.ts";
import { longSteps } from "../server/steps.ts";
import { authorize } from "./auth.ts";
import type { HttpCaller, KvRequest, RequestContext } from "./request-context.ts";
import { connectionState, RequestAborted } from "./request.ts";
import {
  matchesEtag,
  sendChanges,
  sendNotModified,
  sendRange,
  sendReadResult,
  toRangeSnapshot,
  toSnapshot,
} from "./responses.ts";

type Read = Request<"get" | "range">;

/** The result of a read that several requests share, with the memory that it has used. */
interface SharedResult {
  readonly send: (ctx: RequestContext) => void;
  readonly bytes: number;
}

interface WatchHandlerDeps {
  readonly watches: Pick<Watches, "watch">;
  readonly changes: Pick<ChangeFeed, "wait">;
  readonly executor: Executor;
  readonly admission: Admission;
  readonly maxConnections: number;
  /** @throws HttpError */
  readonly authenticate: (request: KvRequest) => Principal;
}

/**
 * A waiting request occupies a connection that cannot be evicted, so the limits are shares of the connection
 * limit. The rest remains for other users and for ordinary requests.
 */
const [MAX_SHARE, MAX_USER_SHARE] = [3 / 4, 1 / 2];
/** How long a large response waits for memory. */
const MEMORY_WAIT = { maxMs: 10_000, pollMs: 20 };

/**
 * Serves the requests of the client port that wait for a change: watches, and pages of a change feed. A waiting
 * request holds neither an admission slot nor memory for a value. Each of its reads is admitted like any other.
 */
export class WatchHandler {
  readonly #deps: WatchHandlerDeps;
  /** The function that ends the wait of each request. */
  readonly #waiting = new Set<() => void>();
  readonly #waitingByUser = new Map<string, number>();
  #isStopped = false;

  constructor(deps: WatchHandlerDeps) {
    this.#deps = deps;
  }

  /**
   * Call this without yielding after the request was parsed, so that no event on its connection is missed.
   * The caller's reservation is charged for the response, and the timeout applies to each read.
   * Throws what `RequestContext.fail` accepts.
   */
  async serve(ctx: RequestContext, request: Read, caller: HttpCaller, waitMs: number): Promise<void> {
    const { principal, reservation } = caller;
    const { watches, admission, authenticate } = this.#deps;
    const { headers, url = "" } = ctx.request;
    const watched = await this.#wait(ctx, principal.name, {
      start: () =>
        watches.watch({
          // Users do not share reads, because a read is admitted on behalf of one user.
          id: `${principal.name} ${url.replace(/(?<=[?&]wait_ms=)\d+/, "")}`,
          target: request,
          waitMs,
          read: () => this.#read(request, caller),
          isKnown: (etag) => matchesEtag(headers, etag),
        }),
      hasNews: ({ kind }) => kind !== "unchanged",
    });
    const bytes = watched.kind === "unchanged" ? 0 : watched.result.bytes;
    const untilMs = performance.now() + MEMORY_WAIT.maxMs;
    const trySend = (): boolean => {
      if (ctx.isAbandoned) throw new RequestAborted();
      // Together, the responses may be far larger than the budget, so each waits until earlier ones have been read.
      const mayWait = bytes >= LARGE_RESPONSE_BYTES && !this.#isStopped && performance.now() < untilMs;
      if (mayWait && admission.isUnderPressure) return false;
      // The password or the permission may have been revoked during the wait.
      authorize(authenticate(ctx.request), "read", toClientName(request).bucket);
      // The read was shared, but each response may buffer its own encoding of the values.
      reservation.grow(bytes);
      if (bytes > 0 && reservation.isExceeded) throw ctx.shed("inflight_bytes");
      if (watched.kind === "unchanged") sendNotModified(ctx, watched.tag);
      else watched.result.send(ctx);
      return true;
    };
    // One write can end thousands of watches, so even their small responses are long work together.
    while (!(await longSteps.run(Math.max(bytes, MIN_QUEUED_BYTES), trySend)))
      await sleep(MEMORY_WAIT.pollMs);
  }

  /** Like `serve`, for a page of a change feed. */
  async serveChanges(
    ctx: RequestContext,
    request: Request<"changes">,
    caller: Caller,
    waitMs: number,
  ): Promise<void> {
    const { changes, executor, authenticate } = this.#deps;
    const read = (after: Uint8Array | undefined) => executor.execute({ ...request, after }, caller);
    const page = await this.#wait(ctx, caller.principal.name, {
      start: () => changes.wait({ ...request, waitMs, read }),
      hasNews: (result) => hasNews(result, request.after),
    });
    if (ctx.isAbandoned) throw new RequestAborted();
    authorize(authenticate(ctx.request), "read", request.bucket);
    sendChanges(ctx, page, request);
  }

  /** Ends all waits, now and in the future, so that they do not delay the shutdown. */
  stop(): void {
    this.#isStopped = true;
    this.interruptAll();
  }

  interruptAll(): void {
    for (const interrupt of this.#waiting) interrupt();
  }

  async #wait<Result>(
    ctx: RequestContext,
    user: string,
    wait: {
      readonly start: () => { readonly result: Promise<Result>; readonly interrupt: () => void };
      readonly hasNews: (result: Result) => boolean;
    },
  ): Promise<Result> {
    const { maxConnections } = this.#deps;
    ctx.stopTiming();
    const { interrupt, result } = wait.start();
    if (
      this.#waiting.size >= MAX_SHARE * maxConnections ||
      (this.#waitingByUser.get(user) ?? 0) >= MAX_USER_SHARE * maxConnections
    ) {
      // Over the limit, a request reads once without waiting, so that its client still sees changes by retrying. It may
      // never get to wait, because the clients that are waiting send their next request at once.
      interrupt();
      if (!wait.hasNews(await result)) throw ctx.shed("watches");
      return result;
    }
    const connection = connectionState(ctx.request.socket);
    if (this.#isStopped) interrupt();
    connection.interruptWatch = interrupt;
    this.#waiting.add(interrupt);
    this.#count(user, 1);
    try {
      return await result;
    } finally {
      connection.interruptWatch = undefined;
      this.#waiting.delete(interrupt);
      this.#count(user, -1);
    }
  }

  /** A read that several requests share. It must not depend on the memory reservation or the connection of the first. */
  async #read(request: Read, first: Caller): Promise<Snapshot<SharedResult>> {
    const { executor, admission } = this.#deps;
    const reservation = admission.openReservation(first.principal.name);
    const caller = { ...first, reservation, isGone: undefined };
    const share = (send: SharedResult["send"]): SharedResult => ({ send, bytes: reservation.bytes });
    try {
      if (request.op === "range") {
        const range = await executor.execute(request, caller);
        return { ...toRangeSnapshot(range), result: share((ctx) => sendRange(ctx, range, request)) };
      }
      const read = await executor.execute(request, caller);
      return { ...toSnapshot(read), result: share((ctx) => sendReadResult(ctx, read)) };
    } finally {
      reservation.release();
    }
  }

  #count(user: string, delta: number): void {
    const total = (this.#waitingByUser.get(user) ?? 0) + delta;
    if (total === 0) this.#waitingByUser.delete(user);
    else this.#waitingByUser.set(user, total);
  }
}
