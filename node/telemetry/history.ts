import type { Registry } from "prom-client";
import type { AdminHistory, Sample } from "../../common/api/replicas.ts";
import type { Clock, Timers } from "../core/ports/runtime.ts";

/**
 * Keeps the last hour of a few metrics, for installations without Prometheus. It samples existing metrics, so
 * it adds no cost to requests, and uses about 40 KB.
 */
const STEP_MS = 10_000;
const MAX_STEPS = 360;
const STEPS_PER_MINUTE = 6;
const DAY_MS = 86_400_000;

export interface HistoryDeps {
  readonly registry: Registry;
  readonly timers: Timers;
  readonly clock: Clock;
}

type Step = { readonly [Series in keyof AdminHistory]: AdminHistory[Series][number] };

export class History {
  readonly #deps: HistoryDeps;
  readonly #steps: Step[] = [];
  /** The readings of the last minute, oldest first. */
  readonly #readings: Reading[] = [];

  constructor(deps: HistoryDeps) {
    this.#deps = deps;
  }

  /** Samples until the timers are stopped. */
  start(): this {
    const schedule = (): void => void this.#deps.timers.after(STEP_MS, next);
    // A failed step leaves a gap. GET /metrics fails for the same reason, and logs it.
    const next = (): void => void this.step().then(schedule, schedule);
    next();
    return this;
  }

  async step(): Promise<void> {
    const now = await this.#read();
    if (this.#readings.length > 0)
      this.#steps.push(computeStep(this.#readings, now, this.#deps.clock.wallMs()));
    if (this.#steps.length > MAX_STEPS) this.#steps.shift();
    if (this.#readings.push(now) > STEPS_PER_MINUTE) this.#readings.shift();
  }

  read(): AdminHistory {
    const list = <Series extends keyof Step>(series: Series): Step[Series][] =>
      this.#steps.map((step) => step[series]);
    return {
      timestampsMs: list("timestampsMs"),
      requests: list("requests"),
      errors: list("errors"),
      shed: list("shed"),
      p50Ms: list("p50Ms"),
      p99Ms: list("p99Ms"),
      commitP99Ms: list("commitP99Ms"),
      siblingsP99: list("siblingsP99"),
      pendingHints: list("pendingHints"),
      clockOffsetSeconds: list("clockOffsetSeconds"),
      certificateDaysRemaining: list("certificateDaysRemaining"),
      freeBytes: list("freeBytes"),
    };
  }

  async #read(): Promise<Reading> {
    const [responses, shed, requests, commits, siblings, hints, free, offset, certificate] =
      await Promise.all(
        [
          "dynamokv_http_requests_total",
          "dynamokv_http_requests_shed_total",
          "dynamokv_http_request_duration_seconds",
          "dynamokv_storage_commit_duration_seconds",
          "dynamokv_coordinator_get_siblings",
          "dynamokv_handoff_hints_pending",
          "dynamokv_storage_free_bytes",
          "dynamokv_clock_offset_seconds",
          "dynamokv_certificate_expiry_timestamp_seconds",
        ].map((name) => this.#metricValues(name)),
      );
    return {
      atMs: this.#deps.clock.monotonicMs(),
      responses: sum(responses!),
      errors: sum(responses!.filter(({ labels }) => String(labels["status"]).startsWith("5"))),
      shed: sum(shed!),
      requests: sumBuckets(requests!),
      commits: sumBuckets(commits!),
      siblings: sumBuckets(siblings!),
      pendingHints: sum(hints!),
      freeBytes: sum(free!),
      clockOffsetSeconds: sum(offset!),
      certificateExpiryMs: 1_000 * sum(certificate!),
    };
  }

  async #metricValues(name: string): Promise<readonly Value[]> {
    const metric = await this.#deps.registry.getSingleMetric(name)?.get();
    return metric?.values ?? [];
  }
}

interface Value {
  readonly labels: Readonly<Partial<Record<string, string | number>>>;
  readonly value: number;
}

/** Cumulative values since the process started, except the last four, which are gauges. */
interface Reading {
  readonly atMs: number;
  readonly responses: number;
  readonly errors: number;
  readonly shed: number;
  readonly requests: Buckets;
  readonly commits: Buckets;
  readonly siblings: Buckets;
  readonly pendingHints: number;
  readonly freeBytes: number;
  readonly clockOffsetSeconds: number;
  /** 0 if there is no certificate. */
  readonly certificateExpiryMs: number;
}

function computeStep(previous: readonly Reading[], to: Reading, wallMs: number): Step {
  const from = previous.at(-1)!;
  const perSecond = (total: "responses" | "errors" | "shed"): number =>
    roundToThreeDigits((to[total] - from[total]) / ((to.atMs - from.atMs) / 1_000))!;
  // Use the last minute, because ten seconds often contain too few requests for a p99.
  const requests = bucketIncrease(previous[0]!.requests, to.requests);
  return {
    timestampsMs: Math.round(wallMs),
    requests: perSecond("responses"),
    errors: perSecond("errors"),
    shed: perSecond("shed"),
    p50Ms: toMs(quantile(0.5, requests)),
    p99Ms: toMs(quantile(0.99, requests)),
    commitP99Ms: toMs(quantile(0.99, bucketIncrease(from.commits, to.commits))),
    siblingsP99: roundUp(quantile(0.99, bucketIncrease(from.siblings, to.siblings))),
    pendingHints: to.pendingHints,
    freeBytes: to.freeBytes,
    clockOffsetSeconds: roundToThreeDigits(to.clockOffsetSeconds),
    certificateDaysRemaining:
      to.certificateExpiryMs === 0 ? null : roundToThreeDigits((to.certificateExpiryMs - wallMs) / DAY_MS),
  };
}

function sum(values: readonly Value[]): number {
  return values.reduce((total, { value }) => total + value, 0);
}

/** Sums a histogram's buckets across all labels except `le`. */
function sumBuckets(values: readonly Value[]): Buckets {
  const buckets = new Map<number, number>();
  for (const { labels, value } of values) {
    const { le } = labels;
    if (le === undefined) continue;
    const bound = le === "+Inf" ? Infinity : Number(le);
    buckets.set(bound, (buckets.get(bound) ?? 0) + value);
  }
  return buckets;
}

function toMs(seconds: number | undefined): Sample {
  return roundToThreeDigits(seconds === undefined ? undefined : seconds * 1_000);
}

/** Rounds up, because sibling counts are integers. */
function roundUp(value: number | undefined): Sample {
  return value === undefined ? null : Math.ceil(value);
}

/** Three significant digits are enough for a chart and keep the response small. */
function roundToThreeDigits(value: number | undefined): Sample {
  return value === undefined ? null : Number(value.toPrecision(3));
}

/** Cumulative histogram counts, keyed by ascending upper bound. */
export type Buckets = ReadonlyMap<number, number>;

/** The samples added between two readings. */
function bucketIncrease(from: Buckets, to: Buckets): Buckets {
  return new Map([...to].map(([bound, count]) => [bound, count - (from.get(bound) ?? 0)]));
}

/**
 * Estimates the `q`-quantile by interpolating linearly within a bucket, as Prometheus does. A quantile above
 * the last finite bound is reported as that bound. Undefined if there are no samples.
 */
function quantile(q: number, buckets: Buckets): number | undefined {
  const count = buckets.get(Infinity) ?? 0;
  if (count === 0) return undefined;
  const rank = q * count;
  let [lower, below] = [0, 0];
  for (const [bound, upTo] of buckets) {
    if (bound === Infinity) break;
    if (upTo >= rank) return lower + ((bound - lower) * (rank - below)) / (upTo - below);
    [lower, below] = [bound, upTo];
  }
  return lower;
}
