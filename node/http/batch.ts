import {
  FAILED_CONTEXT_HEADER,
  NOTHING_SEEN,
  REQUEST_ID_HEADER,
  MAX_REQUEST_ID_LENGTH,
  SIBLINGS_TYPE,
  MAX_TTL_SECONDS,
} from "../../common/api/http.ts";
import type { Caller } from "../core/auth/acl.ts";
import { parseBoundedJson } from "../core/codec/json.ts";
import type {
  AskedTimeToLive,
  Failure,
  KeyOfBucket,
  ReadResult,
  RenewResult,
  RequestOptions,
  WriteResult,
} from "../core/coordinator/types.ts";
import { OverloadedError, type Slot } from "../server/admission.ts";
import { authorize } from "./auth.ts";
import { type ErrorAnswer, failureAnswer, HttpError } from "./errors.ts";
import type { Exchange, KvRequest } from "./exchange.ts";
import type { KvDeps } from "./kv.ts";
import {
  type Attempt,
  attemptOf,
  contentTypeOf,
  contextOf,
  NO_CONTEXT,
  parseBucketAndKey,
  parseKvQuery,
} from "./params.ts";
import { checkSupported, declaredLength, valueTooLarge } from "./request.ts";
import {
  base64url,
  checkNotSiblingsBody,
  isoTime,
  MAX_ONE_TEXT_BYTES,
  type SiblingsBody,
  siblingsText,
} from "./responses.ts";

/** The batch endpoint, `POST /v1/batch`: parsing, execution and the combined response. */


const TARGET = /^\/v1\/batch(?:\?(.*))?$/;
const MAX_BODY_BYTES = 8 * 1024 * 1024;
/** The number of operations of one batch that run concurrently. */
const AT_ONCE = 16;

interface Batch {
  readonly exchange: Exchange;
  readonly caller: Caller;
  readonly options: RequestOptions;
  readonly attempt: Attempt;
  /** On the `performance.now()` clock. */
  readonly deadlineMs: number;
  readonly answer: BatchAnswer;
}

export function isBatchRequest({ method, url = "" }: KvRequest): boolean {
  return method === "POST" && TARGET.test(url);
}

/**
 * Runs several independent operations from one request, with no atomicity or ordering. Each operation passes
 * admission control like a single request and has its own result. Never rejects.
 */
export async function handleBatch(exchange: Exchange, caller: Caller, deps: KvDeps): Promise<void> {
  try {
    const { options, attempt } = parseHead(exchange, deps.maxRequestTimeoutMs);
    const deadlineMs = performance.now() + (options.timeoutMs ?? deps.requestTimeoutMs);

    // The operations are not known yet, so the request is admitted as a read.
    const reservation = exchange.admit(
      "read",
      caller.name,
      declaredLength(exchange.request, MAX_BODY_BYTES, tooLarge),
    );
    const body = await exchange.readBody(MAX_BODY_BYTES, tooLarge);
    const pending = parseBatch(body, deps.maxValueBytes).entries();
    // The decoded values are copies, and the body also stays in memory.
    reservation.grow(body.length);
    if (reservation.isOver) throw new OverloadedError("inflight_bytes");
    if (exchange.isBlocked) await exchange.waitForTurn();

    const batch = { exchange, caller, options, attempt, deadlineMs, answer: new BatchAnswer(exchange) };
    const worker = async (): Promise<void> => {
      for (const [i, operation] of pending) await runOperation(batch, i, operation, deps);
    };
    await Promise.all(Array.from({ length: AT_ONCE }, worker));
    batch.answer.send();
  } catch (error) {
    exchange.fail(error);
  } finally {
    exchange.release();
  }
}

/** Records the operation's result in `batch.response`. Never rejects. */
async function runOperation(
  { exchange, caller, options, attempt, deadlineMs, answer }: Batch,
  i: number,
  operation: BatchOperation | HttpError,
  { service, admission }: KvDeps,
): Promise<void> {
  if (operation instanceof HttpError) return answer.error(i, operation);
  const requestClass = operation.op === "get" ? "read" : "write";
  let slot: Slot | undefined;
  try {
    authorize(caller, requestClass, operation.bucket);
    const timeoutMs = deadlineMs - performance.now();
    if (timeoutMs < 1 || exchange.request.socket.destroyed) throw new OverloadedError("queue_timeout");
    slot = await admission.acquire(requestClass, caller.name, timeoutMs);
    const request = {
      ...operation,
      requestId: `${exchange.requestId}.${i}`,
      options: { ...options, timeoutMs: slot.timeoutMs },
      reservation: exchange.openReservation(),
    };
    switch (request.op) {
      case "get":
        return answer.read(i, await service.get(request));
      case "put":
        return answer.written(i, await service.put({ ...request, ...attempt }));
      case "delete":
        return answer.written(i, await service.delete({ ...request, ...attempt }));
      case "renew":
        return answer.written(i, await service.renew(request));
    }
  } catch (error) {
    answer.error(i, exchange.report(error, requestClass === "write"));
  } finally {
    slot?.release();
  }
}

function parseHead(
  { request, requestId }: Exchange,
  maxTimeoutMs: number,
): Pick<Batch, "options" | "attempt"> {
  checkSupported(request);
  if (mayBeOfAnotherSite(request)) {
    const message =
      "any web page could have sent this batch: with an Origin, send Content-Type: application/json";
    throw new HttpError(403, "forbidden", message);
  }
  if (requestId.length > MAX_REQUEST_ID_LENGTH - 3) {
    const message = `${REQUEST_ID_HEADER} of a batch has at most ${MAX_REQUEST_ID_LENGTH - 3} characters`;
    throw new HttpError(400, "invalid_request_id", message);
  }
  const [, query = ""] = TARGET.exec(request.url ?? "")!;
  const { options, timeToLive, modifiedMs } = parseKvQuery(query, maxTimeoutMs);
  if (Object.keys(timeToLive).length > 0)
    throw new HttpError(400, "invalid_ttl", "say ttlSeconds in each operation of a batch");
  if (modifiedMs !== undefined)
    throw new HttpError(400, "invalid_query", "modified_ms is for one key, not for a batch");
  const attempt = attemptOf(request.headers);
  if (attempt.failedContext !== undefined)
    throw new HttpError(400, "invalid_attempt", `${FAILED_CONTEXT_HEADER} is for one key, not for a batch`);
  return { options, attempt };
}

/**
 * CSRF protection. Any web page can make a browser send a POST, even to a loopback address. A JSON POST
 * requires a CORS preflight, which a node never approves. Browsers send Origin with every POST, and other
 * clients do not.
 */
function mayBeOfAnotherSite({ headers }: KvRequest): boolean {
  return headers.origin !== undefined && !/^application\/json\s*(?:;|$)/i.test(headers["content-type"] ?? "");
}

function tooLarge(): HttpError {
  return new HttpError(413, "batch_too_large", `a batch has at most ${MAX_BODY_BYTES} bytes: send several`);
}

/**
 * One parsed operation. Its fields correspond to the path, headers and query of a single request, and are
 * validated by the same functions.
 */
type BatchOperation = KeyOfBucket &
  (
    | { readonly op: "get" }
    | {
        readonly op: "put";
        readonly value: Uint8Array;
        readonly contentType: string;
        readonly context: Uint8Array;
        readonly timeToLive: AskedTimeToLive;
      }
    | { readonly op: "delete"; readonly context: Uint8Array | undefined }
    | { readonly op: "renew"; readonly ttlMs: number | undefined }
  );

const MAX_BATCH_OPERATIONS = 100;

/** An invalid operation is returned as its error. Throws HttpError if the entire batch is invalid. */
function parseBatch(body: Uint8Array, maxValueBytes: number): readonly (BatchOperation | HttpError)[] {
  const list = listIn(body);
  if (list === undefined || list.length < 1 || list.length > MAX_BATCH_OPERATIONS) {
    const shape = `{"operations": […]} with 1 to ${MAX_BATCH_OPERATIONS} operations`;
    throw new HttpError(400, "invalid_batch", `the body is not JSON in UTF-8 such as ${shape}`);
  }
  const operations = list.map((item) => {
    try {
      return parseOperation(item, maxValueBytes);
    } catch (error) {
      if (error instanceof HttpError) return error;
      throw error;
    }
  });
  const places = new Map<string, number>();
  for (const [i, operation] of operations.entries()) {
    if (operation instanceof HttpError) continue;
    const name = `${base64url(operation.bucket)}/${base64url(operation.key)}`;
    const earlier = places.get(name);
    if (earlier !== undefined) {
      const message = `operations ${earlier} and ${i} have the same key, and a batch has no order: send two batches`;
      throw new HttpError(400, "duplicate_key", message);
    }
    places.set(name, i);
  }
  return operations;
}

type Fields = Readonly<Record<string, unknown>>;

function listIn(body: Uint8Array): readonly unknown[] | undefined {
  try {
    const batch = parseBoundedJson(body, MAX_PARTS);
    const list = isFields(batch) ? batch["operations"] : undefined;
    return Array.isArray(list) ? list : undefined;
  } catch {
    return undefined;
  }
}

/** An operation has at most eight fields. The margin lets a malformed operation get its own error. */
const MAX_PARTS = 32 * MAX_BATCH_OPERATIONS;

/**
 * The fields allowed in addition to op, bucket and key. Unknown fields are rejected, because ignoring a
 * misspelled `ttlSeconds` would store a session forever.
 */
const FIELDS = {
  get: [],
  put: ["value", "contentType", "context", "ttlSeconds", "maxAgeSeconds"],
  delete: ["context"],
  renew: ["ttlSeconds"],
} as const;

function parseOperation(item: unknown, maxValueBytes: number): BatchOperation {
  if (!isFields(item)) throw invalid("an operation is a JSON object");
  const { op, bucket, key } = item;
  if (op !== "get" && op !== "put" && op !== "delete" && op !== "renew")
    throw invalid("op is not get, put, delete or renew");
  const known: readonly string[] = ["op", "bucket", "key", ...FIELDS[op]];
  const unknown = Object.keys(item).find((name) => !known.includes(name));
  if (unknown !== undefined)
    throw invalid(`${op} has no field ${JSON.stringify(unknown.slice(0, 40))}; it has ${known.join(", ")}`);
  if (typeof bucket !== "string" || typeof key !== "string") throw invalid("bucket and key are not text");
  if (/[/?]/.test(bucket + key))
    throw invalid("names are written as in a path: a slash is %2F, and a question mark %3F");
  const names = parseBucketAndKey(`${bucket}/${key}`);
  const context = contextIn(item);
  switch (op) {
    case "get":
      return { op, ...names };
    case "delete":
      return { op, ...names, context };
    case "renew":
      return { op, ...names, ttlMs: lifeIn(item).ttlMs };
    case "put":
      return putOf(item, { ...names, context: context ?? NO_CONTEXT }, maxValueBytes);
  }
}

function putOf(
  item: Fields,
  target: KeyOfBucket & { readonly context: Uint8Array },
  maxValueBytes: number,
): BatchOperation {
  const { value: text, contentType: type = "" } = item;
  const value = typeof text === "string" ? base64In(text) : undefined;
  if (value === undefined) throw invalid("value is not text in base64, with padding");
  if (value.length > maxValueBytes) throw valueTooLarge(maxValueBytes);
  checkNotSiblingsBody(value);
  if (typeof type !== "string") throw invalid("contentType is not text");
  const contentType = contentTypeOf({ headers: { "content-type": type }, rawHeaders: [] });
  const timeToLive = lifeIn(item);
  return { op: "put", ...target, value, contentType, timeToLive };
}

/**
 * Node.js silently skips invalid characters, so they are detected by comparing the input and output lengths.
 */
function base64In(text: string): Uint8Array | undefined {
  const bytes = Buffer.from(text, "base64");
  const padding = text.endsWith("==") ? 2 : text.endsWith("=") ? 1 : 0;
  return 4 * (bytes.length + padding) === 3 * text.length ? bytes : undefined;
}

function contextIn({ context }: Fields): Uint8Array | undefined {
  if (context === undefined) return undefined;
  if (typeof context !== "string") throw invalid("context is not text");
  return contextOf({ "x-dynamo-context": context });
}

function lifeIn({ ttlSeconds, maxAgeSeconds }: Fields): AskedTimeToLive {
  if (!isSeconds(ttlSeconds) || !isSeconds(maxAgeSeconds)) {
    const message = `ttlSeconds and maxAgeSeconds are whole numbers from 0 to ${MAX_TTL_SECONDS}`;
    throw new HttpError(400, "invalid_ttl", message);
  }
  return {
    ...(ttlSeconds !== undefined && { ttlMs: 1_000 * ttlSeconds }),
    ...(maxAgeSeconds !== undefined && { maxAgeMs: 1_000 * maxAgeSeconds }),
  };
}

function isSeconds(value: unknown): value is number | undefined {
  if (value === undefined) return true;
  return typeof value === "number" && Number.isInteger(value) && value >= 0 && value <= MAX_TTL_SECONDS;
}

function isFields(value: unknown): value is Fields {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

function invalid(message: string): HttpError {
  return new HttpError(400, "invalid_operation", message);
}

const MAX_VALUE_BYTES = 8 * 1024 * 1024;

type Result =
  | SiblingsBody
  | {
      readonly status: number;
      readonly context?: string;
      readonly expires?: string;
      readonly error?: object;
    };

/**
 * Collects the result that each operation would have had as a single request, in the order of the operations.
 * A get always uses the siblings format, whatever its number of values. The methods take the operation's
 * index.
 */
class BatchAnswer {
  readonly #exchange: Exchange;
  readonly #results: Result[] = [];
  #valueBytes = 0;

  constructor(exchange: Exchange) {
    this.#exchange = exchange;
  }

  read(i: number, outcome: ReadResult): void {
    if (outcome.kind === "failed") return this.#failed(i, outcome, false);
    const { siblings, ownersAnswered, ownersTotal } = outcome;
    const bytes = siblings.reduce((sum, { value }) => sum + value.length, 0);
    // The first value is always included, so a client that retries the remaining gets makes progress.
    if (this.#valueBytes > 0 && this.#valueBytes + bytes > MAX_VALUE_BYTES) {
      const message = "the values of this batch are too long together: get this key again";
      return this.error(i, { status: 503, code: "response_too_large", message, maybeApplied: false });
    }
    this.#valueBytes += bytes;
    const { accept = "" } = this.#exchange.request.headers;
    const withText = accept.toLowerCase().includes(SIBLINGS_TYPE);
    const context = base64url(outcome.context) || NOTHING_SEEN;
    this.#results[i] = { siblings, context, ownersAnswered, ownersTotal, withText };
  }

  written(i: number, outcome: WriteResult | RenewResult): void {
    if (outcome.kind === "failed") return this.#failed(i, outcome, true);
    const { expiresAtMs } = outcome;
    const context = outcome.kind === "written" ? base64url(outcome.context) : "";
    this.#results[i] = {
      status: 204,
      ...(context === "" ? {} : { context }),
      ...(expiresAtMs === undefined ? {} : { expires: isoTime(expiresAtMs) }),
    };
  }

  error(i: number, { status, code, message, maybeApplied }: ErrorAnswer, context = ""): void {
    this.#results[i] = {
      status,
      error: { code, message, maybeApplied },
      ...(context === "" ? {} : { context }),
    };
  }

  send(): void {
    const headers = [REQUEST_ID_HEADER, this.#exchange.requestId, "Cache-Control", "no-store"];
    headers.push("Vary", "Accept", "Content-Type", "application/json", "X-Content-Type-Options", "nosniff");
    if (this.#valueBytes > MAX_ONE_TEXT_BYTES) {
      this.#exchange.endInPieces(200, headers, this.#text());
      return;
    }
    const text = [...this.#text()].join("");
    headers.push("Content-Length", String(Buffer.byteLength(text)));
    this.#exchange.end(200, headers, text);
  }

  #failed(i: number, failure: Failure, isWrite: boolean): void {
    this.error(i, failureAnswer(failure, isWrite), base64url(failure.context));
  }

  *#text(): Generator<string, void, void> {
    let before = '{"results":[';
    for (const result of this.#results) {
      yield before;
      before = ",";
      if ("status" in result) {
        yield JSON.stringify(result);
        continue;
      }
      // The status comes last, so that `checkNotSiblingsBody` still recognizes the result if a client stores
      // it.
      let held = "";
      for (const piece of siblingsText(result)) {
        yield held;
        held = piece;
      }
      yield `${held.slice(0, -1)},"status":200}`;
    }
    yield "]}";
  }
}
