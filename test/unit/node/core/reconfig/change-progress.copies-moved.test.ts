import { expect } from "chai";
import { copiesMoved, movesOf } from "../../../../../node/core/reconfig/transitions.ts";
import { changed } from "./changed-rings.ts";
import { member, membersOf, nodeId, ringOf } from "./made-ring.ts";

describe("copies moved", () => {
  const settled = ringOf({ members: membersOf(3), partitions: 16 });
  const request = { type: "join", joining: [member(3), member(4)], leaving: [] } as const;
  const { transfer, flipped } = changed(settled, request);

  it("counts a copy for each partition of each node that comes to own it", () => {
    const { moved, total, nodes } = copiesMoved(transfer, []);
    const gaining = movesOf(transfer).flatMap((move) => move.gaining);
    expect([moved, total]).to.deep.equal([gaining.length, gaining.length]);
    expect(nodes.map(({ id }) => id)).to.deep.equal([nodeId(3), nodeId(4)]);
  });

  it("takes those that lack something for not moved, until the flip", () => {
    const blockers = movesOf(transfer)
      .slice(0, 2)
      .flatMap(({ partition, gaining }) => gaining.map((node) => ({ partition, node, has: 0, needs: 2 })));
    const { moved, total } = copiesMoved(transfer, blockers);
    expect(total - moved)
      .to.equal(blockers.length)
      .and.be.greaterThan(0);
    const waits = [{ partition: 0, node: undefined, has: 1, needs: 2 }];
    expect(copiesMoved(flipped, waits).moved).to.equal(total);
  });

  it("is nothing in a settled ring", () => {
    expect(copiesMoved(settled, [])).to.deep.equal({ moved: 0, total: 0, nodes: [] });
  });
});
