import {
  ATTEMPT_HEADER,
  CONTEXT_HEADER,
  MAX_CONTEXT_HEADER_LENGTH,
  FAILED_CONTEXT_HEADER,
} from "../common/api/http.ts";
import { DynamoError } from "./errors.ts";
import {
  type Answer,
  errorOfAnswer,
  errorOfFailure,
  type Exchange,
  ExchangeFailed,
  type HttpConnections,
} from "./http.ts";
import type { EndpointPool } from "./routing.ts";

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
  return bothLength > MAX_CONTEXT_HEADER_LENGTH ? again : { ...again, [FAILED_CONTEXT_HEADER]: context };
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

/**
 * When to retry, and when to stop. Three bounds hold at once: the call's deadline, the number of retries, and
 * a budget that all calls of a client share.
 *
 * The budget is a bucket of tokens. Each call pays in a little, and each retry takes one out. So retries stay
 * a small share of the traffic when the whole cluster is in trouble. Otherwise, the retries of all clients
 * together would turn an overload into an outage. A refused connection costs no token, and neither does a
 * node that is not in the ring: they put no load on the cluster.
 */
export interface RetryLimits {
  /** Attempts after the first. */
  readonly retries: number;
  readonly minBackoffMs: number;
  readonly maxBackoffMs: number;
  /** Largest number of retries in a burst. */
  readonly maxBudgetTokens: number;
  /** Tokens that a call pays in: 0.1 means one retry for every ten calls in the long run. */
  readonly budgetTokensPerCall: number;
}

export const defaultRetryLimits: RetryLimits = {
  retries: 4,
  minBackoffMs: 20,
  maxBackoffMs: 1_000,
  maxBudgetTokens: 200,
  budgetTokensPerCall: 0.1,
};

export class RetryBudget {
  readonly #limits: RetryLimits;
  #tokens: number;

  constructor(limits: RetryLimits) {
    this.#limits = limits;
    this.#tokens = limits.maxBudgetTokens;
  }

  callStarted(): void {
    this.#tokens = Math.min(this.#limits.maxBudgetTokens, this.#tokens + this.#limits.budgetTokensPerCall);
  }

  /** Takes one token. False if no token is left. */
  take(): boolean {
    if (this.#tokens < 1) return false;
    this.#tokens -= 1;
    return true;
  }
}

/** Full jitter: a random time between 0 and the doubled backoff, so that clients do not return in step. */
export function backoffMs(retry: number, limits: RetryLimits, random: () => number): number {
  return random() * Math.min(limits.maxBackoffMs, limits.minBackoffMs * 2 ** retry);
}

/** Ends early when the caller aborts. What comes next then fails as aborted. */
export function pause(durationMs: number, signal: AbortSignal | undefined): Promise<void> {
  if (durationMs <= 0) return Promise.resolve();
  return new Promise((resolve) => {
    const done = (): void => {
      clearTimeout(timer);
      signal?.removeEventListener("abort", done);
      resolve();
    };
    const timer = setTimeout(done, durationMs);
    signal?.addEventListener("abort", done, { once: true });
  });
}

/**
 * How long one attempt may take. While retries are left, it is half of the remaining time, so that a silent
 * node leaves time for another one. The last attempt gets all of it.
 */
function attemptTimeoutMs({
  remainingMs,
  retriesLeft,
}: {
  remainingMs: number;
  retriesLeft: number;
}): number {
  return retriesLeft > 0 ? Math.max(Math.min(remainingMs, MIN_ATTEMPT_MS), remainingMs / 2) : remainingMs;
}

const MIN_ATTEMPT_MS = 50;

/**
 * Lets a number of calls run at once. The others wait in order. Without it, thousands of calls at once would
 * wait inside the connections, and time out there as if a node were silent.
 */
export class CallQueue {
  readonly #parallel: number;
  readonly #waitMs: number;
  /** By ticket. A call that has given up has left its place empty. */
  readonly #waiting = new Map<number, () => void>();
  #nextTicket = 0;
  #newestTicket = 0;
  #running = 0;

  /** @param waitMs how long a call may wait for its turn */
  constructor({ parallel, waitMs }: { parallel: number; waitMs: number }) {
    this.#parallel = parallel;
    this.#waitMs = waitMs;
  }

  /** Rejects with DynamoError client_busy or aborted if its turn did not come. Nothing was sent then. */
  async run<T>(call: () => Promise<T>, signal: AbortSignal | undefined): Promise<T> {
    if (this.#running < this.#parallel) this.#running += 1;
    else await this.#turn(signal);
    try {
      return await call();
    } finally {
      this.#passOn();
    }
  }

  #turn(signal: AbortSignal | undefined): Promise<void> {
    return new Promise((resolve, reject) => {
      const ticket = this.#newestTicket++;
      const leave = (): void => {
        clearTimeout(timer);
        signal?.removeEventListener("abort", abort);
        this.#waiting.delete(ticket);
      };
      const giveUp = (code: "client_busy" | "aborted", message: string): void => {
        leave();
        reject(new DynamoError(message, { code, retriable: code === "client_busy" }));
      };
      const abort = (): void => giveUp("aborted", "aborted by the caller before its turn came");
      const timer = setTimeout(() => giveUp("client_busy", this.#busyText()), this.#waitMs);
      signal?.addEventListener("abort", abort, { once: true });
      this.#waiting.set(ticket, () => {
        leave();
        resolve();
      });
      if (signal?.aborted) abort();
    });
  }

  /** Gives the place of a call that has ended to the one that has waited longest. */
  #passOn(): void {
    while (this.#nextTicket < this.#newestTicket) {
      const begin = this.#waiting.get(this.#nextTicket++);
      if (begin !== undefined) return begin();
    }
    this.#running -= 1;
  }

  #busyText(): string {
    return (
      `the queue of this client is too long: ${this.#parallel} calls are under way, ${this.#waiting.size} more ` +
      `wait, and this one was not sent within ${this.#waitMs} ms. Make fewer calls at once, or raise waitMs`
    );
  }
}
