import type { MemoryBudget, Reservation } from "../core/memory-budget.ts";

/**
 * Admission control for the HTTP and Redis listeners. Each request class has a concurrency limit and
 * one bounded FIFO queue, and all classes share one memory budget. The classes are separate so that a slow
 * disk does not delay reads. A rejected request has not been applied.
 *
 * A request takes a slot only after its body has arrived, so slow clients cannot exhaust the slots. See
 * docs/contributing/decisions/0010-overload-and-memory.md.
 */

export type RequestClass = "read" | "write" | "scan";

/** A request's share of the concurrency limit. */
export interface Slot {
  /** What remains of the request's timeout after its wait in the queue: an integer, at least 1. */
  readonly timeoutMs: number;
  /** Call exactly once, when the coordinator has returned. */
  release(): void;
}

/** The `reason` label of `dynamokv_http_requests_shed_total`. */
export type ShedReason = keyof typeof SHED_MESSAGES;

export const SHED_MESSAGES = {
  queue_full: "this node has too many queued requests: retry, or use another node",
  queue_timeout: "the request waited too long in this node's queue: retry, or use another node",
  inflight_bytes: "this node's memory budget for requests is exhausted: retry, or use another node",
  pipeline: "this connection has too many pipelined requests: wait for responses, or open another connection",
  watches: "this node has too many waiting watch requests: retry, or use another node",
} as const;

/** The request was rejected before the coordinator received it. */
export class OverloadedError extends Error {
  readonly reason: ShedReason;

  constructor(reason: ShedReason) {
    super(SHED_MESSAGES[reason]);
    this.reason = reason;
  }
}

/** Queue capacity for reads and writes, as a multiple of the concurrency limit. */
const QUEUE_FACTOR = 4;
/** A queue that has not been empty for this long indicates overload rather than a burst. */
const MAX_BURST_MS = 1_000;
const OVERLOAD_WAIT_MS = 100;
/**
 * The share of a request's timeout that the running requests may keep the event loop busy, and the queued ones
 * again. The other half is for the waits that the node cannot see, in the accept queue and in socket buffers.
 */
const TIMEOUT_SHARE = 1 / 4;
/** With fewer running requests, their duration is latency rather than load, so it is not measured or limited. */
const MIN_CONCURRENCY = 64;
/** The share of the concurrency limit that a user gets even while other users hold every slot. */
const GUARANTEED_SHARE = 1 / 16;
/** Above this share of the memory budget, the node is under memory pressure and disconnects slow clients. */
const PRESSURE_THRESHOLD = 0.75;

/**
 * Storage reads one page at a time, so a higher limit would only add latency. A parallel scan keeps this
 * queue occupied by design, so its wait is never shortened.
 */
const SCAN_LIMITS: QueueLimits = {
  maxRunning: 2,
  maxQueued: 64,
  maxBurstMs: Infinity,
  overloadWaitMs: Infinity,
};

export class Admission {
  readonly #budget: MemoryBudget;
  readonly #queues: Readonly<Record<RequestClass, RequestQueue>>;

  /** `maxRunning` is the concurrency limit for reads and, separately, for writes. */
  constructor(maxRunning: number, budget: MemoryBudget, timeoutScale = 1) {
    const limits = {
      maxRunning,
      maxQueued: QUEUE_FACTOR * maxRunning,
      maxBurstMs: MAX_BURST_MS * timeoutScale,
      overloadWaitMs: OVERLOAD_WAIT_MS * timeoutScale,
    };
    this.#budget = budget;
    this.#queues = {
      read: new RequestQueue(limits),
      write: new RequestQueue(limits),
      scan: new RequestQueue(SCAN_LIMITS),
    };
  }

  /**
   * Rejects a request before its body is read. This reserves nothing, because a client could otherwise
   * exhaust the budget by declaring bodies that it never sends.
   *
   * @param user Empty for an anonymous request.
   * @throws OverloadedError if the queue is full or `bodyBytes` would not fit into the memory budget.
   */
  check(requestClass: RequestClass, user: string, bodyBytes = 0): void {
    if (this.#queues[requestClass].isFullFor(user)) throw new OverloadedError("queue_full");
    if (!this.#budget.hasCapacityFor(Math.max(1, bodyBytes))) throw new OverloadedError("inflight_bytes");
  }

  /**
   * Waits for a slot, for at most half of `timeoutMs`. Rejects with OverloadedError if the queue is full or
   * the wait expires.
   */
  acquire(requestClass: RequestClass, user: string, timeoutMs: number): Promise<Slot> {
    return this.#queues[requestClass].acquire(user, timeoutMs);
  }

  /** Starts counting one request's bytes against the memory budget. */
  openReservation(): Reservation {
    return this.#budget.createReservation();
  }

  get isUnderPressure(): boolean {
    return this.#budget.inflightBytes > PRESSURE_THRESHOLD * this.#budget.maxBytes;
  }

  /** For metrics. `requests` counts both running and queued requests. */
  load(): { requests: number; queued: number; inflightBytes: number } {
    const queues = Object.values(this.#queues);
    const running = queues.reduce((sum, queue) => sum + queue.running, 0);
    const queued = queues.reduce((sum, queue) => sum + queue.queued, 0);
    return { requests: running + queued, queued, inflightBytes: this.#budget.inflightBytes };
  }
}

interface QueueLimits {
  readonly maxRunning: number;
  readonly maxQueued: number;
  readonly maxBurstMs: number;
  readonly overloadWaitMs: number;
}

/**
 * A counting semaphore whose queue timeout follows CoDel (Maurer, "Fail at Scale", ACM Queue 2015). A burst
 * drains, so its requests may wait long. Under overload the queue never drains, so they are rejected early,
 * while the client still has time to try another node.
 *
 * A node that is short of CPU runs and queues only as many requests as it can finish well within the timeout of
 * the next one. Otherwise clients time out and reconnect, and their requests then wait in the kernel's accept
 * queue, where they cannot be rejected, until the node works only for clients that have gone.
 *
 * Two rules keep one user from locking out the others: no user may fill more than half of the queue, and a
 * user below the guaranteed share bypasses it. Bypassing requests can at most double `maxRunning`.
 */
class RequestQueue {
  readonly #limits: QueueLimits;
  /** The function that starts each queued request, in order of arrival. */
  readonly #waiters = new Map<() => void, { readonly user: string; readonly timeoutMs: number }>();
  readonly #runningByUser = new UserCounts();
  readonly #queuedByUser = new UserCounts();
  #lastEmptyMs = 0;
  /** The event loop's time per request, by Little's law from the last one that finished. 0 under light load. */
  #costMs = 0;
  running = 0;

  constructor(limits: QueueLimits) {
    this.#limits = limits;
  }

  get queued(): number {
    return this.#waiters.size;
  }

  isFullFor(user: string, timeoutMs = Infinity): boolean {
    if (this.#canStart(user, timeoutMs)) return false;
    const maxQueued = Math.min(this.#limits.maxQueued, this.#capacityWithin(timeoutMs));
    return this.queued >= maxQueued || this.#queuedByUser.get(user) >= maxQueued / 2;
  }

  acquire(user: string, timeoutMs: number): Promise<Slot> {
    if (this.#canStart(user, timeoutMs)) return Promise.resolve(this.#start(user, timeoutMs));
    if (this.isFullFor(user, timeoutMs)) return Promise.reject(new OverloadedError("queue_full"));

    const enqueuedMs = performance.now();
    if (this.queued === 0) this.#lastEmptyMs = enqueuedMs;
    const isOverloaded = enqueuedMs - this.#lastEmptyMs > this.#limits.maxBurstMs;
    const maxWaitMs = Math.min(timeoutMs / 2, isOverloaded ? this.#limits.overloadWaitMs : Infinity);

    return new Promise((resolve, reject) => {
      const dequeue = (): void => {
        clearTimeout(timer);
        this.#waiters.delete(start);
        this.#queuedByUser.add(user, -1);
      };
      const start = (): void => {
        dequeue();
        resolve(this.#start(user, timeoutMs - (performance.now() - enqueuedMs)));
      };
      // Node.js keeps one timer list per distinct duration, hence the rounding.
      const timer = setTimeout(() => {
        dequeue();
        reject(new OverloadedError("queue_timeout"));
      }, Math.ceil(maxWaitMs));
      this.#waiters.set(start, { user, timeoutMs });
      this.#queuedByUser.add(user, 1);
    });
  }

  /** How many requests the event loop can finish in TIMEOUT_SHARE of `timeoutMs`. */
  #capacityWithin(timeoutMs: number): number {
    return this.#costMs > 0
      ? Math.max(MIN_CONCURRENCY, (TIMEOUT_SHARE * timeoutMs) / this.#costMs)
      : Infinity;
  }

  #canStart(user: string, timeoutMs: number): boolean {
    const { maxRunning } = this.#limits;
    if (this.running < Math.min(maxRunning, this.#capacityWithin(timeoutMs))) return true;
    return this.running < 2 * maxRunning && this.#runningByUser.get(user) < GUARANTEED_SHARE * maxRunning;
  }

  #start(user: string, timeoutMs: number): Slot {
    this.running += 1;
    this.#runningByUser.add(user, 1);
    const concurrency = this.running;
    const startMs = concurrency < MIN_CONCURRENCY ? undefined : busyMs();
    const release = (): void => {
      if (startMs !== undefined) this.#costMs = (busyMs() - startMs) / Math.max(concurrency, this.running);
      else if (this.running < MIN_CONCURRENCY) this.#costMs = 0;
      this.#release(user);
    };
    return { timeoutMs: Math.max(1, Math.round(timeoutMs)), release };
  }

  #release(user: string): void {
    this.running -= 1;
    this.#runningByUser.add(user, -1);
    const { running } = this;
    // Several may start if the cost has dropped. Stopping after them avoids a scan of the queue per request.
    for (const [start, waiter] of this.#waiters) {
      if (this.#canStart(waiter.user, waiter.timeoutMs)) start();
      else if (this.running > running) return;
    }
  }
}

/** A clock that stops while the event loop is idle, because fewer requests would not speed up a slow disk or peer. */
function busyMs(): number {
  return performance.eventLoopUtilization().active;
}

/** Holds only users with a nonzero count. */
export class UserCounts {
  readonly #counts = new Map<string, number>();

  get(user: string): number {
    return this.#counts.get(user) ?? 0;
  }

  add(user: string, delta: number): void {
    const count = this.get(user) + delta;
    if (count === 0) this.#counts.delete(user);
    else this.#counts.set(user, count);
  }
}
