import { randomUUID } from "node:crypto";
import type { IncomingMessage } from "node:http";
import {
  FAILED_CONTEXT_HEADER,
  NOTHING_SEEN,
  REQUEST_ID_HEADER,
  REQUEST_ID_LENGTH_MAX,
  SIBLINGS_TYPE,
  TTL_SECONDS_MAX,
} from "../../common/api/http.ts";
import type { Caller, Right } from "../core/auth/acl.ts";
import { parseBoundedJson } from "../core/codec/json.ts";
import type {
  AskedTimeToLive,
  Failure,
  KeyOfBucket,
  ReadOutcome,
  RenewOutcome,
  RequestOptions,
  WriteOutcome,
} from "../core/coordinator/types.ts";
import type { Footprint } from "../core/memory-budget.ts";
import { FORBIDDEN } from "../server/authenticator.ts";
import { whenGone } from "./answer-departure.ts";
import { BadRequest, type ErrorAnswer, SHED_MESSAGES, statusOf } from "./errors.ts";
import { isoTime } from "./iso-time.ts";
import type { KvHandlerOptions } from "./kv.ts";
import type { ShedReason } from "./limits.ts";
import {
  type Attempt,
  attemptOf,
  contentTypeOf,
  contextOf,
  NO_CONTEXT,
  parseBucketAndKey,
  parseKvQuery,
} from "./params.ts";
import { type BodyEnd, declaredLength, readBody, requestIdOf, unsupportedIn } from "./request.ts";
import {
  answerBadRequest,
  answerShed,
  type Arrival,
  Exchange,
  isSiblingsBody,
  type KvRequest,
  type KvResponse,
  type SiblingsBody,
  siblingsText,
  wrapperAsValue,
} from "./responses.ts";

const TARGET = /^\/v1\/batch(?:\?(.*))?$/;
const BODY_BYTES_MAX = 8 * 1024 * 1024;
/** Operations of one batch that are under way at once. */
const AT_ONCE = 16;

interface Batch {
  readonly exchange: Exchange;
  readonly caller: Caller;
  readonly options: RequestOptions;
  readonly attempt: Attempt;
  /** By `performance.now()`. */
  readonly deadlineMs: number;
  readonly answer: BatchAnswer;
  /** Everything that is held until the answer has left. */
  readonly footprints: Footprint[];
}

/**
 * `POST /v1/batch`: many single requests in one. There is no transaction and no order. Each operation has a
 * place of its own at admission, waits in line like a single request, and gets an answer of its own.
 */
export class BatchHandler {
  readonly #options: KvHandlerOptions;
  readonly #closesAfterwards: () => boolean;

  constructor(options: KvHandlerOptions, closesAfterwards: () => boolean) {
    this.#options = options;
    this.#closesAfterwards = closesAfterwards;
  }

  /** Plain requests are never POSTs. */
  static takes(request: KvRequest): request is IncomingMessage {
    return request.method === "POST" && TARGET.test(request.url ?? "");
  }

  handle(request: IncomingMessage, response: KvResponse, { caller, expectsContinue }: Arrival): void {
    const { admission, limits, observer, requestTimeoutMs } = this.#options;
    const exchange = new Exchange(request, response, {
      observer,
      expectsContinue,
      closesAfterwards: this.#closesAfterwards,
    });
    const head = this.#headOf(exchange);
    if (head instanceof BadRequest) {
      answerBadRequest(exchange, head);
      return;
    }
    const { options, attempt, bodyBytes } = head;
    const timeoutMs = options.timeoutMs ?? requestTimeoutMs;
    // Which operations come is not known yet. Each is asked for again when its turn comes.
    const crowded = exchange.connection.pipeline.length > limits.pipelinedRequestsMax;
    const demand = { bodyBytes, timeoutMs, user: caller.name };
    const refusal = crowded ? "pipeline" : admission.refuses("read", demand);
    if (refusal !== undefined) {
      observer.shed(refusal);
      answerShed(exchange, refusal);
      return;
    }
    const footprint = admission.openFootprint();
    exchange.connection.footprint = footprint;
    if (expectsContinue && "writeContinue" in response) response.writeContinue();
    const deadlineMs = performance.now() + timeoutMs;
    const answer = new BatchAnswer(exchange);
    const batch = { exchange, caller, options, attempt, deadlineMs, answer, footprints: [footprint] };
    readBody(request, { bytesMax: BODY_BYTES_MAX, footprint }, (body) => this.#received(batch, body));
  }

  #headOf(exchange: Exchange): { options: RequestOptions; attempt: Attempt; bodyBytes: number } | BadRequest {
    const { request } = exchange;
    const given = requestIdOf(request.headers);
    exchange.requestId = typeof given === "string" ? given : randomUUID();
    const refusal = given instanceof BadRequest ? given : unsupportedIn(request);
    if (refusal !== undefined) return refusal;
    if (mayBeOfAnotherSite(request)) return ofAnotherSite;
    if (exchange.requestId.length > REQUEST_ID_LENGTH_MAX - 3) {
      const message = `${REQUEST_ID_HEADER} of a batch has at most ${REQUEST_ID_LENGTH_MAX - 3} characters`;
      return new BadRequest(400, "invalid_request_id", message);
    }
    const [, text = ""] = TARGET.exec(request.url ?? "")!;
    const query = parseKvQuery(text, this.#options.requestTimeoutMsMax);
    if (query instanceof BadRequest) return query;
    if (Object.keys(query.timeToLive).length > 0)
      return new BadRequest(400, "invalid_ttl", "say ttlSeconds in each operation of a batch");
    if (query.modifiedMs !== undefined)
      return new BadRequest(400, "invalid_query", "modified_ms is for one key, not for a batch");
    const attempt = attemptOf(request.headers);
    if (attempt instanceof BadRequest) return attempt;
    if (attempt.failedContext !== undefined)
      return new BadRequest(
        400,
        "invalid_attempt",
        `${FAILED_CONTEXT_HEADER} is for one key, not for a batch`,
      );
    const declared = declaredLength(request, { valueBytesMax: BODY_BYTES_MAX });
    if (declared instanceof BadRequest) return declared.status === 413 ? tooLarge : declared;
    return { options: query.options, attempt, bodyBytes: declared.bytes ?? BODY_BYTES_MAX };
  }

  #received(batch: Batch, body: BodyEnd): void {
    const { exchange, footprints } = batch;
    const refuse = (refusal: BadRequest): void => {
      for (const footprint of footprints) footprint.release();
      answerBadRequest(exchange, refusal);
    };
    if (body === "too_large") return refuse(tooLarge);
    if (typeof body === "string") {
      for (const footprint of footprints) footprint.release();
      if (body === "cut_short") exchange.abandon();
      else answerShed(exchange, "held_bytes");
      return;
    }
    const operations = parseBatch(body, this.#options.limits.valueBytesMax);
    if (operations instanceof BadRequest) return refuse(operations);
    // The values are copies, and the body stays in memory for a while.
    footprints[0]!.grow(body.length);
    if (footprints[0]!.isOver) {
      footprints[0]!.release();
      answerShed(exchange, "held_bytes");
      return;
    }
    const run = (): void => {
      // Whatever happens, the node must not end with it.
      this.#run(batch, operations).catch((error: unknown) => {
        this.#options.observer.handlerFailed(error, exchange.requestId);
        exchange.response.destroy();
        for (const footprint of footprints) footprint.release();
      });
    };
    if (exchange.isFirst) run();
    else exchange.whenFirst(run);
  }

  async #run(batch: Batch, operations: readonly (BatchOperation | BadRequest)[]): Promise<void> {
    const { exchange, answer, footprints } = batch;
    const waiting = operations.entries();
    const workThrough = async (): Promise<void> => {
      for (const [i, operation] of waiting) {
        if (operation instanceof BadRequest) answer.refused(i, operation);
        else if (!this.#mayDo(batch.caller, operation)) answer.refused(i, FORBIDDEN[rightFor(operation)]);
        else await this.#operate(batch, i, operation);
      }
    };
    await Promise.all(Array.from({ length: AT_ONCE }, workThrough));
    answer.send();
    const { wholeAnswerTimeoutMs } = this.#options.limits;
    whenGone({ socket: exchange.request.socket, response: exchange.response }, wholeAnswerTimeoutMs, () => {
      for (const footprint of footprints) footprint.release();
    });
  }

  #mayDo(caller: Caller, operation: BatchOperation): boolean {
    if (caller.may(rightFor(operation), operation.bucket)) return true;
    this.#options.observer.denied("forbidden");
    return false;
  }

  /** Resolves when the operation has its answer. Never rejects. */
  #operate(batch: Batch, i: number, operation: BatchOperation): Promise<void> {
    const { exchange, deadlineMs, answer, footprints } = batch;
    const { admission, observer } = this.#options;
    const footprint = admission.openFootprint();
    footprints.push(footprint);
    const stay = admission.enter(operation.op === "get" ? "read" : "write", footprint, batch.caller.name);
    if (typeof stay === "string") {
      observer.shed(stay);
      answer.shed(i, stay);
      return Promise.resolve();
    }
    return new Promise((resolve) => {
      const leave = (failed: boolean): void => {
        stay.leave({ failed });
        resolve();
      };
      const refuse = (): void => {
        observer.shed("delay");
        answer.shed(i, "delay");
        leave(true);
      };
      const begin = (): void => {
        this.#ask(batch, i, operation, footprint).then(leave, (error: unknown) => {
          observer.handlerFailed(error, exchange.requestId);
          answer.broken(i, { write: operation.op !== "get" });
          leave(true);
        });
      };
      const timeoutMs = deadlineMs - performance.now();
      const { socket } = exchange.request;
      if (timeoutMs < 1 || socket.destroyed) refuse();
      else stay.waitInLine({ timeoutMs, socket, begin, refuse });
    });
  }

  /** Resolves with whether the operation has failed. */
  async #ask(batch: Batch, i: number, operation: BatchOperation, footprint: Footprint): Promise<boolean> {
    const { exchange, attempt, answer } = batch;
    const { service } = this.#options;
    const timeoutMs = Math.max(1, Math.round(batch.deadlineMs - performance.now()));
    const options = { ...batch.options, timeoutMs };
    const request = { ...operation, requestId: `${exchange.requestId}.${i}`, options, footprint };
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
  }
}

function rightFor({ op }: BatchOperation): Right {
  return op === "get" ? "read" : "write";
}

/**
 * A browser sends a POST for any web page, also to the loopback. Only for JSON does it ask the server first,
 * and a node never agrees. Browsers name an origin in every POST, and other clients do not.
 */
function mayBeOfAnotherSite({ headers }: KvRequest): boolean {
  return headers.origin !== undefined && !/^application\/json\s*(?:;|$)/i.test(headers["content-type"] ?? "");
}

const ofAnotherSite = new BadRequest(
  403,
  "forbidden",
  "any web page could have sent this batch: with an Origin, send Content-Type: application/json",
);

const tooLarge = new BadRequest(
  413,
  "batch_too_large",
  `a batch has at most ${BODY_BYTES_MAX} bytes: send several`,
);

/**
 * The operations of a batch, read from its JSON. The fields mean what path, headers and query mean in a
 * single request, and the same functions check them. A mistake in one operation is that operation's own
 * answer.
 */
export type BatchOperation = KeyOfBucket &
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

export const BATCH_OPERATIONS_MAX = 100;

/** In their order. A BadRequest instead of the list: nothing of the batch may begin. */
export function parseBatch(
  body: Uint8Array,
  valueBytesMax: number,
): readonly (BatchOperation | BadRequest)[] | BadRequest {
  const list = listIn(body);
  if (list === undefined || list.length < 1 || list.length > BATCH_OPERATIONS_MAX) {
    const shape = `{"operations": […]} with 1 to ${BATCH_OPERATIONS_MAX} operations`;
    return new BadRequest(400, "invalid_batch", `the body is not JSON in UTF-8 such as ${shape}`);
  }
  const operations = list.map((item) => parseOperation(item, valueBytesMax));
  const places = new Map<string, number>();
  for (const [i, operation] of operations.entries()) {
    if (operation instanceof BadRequest) continue;
    const name = `${hexOf(operation.bucket)}/${hexOf(operation.key)}`;
    const earlier = places.get(name);
    if (earlier !== undefined) {
      const message = `operations ${earlier} and ${i} have the same key, and a batch has no order: send two batches`;
      return new BadRequest(400, "duplicate_key", message);
    }
    places.set(name, i);
  }
  return operations;
}

type Fields = Readonly<Record<string, unknown>>;

function listIn(body: Uint8Array): readonly unknown[] | undefined {
  try {
    const batch = parseBoundedJson(body, PARTS_MAX);
    const list = isFields(batch) ? batch["operations"] : undefined;
    return Array.isArray(list) ? list : undefined;
  } catch {
    return undefined;
  }
}

/** An operation has eight fields at most. The rest is room for mistakes, which get an answer of their own. */
const PARTS_MAX = 32 * BATCH_OPERATIONS_MAX;

/** Besides op, bucket and key. A misspelt name is refused: without its ttlSeconds a session would stay. */
const FIELDS = {
  get: [],
  put: ["value", "contentType", "context", "ttlSeconds", "maxAgeSeconds"],
  delete: ["context"],
  renew: ["ttlSeconds"],
} as const;

function parseOperation(item: unknown, valueBytesMax: number): BatchOperation | BadRequest {
  if (!isFields(item)) return invalid("an operation is a JSON object");
  const { op, bucket, key } = item;
  if (op !== "get" && op !== "put" && op !== "delete" && op !== "renew")
    return invalid("op is not get, put, delete or renew");
  const known: readonly string[] = ["op", "bucket", "key", ...FIELDS[op]];
  const unknown = Object.keys(item).find((name) => !known.includes(name));
  if (unknown !== undefined)
    return invalid(`${op} has no field ${JSON.stringify(unknown.slice(0, 40))}; it has ${known.join(", ")}`);
  if (typeof bucket !== "string" || typeof key !== "string") return invalid("bucket and key are not text");
  if (/[/?]/.test(bucket + key))
    return invalid("names are written as in a path: a slash is %2F, and a question mark %3F");
  const target = parseBucketAndKey(`${bucket}/${key}`);
  if (target instanceof BadRequest) return target;
  const names = { bucket: target.bucket, key: target.key };
  const context = contextIn(item);
  if (context instanceof BadRequest) return context;
  switch (op) {
    case "get":
      return { op, ...names };
    case "delete":
      return { op, ...names, context };
    case "renew": {
      const life = lifeIn(item);
      return life instanceof BadRequest ? life : { op, ...names, ttlMs: life.ttlMs };
    }
    case "put":
      return putOf(item, { ...names, context: context ?? NO_CONTEXT }, valueBytesMax);
  }
}

function putOf(
  item: Fields,
  target: KeyOfBucket & { readonly context: Uint8Array },
  valueBytesMax: number,
): BatchOperation | BadRequest {
  const { value: text, contentType: type = "" } = item;
  const value = typeof text === "string" ? base64In(text) : undefined;
  if (value === undefined) return invalid("value is not text in base64, with padding");
  if (value.length > valueBytesMax)
    return new BadRequest(413, "value_too_large", `the value is longer than ${valueBytesMax} bytes`);
  if (isSiblingsBody(value)) return wrapperAsValue;
  if (typeof type !== "string") return invalid("contentType is not text");
  const contentType = contentTypeOf({ headers: { "content-type": type }, rawHeaders: [] });
  if (contentType instanceof BadRequest) return contentType;
  const timeToLive = lifeIn(item);
  if (timeToLive instanceof BadRequest) return timeToLive;
  return { op: "put", ...target, value, contentType, timeToLive };
}

/** Node.js skips what is not base64. Then the bytes are fewer than the text has room for. */
function base64In(text: string): Uint8Array | undefined {
  const bytes = Buffer.from(text, "base64");
  const padding = text.endsWith("==") ? 2 : text.endsWith("=") ? 1 : 0;
  return 4 * (bytes.length + padding) === 3 * text.length ? bytes : undefined;
}

function contextIn({ context }: Fields): Uint8Array | BadRequest | undefined {
  if (context === undefined) return undefined;
  return typeof context === "string"
    ? contextOf({ "x-dynamo-context": context })
    : invalid("context is not text");
}

function lifeIn({ ttlSeconds, maxAgeSeconds }: Fields): AskedTimeToLive | BadRequest {
  if (!isSeconds(ttlSeconds) || !isSeconds(maxAgeSeconds)) {
    const message = `ttlSeconds and maxAgeSeconds are whole numbers from 0 to ${TTL_SECONDS_MAX}`;
    return new BadRequest(400, "invalid_ttl", message);
  }
  return {
    ...(ttlSeconds !== undefined && { ttlMs: 1_000 * ttlSeconds }),
    ...(maxAgeSeconds !== undefined && { maxAgeMs: 1_000 * maxAgeSeconds }),
  };
}

function isSeconds(value: unknown): value is number | undefined {
  if (value === undefined) return true;
  return typeof value === "number" && Number.isInteger(value) && value >= 0 && value <= TTL_SECONDS_MAX;
}

function isFields(value: unknown): value is Fields {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

function invalid(message: string): BadRequest {
  return new BadRequest(400, "invalid_operation", message);
}

function hexOf(name: Uint8Array): string {
  return asBuffer(name).toString("hex");
}

function asBuffer(bytes: Uint8Array): Buffer {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);
}

const VALUE_BYTES_MAX = 8 * 1024 * 1024;
/** With more, the answer is made while the client reads it. */
const ONE_TEXT_BYTES_MAX = 64 * 1024;

type Result =
  | SiblingsBody
  | {
      readonly status: number;
      readonly context?: string;
      readonly expires?: string;
      readonly error?: object;
    };

/**
 * The answer to a batch: what each single request would have been answered, in the order of the operations. A
 * get shows none, one or many values in one shape. Each method takes the operation's index, and returns
 * whether it has failed.
 */
export class BatchAnswer {
  readonly #exchange: Exchange;
  readonly #results: Result[] = [];
  #valueBytes = 0;

  constructor(exchange: Exchange) {
    this.#exchange = exchange;
  }

  read(i: number, outcome: ReadOutcome): boolean {
    if (outcome.kind === "failed") return this.#failed(i, outcome, { write: false });
    const { siblings, ownersAnswered, ownersTotal } = outcome;
    const bytes = siblings.reduce((sum, { value }) => sum + value.length, 0);
    // The first value always fits. So a client that asks again for the others comes to an end.
    if (this.#valueBytes > 0 && this.#valueBytes + bytes > VALUE_BYTES_MAX) {
      const message = "the values of this batch are too long together: get this key again";
      return this.#error(i, { status: 503, code: "answer_too_large", message, maybeApplied: false });
    }
    this.#valueBytes += bytes;
    const { accept = "" } = this.#exchange.request.headers;
    const withText = accept.toLowerCase().includes(SIBLINGS_TYPE);
    const context = base64url(outcome.context) || NOTHING_SEEN;
    this.#results[i] = { siblings, context, ownersAnswered, ownersTotal, withText };
    return false;
  }

  written(i: number, outcome: WriteOutcome | RenewOutcome): boolean {
    if (outcome.kind === "failed") return this.#failed(i, outcome, { write: true });
    const { expiresAtMs } = outcome;
    const context = outcome.kind === "written" ? base64url(outcome.context) : "";
    this.#results[i] = {
      status: 204,
      ...(context === "" ? {} : { context }),
      ...(expiresAtMs === undefined ? {} : { expires: isoTime(expiresAtMs) }),
    };
    return false;
  }

  refused(i: number, { status, code, message }: BadRequest): void {
    this.#error(i, { status, code, message });
  }

  shed(i: number, reason: ShedReason): void {
    this.#error(i, { status: 503, code: "overloaded", message: SHED_MESSAGES[reason], maybeApplied: false });
  }

  broken(i: number, { write }: { write: boolean }): void {
    const message = "this failed because of a bug in the node: its log has the reason under the request's id";
    this.#error(i, { status: 500, code: "internal_error", message, maybeApplied: write });
  }

  send(): void {
    const headers = [REQUEST_ID_HEADER, this.#exchange.requestId, "Cache-Control", "no-store"];
    headers.push("Vary", "Accept", "Content-Type", "application/json", "X-Content-Type-Options", "nosniff");
    if (this.#valueBytes > ONE_TEXT_BYTES_MAX) {
      this.#exchange.endInPieces(200, headers, this.#text());
      return;
    }
    const text = [...this.#text()].join("");
    headers.push("Content-Length", String(Buffer.byteLength(text)));
    this.#exchange.end(200, headers, text);
  }

  #failed(i: number, failure: Failure, { write }: { write: boolean }): boolean {
    const { code, message } = failure;
    const status = statusOf(code);
    const applied = status === 503 ? { maybeApplied: write && failure.maybeApplied } : {};
    return this.#error(i, { status, code, message, ...applied }, base64url(failure.context));
  }

  #error(i: number, { status, ...error }: ErrorAnswer, context = ""): boolean {
    this.#results[i] = { status, error, ...(context === "" ? {} : { context }) };
    return true;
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
      // The status comes last, so that a node still recognises the siblings if they are stored by mistake.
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

function base64url(bytes: Uint8Array): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength).toString("base64url");
}
