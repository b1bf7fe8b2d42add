import { randomUUID } from "node:crypto";
import { CONTEXT_HEADER } from "../../common/api/http.ts";
import type { Principal } from "../core/auth/acl.ts";
import type {
  DeleteRequest,
  GetRequest,
  PutRequest,
  RenewRequest,
  RequestOptions,
  RequestTrace,
  UpdateRequest,
} from "../core/coordinator/types.ts";
import type { Reservation } from "../core/memory-budget.ts";
import { toClientName } from "../core/version/item-name.ts";
import type { Admission, Slot } from "../server/admission.ts";
import { type ClientRequest, OPERATIONS } from "../server/request-monitor.ts";
import { roundCursor } from "../server/scan-cursor.ts";
import type { KeyValueService } from "../server/service.ts";
import { longSteps } from "../server/steps.ts";
import { authorize } from "./auth.ts";
import { HttpError } from "./errors.ts";
import type { RequestContext, KvRequest } from "./request-context.ts";
import {
  invalidTtl,
  parseAttempt,
  parseContentType,
  parseContext,
  isKvTarget,
  isPageRequest,
  isRangeTarget,
  type PageTarget,
  parseKvQuery,
  parseKvTarget,
  parsePageTarget,
  parseRangeTarget,
  type RangeTarget,
  toRequestedTimeToLive,
} from "./params.ts";
import { conditionalHeaders, parsePrecondition } from "./precondition.ts";
import {
  checkNoBody,
  checkNotCrossSite,
  checkSupported,
  declaredLength,
  isSafeMethod,
  RequestAborted,
  unexpectedBody,
  valueTooLarge,
} from "./request.ts";
import {
  sendPage,
  sendRange,
  sendRangeDeleteResult,
  sendReadResult,
  sendWriteResult,
  checkNotSiblingsBody,
  toRangeSnapshot,
  toSnapshot,
} from "./responses.ts";
import { parseUpdateBody } from "./update-body.ts";
import type { WatchHandler } from "./watch.ts";

export interface KvDeps {
  readonly service: KeyValueService;
  readonly admission: Admission;
  readonly maxValueBytes: number;
  /** The default for requests that specify no timeout. */
  readonly requestTimeoutMs: number;
  /** The upper bound on timeout_ms. Larger values are clamped. */
  readonly maxRequestTimeoutMs: number;
  /** Cluster time, in milliseconds since the Unix epoch. */
  readonly nowMs: () => number;
  /** Undefined on the admin port, which has too few connections for watches. */
  readonly watchHandler?: WatchHandler;
}

/** A parsed request head. `params` are the fields that go to the coordinator unchanged. */
type Operation = { readonly options: RequestOptions } & (
  | {
      readonly type: "get";
      readonly params: Omit<GetRequest, keyof CallContext>;
      readonly waitMs: number | undefined;
    }
  | { readonly type: "put"; readonly params: Omit<PutRequest, "value" | keyof CallContext> }
  | { readonly type: "update"; readonly params: Omit<UpdateRequest, "operations" | keyof CallContext> }
  | { readonly type: "delete"; readonly params: Omit<DeleteRequest, keyof CallContext> }
  | { readonly type: "renew"; readonly params: Omit<RenewRequest, keyof CallContext> }
  | { readonly type: "scan"; readonly params: PageTarget }
  | { readonly type: "range"; readonly params: RangeTarget; readonly waitMs: number | undefined }
  | { readonly type: "deleteRange"; readonly params: RangeTarget }
);

interface CallContext {
  readonly requestId: string;
  readonly options: RequestOptions;
  readonly reservation: Reservation;
  readonly trace: RequestTrace;
}

const NO_BODY = new Uint8Array(0);

export function isKvRequest(request: KvRequest): boolean {
  return isKvTarget(request.url ?? "") || isPageRequest(request);
}

/**
 * Serves keys, items, ranges, key listings and scans, on both ports and for both HTTP parsers. The port
 * has already authenticated `principal`. Everything that can be validated from the headers is checked before
 * the body is read. Never rejects.
 */
export async function handleKv(ctx: RequestContext, principal: Principal, deps: KvDeps): Promise<void> {
  const { request, requestId } = ctx;
  const { admission, maxValueBytes } = deps;
  let slot: Slot | undefined;
  try {
    const operation = parseOperation(request, deps);
    const requestClass = OPERATIONS[operation.type];
    const { bucket } = operation.type === "scan" ? operation.params : toClientName(operation.params);
    authorize(principal, requestClass === "write" ? "write" : "read", bucket);
    // Their responses reveal sort keys, values or ETags.
    const isConditional =
      "precondition" in operation.params || (operation.type === "put" && operation.params.ifNew === true);
    if (isConditional || operation.type === "deleteRange" || operation.type === "update")
      authorize(principal, "read", bucket);

    const hasBody = operation.type === "put" || operation.type === "update";
    // Some libraries send DELETE and PATCH with an empty chunked body.
    const isChunkedWrite = requestClass === "write" && request.headers["transfer-encoding"] !== undefined;
    if (!hasBody && !isChunkedWrite) checkNoBody(request);
    const tooLarge = (): HttpError => (hasBody ? valueTooLarge(maxValueBytes) : unexpectedBody(request));
    const bodyBytes = hasBody ? declaredLength(request, maxValueBytes, tooLarge) : 0;
    let timeoutMs = operation.options.timeoutMs ?? deps.requestTimeoutMs;
    const head: ClientRequest = {
      operation: "precondition" in operation.params ? "conditional" : operation.type,
      user: principal.name,
      name: operation.type === "scan" ? bucket && { bucket } : operation.params,
      bytes: bodyBytes,
      timeoutMs,
      requestId,
      headers: request.headers,
    };
    const reservation = ctx.admit(head);
    if ("waitMs" in operation && operation.waitMs !== undefined && ctx.isAlone)
      return await watch(ctx, head, reservation, { ...operation, waitMs: operation.waitMs }, deps);
    const value = hasBody || isChunkedWrite ? await ctx.readBody(bodyBytes, tooLarge) : NO_BODY;
    checkNotSiblingsBody(value, request.headers["content-type"]);

    // Waiting for earlier pipelined requests counts against the client's timeout. If the client specified
    // none, the wait is bounded by the maximum timeout.
    if (ctx.isBlocked) {
      const waitedMs = await ctx.waitUntilUnblocked();
      timeoutMs = Math.min(timeoutMs, (operation.options.timeoutMs ?? deps.maxRequestTimeoutMs) - waitedMs);
      if (timeoutMs < 1) throw ctx.shed("pipeline");
    }
    slot = await admission.acquire({ ...head, bytes: value.length, timeoutMs });
    if (request.socket.destroyed) throw new RequestAborted();

    const options = { ...operation.options, timeoutMs: slot.timeoutMs };
    await execute(
      ctx,
      deps,
      { ...operation, value, record: slot.record },
      { requestId, options, reservation, trace: slot.trace },
    );
  } catch (error) {
    ctx.fail(error);
  } finally {
    slot?.release();
    ctx.release();
  }
}

/** @throws HttpError */
function parseOperation(request: KvRequest, { maxRequestTimeoutMs, nowMs, watchHandler }: KvDeps): Operation {
  const { method, url = "", headers } = request;
  const [isPage, isRange] = [isPageRequest(request), isRangeTarget(url)];
  checkSupported(request, isPage || isRange ? [] : conditionalHeaders(method));
  if (isPage) {
    const params = parsePageTarget(url, maxRequestTimeoutMs);
    return { type: "scan", options: params.options, params };
  }
  if (isRange) return parseRangeOperation(request, maxRequestTimeoutMs, watchHandler);
  const { bucket, key, query } = parseKvTarget(url);
  const parameters = parseKvQuery(query, maxRequestTimeoutMs);
  const { options, timeToLive, modifiedMs, waitMs, isConsistent, ifExists, ifNew } = parameters;
  const precondition = parsePrecondition(request, parameters);
  const condition = precondition && { precondition };
  if (ifExists !== undefined && method !== "POST")
    throw new HttpError(400, "invalid_query", "if_exists applies only to POST, which updates a document");
  if (ifNew !== undefined && method !== "PUT")
    throw new HttpError(400, "invalid_query", "if_new applies only to the PUT of a document");
  if (waitMs !== undefined) checkWatch(request, watchHandler);
  // Ignoring them would make `DELETE ?ttl_s=60` look like a delayed delete, and `GET ?ttl_s=60` like a renewal.
  if (Object.keys(timeToLive).length > 0 && (method === "GET" || method === "HEAD" || method === "DELETE"))
    throw invalidTtl(`${method} does not accept a TTL; use PUT to set one, or PATCH to extend it`);
  switch (method ?? "") {
    case "GET":
    case "HEAD":
      return { type: "get", options, waitMs, params: { bucket, key, ...(isConsistent && { isConsistent }) } };
    case "PUT": {
      const context = parseContext(headers);
      const { attempt, firstSentMs } = parseAttempt(headers);
      const contentType = parseContentType(request);
      if (modifiedMs !== undefined && !context?.length) {
        const message =
          "modified_ms requires a context, or the old value could replace a newer one: get the key first";
        throw new HttpError(400, "invalid_context", message);
      }
      // A timestamp in the future would let this value hide later writes.
      const stampMs = modifiedMs && Math.min(modifiedMs, nowMs());
      const params = {
        bucket,
        key,
        context,
        contentType,
        timeToLive: toRequestedTimeToLive(timeToLive, () => stampMs ?? nowMs()),
        timestampMs: stampMs,
        attempt,
        firstSentMs,
        ifNew,
        ...condition,
      };
      return { type: "put", options, params };
    }
    case "POST": {
      checkNotCrossSite(request);
      if (modifiedMs !== undefined)
        throw new HttpError(400, "invalid_query", "an update does not accept modified_ms");
      if (precondition !== undefined || headers["x-dynamo-context"] !== undefined) {
        const message =
          "an update accepts no context and no condition, because concurrent updates merge: omit it, and send " +
          "if_exists=true if the update must not create the document";
        throw new HttpError(400, "wrong_bucket_kind", message);
      }
      const ttl = toRequestedTimeToLive(timeToLive, nowMs);
      const params = { bucket, key, ifExists, timeToLive: ttl, ...parseAttempt(headers) };
      return { type: "update", options, params };
    }
    case "DELETE":
      return {
        type: "delete",
        options,
        params: { bucket, key, context: parseContext(headers), ...parseAttempt(headers), ...condition },
      };
    case "PATCH":
      if (Object.keys(timeToLive).some((field) => field !== "ttlMs"))
        throw invalidTtl("PATCH accepts only ttl_s; to change the maximum age, put the value again");
      // A renewal is idempotent, so it needs neither a context nor an attempt number.
      return { type: "renew", options, params: { bucket, key, ttlMs: timeToLive.ttlMs } };
    default: {
      const message = `method ${method} is not allowed for a key or item; use PUT to store a value`;
      throw new HttpError(405, "method_not_allowed", message, [
        "Allow",
        "GET, HEAD, PUT, POST, PATCH, DELETE",
      ]);
    }
  }
}

/** @throws HttpError unless the request may have `wait_ms`. */
function checkWatch({ method = "", headers }: KvRequest, handler: WatchHandler | undefined): void {
  const invalid = (problem: string): HttpError => new HttpError(400, "invalid_query", `wait_ms ${problem}`);
  if (!isSafeMethod(method)) throw invalid("applies only to GET and HEAD");
  if (handler === undefined) throw invalid("is not supported on the admin port: use the client port");
  if (headers["if-none-match"]?.includes('"') !== true)
    throw invalid("requires If-None-Match with the ETag of an earlier response, including its quotes");
}

function parseRangeOperation(
  request: KvRequest,
  maxTimeoutMs: number,
  watchHandler: WatchHandler | undefined,
): Operation {
  const { method, url = "", headers } = request;
  const isDelete = method === "DELETE";
  if (!isDelete && method !== "GET" && method !== "HEAD") {
    const message = `method ${method} is not allowed for a range; an item is at /v1/items/{bucket}/{key}/{sort}`;
    throw new HttpError(405, "method_not_allowed", message, ["Allow", "GET, HEAD, DELETE"]);
  }
  // Ignoring it would delete versions that the client has not seen.
  if (isDelete && headers["x-dynamo-context"] !== undefined) {
    const message = `a range delete does not accept ${CONTEXT_HEADER}; delete each item with its own context`;
    throw new HttpError(400, "invalid_context", message);
  }
  const { waitMs, ...params } = parseRangeTarget(url, isDelete, maxTimeoutMs);
  if (waitMs !== undefined) checkWatch(request, watchHandler);
  const { options } = params;
  return isDelete ? { type: "deleteRange", options, params } : { type: "range", options, waitMs, params };
}

/** Serves a get or a range read that has `wait_ms`. */
function watch(
  ctx: RequestContext,
  request: ClientRequest,
  reservation: Reservation,
  { type, params, options, waitMs }: Extract<Operation, { waitMs: unknown }> & { waitMs: number },
  { service, watchHandler }: KvDeps,
): Promise<void> {
  const common = { target: params, waitMs, options };
  if (type === "range")
    return watchHandler!.serve(ctx, request, reservation, {
      ...common,
      read: async (call) => toRangeSnapshot(await service.readRange({ ...params, ...call })),
      send: (result) => sendRange(ctx, result, params),
    });
  return watchHandler!.serve(ctx, request, reservation, {
    ...common,
    read: async (call) => toSnapshot(await service.get({ ...params, ...call, requestId: ctx.requestId })),
    send: (result) => sendReadResult(ctx, result),
  });
}

/** Calls the coordinator and sends its result. */
async function execute(
  ctx: RequestContext,
  { service, nowMs }: KvDeps,
  { type, params, value, record }: Operation & Pick<Slot, "record"> & { readonly value: Uint8Array },
  call: CallContext,
): Promise<void> {
  switch (type) {
    case "get":
      return sendReadResult(ctx, record(await service.get({ ...params, ...call })));
    case "put":
      return sendWriteResult(ctx, record(await service.put({ ...params, ...call, value })), nowMs);
    case "update": {
      const operations = await longSteps.run(value.length, () => parseUpdateBody(value));
      return sendReadResult(ctx, record(await service.update({ ...params, ...call, operations })), nowMs);
    }
    case "delete":
      return sendWriteResult(ctx, record(await service.delete({ ...params, ...call })), nowMs);
    case "renew":
      return sendWriteResult(ctx, record(await service.renew({ ...params, ...call })));
    case "scan":
      return sendPage(
        ctx,
        roundCursor(record(await service.scanPage({ ...params, ...call })), params),
        params,
      );
    case "range":
      return sendRange(ctx, record(await service.readRange({ ...params, ...call })), params);
    case "deleteRange":
      return sendRangeDeleteResult(
        ctx,
        record(await service.deleteRange({ ...params, ...call, requestId: randomUUID() })),
      );
  }
}
