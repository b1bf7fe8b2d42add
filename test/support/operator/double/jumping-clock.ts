import { setImmediate as turn } from "node:timers/promises";
import type { Clock } from "../../../../operator/clock.ts";

/**
 * A virtual clock that jumps to the next timer whenever nothing is busy, so code with delays runs at full
 * speed and timers still fire in order.
 */
export class JumpingClock implements Clock {
  readonly #isBusy: () => boolean;
  readonly #timers = new Set<{ readonly atMs: number; readonly callback: () => void }>();
  #monotonicMs = 0;
  #isPolling = false;

  constructor(isBusy: () => boolean = () => false) {
    this.#isBusy = isBusy;
  }

  readonly monotonicMs = (): number => this.#monotonicMs;

  readonly wallMs = (): number => Date.now();

  readonly after = (delayMs: number, callback: () => void): (() => void) => {
    const timer = { atMs: this.#monotonicMs + delayMs, callback };
    this.#timers.add(timer);
    if (!this.#isPolling) this.#schedulePoll();
    return () => this.#timers.delete(timer);
  };

  #schedulePoll(): void {
    this.#isPolling = this.#timers.size > 0;
    if (!this.#isPolling) return;
    setTimeout(() => void this.#poll(), SETTLE_MS);
  }

  async #poll(): Promise<void> {
    // After this process stalls, the timer fires before the sockets are read, so let pending I/O run first.
    for (let i = 0; i < SETTLE_ITERATIONS; i++) await turn();
    if (!this.#isBusy()) this.#jump();
    this.#schedulePoll();
  }

  #jump(): void {
    const [next] = [...this.#timers].toSorted((a, b) => a.atMs - b.atMs);
    if (next === undefined) return;
    this.#timers.delete(next);
    this.#monotonicMs = Math.max(this.#monotonicMs, next.atMs);
    next.callback();
  }
}

/** Real time for in-process messages, such as watch events, to arrive. */
const SETTLE_MS = 5;
const SETTLE_ITERATIONS = 3;
