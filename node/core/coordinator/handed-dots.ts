import { drawId, type Random } from "../ports/world.ts";
import { type ActorId, type Coverage, type Dot, EPOCH_MAX } from "../version/vector-clock.ts";

/**
 * The dots of writes that this node hands to other nodes. It draws the dot before any node carries the write
 * out. So all nodes that carry it out write the same value under the same dot. One write never has two names
 * (docs/explanation/decisions/0002).
 *
 * An actor is this process and an epoch. If the client's context shows the latest dot of such an epoch, the
 * next dot continues the epoch. So a key's vector stays as short as the number of nodes that are asked for
 * the key. Otherwise a new epoch begins.
 *
 * Only the latest 2^20 epochs can continue (4 bytes each). If a key was not written through this node for
 * longer than that, its vector grows by one entry. A seal round removes that entry later.
 */
export class HandedDots {
  readonly #random: Random;
  /** Drawn with the first epoch. */
  #process = "nobody";
  #lastEpoch = EPOCH_MAX;
  /** The latest counter of each epoch. The index is the epoch modulo the array's length. */
  #latest = new Uint32Array(1_024);

  constructor(random: Random) {
    this.#random = random;
  }

  /** Returns a new dot. `seen`, the coverage of the client's context, does not contain it. */
  next(seen: Coverage): Dot {
    for (const [actor, n] of seen.vector) {
      if (!actor.startsWith(this.#process) || seen.loose.has(actor)) continue;
      const epoch = Number(actor.slice(this.#process.length + 1));
      if (!this.#isKnown(epoch) || this.#latest[this.#slot(epoch)] !== n || n >= COUNTER_MAX) continue;
      this.#latest[this.#slot(epoch)] = n + 1;
      return { actor, n: n + 1 };
    }
    return { actor: this.#newActor(), n: 1 };
  }

  #newActor(): ActorId {
    if (this.#lastEpoch === EPOCH_MAX) {
      this.#process = drawId(this.#random);
      this.#lastEpoch = 0;
    }
    const epoch = ++this.#lastEpoch;
    if (epoch >= this.#latest.length && this.#latest.length < EPOCHS_KNOWN_MAX) this.#grow();
    this.#latest[this.#slot(epoch)] = 1;
    return `${this.#process}#${epoch}` as ActorId;
  }

  /** Called only while every epoch so far has its own slot. */
  #grow(): void {
    const longer = new Uint32Array(this.#latest.length * 2);
    longer.set(this.#latest);
    this.#latest = longer;
  }

  #isKnown(epoch: number): boolean {
    return epoch >= 1 && epoch <= this.#lastEpoch && epoch > this.#lastEpoch - this.#latest.length;
  }

  #slot(epoch: number): number {
    return epoch % this.#latest.length;
  }
}

const EPOCHS_KNOWN_MAX = 2 ** 20;
const COUNTER_MAX = 0xffff_ffff;
