import { expect } from "chai";
import { slopeOf } from "./samples.ts";

describe("the slope of a soak test's samples", () => {
  const minutes = Array.from({ length: 900 }, (_, i) => (i + 1) / 6);
  /** A warm-up of an hour, garbage that is collected every three minutes, and a peak every ten. */
  const bounded = (minute: number): number =>
    150 + Math.min(minute, 60) + 3 * (minute % 3) + (minute % 10 === 0 ? 40 : 0);
  const slope = (valueAt: (minute: number) => number): number =>
    slopeOf({ minutes, values: { memory: minutes.map(valueAt) } }, "memory");

  it("ignores the warm-up, garbage and peaks", () => {
    expect(slope(bounded)).to.be.closeTo(0, 0.5);
  });

  it("finds a leak that is smaller than they are", () => {
    expect(slope((minute) => bounded(minute) + (3 * minute) / 60)).to.be.closeTo(3, 0.5);
  });
});
