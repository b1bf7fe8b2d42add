import type { Request, Response } from "express";
import type { TSchema } from "typebox";
import { Errors } from "typebox/schema";
import type { AdminRing } from "../../../common/api/admin.ts";
import type { Infer } from "../../../common/api/schema.ts";
import { MAX_ACCESS_BYTES } from "../../core/auth/acl.ts";
import type { CoreError } from "../../core/errors.ts";
import type { RecoveryErrorCode, SubmissionErrorCode } from "../../core/reconfig/changes.ts";
import { type ErrorResponse, HttpError } from "../errors.ts";
import { readBody } from "../request.ts";

/** Request and response bodies of the admin API: JSON parsing, schema validation and error responses. */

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
  stale_epoch: 409,
  concurrent_change: 409,
  not_joinable: 409,
  majority_survives: 409,
  ring_exists: 409,
  busy: 409,
  identity_rejected: 409,
  version_conflict: 412,
  precondition_required: 428,
  no_ring: 503,
  consensus_timeout: 503,
  members_unreachable: 503,
  storage_failed: 503,
} as const satisfies Readonly<Record<SubmissionErrorCode | RecoveryErrorCode, number>> &
  Readonly<Record<string, number>>;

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

/**
 * Validates a JSON body against the schema that also documents it. Throws HttpError for the first invalid
 * field.
 */
export function checkBody<Schema extends TSchema>(schema: Schema, body: unknown): Infer<Schema> {
  const [isValid, errors] = Errors(schema, body);
  if (isValid) return body as Infer<Schema>;
  throw invalidBody(formatSchemaError(errors[0]!, schema));
}

export function invalidBody(message: string): HttpError {
  return new HttpError(400, "invalid_request", message);
}

type SchemaError = ReturnType<typeof Errors>[1][number];

function formatSchemaError(error: SchemaError, schema: TSchema): string {
  const { instancePath, message } = error;
  const field = formatPointer(instancePath);
  const subschema = resolvePointer(schema, error.schemaPath);
  // An unknown field fails against the boolean schema `false`.
  if (error.keyword === "boolean") {
    const end = instancePath.lastIndexOf("/");
    const name = instancePath
      .slice(end + 1)
      .replaceAll("~1", "/")
      .replaceAll("~0", "~");
    return `${withSeparator(formatPointer(instancePath.slice(0, end)), ": ")}unknown field ${JSON.stringify(name.slice(0, 40))}`;
  }
  if (error.keyword === "required") {
    const name = error.params.requiredProperties[0]!;
    return `${withSeparator(field, ".")}${name} is required${formatDescription(resolvePointer(subschema, `#/properties/${name}`))}`;
  }
  if (error.keyword === "enum")
    return `${field} must be one of ${error.params.allowedValues.join(", ")}${formatDescription(subschema)}`;
  // The field's description is more helpful than the regular expression.
  if (error.keyword === "pattern") return `${field} has an invalid format${formatDescription(subschema)}`;
  return `${field === "" ? "the body" : field} ${message}${formatDescription(subschema)}`;
}

const withSeparator = (field: string, separator: string): string => (field === "" ? "" : field + separator);

/** The field's description as a suffix for an error message, or "" if it has none. */
const formatDescription = (subschema: unknown): string => {
  const { description } = subschema as { readonly description?: string };
  return description === undefined ? "" : `. Description: ${description}`;
};

/** Converts a JSON pointer such as "/buckets/1/name" to `buckets[1].name`. */
const formatPointer = (pointer: string): string =>
  pointer
    .slice(1)
    .replaceAll(/\/(\d+)(?=\/|$)/g, "[$1]")
    .replaceAll("/", ".");

const resolvePointer = (schema: unknown, pointer: string): unknown =>
  pointer
    .split("/")
    .slice(1)
    .reduce<unknown>((subschema, name) => (subschema as Readonly<Record<string, unknown>>)[name], schema);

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
