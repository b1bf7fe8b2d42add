import { expect } from "chai";
import { Gauge, Registry } from "prom-client";
import { counterFactory, Histogram } from "../../../../common/metrics.ts";
import { History } from "../../../../node/telemetry/history.ts";

const TIMERS = { after: () => () => undefined, soon: () => undefined };

describe("History", () => {
  let monotonicMs = 0;
  const clock = { monotonicMs: () => monotonicMs, wallMs: () => 1_000_000 + monotonicMs };

  it("records the rates of each step, and latency quantiles as Prometheus computes them", async () => {
    const registry = new Registry();
    const responses = counterFactory(registry)("dynamokv_http_requests_total", "h", "method", "status");
    const durations = new Histogram(registry, {
      name: "dynamokv_http_request_duration_seconds",
      help: "h",
      buckets: [0.01, 0.02],
      label: { name: "method", values: ["GET", "PUT"] },
    });
    new Gauge({ name: "dynamokv_storage_free_bytes", help: "h", registers: [registry] }).set(7);
    const history = new History({ registry, timers: TIMERS, clock });
    responses.inc({ method: "GET", status: 200 });
    await history.step();
    expect(history.read().timestampsMs).to.deep.equal([]);
    for (let i = 0; i < 100; i++) {
      responses.inc({ method: "GET", status: i === 0 ? 503 : 200 });
      durations.observe(i < 50 ? 0.005 : 0.015, i % 2 === 0 ? "GET" : "PUT");
    }
    monotonicMs += 10_000;
    await history.step();
    monotonicMs += 10_000;
    await history.step();
    expect(history.read()).to.deep.include({
      timestampsMs: [1_010_000, 1_020_000],
      requests: [10, 0],
      errors: [0.1, 0],
      p50Ms: [10, 10],
      p99Ms: [19.8, 19.8],
      siblingsP99: [null, null],
      freeBytes: [7, 7],
      clockOffsetSeconds: [0, 0],
      certificateDaysRemaining: [null, null],
    });
    for (let i = 0; i < 5; i++) await history.step();
    expect(history.read().p99Ms.slice(-2), "after a minute").to.deep.equal([19.8, null]);
  });

  it("continues after a failed step", async () => {
    const registry = new Registry();
    const collect = (): never => {
      throw new Error("the disk is gone");
    };
    new Gauge({ name: "dynamokv_storage_free_bytes", help: "h", registers: [registry], collect });
    let scheduled = 0;
    const timers = { ...TIMERS, after: () => (scheduled++, () => undefined) };
    new History({ registry, timers, clock }).start();
    await new Promise(setImmediate);
    expect(scheduled).to.equal(1);
  });

  it("discards samples older than an hour", async () => {
    const history = new History({ registry: new Registry(), timers: TIMERS, clock });
    for (let i = 0; i < 370; i++) await history.step();
    expect(history.read().timestampsMs).to.have.length(360);
  });
});
