import { expect } from "chai";
import { LatencyHistogram } from "../../../cli/load.ts";

describe("LatencyHistogram", () => {
  it("computes quantiles to within 2 %, regardless of insertion order", () => {
    const latencies = new LatencyHistogram();
    for (let i = 0; i < 1_000; i++) latencies.add(((i * 7) % 1_000) + 1);
    expect(latencies.count).to.equal(1_000);
    for (const [fraction, ms] of [
      [0, 1],
      [0.5, 500],
      [0.99, 990],
      [1, 1_000],
    ] as const)
      expect(latencies.quantile(fraction), `${fraction}`).to.be.within(ms, ms * 1.021);
  });

  it("has no quantile without samples", () => {
    expect(new LatencyHistogram().quantile(0.5)).to.equal(undefined);
  });
});
