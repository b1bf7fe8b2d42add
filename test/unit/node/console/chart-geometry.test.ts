import { expect } from "chai";
import {
  CHART_HEIGHT,
  CHART_WIDTH,
  linePath,
  timeTicks,
  timeToX,
  computeTimeRange,
  computeAxisMax,
  valueAt,
} from "../../../../node/console/chart-geometry.ts";

const MINUTE_MS = 60_000;

describe("chart geometry", () => {
  it("spans all timestamps and at least one minute", () => {
    expect(computeTimeRange([])).to.equal(undefined);
    expect(computeTimeRange([10 * MINUTE_MS, 9.5 * MINUTE_MS])).to.deep.equal({
      nowMs: 10 * MINUTE_MS,
      lengthMs: MINUTE_MS,
    });
    const range = computeTimeRange([0, 60 * MINUTE_MS])!;
    expect([0, 30 * MINUTE_MS, 60 * MINUTE_MS].map((at) => timeToX(at, range))).to.deep.equal([
      0,
      CHART_WIDTH / 2,
      CHART_WIDTH,
    ]);
  });

  it("puts a few ticks at round times on the x axis", () => {
    const ticks = (minutes: number): number[] =>
      timeTicks({ nowMs: 61 * MINUTE_MS, lengthMs: minutes * MINUTE_MS }).map((at) => at / MINUTE_MS);
    expect([ticks(3), ticks(17), ticks(60)]).to.deep.equal([
      [58, 59, 60, 61],
      [45, 50, 55, 60],
      [20, 40, 60],
    ]);
  });

  it("leaves a gap for missing samples", () => {
    const range = { nowMs: 4, lengthMs: 4 };
    expect(linePath([0, 1, 2, 3, 4], [0, 5, null, 10, null], range, 10)).to.equal(
      `M0.0 ${CHART_HEIGHT}.0h0L150.0 60.0M450.0 0.0h0`,
    );
  });

  it("ends the y axis at a round number", () => {
    expect([[], [0], [0.03], [1], [1.1], [7, 3], [2_001]].map(computeAxisMax)).to.deep.equal([
      1, 1, 0.03, 1, 2, 8, 3_000,
    ]);
  });

  it("returns the latest sample at or before a given time", () => {
    expect([5, 10, 15, 99].map((at) => valueAt([10, 20], [1, null], at))).to.deep.equal([null, 1, 1, null]);
    expect(valueAt([0], [1], 60_000), "the sample is too old").to.equal(null);
  });
});
