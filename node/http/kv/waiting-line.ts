import type { Socket } from "node:net";
import { ConcurrencyLimit, type ConcurrencyLimitOptions } from "./concurrency-limit.ts";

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
