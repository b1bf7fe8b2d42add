import { expect } from "chai";
import { Latencies } from "../../../cli/load.ts";

describe("the latencies of a bench", () => {
  it("quantiles are exact to 2 %, whatever the order", () => {
    const latencies = new Latencies();
    for (let i = 0; i < 1_000; i++) latencies.add(((i * 7) % 1_000) + 1);
    expect(latencies.count).to.equal(1_000);
    for (const [share, ms] of [
      [0, 1],
      [0.5, 500],
      [0.99, 990],
      [1, 1_000],
    ] as const)
      expect(latencies.quantile(share), `${share}`).to.be.within(ms, ms * 1.021);
  });

  it("there is none without a call", () => {
    expect(new Latencies().quantile(0.5)).to.equal(undefined);
  });
});
