import { type ActorId, type Coverage, type Dot, highestOf } from "./vector-clock.ts";

/**
 * Mints dots. An actor is `<database actor>#<epoch>`:
 *
 * - The database actor is 64 random bits, drawn at every process start and after every failed commit. So this
 *   node never repeats a dot, even if its disk is lost, restored or rolled back. The same holds for a dot
 *   that reached other nodes before its commit failed.
 * - The epoch is drawn for a key if its row does not remember that this process coordinated it. So a row that
 *   was lost, removed or handed away, and comes back from a peer, starts a new epoch. It never continues an
 *   old counter.
 *
 * It is not enough that a counter is never reused: without the epochs, writes are lost
 * (docs/explanation/decisions/0001).
 */
export class ActorMint {
  #databaseActor: string;
  #lastEpoch = 0;

  /** `databaseActor`: 16 hex digits. */
  constructor(databaseActor: string) {
    this.#databaseActor = databaseActor;
  }

  /** To be called after a failed commit: peers may know dots that the disk does not. */
  renew(databaseActor: string): void {
    this.#databaseActor = databaseActor;
    this.#lastEpoch = 0;
  }

  /**
   * Returns the next dot for a row. `mine` is the actor that the row remembers, or empty. `coverage` is the
   * row's coverage. `seen` is what the client was shown.
   *
   * The remembered actor is not used if the row's coverage lacks it. It is not used either if the client has
   * seen a later dot of it. In both cases the row has forgotten something.
   */
  nextDot({ mine, coverage, seen }: { mine: string; coverage: Coverage; seen: Coverage }): Dot {
    if (mine.startsWith(`${this.#databaseActor}#`)) {
      const actor = mine as ActorId;
      const n = highestOf(coverage, actor);
      if (n > 0 && n < COUNTER_MAX && highestOf(seen, actor) <= n) return { actor, n: n + 1 };
    }
    for (;;) {
      this.#lastEpoch += 1;
      const actor = `${this.#databaseActor}#${this.#lastEpoch}` as ActorId;
      // If a peer names an epoch that was never drawn, it is faulty. Its record must not stop this node.
      if (highestOf(coverage, actor) === 0 && highestOf(seen, actor) === 0) return { actor, n: 1 };
    }
  }
}

/** No real counter gets there. A higher one would not be a safe integer. */
const COUNTER_MAX = Number.MAX_SAFE_INTEGER - 1;
