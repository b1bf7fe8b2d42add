import type { SweepStore } from "../ports/node-store.ts";
import type { Runtime } from "../ports/runtime.ts";
import type { Throttle } from "../scheduling.ts";
import { SWEEP_DELAY_MS } from "../version/record.ts";

/**
 * Removes what the clock lets go (storage/writer/gc.ts). At each whole minute of cluster time, the
 * writer looks at the rows that are due, some at a time. All nodes do this in the same seconds, so their
 * trees differ only for a moment.
 *
 * A sweep is throttled only in its first 15 s. The number of rows that are due grows with the load, so a sweep
 * that was always throttled could fall behind the puts, and the disk would fill.
 *
 * A node forgets later than it hides: a minute later, and only if it is sure of the time. So no clock that is
 * a little ahead takes a record away while another node still shows what the record has replaced.
 */
interface SweepsDeps extends Runtime {
  readonly clusterClock: { nowMs(): number; isSure(): boolean };
  /** It must go through this node's cache, if there is one. */
  readonly store: SweepStore;
  readonly throttle: Throttle;
}

const MINUTE_MS = 60_000;
/** About 8 ms of the writer's time if records are small. */
const ROWS_PER_SWEEP = 256;
const THROTTLED_FOR_MS = 15_000;

export class Sweeps {
  readonly #parts: SweepsDeps;
  #overMs = 0;

  constructor(parts: SweepsDeps) {
    this.#parts = parts;
  }

  /** Cluster time. For this node, what ended by then is over. 0 while it is not sure of the time. */
  get overMs(): number {
    return this.#overMs;
  }

  /** Runs until the process ends. */
  start(): void {
    const { timers, clusterClock } = this.#parts;
    const nowMs = clusterClock.nowMs();
    const nextMs = nowMs - (nowMs % MINUTE_MS) + MINUTE_MS;
    timers.after(nextMs - nowMs, () => {
      // A timer can come a moment early, and the clock can be corrected. Such a sweep would miss this minute.
      if (clusterClock.nowMs() < nextMs) this.start();
      else void this.#sweep().then(() => this.start());
    });
  }

  async #sweep(): Promise<void> {
    const { clusterClock, clock, throttle, store, observer } = this.#parts;
    const throttledUntilMs = clock.monotonicMs() + THROTTLED_FOR_MS;
    // If the next minute begins meanwhile, its rows are taken too.
    for (let isDone = false; !isDone || this.#overMs < this.#overByNow();) {
      if (!clusterClock.isSure()) return this.#takeBack();
      const startMs = clock.monotonicMs();
      const overMs = this.#overByNow();
      const swept = await store.sweep({ overMs, maxRows: ROWS_PER_SWEEP });
      // The disk fails. The next minute tries again.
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
   * From now on nothing is over. If the clocks were ahead and have been corrected, new values would otherwise
   * count as over, and replicas would not store them.
   */
  async #takeBack(): Promise<void> {
    this.#overMs = 0;
    await this.#parts.store.sweep({ overMs: 0, maxRows: 1 });
  }
}
