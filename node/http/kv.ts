import { randomUUID } from "node:crypto";
import type { Caller, Right } from "../core/auth/acl.ts";
import { withRoundEnd } from "../server/scan-cursor.ts";
import type {
  AskedTimeToLive,
  PageOutcome,
  ReadOutcome,
  RenewOutcome,
  RequestOptions,
  WriteOutcome,
} from "../core/coordinator/types.ts";
import type { Footprint } from "../core/memory-budget.ts";
import type { Admission, Operation, Stay } from "../server/admission.ts";
import { FORBIDDEN } from "../server/authenticator.ts";
import type { KeyValueService } from "../server/service.ts";
import { whenGone } from "./answer-departure.ts";
import { earlyAnswer, hasSmallBody } from "./early-refusal.ts";
import { BadRequest } from "./errors.ts";
import type { HttpLimits, HttpObserver, ShedReason } from "./limits.ts";
import {
  type Attempt,
  attemptOf,
  contentTypeOf,
  contextOf,
  isPageRequest,
  type KvQuery,
  type KvTarget,
  NO_CONTEXT,
  parseKvQuery,
  parseKvTarget,
  parsePageTarget,
  timeoutIn,
} from "./params.ts";
import {
  type BodyEnd,
  type BodyFailure,
  bodyRefusal,
  declaredLength,
  hasBody,
  isSafeMethod,
  readBody,
  requestIdOf,
  unsupportedIn,
  valueTooLarge,
} from "./request.ts";
import {
  answerBadRequest,
  answerBroken,
  answerPage,
  answerRead,
  answerShed,
  answerWrite,
  type Arrival,
  Exchange,
  isSiblingsBody,
  type KvRequest,
  type KvResponse,
  wrapperAsValue,
} from "./responses.ts";
import { pacedPage, type ScanPaceParts } from "./scan-pace.ts";

export interface KvHandlerOptions {
  readonly service: KeyValueService;
  readonly admission: Admission;
  readonly limits: HttpLimits;
  /** For requests that name no timeout. */
  readonly requestTimeoutMs: number;
  /** A longer timeout_ms is cut to this. */
  readonly requestTimeoutMsMax: number;
  /** Cluster time, in milliseconds since 1970. */
  readonly nowMs: () => number;
  /** Whether the ring no longer lists this node. */
  readonly hasLeft: () => boolean;
  readonly observer: HttpObserver;
}

/**
 * The hot path: `PUT|GET|HEAD|PATCH|DELETE /v1/kv/{bucket}/{key}` on node:http itself. Pages of scans take
 * the same way, so the same limits hold for them. The order matters. First comes everything that the head
 * can tell, then admission, then "100 Continue". Only then is the body read. So a request is let in only if
 * it is well-formed.
 */
export class KvHandler {
  readonly #options: KvHandlerOptions;
  readonly #turns: RequestTurns;
  #draining = false;
  /**
   * Whether an answer ends its connection now. A load balancer moves no open connection. So a client would
   * ask a node that has left again and again, although that node is not ready.
   */
  readonly closesAfterwards = (): boolean => this.#draining || this.#options.hasLeft();

  constructor(options: KvHandlerOptions) {
    this.#options = options;
    this.#turns = new RequestTurns(options);
  }

  /**
   * From now on, each answer ends its connection, so that clients move to other nodes. This also holds for
   * requests in progress.
   */
  drain(): void {
    this.#draining = true;
  }

  handle(request: KvRequest, response: KvResponse, { caller, expectsContinue }: Arrival): void {
    if (!expectsContinue && this.#refusedEarly(request, response, caller)) return;
    const exchange = this.#exchange(request, response, expectsContinue);
    exchange.user = caller.name;
    const given = requestIdOf(request.headers);
    exchange.requestId = typeof given === "string" ? given : randomUUID();
    const refusal = given instanceof BadRequest ? given : unsupportedIn(request);
    if (refusal !== undefined) {
      answerBadRequest(exchange, refusal);
      return;
    }
    if (isPageRequest(request)) {
      this.#page(exchange, caller);
      return;
    }
    const target = parseKvTarget(request.url ?? "");
    if (target instanceof BadRequest) {
      answerBadRequest(exchange, target);
      return;
    }
    const right = isSafeMethod(exchange.method) ? "read" : "write";
    if (!caller.may(right, target.bucket)) {
      this.#forbid(exchange, right);
      return;
    }
    const query = parseKvQuery(target.query, this.#options.requestTimeoutMsMax);
    if (query instanceof BadRequest) answerBadRequest(exchange, query);
    else this.#dispatch(exchange, target, query);
  }

  #forbid(exchange: Exchange, right: Right): void {
    this.#options.observer.denied("forbidden");
    answerBadRequest(exchange, FORBIDDEN[right]);
  }

  /** Comes before any costly step. While no request of this kind may come in, its content does not matter. */
  #refusedEarly(request: KvRequest, response: KvResponse, { name }: Caller): boolean {
    const { method = "" } = request;
    const operation = OPERATIONS.get(method);
    if (operation === undefined || this.closesAfterwards()) return false;
    const { admission, requestTimeoutMs, observer } = this.#options;
    const reason = admission.closedTo(operation, timeoutIn(request.url ?? "") ?? requestTimeoutMs, name);
    if (reason === undefined || !hasSmallBody(request)) return false;
    const id = requestIdOf(request.headers);
    if (id instanceof BadRequest) return false;
    observer.shed(reason);
    observer.answered(method, 503, 0);
    const answer = earlyAnswer(reason, id);
    response.writeHead(503, answer.headers);
    response.end(answer.text, "latin1");
    return true;
  }

  /** Answers a request whose head was refused, whatever its path. */
  refuse(
    request: KvRequest,
    response: KvResponse,
    { refusal, expectsContinue }: { refusal: BadRequest; expectsContinue: boolean },
  ): void {
    const exchange = this.#exchange(request, response, expectsContinue);
    const given = requestIdOf(request.headers);
    exchange.requestId = typeof given === "string" ? given : randomUUID();
    answerBadRequest(exchange, refusal);
  }

  #exchange(request: KvRequest, response: KvResponse, expectsContinue: boolean): Exchange {
    return new Exchange(request, response, {
      observer: this.#options.observer,
      expectsContinue,
      closesAfterwards: this.closesAfterwards,
    });
  }

  #dispatch(exchange: Exchange, target: KvTarget, query: KvQuery): void {
    switch (exchange.method) {
      case "GET":
      case "HEAD":
        this.#get(exchange, target, query);
        break;
      case "PUT":
        this.#put(exchange, target, query);
        break;
      case "PATCH":
        this.#renew(exchange, target, query);
        break;
      case "DELETE":
        this.#delete(exchange, target, query);
        break;
      default: {
        const message = `${exchange.method} is not a method of /v1/kv/{bucket}/{key}; PUT stores a value`;
        answerBadRequest(exchange, new BadRequest(405, "method_not_allowed", message));
      }
    }
  }

  #get(exchange: Exchange, { bucket, key }: KvTarget, { options }: KvQuery): void {
    const { requestId } = exchange;
    this.#serve(exchange, "read", {
      options,
      ask: (timed) => this.#options.service.get({ bucket, key, requestId, ...timed }),
      answer: (outcome) => answerRead(exchange, outcome),
    });
  }

  #page(exchange: Exchange, caller: Caller): void {
    const target = parsePageTarget(exchange.request.url ?? "", this.#options.requestTimeoutMsMax);
    if (target instanceof BadRequest) {
      answerBadRequest(exchange, target);
      return;
    }
    if (!caller.may("read", target.bucket)) {
      this.#forbid(exchange, "read");
      return;
    }
    const { service, admission, requestTimeoutMs } = this.#options;
    const parts: ScanPaceParts = {
      read: (request) => service.page(request),
      latestRequestMs: () => admission.latestRequestMs,
      requestTimeoutMs,
    };
    this.#serve(exchange, "scan", {
      options: target.options,
      ask: (timed) => pacedPage({ ...target, ...timed }, parts),
      answer: (outcome) => answerPage(exchange, withRoundEnd(outcome, target), target),
    });
  }

  /** A renewal can be repeated, so it needs no context and no attempts. */
  #renew(exchange: Exchange, { bucket, key }: KvTarget, { options, timeToLive }: KvQuery): void {
    const { requestId } = exchange;
    const { ttlMs } = timeToLive;
    this.#serve(exchange, "write", {
      options,
      ask: (timed) => this.#options.service.renew({ bucket, key, requestId, ttlMs, ...timed }),
      answer: (outcome) => answerWrite(exchange, outcome),
    });
  }

  #delete(exchange: Exchange, { bucket, key }: KvTarget, { options }: KvQuery): void {
    const context = contextOf(exchange.request.headers);
    const attempt = attemptOf(exchange.request.headers);
    if (context instanceof BadRequest) {
      answerBadRequest(exchange, context);
      return;
    }
    if (attempt instanceof BadRequest) {
      answerBadRequest(exchange, attempt);
      return;
    }
    const { requestId } = exchange;
    this.#serve(exchange, "write", {
      options,
      ask: (timed) => this.#options.service.delete({ bucket, key, context, requestId, ...attempt, ...timed }),
      answer: (outcome) => answerWrite(exchange, outcome),
    });
  }

  /** Lets a request without a body in, and answers it in its turn. */
  #serve<O extends AnyOutcome>(exchange: Exchange, operation: Operation, work: Work<O>): void {
    if (this.#refusesBody(exchange)) return;
    const footprint = this.#turns.letIn(exchange, operation, { bodyBytes: 0, options: work.options });
    if (footprint !== undefined) this.#turns.work(exchange, operation, footprint, work);
  }

  #put(exchange: Exchange, target: KvTarget, query: KvQuery): void {
    const { request } = exchange;
    const { options, timeToLive, modifiedMs } = query;
    const context = contextOf(request.headers);
    const contentType = contentTypeOf(request);
    const attempt = attemptOf(request.headers);
    const declared = declaredLength(request, this.#options.limits);
    if (context instanceof BadRequest) {
      answerBadRequest(exchange, context);
    } else if (attempt instanceof BadRequest) {
      answerBadRequest(exchange, attempt);
    } else if (contentType instanceof BadRequest) {
      answerBadRequest(exchange, contentType);
    } else if (declared instanceof BadRequest) {
      answerBadRequest(exchange, declared);
    } else if (modifiedMs !== undefined && (context ?? NO_CONTEXT).length === 0) {
      answerBadRequest(exchange, BLIND_COPY);
    } else {
      // A chunked body may become as long as the longest value, so this length counts.
      const bodyBytes = declared.bytes ?? this.#options.limits.valueBytesMax;
      const footprint = this.#turns.letIn(exchange, "write", { bodyBytes, options });
      if (footprint === undefined) return;
      if (exchange.expectsContinue && "writeContinue" in exchange.response) exchange.response.writeContinue();
      this.#readValue(request, footprint, (body) => {
        const head = {
          target,
          options,
          modifiedMs,
          contentType,
          timeToLive,
          attempt,
          context: context ?? NO_CONTEXT,
          footprint,
        };
        if (typeof body === "string") this.#notReceived(exchange, footprint, body);
        else this.#received(exchange, head, body);
      });
    }
  }

  /** The value of a plain request came with its head. */
  #readValue(request: KvRequest, footprint: Footprint, done: (body: BodyEnd) => void): void {
    if (!("body" in request)) {
      readBody(request, { bytesMax: this.#options.limits.valueBytesMax, footprint }, done);
      return;
    }
    footprint.grow(request.body.length);
    done(footprint.isOver ? "no_room" : request.body);
  }

  #notReceived(exchange: Exchange, footprint: Footprint, why: BodyFailure): void {
    footprint.release();
    if (why === "cut_short") exchange.abandon();
    else if (why === "no_room") this.#turns.shed(exchange, "held_bytes");
    else answerBadRequest(exchange, valueTooLarge(this.#options.limits.valueBytesMax));
  }

  #received(exchange: Exchange, head: PutHead, value: Uint8Array): void {
    const { target, contentType, timeToLive, attempt, context, footprint } = head;
    if (isSiblingsBody(value)) {
      footprint.release();
      answerBadRequest(exchange, wrapperAsValue);
      return;
    }
    const { bucket, key } = target;
    const { requestId } = exchange;
    // A time to come would let this value hide later ones.
    const stampMs = head.modifiedMs && Math.min(head.modifiedMs, this.#options.nowMs());
    this.#turns.work(exchange, "write", footprint, {
      options: head.options,
      ask: ({ options }) =>
        this.#options.service.put({
          bucket,
          key,
          context,
          value,
          contentType,
          timeToLive,
          stampMs,
          requestId,
          options,
          footprint,
          ...attempt,
        }),
      answer: (outcome) => answerWrite(exchange, outcome),
    });
  }

  #refusesBody(exchange: Exchange): boolean {
    if (!hasBody(exchange.request)) return false;
    answerBadRequest(exchange, bodyRefusal(exchange.method));
    return true;
  }
}

interface PutHead {
  readonly target: KvTarget;
  readonly options: RequestOptions;
  readonly contentType: string;
  readonly timeToLive: AskedTimeToLive;
  readonly modifiedMs: number | undefined;
  readonly attempt: Attempt;
  readonly context: Uint8Array;
  readonly footprint: Footprint;
}

const OPERATIONS: ReadonlyMap<string, Operation> = new Map([
  ["GET", "read"],
  ["HEAD", "read"],
  ["PUT", "write"],
  ["PATCH", "write"],
  ["DELETE", "write"],
]);

const BLIND_COPY = new BadRequest(
  400,
  "invalid_context",
  "modified_ms needs a context, or the old value would replace a newer one: get the key first",
);

export type AnyOutcome = ReadOutcome | WriteOutcome | RenewOutcome | PageOutcome;

interface Asked {
  readonly footprint: Footprint;
  readonly options: RequestOptions;
}

/** What the coordinator is asked, and how its outcome is sent. */
export interface Work<O extends AnyOutcome> {
  readonly options: RequestOptions;
  /** `options` has the time that is left when the turn of the request comes. */
  readonly ask: (timed: Asked) => Promise<O>;
  readonly answer: (outcome: O) => void;
}

interface TurnsOptions {
  readonly admission: Admission;
  readonly limits: HttpLimits;
  readonly requestTimeoutMs: number;
  readonly requestTimeoutMsMax: number;
  readonly observer: HttpObserver;
}

/** The way of a request through this node, from its head to the end of its answer (admission.ts). */
export class RequestTurns {
  readonly #options: TurnsOptions;

  constructor(options: TurnsOptions) {
    this.#options = options;
  }

  /** Judges the request by its head. Undefined if it was refused. */
  letIn(
    exchange: Exchange,
    operation: Operation,
    { bodyBytes, options }: { bodyBytes: number; options: RequestOptions },
  ): Footprint | undefined {
    const { admission, limits, requestTimeoutMs } = this.#options;
    const timeoutMs = options.timeoutMs ?? requestTimeoutMs;
    const crowded = exchange.connection.pipeline.length > limits.pipelinedRequestsMax;
    const { user } = exchange;
    const refusal = crowded ? "pipeline" : admission.refuses(operation, { bodyBytes, timeoutMs, user });
    if (refusal !== undefined) {
      this.shed(exchange, refusal);
      return undefined;
    }
    const footprint = admission.openFootprint();
    exchange.connection.footprint = footprint;
    return footprint;
  }

  /** Answers a request that has arrived whole, as soon as its turn comes. */
  work<O extends AnyOutcome>(
    exchange: Exchange,
    operation: Operation,
    footprint: Footprint,
    { ask, answer, options }: Work<O>,
  ): void {
    this.#inTurn(exchange, operation, { footprint, options }, (timed, stay) => {
      ask({ options: timed, footprint }).then(
        (outcome) => this.#finish(exchange, stay, outcome, () => answer(outcome)),
        (error: unknown) => this.#broken(exchange, stay, error),
      );
    });
  }

  shed(exchange: Exchange, reason: ShedReason): void {
    this.#options.observer.shed(reason);
    answerShed(exchange, reason);
  }

  /**
   * The whole request has arrived. It begins when no earlier one on the connection blocks it (pipeline.ts),
   * and when the node can work on it (node/server/admission.ts). Both waits count against the time that the client
   * gives. If it gives none, the first wait is bounded by the longest time that it could give.
   */
  #inTurn(
    exchange: Exchange,
    operation: Operation,
    { footprint, options }: Asked,
    work: (options: RequestOptions, stay: Stay) => void,
  ): void {
    const { admission, requestTimeoutMs, requestTimeoutMsMax } = this.#options;
    const stay = admission.enter(operation, footprint, exchange.user);
    if (typeof stay === "string") {
      footprint.release();
      this.shed(exchange, stay);
      return;
    }
    const refuse = (reason: ShedReason): void => {
      this.shed(exchange, reason);
      this.#leave(exchange, stay, { failed: true });
    };
    const { timeoutMs } = options;
    const leftMs = (): number =>
      (timeoutMs ?? requestTimeoutMsMax) - Math.round(performance.now() - stay.enteredMs);
    const begin = (): void => {
      const isInTime = timeoutMs === undefined || leftMs() === timeoutMs;
      work(isInTime ? options : { ...options, timeoutMs: Math.max(1, leftMs()) }, stay);
    };
    const waitInLine = (): void =>
      stay.waitInLine({
        timeoutMs: Math.min(leftMs(), timeoutMs ?? requestTimeoutMs),
        socket: exchange.request.socket,
        begin,
        refuse: () => refuse("delay"),
      });
    if (exchange.isFirst) waitInLine();
    else exchange.whenFirst(() => (leftMs() >= 1 ? waitInLine() : refuse("pipeline")));
  }

  /** If an answer cannot be written (HTTP refuses a stored header value), the node must not crash. */
  #finish(exchange: Exchange, stay: Stay, { kind }: AnyOutcome, answer: () => void): void {
    try {
      answer();
    } catch (error) {
      this.#options.observer.handlerFailed(error, exchange.requestId);
      exchange.response.destroy();
    }
    this.#leave(exchange, stay, { failed: kind === "failed" });
  }

  /**
   * The place is free when the request is answered. Its bytes are free when the answer has left. The answer
   * to a failed request is short, and needs none of them.
   */
  #leave({ request, response }: Exchange, stay: Stay, how: { failed: boolean }): void {
    stay.leave(how);
    if (how.failed) stay.footprint.release();
    const { wholeAnswerTimeoutMs } = this.#options.limits;
    whenGone({ socket: request.socket, response }, wholeAnswerTimeoutMs, () => stay.footprint.release());
  }

  #broken(exchange: Exchange, stay: Stay, error: unknown): void {
    this.#options.observer.handlerFailed(error, exchange.requestId);
    answerBroken(exchange, { write: exchange.method !== "GET" && exchange.method !== "HEAD" });
    this.#leave(exchange, stay, { failed: true });
  }
}
