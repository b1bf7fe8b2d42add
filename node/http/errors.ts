import type { AdminRing, ErrorBody } from "../../common/api/admin.ts";
import { REQUEST_ID_HEADER } from "../../common/api/http.ts";
import type { FailureCode } from "../core/coordinator/types.ts";
import type { ShedReason } from "./limits.ts";

/**
 * The one place where failures become HTTP. Every error of both ports is JSON of the same shape, never HTML
 * and never a stack. 4xx: the request is wrong and will stay wrong. 503: try again after Retry-After, here or
 * at another node, with the same request id. `maybeApplied` says whether the write may have left a trace.
 */
export interface ErrorAnswer {
  readonly status: number;
  readonly code: string;
  readonly message: string;
  /** Present on 500 and 503. */
  readonly maybeApplied?: boolean;
  /** On a 409 of a ring change. */
  readonly ring?: AdminRing | undefined;
}

export function statusOf(code: FailureCode): number {
  switch (code) {
    case "invalid_context":
    case "context_mismatch":
    case "invalid_quorum":
    case "invalid_ttl":
      return 400;
    case "too_many_siblings":
    case "key_collision":
    case "duplicate_request":
      return 409;
    case "key_not_found":
      return 404;
    case "record_too_large":
      return 413;
    case "no_ring":
    case "overloaded":
    case "read_only":
    case "quorum_unreachable":
    case "coordinator_lost":
    case "storage_failed":
      return 503;
  }
}

export function errorText(answer: ErrorAnswer, requestId: string): string {
  const { code, message, maybeApplied, ring } = answer;
  const error = { code, message, requestId };
  const body: ErrorBody = {
    error: maybeApplied === undefined ? error : { ...error, maybeApplied },
    ...(ring === undefined ? {} : { ring }),
  };
  return JSON.stringify(body);
}

/** Flat name-value pairs, for writeHead and for answers written by hand. */
export function errorHeaders(
  { status }: Pick<ErrorAnswer, "status">,
  requestId: string,
  text: string,
): string[] {
  const headers = [
    "Content-Type",
    "application/json",
    "Content-Length",
    String(Buffer.byteLength(text)),
    "Cache-Control",
    "no-store",
    "X-Content-Type-Options",
    "nosniff",
    REQUEST_ID_HEADER,
    requestId,
  ];
  if (status === 503) headers.push("Retry-After", retryAfterSeconds());
  return headers;
}

/** Whole seconds with jitter, so that clients that were refused together do not come back together. */
export function retryAfterSeconds(): string {
  return String(1 + Math.floor(Math.random() * 3));
}

/** For requests that were turned away before any work on them. */
export const SHED_MESSAGES: Readonly<Record<ShedReason, string>> = {
  requests: "this node has too many requests under way: retry, or ask another node",
  delay: "requests take too long on this node, because there are too many: retry, or ask another node",
  held_bytes: "this node holds as many bytes for clients as it may: retry, or ask another node",
  event_loop: "this node is too busy: retry, or ask another node",
  pipeline: "this connection has too many unanswered requests: wait for answers, or open another connection",
};

/** Why a request is refused before the coordinator gets it. Not an exception: bad input is expected. */
export class BadRequest {
  readonly status: number;
  readonly code: BadRequestCode;
  readonly message: string;

  constructor(status: number, code: BadRequestCode, message: string) {
    this.status = status;
    this.code = code;
    this.message = message;
  }
}

export type BadRequestCode =
  | "not_found"
  | "unauthenticated"
  | "forbidden"
  | "method_not_allowed"
  | "invalid_target"
  | "misdirected_request"
  | "invalid_bucket"
  | "invalid_key"
  | "invalid_query"
  | "invalid_quorum"
  | "invalid_timeout"
  | "invalid_ttl"
  | "invalid_context"
  | "invalid_request_id"
  | "invalid_attempt"
  | "invalid_content_type"
  | "invalid_request"
  | "precondition_unsupported"
  | "encoding_unsupported"
  | "expectation_failed"
  | "head_too_large"
  | "length_required"
  | "value_too_large"
  | "batch_too_large"
  | "invalid_batch"
  | "invalid_operation"
  | "duplicate_key"
  | "wrapper_as_value";
