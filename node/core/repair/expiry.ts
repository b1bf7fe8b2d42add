import type { SweepStore } from "../ports/node-store.ts";
import type { Runtime } from "../ports/runtime.ts";
import { sleep, type Throttle } from "../scheduling.ts";
import { SWEEP_DELAY_MS } from "../version/lifetime.ts";

/**
 * The expiry sweep, which deletes expired rows or erases their values (storage/writer/gc.ts). At each full minute
 * of cluster time, the writer processes the due entries of the expiry index in small batches. All nodes sweep within the same
 * few seconds, so their Merkle trees differ only briefly.
 *
 * A sweep is throttled only for its first 15 s. The number of expired rows grows with the load, so a
 * permanently throttled sweep could fall behind the writes and let the disk fill up.
 *
 * A node deletes a value one minute after it stops returning it, and only while cluster time is reliable. A
 * clock that is slightly ahead therefore cannot remove a record while another node still returns a value that
 * the record superseded.
 */

interface ExpirySweeperDeps extends Runtime {
  readonly clusterClock: { nowMs(): number; isReliable(): boolean };
  /** Must go through this node's cache if it has one. */
  readonly store: SweepStore;
  readonly throttle: Throttle;
}

const MINUTE_MS = 60_000;
/** About 8 ms of writer time for small records. */
const ROWS_PER_SWEEP = 256;
const THROTTLED_FOR_MS = 15_000;
const RESET_RETRY_MS = 10;

export class ExpirySweeper {
  readonly #deps: ExpirySweeperDeps;
  #expiredBeforeMs = 0;

  constructor(deps: ExpirySweeperDeps) {
    this.#deps = deps;
  }

  /**
   * The cluster time up to which this node treats values as expired for good; 0 while the time is unreliable.
   */
  get expiredBeforeMs(): number {
    return this.#expiredBeforeMs;
  }

  /** Runs until the process exits. */
  start(): void {
    const { timers, clusterClock } = this.#deps;
    const nowMs = clusterClock.nowMs();
    const nextMs = nowMs - (nowMs % MINUTE_MS) + MINUTE_MS;
    timers.after(nextMs - nowMs, () => {
      // The timer can fire early and the clock can be corrected. Sweeping now would miss this minute's rows.
      if (clusterClock.nowMs() < nextMs) this.start();
      else void this.#sweep().then(() => this.start());
    });
  }

  /**
   * Resets the cutoff, `expiredBeforeMs`, unless it is safely behind cluster time. Example: the clocks are a day ahead
   * during a sweep, and are then corrected. Without a reset, a new value with a TTL of an hour would expire before the
   * cutoff, so replicas would acknowledge it without storing it, and a concurrent write would drop it.
   */
  checkCutoff(nowMs: number): void {
    if (this.#expiredBeforeMs > Math.max(0, nowMs - SWEEP_DELAY_MS / 2)) void this.#resetCutoff();
  }

  async #sweep(): Promise<void> {
    const { clusterClock, clock, throttle, store, observer } = this.#deps;
    const throttledUntilMs = clock.monotonicMs() + THROTTLED_FOR_MS;
    // If the next minute starts during the sweep, its rows are included.
    for (let isDone = false; !isDone || this.#expiredBeforeMs < this.#currentCutoffMs();) {
      if (!clusterClock.isReliable()) return this.#resetCutoff();
      const startMs = clock.monotonicMs();
      const expiredBeforeMs = this.#currentCutoffMs();
      // The writer adopts the cutoff even if its commit then fails.
      this.#expiredBeforeMs = expiredBeforeMs;
      const result = await store.sweep({ expiredBeforeMs, maxRows: ROWS_PER_SWEEP });
      // After a storage error, the sweep is retried in the next minute.
      if (result.kind === "failed") return;
      ({ isDone } = result);
      if (result.removed.length > 0) observer.event({ kind: "rows_expired", rows: result.removed.length });
      if (clock.monotonicMs() < throttledUntilMs) await throttle.afterStep(startMs);
    }
  }

  #currentCutoffMs(): number {
    const nowMs = this.#deps.clusterClock.nowMs();
    return Math.max(0, nowMs - (nowMs % MINUTE_MS) - SWEEP_DELAY_MS);
  }

  /** Sets the cutoff to 0, here and in the writer, so that no value counts as expired for good. */
  async #resetCutoff(): Promise<void> {
    const { store, timers } = this.#deps;
    this.#expiredBeforeMs = 0;
    // The write queue may be full. After about a minute, the next sweep takes over.
    for (let delayMs = RESET_RETRY_MS; delayMs < MINUTE_MS && this.#expiredBeforeMs === 0; delayMs *= 2) {
      if ((await store.sweep({ expiredBeforeMs: 0, maxRows: 1 })).kind === "swept") return;
      await sleep(delayMs, timers);
    }
  }
}
