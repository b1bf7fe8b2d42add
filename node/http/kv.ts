import type { Caller } from "../core/auth/acl.ts";
import type {
  DeleteRequest,
  KeyOfBucket,
  PutRequest,
  RenewRequest,
  RequestOptions,
} from "../core/coordinator/types.ts";
import type { Reservation } from "../core/memory-budget.ts";
import { type Admission, OverloadedError, type RequestClass, type Slot } from "../server/admission.ts";
import { withRoundEnd } from "../server/scan-cursor.ts";
import type { KeyValueService } from "../server/service.ts";
import { authorize } from "./auth.ts";
import { HttpError } from "./errors.ts";
import type { Exchange, KvRequest } from "./exchange.ts";
import {
  attemptOf,
  contentTypeOf,
  contextOf,
  isKvTarget,
  isPageRequest,
  NO_CONTEXT,
  type PageTarget,
  parseKvQuery,
  parseKvTarget,
  parsePageTarget,
} from "./params.ts";
import { checkNoBody, checkSupported, declaredLength, RequestAborted, valueTooLarge } from "./request.ts";
import { answerPage, answerRead, answerWrite, checkNotSiblingsBody } from "./responses.ts";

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
}

/** A parsed request head. `params` are the fields that go to the coordinator unchanged. */
type Operation = { readonly options: RequestOptions } & (
  | { readonly type: "get"; readonly params: KeyOfBucket }
  | { readonly type: "put"; readonly params: Omit<PutRequest, "value" | keyof CallContext> }
  | { readonly type: "delete"; readonly params: Omit<DeleteRequest, keyof CallContext> }
  | { readonly type: "renew"; readonly params: Omit<RenewRequest, keyof CallContext> }
  | { readonly type: "scan"; readonly params: PageTarget }
);

interface CallContext {
  readonly requestId: string;
  readonly options: RequestOptions;
  readonly reservation: Reservation;
}

const REQUEST_CLASSES: Readonly<Record<Operation["type"], RequestClass>> = {
  get: "read",
  put: "write",
  delete: "write",
  renew: "write",
  scan: "scan",
};

const NO_BODY = new Uint8Array(0);

export function isKvRequest(request: KvRequest): boolean {
  return isKvTarget(request.url ?? "") || isPageRequest(request);
}

/**
 * Serves `/v1/kv/{bucket}/{key}`, key listings and scans, on both ports and for both HTTP parsers. The port
 * has already authenticated `principal`. Everything that can be validated from the headers is checked before
 * the body is read. Never rejects.
 */
export async function handleKv(exchange: Exchange, caller: Caller, deps: KvDeps): Promise<void> {
  const { request, requestId } = exchange;
  const { admission, maxValueBytes } = deps;
  let slot: Slot | undefined;
  try {
    const operation = parseOperation(request, deps);
    const requestClass = REQUEST_CLASSES[operation.type];
    authorize(caller, requestClass === "write" ? "write" : "read", operation.params.bucket);

    const isPut = operation.type === "put";
    if (!isPut) checkNoBody(request);
    const tooLarge = (): HttpError => valueTooLarge(maxValueBytes);
    const bodyBytes = isPut ? declaredLength(request, maxValueBytes, tooLarge) : 0;
    const reservation = exchange.admit(requestClass, caller.name, bodyBytes);
    const value = isPut ? await exchange.readBody(maxValueBytes, tooLarge) : NO_BODY;
    checkNotSiblingsBody(value);

    // Waiting for earlier pipelined requests counts against the client's timeout. If the client specified
    // none, the wait is bounded by the maximum timeout.
    let timeoutMs = operation.options.timeoutMs ?? deps.requestTimeoutMs;
    if (exchange.isBlocked) {
      const waitedMs = await exchange.waitForTurn();
      timeoutMs = Math.min(timeoutMs, (operation.options.timeoutMs ?? deps.maxRequestTimeoutMs) - waitedMs);
      if (timeoutMs < 1) throw new OverloadedError("pipeline");
    }
    slot = await admission.acquire(requestClass, caller.name, timeoutMs);
    if (request.socket.destroyed) throw new RequestAborted();

    const options = { ...operation.options, timeoutMs: slot.timeoutMs };
    await execute(exchange, deps.service, operation, value, { requestId, options, reservation });
  } catch (error) {
    exchange.fail(error);
  } finally {
    slot?.release();
    exchange.release();
  }
}

/** @throws HttpError */
function parseOperation(request: KvRequest, { maxRequestTimeoutMs, nowMs }: KvDeps): Operation {
  const { method, url = "", headers } = request;
  checkSupported(request);
  if (isPageRequest(request)) {
    const params = parsePageTarget(url, maxRequestTimeoutMs);
    return { type: "scan", options: params.options, params };
  }
  const { bucket, key, query } = parseKvTarget(url);
  const { options, timeToLive, modifiedMs } = parseKvQuery(query, maxRequestTimeoutMs);
  switch (method ?? "") {
    case "GET":
    case "HEAD":
      return { type: "get", options, params: { bucket, key } };
    case "PUT": {
      const context = contextOf(headers) ?? NO_CONTEXT;
      const { attempt, failedContext } = attemptOf(headers);
      const contentType = contentTypeOf(request);
      if (modifiedMs !== undefined && context.length === 0) {
        const message =
          "modified_ms needs a context, or the old value would replace a newer one: get the key first";
        throw new HttpError(400, "invalid_context", message);
      }
      // A timestamp in the future would let this value hide later writes.
      const stampMs = modifiedMs && Math.min(modifiedMs, nowMs());
      const params = { bucket, key, context, contentType, timeToLive, stampMs, attempt, failedContext };
      return { type: "put", options, params };
    }
    case "DELETE":
      return {
        type: "delete",
        options,
        params: { bucket, key, context: contextOf(headers), ...attemptOf(headers) },
      };
    case "PATCH":
      // A renewal is idempotent, so it needs neither a context nor an attempt number.
      return { type: "renew", options, params: { bucket, key, ttlMs: timeToLive.ttlMs } };
    default: {
      const message = `${method} is not a method of /v1/kv/{bucket}/{key}; PUT stores a value`;
      throw new HttpError(405, "method_not_allowed", message, ["Allow", "GET, HEAD, PUT, PATCH, DELETE"]);
    }
  }
}

/** Calls the coordinator and sends its result. */
async function execute(
  exchange: Exchange,
  service: KeyValueService,
  { type, params }: Operation,
  value: Uint8Array,
  call: CallContext,
): Promise<void> {
  switch (type) {
    case "get":
      return answerRead(exchange, await service.get({ ...params, ...call }));
    case "put":
      return answerWrite(exchange, await service.put({ ...params, ...call, value }));
    case "delete":
      return answerWrite(exchange, await service.delete({ ...params, ...call }));
    case "renew":
      return answerWrite(exchange, await service.renew({ ...params, ...call }));
    case "scan":
      return answerPage(exchange, withRoundEnd(await service.page({ ...params, ...call }), params), params);
  }
}
