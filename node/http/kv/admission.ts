import type { ByteBudget, Footprint } from "../../core/coordinator/footprint.ts";
import type { EventLoopDelay } from "./event-loop-delay.ts";
import type { HttpLimits } from "../server/http-limits.ts";
import type { ShedReason } from "../server/http-observer.ts";
import { type Waiter, WaitingLine } from "./waiting-line.ts";

/**
 * Decides whether a request may come in, before its body is read. A request that is let in is worked on. A
 * refused one costs almost nothing, and was certainly not applied. So even at twice its capacity, a node
 * still does as much work as it can. Reads, writes and pages of scans have separate limits: a slow disk must
 * not turn away reads from memory, and a page takes longer than a read.
 *
 * A request takes a place and room only for what has arrived. What a client declares costs it nothing. So
 * clients that declare much and send nothing cannot shut out others.
 *
 * No user has more than half of the places. Each kind has two halves, each with a line of its own. All users
 * share the first half, until one of them crowds it. That user is held to this half, and the others take the
 * emptier one. So a single user meets one line.
 */
export type Operation = "read" | "write" | "scan";

/** What a request asks for, known before its body is read. */
export interface Demand {
  /** The declared length of its body. If it declares none, the longest that may come. */
  readonly bodyBytes: number;
  /** The time in which it must be answered. */
  readonly timeoutMs: number;
  /** Empty for a request without credentials. */
  readonly user: string;
}

type Halves = readonly [first: Places, second: Places];

/** More of them would only take longer: each node reads one part of a scan at a time. */
const SCANS_AT_ONCE = 2;
const ASIDE_AFTER_MS = 250;
/** When clients make the node hold this share of its budget, those that are too slow have to go. */
const TIGHT_SHARE = 0.75;

export class Admission {
  readonly #eventLoop: EventLoopDelay;
  readonly #budget: ByteBudget;
  readonly #halves: Readonly<Record<Operation, Halves>>;
  readonly #places: readonly Places[];
  #latestRequestMs = -Infinity;

  constructor(limits: HttpLimits, parts: { eventLoop: EventLoopDelay; budget: ByteBudget }) {
    this.#eventLoop = parts.eventLoop;
    this.#budget = parts.budget;
    const ofScans = { ...limits, requestsMax: limits.scansMax };
    this.#halves = {
      read: [new Places(limits), new Places(limits)],
      write: [new Places(limits), new Places(limits)],
      scan: [new Places(ofScans, SCANS_AT_ONCE), new Places(ofScans, SCANS_AT_ONCE)],
    };
    this.#places = Object.values(this.#halves).flat();
  }

  #placesFor(operation: Operation, user: string): Places {
    const [first, second] = this.#halves[operation];
    if (first.crowder === user) return first;
    if (second.crowder === user) return second;
    return first.crowder !== undefined && second.taken < first.taken ? second : first;
  }

  /** Why no request of this kind and time may come in now, however small. Undefined if it may. */
  closedTo(operation: Operation, timeoutMs: number, user: string): ShedReason | undefined {
    const { isFull, line } = this.#placesFor(operation, user);
    if (isFull) return "requests";
    if (line.turnsAway(timeoutMs)) return "delay";
    if (!this.#budget.hasRoomFor(1)) return "held_bytes";
    if (this.#eventLoop.overloaded()) return "event_loop";
    return undefined;
  }

  /** Why the request may not come in, by its head alone. Undefined if it may. */
  refuses(operation: Operation, { bodyBytes, timeoutMs, user }: Demand): ShedReason | undefined {
    const closed = this.closedTo(operation, timeoutMs, user);
    if (closed !== undefined) return closed;
    return this.#budget.hasRoomFor(bodyBytes) ? undefined : "held_bytes";
  }

  /** For the bytes of one request, from its first one on. */
  openFootprint(): Footprint {
    return this.#budget.open();
  }

  /** Call this when the whole request has arrived. Returns its stay, or the reason why it is refused. */
  enter(operation: Operation, footprint: Footprint, user: string): Stay | ShedReason {
    const places = this.#placesFor(operation, user);
    if (places.isFull) return "requests";
    const stay = places.take(footprint, user);
    if (operation !== "scan") this.#latestRequestMs = stay.enteredMs;
    return stay;
  }

  /** When the latest read or write of a key came in, at any port for clients. */
  get latestRequestMs(): number {
    return this.#latestRequestMs;
  }

  /**
   * Requests that have only waited for peers for a while give their places to others. A silent node must not
   * shut out requests that do not need it. An overload is another matter. Requests that have waited in line
   * for too long are refused. Call this often.
   */
  makeRoom(nowMs: number): void {
    for (const places of this.#places) {
      places.stepAside(nowMs);
      places.line.expire(nowMs);
      places.findCrowder();
    }
  }

  /** Learns from the requests that have finished lately. */
  adjust(nowMs: number): void {
    for (const { line } of this.#places) line.adjust(nowMs);
  }

  /** True if reads or writes have stood in line lately. */
  get hasLine(): boolean {
    return [...this.#halves.read, ...this.#halves.write].some(({ line }) => !line.isQuiet);
  }

  requests(): number {
    return this.#places.reduce((sum, { taken }) => sum + taken, 0);
  }

  heldBytes(): number {
    return this.#budget.heldBytes;
  }

  get isTight(): boolean {
    return this.#budget.heldBytes > TIGHT_SHARE * this.#budget.bytesMax;
  }

  limit(operation: Operation): number {
    return this.#halves[operation][0].line.concurrency.limit;
  }
}

/** The requests of one kind: those with a place, be it in line, and those that stand aside. */
class Places {
  readonly line: WaitingLine;
  readonly #limits: HttpLimits;
  /** Those with a place, unordered: each knows its index. A set costs the collector more (connections.ts). */
  readonly #stays: Stay[] = [];
  #aside = 0;
  /** The user with the most places, if these are more than half of what the node works on at once. */
  crowder: string | undefined;

  constructor(limits: HttpLimits, atOnceMax = limits.requestsMax) {
    this.#limits = limits;
    this.line = new WaitingLine({ max: atOnceMax, delayMsTarget: limits.delayMsTarget });
  }

  get taken(): number {
    return this.#stays.length;
  }

  get isFull(): boolean {
    return this.#stays.length >= this.#limits.requestsMax;
  }

  take(footprint: Footprint, user: string): Stay {
    const stay = new Stay({ footprint, user }, this.line, () => this.#left(stay));
    stay.place = this.#stays.push(stay) - 1;
    return stay;
  }

  /** Counted now and then, so that a request costs nothing for it. */
  findCrowder(): void {
    const counts = new Map<string, number>();
    for (const { user } of this.#stays) counts.set(user, (counts.get(user) ?? 0) + 1);
    let most = this.line.concurrency.limit / 2;
    this.crowder = undefined;
    for (const [user, count] of counts) if (count > most) [this.crowder, most] = [user, count];
  }

  stepAside(nowMs: number): void {
    // If all requests take long, this is an overload, and not one silent node. More requests would add to it.
    if (this.line.concurrency.isLate) return;
    const old = this.#stays.filter(({ enteredMs }) => enteredMs <= nowMs - ASIDE_AFTER_MS);
    for (const stay of old) {
      if (this.#aside >= this.#limits.asideMax) return;
      if (!stay.stepAside()) continue;
      this.#free(stay);
      this.#aside += 1;
    }
  }

  /** The last stay takes the place of the one that is removed. */
  #free(stay: Stay): void {
    const last = this.#stays.pop()!;
    if (last === stay) return;
    this.#stays[stay.place] = last;
    last.place = stay.place;
  }

  #left(stay: Stay): void {
    if (stay.isAside) this.#aside -= 1;
    else this.#free(stay);
  }
}

/**
 * One request that was let in. Invariant: it leaves once, and if it has begun, it ends once. Its bytes are
 * released later, when its answer has left (kv-handler.ts).
 */
export class Stay {
  readonly footprint: Footprint;
  readonly user: string;
  readonly enteredMs = performance.now();
  /** Its index among those that have a place. */
  place = 0;
  readonly #line: WaitingLine;
  readonly #left: () => void;
  #begunMs: number | undefined;
  #isAside = false;

  constructor({ footprint, user }: Pick<Stay, "footprint" | "user">, line: WaitingLine, left: () => void) {
    this.footprint = footprint;
    this.user = user;
    this.#line = line;
    this.#left = left;
  }

  get isAside(): boolean {
    return this.#isAside;
  }

  /** Its turn on the connection has come. It begins as soon as the node can work on it. */
  waitInLine({ timeoutMs, socket, begin, refuse }: Waiter): void {
    const begun = (): void => {
      this.#begunMs = performance.now();
      begin();
    };
    this.#line.enter({ timeoutMs, socket, begin: begun, refuse }, performance.now());
  }

  /** Gives up its place if it only waits for peers. Returns whether it did. */
  stepAside(): boolean {
    if (this.#begunMs === undefined || !this.footprint.awaitsPeers) return false;
    this.#isAside = true;
    this.#line.ended(performance.now());
    return true;
  }

  /** The request has its answer, or no client waits for one. If it `failed`, its time does not count. */
  leave({ failed }: { failed: boolean }): void {
    this.#left();
    if (this.#begunMs === undefined) return;
    const nowMs = performance.now();
    if (!failed) this.#line.concurrency.took(nowMs - this.#begunMs);
    if (!this.#isAside) this.#line.ended(nowMs);
  }
}
