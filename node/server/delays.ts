import type { Clock, Timers } from "../core/ports/runtime.ts";

/**
 * Remembers when this node held up its requests: because its event loop did not run, or because its disk was slow.
 * One timer observes both for all requests, so only a request that turns out to be slow pays for the answer.
 * All times are in milliseconds on the monotonic clock.
 */

export interface Span {
  readonly fromMs: number;
  readonly toMs: number;
}

export interface DelaysDeps {
  readonly clock: Pick<Clock, "monotonicMs">;
  readonly timers: Pick<Timers, "after">;
  /** For how long the oldest unfinished operation has waited, or 0 if there is none. */
  readonly disk: { oldestReadAgeMs(): number; oldestWriteAgeMs(): number };
}

/** The resolution of the measurements. A node without requests wakes up less often. */
const [BUSY_TICK_MS, IDLE_TICK_MS] = [20, 100];
const BUSY_FOR_MS = 1_000;
/** Shorter delays are normal. */
const MIN_DELAY_MS = 10;
/** For each kind of delay. That covers at least ten seconds. */
const MAX_SPANS = 512;
/** After a stall, it takes about this long to read the waiting requests, and to accept connections (accept-gate.ts). */
const BACKLOG_MS = { read: 100, accept: 1_000 };

export class Delays {
  readonly #deps: DelaysDeps;
  /** Each is in the order of `toMs`. Stalls do not overlap. */
  readonly #stalls: Span[] = [];
  readonly #diskWaits: Readonly<Record<"read" | "write", Span[]>> = { read: [], write: [] };
  #dueMs = Infinity;
  #requestMs = -Infinity;

  constructor(deps: DelaysDeps) {
    this.#deps = deps;
    this.#schedule(deps.clock.monotonicMs());
  }

  /**
   * Call this for every request. Returns the longest stall shortly before its arrival, or 0. The request may have
   * spent that long in the kernel, where the node cannot see it.
   */
  stalledBeforeMs(arrivedMs: number, isNewConnection: boolean): number {
    this.#requestMs = arrivedMs;
    const sinceMs = arrivedMs - (isNewConnection ? BACKLOG_MS.accept : BACKLOG_MS.read);
    const overdueMs = arrivedMs - this.#dueMs;
    let stalledMs = overdueMs < MIN_DELAY_MS ? 0 : overdueMs;
    for (let i = this.#stalls.length - 1; i >= 0 && this.#stalls[i]!.toMs > sinceMs; i--) {
      const { fromMs, toMs } = this.#stalls[i]!;
      stalledMs = Math.max(stalledMs, Math.min(toMs, arrivedMs) - fromMs);
    }
    return stalledMs;
  }

  /** The part of the span in which this node was not stalled. */
  runningMs(span: Span): number {
    // After a stall, requests can finish before the timer has seen it.
    let stalledMs = overlapMs(span, { fromMs: this.#dueMs, toMs: Infinity });
    for (let i = this.#stalls.length - 1; i >= 0 && this.#stalls[i]!.toMs > span.fromMs; i--)
      stalledMs += overlapMs(span, this.#stalls[i]!);
    return Math.max(0, span.toMs - span.fromMs - stalledMs);
  }

  /** The longest that an operation of any request waited for the disk within the span, without stalls. */
  diskMs(kind: "read" | "write", span: Span): number {
    const waits = this.#diskWaits[kind].filter((wait) => overlapMs(span, wait) > 0);
    return Math.max(0, ...waits.map((wait) => this.runningMs(intersect(span, wait))));
  }

  #schedule(nowMs: number): void {
    const delayMs = nowMs - this.#requestMs < BUSY_FOR_MS ? BUSY_TICK_MS : IDLE_TICK_MS;
    this.#dueMs = nowMs + delayMs;
    this.#deps.timers.after(delayMs, this.#tick);
  }

  readonly #tick = (): void => {
    const { clock, disk } = this.#deps;
    const nowMs = clock.monotonicMs();
    record(this.#stalls, nowMs, nowMs - this.#dueMs);
    record(this.#diskWaits.read, nowMs, disk.oldestReadAgeMs());
    record(this.#diskWaits.write, nowMs, disk.oldestWriteAgeMs());
    this.#schedule(nowMs);
  };
}

function record(spans: Span[], toMs: number, lengthMs: number): void {
  if (lengthMs >= MIN_DELAY_MS && spans.push({ fromMs: toMs - lengthMs, toMs }) > MAX_SPANS) spans.shift();
}

function intersect(a: Span, b: Span): Span {
  return { fromMs: Math.max(a.fromMs, b.fromMs), toMs: Math.min(a.toMs, b.toMs) };
}

function overlapMs(a: Span, b: Span): number {
  const { fromMs, toMs } = intersect(a, b);
  return Math.max(0, toMs - fromMs);
}
