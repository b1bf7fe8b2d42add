import { expect } from "chai";
import { preferenceLists } from "../../node/core/ring/preference-list.ts";
import { makeMembers, nodeId, makeRing } from "../support/virtual/ring-fixtures.ts";

describe("§4.3 Replication", () => {
  it("§4.3 figure 2: with N=3 a key in (A, B] is stored on its coordinator B and the next two nodes clockwise, C and D", () => {
    const [a, b, c, d, e, f, g, h] = Array.from({ length: 8 }, (_, n) => nodeId(n));
    const ring = makeRing({ members: makeMembers(8), owners: [0, 1, 2, 3, 4, 5, 6, 7] });
    expect(preferenceLists(ring)[1]).to.deep.equal({
      partition: 1,
      owners: [b, c, d],
      fallbacks: [e, f, g, h, a],
    });
  });

  it("§4.3 figure 2: node D stores the keys in (A, B], (B, C] and (C, D]", () => {
    const ring = makeRing({ members: makeMembers(8), owners: [0, 1, 2, 3, 4, 5, 6, 7] });
    const storedOnD = preferenceLists(ring).filter(({ owners }) => owners.includes(nodeId(3)));
    expect(storedOnD.map(({ partition }) => partition)).to.deep.equal([1, 2, 3]);
  });

  it("§4.3 each data item is replicated at N hosts, where N is configured per instance", () => {
    for (const replicas of [1, 2, 3, 5, 7]) {
      for (const { owners } of preferenceLists(makeRing({ members: makeMembers(9), replicas }))) {
        expect(new Set(owners).size).to.equal(replicas);
      }
    }
  });

  it("§4.3 the preference list contains more than N nodes, to account for node failures", () => {
    for (const { owners, fallbacks } of preferenceLists(makeRing({ members: makeMembers(9) }))) {
      expect(new Set([...owners, ...fallbacks]).size).to.equal(9);
    }
  });

  it("§4.3 the preference list skips positions so that it contains only distinct physical nodes", () => {
    const ring = makeRing({ members: makeMembers(4), owners: [0, 0, 1, 0, 1, 1, 2, 3] });
    const [first] = preferenceLists(ring);
    expect(first!.owners).to.deep.equal([0, 1, 2].map(nodeId));
    expect(first!.fallbacks).to.deep.equal([3].map(nodeId));
  });

  it("§4.3 every node can determine the preference list of any key from the ring alone", () => {
    const ring = makeRing({ members: makeMembers(6, 3) });
    const receivedRing = JSON.parse(JSON.stringify(ring)) as typeof ring;
    expect(preferenceLists(receivedRing)).to.deep.equal(preferenceLists(ring));
  });
});
