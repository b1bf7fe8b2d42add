import type { NodeId } from "../../node-id.ts";
import type { ReadError } from "../../ports/replica-store.ts";
import type { Runtime } from "../../ports/runtime.ts";
import type { Rpc } from "../../rpc/rpc.ts";
import { backoffMs, sleep } from "../../scheduling.ts";
import {
  type ExchangeResponse,
  type RequestKind,
  type ResponseBodies,
  ANTI_ENTROPY,
  type ExchangeRejection,
  type ExchangeRequest,
  PIPELINE_DEPTH,
  type RingId,
} from "./messages.ts";

/** The initiating side of an anti-entropy exchange: the RPC client and the report of its result. */

/** The result of an exchange with one peer. Counts are for this exchange only, and bytes exclude framing. */
export interface ExchangeReport extends ExchangeCounts {
  readonly peer: NodeId;
  /**
   * - "in_sync": nothing differed.
   * - "repaired": all differences were transferred, or an incorrect root of the local tree was rebuilt.
   * - "failed": some differences remain; `reason` explains why.
   * - "deferred": the peer is busy, has a different ring, or is so far behind that it should run the exchange.
   */
  readonly status: "in_sync" | "repaired" | "failed" | "deferred";
  /** A human-readable explanation, or "" if nothing went wrong. */
  readonly reason: string;
  /** The partitions in which this node now has everything that the peer had when the exchange started. */
  readonly partitionsSynced: readonly number[];
  /** Synced partitions in which the peer has corrupt rows. This node has all of their other rows. */
  readonly partitionsUnreadable: readonly number[];
  readonly durationMs: number;
}

export interface ExchangeCounts {
  readonly partitionsCompared: number;
  readonly partitionsDiffering: number;
  /** The leaves that still differed on the recheck. */
  readonly leavesDiffering: number;
  readonly rowsCompared: number;
  readonly rowsDiffering: number;
  readonly recordsPulled: number;
  readonly recordsPushed: number;
  readonly bytesSent: number;
  readonly bytesReceived: number;
}

export type ExchangeCounters = { -readonly [Name in keyof ExchangeCounts]: number };

export function zeroCounters(): ExchangeCounters {
  return {
    partitionsCompared: 0,
    partitionsDiffering: 0,
    leavesDiffering: 0,
    rowsCompared: 0,
    rowsDiffering: 0,
    recordsPulled: 0,
    recordsPushed: 0,
    bytesSent: 0,
    bytesReceived: 0,
  };
}

/** Limits how long a task that calls a peer may run. */
export interface TimeLimit {
  /** On the monotonic clock. */
  readonly deadlineMs: number;
  /** Returns false once no caller is waiting for the result. */
  readonly isWanted: () => boolean;
}

/** Aborts an exchange. Caught by the code that started it. */
export class ExchangeAborted extends Error {
  readonly status: "failed" | "deferred";

  constructor(status: "failed" | "deferred", message: string) {
    super(message);
    this.name = "ExchangeAborted";
    this.status = status;
  }
}

/** The peer has responded, but could not read its store. */
export class PeerReadFailed extends ExchangeAborted {}

/** Unwraps a read from the local store. Throws ExchangeAborted if it failed. */
export function readOrAbort<T extends { readonly kind: "read" }>(read: T | ReadError): T {
  if (read.kind === "failed")
    throw new ExchangeAborted("failed", `failed to read the local store: ${read.message}`);
  return read;
}

export interface ExchangeClientDeps extends Runtime {
  readonly rpc: Rpc;
  readonly isReachable: (peer: NodeId) => boolean;
  /** See `PeerLatencies.distanceMs`. */
  readonly distanceMs: (peer: NodeId) => number;
}

/** A request without its `ring` field, which the client adds. */
export type RequestBody<K extends RequestKind = RequestKind> = K extends RequestKind
  ? Omit<Extract<ExchangeRequest, { kind: K }>, "ring">
  : never;

/** The timeout of the first attempt. It doubles with each retry, up to the maximum. */
const RESPONSE_TIMEOUT_MS = 2_000;
const MAX_RESPONSE_TIMEOUT_MS = 8_000;
const MAX_ATTEMPTS = 4;
/** The backoff grows with each attempt, and is jittered so that two nodes do not retry in lockstep. */
const BUSY_BACKOFF_MS = 200;

export class ExchangeClient {
  readonly peer: NodeId;
  readonly ring: RingId;
  readonly counters: ExchangeCounters;
  readonly #timeLimit: TimeLimit;
  readonly #deps: ExchangeClientDeps;
  #extendedMs = 0;
  #inFlight = 0;
  /** The size of the latest response with records. */
  #recordsMiB = Infinity;

  constructor(
    { peer, ring, ...timeLimit }: { peer: NodeId; ring: RingId } & TimeLimit,
    counters: ExchangeCounters,
    deps: ExchangeClientDeps,
  ) {
    this.peer = peer;
    this.ring = ring;
    this.counters = counters;
    this.#timeLimit = timeLimit;
    this.#deps = deps;
  }

  get distanceMs(): number {
    return this.#deps.distanceMs(this.peer);
  }

  /**
   * How many requests to keep in flight. Within a site it is one, because more would only take disk time from clients.
   */
  get depth(): number {
    return this.distanceMs > 0 ? PIPELINE_DEPTH : 1;
  }

  /**
   * `depth` for fetching records, reduced if the latest response had several MiB, which a single large record can
   * cause. It is 1 until the first response shows the size.
   */
  get recordsDepth(): number {
    return Math.max(1, Math.floor(this.depth / Math.max(1, this.#recordsMiB)));
  }

  /**
   * Takes the items from `queue`, fetches up to `depth` at once, and yields each with its result, in order. The caller
   * may add to the queue meanwhile. If it stops early, the remaining results are discarded.
   */
  async *pipeline<T, R>(
    queue: T[],
    fetch: (item: T) => Promise<R>,
    depth = () => this.depth,
  ): AsyncGenerator<[T, R]> {
    const started: [T, Promise<R>][] = [];
    while (queue.length + started.length > 0) {
      for (const item of queue.splice(0, depth() - started.length))
        started.push([item, awaitedLater(fetch(item))]);
      const [item, result] = started.shift()!;
      yield [item, await result];
    }
  }

  /**
   * Returns the timeout for the n-th attempt (from 1) at a call. Throws ExchangeAborted if the deadline has
   * passed or no caller is waiting for the result.
   */
  timeoutMs(attempt: number): number {
    if (!this.#timeLimit.isWanted())
      throw new ExchangeAborted(
        "failed",
        "the client that requested this exchange disconnected; the next exchange will continue the repair",
      );
    const remainingMs = this.#timeLimit.deadlineMs + this.#extendedMs - this.#deps.clock.monotonicMs();
    if (remainingMs <= 0)
      throw new ExchangeAborted(
        "failed",
        "the exchange timed out; the next exchange will continue the repair",
      );
    const timeoutMs = backoffMs(attempt, RESPONSE_TIMEOUT_MS, MAX_RESPONSE_TIMEOUT_MS);
    // The timeout grows with the requests in flight, because on a slow link a response waits for the earlier ones. A
    // retry would only add to the congestion.
    return Math.min((1 + this.#inFlight) * timeoutMs * this.#deps.timeoutScale, remainingMs);
  }

  /** Runs one bounded step, and postpones the deadline by its duration if it succeeds. */
  async extendDeadlineBy<T>(step: () => Promise<T>): Promise<T> {
    const startMs = this.#deps.clock.monotonicMs();
    const result = await step();
    this.#extendedMs += this.#deps.clock.monotonicMs() - startMs;
    return result;
  }

  /**
   * Sends a request and counts its bytes. Requests are read-only, so they are retried after a timeout, with a
   * longer timeout each time, and when the peer is busy in the middle of an exchange. Throws ExchangeAborted
   * if no attempt succeeds.
   */
  async send<K extends RequestKind>(body: RequestBody<K> & { readonly kind: K }): Promise<ResponseBodies[K]> {
    const request = { ...body, ring: this.ring } as unknown as ExchangeRequest;
    for (let attempt = 1; ; attempt++) {
      const response = await this.#sendOnce(request, body.kind, attempt);
      if (response.kind === "ok") return response.body;
      abortUnlessRetryable(response, body.kind);
      if (attempt === MAX_ATTEMPTS || !this.#deps.isReachable(this.peer))
        throw new ExchangeAborted("failed", response.message);
      if (response.kind !== "lost")
        await sleep(BUSY_BACKOFF_MS * attempt + this.#deps.random.below(BUSY_BACKOFF_MS), this.#deps.timers);
    }
  }

  async #sendOnce<K extends RequestKind>(
    request: ExchangeRequest,
    kind: K,
    attempt: number,
  ): Promise<ExchangeResponse<K> | NoResponse> {
    const { rpc, observer } = this.#deps;
    const options = { timeoutMs: this.timeoutMs(attempt) };
    this.#inFlight += 1;
    const result = await rpc.call<ExchangeRequest, ExchangeResponse<K>>(
      this.peer,
      ANTI_ENTROPY[kind],
      request,
      options,
    );
    this.#inFlight -= 1;
    if (result.status === "not_sent")
      return { kind: "not_sent", message: "the send queue to the peer is full" };
    this.counters.bytesSent += result.requestBytes;
    if (result.status === "lost")
      return { kind: "lost", message: `the ${kind} request to the peer timed out` };
    if (result.status === "invalid") throw invalidResponse(result.reason);
    this.counters.bytesReceived += result.responseBytes;
    if (kind === "records" && result.response.kind === "ok")
      this.#recordsMiB = Math.round(result.responseBytes / 2 ** 20);
    const reason = findMismatch(request, result.response);
    if (reason === undefined) return result.response;
    observer.event({ kind: "peer_message_rejected", peerId: this.peer, reason });
    throw invalidResponse(reason);
  }
}

/** Keeps a rejection from counting as unhandled while the exchange waits for something else, or after it has failed. */
export function awaitedLater<T>(promise: Promise<T>): Promise<T> {
  promise.catch(() => undefined);
  return promise;
}

/** The indexes in a response refer to the request. Returns an error message if one could be out of range. */
function findMismatch(request: ExchangeRequest, response: ExchangeResponse<RequestKind>): string | undefined {
  if (!("positions" in request) || response.kind !== "ok" || !("positionsRead" in response.body))
    return undefined;
  const { positionsRead } = response.body;
  const { length } = request.positions;
  return positionsRead > length ? `the response covers ${positionsRead} of ${length} positions` : undefined;
}

function invalidResponse(reason: string): ExchangeAborted {
  return new ExchangeAborted("failed", `invalid response from the peer: ${reason}`);
}

interface NoResponse {
  readonly kind: "lost" | "not_sent";
  readonly message: string;
}

/** Throws unless a retry could help. If the peer is busy on the first request, the exchange is deferred. */
function abortUnlessRetryable({ kind, message }: ExchangeRejection | NoResponse, request: RequestKind): void {
  if (kind === "ring_mismatch" || (kind === "busy" && request === "roots"))
    throw new ExchangeAborted("deferred", message);
  if (kind === "failed") throw new PeerReadFailed("failed", message);
  if (kind === "rejected") throw new ExchangeAborted("failed", message);
}
