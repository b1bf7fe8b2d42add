import { expect } from "chai";
import { Counter, Gauge, Histogram as LibraryHistogram, Registry } from "prom-client";
import { ScrapeTimeMetrics, cachedMetrics, Histogram, requestCounter } from "../../../common/metrics.ts";
import { FakeClock } from "../fake-clock.ts";

describe("the metrics of requests", () => {
  it("render exactly as the library's own do, at every scrape", async () => {
    const [ours, theirs] = [new Registry(), new Registry()];
    const options = { name: "a_seconds", help: "A histogram.", buckets: [1, 2] };
    const histogram = new Histogram(ours, { ...options, label: { name: "op", values: ["get", "put"] } });
    const count = requestCounter(ours, "b_total", "A counter.", "op", "status");
    const theirHistogram = new LibraryHistogram({ ...options, labelNames: ["op"], registers: [theirs] });
    for (const op of ["get", "put"]) theirHistogram.zero({ op });
    const labelNames = ["op", "status"];
    const theirCounter = new Counter({
      name: "b_total",
      help: "A counter.",
      labelNames,
      registers: [theirs],
    });
    for (const [sample, status] of [
      [0, 200],
      [1, 503],
      [1.5, 200],
      [9, 200],
    ] as const) {
      histogram.observe(sample, "get");
      theirHistogram.observe({ op: "get" }, sample);
      count("get", status);
      theirCounter.inc({ op: "get", status });
      expect(await ours.metrics()).to.equal(await theirs.metrics());
    }
  });
});

describe("scrape-time metrics", () => {
  const clock = new FakeClock();
  it("report the current value of gauges and counters at each scrape", async () => {
    const registry = new Registry();
    const metrics = new ScrapeTimeMetrics(registry);
    let value = 1;
    metrics.gauge("a_bytes", "A gauge.", () => value);
    metrics.total("b_total", "A counter.", () => value * 10);
    expect(await registry.metrics())
      .to.contain("a_bytes 1\n")
      .and.to.contain("b_total 10\n");
    value = 2;
    const text = await registry.metrics();
    expect(text).to.contain("# TYPE a_bytes gauge").and.to.contain("a_bytes 2\n");
    expect(text).to.contain("# TYPE b_total counter").and.to.contain("b_total 20\n");
  });

  it("drop the series of label values that are no longer returned", async () => {
    const registry = new Registry();
    const metrics = new ScrapeTimeMetrics(registry);
    let peers: [string, number][] = [
      ["p", 1],
      ["q", 2],
    ];
    metrics.gauges("c_state", "Gauges.", { label: "peer", read: () => peers });
    metrics.totals("d_total", "Counters.", { label: "peer", read: () => peers });
    expect(await registry.metrics())
      .to.contain('c_state{peer="q"} 2')
      .and.to.contain('d_total{peer="q"} 2');
    peers = [["p", 3]];
    const text = await registry.metrics();
    expect(text).to.contain('c_state{peer="p"} 3').and.to.contain('d_total{peer="p"} 3');
    expect(text).to.not.contain('"q"');
  });

  it("are rendered at most once per second regardless of the number of requests", async () => {
    const registry = new Registry();
    let renderings = 0;
    new Gauge({ name: "z", help: "z", registers: [registry], collect: () => void (renderings += 1) });
    clock.freeze();
    const read = cachedMetrics(registry);
    const pages = await Promise.all(Array.from({ length: 50 }, read));
    expect([new Set(pages).size, renderings]).to.deep.equal([1, 1]);
    await clock.advance(1_000);
    await read();
    expect(renderings).to.equal(2);
  });
});
