import { readFileSync } from "node:fs";
import { expect } from "chai";
import { findLeaks, MEASURES, type Series, slopeOf } from "./samples.ts";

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

describe("the bounds of a soak test", () => {
  const published = JSON.parse(readFileSync(new URL("results.json", import.meta.url), "utf8")) as Series;

  /** The first `length` minutes of the published run, with a leak of objects added. */
  function run(length: number, leakMibPerHour: number): Series {
    const minutes = published.minutes.slice(0, published.minutes.findIndex((each) => each >= length) + 1);
    const heap = published.values[MEASURES.heapMib]!;
    const leaking = minutes.map((minute, i) => heap[i]! + (leakMibPerHour * minute) / 60);
    return { minutes, values: { ...published.values, [MEASURES.heapMib]: leaking } };
  }

  for (const { length, leakMibPerHour } of [
    { length: 120, leakMibPerHour: 1 },
    { length: 60, leakMibPerHour: 30 },
    { length: 20, leakMibPerHour: 30 },
  ])
    it(`pass ${length} minutes of the published run, but not with a leak of ${leakMibPerHour} MiB per hour`, () => {
      expect(findLeaks(run(length, 0))).to.deep.equal([]);
      expect(findLeaks(run(length, leakMibPerHour)).join()).to.include(MEASURES.heapMib);
    });
});
