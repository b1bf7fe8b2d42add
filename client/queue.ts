import { DynamoError } from "./errors.ts";
import type { Call } from "./retry.ts";

/** The client's queue of calls: rule 11 of docs/reference/client-contract.md. */

/** The queue stands if its oldest call is this much older than its newest. A younger call is fresh. */
const STANDING_MS = 100;
/** In a standing queue, one of this many turns still goes to the oldest call, so that none starves. */
const OLDEST_EVERY = 4;
/** How long the queue remembers that a call has given up. */
const PATIENCE_MEMORY_MS = 1_000;

type QueuedRequest = Partial<Pick<Call, "signal" | "requestId" | "firstSentMs" | "isRepeat">>;

interface Waiter {
  readonly sinceMs: number;
  /** How many turns the queue had given when the call arrived. Calls that were queued at once share it. */
  readonly turns: number;
  /** Takes the call out of the queue, and starts it. */
  readonly start: () => void;
}

/**
 * Limits the number of concurrent calls. Without it, a burst of thousands of calls would wait inside the connection
 * pool and time out there as if the node were unresponsive.
 */
export class CallQueue {
  readonly #maxConcurrency: number;
  readonly #queueTimeoutMs: number;
  /** Keyed by ticket, from #firstTicket to #lastTicket. A call that has left the middle leaves a gap. */
  readonly #waiting = new Map<number, Waiter>();
  #firstTicket = 0;
  #lastTicket = -1;
  #running = 0;
  #turns = 0;
  /** When a call last gave up in the queue, and how long it had waited. */
  #gaveUp = { atMs: -Infinity, afterMs: 0 };

  /** @param queueTimeoutMs how long a call may stay queued */
  constructor({ maxConcurrency, queueTimeoutMs }: { maxConcurrency: number; queueTimeoutMs: number }) {
    this.#maxConcurrency = maxConcurrency;
    this.#queueTimeoutMs = queueTimeoutMs;
  }

  /**
   * Rejects with DynamoError client_busy or aborted if the call never left the queue; nothing was sent then.
   * The error has the fields of `request`, so that the application can repeat it.
   */
  async run<T>(call: () => Promise<T>, request: QueuedRequest): Promise<T> {
    if (this.#running < this.#maxConcurrency && this.#waiting.size === 0) this.#running += 1;
    else await this.#waitForTurn(request);
    try {
      return await call();
    } finally {
      this.#running -= 1;
      this.#admit();
    }
  }

  #waitForTurn({ signal, requestId = "", firstSentMs, isRepeat = false }: QueuedRequest): Promise<void> {
    return new Promise((resolve, reject) => {
      const [ticket, sinceMs] = [++this.#lastTicket, performance.now()];
      const dequeue = (): void => {
        clearTimeout(timer);
        signal?.removeEventListener("abort", abort);
        this.#remove(ticket);
      };
      const fail = (code: "client_busy" | "aborted", message: string): void => {
        dequeue();
        const atMs = performance.now();
        this.#gaveUp = { atMs, afterMs: atMs - sinceMs };
        const retriable = code === "client_busy";
        reject(new DynamoError(message, { code, retriable, requestId, firstSentMs, maybeApplied: isRepeat }));
      };
      const abort = (): void => fail("aborted", "aborted by the caller while queued");
      const timer = setTimeout(() => fail("client_busy", this.#busyMessage()), this.#queueTimeoutMs);
      signal?.addEventListener("abort", abort, { once: true });
      const start = (): void => {
        dequeue();
        resolve();
      };
      this.#waiting.set(ticket, { sinceMs, turns: this.#turns, start });
      if (signal?.aborted) abort();
      else this.#admit();
    });
  }

  #remove(ticket: number): void {
    this.#waiting.delete(ticket);
    while (this.#firstTicket <= this.#lastTicket && !this.#waiting.has(this.#firstTicket))
      this.#firstTicket += 1;
    while (this.#firstTicket <= this.#lastTicket && !this.#waiting.has(this.#lastTicket))
      this.#lastTicket -= 1;
  }

  #admit(): void {
    while (this.#running < this.#maxConcurrency && this.#waiting.size > 0) {
      const next = this.#next();
      if (next === undefined) return;
      this.#running += 1;
      this.#turns += 1;
      next.start();
    }
  }

  /** Returns undefined if the slot should stay free until another call arrives or ends. */
  #next(): Waiter | undefined {
    const [oldest, newest] = [this.#waiting.get(this.#firstTicket)!, this.#waiting.get(this.#lastTicket)!];
    // In a single burst, no call has more time left than the oldest.
    if (this.#maxConcurrency === 1 || newest.sinceMs - oldest.sinceMs < STANDING_MS) return oldest;
    const nowMs = performance.now();
    const overtakes =
      nowMs - oldest.sinceMs < this.#queueTimeoutMs / 2 &&
      nowMs - newest.sinceMs < STANDING_MS &&
      newest.turns > oldest.turns &&
      this.#turns % OLDEST_EVERY !== 0;
    const next = (overtakes ? [newest, oldest] : [oldest, newest]).find((each) => !this.#isLate(each, nowMs));
    return next ?? (this.#running === 0 ? newest : undefined);
  }

  /** Whether the call will probably be canceled soon. If it were in flight then, it would take its connection along. */
  #isLate({ sinceMs }: Waiter, nowMs: number): boolean {
    const { atMs, afterMs } = this.#gaveUp;
    return (
      nowMs - atMs < PATIENCE_MEMORY_MS && nowMs - sinceMs > afterMs / 2 && nowMs - sinceMs < afterMs * 2
    );
  }

  #busyMessage(): string {
    return (
      `client queue timeout: the call was not sent within ${this.#queueTimeoutMs} ms ` +
      `(${this.#maxConcurrency} calls in flight, ${this.#waiting.size} queued); make fewer concurrent calls ` +
      "or raise queueTimeoutMs"
    );
  }
}
