import type {
  PageOutcome,
  ReadOutcome,
  RenewOutcome,
  RequestOptions,
  WriteOutcome,
} from "../../core/coordinator/requests.ts";
import type { Footprint } from "../../core/coordinator/footprint.ts";
import type { Admission, Operation, Stay } from "./admission.ts";
import { whenGone } from "./answer-departure.ts";
import type { HttpLimits } from "../server/http-limits.ts";
import type { HttpObserver, ShedReason } from "../server/http-observer.ts";
import { answerBroken, answerShed } from "./kv-answer.ts";
import type { Exchange } from "./kv-exchange.ts";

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
   * and when the node can work on it (waiting-line.ts). Both waits count against the time that the client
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
