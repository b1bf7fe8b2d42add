import type { NextFunction, Request, Response } from "express";
import { CONTEXT_HEADER, NOTHING_SEEN } from "../../contract/http-headers.ts";
import type {
  DeleteRequest,
  Failure,
  GetRequest,
  PageOutcome,
  PageRequest,
  PutRequest,
  ReadOutcome,
  WriteOutcome,
} from "../../core/coordinator/requests.ts";
import type { ByteBudget, Footprint } from "../../core/coordinator/footprint.ts";
import { whenOver } from "../server/answer-end.ts";
import { BadRequest } from "../server/bad-request.ts";
import { readBody } from "../server/body-reader.ts";
import { statusOf } from "../server/error-response.ts";
import { sendError } from "../server/express-conventions.ts";
import { contentTypeOf, contextOf } from "../kv/kv-headers.ts";
import { parseKvQuery } from "../kv/kv-query.ts";
import { parseBucketAndKey, parseKvTarget } from "../kv/kv-target.ts";
import { keysText, recordsText } from "../kv/page-answer.ts";
import { parsePageTarget } from "../kv/page-target.ts";
import { siblingsText } from "../kv/siblings-body.ts";

/**
 * What users have stored, for the web console: a browser may call only the port that served its page. The
 * paths and answers are those of the client port. A key always has the one shape for none, one and many
 * values.
 */
export interface StoredData {
  readonly page: (request: PageRequest) => Promise<PageOutcome>;
  readonly get: (request: GetRequest) => Promise<ReadOutcome>;
  readonly put: (request: PutRequest) => Promise<WriteOutcome>;
  readonly delete: (request: DeleteRequest) => Promise<WriteOutcome>;
  /** For the bytes that are read. */
  readonly budget: ByteBudget;
  readonly requestTimeoutMsMax: number;
}

/** Not `:bucket`: Express would refuse a bucket that is no UTF-8. */
export const KEY_LIST_PATH = /^\/v1\/(?:scan|kv\/[^/]+)$/;
export const KEY_PATH = /^\/v1\/kv\/[^/]+\/[^/]+$/;

/** `GET /v1/kv/{bucket}` and `GET /v1/scan` */
export function listsKeys({ page, budget, requestTimeoutMsMax }: StoredData) {
  return async (request: Request, response: Response): Promise<void> => {
    const target = parsePageTarget(request.originalUrl, requestTimeoutMsMax);
    if (target instanceof BadRequest) {
      sendError(response, target);
      return;
    }
    const outcome = await page({ ...target, footprint: heldFor(response, budget) });
    const withValues = target.shows === "records";
    if (outcome.kind !== "page") refuse(response, outcome);
    else if (target.shows === "keys") response.type("json").end(keysText(outcome));
    else response.type("json").end([...recordsText(outcome, { withValues })].join(""));
  };
}

/** `GET /v1/kv/{bucket}/{key}` */
export function showsKey({ get, budget }: StoredData) {
  return async (request: Request, response: Response): Promise<void> => {
    const target = parseBucketAndKey(request.originalUrl.slice("/v1/kv/".length));
    if (target instanceof BadRequest) {
      sendError(response, target);
      return;
    }
    const options = { r: undefined, w: undefined, pr: undefined, pw: undefined, timeoutMs: undefined };
    const requestId = String(response.locals["requestId"]);
    const { bucket, key } = target;
    const outcome = await get({ bucket, key, requestId, options, footprint: heldFor(response, budget) });
    if (outcome.kind === "failed") {
      refuse(response, outcome);
      return;
    }
    const context = Buffer.from(outcome.context).toString("base64url") || NOTHING_SEEN;
    const pieces = [...siblingsText({ ...outcome, context, withText: true })];
    response.type("json").end(pieces.join(""));
  };
}

/**
 * `PUT /v1/kv/{bucket}/{key}` and `DELETE`. The context is required. So a person replaces only the values
 * that the page has shown.
 */
export function replacesKey(data: StoredData) {
  return async (request: Request, response: Response): Promise<void> => {
    const asked = parseWrite(request, data.requestTimeoutMsMax);
    if (asked instanceof BadRequest) {
      sendError(response, asked);
      return;
    }
    const write = {
      ...asked,
      attempt: 1,
      requestId: String(response.locals["requestId"]),
      footprint: heldFor(response, data.budget),
    };
    const outcome =
      request.method === "DELETE"
        ? await data.delete(write)
        : await data.put({ ...write, value: request.body as Uint8Array });
    if (outcome.kind === "failed") refuse(response, outcome, true);
    else response.set(CONTEXT_HEADER, Buffer.from(outcome.context).toString("base64url")).status(204).end();
  };
}

/** Reads the value of a put into `request.body`. */
export function valueBody(request: Request, response: Response, next: NextFunction): void {
  const { headers } = request;
  const tooLarge = (): void => {
    const message = `a value on this port has at most ${VALUE_BYTES_MAX} bytes: use the client port`;
    sendError(response, { status: 413, code: "value_too_large", message });
  };
  if (Number(headers["content-length"] ?? 0) > VALUE_BYTES_MAX) {
    tooLarge();
    return;
  }
  // Other expectations have already been refused.
  if (headers.expect !== undefined && request.httpVersionMinor === 1) response.writeContinue();
  readBody(request, { bytesMax: VALUE_BYTES_MAX }, (body) => {
    if (body === "too_large") tooLarge();
    if (typeof body === "string") return;
    request.body = body;
    next();
  });
}

/** More than a person writes into a page. */
const VALUE_BYTES_MAX = 256 * 1024;

function parseWrite(
  request: Request,
  timeoutMsMax: number,
): Omit<PutRequest, "value" | "attempt" | "requestId"> | BadRequest {
  const target = parseKvTarget(request.originalUrl);
  if (target instanceof BadRequest) return target;
  const query = parseKvQuery(target.query, timeoutMsMax);
  if (query instanceof BadRequest) return query;
  if (query.modifiedMs !== undefined)
    return new BadRequest(400, "invalid_query", "modified_ms works only on the client port");
  const context = contextOf(request.headers);
  if (context instanceof BadRequest) return context;
  if (context === undefined)
    return new BadRequest(
      400,
      "invalid_context",
      `a write on this port needs the ${CONTEXT_HEADER} of a get`,
    );
  const contentType = contentTypeOf(request);
  if (contentType instanceof BadRequest) return contentType;
  const { bucket, key } = target;
  return { bucket, key, context, contentType, ...query };
}

function heldFor(response: Response, budget: ByteBudget): Footprint {
  const footprint = budget.open();
  whenOver(response, () => footprint.release());
  return footprint;
}

/** A read never applies anything, whatever its outcome says. */
function refuse(response: Response, { code, message, maybeApplied }: Failure, isWrite = false): void {
  const status = statusOf(code);
  const mayBe = status === 503 && { maybeApplied: isWrite && maybeApplied };
  sendError(response, { status, code, message, ...mayBe });
}
