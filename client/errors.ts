/**
 * The only error type that the client throws. `code` is stable and intended for programs; the message
 * describes what happened, where, and how to fix it.
 *
 * After a failed write, `maybeApplied` tells whether the value may have been stored anyway. It is true if any
 * attempt may have reached a replica, unless a later error, such as precondition_failed, rules that out.
 */
export class DynamoError extends Error {
  override readonly name = "DynamoError";
  /** A server error code (docs/http.md) or a ClientErrorCode. */
  readonly code: string;
  /** The HTTP status of the last response, or undefined if there was none. */
  readonly status: number | undefined;
  /** Always false for reads. */
  readonly maybeApplied: boolean;
  /** The ID to search for in the nodes' logs. All attempts of a call share it. */
  readonly requestId: string;
  /** When a write was first sent, in Unix milliseconds. Pass it with `requestId` to retry the write yourself. */
  readonly firstSentMs: number | undefined;
  /** Whether the same call may succeed later. */
  readonly retriable: boolean;
  /** May be set if the write of a value may have been applied. A put with this context replaces that write. */
  readonly context: string | undefined;
  /** With precondition_failed, the key's current ETag. */
  readonly etag: string | undefined;
  /** The last endpoint tried, whether or not it responded. */
  readonly endpoint: string | undefined;
  /** The minimum delay before the next attempt, as requested by the server. */
  readonly retryAfterMs: number | undefined;

  constructor(message: string, fields: DynamoErrorFields) {
    super(message, fields.cause === undefined ? {} : { cause: fields.cause });
    this.code = fields.code;
    this.status = fields.status;
    this.maybeApplied = fields.maybeApplied ?? false;
    this.requestId = fields.requestId ?? "";
    this.firstSentMs = fields.firstSentMs;
    this.retriable = fields.retriable ?? false;
    this.context = fields.context;
    this.etag = fields.etag;
    this.endpoint = fields.endpoint;
    this.retryAfterMs = fields.retryAfterMs;
  }
}

/**
 * Error codes that originate in the client:
 *
 * - invalid_argument: nothing was written
 * - wrong_bucket_kind: as from a node, the call does not fit the kind of the bucket
 * - unreachable: the connection could not be established
 * - connection_lost: the connection closed before the response arrived
 * - timeout: the deadline passed
 * - client_busy: the call timed out in the client's queue and was not sent
 * - invalid_response: the response is not from a DynamoKV node; another program may be listening there
 * - unreadable_value: the value was read as JSON or text, but is not
 * - siblings_unresolved: the key has several values, which need merging
 * - lease_held: the lease was not released in time
 * - lease_lost: the lease has ended before its release
 * - aborted: the caller's signal was aborted, or the client was closed
 */
export type ClientErrorCode =
  | "invalid_argument"
  | "wrong_bucket_kind"
  | "unreachable"
  | "connection_lost"
  | "timeout"
  | "client_busy"
  | "invalid_response"
  | "unreadable_value"
  | "siblings_unresolved"
  | "lease_held"
  | "lease_lost"
  | "aborted";

export interface DynamoErrorFields {
  readonly code: string;
  readonly status?: number | undefined;
  readonly maybeApplied?: boolean;
  readonly requestId?: string;
  readonly firstSentMs?: number | undefined;
  readonly retriable?: boolean;
  readonly context?: string | undefined;
  readonly etag?: string | undefined;
  readonly endpoint?: string | undefined;
  readonly retryAfterMs?: number | undefined;
  readonly cause?: unknown;
}

/** For a listing, which would otherwise notice an abort only when it fetches its next page. */
export function* untilAborted<T>(items: readonly T[], signal: AbortSignal | undefined): Generator<T> {
  for (const item of items) {
    if (signal?.aborted) throw new DynamoError("aborted by the caller", { code: "aborted" });
    yield item;
  }
}
