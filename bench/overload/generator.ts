import { createHistogram, type RecordableHistogram } from "node:perf_hooks";
import { LoadSender, type SendResult } from "./load-sender.ts";

/**
 * Closed-loop and open-loop load generators that spread requests evenly over the nodes.
 *
 * - Closed loop: a fixed number of clients, each sending its next request after the previous response. This
 *   finds the capacity, because it never exceeds it.
 * - Open loop: requests are sent on a schedule. This shows what happens beyond the capacity.
 */

export interface LoadTarget {
  readonly baseUrls: readonly string[];
  /** The maximum number of connections per node. */
  readonly maxConnections: number;
  readonly deadlineMs: number;
  readonly nextRequest: () => string;
}

export interface OpenLoad {
  readonly steps: readonly Step[];
  readonly arrivals: ArrivalProcess;
  readonly random: () => number;
  /** Called at the first request of every step but the first. */
  readonly onStepStart?: (step: number) => void;
}

export interface OpenLoadResult {
  readonly steps: readonly StepResult[];
  readonly slices: GoodputSlices;
  readonly maxConnections: number;
}

const SWEEP_EVERY_MS = 10;
const TIMED_OUT: SendResult = { kind: "timed_out" };

/** Resolves once every request has completed or timed out. */
export async function runOpenLoop(target: LoadTarget, load: OpenLoad): Promise<OpenLoadResult> {
  const sender = new LoadSender(target.baseUrls, target);
  const run = new OpenRun(target, load, sender);
  await run.finished();
  sender.close();
  return run.result();
}

class OpenRun {
  readonly #target: LoadTarget;
  readonly #load: OpenLoad;
  readonly #sender: LoadSender;
  readonly #arrivals: Arrivals;
  readonly #counts: readonly StepCounts[];
  readonly #slices = new GoodputSlices();
  readonly #startMs = performance.now();
  #step = 0;
  #nextNode = 0;
  #inFlight = 0;
  #maxConnections = 0;
  #finish = (): void => {};

  constructor(target: LoadTarget, load: OpenLoad, sender: LoadSender) {
    this.#target = target;
    this.#load = load;
    this.#sender = sender;
    this.#arrivals = new Arrivals(load.steps, load.arrivals, load.random);
    this.#counts = load.steps.map(() => new StepCounts());
  }

  finished(): Promise<void> {
    return new Promise((resolve) => {
      this.#finish = resolve;
      this.#tick();
    });
  }

  result(): OpenLoadResult {
    const steps = this.#counts.map((counts, index) => counts.result(this.#load.steps[index]!));
    return { steps, slices: this.#slices, maxConnections: this.#maxConnections };
  }

  #tick(): void {
    const nowMs = performance.now();
    for (
      let scheduledMs = this.#arrivals.nextMs;
      scheduledMs !== undefined;
      scheduledMs = this.#arrivals.nextMs
    ) {
      if (this.#startMs + scheduledMs > nowMs) break;
      this.#send(scheduledMs, this.#arrivals.step);
      this.#arrivals.advance();
    }
    this.#sender.sweep(nowMs);
    this.#maxConnections = Math.max(this.#maxConnections, this.#sender.connections);
    if (this.#arrivals.nextMs === undefined && this.#inFlight === 0) this.#finish();
    else setTimeout(() => this.#tick(), this.#pauseMs());
  }

  #pauseMs(): number {
    const untilNextMs = this.#startMs + (this.#arrivals.nextMs ?? Infinity) - performance.now();
    return Math.max(1, Math.min(SWEEP_EVERY_MS, untilNextMs));
  }

  #send(scheduledMs: number, step: number): void {
    if (step !== this.#step) this.#load.onStepStart?.(step);
    this.#step = step;
    const counts = this.#counts[step]!;
    const sinceMs = this.#startMs + scheduledMs;
    const done = (sendResult: SendResult): void => {
      this.#inFlight -= 1;
      const latencyMs = performance.now() - sinceMs;
      // A response can miss its deadline and still arrive before the sweep times it out.
      const result = latencyMs > this.#target.deadlineMs ? TIMED_OUT : sendResult;
      counts.done(result, latencyMs);
      this.#slices.count(scheduledMs, isGood(result));
    };
    this.#inFlight += 1;
    counts.sent(performance.now() - sinceMs);
    this.#nextNode = (this.#nextNode + 1) % this.#target.baseUrls.length;
    const deadlineMs = sinceMs + this.#target.deadlineMs;
    this.#sender.send({ node: this.#nextNode, text: this.#target.nextRequest(), deadlineMs, done });
  }
}

/** Runs `clients` clients per node and resolves to the number of successful responses per second. */
export async function runClosedLoop(
  target: LoadTarget,
  { clients, seconds }: { clients: number; seconds: number },
): Promise<number> {
  const sender = new LoadSender(target.baseUrls, { maxConnections: clients });
  const startMs = performance.now();
  const endMs = startMs + seconds * 1_000;
  let good = 0;
  const client = (node: number): Promise<void> =>
    new Promise((resolve) => {
      const next = (): void => {
        if (performance.now() >= endMs) return resolve();
        const done = (result: SendResult): void => {
          if (isGood(result)) good += 1;
          next();
        };
        const deadlineMs = performance.now() + target.deadlineMs;
        sender.send({ node, text: target.nextRequest(), deadlineMs, done });
      };
      next();
    });
  const sweep = setInterval(() => sender.sweep(performance.now()), 10);
  await Promise.all(
    target.baseUrls.flatMap((_, node) => Array.from({ length: clients }, () => client(node))),
  );
  clearInterval(sweep);
  const durationMs = performance.now() - startMs;
  sender.close();
  return (good / durationMs) * 1_000;
}

/**
 * How requests are scheduled, independently of earlier responses. Poisson arrivals model many independent
 * users, while uniform arrivals show a single burst more clearly. The same seed gives the same arrivals.
 */
export type ArrivalProcess = "poisson" | "uniform";

export const ARRIVAL_PROCESSES: readonly ArrivalProcess[] = ["poisson", "uniform"];

/** A period with a constant mean rate. */
export interface Step {
  readonly ratePerSecond: number;
  readonly seconds: number;
}

export class Arrivals {
  readonly #steps: readonly Step[];
  readonly #process: ArrivalProcess;
  readonly #random: () => number;
  #step = 0;
  #stepStartMs = 0;
  #nextMs = 0;

  /** `random` is uniform in [0, 1). Every rate must be positive. */
  constructor(steps: readonly Step[], process: ArrivalProcess, random: () => number) {
    this.#steps = steps;
    this.#process = process;
    this.#random = random;
    this.#nextMs = this.#gapMs();
    this.#enterStep();
  }

  /**
   * The scheduled time of the next request, in milliseconds from the start, or undefined after the last one.
   */
  get nextMs(): number | undefined {
    return this.#step < this.#steps.length ? this.#nextMs : undefined;
  }

  /** The step that the next request belongs to. */
  get step(): number {
    return this.#step;
  }

  advance(): void {
    this.#nextMs += this.#gapMs();
    this.#enterStep();
  }

  #gapMs(): number {
    const step = this.#steps[this.#step];
    if (step === undefined) return 0;
    const meanMs = 1_000 / step.ratePerSecond;
    return this.#process === "uniform" ? meanMs : -Math.log(1 - this.#random()) * meanMs;
  }

  /**
   * Resamples a gap that crosses the end of a step from the start of the next one, which is valid because the
   * exponential distribution is memoryless.
   */
  #enterStep(): void {
    for (let step = this.#steps[this.#step]; step !== undefined; step = this.#steps[this.#step]) {
      const endMs = this.#stepStartMs + step.seconds * 1_000;
      if (this.#nextMs < endMs) return;
      this.#stepStartMs = endMs;
      this.#step += 1;
      this.#nextMs = endMs + this.#gapMs();
    }
  }
}

/** Marsaglia's xorshift32, which is good enough because runs only need to be repeatable. */
export function seededRandom(seed: number): () => number {
  let state = seed | 0 || 1;
  return () => {
    state ^= state << 13;
    state ^= state >>> 17;
    state ^= state << 5;
    return (state >>> 0) / 2 ** 32;
  };
}

/** With shorter slices, a 250 ms hiccup would count as the overload having lasted until then. */
export const SLICE_MS = 1_000;

/** A slice is unhealthy if a smaller share of its requests succeeded. */
const MIN_GOOD_SHARE = 0.99;

interface Slice {
  scheduled: number;
  good: number;
}

export class GoodputSlices {
  readonly #slices: Slice[] = [];

  /** `scheduledMs` is relative to the start of the run. */
  count(scheduledMs: number, good: boolean): void {
    const index = Math.floor(scheduledMs / SLICE_MS);
    while (this.#slices.length <= index) this.#slices.push({ scheduled: 0, good: 0 });
    const slice = this.#slices[index]!;
    slice.scheduled += 1;
    if (good) slice.good += 1;
  }

  /**
   * Measures how long an overload outlasts its cause: the milliseconds from `fromMs`, when the load fell
   * below the capacity, to the end of the last unhealthy slice. Requests are assigned to slices by their
   * scheduled time. Returns undefined if the last slice before `untilMs` is still unhealthy.
   */
  recoveryMs(fromMs: number, untilMs: number): number | undefined {
    const first = Math.floor(fromMs / SLICE_MS);
    const end = Math.min(this.#slices.length, Math.floor(untilMs / SLICE_MS));
    let bad = end - 1;
    while (bad >= first && isHealthy(this.#slices[bad]!)) bad -= 1;
    if (bad === end - 1) return undefined;
    return Math.max(0, (bad + 1) * SLICE_MS - fromMs);
  }
}

/** In a slice with few requests, a single failure does not indicate overload. */
function isHealthy({ scheduled, good }: Slice): boolean {
  return scheduled - good <= Math.max(1, scheduled * (1 - MIN_GOOD_SHARE));
}

/**
 * The results of one step. Each request counts toward the step in which it was scheduled.
 *
 * Latency is measured from the scheduled time rather than the send time, which avoids coordinated omission
 * when the generator or the server falls behind. The histograms are Node.js's HdrHistogram, with three
 * significant digits.
 */
export interface StepResult {
  readonly offeredPerSecond: number;
  readonly seconds: number;
  readonly scheduled: number;
  /** 2xx responses within the deadline. */
  readonly good: number;
  readonly goodPerSecond: number;
  /** 503 responses with Retry-After. */
  readonly shed: number;
  /** All other responses by status, including 503 without Retry-After. */
  readonly otherResponses: Readonly<Record<string, number>>;
  readonly timedOut: number;
  readonly connectionFailed: number;
  /** In milliseconds. Null if there were no such responses. */
  readonly goodMs: Quantiles | null;
  readonly shedMs: Quantiles | null;
  /** How far the generator itself lagged behind the schedule. All latencies above include this delay. */
  readonly sendLagMs: Quantiles | null;
  readonly sentLate: number;
}

export interface Quantiles {
  readonly p50: number;
  readonly p99: number;
  readonly p999: number;
  readonly max: number;
}

/** A request counts as late if it is sent this long after its scheduled time. */
const SENT_LATE_MS = 10;

class StepCounts {
  #scheduled = 0;
  #good = 0;
  #shed = 0;
  #timedOut = 0;
  #connectionFailed = 0;
  #sentLate = 0;
  readonly #otherResponses: Record<string, number> = {};
  readonly #goodUs = histogram();
  readonly #shedUs = histogram();
  readonly #lagUs = histogram();

  sent(lagMs: number): void {
    this.#scheduled += 1;
    if (lagMs > SENT_LATE_MS) this.#sentLate += 1;
    record(this.#lagUs, lagMs);
  }

  done(result: SendResult, latencyMs: number): void {
    if (result.kind === "timed_out") this.#timedOut += 1;
    else if (result.kind === "connection_failed") this.#connectionFailed += 1;
    else if (isGood(result)) {
      this.#good += 1;
      record(this.#goodUs, latencyMs);
    } else if (result.response.status === 503 && result.response.retryAfter) {
      this.#shed += 1;
      record(this.#shedUs, latencyMs);
    } else {
      const status = String(result.response.status);
      this.#otherResponses[status] = (this.#otherResponses[status] ?? 0) + 1;
    }
  }

  result({ ratePerSecond, seconds }: { ratePerSecond: number; seconds: number }): StepResult {
    return {
      offeredPerSecond: ratePerSecond,
      seconds,
      scheduled: this.#scheduled,
      good: this.#good,
      goodPerSecond: this.#good / seconds,
      shed: this.#shed,
      otherResponses: this.#otherResponses,
      timedOut: this.#timedOut,
      connectionFailed: this.#connectionFailed,
      goodMs: quantiles(this.#goodUs),
      shedMs: quantiles(this.#shedUs),
      sendLagMs: quantiles(this.#lagUs),
      sentLate: this.#sentLate,
    };
  }
}

function isGood(result: SendResult): boolean {
  return result.kind === "response" && result.response.status >= 200 && result.response.status < 300;
}

function histogram(): RecordableHistogram {
  return createHistogram({ lowest: 1, highest: 600_000_000, figures: 3 });
}

function record(histogramUs: RecordableHistogram, ms: number): void {
  histogramUs.record(Math.max(1, Math.round(ms * 1_000)));
}

function quantiles(histogramUs: RecordableHistogram): Quantiles | null {
  if (histogramUs.count === 0) return null;
  const ms = (percentile: number): number => histogramUs.percentile(percentile) / 1_000;
  return { p50: ms(50), p99: ms(99), p999: ms(99.9), max: histogramUs.max / 1_000 };
}
