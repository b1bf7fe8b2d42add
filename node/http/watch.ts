import type { Principal } from "../core/auth/acl.ts";
import type { BucketKey, RequestOptions, RequestTrace } from "../core/coordinator/types.ts";
import type { Snapshot, Watches, WatchResult } from "../core/coordinator/watches.ts";
import type { Reservation } from "../core/memory-budget.ts";
import { MIN_QUEUED_BYTES } from "../core/scheduling.ts";
import { toClientName } from "../core/version/item-name.ts";
import type { Admission } from "../server/admission.ts";
import type { ClientRequest, RequestResult } from "../server/request-monitor.ts";
import { longSteps } from "../server/steps.ts";
import { authorize } from "./auth.ts";
import type { KvRequest, RequestContext } from "./request-context.ts";
import { connectionState, RequestAborted } from "./request.ts";
import { matchesEtag, sendNotModified } from "./responses.ts";

/** A GET or HEAD with `wait_ms` and If-None-Match. */
export interface WatchOperation<Result> {
  /** See `WatchRequest`. */
  readonly target: BucketKey;
  readonly waitMs: number;
  readonly options: RequestOptions;
  /** Reads the target. The tag of the snapshot is its ETag. */
  readonly read: (call: {
    options: RequestOptions;
    reservation: Reservation;
    trace: RequestTrace;
  }) => Promise<Snapshot<Result>>;
  readonly send: (result: Result) => void;
}

/** A result with the memory that its read has used. */
interface Sized<Result> {
  readonly value: Result;
  readonly bytes: number;
}

interface WatchHandlerDeps {
  readonly watches: Pick<Watches, "watch">;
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

/**
 * Serves the watch requests of the client port. A waiting request holds neither an admission slot nor memory
 * for a value. Each of its reads is admitted like a GET.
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
   * `reservation` is charged for the response, and the timeout applies to each read.
   * Throws what `RequestContext.fail` accepts.
   */
  async serve<Result extends RequestResult>(
    ctx: RequestContext,
    request: ClientRequest,
    reservation: Reservation,
    operation: WatchOperation<Result>,
  ): Promise<void> {
    const { maxConnections, authenticate } = this.#deps;
    if (
      this.#waiting.size >= MAX_SHARE * maxConnections ||
      (this.#waitingByUser.get(request.user) ?? 0) >= MAX_USER_SHARE * maxConnections
    )
      throw ctx.shed("watches");
    ctx.stopTiming();
    const watched = await this.#wait(ctx, request, operation);
    // One write can end thousands of watches, so even their small responses are long work together.
    const bytes = watched.kind === "unchanged" ? 0 : watched.result.bytes;
    await longSteps.run(Math.max(bytes, MIN_QUEUED_BYTES), () => {
      if (ctx.request.socket.destroyed) throw new RequestAborted();
      // The password or the permission may have been revoked during the wait.
      authorize(authenticate(ctx.request), "read", toClientName(operation.target).bucket);
      if (watched.kind === "unchanged") return sendNotModified(ctx, watched.tag);
      // The read was shared, but each response may buffer its own encoding of the values.
      reservation.grow(bytes);
      if (reservation.isExceeded) throw ctx.shed("inflight_bytes");
      operation.send(watched.result.value);
    });
  }

  /** Ends all waits, now and in the future, so that they do not delay the shutdown. */
  stop(): void {
    this.#isStopped = true;
    for (const interrupt of this.#waiting) interrupt();
  }

  async #wait<Result extends RequestResult>(
    ctx: RequestContext,
    request: ClientRequest,
    operation: WatchOperation<Result>,
  ): Promise<WatchResult<Sized<Result>>> {
    const { user } = request;
    const { headers, socket, url = "" } = ctx.request;
    const { interrupt, result } = this.#deps.watches.watch({
      // Users do not share reads, because a read is admitted on behalf of one user.
      id: `${user} ${url.replace(/(?<=[?&]wait_ms=)\d+/, "")}`,
      target: operation.target,
      waitMs: operation.waitMs,
      read: () => this.#read(request, operation),
      isKnown: (etag) => matchesEtag(headers, etag),
    });
    const connection = connectionState(socket);
    if (this.#isStopped) interrupt();
    connection.interruptWatch = interrupt;
    this.#waiting.add(interrupt);
    this.#countWaiting(user, 1);
    try {
      return await result;
    } finally {
      connection.interruptWatch = undefined;
      this.#waiting.delete(interrupt);
      this.#countWaiting(user, -1);
    }
  }

  #countWaiting(user: string, delta: number): void {
    const count = (this.#waitingByUser.get(user) ?? 0) + delta;
    if (count === 0) this.#waitingByUser.delete(user);
    else this.#waitingByUser.set(user, count);
  }

  /** It serves several requests, so it uses the resources of none of them. */
  async #read<Result extends RequestResult>(
    request: ClientRequest,
    { read, options }: WatchOperation<Result>,
  ): Promise<Snapshot<Sized<Result>>> {
    const { admission } = this.#deps;
    const slot = await admission.acquire(request);
    const reservation = admission.openReservation(request.user);
    try {
      const snapshot = await read({
        options: { ...options, timeoutMs: slot.timeoutMs },
        reservation,
        trace: slot.trace,
      });
      return { ...snapshot, result: { value: slot.record(snapshot.result), bytes: reservation.bytes } };
    } finally {
      reservation.release();
      slot.release();
    }
  }
}
