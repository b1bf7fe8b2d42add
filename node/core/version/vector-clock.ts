/**
 * A dot names one write: the n-th that an actor coordinated for a key. Every value has its own dot. So two
 * writes through one coordinator with the same context stay distinct. Source: dotted version vectors, which
 * add the dot to the vector clocks of Dynamo §4.4.
 */
export interface Dot {
  readonly actor: ActorId;
  /** 1, 2, 3, … within one actor and key. */
  readonly n: number;
}

/** `<16 hex digits of the database actor>#<epoch>`. vector-clock.ts says why it changes so often. */
export type ActorId = string & { readonly __brand: "ActorId" };

const ACTOR = /^[0-9a-f]{16}#(0|[1-9][0-9]{0,9})$/;
export const MAX_EPOCH = 0xffff_ffff;

/** Throws TypeError unless the text is 16 lower-case hex digits, `#` and an epoch of at most 32 bits. */
export function parseActorId(text: string): ActorId {
  if (!ACTOR.test(text) || Number(text.slice(17)) > MAX_EPOCH) {
    throw new TypeError(`not an actor id: ${JSON.stringify(text)}`);
  }
  return text as ActorId;
}

/**
 * Total order of dots: by the text of the actor, then by counter. #10 comes before #9, which does no harm.
 */
export function compareDots(left: Dot, right: Dot): number {
  if (left.actor !== right.actor) return left.actor < right.actor ? -1 : 1;
  return left.n - right.n;
}

export function sameDot(left: Dot, right: Dot): boolean {
  return left.n === right.n && left.actor === right.actor;
}

/**
 * A set of dots. A version vector holds the runs 1…n of each actor. Loose dots are those after a gap.
 *
 * A record's coverage says which writes the record contains or has superseded. A context's coverage says
 * which writes the client was shown.
 *
 * Invariant: a loose dot is neither below its actor's entry in the vector nor next to it. So a set of dots
 * has one form.
 *
 * Always ask `covers`: the vector alone does not know the loose dots. If a put's context were kept as a plain
 * vector entry, writes would be lost (docs/explanation/decisions/0001). Values are immutable: functions
 * return new coverages or share old ones.
 */
export interface VectorClock {
  /** Counters from 1; no entry is 0. */
  readonly vector: ReadonlyMap<ActorId, number>;
  /** Ascending counters per actor; no empty lists. */
  readonly loose: ReadonlyMap<ActorId, readonly number[]>;
}

const noLooseDots: ReadonlyMap<ActorId, readonly number[]> = new Map();

export const emptyVectorClock: VectorClock = { vector: new Map(), loose: noLooseDots };

export function isEmptyVectorClock(coverage: VectorClock): boolean {
  return coverage.vector.size === 0 && coverage.loose.size === 0;
}

export function covers(coverage: VectorClock, dot: Dot): boolean {
  if (dot.n <= (coverage.vector.get(dot.actor) ?? 0)) return true;
  return coverage.loose.size > 0 && (coverage.loose.get(dot.actor)?.includes(dot.n) ?? false);
}

/** The highest counter of this actor that the coverage knows, loose or not. 0 if it knows none. */
export function highestOf(coverage: VectorClock, actor: ActorId): number {
  return coverage.loose.get(actor)?.at(-1) ?? coverage.vector.get(actor) ?? 0;
}

/** Adds exactly this dot. If it covered more, the writes in between would be lost. */
export function withDot(coverage: VectorClock, dot: Dot): VectorClock {
  const next = (coverage.vector.get(dot.actor) ?? 0) + 1;
  if (dot.n === next && !coverage.loose.has(dot.actor)) {
    return { vector: new Map(coverage.vector).set(dot.actor, dot.n), loose: coverage.loose };
  }
  return join(coverage, { vector: emptyVectorClock.vector, loose: new Map([[dot.actor, [dot.n]]]) });
}

/**
 * The one dot that `more` covers beyond `less`. Undefined if there are several, or `less` has a later one.
 */
export function dotBeyond(less: VectorClock, more: VectorClock): Dot | undefined {
  for (const actor of new Set([...more.vector.keys(), ...more.loose.keys()])) {
    const dot = { actor, n: highestOf(more, actor) };
    if (!covers(less, dot)) return sameVectorClock(withDot(less, dot), more) ? dot : undefined;
  }
  return undefined;
}

/** The coverage without the dots of this actor. */
export function withoutActor(coverage: VectorClock, actor: ActorId): VectorClock {
  if (highestOf(coverage, actor) === 0) return coverage;
  const [vector, loose] = [new Map(coverage.vector), new Map(coverage.loose)];
  vector.delete(actor);
  loose.delete(actor);
  return { vector, loose };
}

/** The union of both sets. Commutative, associative, idempotent. */
export function join(left: VectorClock, right: VectorClock): VectorClock {
  if (includes(left, right)) return left;
  if (includes(right, left)) return right;
  const vector = new Map(left.vector);
  for (const [actor, n] of right.vector) {
    if (n > (vector.get(actor) ?? 0)) vector.set(actor, n);
  }
  if (left.loose.size === 0 && right.loose.size === 0) return { vector, loose: noLooseDots };
  const loose = new Map<ActorId, readonly number[]>();
  for (const actor of new Set([...left.loose.keys(), ...right.loose.keys()])) {
    const rest = fold(vector, actor, [...(left.loose.get(actor) ?? []), ...(right.loose.get(actor) ?? [])]);
    if (rest.length > 0) loose.set(actor, rest);
  }
  return { vector, loose };
}

/** Moves the counters that have become contiguous into the vector. Returns the others. */
function fold(vector: Map<ActorId, number>, actor: ActorId, counters: number[]): number[] {
  let top = vector.get(actor) ?? 0;
  const rest: number[] = [];
  for (const n of [...new Set(counters)].sort((a, b) => a - b)) {
    if (n === top + 1) top = n;
    else if (n > top) rest.push(n);
  }
  if (top > 0) vector.set(actor, top);
  return rest;
}

/**
 * True if every dot of `inner` is in `outer`. The vectors can be compared directly: by the invariant, a run
 * 1…n is always in the vector, never among the loose dots.
 */
export function includes(outer: VectorClock, inner: VectorClock): boolean {
  if (outer === inner) return true;
  for (const [actor, n] of inner.vector) if ((outer.vector.get(actor) ?? 0) < n) return false;
  if (inner.loose.size === 0) return true;
  for (const [actor, counters] of inner.loose) {
    for (const n of counters) if (!covers(outer, { actor, n })) return false;
  }
  return true;
}

export function sameVectorClock(left: VectorClock, right: VectorClock): boolean {
  return includes(left, right) && includes(right, left);
}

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
  nextDot({ mine, coverage, seen }: { mine: string; coverage: VectorClock; seen: VectorClock }): Dot {
    if (mine.startsWith(`${this.#databaseActor}#`)) {
      const actor = mine as ActorId;
      const n = highestOf(coverage, actor);
      if (n > 0 && n < MAX_COUNTER && highestOf(seen, actor) <= n) return { actor, n: n + 1 };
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
const MAX_COUNTER = Number.MAX_SAFE_INTEGER - 1;
