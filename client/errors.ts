/**
 * The only error of the client library. Its `code` is stable and meant for programs. Its message says what
 * happened, where, and what to do.
 *
 * `maybeApplied` answers the question that matters after a failed write: may the value be there all the same?
 * It is true as soon as one attempt may have reached a replica, whatever the later attempts reported.
 */
export class DynamoError extends Error {
  override readonly name = "DynamoError";
  /** The server's code (docs/reference/http-api.md), or one of ClientErrorCode. */
  readonly code: string;
  /** HTTP status of the last answer. Undefined if no answer came. */
  readonly status: number | undefined;
  /** Always false for reads. */
  readonly maybeApplied: boolean;
  /** The nodes' logs contain it. It is the same for all attempts of one call. */
  readonly requestId: string;
  /** Whether the same call, made later, may succeed. */
  readonly retriable: boolean;
  /** Given if a write may have been applied. A put with this context overwrites what may be there. */
  readonly context: string | undefined;
  /** The node that was asked last, whether it answered or not. */
  readonly endpoint: string | undefined;
  /** Shortest wait before the next attempt that the server asked for. */
  readonly retryAfterMs: number | undefined;

  constructor(message: string, fields: DynamoErrorFields) {
    super(message, fields.cause === undefined ? {} : { cause: fields.cause });
    this.code = fields.code;
    this.status = fields.status;
    this.maybeApplied = fields.maybeApplied ?? false;
    this.requestId = fields.requestId ?? "";
    this.retriable = fields.retriable ?? false;
    this.context = fields.context;
    this.endpoint = fields.endpoint;
    this.retryAfterMs = fields.retryAfterMs;
  }
}

/**
 * Codes that the client itself gives:
 *
 * - invalid_argument: nothing was sent
 * - unreachable: no connection
 * - connection_lost: the connection broke before the answer
 * - timeout: the deadline passed
 * - client_busy: too many calls at once, so this one was not sent
 * - invalid_response: a node does not answer like this; perhaps another program listens there
 * - unreadable_value: it is not JSON or text, and was asked for as that
 * - siblings_unresolved: several values and no resolver
 * - aborted: the caller's signal, or the client was closed
 */
export type ClientErrorCode =
  | "invalid_argument"
  | "unreachable"
  | "connection_lost"
  | "timeout"
  | "client_busy"
  | "invalid_response"
  | "unreadable_value"
  | "siblings_unresolved"
  | "aborted";

export interface DynamoErrorFields {
  readonly code: string;
  readonly status?: number | undefined;
  readonly maybeApplied?: boolean;
  readonly requestId?: string;
  readonly retriable?: boolean;
  readonly context?: string | undefined;
  readonly endpoint?: string | undefined;
  readonly retryAfterMs?: number | undefined;
  readonly cause?: unknown;
}
