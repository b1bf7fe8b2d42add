import type { SeededRandom } from "../../seeded-random.ts";

/**
 * A discrete-event loop with virtual time. All events are in one heap, ordered by time and then by a random
 * tiebreaker. After each event, the microtask queue is drained before the next one runs. Microtask order
 * within a V8 isolate is deterministic, so the seed determines every interleaving even though the core uses
 * async functions.
 *
 * An event may belong to an incarnation of a node (incarnation.ts). It is dropped if the incarnation is dead,
 * because a killed process does not run its `finally` blocks, and deferred in order while the incarnation is
 * paused.
 */
export interface EventOwner {
  readonly alive: boolean;
  /** The owner's events are deferred until this virtual time. */
  readonly pausedUntilMs: number;
}

/**
 * A typical run has about 10,000 events, so one that reaches this limit is looping. Every node pings every other, so
 * above ten nodes the limit grows with the square of their number.
 */
const MAX_EVENTS = 5_000_000;
/** After this many events, yield to Node's event loop so that signals and IPC messages are handled. */
const EVENTS_PER_ITERATION = 50_000;

interface ScheduledEvent {
  timeMs: number;
  tie: number;
  readonly sequence: number;
  readonly run: () => void;
  readonly owner: EventOwner | undefined;
  canceled: boolean;
}

export class EventLoop {
  #nowMs = 0;
  #sequence = 0;
  #deferrals = 0;
  #events = 0;
  readonly #heap: ScheduledEvent[] = [];
  readonly #ties: SeededRandom;
  readonly #maxEvents: number;

  constructor(random: SeededRandom, nodes = 1) {
    this.#ties = random.fork("ties");
    this.#maxEvents = MAX_EVENTS * Math.max(1, nodes / 10) ** 2;
  }

  get nowMs(): number {
    return this.#nowMs;
  }

  /** The number of events that have run. */
  get events(): number {
    return this.#events;
  }

  /**
   * Schedules `run` at virtual time `timeMs`, or now if that is in the past. Returns a function that cancels
   * it.
   */
  at(timeMs: number, run: () => void, owner?: EventOwner): () => void {
    const event: ScheduledEvent = {
      timeMs: Math.max(timeMs, this.#nowMs),
      // The offset makes deferred events run first, in order, among simultaneous events. See #ready.
      tie: 0x1_0000_0000 + this.#ties.u32(),
      sequence: this.#sequence++,
      run,
      owner,
      canceled: false,
    };
    this.#push(event);
    return () => {
      event.canceled = true;
    };
  }

  after(delayMs: number, run: () => void, owner?: EventOwner): () => void {
    return this.at(this.#nowMs + delayMs, run, owner);
  }

  /**
   * Runs all events up to `untilMs` and advances the clock to it. Returns early if `stop` is true after an
   * event.
   */
  runUntil(untilMs: number, stop: () => boolean = () => false): Promise<void> {
    return new Promise((resolve, reject) => {
      const iterate = (): void => {
        try {
          if (this.#runSome(untilMs, stop)) resolve();
          else setImmediate(iterate);
        } catch (error) {
          reject(error);
        }
      };
      setImmediate(iterate);
    });
  }

  /** Runs events for one iteration of Node's event loop. Returns whether `runUntil` is finished. */
  #runSome(untilMs: number, stop: () => boolean): boolean {
    const heap = this.#heap;
    for (let count = 0; heap.length > 0 && heap[0]!.timeMs <= untilMs;) {
      const event = this.#pop();
      if (!this.#ready(event)) continue;
      this.#nowMs = event.timeMs;
      this.#events += 1;
      if (this.#events > this.#maxEvents)
        throw new Error(`exceeded ${this.#maxEvents} events: the simulation is probably in an infinite loop`);
      event.run();
      drainMicrotasks();
      if (stop()) return true;
      if (++count === EVENTS_PER_ITERATION) return false;
    }
    this.#nowMs = Math.max(this.#nowMs, untilMs);
    return true;
  }

  #ready(event: ScheduledEvent): boolean {
    if (event.canceled) return false;
    const owner = event.owner;
    if (owner === undefined) return true;
    if (!owner.alive) return false;
    if (owner.pausedUntilMs <= event.timeMs) return true;
    event.timeMs = owner.pausedUntilMs;
    event.tie = this.#deferrals++;
    this.#push(event);
    return false;
  }

  #push(event: ScheduledEvent): void {
    const heap = this.#heap;
    let at = heap.length;
    heap.push(event);
    while (at > 0) {
      const parent = (at - 1) >>> 1;
      if (!precedes(event, heap[parent]!)) break;
      heap[at] = heap[parent]!;
      at = parent;
    }
    heap[at] = event;
  }

  #pop(): ScheduledEvent {
    const heap = this.#heap;
    const first = heap[0]!;
    const last = heap.pop()!;
    if (heap.length === 0) return first;
    let at = 0;
    for (;;) {
      let child = 2 * at + 1;
      if (child >= heap.length) break;
      if (child + 1 < heap.length && precedes(heap[child + 1]!, heap[child]!)) child += 1;
      if (!precedes(heap[child]!, last)) break;
      heap[at] = heap[child]!;
      at = child;
    }
    heap[at] = last;
    return first;
  }
}

function precedes(left: ScheduledEvent, right: ScheduledEvent): boolean {
  if (left.timeMs !== right.timeMs) return left.timeMs < right.timeMs;
  if (left.tie !== right.tie) return left.tie < right.tie;
  return left.sequence < right.sequence;
}

/**
 * Drains the microtask queue, as Node does between two callbacks of its event loop. This costs a twentieth of
 * a full loop iteration (`setImmediate`) per event.
 */
const drainMicrotasks = getTickCallback(process);

function getTickCallback(host: object): () => void {
  if (!("_tickCallback" in host) || typeof host._tickCallback !== "function")
    throw new Error("cannot drain microtasks: this version of Node has no process._tickCallback");
  return host._tickCallback.bind(host) as () => void;
}
