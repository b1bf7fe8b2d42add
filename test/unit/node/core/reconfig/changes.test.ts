import { expect } from "chai";
import type { NodeId } from "../../../../../node/core/node-id.ts";
import { proposerRank, type ReportedNode, upkeepDue } from "../../../../../node/core/reconfig/changes.ts";
import type { Ring } from "../../../../../node/core/ring/ring.ts";
import { join, leave } from "./change-scenes.ts";
import { changed } from "./changed-rings.ts";
import { member, membersOf, nodeId, ringOf, storeOf } from "./made-ring.ts";

const DAY_MS = 86_400_000;
const settled = ringOf({ members: membersOf(3), partitions: 8 });

/**
 * Returns the step that node `self` should propose now. All nodes are healthy unless `overrides` changes
 * their report, and null means that a node has not reported at all.
 */
function due(ring: Ring, self: number, words: Readonly<Record<number, Partial<ReportedNode> | null>> = {}) {
  const reports = new Map<NodeId, ReportedNode>();
  for (let n = 0; n < 4; n++) {
    const word = words[n];
    const well = {
      zone: "",
      ringStore: storeOf(nodeId(n)),
      ring,
      isHealthy: true,
      awayMs: 0,
    };
    if (word !== null) reports.set(nodeId(n), { ...well, ...word });
  }
  const reported = (id: NodeId): ReportedNode | undefined => reports.get(id);
  return proposerRank(ring, nodeId(self), reported) === 0 ? upkeepDue(ring, reported, DAY_MS) : undefined;
}

describe("ring upkeep", () => {
  it("admits a new ring store, also of a node that only joins, and has nothing to do without one", () => {
    expect(due(settled, 0)).to.equal(undefined);
    const ringStore = storeOf(nodeId(2), 1);
    expect(due(settled, 0, { 2: { ringStore } })).to.deep.equal({
      kind: "admit",
      node: nodeId(2),
      ringStore,
    });
    const { transfer } = changed(settled, join(member(3)));
    const joining = storeOf(nodeId(3), 1);
    expect(due(transfer, 0, { 3: { ringStore: joining } })).to.deep.equal({
      kind: "admit",
      node: nodeId(3),
      ringStore: joining,
    });
  });

  it("leaves its admission to others, and takes no word of an earlier life for a new store", () => {
    const ringStore = storeOf(nodeId(0), 1);
    expect(due(settled, 0, { 0: { ringStore } }), "it has no vote").to.equal(undefined);
    expect(due(settled, 1, { 0: { ringStore } })).to.deep.equal({
      kind: "admit",
      node: nodeId(0),
      ringStore,
    });
    for (const word of [{ ring: { generation: 0, epoch: 0 } }, { ring: undefined }, { isHealthy: false }])
      expect(due(settled, 1, { 0: { ringStore, ...word } })).to.equal(undefined);
  });

  describe("of a ring that node 3 has left", () => {
    const three = ringOf({ members: membersOf(4), partitions: 8 });
    const { ended } = changed(three, leave(member(3)));
    const release = { kind: "release", node: nodeId(3) };

    it("releases it, by the first healthy member, once it says under this very ring that it keeps nothing", () => {
      expect(due(ended, 0, { 3: { keepsCopies: false } })).to.deep.equal(release);
      expect(due(ended, 1, { 3: { keepsCopies: false } })).to.equal(undefined);
      for (const word of [
        { keepsCopies: true },
        { keepsCopies: undefined },
        { keepsCopies: false, ring: three },
        { keepsCopies: false, ring: undefined },
        { keepsCopies: false, isHealthy: false },
        null,
      ])
        expect(due(ended, 0, { 3: word })).to.equal(undefined);
    });

    it("gives up one that was away for a day, whatever it said before", () => {
      for (const keepsCopies of [true, false, undefined]) {
        const away = { keepsCopies, isHealthy: false };
        expect(due(ended, 0, { 3: { ...away, awayMs: DAY_MS - 1 } })).to.equal(undefined);
        expect(due(ended, 0, { 3: { ...away, awayMs: DAY_MS } })).to.deep.equal(release);
      }
    });

    it("waits with it for the end of a change, and admits new ring stores first", () => {
      const { transfer } = changed(ended, join(member(4)));
      expect(due(transfer, 0, { 3: { keepsCopies: false } })).to.equal(undefined);
      const ringStore = storeOf(nodeId(2), 1);
      expect(due(ended, 0, { 2: { ringStore }, 3: { keepsCopies: false } })).to.have.property(
        "kind",
        "admit",
      );
    });
  });
});
