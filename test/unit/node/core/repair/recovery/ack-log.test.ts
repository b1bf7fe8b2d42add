import { expect } from "chai";
import { md5Digester as hash } from "../../../../../../node/adapters/runtime.ts";
import {
  Acknowledgements,
  decodeAcknowledgements,
  encodeAcknowledgements,
} from "../../../../../../node/core/repair/recovery/ack-log.ts";
import { nodeId } from "../../reconfig/made-ring.ts";
import { at } from "./store-points.ts";

const PEER = nodeId(1);
const OTHER = nodeId(2);

describe("Acknowledgements", () => {
  it("remember the farthest point of each run, whatever the order of the answers", () => {
    const memory = new Acknowledgements();
    for (const sequence of [3, 5, 4]) memory.acknowledged(PEER, at(1, 1, sequence));
    memory.acknowledged(PEER, at(1, 2, 6));
    memory.acknowledged(PEER, at(1, 1, 7));
    memory.acknowledged(OTHER, at(9, 9, 1));
    expect(memory.pointsOf(PEER)).to.deep.equal([at(1, 1, 7), at(1, 2, 6)]);
    expect(memory.pointsOf(OTHER)).to.deep.equal([at(9, 9, 1)]);
  });

  it("have nothing new to keep where nothing came farther", () => {
    const memory = new Acknowledgements();
    memory.acknowledged(PEER, at(1, 1, 3));
    const { changes } = memory;
    memory.acknowledged(PEER, at(1, 1, 3));
    expect(memory.changes).to.equal(changes);
    memory.acknowledged(PEER, at(1, 1, 4));
    expect(memory.changes).to.be.greaterThan(changes);
  });

  it("forget what a node has answered for, and nothing that it was not told", () => {
    const memory = new Acknowledgements();
    memory.acknowledged(PEER, at(1, 1, 10));
    const told = memory.pointsOf(PEER);
    memory.acknowledged(PEER, at(1, 2, 12));
    memory.answered(PEER, told, at(2, 3, 4));
    expect(memory.pointsOf(PEER)).to.deep.equal([at(1, 2, 12), at(2, 3, 4)]);
  });

  it("go on from what a node said of itself, also where an acknowledgement has overtaken the answer", () => {
    const memory = new Acknowledgements();
    memory.acknowledged(PEER, at(1, 1, 10));
    const told = memory.pointsOf(PEER);
    memory.acknowledged(PEER, at(1, 2, 15));
    memory.answered(PEER, told, at(1, 2, 14));
    expect(memory.pointsOf(PEER)).to.deep.equal([at(1, 2, 15)]);
  });

  it("stay bounded over many runs, and keep the farthest of every store that there is room for", () => {
    const memory = new Acknowledgements();
    memory.acknowledged(PEER, at(7, 1_000, 1));
    for (let run = 1; run <= 100; run++) memory.acknowledged(PEER, at(1, run, 1_000 - run));
    const points = memory.pointsOf(PEER);
    expect(points.length).to.be.at.most(8);
    expect(points).to.deep.include(at(1, 1, 999));
    expect(points).to.deep.include(at(7, 1_000, 1));
    expect(points.at(-1)).to.deep.equal(at(1, 100, 900));
  });

  it("survive their file", () => {
    const memory = new Acknowledgements();
    memory.acknowledged(PEER, at(1, 1, 7));
    memory.acknowledged(PEER, at(1, 2, 8));
    memory.acknowledged(OTHER, at(2, 3, 5_000_000_000));
    const again = decodeAcknowledgements(encodeAcknowledgements(memory, hash), hash)!;
    for (const node of [PEER, OTHER]) expect(again.pointsOf(node)).to.deep.equal(memory.pointsOf(node));
  });

  it("are ignored if any one bit of their file is flipped", () => {
    const memory = new Acknowledgements();
    memory.acknowledged(PEER, at(1, 2, 8));
    const file = encodeAcknowledgements(memory, hash);
    for (let bit = 0; bit < 8 * file.length; bit++) {
      const flipped = file.map((byte, i) => (i === bit >> 3 ? byte ^ (1 << (bit & 7)) : byte));
      expect(decodeAcknowledgements(flipped, hash), `bit ${bit}`).to.equal(undefined);
    }
  });

  it("drop a sequence number that the node's response refutes", () => {
    const memory = new Acknowledgements();
    memory.acknowledged(PEER, at(1, 2, 1_000));
    memory.answered(PEER, memory.pointsOf(PEER), at(1, 2, 8));
    expect(memory.pointsOf(PEER)).to.deep.equal([at(1, 2, 8)]);
  });
});
