import { expect } from "chai";
import {
  bandPaths,
  bandRadii,
  pointAt,
  markerPositions,
  SIZE,
} from "../../../../node/console/ring-geometry.ts";

const CENTER = SIZE / 2;

describe("ring geometry", () => {
  it("starts at the top and runs clockwise", () => {
    const rounded = (turn: number): number[] => pointAt(100, turn).map(Math.round);
    expect(rounded(0)).to.deep.equal([CENTER, CENTER - 100]);
    expect(rounded(0.25)).to.deep.equal([CENTER + 100, CENTER]);
    expect(rounded(0.5)).to.deep.equal([CENTER, CENTER + 100]);
  });

  it("separates the bands, with the first owners outermost", () => {
    const [first, second, third] = [0, 1, 2].map(bandRadii);
    expect(first!.inner).to.be.greaterThan(second!.outer);
    expect(second!.inner).to.be.greaterThan(third!.outer);
    expect(first!.outer).to.be.at.most(CENTER);
  });

  it("draws each partition once per band, in its owner's path", () => {
    const owners = [
      [0, 1],
      [1, 2],
      [0, 2],
      [2, 0],
    ];
    const segmentCounts = (replica: number): number[] =>
      bandPaths(owners, { replica, band: replica, nodes: 3 }).map((path) => path.split("M").length - 1);
    expect(segmentCounts(0)).to.deep.equal([2, 1, 1]);
    expect(segmentCounts(1)).to.deep.equal([1, 1, 2]);
  });

  it("merges adjacent partitions of the same owner when they are too thin to see", () => {
    const owners = Array.from({ length: 4_096 }, (_, partition) => [Math.floor(partition / 512)]);
    for (const path of bandPaths(owners, { replica: 0, band: 0, nodes: 8 }))
      expect(path.split("M").length - 1).to.equal(1);
  });

  it("places all node markers inside the ring", () => {
    for (const replicas of [1, 3, 7])
      for (const [x, y] of [...markerPositions(1, replicas), ...markerPositions(12, replicas)])
        expect(Math.hypot(x - CENTER, y - CENTER)).to.be.lessThan(0.7 * bandRadii(replicas - 1).inner);
  });
});
