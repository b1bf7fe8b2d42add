import { expect } from "chai";
import { md5Digester as hash } from "../../../../../../node/adapters/runtime.ts";
import { AckLog, decodeAckLog, encodeAckLog } from "../../../../../../node/core/repair/recovery/ack-log.ts";
import { nodeId } from "../../../../../support/virtual/ring-fixtures.ts";
import { storePoint } from "./store-points.ts";

const PEER = nodeId(1);
const OTHER = nodeId(2);

describe("ack log", () => {
  it("keeps the highest point of each incarnation, in any order of arrival", () => {
    const log = new AckLog();
    for (const sequence of [3, 5, 4]) log.acknowledged(PEER, storePoint(1, 1, sequence));
    log.acknowledged(PEER, storePoint(1, 2, 6));
    log.acknowledged(PEER, storePoint(1, 1, 7));
    log.acknowledged(OTHER, storePoint(9, 9, 1));
    expect(log.pointsOf(PEER)).to.deep.equal([storePoint(1, 1, 7), storePoint(1, 2, 6)]);
    expect(log.pointsOf(OTHER)).to.deep.equal([storePoint(9, 9, 1)]);
  });

  it("has nothing new to save unless a point has advanced", () => {
    const log = new AckLog();
    log.acknowledged(PEER, storePoint(1, 1, 3));
    const { changes } = log;
    log.acknowledged(PEER, storePoint(1, 1, 3));
    expect(log.changes).to.equal(changes);
    log.acknowledged(PEER, storePoint(1, 1, 4));
    expect(log.changes).to.be.greaterThan(changes);
  });

  it("drops only the points that a node has confirmed", () => {
    const log = new AckLog();
    log.acknowledged(PEER, storePoint(1, 1, 10));
    const sent = log.pointsOf(PEER);
    log.acknowledged(PEER, storePoint(1, 2, 12));
    log.confirmed(PEER, sent, storePoint(2, 3, 4));
    expect(log.pointsOf(PEER)).to.deep.equal([storePoint(1, 2, 12), storePoint(2, 3, 4)]);
  });

  it("keeps an ack that is newer than the node's own response", () => {
    const log = new AckLog();
    log.acknowledged(PEER, storePoint(1, 1, 10));
    const sent = log.pointsOf(PEER);
    log.acknowledged(PEER, storePoint(1, 2, 15));
    log.confirmed(PEER, sent, storePoint(1, 2, 14));
    expect(log.pointsOf(PEER)).to.deep.equal([storePoint(1, 2, 15)]);
  });

  it("stays bounded over many incarnations, and keeps the highest point of each store", () => {
    const log = new AckLog();
    log.acknowledged(PEER, storePoint(7, 1_000, 1));
    for (let run = 1; run <= 100; run++) log.acknowledged(PEER, storePoint(1, run, 1_000 - run));
    const points = log.pointsOf(PEER);
    expect(points.length).to.be.at.most(8);
    expect(points).to.deep.include(storePoint(1, 1, 999));
    expect(points).to.deep.include(storePoint(7, 1_000, 1));
    expect(points.at(-1)).to.deep.equal(storePoint(1, 100, 900));
  });

  it("round-trips through its file", () => {
    const log = new AckLog();
    log.acknowledged(PEER, storePoint(1, 1, 7));
    log.acknowledged(PEER, storePoint(1, 2, 8));
    log.acknowledged(OTHER, storePoint(2, 3, 5_000_000_000));
    const decoded = decodeAckLog(encodeAckLog(log, hash), hash)!;
    for (const node of [PEER, OTHER]) expect(decoded.pointsOf(node)).to.deep.equal(log.pointsOf(node));
  });

  it("ignores its file if any single bit is flipped", () => {
    const log = new AckLog();
    log.acknowledged(PEER, storePoint(1, 2, 8));
    const file = encodeAckLog(log, hash);
    for (let bit = 0; bit < 8 * file.length; bit++) {
      const flipped = file.map((byte, i) => (i === bit >> 3 ? byte ^ (1 << (bit & 7)) : byte));
      expect(decodeAckLog(flipped, hash), `bit ${bit}`).to.equal(undefined);
    }
  });

  it("drops a sequence number that the node's response refutes", () => {
    const log = new AckLog();
    log.acknowledged(PEER, storePoint(1, 2, 1_000));
    log.confirmed(PEER, log.pointsOf(PEER), storePoint(1, 2, 8));
    expect(log.pointsOf(PEER)).to.deep.equal([storePoint(1, 2, 8)]);
  });
});
