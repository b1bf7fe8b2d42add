import type { IncomingMessage, ServerResponse } from "node:http";
import type { Caller } from "../../core/access/access.ts";
import { hasBody } from "../server/body-reader.ts";
import { type ConnectionState, connectionState } from "../server/connection-state.ts";
import { type ErrorAnswer, errorHeaders, errorText } from "../server/error-response.ts";
import { DRAINED_BYTES_MAX } from "../server/http-limits.ts";
import type { HttpObserver } from "../server/http-observer.ts";
import { endAndLinger } from "../server/lingering-close.ts";
import { isSafeMethod, type Place } from "../server/pipeline.ts";
import type { PlainAnswer } from "./plain-answer.ts";
import type { PlainRequest } from "./plain-request.ts";

/** Node's parser reads most requests. plain-connection.ts reads the plain ones, and writes their answers. */
export type KvRequest = IncomingMessage | PlainRequest;
export type KvResponse = ServerResponse | PlainAnswer;

/** How a request came. */
export interface Arrival {
  readonly caller: Caller;
  /** Before it sends the body, the client waits for "100 Continue" or for another expectation. */
  readonly expectsContinue: boolean;
}

const ONE_PIECE_BYTES_MAX = 16 * 1024;

/**
 * One key-value request and its one answer. Node gets head and body in one go, and there is no framework in
 * between: this makes the hot path cheap. Invariant: exactly one of the `end…` methods or `abandon` is
 * called, once.
 */
export class Exchange {
  readonly request: KvRequest;
  readonly response: KvResponse;
  readonly connection: ConnectionState;
  readonly method: string;
  /** Every answer sends it back. It is set before anything can be answered. */
  requestId = "";
  /** Whose places it takes. It is set before the request is let in. */
  user = "";
  readonly expectsContinue: boolean;
  readonly #observer: HttpObserver;
  readonly #closesAfterwards: () => boolean;
  readonly #startMs: number;
  readonly #place: Place;

  constructor(
    request: KvRequest,
    response: KvResponse,
    options: { observer: HttpObserver; expectsContinue: boolean; closesAfterwards: () => boolean },
  ) {
    this.#startMs = performance.now();
    this.request = request;
    this.response = response;
    this.connection = connectionState(request.socket);
    this.method = request.method ?? "";
    this.#place = this.connection.pipeline.enter(isSafeMethod(this.method));
    this.expectsContinue = options.expectsContinue;
    this.#observer = options.observer;
    this.#closesAfterwards = options.closesAfterwards;
  }

  /** True when no earlier request on the connection blocks this one. */
  get isFirst(): boolean {
    return this.#place.isFirst;
  }

  /** Call this only while `isFirst` is false. */
  whenFirst(begin: () => void): void {
    this.#place.begin = begin;
  }

  /**
   * `headers`: flat name-value pairs, which this may change. They include Content-Length, except for 204 and
   * 304.
   */
  end(status: number, headers: string[], body?: Uint8Array | string): void {
    // This is asked now, not when the request came. If the client were not told, its next request would meet
    // a closed connection.
    if (this.#closesAfterwards()) headers.push("Connection", "close");
    this.#settle(status);
    this.response.writeHead(status, headers);
    // A small value leaves with the head in one piece, as text of bytes. A Buffer would be a second piece to
    // write. The request would then cost a tenth to a third more (measured on node:http alone, 1 KiB).
    if (body instanceof Uint8Array && body.length <= ONE_PIECE_BYTES_MAX) {
      this.response.end(Buffer.from(body.buffer, body.byteOffset, body.length).toString("latin1"), "latin1");
    } else {
      this.response.end(body);
    }
  }

  /** Sends a long text, made while the client reads it. Whole, it would be in memory several times. */
  endInPieces(status: number, headers: string[], pieces: Iterator<string>): void {
    if (this.#closesAfterwards()) headers.push("Connection", "close");
    this.#settle(status);
    const { response } = this;
    response.writeHead(status, headers);
    const write = (): void => {
      for (let next = pieces.next(); next.done !== true; next = pieces.next()) {
        if (response.write(next.value)) continue;
        response.once("drain", write);
        return;
      }
      response.end();
    };
    write();
  }

  endWithError(answer: ErrorAnswer, extraHeaders: readonly string[] = []): void {
    const text = errorText(answer, this.requestId);
    const headers = errorHeaders(answer, this.requestId, text);
    for (const part of extraHeaders) headers.push(part);
    if (this.request.complete || !hasBody(this.request) || this.#restIsSmall()) {
      // Node reads and drops the rest. For both sides this is cheaper than a new connection.
      this.end(answer.status, headers, text);
    } else {
      headers.push("Connection", "close");
      this.#settle(answer.status);
      this.response.writeHead(answer.status, headers);
      endAndLinger(this.request, this.response, text);
    }
  }

  #restIsSmall(): boolean {
    if (this.expectsContinue) return false;
    return Number(this.request.headers["content-length"] ?? Infinity) <= DRAINED_BYTES_MAX;
  }

  /** The client left before its request was complete, so there is no answer. */
  abandon(): void {
    this.#settle(0);
  }

  #settle(status: number): void {
    this.connection.pipeline.leave(this.#place);
    this.#observer.answered(this.method, status, performance.now() - this.#startMs, this.requestId);
  }
}
