import { DynamoError } from "./errors.ts";
import type { Call } from "./retry.ts";
import { KEY_PATH } from "./router.ts";

/** The client's queue of calls: rule 11 of docs/reference/client-contract.md. */

/** The queue stands if its oldest call is this much older than its newest. A younger call is fresh. */
const STANDING_MS = 100;
/** In a standing queue, one of this many turns still goes to the oldest call, so that none starves. */
const OLDEST_EVERY = 4;
/** How long the queue remembers that a call has given up. */
const PATIENCE_MEMORY_MS = 1_000;
/** How often the queue looks again while it keeps a slot free, because time alone ends a call's lateness. */
const RECHECK_MS = 100;
/** The key of a call that can touch any key, such as a batch or a listing. */
const ANY_KEY = "";

type QueuedRequest = Partial<
  Pick<Call, "method" | "path" | "signal" | "requestId" | "firstSentMs" | "isRepeat">
>;

interface Waiter {
  readonly sinceMs: number;
  /** How many turns the queue had given when the call arrived. Calls that were queued at once share it. */
  readonly turns: number;
  /** Takes the call out of the queue, and starts it. */
  readonly start: () => void;
}

/** Waiting calls in the order of their arrival. Any of them can leave, in amortized constant time. */
class Line {
  /** Keyed by ticket, from #first to #last. A call that has left the middle leaves a gap. */
  readonly #waiters = new Map<number, Waiter>();
  #first = 0;
  #last = -1;

  get size(): number {
    return this.#waiters.size;
  }

  get oldest(): Waiter | undefined {
    return this.#waiters.get(this.#first);
  }

  get newest(): Waiter | undefined {
    return this.#waiters.get(this.#last);
  }

  /** Returns the function that removes the call. Call it once. */
  add(waiter: Waiter): () => void {
    const ticket = ++this.#last;
    this.#waiters.set(ticket, waiter);
    return () => {
      this.#waiters.delete(ticket);
      while (this.#first <= this.#last && !this.#waiters.has(this.#first)) this.#first += 1;
      while (this.#first <= this.#last && !this.#waiters.has(this.#last)) this.#last -= 1;
    };
  }
}

/**
 * Limits the number of concurrent calls. Without it, a burst of thousands of calls would wait inside the connection
 * pool and time out there as if the node were unresponsive.
 */
export class CallQueue {
  readonly #maxConcurrency: number;
  readonly #queueTimeoutMs: number;
  readonly #waiting = new Line();
  /** The waiting calls that may overtake, because no write to their key was waiting when they arrived. */
  readonly #independent = new Line();
  /** How many of the waiting calls write each key. */
  readonly #writes = new Map<string, number>();
  #isRecheckPending = false;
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

  #waitForTurn(request: QueuedRequest): Promise<void> {
    const { signal, requestId = "", firstSentMs, isRepeat = false } = request;
    return new Promise((resolve, reject) => {
      const sinceMs = performance.now();
      const dequeue = (): void => {
        clearTimeout(timer);
        signal?.removeEventListener("abort", abort);
        remove();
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
      const remove = this.#add({ sinceMs, turns: this.#turns, start }, request);
      if (signal?.aborted) abort();
      else this.#admit();
    });
  }

  /** Returns the function that removes the call. */
  #add(waiter: Waiter, { method = "GET", path = "" }: QueuedRequest): () => void {
    // The items of a key count as that key.
    const key = KEY_PATH.exec(path)?.slice(1).join("/") ?? ANY_KEY;
    const writes = method !== "GET" && method !== "HEAD";
    const isIndependent = key !== ANY_KEY && !this.#writes.has(key) && !this.#writes.has(ANY_KEY);
    const leaveWaiting = this.#waiting.add(waiter);
    const leaveIndependent = isIndependent ? this.#independent.add(waiter) : undefined;
    if (writes) this.#countWrite(key, 1);
    return () => {
      leaveWaiting();
      leaveIndependent?.();
      if (writes) this.#countWrite(key, -1);
    };
  }

  #countWrite(key: string, change: 1 | -1): void {
    const count = (this.#writes.get(key) ?? 0) + change;
    if (count === 0) this.#writes.delete(key);
    else this.#writes.set(key, count);
  }

  #admit(): void {
    while (this.#running < this.#maxConcurrency && this.#waiting.size > 0) {
      const next = this.#next();
      if (next === undefined) return this.#admitLater();
      this.#running += 1;
      this.#turns += 1;
      next.start();
    }
  }

  #admitLater(): void {
    if (this.#isRecheckPending) return;
    this.#isRecheckPending = true;
    setTimeout(() => {
      this.#isRecheckPending = false;
      this.#admit();
    }, RECHECK_MS).unref();
  }

  /** Returns undefined if the slot should stay free for now. */
  #next(): Waiter | undefined {
    const oldest = this.#waiting.oldest!;
    const newest = this.#independent.newest ?? oldest;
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
