import type { IncomingMessage } from "node:http";
import type { Socket } from "node:net";
import type { IsGone, RequestError } from "../core/coordinator/types.ts";
import type { Reservation } from "../core/memory-budget.ts";
import { type Admission, isRejection, type ShedReason } from "../core/requests/admission.ts";
import type { Executor } from "../core/requests/executor.ts";
import type { Caller, RequestHead } from "../core/requests/operations.ts";
import {
  type ErrorResponse,
  errorHeaders,
  formatErrorBody,
  HttpError,
  INTERNAL_ERROR,
  isNodeError,
  overloaded,
  toErrorResponse,
} from "./errors.ts";
import type { HttpLimits, HttpObserver } from "./limits.ts";
import { isSafeMethod, RequestAborted, requestIdFor } from "./request.ts";

/** What the handlers know of a request, whether it is plain or has come on a stream. */
export type KvRequest = Pick<IncomingMessage, "method" | "url" | "headers" | "socket">;
export type HttpCaller = Caller & { readonly reservation: Reservation };
/** Text is sent as UTF-8. */
export type Chunk = Uint8Array | string;

/** Shared by all requests on one port. */
export interface RequestContextDeps {
  readonly listener: "client" | "admin";
  readonly executor: Executor;
  readonly admission: Admission;
  readonly limits: HttpLimits;
  readonly observer: HttpObserver;
  /** Whether a response must end its connection, so that the client may move to another node. */
  readonly mustCloseConnection: (socket: Socket, mayClose: boolean, isNodeError: boolean) => boolean;
  /** See `ConnectionManager.flushed`. */
  readonly onFlushed: (socket: Socket, bytes: number) => void;
}

/**
 * One key-value request and its response, with their share of the memory budget. A handler calls `fail` or one of the
 * `end…` methods, and then `release`. The subclasses carry the bytes: plain-context.ts and streamed-context.ts.
 */
export abstract class RequestContext<Request extends KvRequest = KvRequest> {
  readonly request: Request;
  readonly method: string;
  readonly requestId: string;
  protected readonly deps: RequestContextDeps;
  /** The first one counts the request body. A batch adds one for each operation. */
  protected readonly reservations: Reservation[] = [];
  protected isSettled = false;
  protected isError = false;
  protected isNodeError = false;
  protected responseBytes = 0;
  /** Undefined for a watch, whose duration is not a latency. */
  #startMs: number | undefined = performance.now();
  /** Set by `admit`. */
  #head: RequestHead | undefined;
  #caller: Caller | undefined;

  constructor(request: Request, deps: RequestContextDeps) {
    this.request = request;
    this.method = request.method ?? "";
    this.requestId = requestIdFor(request.headers);
    this.deps = deps;
  }

  /** Whether it is certain that no response can reach the client. */
  abstract get isAbandoned(): boolean;
  /** Whether the request may wait for a change. */
  abstract get mayWait(): boolean;
  /** See `Caller`. */
  protected abstract readonly isGone: IsGone;
  protected abstract get alwaysWaits(): boolean;
  protected get isNewConnection(): boolean {
    return false;
  }
  protected abstract get exceedsConnectionLimit(): boolean;

  /**
   * Call after `admit`.
   *
   * @throws The error of `tooLarge`, `overloaded` if the body exceeds the memory budget, or RequestAborted.
   */
  abstract readBody(maxBytes: number, tooLarge: () => HttpError): Promise<Uint8Array> | Uint8Array;

  /**
   * Call after `admit`. If an earlier request on the connection must finish first, returns a promise of the wait in
   * milliseconds.
   */
  abstract waitForTurn(): Promise<number> | undefined;

  /**
   * @param headers Flat name-value pairs, which this method may modify. They must include Content-Length,
   * except for 204 and 304.
   */
  abstract end(status: number, headers: string[], body?: Chunk): void;

  /** Sends a long body as the client reads it, because building it up front would keep several copies in memory. */
  abstract endStreaming(status: number, headers: string[], chunks: Iterator<Chunk>): void;

  /** Returns the request's bytes to the memory budget once the kernel has the whole response. */
  abstract release(): void;

  /** Tells the client that a response which has been started will not be completed. */
  protected abstract abort(): void;

  /**
   * Checks the request head, and starts counting the request's bytes. If the executor refuses the request, this responds
   * and returns undefined.
   *
   * @param bytes The declared length of the body, or the maximum if it is chunked.
   * @throws HttpError if the connection has too many requests.
   */
  admit(head: RequestHead, principal: Caller["principal"], bytes: number): HttpCaller | undefined {
    const { requestId, request, isGone, alwaysWaits, isNewConnection } = this;
    const reservation = this.openReservation(principal.name);
    const { headers } = request;
    const [{ listener }, remote] = [this.deps, request.socket.remoteAddress];
    const caller = {
      principal,
      bytes,
      reservation,
      isGone,
      requestId,
      alwaysWaits,
      headers,
      listener,
      remote,
      isNewConnection,
    };
    this.#head = head;
    this.#caller = caller;
    if (this.exceedsConnectionLimit) throw this.shed("pipeline");
    const refusal = this.deps.executor.check(head, caller);
    if (refusal === undefined) return caller;
    this.endWithError(this.reportFailure(refusal, false));
    return undefined;
  }

  /** Call after `admit`. Reports that the request exceeds a limit, and returns the error to throw. */
  shed(reason: ShedReason): HttpError {
    this.deps.admission.reject(this.#head!, this.#caller!, reason);
    this.deps.observer.shed(reason);
    return overloaded(reason);
  }

  /** Counts bytes against the memory budget until `release`. */
  openReservation(user: string): Reservation {
    const reservation = this.deps.admission.openReservation(user);
    this.reservations.push(reservation);
    return reservation;
  }

  /** Keeps this request out of the latency metrics. */
  stopTiming(): void {
    this.#startMs = undefined;
  }

  endWithError(error: ErrorResponse): void {
    this.isError = true;
    this.isNodeError = isNodeError(error);
    const text = formatErrorBody(error, this.requestId);
    this.sendError(error.status, errorHeaders(error, this.requestId, text), text);
  }

  /** Responds to anything that a handler has thrown. */
  fail(error: unknown): void {
    this.isError = true;
    if (this.isSettled) {
      // Writing the response failed, for example because a stored header value is not valid in HTTP.
      this.deps.observer.handlerFailed(error, this.requestId);
      this.abort();
    } else if (error instanceof RequestAborted) {
      this.settle(0);
    } else {
      this.endWithError(this.report(error, !isSafeMethod(this.method)));
    }
  }

  /** Counts an error that the executor has returned, and converts it into a response. */
  reportFailure(error: RequestError, isWrite: boolean): ErrorResponse {
    if (error.code === "forbidden") this.deps.observer.denied(error.code);
    if (isRejection(error)) this.deps.observer.shed(error.reason);
    return toErrorResponse(error, isWrite);
  }

  /**
   * Counts a thrown error and converts it into a response. An unexpected error is a bug, after which the
   * result of a write is unknown.
   */
  report(error: unknown, isWrite: boolean): ErrorResponse {
    const { observer } = this.deps;
    if (error instanceof HttpError) {
      if (error.code === "unauthenticated" || error.code === "forbidden") observer.denied(error.code);
      return error;
    }
    observer.handlerFailed(error, this.requestId);
    return { ...INTERNAL_ERROR, maybeApplied: isWrite };
  }

  protected sendError(status: number, headers: string[], text: string): void {
    this.end(status, headers, text);
  }

  /** Call once, when the status is known. It is 0 if there will be no response. */
  protected settle(status: number): void {
    this.isSettled = true;
    const durationMs = this.#startMs === undefined ? undefined : performance.now() - this.#startMs;
    this.deps.observer.responded(this.method, status, durationMs, this.requestId);
  }

  /** Call when the kernel has the response, or never will. */
  free(): void {
    for (const reservation of this.reservations) reservation.release();
    this.deps.onFlushed(this.request.socket, this.responseBytes);
  }
}
