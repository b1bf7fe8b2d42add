import type { SweepStore } from "../ports/node-store.ts";
import type { Runtime } from "../ports/runtime.ts";
import type { Throttle } from "../scheduling.ts";
import { SWEEP_DELAY_MS } from "../version/record.ts";

/**
 * The expiry sweep, which deletes expired rows (storage/writer/gc.ts). At each full minute of cluster time,
 * the writer processes the due entries of the expiry index in small batches. All nodes sweep within the same
 * few seconds, so their Merkle trees differ only briefly.
 *
 * A sweep is throttled only for its first 15 s. The number of expired rows grows with the load, so a
 * permanently throttled sweep could fall behind the writes and let the disk fill up.
 *
 * A node deletes a value one minute after it stops returning it, and only while cluster time is reliable. A
 * clock that is slightly ahead therefore cannot remove a record while another node still returns a value that
 * the record superseded.
 */


interface SweepsDeps extends Runtime {
  readonly clusterClock: { nowMs(): number; isSure(): boolean };
  /** Must go through this node's cache if it has one. */
  readonly store: SweepStore;
  readonly throttle: Throttle;
}

const MINUTE_MS = 60_000;
/** About 8 ms of writer time for small records. */
const ROWS_PER_SWEEP = 256;
const THROTTLED_FOR_MS = 15_000;

export class Sweeps {
  readonly #parts: SweepsDeps;
  #overMs = 0;

  constructor(parts: SweepsDeps) {
    this.#parts = parts;
  }

  /**
   * The cluster time up to which this node treats values as expired for good; 0 while the time is unreliable.
   */
  get overMs(): number {
    return this.#overMs;
  }

  /** Runs until the process exits. */
  start(): void {
    const { timers, clusterClock } = this.#parts;
    const nowMs = clusterClock.nowMs();
    const nextMs = nowMs - (nowMs % MINUTE_MS) + MINUTE_MS;
    timers.after(nextMs - nowMs, () => {
      // The timer can fire early and the clock can be corrected. Sweeping now would miss this minute's rows.
      if (clusterClock.nowMs() < nextMs) this.start();
      else void this.#sweep().then(() => this.start());
    });
  }

  async #sweep(): Promise<void> {
    const { clusterClock, clock, throttle, store, observer } = this.#parts;
    const throttledUntilMs = clock.monotonicMs() + THROTTLED_FOR_MS;
    // If the next minute starts during the sweep, its rows are included.
    for (let isDone = false; !isDone || this.#overMs < this.#overByNow();) {
      if (!clusterClock.isSure()) return this.#takeBack();
      const startMs = clock.monotonicMs();
      const overMs = this.#overByNow();
      const swept = await store.sweep({ overMs, maxRows: ROWS_PER_SWEEP });
      // After a storage error, the sweep is retried in the next minute.
      if (swept.status === "failed") return;
      this.#overMs = overMs;
      ({ isDone } = swept);
      if (swept.removed.length > 0) observer.event({ kind: "rows_expired", rows: swept.removed.length });
      if (clock.monotonicMs() < throttledUntilMs) await throttle.afterStep(startMs);
    }
  }

  #overByNow(): number {
    const nowMs = this.#parts.clusterClock.nowMs();
    return Math.max(0, nowMs - (nowMs % MINUTE_MS) - SWEEP_DELAY_MS);
  }

  /**
   * Resets the cutoff so that nothing counts as expired for good. Otherwise, after clocks that were ahead
   * have been corrected, new values would count as expired and replicas would not store them.
   */
  async #takeBack(): Promise<void> {
    this.#overMs = 0;
    await this.#parts.store.sweep({ overMs: 0, maxRows: 1 });
  }
}
