/**
 * How many requests of one kind a node works on at once. It learns the number from how long they take.
 * Intuition: by Little's law, the number of requests in progress is throughput times delay. The throughput of
 * a busy node stays the same, so one more request only makes all of them slower. Further requests wait in
 * line instead (waiting-line.ts), where they cost nothing.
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
