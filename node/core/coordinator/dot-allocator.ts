import { generateId, type Random } from "../ports/runtime.ts";
import { type ActorId, type Dot, MAX_EPOCH, type VectorClock } from "../version/vector-clock.ts";

/**
 * Allocates dots for the writes that this node forwards, for conditional writes and for documents. The dot of a write is
 * assigned before any node executes it, so every node that executes it stores the same value under the same dot.
 *
 * An actor consists of a random ID of this process and an actor epoch. If the vector clock that was read
 * contains the latest dot of such an actor, the next dot continues its counter, so a key's vector has only as
 * many entries as there are nodes that receive requests for it. Otherwise a new actor epoch begins.
 *
 * Only 2^20 actor epochs can be continued, at 9 bytes each. A new one replaces the oldest that has not been
 * continued since the previous pass (second-chance replacement), so a busy key keeps its actor. An idle key
 * gains a vector entry, which tombstone GC prunes later.
 */
export class DotAllocator {
  readonly #random: Random;
  /** Generated along with the first actor epoch. */
  #processId = "unassigned";
  #lastEpoch = MAX_EPOCH;
  /** These are indexed by the epoch modulo their length. */
  #epochs = new Uint32Array(1_024);
  #counters = new Uint32Array(1_024);
  #wasContinued = new Uint8Array(1_024);

  constructor(random: Random) {
    this.#random = random;
  }

  /** Returns a new dot that `seen`, the vector clock of a context or a record, does not cover. */
  next(seen: VectorClock): Dot {
    const dot = this.peek(seen);
    this.take(dot);
    return dot;
  }

  /** Like `next`, for a write that may still be rejected. Unless it is, call `take` before any other method. */
  peek(seen: VectorClock): Dot {
    for (const [actor, n] of seen.vector) {
      if (!actor.startsWith(this.#processId) || seen.dotCloud.has(actor)) continue;
      const epoch = this.#epochOf(actor);
      const slot = this.#slot(epoch);
      if (this.#epochs[slot] === epoch && this.#counters[slot] === n && n < MAX_COUNTER)
        return { actor, n: n + 1 };
    }
    return { actor: this.#newActor(), n: 1 };
  }

  take({ actor, n }: Dot): void {
    const epoch = this.#epochOf(actor);
    const slot = this.#slot(epoch);
    this.#epochs[slot] = epoch;
    this.#counters[slot] = n;
    this.#wasContinued[slot] = Number(n > 1);
  }

  #newActor(): ActorId {
    for (;;) {
      if (this.#lastEpoch === MAX_EPOCH) {
        this.#processId = generateId(this.#random);
        this.#lastEpoch = 0;
      }
      const epoch = ++this.#lastEpoch;
      if (epoch >= this.#counters.length && this.#counters.length < MAX_TRACKED_EPOCHS) this.#grow();
      const slot = this.#slot(epoch);
      if (this.#wasContinued[slot] === 0) return `${this.#processId}#${epoch}` as ActorId;
      this.#wasContinued[slot] = 0;
    }
  }

  /** Called only before the arrays have wrapped around, so no entries need to move. */
  #grow(): void {
    const length = this.#counters.length * 2;
    const grow = <A extends Uint8Array | Uint32Array>(old: A, grown: A): A => {
      grown.set(old);
      return grown;
    };
    this.#epochs = grow(this.#epochs, new Uint32Array(length));
    this.#counters = grow(this.#counters, new Uint32Array(length));
    this.#wasContinued = grow(this.#wasContinued, new Uint8Array(length));
  }

  #epochOf(actor: ActorId): number {
    return Number(actor.slice(this.#processId.length + 1));
  }

  #slot(epoch: number): number {
    return epoch % this.#counters.length;
  }
}

const MAX_TRACKED_EPOCHS = 2 ** 20;
const MAX_COUNTER = 0xffff_ffff;
