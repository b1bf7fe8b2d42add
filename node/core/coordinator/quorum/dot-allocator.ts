import { counterOrigin } from "../../counters.ts";
import { generateId, type Random } from "../../ports/runtime.ts";
import {
  type ActorId,
  type Dot,
  MAX_COUNTER,
  MAX_ACTOR_EPOCH,
  type VectorClock,
} from "../../version/vector-clock.ts";
import type { WriteResult } from "../types.ts";

/**
 * Allocates dots for the writes that this node forwards, for conditional writes and for documents. The dot of a write is
 * assigned before any node executes it, so every node that executes it stores the same value under the same dot.
 *
 * An actor consists of a random ID of this process and an actor epoch. If the vector clock that was read
 * contains the latest dot of such an actor, the next dot continues its counter, so a key's vector has only as
 * many entries as there are nodes that receive requests for it. Otherwise a new actor epoch begins, unless a forwarded
 * write can continue the actor of the key's previous one (`nextForwarded`).
 *
 * Only 2^20 actor epochs can be continued, at 9 bytes each. A new one replaces the oldest that has not been
 * continued since the previous pass (second-chance replacement), so a busy key keeps its actor. An idle key
 * gains a vector entry, which tombstone GC prunes later.
 */
export class DotAllocator {
  readonly #random: Random;
  /** Generated along with the first actor epoch. */
  #actorPrefix = UNASSIGNED;
  #lastActorEpoch = MAX_ACTOR_EPOCH;
  /** These are indexed by the actor epoch modulo their length. */
  #actorEpochs = new Uint32Array(1_024);
  #counters = new Uint32Array(1_024);
  #wasContinued = new Uint8Array(1_024);
  /** The actor of each key's latest forwarded write, in two generations. The older one is evicted as a whole. */
  #forwarded = new Map<number, ForwardingActor>();
  #olderForwarded = new Map<number, ForwardingActor>();

  constructor(random: Random) {
    this.#random = random;
  }

  /** Returns a new dot that `seen`, the vector clock of a context or a record, does not cover. */
  next(seen: VectorClock): Dot {
    const dot = this.peek(seen);
    this.take(dot);
    return dot;
  }

  /**
   * Like `next`, for a forwarded put or delete, whose context may be empty, outdated or shortened. In that case it
   * continues the actor of the key's previous forwarded write. That saves space only if the record gets all of the
   * actor's dots, because every dot after a gap takes an entry in the dot cloud. So the next write reuses the dot of
   * a rejected one, and an actor with any other lasting gap is retired.
   */
  nextForwarded(position: Uint8Array, seen: VectorClock): ForwardedDot {
    const name = nameOf(position);
    const known = this.#forwarded.get(name) ?? this.#olderForwarded.get(name);
    const previous = known?.isRetired === true ? undefined : known;
    const reused = previous && takeRejected(previous);
    const dot =
      reused ?? this.#continueSeen(seen) ?? (previous && this.#continue(previous.actor)) ?? this.#begin();
    if (reused === undefined) this.take(dot);
    const state: ForwardingActor =
      previous?.actor === dot.actor
        ? previous
        : { actor: dot.actor, inFlight: [], rejected: [], isRetired: false };
    if (this.#forwarded.size >= MAX_FORWARDED_KEYS)
      [this.#olderForwarded, this.#forwarded] = [this.#forwarded, new Map()];
    this.#forwarded.set(name, state);

    state.inFlight.push(dot.n);
    const firstUnfinished = Math.min(...state.inFlight);
    const finish: ForwardedDot["finish"] = (result) => {
      state.inFlight = state.inFlight.filter((n) => n !== dot.n);
      if (result.kind === "failed" && !result.maybeApplied) state.rejected.push(dot.n);
      if (result.kind === "written" && (result.gapAt ?? Infinity) < firstUnfinished) state.isRetired = true;
    };
    return { dot, finish };
  }

  /** Like `next`, for a write that may still be rejected. To use the dot, call `take` before any other method. */
  peek(seen: VectorClock): Dot {
    return this.#continueSeen(seen) ?? this.#begin();
  }

  take({ actor, n }: Dot): void {
    const actorEpoch = this.#actorEpochOf(actor);
    const slot = this.#slot(actorEpoch);
    this.#actorEpochs[slot] = actorEpoch;
    this.#counters[slot] = n;
    this.#wasContinued[slot] = Number(n > 1);
  }

  #continueSeen(seen: VectorClock): Dot | undefined {
    for (const { actor, n } of seen.vector) {
      const dot = this.#continue(actor);
      if (dot?.n === n + 1 && !seen.dotCloud.has(actor)) return dot;
    }
    return undefined;
  }

  /** Undefined unless this process still has the actor's counter. */
  #continue(actor: ActorId): Dot | undefined {
    if (!actor.startsWith(this.#actorPrefix)) return undefined;
    const actorEpoch = this.#actorEpochOf(actor);
    const slot = this.#slot(actorEpoch);
    const n = this.#counters[slot]!;
    return this.#actorEpochs[slot] === actorEpoch && n < MAX_COUNTER ? { actor, n: n + 1 } : undefined;
  }

  #begin(): Dot {
    for (;;) {
      if (this.#lastActorEpoch === MAX_ACTOR_EPOCH) {
        this.#lastActorEpoch = this.#actorPrefix === UNASSIGNED ? counterOrigin.value : 0;
        this.#actorPrefix = generateId(this.#random);
      }
      const actorEpoch = ++this.#lastActorEpoch;
      if (actorEpoch >= this.#counters.length && this.#counters.length < MAX_TRACKED_ACTOR_EPOCHS)
        this.#grow();
      const slot = this.#slot(actorEpoch);
      if (this.#wasContinued[slot] === 0)
        return { actor: `${this.#actorPrefix}#${actorEpoch}` as ActorId, n: 1 };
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
    this.#actorEpochs = grow(this.#actorEpochs, new Uint32Array(length));
    this.#counters = grow(this.#counters, new Uint32Array(length));
    this.#wasContinued = grow(this.#wasContinued, new Uint8Array(length));
  }

  #actorEpochOf(actor: ActorId): number {
    return Number(actor.slice(this.#actorPrefix.length + 1));
  }

  #slot(actorEpoch: number): number {
    return actorEpoch % this.#counters.length;
  }
}

interface ForwardedDot {
  readonly dot: Dot;
  /** Call this once, with the result that the client gets. */
  readonly finish: (result: WriteResult) => void;
}

/** The actor of a key's forwarded writes. It has at most as many listed counters as writes have run at once. */
interface ForwardingActor {
  readonly actor: ActorId;
  inFlight: number[];
  /** The counters of writes that no node has stored or ever will. */
  readonly rejected: number[];
  isRetired: boolean;
}

/** Takes the lowest, which closes the first gap. */
function takeRejected({ actor, rejected }: ForwardingActor): Dot | undefined {
  const n = rejected.sort((a, b) => b - a).pop();
  return n === undefined ? undefined : { actor, n };
}

/** 30 bits of the position. A collision is harmless: the two keys only leave gaps in each other's counters. */
function nameOf(position: Uint8Array): number {
  return (position[12]! << 22) | (position[13]! << 14) | (position[14]! << 6) | (position[15]! >> 2);
}

const UNASSIGNED = "unassigned";
const MAX_FORWARDED_KEYS = 16_384;
const MAX_TRACKED_ACTOR_EPOCHS = 2 ** 20;
