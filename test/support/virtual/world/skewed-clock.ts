import type { CancelTimer, Clock, Timers } from "../../../../node/core/ports/runtime.ts";
import type { EventLoop } from "./event-loop.ts";
import type { Incarnation } from "./incarnation.ts";

/** Per-host clocks and timers with drift and offset. */

/** 2026-01-01, the wall-clock time at which virtual time starts. */
export const WALL_ORIGIN_MS = 1_767_225_600_000;

/** A host's hardware clock, which drives all clocks and timers of its node. No two hosts agree exactly. */
export interface HardwareClock {
  /** A rate of 1.001 gains one millisecond per second. */
  readonly rate: number;
  /** The offset of the wall clock from true time. Clock jumps change it. */
  wallOffsetMs: number;
  /** The monotonic time at which each process starts. Defaults to a second. */
  readonly uptimeMs?: number | undefined;
}

export class SkewedClock implements Clock {
  readonly #loop: EventLoop;
  readonly #hardwareClock: HardwareClock;
  readonly #owner: Incarnation;
  readonly #originMs: number;

  constructor(loop: EventLoop, hardwareClock: HardwareClock, owner: Incarnation) {
    this.#owner = owner;
    this.#loop = loop;
    this.#hardwareClock = hardwareClock;
    this.#originMs = loop.nowMs;
  }

  monotonicMs(): number {
    const { uptimeMs = 1_000, rate } = this.#hardwareClock;
    return uptimeMs + (this.#owner.awakeMs(this.#loop.nowMs) - this.#originMs) * rate;
  }

  suspendedMs(): number {
    return this.#owner.knownSuspendedMs * this.#hardwareClock.rate;
  }

  wallMs(): number {
    return Math.max(0, Math.floor(WALL_ORIGIN_MS + this.#loop.nowMs + this.#hardwareClock.wallOffsetMs));
  }
}

/**
 * The minimum timer delay. Rounding can leave a deadline just ahead of the clock, which would otherwise stop
 * virtual time.
 */
const RESOLUTION_MS = 0.05;

/** The timers of a node's main thread, driven by its hardware clock. */
export class SkewedTimers implements Timers {
  readonly #loop: EventLoop;
  readonly #hardwareClock: HardwareClock;
  readonly #owner: Incarnation;

  constructor(loop: EventLoop, hardwareClock: HardwareClock, owner: Incarnation) {
    this.#loop = loop;
    this.#hardwareClock = hardwareClock;
    this.#owner = owner;
  }

  after(delayMs: number, run: () => void): CancelTimer {
    const waitMs = Math.max(RESOLUTION_MS, delayMs) / this.#hardwareClock.rate;
    const dueMs = this.#owner.awakeMs(this.#loop.nowMs) + waitMs;
    const fire = (): void => {
      // A suspension leaves some of the delay.
      const remainingMs = dueMs - this.#owner.awakeMs(this.#loop.nowMs);
      if (remainingMs < RESOLUTION_MS) run();
      else cancel = this.#loop.after(remainingMs, fire, this.#owner);
    };
    let cancel = this.#loop.after(waitMs, fire, this.#owner);
    return () => cancel();
  }

  soon(run: () => void): void {
    this.#loop.after(0, run, this.#owner);
  }
}
