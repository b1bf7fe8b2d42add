import {
  ATTEMPT_HEADER,
  CONTEXT_HEADER,
  CONTEXT_HEADER_LENGTH_MAX,
  FAILED_CONTEXT_HEADER,
} from "../node/contract/http-headers.ts";
import { DynamoError } from "./dynamo-error.ts";
import type { EndpointPool } from "./endpoint-pool.ts";
import { errorOfAnswer, errorOfFailure } from "./http/error-answer.ts";
import { ExchangeFailed, type Answer, type Exchange, type HttpConnections } from "./http/http-exchange.ts";
import { attemptTimeoutMs, backoffMs, pause, type RetryBudget, type RetryLimits } from "./retry-policy.ts";

/**
 * Carries out one call of an application as a bounded series of attempts, all with the same request id. A
 * node that has already taken this write recognises it and answers with its dot. So a retried put is stored
 * once. A retry goes to another endpoint if there is one. `maybeApplied` covers all attempts, whatever the
 * last one reports.
 *
 * If a failed write came back with a context, its retry carries that context too. The nodes then go on with
 * that very write. So a delete without a context deletes what it read the first time, not what was written
 * since.
 */
export interface Call {
  readonly method: Exchange["method"];
  readonly path: string;
  /** Without the leading "?"; timeout_ms is added for each attempt. */
  readonly query: string;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: Uint8Array | undefined;
  readonly requestId: string;
  /** For the whole call. */
  readonly timeoutMs: number;
  readonly signal: AbortSignal | undefined;
  readonly writes: boolean;
  /** The number of the first attempt. More than 1 if the application has sent this write before. */
  readonly firstAttempt: number;
  /** Statuses that are results, not errors. */
  readonly expected: readonly number[];
  /** Endpoints to ask first: the owners of the key, if they are known. */
  readonly preferred: readonly string[];
}

export interface CallResult {
  readonly answer: Answer;
  readonly endpoint: string;
}

/** What the caller needs from outside. */
export interface CallerPorts {
  readonly connections: HttpConnections;
  readonly pool: EndpointPool;
  readonly budget: RetryBudget;
  /** The application's own headers, asked for before each attempt. */
  readonly ownHeaders: () => Readonly<Record<string, string>>;
  /** Called for each endpoint that did not answer or serves no ring: the routing table may be out of date. */
  readonly endpointSilent: () => void;
}

/** A node that has left closes the connection, so a load balancer chooses again for each of these. */
const QUICK_RETRIES = 3;

export class RetryingCaller {
  readonly #ports: CallerPorts;
  readonly #limits: RetryLimits;

  constructor(ports: CallerPorts, limits: RetryLimits) {
    this.#ports = ports;
    this.#limits = limits;
  }

  /** Rejects with DynamoError. */
  async call(call: Call): Promise<CallResult> {
    const deadlineMs = performance.now() + call.timeoutMs;
    const tried: string[] = [];
    let maybeApplied = false;
    let context: string | undefined;
    let said: DynamoError | undefined;
    this.#ports.budget.callStarted();
    for (let retry = 0; ; retry++) {
      const endpoint = this.#ports.pool.pick(call.preferred, tried, performance.now());
      const attempt = call.firstAttempt + retry;
      const headers =
        call.writes && attempt > 1 ? headersOfRetry(call.headers, attempt, context) : call.headers;
      const outcome = await this.#attempt(
        { ...call, headers },
        {
          endpoint,
          deadlineMs,
          retriesLeft: this.#limits.retries - retry,
        },
      );
      if (!(outcome instanceof DynamoError)) return { answer: outcome, endpoint };
      maybeApplied ||= outcome.maybeApplied;
      context = outcome.context ?? context;
      if (outcome.status !== undefined) said = outcome;
      const previous = tried.indexOf(endpoint);
      if (previous >= 0) tried.splice(previous, 1);
      tried.push(endpoint);
      const waitMs = this.#waitBeforeRetry(outcome, retry, tried);
      const hopeless = !outcome.retriable || retry >= this.#limits.retries;
      if (hopeless || performance.now() + waitMs >= deadlineMs || !this.#mayRetry(outcome)) {
        // What a node said tells more than that another one is down.
        const last = outcome.code === "unreachable" ? (said ?? outcome) : outcome;
        throw finalError(last, { attempts: retry + 1, tried, maybeApplied, context });
      }
      await pause(waitMs, call.signal);
    }
  }

  async #attempt(
    call: Call,
    attempt: { endpoint: string; deadlineMs: number; retriesLeft: number },
  ): Promise<Answer | DynamoError> {
    const { endpoint, deadlineMs, retriesLeft } = attempt;
    const remainingMs = Math.max(1, deadlineMs - performance.now());
    const timeoutMs = attemptTimeoutMs({ remainingMs, retriesLeft });
    // The node gets a little less time than we wait, so that its own answer (with maybeApplied) arrives in
    // time.
    const serverMs = Math.max(1, Math.floor(timeoutMs * 0.95));
    const query = `${call.query}${call.query === "" ? "" : "&"}timeout_ms=${serverMs}`;
    try {
      const { method, body, signal } = call;
      const headers = { ...this.#ports.ownHeaders(), ...call.headers };
      const path = `${call.path}?${query}`;
      const answer = await this.#ports.connections.send({
        method,
        endpoint,
        path,
        headers,
        body,
        timeoutMs,
        signal,
      });
      const isExpected = call.expected.includes(answer.status);
      const error = isExpected ? undefined : errorOfAnswer(answer, { ...call, endpoint });
      if (error !== undefined && servesNobody(error)) this.#passOver(endpoint);
      else this.#ports.pool.answered(endpoint);
      return error ?? answer;
    } catch (failure) {
      if (!(failure instanceof ExchangeFailed)) throw failure;
      if (failure.reason !== "aborted") this.#passOver(endpoint);
      return errorOfFailure(failure, { ...call, endpoint });
    }
  }

  #passOver(endpoint: string): void {
    this.#ports.pool.silent(endpoint, performance.now());
    this.#ports.endpointSilent();
  }

  /**
   * If an endpoint cannot serve, another one is asked at once. The same endpoint is asked again only after
   * the wait that it asked for. But after `no_ring`, a load balancer may lead to a member at once.
   */
  #waitBeforeRetry(error: DynamoError, retry: number, tried: readonly string[]): number {
    const next = this.#ports.pool.hasUntried(tried);
    if (next && servesNobody(error)) return 0;
    const backoff = backoffMs(retry, this.#limits, Math.random);
    const mayMeetAnother = next || (error.code === "no_ring" && retry < QUICK_RETRIES);
    return mayMeetAnother ? backoff : Math.max(backoff, error.retryAfterMs ?? 0);
  }

  #mayRetry(error: DynamoError): boolean {
    return servesNobody(error) || this.#ports.budget.take();
  }
}

/** `context` comes from an attempt that failed after it may have been applied. */
function headersOfRetry(
  headers: Call["headers"],
  attempt: number,
  context: string | undefined,
): Call["headers"] {
  const again = { ...headers, [ATTEMPT_HEADER]: String(attempt) };
  if (context === undefined) return again;
  // Both contexts must fit into one head. Without this one, the nodes look for the first attempt themselves.
  const bothLength = context.length + (headers[CONTEXT_HEADER]?.length ?? 0);
  return bothLength > CONTEXT_HEADER_LENGTH_MAX ? again : { ...again, [FAILED_CONTEXT_HEADER]: context };
}

/**
 * Nothing listens there, or the node is not in a ring, not yet or no longer. Either way the attempt put no
 * load on the cluster.
 */
function servesNobody({ code, maybeApplied }: DynamoError): boolean {
  return code === "unreachable" || (code === "no_ring" && !maybeApplied);
}

function finalError(
  last: DynamoError,
  {
    attempts,
    tried,
    maybeApplied,
    context,
  }: { attempts: number; tried: readonly string[]; maybeApplied: boolean; context: string | undefined },
): DynamoError {
  const at = tried.length === 1 ? "" : ` at ${tried.join(", ")}`;
  const tries = attempts === 1 ? "" : ` (after ${attempts} attempts${at})`;
  const { code, status, requestId, retriable, endpoint, retryAfterMs, cause } = last;
  return new DynamoError(last.message + tries, {
    code,
    status,
    requestId,
    retriable,
    endpoint,
    retryAfterMs,
    maybeApplied,
    context,
    cause,
  });
}
