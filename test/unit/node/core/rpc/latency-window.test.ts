import { expect } from "chai";
import { LatencyWindow } from "../../../../../node/core/rpc/rpc.ts";

describe("latency window", () => {
  it("has no quantiles before the first observation", () => {
    expect(new LatencyWindow().quantile(0.95)).to.equal(undefined);
  });

  it("computes quantiles over the most recent observations only", () => {
    const window = new LatencyWindow(100);
    for (let i = 0; i < 100; i++) window.observe(1_000);
    for (let i = 1; i <= 100; i++) window.observe(i);
    expect(window.quantile(0.95)).to.equal(96);
    expect(window.quantile(1)).to.equal(100);
  });
});
