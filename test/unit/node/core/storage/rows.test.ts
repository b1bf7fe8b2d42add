import { expect } from "chai";
import { addCounts, noRows } from "../../../../../node/core/storage/rows.ts";

describe("addCounts", () => {
  it("adds positive and negative counts, and omits owners that have no hints left", () => {
    const two = addCounts(noRows, {
      data: 1,
      hints: 2,
      hintMarkers: 2,
      hintsByOwner: new Map([
        ["a", 2],
        ["b", 1],
      ]),
    });
    const one = addCounts(two, {
      data: 0,
      hints: -1,
      hintMarkers: -1,
      hintsByOwner: new Map([
        ["a", -1],
        ["b", -1],
      ]),
    });
    expect(one).to.deep.equal({ data: 1, hints: 1, hintMarkers: 1, hintsByOwner: new Map([["a", 1]]) });
    expect(two.hintsByOwner).to.deep.equal(
      new Map([
        ["a", 2],
        ["b", 1],
      ]),
    );
  });
});
