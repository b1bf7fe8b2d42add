import { expect } from "chai";
import * as fc from "fast-check";
import { compareBytes } from "../../../../../../node/core/codec/bytes.ts";
import { LEAF_COUNT, MAX_LEAVES_PER_READ } from "../../../../../../node/core/ports/replica-store.ts";
import {
  peerReplicas,
  differingLeaves,
  chooseDirection,
  intersect,
  leafGroups,
  partitionOfLeaf,
  sharedPartitions,
  type VersionSummary,
} from "../../../../../../node/core/repair/anti-entropy/diff.ts";
import { preferenceLists, type RingView } from "../../../../../../node/core/ring/preference-list.ts";
import { encodeRecord } from "../../../../../../node/core/version/codec.ts";
import { NO_EXPIRY } from "../../../../../../node/core/version/lifetime.ts";
import { type KeyRecord, merge } from "../../../../../../node/core/version/record.ts";
import { parseActorId } from "../../../../../../node/core/version/vector-clock.ts";
import { scaled } from "../../../../../support/property-defaults.ts";
import { makeMembers, nodeId, makeRing } from "../../../../../support/virtual/ring-fixtures.ts";
import { CLIENTS, faultySchedules, REPLICAS } from "../../version/arbitrary-schedule.ts";
import { Schedule, productionRules } from "../../version/schedule.ts";

const hash = (n: number): Uint8Array => new Uint8Array(16).fill(n);

describe("replica diff", () => {
  it("finds the leaves that are missing on one side or have different hashes", () => {
    const local = [1, 2, 4].map((leaf) => ({ leaf, hash: hash(leaf) }));
    const remote = [
      { leaf: 1, hash: hash(1) },
      { leaf: 2, hash: hash(9) },
      { leaf: 3, hash: hash(3) },
    ];
    expect(differingLeaves(local, remote)).to.deep.equal([2, 3, 4]);
    expect(differingLeaves([], remote)).to.deep.equal([1, 2, 3]);
    expect(differingLeaves(local, local)).to.deep.equal([]);
    expect(intersect([1, 2, 3], [3, 1])).to.deep.equal([1, 3]);
  });

  it("detects a superseded sibling even if the vector clocks are equal", () => {
    const actor = parseActorId("00000000000000aa#1");
    const vectorClock = { vector: [{ actor, n: 2 }], dotCloud: new Map() };
    const [one, two] = [1, 2].map((n) => ({ dot: { actor, n }, lifetime: NO_EXPIRY }));
    const [both, later] = [
      { vectorClock, siblings: [one!, two!], consensus: undefined },
      { vectorClock, siblings: [two!], consensus: undefined },
    ];
    expect(chooseDirection(both, later)).to.equal("pull");
    expect(chooseDirection(later, both)).to.equal("push");
    expect(chooseDirection(later, later)).to.equal("both");
  });

  it("detects a renewal that only one replica has, even if that replica is behind", () => {
    const actor = parseActorId("00000000000000aa#1");
    const makeVersions = (counters: number, expiresAtMs: number): VersionSummary => {
      const lifetime = { expiresAtMs, renewableUntilMs: 99, retainUntilMs: expiresAtMs };
      const siblings = Array.from({ length: counters }, (_, i) => ({ dot: { actor, n: i + 1 }, lifetime }));
      return {
        vectorClock: { vector: [{ actor, n: counters }], dotCloud: new Map() },
        siblings,
        consensus: undefined,
      };
    };
    expect(chooseDirection(makeVersions(1, 20), makeVersions(1, 10))).to.equal("push");
    expect(chooseDirection(makeVersions(1, 10), makeVersions(1, 20))).to.equal("pull");
    expect(chooseDirection(makeVersions(1, 20), makeVersions(2, 10))).to.equal("both");
    expect(chooseDirection(makeVersions(1, 10), makeVersions(2, 10))).to.equal("pull");
  });

  it("sends a record to each side whose version differs from the merge", async () => {
    await fc.assert(
      fc.property(faultySchedules, (schedule) => {
        const run = new Schedule({ replicas: REPLICAS, clients: CLIENTS, rules: productionRules }).run(
          schedule,
        );
        const records = run.records.slice(-8);
        for (const [i, local] of records.entries()) {
          for (const remote of records.slice(i + 1)) {
            const merged = encodeRecord(merge(local, remote));
            const pull = compareBytes(merged, encodeRecord(local)) !== 0;
            const push = compareBytes(merged, encodeRecord(remote)) !== 0;
            const expected = pull === push ? "both" : pull ? "pull" : "push";
            expect(chooseDirection(versions(local), versions(remote))).to.equal(expected);
          }
        }
      }),
      { numRuns: scaled(100) },
    );
  });
});

function versions({ vectorClock, siblings }: KeyRecord): VersionSummary {
  return { vectorClock, siblings, consensus: undefined };
}

function makeRingView(nodes: number, replicas: number): RingView {
  const ring = makeRing({ members: makeMembers(nodes), replicas, partitions: 64 });
  const lists = preferenceLists(ring);
  return { current: () => ring, hash: () => "", preferenceList: (partition) => lists[partition]! };
}

describe("shared partitions", () => {
  it("are the same from both sides, and are all partitions if every node owns everything", () => {
    const ring = makeRingView(5, 3);
    for (const n of [1, 2, 3, 4])
      expect(sharedPartitions(ring, nodeId(0), nodeId(n))).to.deep.equal(
        sharedPartitions(ring, nodeId(n), nodeId(0)),
      );
    expect(sharedPartitions(makeRingView(3, 3), nodeId(0), nodeId(2)).length).to.equal(64);
    expect(sharedPartitions(ring, nodeId(0), nodeId(9))).to.deep.equal([]);
  });

  it("define the peer replicas, which never include the node itself", () => {
    expect(peerReplicas(makeRingView(3, 3), nodeId(1))).to.deep.equal([nodeId(0), nodeId(2)]);
    expect(peerReplicas(makeRingView(3, 1), nodeId(1))).to.deep.equal([]);
    expect(peerReplicas(makeRingView(3, 3), nodeId(7))).to.deep.equal([]);
  });

  it("are split into bounded groups that contain each of their leaves once", async () => {
    const partitionCounts = fc.constantFrom(8, 256, 1_024, 65_536);
    await fc.assert(
      fc.property(partitionCounts, fc.uniqueArray(fc.nat({ max: 7 }), { minLength: 1 }), (count, subset) => {
        const partitions = subset.sort((a, b) => a - b);
        const leaves: number[] = [];
        for (const group of leafGroups(partitions, count)) {
          expect(group.reduce((sum, range) => sum + range.count, 0)).to.be.at.most(MAX_LEAVES_PER_READ);
          for (const { first, count: length } of group)
            for (let leaf = first; leaf < first + length; leaf++) leaves.push(leaf);
        }
        expect(leaves).to.deep.equal([...new Set(leaves)].sort((a, b) => a - b));
        expect(leaves.length).to.equal((partitions.length * LEAF_COUNT) / count);
        expect([...new Set(leaves.map((leaf) => partitionOfLeaf(leaf, count)))]).to.deep.equal(partitions);
      }),
      { numRuns: scaled(10) },
    );
  });

  it("are merged into ranges where adjacent, so that a ring with many partitions needs few ranges", () => {
    const all = Array.from({ length: 65_536 }, (_, i) => i);
    const groups = leafGroups(all, 65_536);
    expect(groups.length).to.equal(LEAF_COUNT / MAX_LEAVES_PER_READ);
    expect(groups.every((ranges) => ranges.length === 1)).to.equal(true);
  });
});
