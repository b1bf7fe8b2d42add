import { expect } from "chai";
import { WriteQuorumTracker } from "../../../../../node/core/coordinator/quorum.ts";
import { type NodeId, parseNodeId } from "../../../../../node/core/node-id.ts";

const [a, b, c, standIn, joins] = [1, 2, 3, 4, 5].map((i) =>
  parseNodeId(`00000000-0000-4000-8000-00000000000${i}`),
) as [
  ReturnType<typeof parseNodeId>,
  ReturnType<typeof parseNodeId>,
  ReturnType<typeof parseNodeId>,
  ReturnType<typeof parseNodeId>,
  ReturnType<typeof parseNodeId>,
];

function tallyOf(quorum: { w: number; pw: number }, sets: readonly (readonly NodeId[])[]): WriteQuorumTracker {
  return new WriteQuorumTracker(
    quorum,
    sets.map((owners) => ({ owners })),
  );
}

describe("write tally", () => {
  it("is reached at W durable acknowledgements, stand-ins included", () => {
    const tally = tallyOf({ w: 2, pw: 0 }, [[a, b, c]]);
    tally.acked(standIn, c);
    expect(tally.reached).to.equal(false);
    tally.acked(a);
    expect(tally.reached).to.equal(true);
  });

  it("does not count a stand-in for PW", () => {
    const tally = tallyOf({ w: 2, pw: 2 }, [[a, b, c]]);
    tally.acked(a);
    tally.acked(standIn, c);
    expect(tally.reached).to.equal(false);
    tally.acked(b);
    expect(tally.reached).to.equal(true);
  });

  it("counts one node once, however often it acknowledges", () => {
    const tally = tallyOf({ w: 2, pw: 0 }, [[a, b, c]]);
    tally.acked(a);
    tally.acked(a);
    expect(tally.reached).to.equal(false);
    expect(tally.ackedCount).to.equal(1);
  });

  it("counts an owner and its stand-in as one copy, because the handoff makes them one", () => {
    const tally = tallyOf({ w: 2, pw: 0 }, [[a, b, c]]);
    tally.acked(a);
    tally.acked(standIn, a);
    expect([tally.ackedCount, tally.reached]).to.deep.equal([1, false]);
    tally.acked(b);
    expect(tally.reached).to.equal(true);
  });

  it("counts a spare stand-in for one other owner, whichever of the two acknowledged first", () => {
    for (const order of [
      [a, standIn],
      [standIn, a],
    ]) {
      const tally = tallyOf({ w: 3, pw: 0 }, [[a, b, c]]);
      for (const node of order) tally.acked(node, a);
      tally.acked(standIn, b);
      tally.acked(standIn, c);
      expect(tally.ackedCount).to.equal(2);
    }
  });

  it("needs W in each of two sets of owners, and counts who owns in both in each", () => {
    const tally = tallyOf({ w: 2, pw: 0 }, [
      [a, b, c],
      [b, c, joins],
    ]);
    tally.acked(a);
    tally.acked(b);
    expect([tally.reached, tally.ackedCount], "two of the owners before, one of those after").to.deep.equal([
      false,
      1,
    ]);
    tally.acked(joins);
    expect([tally.reached, tally.ackedCount]).to.deep.equal([true, 2]);
  });

  it("counts a stand-in in the sets of the owner that it stands in for", () => {
    const sets = [
      [a, b, c],
      [b, c, joins],
    ];
    const forOne = tallyOf({ w: 2, pw: 0 }, sets);
    forOne.acked(b);
    forOne.acked(standIn, a);
    expect(forOne.reached).to.equal(false);
    const forBoth = tallyOf({ w: 2, pw: 0 }, sets);
    forBoth.acked(b);
    forBoth.acked(standIn, c);
    expect(forBoth.reached).to.equal(true);
  });

  it("counts a node once in each set, as an owner in one and as a fallback node in the other", () => {
    const tally = tallyOf({ w: 2, pw: 0 }, [
      [a, b, c],
      [b, c, joins],
    ]);
    tally.acked(a);
    tally.acked(a, b);
    tally.acked(a, c);
    expect([tally.ackedCount, tally.reached]).to.deep.equal([1, false]);
    tally.acked(joins);
    expect(tally.reached, "the old set has only one node").to.equal(false);
    tally.acked(joins, b);
    expect(tally.reached).to.equal(true);
  });

  it("does not count an owner's hint in its own set, because handoff could leave one copy", () => {
    const tally = tallyOf({ w: 2, pw: 0 }, [[a, b, c]]);
    tally.acked(a, b);
    tally.acked(standIn, a);
    expect(tally.ackedCount).to.equal(1);
  });

  it("needs PW in each of two sets of owners", () => {
    const tally = tallyOf({ w: 1, pw: 1 }, [[a], [joins]]);
    tally.acked(a);
    tally.acked(standIn, joins);
    expect([tally.reached, tally.ackedOwnerCount]).to.deep.equal([false, 0]);
    tally.acked(joins);
    expect(tally.reached).to.equal(true);
  });

  it("needs all of a set that is smaller than W, and W of the larger one", () => {
    const tally = tallyOf({ w: 2, pw: 0 }, [[a], [a, b, c]]);
    tally.acked(a);
    expect(tally.reached).to.equal(false);
    tally.acked(c);
    expect(tally.reached).to.equal(true);
  });
});
