import { randomUUID } from "node:crypto";
import type { IncomingMessage } from "node:http";
import {
  FAILED_CONTEXT_HEADER,
  REQUEST_ID_HEADER,
  REQUEST_ID_LENGTH_MAX,
} from "../../contract/http-headers.ts";
import type { Caller } from "../../core/access/access.ts";
import type { Right } from "../../core/access/access-document.ts";
import type { Footprint } from "../../core/coordinator/footprint.ts";
import type { RequestOptions } from "../../core/coordinator/requests.ts";
import { BadRequest } from "../server/bad-request.ts";
import { type BodyEnd, declaredLength, readBody } from "../server/body-reader.ts";
import { requestIdOf, unsupportedIn } from "../server/request-headers.ts";
import { whenGone } from "./answer-departure.ts";
import { BatchAnswer } from "./batch-answer.ts";
import { type BatchOperation, parseBatch } from "./batch-operations.ts";
import { answerBadRequest, answerShed } from "./kv-answer.ts";
import { type Arrival, Exchange, type KvRequest, type KvResponse } from "./kv-exchange.ts";
import type { KvHandlerOptions } from "./kv-handler.ts";
import { type Attempt, attemptOf } from "./kv-headers.ts";
import { parseKvQuery } from "./kv-query.ts";
import { FORBIDDEN } from "./sign-ins.ts";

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
