import { DynamoError } from "./errors.ts";
import { KEY_PATH } from "./router.ts";

/** The client's queue of calls, and that of each endpoint's window: rules 11 and 24 of docs/clients.md. */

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

/** The fields of a Call that matter to a queue. */
export interface QueuedRequest {
  readonly method?: string;
  readonly path?: string;
  readonly signal?: AbortSignal | undefined;
  readonly requestId?: string;
  readonly firstSentMs?: number | undefined;
  readonly isRepeat?: boolean;
}

interface Waiter {
  readonly sinceMs: number;
  /** How long the call had already waited in other queues. */
  readonly waitedMs: number;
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
  #limit: number;
  /** The application has asked for one call at a time, and so relies on their order. */
  readonly #isSerial: boolean;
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
    this.#limit = maxConcurrency;
    this.#isSerial = maxConcurrency === 1;
    this.#queueTimeoutMs = queueTimeoutMs;
  }

  /** How many calls may run at once. Lowering it stops none. */
  get limit(): number {
    return this.#limit;
  }

  set limit(limit: number) {
    this.#limit = limit;
    this.#admit();
  }

  /** The number of calls that run or wait. */
  get size(): number {
    return this.#running + this.#waiting.size;
  }

  /** Runs the call at its turn, and tells it how long it has waited. Rejects like `wait`. */
  async run<T>(call: (waitedMs: number) => Promise<T>, request: QueuedRequest): Promise<T> {
    const waitedMs = this.tryEnter() ? 0 : await this.wait(request, 0).turn;
    try {
      return await call(waitedMs);
    } finally {
      this.leave();
    }
  }

  /** Takes a place if one is free and no call is waiting. Give it back with `leave`. */
  tryEnter(): boolean {
    if (this.#running >= this.#limit || this.#waiting.size > 0) return false;
    this.#running += 1;
    return true;
  }

  /**
   * Queues a call. `turn` resolves with the time that it has waited here, once it has a place. Give that back with `leave`.
   * If the call never leaves the queue, `turn` rejects with the error of `withdraw`, or with DynamoError client_busy or
   * aborted. That has the fields of `request`, so that the application can repeat it.
   *
   * @param waitedMs how long the call has already waited in other queues
   */
  wait(
    request: QueuedRequest,
    waitedMs: number,
  ): { turn: Promise<number>; withdraw: (error: Error) => void } {
    const { signal, requestId = "", firstSentMs, isRepeat = false } = request;
    const { promise: turn, resolve, reject } = Promise.withResolvers<number>();
    const sinceMs = performance.now();
    let isQueued = true;
    const dequeue = (): void => {
      isQueued = false;
      clearTimeout(timer);
      signal?.removeEventListener("abort", abort);
      remove();
    };
    const withdraw = (error: Error): void => {
      if (!isQueued) return;
      dequeue();
      reject(error);
    };
    const fail = (code: "client_busy" | "aborted", message: string): void => {
      const atMs = performance.now();
      this.#gaveUp = { atMs, afterMs: atMs - sinceMs + waitedMs };
      const retriable = code === "client_busy";
      withdraw(new DynamoError(message, { code, retriable, requestId, firstSentMs, maybeApplied: isRepeat }));
    };
    const abort = (): void => fail("aborted", "aborted by the caller while queued");
    const leftMs = Math.max(0, Math.ceil(this.#queueTimeoutMs - waitedMs));
    const timer = setTimeout(() => fail("client_busy", this.#busyMessage()), leftMs);
    signal?.addEventListener("abort", abort, { once: true });
    const start = (): void => {
      dequeue();
      resolve(performance.now() - sinceMs);
    };
    const remove = this.#add({ sinceMs, waitedMs, turns: this.#turns, start }, request);
    if (signal?.aborted) abort();
    else this.#admit();
    return { turn, withdraw };
  }

  leave(): void {
    this.#running -= 1;
    this.#admit();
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
    while (this.#running < this.#limit && this.#waiting.size > 0) {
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
    if (this.#isSerial || newest.sinceMs - oldest.sinceMs < STANDING_MS) return oldest;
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
  #isLate({ sinceMs, waitedMs }: Waiter, nowMs: number): boolean {
    const { atMs, afterMs } = this.#gaveUp;
    const totalMs = nowMs - sinceMs + waitedMs;
    return nowMs - atMs < PATIENCE_MEMORY_MS && totalMs > afterMs / 2 && totalMs < afterMs * 2;
  }

  #busyMessage(): string {
    return (
      `client queue timeout: the call was not sent within ${this.#queueTimeoutMs} ms ` +
      `(${this.#running} calls in flight, ${this.#waiting.size} queued); make fewer concurrent calls ` +
      "or raise queueTimeoutMs"
    );
  }
}
