import { expect } from "chai";
import { countOrphanedHints } from "../../../../../node/core/repair/hinted-handoff.ts";
import { makeMembers, nodeId, makeRing } from "../../../../support/virtual/ring-fixtures.ts";

describe("countOrphanedHints", () => {
  const hintCounts = new Map([
    [nodeId(0), 3],
    [nodeId(9), 4],
  ]);

  it("counts the hints for nodes that the ring does not list", () => {
    expect(countOrphanedHints(hintCounts, makeRing({ members: makeMembers(3) }))).to.equal(4);
  });

  it("counts all hints if there is no ring", () => {
    expect(countOrphanedHints(hintCounts, undefined)).to.equal(7);
  });
});
