import { expect } from "chai";
import fc from "fast-check";
import { LEAF_COUNT, MAX_LEAVES_PER_READ } from "../../../../../../node/core/ports/replica-store.ts";
import {
  coOwners,
  differingLeaves,
  directionOf,
  inBoth,
  leafGroups,
  partitionOfLeaf,
  sharedPartitions,
  type Versions,
} from "../../../../../../node/core/repair/anti-entropy/diff.ts";
import { preferenceLists, type RingState } from "../../../../../../node/core/ring/preference-list.ts";
import { encodeRecord } from "../../../../../../node/core/version/codec.ts";
import { compareBytes, ETERNAL, type KeyRecord, merge } from "../../../../../../node/core/version/record.ts";
import { parseActorId } from "../../../../../../node/core/version/vector-clock.ts";
import { scaled } from "../../../../../property-defaults.ts";
import { membersOf, nodeId, ringOf } from "../../reconfig/made-ring.ts";
import { CLIENTS, faultySchedules, REPLICAS } from "../../version/arbitrary-schedule.ts";
import { Schedule, shippedRules } from "../../version/schedule.ts";

const hash = (n: number): Uint8Array => new Uint8Array(16).fill(n);

describe("differences", () => {
  it("of leaves are those that one side lacks or has another hash of", () => {
    const ours = [1, 2, 4].map((leaf) => ({ leaf, hash: hash(leaf) }));
    const theirs = [
      { leaf: 1, hash: hash(1) },
      { leaf: 2, hash: hash(9) },
      { leaf: 3, hash: hash(3) },
    ];
    expect(differingLeaves(ours, theirs)).to.deep.equal([2, 3, 4]);
    expect(differingLeaves([], theirs)).to.deep.equal([1, 2, 3]);
    expect(differingLeaves(ours, ours)).to.deep.equal([]);
    expect(inBoth([1, 2, 3], [3, 1])).to.deep.equal([1, 3]);
  });

  it("of versions see what the other has superseded, also under the same coverage", () => {
    const actor = parseActorId("00000000000000aa#1");
    const coverage = { vector: new Map([[actor, 2]]), loose: new Map() };
    const [one, two] = [1, 2].map((n) => ({ dot: { actor, n }, lifetime: ETERNAL }));
    const [both, later] = [
      { coverage, siblings: [one!, two!] },
      { coverage, siblings: [two!] },
    ];
    expect(directionOf(both, later)).to.equal("pull");
    expect(directionOf(later, both)).to.equal("push");
    expect(directionOf(later, later)).to.equal("both");
  });

  it("of versions see a renewal that only one copy has, also if that copy is behind", () => {
    const actor = parseActorId("00000000000000aa#1");
    const of = (counters: number, expiresAtMs: number): Versions => {
      const lifetime = { expiresAtMs, renewableUntilMs: 99, replacedUntilMs: expiresAtMs };
      const siblings = Array.from({ length: counters }, (_, i) => ({ dot: { actor, n: i + 1 }, lifetime }));
      return { coverage: { vector: new Map([[actor, counters]]), loose: new Map() }, siblings };
    };
    expect(directionOf(of(1, 20), of(1, 10))).to.equal("push");
    expect(directionOf(of(1, 10), of(1, 20))).to.equal("pull");
    expect(directionOf(of(1, 20), of(2, 10))).to.equal("both");
    expect(directionOf(of(1, 10), of(2, 10))).to.equal("pull");
  });

  it("of versions say where a record has to go: where the merge is not what is there", () => {
    fc.assert(
      fc.property(faultySchedules, (schedule) => {
        const run = new Schedule({ replicas: REPLICAS, clients: CLIENTS, rules: shippedRules }).run(schedule);
        const records = run.records.slice(-8);
        for (const [i, ours] of records.entries()) {
          for (const theirs of records.slice(i + 1)) {
            const merged = encodeRecord(merge(ours, theirs));
            const pull = compareBytes(merged, encodeRecord(ours)) !== 0;
            const push = compareBytes(merged, encodeRecord(theirs)) !== 0;
            const wanted = pull === push ? "both" : pull ? "pull" : "push";
            expect(directionOf(versions(ours), versions(theirs))).to.equal(wanted);
          }
        }
      }),
      { numRuns: scaled(100) },
    );
  });
});

function versions({ coverage, siblings }: KeyRecord): Versions {
  return { coverage, siblings };
}

function stateOf(nodes: number, replicas: number): RingState {
  const ring = ringOf({ members: membersOf(nodes), replicas, partitions: 64 });
  const lists = preferenceLists(ring);
  return { current: () => ring, hash: () => "", preferenceList: (partition) => lists[partition]! };
}

describe("what two nodes share", () => {
  it("is the same seen from both sides, and all of it where every node owns all", () => {
    const ring = stateOf(5, 3);
    for (const n of [1, 2, 3, 4])
      expect(sharedPartitions(ring, nodeId(0), nodeId(n))).to.deep.equal(
        sharedPartitions(ring, nodeId(n), nodeId(0)),
      );
    expect(sharedPartitions(stateOf(3, 3), nodeId(0), nodeId(2)).length).to.equal(64);
    expect(sharedPartitions(ring, nodeId(0), nodeId(9))).to.deep.equal([]);
  });

  it("names as co-owners those with whom something is shared, never the node itself", () => {
    expect(coOwners(stateOf(3, 3), nodeId(1))).to.deep.equal([nodeId(0), nodeId(2)]);
    expect(coOwners(stateOf(3, 1), nodeId(1))).to.deep.equal([]);
    expect(coOwners(stateOf(3, 3), nodeId(7))).to.deep.equal([]);
  });

  it("is asked for in groups that hold each leaf of the partitions once, within the bound", () => {
    const partitionCounts = fc.constantFrom(8, 256, 1_024, 65_536);
    fc.assert(
      fc.property(partitionCounts, fc.uniqueArray(fc.nat({ max: 7 }), { minLength: 1 }), (count, some) => {
        const partitions = some.sort((a, b) => a - b);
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

  it("joins neighbours, so that all partitions of a fine ring are asked for in few ranges", () => {
    const all = Array.from({ length: 65_536 }, (_, i) => i);
    const groups = leafGroups(all, 65_536);
    expect(groups.length).to.equal(256);
    expect(groups.every((ranges) => ranges.length === 1)).to.equal(true);
  });
});
