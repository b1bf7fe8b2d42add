import type { TombstoneStore } from "../../ports/database.ts";
import type { ReplicaStore } from "../../ports/replica-store.ts";
import type { World } from "../../ports/runtime.ts";
import { pauseBetweenMs } from "../../scheduling.ts";

/**
 * Counts the tombstones again while their number is in doubt (writer/tombstone-counter.ts). It runs on the
 * writer, beside clients' writes, so it takes about a hundredth of the writer's time. If it fails, the next
 * `wake` begins it again.
 */
export interface TombstoneRecountParts extends Pick<World, "clock" | "timers"> {
  readonly tombstones: TombstoneStore;
  readonly store: Pick<ReplicaStore, "oldestWriteAgeMs">;
}

const PAUSE_MS_MIN = 50;

export class TombstoneRecount {
  readonly #parts: TombstoneRecountParts;
  #isUnderWay = false;

  constructor(parts: TombstoneRecountParts) {
    this.#parts = parts;
  }

  wake(): void {
    if (this.#isUnderWay || !this.#parts.tombstones.tombstones().inDoubt) return;
    this.#isUnderWay = true;
    void this.#step();
  }

  async #step(): Promise<void> {
    const { tombstones, store, clock, timers } = this.#parts;
    const startMs = clock.monotonicMs();
    const counted = await tombstones.countTombstones();
    if (!counted.ok || !tombstones.tombstones().inDoubt) {
      this.#isUnderWay = false;
      return;
    }
    const pauseMs = pauseBetweenMs(clock.monotonicMs() - startMs, store.oldestWriteAgeMs());
    timers.after(Math.max(PAUSE_MS_MIN, pauseMs), () => void this.#step());
  }
}
