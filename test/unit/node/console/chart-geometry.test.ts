import { expect } from "chai";
import {
  CHART_HEIGHT,
  CHART_WIDTH,
  linePath,
  placeOf,
  spanOf,
  topOf,
  valueAt,
} from "../../../../node/console/chart-geometry.ts";

const MINUTE_MS = 60_000;

describe("the geometry of a chart", () => {
  it("shows all moments, and at least a minute", () => {
    expect(spanOf([])).to.equal(undefined);
    expect(spanOf([10 * MINUTE_MS, 9.5 * MINUTE_MS])).to.deep.equal({
      nowMs: 10 * MINUTE_MS,
      lengthMs: MINUTE_MS,
    });
    const span = spanOf([0, 60 * MINUTE_MS])!;
    expect([0, 30 * MINUTE_MS, 60 * MINUTE_MS].map((at) => placeOf(at, span))).to.deep.equal([
      0,
      CHART_WIDTH / 2,
      CHART_WIDTH,
    ]);
  });

  it("leaves a gap where nothing was measured", () => {
    const span = { nowMs: 4, lengthMs: 4 };
    expect(linePath([0, 1, 2, 3, 4], [0, 5, null, 10, null], span, 10)).to.equal(
      `M0.0 ${CHART_HEIGHT}.0h0L150.0 60.0M450.0 0.0h0`,
    );
  });

  it("ends its scale at a round number", () => {
    expect([[], [0], [0.03], [1], [1.1], [7, 3], [2_001]].map(topOf)).to.deep.equal([
      1, 1, 0.03, 1, 2, 8, 3_000,
    ]);
  });

  it("tells the value at a moment: the last one before it", () => {
    expect([5, 10, 15, 99].map((at) => valueAt([10, 20], [1, null], at))).to.deep.equal([null, 1, 1, null]);
    expect(valueAt([0], [1], 60_000), "of a node that fell silent").to.equal(null);
  });
});
