import type { IncomingMessage, ServerResponse } from "node:http";
import type { Socket } from "node:net";
import type { RequestError } from "../core/coordinator/types.ts";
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
import type { FastResponse, FastRequest } from "./fast-path.ts";
import { MAX_DRAINED_BYTES, type HttpLimits, type HttpObserver } from "./limits.ts";
import {
  type ConnectionState,
  connectionState,
  endAndLinger,
  hasBody,
  isSafeMethod,
  type PipelineEntry,
  readBody,
  RequestAborted,
  requestIdFor,
} from "./request.ts";

/** A request from Node's parser or from the fast path (fast-path.ts). */
export type KvRequest = IncomingMessage | FastRequest;
export type KvResponse = ServerResponse | FastResponse;
export type HttpCaller = Caller & { readonly reservation: Reservation };

/** Shared by all requests on one port. */
export interface RequestContextDeps {
  readonly executor: Executor;
  readonly admission: Admission;
  readonly limits: HttpLimits;
  readonly observer: HttpObserver;
  /** Whether the response to this request must close its connection, so that the client may move to another node. */
  readonly mustCloseConnection: (request: KvRequest, isNodeError: boolean) => boolean;
  /** See `ConnectionManager.flushed`. */
  readonly onFlushed: (socket: Socket, bytes: number) => void;
}

const MAX_SINGLE_WRITE_BYTES = 16 * 1024;
/** An estimate of the objects behind one request. Charged while it waits for earlier pipelined requests. */
const WAITING_REQUEST_BYTES = 4 * 1024;
/** Discarding a large body takes CPU time, so an overloaded node paces the clients that would send it again at once. */
const DISCARD_DELAY_MS = 750;
/**
 * For this long after a rejection, a connection's requests wait in a full queue. A rejection costs half as much as a
 * cached get, so clients that retried at once would otherwise leave the node time for nothing else.
 */
const REJECTION_INTERVAL_MS = 1_000;

/**
 * One key-value request and its response, with the resources that they hold: a position in the connection's
 * pipeline and a share of the memory budget. A handler calls `fail` or one of the `end…` methods, and then
 * `release`.
 */
export class RequestContext {
  readonly request: KvRequest;
  readonly method: string;
  readonly requestId: string;
  readonly #response: KvResponse;
  readonly #deps: RequestContextDeps;
  readonly #connection: ConnectionState;
  readonly #entry: PipelineEntry;
  /** Undefined for a watch, whose duration is not a latency. */
  #startMs: number | undefined = performance.now();
  /** The first one counts the request body. A batch adds one for each operation. */
  readonly #reservations: Reservation[] = [];
  /** Set by `admit`. */
  #head: RequestHead | undefined;
  #caller: Caller | undefined;
  #isSettled = false;
  #isError = false;
  #isNodeError = false;
  #responseBytes = 0;

  constructor(request: KvRequest, response: KvResponse, deps: RequestContextDeps) {
    this.request = request;
    this.method = request.method ?? "";
    this.requestId = requestIdFor(request.headers);
    this.#response = response;
    this.#deps = deps;
    this.#connection = connectionState(request.socket);
    this.#entry = this.#connection.pipeline.enter(isSafeMethod(this.method));
  }

  /**
   * Checks the request head, and starts counting the request's bytes. If the executor refuses the request, this responds
   * and returns undefined.
   *
   * @param bytes The declared length of the body, or the maximum if it is chunked.
   * @throws HttpError if the connection has too many requests.
   */
  admit(head: RequestHead, principal: Caller["principal"], bytes: number): HttpCaller | undefined {
    const { executor, limits } = this.#deps;
    const { requestId, request } = this;
    const reservation = this.openReservation(principal.name);
    const isGone = () => request.socket.destroyed || this.#connection.isGone();
    const alwaysWaits = this.#connection.lastActiveMs - this.#connection.rejectedMs < REJECTION_INTERVAL_MS;
    const caller = {
      principal,
      bytes,
      reservation,
      isGone,
      requestId,
      alwaysWaits,
      headers: request.headers,
    };
    this.#head = head;
    this.#caller = caller;
    if (this.#connection.pipeline.length > limits.maxPipelinedRequests) throw this.shed("pipeline");
    const refusal = executor.check(head, caller);
    if (refusal !== undefined) {
      this.endWithError(this.reportFailure(refusal, false));
      return undefined;
    }
    this.#connection.reservation = reservation;
    return caller;
  }

  /** Call after `admit`. Reports that the request exceeds a limit, and returns the error to throw. */
  shed(reason: ShedReason): HttpError {
    this.#deps.admission.reject(this.#head!, this.#caller!, reason);
    this.#deps.observer.shed(reason);
    return overloaded(reason);
  }

  /** Counts bytes against the memory budget until `release`. */
  openReservation(user: string): Reservation {
    const reservation = this.#deps.admission.openReservation(user);
    this.#reservations.push(reservation);
    return reservation;
  }

  /** Call after `admit`. Sends "100 Continue" if the client waits for it. Fails like `readBody`. */
  async readBody(maxBytes: number, tooLarge: () => HttpError): Promise<Uint8Array> {
    const { request } = this;
    const reservation = this.#reservations[0]!;
    if (!("body" in request)) {
      if (this.#expectsContinue && "writeContinue" in this.#response) this.#response.writeContinue();
      return readBody(request, { maxBytes, tooLarge, reservation }).catch((error: unknown) => {
        throw error instanceof HttpError && error.code === "overloaded" ? this.shed("inflight_bytes") : error;
      });
    }
    reservation.grow(request.body.length);
    if (reservation.isExceeded) throw this.shed("inflight_bytes");
    return request.body;
  }

  /** Whether an earlier request on the connection must finish first. */
  get isBlocked(): boolean {
    return !this.#entry.isRunning;
  }

  /**
   * Whether no other request is in flight on the connection. Only then may a request wait for a change, because
   * a connection with a waiting request is exempt from the timeouts for slow clients.
   */
  get isAlone(): boolean {
    return this.#connection.pipeline.length === 1 && this.#connection.unflushed.size === 0;
  }

  /** Keeps this request out of the latency metrics. */
  stopTiming(): void {
    this.#startMs = undefined;
  }

  /** Call after `admit`, and only while `isBlocked`. Returns the wait in milliseconds. */
  async waitUntilUnblocked(): Promise<number> {
    const reservation = this.#reservations[0]!;
    reservation.grow(WAITING_REQUEST_BYTES);
    if (reservation.isExceeded) throw this.shed("inflight_bytes");
    const startMs = performance.now();
    await new Promise<void>((resolve) => (this.#entry.onStart = resolve));
    if (this.#connection.isClosing) throw new RequestAborted();
    return performance.now() - startMs;
  }

  /**
   * @param headers Flat name-value pairs, which this method may modify. They must include Content-Length,
   * except for 204 and 304.
   */
  end(status: number, headers: string[], body?: Uint8Array | string): void {
    this.#writeHead(status, headers);
    this.#responseBytes = body?.length ?? 0;
    // Node.js sends a string body in the same write as the headers, whereas a Buffer takes a second write.
    // That would make the request 10 to 33 % more expensive (measured on plain node:http with 1 KiB values).
    if (body instanceof Uint8Array && body.length <= MAX_SINGLE_WRITE_BYTES) {
      this.#response.end(Buffer.from(body.buffer, body.byteOffset, body.length).toString("latin1"), "latin1");
    } else if (
      typeof body === "string" &&
      body.length <= MAX_SINGLE_WRITE_BYTES &&
      Buffer.byteLength(body) === body.length
    ) {
      // The fast path needs only one write for Latin-1.
      this.#response.end(body, "latin1");
    } else {
      this.#response.end(body);
    }
  }

  /**
   * Streams a long body as the client reads it, because building it up front would keep several copies in
   * memory.
   */
  endStreaming(status: number, headers: string[], chunks: Iterator<string>): void {
    this.#writeHead(status, headers);
    const response = this.#response;
    const write = (): void => {
      for (let next = chunks.next(); next.done !== true; next = chunks.next()) {
        this.#responseBytes += next.value.length;
        if (response.write(next.value)) continue;
        // Yield to the event loop, because "drain" can fire within the same iteration if the client reads fast.
        response.once("drain", () => setImmediate(write));
        return;
      }
      response.end();
    };
    write();
  }

  endWithError(error: ErrorResponse): void {
    this.#isError = true;
    this.#isNodeError = isNodeError(error);
    const text = formatErrorBody(error, this.requestId);
    const headers = errorHeaders(error, this.requestId, text);
    if (this.request.complete || !hasBody(this.request) || this.#canDrainBody()) {
      // Node.js discards the rest of the body, which is cheaper for both sides than a new connection.
      this.end(error.status, headers, text);
    } else {
      this.#writeHead(error.status, headers, true);
      endAndLinger(this.request, this.#response, text, error.status === 503 ? DISCARD_DELAY_MS : 0);
    }
  }

  /** Responds to anything that a handler has thrown. */
  fail(error: unknown): void {
    this.#isError = true;
    if (this.#isSettled) {
      // Writing the response failed, for example because a stored header value is not valid in HTTP.
      this.#deps.observer.handlerFailed(error, this.requestId);
      this.#response.destroy();
    } else if (error instanceof RequestAborted || this.#response.headersSent) {
      // The client has disconnected, or connections.ts has already responded to its malformed input.
      this.#settle(0);
    } else {
      this.endWithError(this.report(error, !isSafeMethod(this.method)));
    }
  }

  /** Counts an error that the executor has returned, and converts it into a response. */
  reportFailure(error: RequestError, isWrite: boolean): ErrorResponse {
    if (error.code === "forbidden") this.#deps.observer.denied(error.code);
    if (isRejection(error)) {
      this.#deps.observer.shed(error.reason);
      this.#connection.rejectedMs = performance.now();
    }
    return toErrorResponse(error, isWrite);
  }

  /**
   * Counts a thrown error and converts it into a response. An unexpected error is a bug, after which the
   * result of a write is unknown.
   */
  report(error: unknown, isWrite: boolean): ErrorResponse {
    const { observer } = this.#deps;
    if (error instanceof HttpError) {
      if (error.code === "unauthenticated" || error.code === "forbidden") observer.denied(error.code);
      return error;
    }
    observer.handlerFailed(error, this.requestId);
    return { ...INTERNAL_ERROR, maybeApplied: isWrite };
  }

  /**
   * Returns the request's bytes to the memory budget once the kernel has the whole response. A client that
   * does not read it in time is disconnected, because it could otherwise hold this memory indefinitely.
   */
  release(): void {
    const { socket } = this.request;
    const response = this.#response;
    const free = (): void => {
      for (const reservation of this.#reservations) reservation.release();
      this.#deps.onFlushed(socket, this.#responseBytes);
    };
    // An error response refers to none of the counted bytes.
    if (this.#isError || socket.destroyed || (response.writableEnded && response.writableLength === 0)) {
      free();
      return;
    }
    const { unflushed } = this.#connection;
    const timer = setTimeout(() => socket.destroy(), this.#deps.limits.responseTimeoutMs).unref();
    const onFlushed = (): void => {
      clearTimeout(timer);
      unflushed.delete(onFlushed);
      free();
    };
    unflushed.set(onFlushed, performance.now());
    response.once("finish", onFlushed);
  }

  /** HTTP/1.0 has no interim responses. */
  get #expectsContinue(): boolean {
    return this.request.headers.expect !== undefined && this.request.httpVersionMinor === 1;
  }

  #canDrainBody(): boolean {
    if (this.#expectsContinue) return false;
    return Number(this.request.headers["content-length"] ?? Infinity) <= MAX_DRAINED_BYTES;
  }

  /** Draining can begin while a request is in flight, so `mustCloseConnection` is evaluated only now. */
  #writeHead(
    status: number,
    headers: string[],
    shouldClose = this.#deps.mustCloseConnection(this.request, this.#isNodeError),
  ): void {
    if (shouldClose) {
      headers.push("Connection", "close");
      this.#connection.isClosing = true;
    }
    this.#settle(status);
    this.#response.writeHead(status, headers);
  }

  #settle(status: number): void {
    this.#isSettled = true;
    this.#connection.pipeline.leave(this.#entry);
    const durationMs = this.#startMs === undefined ? undefined : performance.now() - this.#startMs;
    this.#deps.observer.responded(this.method, status, durationMs, this.requestId);
  }
}
