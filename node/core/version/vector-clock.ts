import { counterOrigin } from "../counters.ts";

/**
 * Dotted version vectors: the vector clocks of Dynamo §4.4, extended with a dot that identifies each write.
 */

/**
 * Identifies one write: the n-th that an actor coordinated for a key. Because every value has its own dot,
 * two writes through the same coordinator with the same context remain distinct.
 */
export interface Dot {
  readonly actor: ActorId;
  /** The counter, which starts at 1 for each actor and key. */
  readonly n: number;
}

/**
 * `<actor prefix as 16 hex digits>#<actor epoch>`. `ActorAllocator` explains why actors are short-lived.
 */
export type ActorId = string & { readonly __brand: "ActorId" };

const ACTOR = /^[0-9a-f]{16}#(0|[1-9][0-9]{0,9})$/;
export const MAX_ACTOR_EPOCH = 0xffff_ffff;
/** The log of superseded writes stores a counter in 32 bits. A key gets a new actor when its counter reaches this. */
export const MAX_COUNTER = 0xffff_ffff;

/**
 * Throws TypeError unless the text is 16 lowercase hex digits, `#`, and an actor epoch of at most 32 bits.
 */
export function parseActorId(text: string): ActorId {
  if (!ACTOR.test(text) || Number(text.slice(17)) > MAX_ACTOR_EPOCH) {
    throw new TypeError(`invalid actor ID: ${JSON.stringify(text)}`);
  }
  return text as ActorId;
}

/** A total order on dots: by actor as a string, then by counter. That #10 sorts before #9 is harmless. */
export function compareDots(left: Dot, right: Dot): number {
  if (left.actor !== right.actor) return left.actor < right.actor ? -1 : 1;
  return left.n - right.n;
}

export function sameDot(left: Dot, right: Dot): boolean {
  return left.n === right.n && left.actor === right.actor;
}

/**
 * An immutable set of dots. The version vector holds each actor's contiguous range 1…n, and the dot cloud
 * holds the dots after a gap.
 *
 * In a record, it is the set of writes that the record contains or has superseded. In a context, it is the
 * set of writes that the client has seen.
 *
 * Invariant: a dot in the cloud is neither covered by its actor's vector entry nor adjacent to it, so every
 * set has exactly one representation.
 *
 * Always test membership with `covers`, because the vector alone omits the dot cloud. Collapsing a put's
 * context into a plain vector entry would lose writes (docs/contributing/decisions/0001).
 */
export interface VectorClock {
  /**
   * The last dot of each actor's range, in the order of `compareDots`. A Map would hash every actor of every record that
   * is decoded, which takes several times as long as the rest of the decoding.
   */
  readonly vector: readonly Dot[];
  /** The counters of each actor in ascending order. Lists are never empty. */
  readonly dotCloud: ReadonlyMap<ActorId, readonly number[]>;
}

const emptyDotCloud: ReadonlyMap<ActorId, readonly number[]> = new Map();

export const emptyVectorClock: VectorClock = { vector: [], dotCloud: emptyDotCloud };

export function isEmptyVectorClock(vectorClock: VectorClock): boolean {
  return vectorClock.vector.length === 0 && vectorClock.dotCloud.size === 0;
}

/** The actor's counter in the vector, or 0 if it has none. */
export function contiguousCounter({ vector }: Pick<VectorClock, "vector">, actor: ActorId): number {
  const entry = vector[placeOf(vector, actor)];
  return entry?.actor === actor ? entry.n : 0;
}

/** The index at which the vector has the actor, or would have it. */
function placeOf(vector: readonly Dot[], actor: ActorId): number {
  let low = 0;
  for (let high = vector.length; low < high;) {
    const middle = (low + high) >>> 1;
    if (vector[middle]!.actor < actor) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** The actors of the vector and of the dot cloud. */
export function actorsOf({ vector, dotCloud }: VectorClock): Set<ActorId> {
  return new Set([...vector.map(({ actor }) => actor), ...dotCloud.keys()]);
}

export function covers(vectorClock: VectorClock, dot: Dot): boolean {
  if (dot.n <= contiguousCounter(vectorClock, dot.actor)) return true;
  return vectorClock.dotCloud.size > 0 && (vectorClock.dotCloud.get(dot.actor)?.includes(dot.n) ?? false);
}

/** The actor's highest counter in the vector or the dot cloud, or 0 if it has none. */
export function maxCounter(vectorClock: VectorClock, actor: ActorId): number {
  return (
    (vectorClock.dotCloud.size > 0 && vectorClock.dotCloud.get(actor)?.at(-1)) ||
    contiguousCounter(vectorClock, actor)
  );
}

/**
 * Adds exactly this dot, and not the actor's earlier ones. Example: two clients put through A, and get A:1 and A:2.
 * If the second client's context also covered A:1, its next put would replace a value that it has never seen.
 */
export function withDot(vectorClock: VectorClock, dot: Dot): VectorClock {
  const { vector, dotCloud } = vectorClock;
  if (
    dot.n === contiguousCounter(vectorClock, dot.actor) + 1 &&
    (dotCloud.size === 0 || !dotCloud.has(dot.actor))
  )
    return { vector: vector.toSpliced(placeOf(vector, dot.actor), dot.n === 1 ? 0 : 1, dot), dotCloud };
  return join(vectorClock, { vector: [], dotCloud: new Map([[dot.actor, [dot.n]]]) });
}

/** Keeps only the dots of these actors. */
export function onlyActors({ vector, dotCloud }: VectorClock, actors: ReadonlySet<ActorId>): VectorClock {
  return {
    vector: vector.filter(({ actor }) => actors.has(actor)),
    dotCloud: new Map([...dotCloud].filter(([actor]) => actors.has(actor))),
  };
}

/** The union of two clocks. Commutative, associative and idempotent. */
export function join(left: VectorClock, right: VectorClock): VectorClock {
  if (includes(left, right)) return left;
  if (includes(right, left)) return right;
  const vector = [...left.vector, ...right.vector]
    .sort(compareDots)
    .filter(({ actor }, i, all) => all[i + 1]?.actor !== actor);
  if (left.dotCloud.size === 0 && right.dotCloud.size === 0) return { vector, dotCloud: emptyDotCloud };
  const dotCloud = new Map<ActorId, readonly number[]>();
  for (const actor of new Set([...left.dotCloud.keys(), ...right.dotCloud.keys()])) {
    const rest = compact(vector, actor, [
      ...(left.dotCloud.get(actor) ?? []),
      ...(right.dotCloud.get(actor) ?? []),
    ]);
    if (rest.length > 0) dotCloud.set(actor, rest);
  }
  return { vector, dotCloud };
}

/** Moves the counters that have become contiguous into the vector, and returns the rest. */
function compact(vector: Dot[], actor: ActorId, counters: number[]): number[] {
  const before = contiguousCounter({ vector }, actor);
  let top = before;
  const rest: number[] = [];
  for (const n of [...new Set(counters)].sort((a, b) => a - b)) {
    if (n === top + 1) top = n;
    else if (n > top) rest.push(n);
  }
  if (top > before) vector.splice(placeOf(vector, actor), before === 0 ? 0 : 1, { actor, n: top });
  return rest;
}

/**
 * Whether every dot of `inner` is in `outer`. The vectors can be compared directly, because by the invariant
 * a contiguous range 1…n is never in the dot cloud.
 */
export function includes(outer: VectorClock, inner: VectorClock): boolean {
  if (outer === inner) return true;
  let at = 0;
  for (const { actor, n } of inner.vector) {
    while (at < outer.vector.length && outer.vector[at]!.actor !== actor) at++;
    if (at === outer.vector.length || outer.vector[at++]!.n < n) return false;
  }
  if (inner.dotCloud.size === 0) return true;
  for (const [actor, counters] of inner.dotCloud) {
    for (const n of counters) if (!covers(outer, { actor, n })) return false;
  }
  return true;
}

export function sameVectorClock(left: VectorClock, right: VectorClock): boolean {
  return includes(left, right) && includes(right, left);
}

/** The writer thread takes the odd actor epochs, and the main thread the even ones. */
const WRITER_EPOCHS = 1;
export const MAIN_THREAD_EPOCHS = 2;
/** Far more than the writes that can be on their way to the writer. */
const SPARE_EPOCHS = 2 ** 20;

/**
 * Allocates the dots of the writes that this node coordinates. An actor is `<actor prefix>#<actor epoch>`:
 *
 * - The actor prefix is 64 random bits, regenerated at every process start, whenever a dot may not have been stored,
 *   and when its epochs run out. This node therefore never reuses a dot, even if its disk is lost, restored or rolled
 *   back, or if the dot reached other nodes before its commit failed.
 * - A key gets a new actor epoch whenever its row has no record of this process coordinating it. A row that
 *   was lost, deleted or handed off, and then returns from a peer, therefore never continues an old counter.
 *
 * Unique counters alone are not sufficient: without the actor epochs, writes are lost
 * (docs/contributing/decisions/0001).
 */
export class ActorAllocator {
  readonly #generatePrefix: () => string;
  readonly #firstEpoch: number;
  #actorPrefix: string;
  #nextActorEpoch: number;

  /**
   * @param generatePrefix returns a new actor prefix, as 16 hex digits
   * @param firstEpoch it takes every other epoch, so that two threads can share a prefix
   */
  constructor(generatePrefix: () => string, firstEpoch: 1 | 2 = WRITER_EPOCHS, prefix = generatePrefix()) {
    this.#generatePrefix = generatePrefix;
    this.#firstEpoch = firstEpoch;
    this.#actorPrefix = prefix;
    this.#nextActorEpoch = firstEpoch + counterOrigin.value - (counterOrigin.value % 2);
  }

  get prefix(): string {
    return this.#actorPrefix;
  }

  /**
   * Must be called after a failed commit. Otherwise: a put gets A:2 and is sent to the peers, but the commit fails. The
   * row still ends at A:1, so the next put gets A:2 too, and a merge takes the two values for one.
   */
  rotate(prefix = this.#generatePrefix()): void {
    this.#actorPrefix = prefix;
    this.#nextActorEpoch = this.#firstEpoch;
  }

  /** Rotates if the other thread, which has used `actor`, is about to run out of epochs. */
  rotateBeforeEnd(actor: string): void {
    const isNearEnd = Number(actor.slice(this.#actorPrefix.length + 1)) > MAX_ACTOR_EPOCH - SPARE_EPOCHS;
    if (isNearEnd && actor.startsWith(this.#actorPrefix)) this.rotate();
  }

  /**
   * Returns the next dot for a row, given the actor stored in the row (or an empty string), the row's vector
   * clock, and the client's context `seen`.
   *
   * The stored actor is not reused if it is missing from the row's vector clock, or if the client has seen a
   * later dot from it. In both cases the row has lost history.
   */
  nextDot({
    localActor,
    vectorClock,
    seen,
  }: {
    localActor: string;
    vectorClock: VectorClock;
    seen: VectorClock;
  }): Dot {
    if (localActor.startsWith(`${this.#actorPrefix}#`)) {
      const actor = localActor as ActorId;
      const n = maxCounter(vectorClock, actor);
      if (n > 0 && n < MAX_COUNTER && maxCounter(seen, actor) <= n) return { actor, n: n + 1 };
    }
    for (;;) {
      if (this.#nextActorEpoch > MAX_ACTOR_EPOCH) this.rotate();
      const actor = `${this.#actorPrefix}#${this.#nextActorEpoch}` as ActorId;
      this.#nextActorEpoch += 2;
      // Only a faulty peer can send an actor epoch that was never allocated. Skip it rather than fail.
      if (maxCounter(vectorClock, actor) === 0 && maxCounter(seen, actor) === 0) return { actor, n: 1 };
    }
  }
}
