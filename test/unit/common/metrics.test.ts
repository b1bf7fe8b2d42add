import { expect } from "chai";
import { Gauge, Registry } from "prom-client";
import { HotHistogram, MetricReadings, sharedMetrics, Tally } from "../../../common/metrics.ts";
import { FakeClock } from "../fake-clock.ts";

describe("metrics that are looked up", () => {
  const clock = new FakeClock();
  it("show at each scrape what is read then, as gauges and as counters", async () => {
    const registry = new Registry();
    const readings = new MetricReadings(registry);
    let value = 1;
    readings.gauge("a_bytes", "A gauge.", () => value);
    readings.total("b_total", "A counter.", () => value * 10);
    expect(await registry.metrics())
      .to.contain("a_bytes 1\n")
      .and.to.contain("b_total 10\n");
    value = 2;
    const text = await registry.metrics();
    expect(text).to.contain("# TYPE a_bytes gauge").and.to.contain("a_bytes 2\n");
    expect(text).to.contain("# TYPE b_total counter").and.to.contain("b_total 20\n");
  });

  it("forget label values that are read no more", async () => {
    const registry = new Registry();
    const readings = new MetricReadings(registry);
    let peers: [string, number][] = [
      ["p", 1],
      ["q", 2],
    ];
    readings.gauges("c_state", "Gauges.", { label: "peer", read: () => peers });
    readings.totals("d_total", "Counters.", { label: "peer", read: () => peers });
    expect(await registry.metrics())
      .to.contain('c_state{peer="q"} 2')
      .and.to.contain('d_total{peer="q"} 2');
    peers = [["p", 3]];
    const text = await registry.metrics();
    expect(text).to.contain('c_state{peer="p"} 3').and.to.contain('d_total{peer="p"} 3');
    expect(text).to.not.contain('"q"');
  });

  it("are rendered once a second however many ask", async () => {
    const registry = new Registry();
    let renderings = 0;
    new Gauge({ name: "z", help: "z", registers: [registry], collect: () => void (renderings += 1) });
    clock.freeze();
    const read = sharedMetrics(registry);
    const pages = await Promise.all(Array.from({ length: 50 }, read));
    expect([new Set(pages).size, renderings]).to.deep.equal([1, 1]);
    await clock.advance(1_000);
    await read();
    expect(renderings).to.equal(2);
  });
});

describe("tally", () => {
  it("counts each set of labels, stays right over several scrapes, and bounds the sets", async () => {
    const registry = new Registry();
    const tally = new Tally(registry, "y_total", "y", "a", "b");
    tally.increase(2, "1", "2");
    tally.add("1", "3");
    const lines = async (): Promise<string[]> =>
      (await registry.metrics()).split("\n").filter((line) => line.startsWith("y_total"));
    const expected = ['y_total{a="1",b="2"} 2', 'y_total{a="1",b="3"} 1'];
    expect(await lines()).to.deep.equal(expected);
    expect(await lines()).to.deep.equal(expected);
    for (let i = 0; i < 2_000; i++) tally.add(String(i), "x");
    const bounded = await lines();
    expect(bounded.length).to.equal(501);
    expect(bounded.at(-1)).to.match(/a="other".* 1502$/);
  });
});

describe("hot histogram", () => {
  it("has cumulative buckets, a sum and a count for each value of its label", async () => {
    const registry = new Registry();
    const label = { name: "op", values: ["a", "b"] };
    const histogram = new HotHistogram(registry, { name: "x_seconds", help: "x", bounds: [1, 2], label });
    for (const value of [0.5, 1, 1.5, 9]) histogram.observe(value);
    const text = await registry.metrics();
    expect(text).to.include("# TYPE x_seconds histogram");
    expect(text.split("\n").filter((line) => line.startsWith("x_seconds"))).to.deep.equal([
      'x_seconds_bucket{op="a",le="1"} 2',
      'x_seconds_bucket{op="a",le="2"} 3',
      'x_seconds_bucket{op="a",le="+Inf"} 4',
      'x_seconds_sum{op="a"} 12',
      'x_seconds_count{op="a"} 4',
      'x_seconds_bucket{op="b",le="1"} 0',
      'x_seconds_bucket{op="b",le="2"} 0',
      'x_seconds_bucket{op="b",le="+Inf"} 0',
      'x_seconds_sum{op="b"} 0',
      'x_seconds_count{op="b"} 0',
    ]);
  });
});
