import type { ShedReason } from "../server/admission.ts";

/**
 * Bounds of the HTTP servers, as docs/reference/http-api.md names them. The defaults suit one core and 1 KiB
 * values.
 */
export interface HttpLimits {
  /** When there are more, the connection that has been idle longest is closed. */
  readonly maxConnections: number;
  /** Unanswered requests of one connection. If more are pipelined, they are turned away. */
  readonly maxPipelinedRequests: number;
  readonly headersTimeoutMs: number;
  /** From a request's first byte to its last. */
  readonly requestTimeoutMs: number;
  /** A client must take some of its answer within this time. */
  readonly answerTimeoutMs: number;
  /** A client must take its whole answer within this time. */
  readonly wholeAnswerTimeoutMs: number;
  /** While clients make the node hold almost all that it may: the time for a body, and for an answer. */
  readonly tightTimeoutMs: number;
  /** Then, too: how long a client that is waited for may send and take nothing. */
  readonly tightSilenceMs: number;
  readonly keepAliveTimeoutMs: number;
  readonly maxHeaderBytes: number;
}

/** Up to this length, the rest of a refused body is read and dropped. The connection stays open. */
export const MAX_DRAINED_BYTES = 64 * 1024;

/** Headers of one request. If there are more, it is refused. */
export const MAX_HEADERS = 256;

export const defaultHttpLimits: HttpLimits = {
  maxConnections: 8_192,
  maxPipelinedRequests: 64,
  headersTimeoutMs: 10_000,
  requestTimeoutMs: 30_000,
  answerTimeoutMs: 30_000,
  wholeAnswerTimeoutMs: 60_000,
  tightTimeoutMs: 5_000,
  tightSilenceMs: 500,
  keepAliveTimeoutMs: 60_000,
  maxHeaderBytes: 24 * 1024,
};

/** Probes, scrapes and people: few connections, and all of them short. */
export const adminHttpLimits: HttpLimits = {
  ...defaultHttpLimits,
  maxConnections: 512,
  keepAliveTimeoutMs: 5_000,
  maxHeaderBytes: 16 * 1024,
};

/** What the HTTP servers tell metrics and logs. Called once or twice a request, so it must be cheap. */
export interface HttpObserver {
  /**
   * A key-value request was answered. `durationMs` is the time from its complete head until the last byte of
   * the answer was handed over.
   */
  answered(method: string, status: number, durationMs: number, requestId?: string): void;
  /** Admission control rejected a request. */
  shed(reason: ShedReason): void;
  /** A client without credentials was let in. */
  letInAnonymously(): void;
  /** A request, or an operation of a batch, was refused because of who sent it. */
  denied(code: "unauthenticated" | "forbidden"): void;
  /** A connection to the client port was opened. */
  connected(): void;
  /** A connection was closed because of its input, or because there are too many. */
  connectionRefused(code: string): void;
  /** A handler threw an error. This is a bug, and is answered with 500. */
  handlerFailed(error: unknown, requestId: string): void;
}
