import type { ShedReason } from "../core/requests/admission.ts";
import {
  type ConnectionLimits,
  type ConnectionObserver,
  defaultConnectionLimits,
} from "../server/connections.ts";

/**
 * Limits of the HTTP servers, documented in docs/http.md. The defaults suit one core and 1 KiB
 * values.
 */
export interface HttpLimits extends ConnectionLimits {
  /** The number of in-flight requests per connection. Further pipelined requests are rejected. */
  readonly maxPipelinedRequests: number;
  readonly headersTimeoutMs: number;
  /** The time allowed to receive a request, from its first byte to its last. */
  readonly requestTimeoutMs: number;
  readonly keepAliveTimeoutMs: number;
  /** The client port closes a connection after the first response past this age, give or take a quarter. */
  readonly maxConnectionAgeMs: number;
  readonly maxHeaderBytes: number;
}

/** A rejected request's body is read and discarded up to this size, so that the connection can stay open. */
export const MAX_DRAINED_BYTES = 64 * 1024;

/** A longer body is discarded up to this size before the connection closes, so that the client gets its error. */
export const MAX_DISCARDED_BYTES = 128 * 1024 * 1024;

/** Requests with more headers than this are rejected. */
export const MAX_HEADERS = 256;

export const defaultHttpLimits: HttpLimits = {
  ...defaultConnectionLimits,
  maxPipelinedRequests: 64,
  headersTimeoutMs: 10_000,
  requestTimeoutMs: 30_000,
  keepAliveTimeoutMs: 60_000,
  maxConnectionAgeMs: 120_000,
  maxHeaderBytes: 24 * 1024,
};

/**
 * The admin port serves probes, scrapes and administrators, which need only a few short-lived connections.
 */
export const adminHttpLimits: HttpLimits = {
  ...defaultHttpLimits,
  maxConnections: 512,
  // Its clients do not pipeline, but a request can arrive just before the last response is reported as sent.
  maxPipelinedRequests: 2,
  keepAliveTimeoutMs: 5_000,
  maxHeaderBytes: 16 * 1024,
};

/**
 * Events from the HTTP servers, for metrics and logs. Called once or twice per request, so it must be cheap.
 */
export interface HttpObserver extends ConnectionObserver {
  /**
   * A key-value request completed. `durationMs` runs from the end of its headers until its response is
   * written, and is undefined for a watch.
   */
  responded(method: string, status: number, durationMs: number | undefined, requestId?: string): void;
  /** Admission control rejected a request. */
  shed(reason: ShedReason): void;
  /** A request without credentials was admitted. */
  recordAnonymousAccess(): void;
  /** A request or batch operation failed authentication or authorization. */
  denied(code: "unauthenticated" | "forbidden"): void;
  /** A connection to the client port was opened. */
  connected(): void;
  /** A handler threw an unexpected error. This is a bug, and the client receives a 500. */
  handlerFailed(error: unknown, requestId: string): void;
}
