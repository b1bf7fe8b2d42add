import { expect } from "chai";
import { formatRatio } from "../../../bench/paired.ts";

describe("the ratio of two versions", () => {
  const baseline = Array.from({ length: 40 }, (_, round) => 100 + 10 * round);

  it("is not affected by the machine's speed, or by a few rounds that stand out", () => {
    const costs = baseline.map((cost, round) => cost * (round < 4 ? 5 : 0.97));
    expect(formatRatio(costs, baseline)).to.equal("0.970 ±0.000");
  });

  it("has a wider interval if the rounds disagree", () => {
    const costs = baseline.map((cost, round) => (round % 2 === 0 ? cost * 1.1 : cost / 1.1));
    expect(formatRatio(costs, baseline)).to.equal("1.000 ±0.031");
  });
});
