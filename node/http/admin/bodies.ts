import type { Request, Response } from "express";
import type { AdminRing } from "../../../common/api/admin.ts";
import { MAX_ACCESS_BYTES } from "../../core/auth/acl.ts";
import type { CoreError } from "../../core/errors.ts";
import type { SubmissionErrorCode } from "../../core/reconfig/changes.ts";
import { type ErrorResponse, HttpError } from "../errors.ts";
import { readBody } from "../request.ts";

/** Request and response bodies of the admin API: JSON parsing and error responses. */

/**
 * The HTTP status of each admin error code. 400: the request is invalid for any cluster. 409: it conflicts
 * with the current state of this cluster. 503: it can be retried.
 */
const HTTP_STATUS = {
  nothing_to_change: 400,
  invalid_change_type: 400,
  replacement_count_mismatch: 400,
  duplicate_node: 400,
  invalid_document: 400,
  invalid_request: 400,
  no_replica: 404,
  change_in_progress: 409,
  unknown_node: 409,
  already_member: 409,
  too_few_members: 409,
  too_many_members: 409,
  no_change: 409,
  change_id_mismatch: 409,
  invalid_phase: 409,
  nothing_to_admit: 409,
  nothing_to_release: 409,
  nothing_to_configure: 409,
  nothing_to_acknowledge: 409,
  stale_epoch: 409,
  concurrent_change: 409,
  not_joinable: 409,
  node_running: 409,
  forgotten_members: 409,
  ring_exists: 409,
  busy: 409,
  identity_rejected: 409,
  version_conflict: 412,
  precondition_required: 428,
  no_ring: 503,
  consensus_timeout: 503,
  members_unreachable: 503,
  storage_failed: 503,
} as const satisfies Readonly<Record<SubmissionErrorCode, number>> & Readonly<Record<string, number>>;

export interface AdminError<
  Code extends keyof typeof HTTP_STATUS = keyof typeof HTTP_STATUS,
> extends CoreError<Code> {
  /** Of a 503. Default: false. */
  readonly maybeApplied?: boolean;
}

export function toAdminErrorResponse(
  { code, message, maybeApplied = false }: AdminError,
  ring: () => AdminRing | undefined,
): ErrorResponse {
  const status = HTTP_STATUS[code];
  const extra = status === 503 ? { maybeApplied } : status === 409 ? { ring: ring() } : {};
  return { status, code, message, ...extra };
}

export function invalidBody(message: string): HttpError {
  return new HttpError(400, "invalid_request", message);
}

/** The ACL is the largest body. */
const MAX_BODY_BYTES = MAX_ACCESS_BYTES;

/**
 * `express.json` is unsuitable because it rejects an oversized body only after reading it to the end, and a
 * client can declare terabytes.
 */
export async function readJsonBody(request: Request, response: Response): Promise<unknown> {
  const { headers } = request;
  if (!JSON_TYPE.test(headers["content-type"] ?? ""))
    throw invalidBody("request body must be JSON, with Content-Type: application/json");
  if (Number(headers["content-length"] ?? 0) > MAX_BODY_BYTES) throw tooLarge();
  // Any expectation other than 100-continue has already been rejected.
  if (headers.expect !== undefined && request.httpVersionMinor === 1) response.writeContinue();
  const body = await readBody(request, { maxBytes: MAX_BODY_BYTES, tooLarge });
  try {
    return JSON.parse(Buffer.from(body).toString("utf8"));
  } catch {
    throw invalidBody("request body is not valid JSON");
  }
}

function tooLarge(): HttpError {
  return new HttpError(413, "body_too_large", `request body exceeds the limit of ${MAX_BODY_BYTES} bytes`);
}

const JSON_TYPE = /^application\/json[ \t]*(?:;|$)/i;
