import { expect } from "chai";
import { countReplicasMoved, computeMoves } from "../../../../../node/core/reconfig/transitions.ts";
import { applyChange } from "./step-fixtures.ts";
import { member, makeMembers, nodeId, makeRing } from "../../../../support/virtual/ring-fixtures.ts";

describe("count of moved replicas", () => {
  const stable = makeRing({ members: makeMembers(3), partitions: 16 });
  const request = { type: "join", joining: [member(3), member(4)], leaving: [] } as const;
  const { transfer, cutover } = applyChange(stable, request);

  it("includes one replica for each partition that a node gains", () => {
    const { moved, total, nodes } = countReplicasMoved(transfer, []);
    const gaining = computeMoves(transfer).flatMap((move) => move.gaining);
    expect([moved, total]).to.deep.equal([gaining.length, gaining.length]);
    expect(nodes.map(({ id }) => id)).to.deep.equal([nodeId(3), nodeId(4)]);
  });

  it("treats a replica with a blocker as not moved, until the cutover", () => {
    const blockers = computeMoves(transfer)
      .slice(0, 2)
      .flatMap(({ partition, gaining }) =>
        gaining.map((node) => ({ partition, node, actual: 0, required: 2 })),
      );
    const { moved, total } = countReplicasMoved(transfer, blockers);
    expect(total - moved)
      .to.equal(blockers.length)
      .and.be.greaterThan(0);
    const endBlockers = [{ partition: 0, node: undefined, actual: 1, required: 2 }];
    expect(countReplicasMoved(cutover, endBlockers).moved).to.equal(total);
  });

  it("is zero in a stable ring", () => {
    expect(countReplicasMoved(stable, [])).to.deep.equal({ moved: 0, total: 0, nodes: [] });
  });
});
