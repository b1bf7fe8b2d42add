import { expect } from "chai";
import { WriteQuorumTracker } from "../../../../../../node/core/coordinator/quorum/quorum.ts";
import { type NodeId, parseNodeId } from "../../../../../../node/core/node-id.ts";

const [a, b, c, fallback, joiner] = [1, 2, 3, 4, 5].map((i) =>
  parseNodeId(`00000000-0000-4000-8000-00000000000${i}`),
) as [
  ReturnType<typeof parseNodeId>,
  ReturnType<typeof parseNodeId>,
  ReturnType<typeof parseNodeId>,
  ReturnType<typeof parseNodeId>,
  ReturnType<typeof parseNodeId>,
];

function createTracker(
  quorum: { w: number; pw: number },
  sets: readonly (readonly NodeId[])[],
): WriteQuorumTracker {
  return new WriteQuorumTracker(
    quorum,
    sets.map((owners) => ({ owners })),
  );
}

describe("WriteQuorumTracker", () => {
  it("reaches the quorum at W durable acks, including those of fallback nodes", () => {
    const tracker = createTracker({ w: 2, pw: 0 }, [[a, b, c]]);
    tracker.recordAck(fallback, c);
    expect(tracker.reached).to.equal(false);
    tracker.recordAck(a);
    expect(tracker.reached).to.equal(true);
  });

  it("does not count a fallback node toward PW", () => {
    const tracker = createTracker({ w: 2, pw: 2 }, [[a, b, c]]);
    tracker.recordAck(a);
    tracker.recordAck(fallback, c);
    expect(tracker.reached).to.equal(false);
    tracker.recordAck(b);
    expect(tracker.reached).to.equal(true);
  });

  it("counts a node only once, however often it acknowledges", () => {
    const tracker = createTracker({ w: 2, pw: 0 }, [[a, b, c]]);
    tracker.recordAck(a);
    tracker.recordAck(a);
    expect(tracker.reached).to.equal(false);
    expect(tracker.ackedCount).to.equal(1);
  });

  it("counts an owner and its fallback node as one replica, because handoff merges them", () => {
    const tracker = createTracker({ w: 2, pw: 0 }, [[a, b, c]]);
    tracker.recordAck(a);
    tracker.recordAck(fallback, a);
    expect([tracker.ackedCount, tracker.reached]).to.deep.equal([1, false]);
    tracker.recordAck(b);
    expect(tracker.reached).to.equal(true);
  });

  it("counts a redundant fallback node for one other owner, regardless of the order of acks", () => {
    for (const order of [
      [a, fallback],
      [fallback, a],
    ]) {
      const tracker = createTracker({ w: 3, pw: 0 }, [[a, b, c]]);
      for (const node of order) tracker.recordAck(node, a);
      tracker.recordAck(fallback, b);
      tracker.recordAck(fallback, c);
      expect(tracker.ackedCount).to.equal(2);
    }
  });

  it("needs W in each of two owner sets, and counts a node that is in both sets toward both", () => {
    const tracker = createTracker({ w: 2, pw: 0 }, [
      [a, b, c],
      [b, c, joiner],
    ]);
    tracker.recordAck(a);
    tracker.recordAck(b);
    expect([tracker.reached, tracker.ackedCount], "two old owners, but only one new owner").to.deep.equal([
      false,
      1,
    ]);
    tracker.recordAck(joiner);
    expect([tracker.reached, tracker.ackedCount]).to.deep.equal([true, 2]);
  });

  it("counts a fallback node in the sets of the owner that it replaces", () => {
    const sets = [
      [a, b, c],
      [b, c, joiner],
    ];
    const forOne = createTracker({ w: 2, pw: 0 }, sets);
    forOne.recordAck(b);
    forOne.recordAck(fallback, a);
    expect(forOne.reached).to.equal(false);
    const forBoth = createTracker({ w: 2, pw: 0 }, sets);
    forBoth.recordAck(b);
    forBoth.recordAck(fallback, c);
    expect(forBoth.reached).to.equal(true);
  });

  it("counts a node once in each set, as an owner in one and as a fallback node in the other", () => {
    const tracker = createTracker({ w: 2, pw: 0 }, [
      [a, b, c],
      [b, c, joiner],
    ]);
    tracker.recordAck(a);
    tracker.recordAck(a, b);
    tracker.recordAck(a, c);
    expect([tracker.ackedCount, tracker.reached]).to.deep.equal([1, false]);
    tracker.recordAck(joiner);
    expect(tracker.reached, "the old set has only one node").to.equal(false);
    tracker.recordAck(joiner, b);
    expect(tracker.reached).to.equal(true);
  });

  it("does not count an owner's hint in its own set, because handoff could leave only one replica", () => {
    const tracker = createTracker({ w: 2, pw: 0 }, [[a, b, c]]);
    tracker.recordAck(a, b);
    tracker.recordAck(fallback, a);
    expect(tracker.ackedCount).to.equal(1);
  });

  it("needs PW in each of two owner sets", () => {
    const tracker = createTracker({ w: 1, pw: 1 }, [[a], [joiner]]);
    tracker.recordAck(a);
    tracker.recordAck(fallback, joiner);
    expect([tracker.reached, tracker.ackedOwnerCount]).to.deep.equal([false, 0]);
    tracker.recordAck(joiner);
    expect(tracker.reached).to.equal(true);
  });

  it("needs every owner of a set smaller than W, and W of the larger set", () => {
    const tracker = createTracker({ w: 2, pw: 0 }, [[a], [a, b, c]]);
    tracker.recordAck(a);
    expect(tracker.reached).to.equal(false);
    tracker.recordAck(c);
    expect(tracker.reached).to.equal(true);
  });
});
