import type { Socket } from "node:net";
import type { ByteBudget, Footprint } from "../core/memory-budget.ts";
import type { HttpLimits, ShedReason } from "../http/limits.ts";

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
 * released later, when its answer has left (node/http/kv.ts).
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

/**
 * How many requests of one kind a node works on at once. It learns the number from how long they take.
 * Intuition: by Little's law, the number of requests in progress is throughput times delay. The throughput of
 * a busy node stays the same, so one more request only makes all of them slower. Further requests wait in
 * line instead (admission.ts), where they cost nothing.
 * Delay is the lower quartile of a window. An overload delays every request. A silent peer delays only some,
 * and these must not hold up the others. A disk may be slow without being overloaded. So there is a floor:
 * the time that requests take while few are in progress. Only a multiple of it counts as late.
 * Source: Netflix' concurrency-limits (gradient), simplified.
 */
export interface ConcurrencyLimitOptions {
  readonly max: number;
  /** Requests that take longer than this are late, unless the floor is high. */
  readonly delayMsTarget: number;
}

/** This many are worked on, however long they take. They also show what the floor is. */
export const LIMIT_MIN = 16;
/** At rest. It is enough to keep all threads of a node busy. With 128, an overload served fewer requests. */
export const LIMIT_AT_REST = 64;

const SAMPLES_MIN = 8;
const SAMPLES_MAX = 256;
const QUANTILE = 0.25;
const FLOOR_FACTOR = 3;
const FLOOR_RISE = 0.1;
/** The highest target, however slow the disk is: a quarter of the default timeout. */
const DELAY_MS_MAX = 500;
const GROWTH = 1.1;
/** Used if requests take less than half of the target. */
const GROWTH_FAST = 1.5;
const SHRINK_MIN = 0.5;
/** Late windows in a row. Fewer may be a pause, such as for a crowd of new connections or a checkpoint. */
const LASTING_WINDOWS = 8;

export class ConcurrencyLimit {
  readonly #options: ConcurrencyLimitOptions;
  readonly #min: number;
  readonly #atRest: number;
  readonly #durationsMs: number[] = [];
  #samples = 0;
  #limit: number;
  #floorMs: number | undefined;
  #underWay = 0;
  #mostUnderWay = 0;
  #lateWindows = 0;

  constructor(options: ConcurrencyLimitOptions) {
    this.#options = options;
    this.#min = Math.min(LIMIT_MIN, options.max);
    this.#atRest = Math.min(LIMIT_AT_REST, options.max);
    this.#limit = this.#atRest;
  }

  get limit(): number {
    return Math.floor(this.#limit);
  }

  /** Whether even the quickest of the last requests took long. */
  get isLate(): boolean {
    return this.#lateWindows > 0;
  }

  get isFull(): boolean {
    return this.#underWay >= this.limit;
  }

  get isIdle(): boolean {
    return this.#underWay === 0;
  }

  started(): void {
    this.#underWay += 1;
    if (this.#underWay > this.#mostUnderWay) this.#mostUnderWay = this.#underWay;
  }

  /** The request has finished, or needs nothing from this node for now. */
  ended(): void {
    this.#underWay -= 1;
  }

  /** Not for requests that failed: they say nothing about the node. */
  took(durationMs: number): void {
    this.#durationsMs[this.#samples % SAMPLES_MAX] = durationMs;
    this.#samples += 1;
  }

  /** Ends the window if it has enough samples. Otherwise it goes on. Call this a few times a second. */
  adjust(): void {
    const most = this.#mostUnderWay;
    const isCrowded = most >= this.limit;
    this.#mostUnderWay = this.#underWay;
    if (this.#samples < SAMPLES_MIN) {
      if (!isCrowded) this.#rest(most);
      return;
    }
    const delayMs = quantile(this.#durationsMs, QUANTILE);
    this.#learnFloor(delayMs, { isQuiet: !isCrowded || most <= this.#min });
    const targetMs = this.#targetMs();
    this.#durationsMs.length = 0;
    this.#samples = 0;
    this.#lateWindows = delayMs > targetMs ? this.#lateWindows + 1 : 0;
    if (!isCrowded) this.#approachRest(most);
    else if (!this.isLate) this.#grow(delayMs * 2 < targetMs ? GROWTH_FAST : GROWTH);
    else if (this.#lateWindows > 1) this.#shrink(delayMs, targetMs);
  }

  /** With a low limit, few writes share a commit. So a pause alone does not lead there. */
  #shrink(delayMs: number, targetMs: number): void {
    const mayBePause = this.#lateWindows < LASTING_WINDOWS && delayMs <= DELAY_MS_MAX;
    const least = mayBePause ? Math.min(this.#limit, this.#atRest) : this.#min;
    this.#limit = Math.max(least, this.#limit * Math.max(SHRINK_MIN, targetMs / delayMs));
  }

  /** There are too few requests to learn from. */
  #rest(most: number): void {
    this.#lateWindows = 0;
    this.#approachRest(most);
  }

  /** What was learned is forgotten step by step, unless it is still needed. */
  #approachRest(most: number): void {
    if (this.#limit < this.#atRest) this.#limit = Math.min(this.#atRest, this.#limit * GROWTH_FAST);
    else if (most * 2 < this.#limit) this.#limit = Math.max(this.#atRest, this.#limit / GROWTH_FAST);
  }

  #grow(factor: number): void {
    this.#limit = Math.min(this.#options.max, this.#limit * factor);
  }

  #targetMs(): number {
    return Math.min(DELAY_MS_MAX, Math.max(this.#options.delayMsTarget, FLOOR_FACTOR * (this.#floorMs ?? 0)));
  }

  /**
   * If many requests are in progress, they may cause a long delay themselves. Then only a short delay says
   * something about the floor.
   */
  #learnFloor(delayMs: number, { isQuiet }: { isQuiet: boolean }): void {
    if (this.#floorMs === undefined) this.#floorMs = isQuiet ? delayMs : undefined;
    else if (delayMs < this.#floorMs) this.#floorMs = delayMs;
    else if (isQuiet) this.#floorMs += (delayMs - this.#floorMs) * FLOOR_RISE;
  }
}

function quantile(values: readonly number[], q: number): number {
  const sorted = [...values].sort((a, b) => a - b);
  return sorted[Math.floor(q * (sorted.length - 1))]!;
}

/**
 * The requests of one kind that have arrived whole, and wait until the node works on fewer.
 * Intuition: a burst is a line that grows shorter, and all of it can be served in time. An overload is a line
 * that only grows. So a new request is refused if those before it would take too much of its own time. What
 * waits costs nothing. So whatever clients ask for, the node works at its full speed, and for nobody who has
 * given up. First come, first served.
 */
export interface Waiter {
  /** The time in which the client wants its answer. */
  readonly timeoutMs: number;
  /** It shows whether the client has given up. Undefined: the request is served in any case. */
  readonly socket: Pick<Socket, "destroyed" | "readableEnded"> | undefined;
  readonly begin: () => void;
  /** It has waited too long, or is gone. */
  readonly refuse: () => void;
}

interface Entry {
  readonly waiter: Waiter;
  readonly latestMs: number;
  /** By the pace. The operations of a batch enter in any case, so their expiry may be no surprise. */
  readonly isExpectedInTime: boolean;
}

/** Shares of its time that a request waits at most. The rest must do for the work itself. */
interface WaitShares {
  /** It is refused at once if it would wait longer, as far as is known. */
  readonly expected: number;
  /** It is refused when it has waited for so long. */
  readonly real: number;
}

const BURST: WaitShares = { expected: 0.5, real: 0.7 };
/**
 * For a line that stands for longer than `BURST_MS`. Its requests hold fewer connections, and who is refused
 * has time to ask another node.
 */
const STANDING: WaitShares = { expected: 0.2, real: 0.25 };
/**
 * For a standing line in which requests have expired: its pace has misled. Now they get their turn even if
 * the node becomes half as fast. So nearly all refusals come at once, and not after a wait.
 */
const UNSTEADY: WaitShares = { ...STANDING, expected: 0.1 };
/** From the last expiry on. It must end, or one pause would cost a busy pool of clients refusals for ever. */
const UNSTEADY_MS = 10_000;
/** Even a short line is too long for a request with less time. So its refusal shows no overload. */
const HASTY_MS = 400;
const BURST_MS = 1_000;
/** A long overload is remembered for three seconds. A node may keep up for a second in the middle of one. */
const STANDING_MS_MAX = 6_000;

export class WaitingLine {
  readonly concurrency: ConcurrencyLimit;
  readonly #line: Entry[] = [];
  /** Those that have begun since `adjust`. */
  #begun = 0;
  /** For how long no request was in progress, from `adjust` until `#countedMs`. */
  #idleMs = 0;
  #countedMs = 0;
  /** Whether a request was turned away or has expired since `adjust`. The line may be empty by now. */
  #wasTooLong = false;
  #lastExpiryMs = -Infinity;
  /** Infinity: never yet. The time before that was no line. */
  #adjustedMs = Infinity;
  /**
   * How long each request in line makes the next one wait. Undefined after some quiet time. An overload often
   * has moments without a line. If they ended what is known, a second's requests would come in at once.
   */
  #msEach: number | undefined;
  /**
   * For how long there was a line lately, less twice the time without one. 0: it is quiet. So the next burst
   * meets nothing that the last one left.
   */
  #standingMs = 0;
  /** When the line was empty last. */
  #emptyMs = 0;
  #shares = BURST;

  constructor(options: ConcurrencyLimitOptions) {
    this.concurrency = new ConcurrencyLimit(options);
  }

  /** True if no request has stood in line lately. `adjust` decides that. */
  get isQuiet(): boolean {
    return this.#standingMs === 0;
  }

  /** Whether a request that comes now would wait too long, as far as is known. That counts as a refusal. */
  turnsAway(timeoutMs: number): boolean {
    const isTooLong = this.#expectedWaitMs > timeoutMs * this.#shares.expected;
    if (isTooLong && timeoutMs >= HASTY_MS) this.#wasTooLong = true;
    return isTooLong;
  }

  /** Begins at once if it can. */
  enter(waiter: Waiter, nowMs: number): void {
    this.#countIdleTime(nowMs);
    if (this.#line.length === 0) this.#emptyMs = nowMs;
    if (this.#line.length === 0 && !this.concurrency.isFull) return this.#begin(waiter);
    const waitMsMax = waiter.timeoutMs * this.#shares.real;
    const isExpectedInTime = this.#expectedWaitMs <= waitMsMax;
    this.#line.push({ waiter, latestMs: nowMs + waitMsMax, isExpectedInTime });
  }

  /** A request has finished, or needs nothing from this node for now. */
  ended(nowMs: number): void {
    this.#countIdleTime(nowMs);
    this.concurrency.ended();
    while (this.#line.length > 0 && !this.concurrency.isFull) {
      const entry = this.#line.shift()!;
      const { waiter, latestMs } = entry;
      if (latestMs < nowMs) this.#refuseLate(entry, nowMs);
      else if (this.#hasGivenUp(waiter)) waiter.refuse();
      else this.#begin(waiter);
    }
  }

  /** Refuses those that have waited too long, also while nobody else leaves. Call this often. */
  expire(nowMs: number): void {
    if (this.#line.every(({ latestMs }) => latestMs >= nowMs)) return;
    const late = this.#line.filter(({ latestMs }) => latestMs < nowMs);
    const others = this.#line.filter(({ latestMs }) => latestMs >= nowMs);
    this.#line.splice(0, Infinity, ...others);
    for (const entry of late) this.#refuseLate(entry, nowMs);
  }

  /** Learns from the requests that have begun and finished lately. Call this a few times a second. */
  adjust(nowMs: number): void {
    this.concurrency.adjust();
    this.#countIdleTime(nowMs);
    const windowMs = Math.max(0, nowMs - this.#adjustedMs);
    const isLine = this.#line.length > 0 || this.#wasTooLong;
    const standingMs = this.#standingMs + (isLine ? windowMs : -2 * windowMs);
    this.#standingMs = Math.max(0, Math.min(STANDING_MS_MAX, standingMs));
    if (this.#standingMs <= BURST_MS) this.#shares = BURST;
    else this.#shares = nowMs - this.#lastExpiryMs < UNSTEADY_MS ? UNSTEADY : STANDING;
    if (this.isQuiet) this.#msEach = undefined;
    else if (this.#begun > 0) this.#learnPace(Math.max(0, windowMs - this.#idleMs) / this.#begun);
    this.#begun = 0;
    this.#idleMs = 0;
    this.#wasTooLong = false;
    this.#adjustedMs = nowMs;
  }

  /** For a request that comes now. 0 while the pace is unknown. */
  get #expectedWaitMs(): number {
    return this.#line.length * (this.#msEach ?? 0);
  }

  /** Idle time is no part of the pace. Otherwise a node would seem the slower, the more it refuses. */
  #countIdleTime(nowMs: number): void {
    if (this.concurrency.isIdle) this.#idleMs += nowMs - this.#countedMs;
    this.#countedMs = nowMs;
  }

  /**
   * Only a line that stood for the whole window shows how slow the node is. But any window can show that it
   * is faster than was thought. Otherwise too slow a pace would stay: it keeps the line so short that each
   * commit empties it.
   */
  #learnPace(msEach: number): void {
    const hasStood = this.#line.length > 0 && this.#emptyMs < this.#adjustedMs;
    const isFaster = this.#msEach !== undefined && msEach < this.#msEach;
    if (!hasStood && !isFaster) return;
    // Half of it is what was known: a disk or a machine may stand still for a moment.
    this.#msEach = this.#msEach === undefined ? msEach : (this.#msEach + msEach) / 2;
  }

  /**
   * If a client closes its connection, the node sees only the end of its bytes. A few clients still read
   * after that. So they count as gone only while others expire in a standing line.
   */
  #hasGivenUp({ socket }: Waiter): boolean {
    return socket !== undefined && (socket.destroyed || (this.#shares === UNSTEADY && socket.readableEnded));
  }

  #refuseLate({ waiter, isExpectedInTime }: Entry, nowMs: number): void {
    if (waiter.timeoutMs >= HASTY_MS) {
      this.#wasTooLong = true;
      if (isExpectedInTime) this.#lastExpiryMs = nowMs;
    }
    waiter.refuse();
  }

  #begin(waiter: Waiter): void {
    this.concurrency.started();
    this.#begun += 1;
    waiter.begin();
  }
}

/**
 * Whether the network thread keeps up. If a timer runs late, the event loop is behind by that much. One late
 * turn is a pause (a collection, a start-up), and no reason to refuse requests. Several late turns in a row
 * are an overload. When each request has become expensive, the number of requests alone does not show it.
 */
const SAMPLE_EVERY_MS = 50;
const LATE_SAMPLES = 5;

export class EventLoopDelay {
  readonly #delayMsMax: number;
  #lateInARow = 0;
  #delayMs = 0;
  #expectedMs = 0;
  #timer: NodeJS.Timeout | undefined;

  constructor(delayMsMax: number) {
    this.#delayMsMax = delayMsMax;
  }

  start(): void {
    this.#expectedMs = performance.now() + SAMPLE_EVERY_MS;
    this.#timer = setInterval(() => {
      const nowMs = performance.now();
      this.record(nowMs - this.#expectedMs);
      this.#expectedMs = nowMs + SAMPLE_EVERY_MS;
    }, SAMPLE_EVERY_MS).unref();
  }

  stop(): void {
    clearInterval(this.#timer);
  }

  /** One sample: how late a timer ran. */
  record(delayMs: number): void {
    this.#delayMs = Math.max(0, delayMs);
    this.#lateInARow = delayMs > this.#delayMsMax ? this.#lateInARow + 1 : 0;
  }

  overloaded(): boolean {
    return this.#lateInARow >= LATE_SAMPLES;
  }

  /** The last sample, in milliseconds. */
  delayMs(): number {
    return this.#delayMs;
  }
}
