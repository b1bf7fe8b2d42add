/**
 * Metrics whose values are read only at a scrape. Nothing is counted for them in between. Nodes and the
 * operator use them for what they know already.
 */
import { collectDefaultMetrics, Counter, Gauge, type Metric, Registry } from "prom-client";

export class MetricReadings {
  readonly #registry: Registry;

  constructor(registry: Registry) {
    this.#registry = registry;
  }

  gauge(name: string, help: string, read: () => number): void {
    new Gauge({
      name,
      help,
      registers: [this.#registry],
      collect() {
        this.set(read());
      },
    });
  }

  /** One gauge for each label value that is read. If a value is no longer read, its gauge is gone. */
  gauges(name: string, help: string, { label, read }: LabelledReadings): void {
    new Gauge({
      name,
      help,
      labelNames: [label],
      registers: [this.#registry],
      collect() {
        this.reset();
        for (const [value, reading] of read()) this.set({ [label]: value }, reading);
      },
    });
  }

  /** Within one process, `read` must never return less than before. */
  total(name: string, help: string, read: () => number): void {
    new Counter({
      name,
      help,
      registers: [this.#registry],
      collect() {
        this.reset();
        this.inc(read());
      },
    });
  }

  /** The same for each label value that is read. */
  totals(name: string, help: string, { label, read }: LabelledReadings): void {
    new Counter({
      name,
      help,
      labelNames: [label],
      registers: [this.#registry],
      collect() {
        this.reset();
        for (const [value, reading] of read()) this.inc({ [label]: value }, reading);
      },
    });
  }
}

interface LabelledReadings {
  readonly label: string;
  readonly read: () => Iterable<readonly [value: string, reading: number]>;
}

/**
 * A registry for this process alone. It has prom-client's metrics of the process and of Node.js (memory, CPU,
 * collections), and one for the log.
 */
export function createRegistry(logLinesDropped: () => number): Registry {
  const registry = new Registry();
  collectDefaultMetrics({ register: registry });
  const help = "log lines that nothing took";
  new MetricReadings(registry).total("dynamokv_log_lines_dropped_total", help, logLinesDropped);
  return registry;
}

export interface MetricsPage {
  readonly contentType: string;
  readonly text: string;
}

/** What GET /metrics sends. */
export async function exposeMetrics(registry: Registry): Promise<MetricsPage> {
  return { contentType: registry.contentType, text: await registry.metrics() };
}

const PAGE_MS = 1_000;

/**
 * The same, rendered at most once a second, however often it is asked for. Rendering keeps the event loop
 * busy for some milliseconds, and requests wait for it.
 */
export function sharedMetrics(registry: Registry): () => Promise<MetricsPage> {
  let page: Promise<MetricsPage> | undefined;
  let renderedMs = 0;
  return () => {
    const nowMs = performance.now();
    if (page === undefined || nowMs - renderedMs >= PAGE_MS) {
      page = exposeMetrics(registry);
      renderedMs = nowMs;
    }
    return page;
  };
}

/**
 * A counter with up to two labels whose values are found at run time (statuses, codes, peers). Counting is
 * two map accesses and makes no text. prom-client gets the totals at a scrape. After `SERIES_MAX` label sets,
 * all others count as "other". So nothing that a client sends can grow the metrics without end.
 */
const SERIES_MAX = 500;
const OTHER = "other";

export class Tally {
  /** By the first label's value, then by the second's. If there is no such label, the value is "". */
  readonly #counts = new Map<string, Map<string, number>>();
  #series = 0;

  constructor(registry: Registry, name: string, help: string, ...labels: readonly string[]) {
    const all = (): Iterable<readonly [readonly string[], number]> => this.#all();
    // The constructor registers the counter, and the registry keeps it.
    new Counter({
      name,
      help,
      labelNames: labels,
      registers: [registry],
      collect() {
        this.reset();
        for (const [values, count] of all()) {
          this.inc(Object.fromEntries(labels.map((label, i) => [label, values[i]!])), count);
        }
      },
    });
  }

  /** Label values in the order of the labels. */
  add(first = "", second = ""): void {
    this.increase(1, first, second);
  }

  increase(by: number, first = "", second = ""): void {
    const counts = this.#counts.get(first);
    const count = counts?.get(second);
    if (counts !== undefined && count !== undefined) counts.set(second, count + by);
    else if (this.#series < SERIES_MAX || (first === OTHER && second === OTHER))
      this.#start(by, first, second);
    else this.increase(by, OTHER, OTHER);
  }

  #start(count: number, first: string, second: string): void {
    this.#series += 1;
    const counts = this.#counts.get(first) ?? new Map<string, number>();
    this.#counts.set(first, counts.set(second, count));
  }

  *#all(): Generator<readonly [readonly string[], number]> {
    for (const [first, counts] of this.#counts) {
      for (const [second, count] of counts) yield [[first, second], count];
    }
  }
}

/** For files that count many things. */
export function talliesIn(registry: Registry) {
  return (name: string, help: string, ...labels: readonly string[]): Tally =>
    new Tally(registry, name, help, ...labels);
}

/**
 * A histogram for the hot path. For each sample, prom-client's own histogram looks up its labels by text,
 * which takes about half a microsecond. Here a sample is a short scan and three additions on typed arrays, a
 * twentieth of that. The text is made only at a scrape. This histogram registers itself beside prom-client's
 * metrics, and reads like one of them.
 */
export interface HistogramOptions {
  readonly name: string;
  readonly help: string;
  /** Upper bounds, ascending, in the unit of the samples. +Inf is added. By default they fit durations. */
  readonly bounds?: readonly number[];
  /** One label with a fixed list of values. The samples name a value by its index. */
  readonly label?: { readonly name: string; readonly values: readonly string[] };
}

/** Seconds, from a page cache to a timeout. */
const DURATION_BOUNDS: readonly number[] = [
  0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1, 2, 5,
];

interface Sample {
  readonly metricName: string;
  readonly labels: Record<string, string | number>;
  readonly value: number;
}

export class HotHistogram {
  readonly name: string;
  readonly help: string;
  readonly type = "histogram";
  readonly labelNames: readonly string[];
  readonly #label: HistogramOptions["label"];
  readonly #bounds: readonly number[];
  readonly #width: number;
  readonly #buckets: Float64Array;
  readonly #sums: Float64Array;

  constructor(registry: Registry, { name, help, bounds = DURATION_BOUNDS, label }: HistogramOptions) {
    this.name = name;
    this.help = help;
    this.labelNames = label === undefined ? [] : [label.name];
    this.#label = label;
    this.#bounds = bounds;
    this.#width = this.#bounds.length + 1;
    const series = label?.values.length ?? 1;
    this.#buckets = new Float64Array(series * this.#width);
    this.#sums = new Float64Array(series);
    // The registry uses only a metric's name and `get`, but its type allows only prom-client's own classes.
    registry.registerMetric(this as unknown as Metric);
  }

  /** `series` is the index of the label's value. */
  observe(value: number, series = 0): void {
    const bounds = this.#bounds;
    let bucket = 0;
    while (bucket < bounds.length && value > bounds[bucket]!) bucket++;
    this.#buckets[series * this.#width + bucket]! += 1;
    this.#sums[series]! += value;
  }

  get(): Promise<{ name: string; help: string; type: string; values: Sample[]; aggregator: string }> {
    const { name, help, type } = this;
    const label = this.#label;
    const values: Sample[] = [];
    for (let series = 0; series < this.#sums.length; series++) {
      this.#collect(values, series, label === undefined ? {} : { [label.name]: label.values[series]! });
    }
    return Promise.resolve({ name, help, type, values, aggregator: "sum" });
  }

  /** The exposition format wants cumulative buckets. */
  #collect(into: Sample[], series: number, labels: Record<string, string>): void {
    const { name } = this;
    let count = 0;
    for (let bucket = 0; bucket < this.#width; bucket++) {
      count += this.#buckets[series * this.#width + bucket]!;
      into.push({
        metricName: `${name}_bucket`,
        labels: { ...labels, le: this.#bounds[bucket] ?? "+Inf" },
        value: count,
      });
    }
    into.push({ metricName: `${name}_sum`, labels, value: this.#sums[series]! });
    into.push({ metricName: `${name}_count`, labels, value: count });
  }
}
