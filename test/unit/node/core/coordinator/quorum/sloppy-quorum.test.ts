import { expect } from "chai";
import * as fc from "fast-check";
import {
  predictWrites,
  selectSloppyQuorum,
} from "../../../../../../node/core/coordinator/quorum/sloppy-quorum.ts";
import { preferenceLists, computeRoutes } from "../../../../../../node/core/ring/preference-list.ts";
import type { PreferenceList } from "../../../../../../node/core/ring/ring.ts";
import { join, leave, replace } from "../../reconfig/change-fixtures.ts";
import { applyChange } from "../../reconfig/step-fixtures.ts";
import { member, makeMembers, nodeId, makeRing } from "../../../../../support/virtual/ring-fixtures.ts";

const list: PreferenceList = {
  partition: 0,
  owners: [0, 1, 2].map(nodeId),
  fallbacks: [3, 4, 5].map(nodeId),
};
const allBut = (...down: number[]) => {
  const ids = new Set<string>(down.map(nodeId));
  return (node: string): boolean => !ids.has(node);
};

describe("selectSloppyQuorum", () => {
  it("returns the owners if all are healthy", () => {
    expect(selectSloppyQuorum({ list, isHealthy: () => true })).to.deep.equal(
      list.owners.map((node) => ({ node, fallbackFor: undefined })),
    );
  });

  it("assigns each fallback node the owner that it replaces", () => {
    expect(selectSloppyQuorum({ list, isHealthy: allBut(1, 2, 3) })).to.deep.equal([
      { node: nodeId(0), fallbackFor: undefined },
      { node: nodeId(4), fallbackFor: nodeId(1) },
      { node: nodeId(5), fallbackFor: nodeId(2) },
    ]);
  });

  it("returns fewer than N nodes if fewer are healthy, and none if none are", () => {
    expect(selectSloppyQuorum({ list, isHealthy: allBut(0, 1, 2, 4, 5) })).to.deep.equal([
      { node: nodeId(3), fallbackFor: nodeId(0) },
    ]);
    expect(selectSloppyQuorum({ list, isHealthy: () => false })).to.deep.equal([]);
  });

  it("prefers a fallback node in the missing owner's zone, then one in an unused zone, then any", () => {
    const zones = ["a", "b", "c", "a", "b", "c"];
    const zoneOf = (node: string): string => zones[Number(node.slice(-1))]!;
    const fallbackForNode1 = (...down: number[]) =>
      selectSloppyQuorum({ list, zoneOf, isHealthy: allBut(1, ...down) }).find(
        ({ fallbackFor }) => fallbackFor !== undefined,
      );
    expect(fallbackForNode1()).to.deep.equal({ node: nodeId(4), fallbackFor: nodeId(1) });
    expect(fallbackForNode1(4)).to.deep.equal({ node: nodeId(3), fallbackFor: nodeId(1) });
    const withFourthZone = (node: string): string => (node === nodeId(5) ? "d" : zoneOf(node));
    const [, , unused] = selectSloppyQuorum({ list, zoneOf: withFourthZone, isHealthy: allBut(1, 4) });
    expect(unused).to.deep.equal({ node: nodeId(5), fallbackFor: nodeId(1) });
  });

  it("returns the first N healthy nodes of the preference list without zones, for any failures and any ring", async () => {
    const scenario = fc
      .integer({ min: 1, max: 10 })
      .chain((count) =>
        fc.tuple(fc.constant(count), fc.subarray([...Array(count).keys()]), fc.nat({ max: 255 })),
      );
    await fc.assert(
      fc.property(scenario, ([count, down, partition]) => {
        const preferenceList = preferenceLists(makeRing({ members: makeMembers(count) }))[partition]!;
        const isHealthy = allBut(...down);
        const healthy = [...preferenceList.owners, ...preferenceList.fallbacks]
          .filter(isHealthy)
          .slice(0, preferenceList.owners.length);
        const quorum = selectSloppyQuorum({ list: preferenceList, isHealthy });
        expect(quorum.map(({ node }) => node)).to.deep.equal(healthy);
        const missing = preferenceList.owners.filter((owner) => !isHealthy(owner));
        const replacedOwners = quorum
          .map(({ fallbackFor }) => fallbackFor)
          .filter((owner) => owner !== undefined);
        expect(replacedOwners).to.deep.equal(missing.slice(0, replacedOwners.length));
      }),
    );
  });

  it("spans as many zones as possible when one owner is down", async () => {
    await fc.assert(
      fc.property(
        fc.integer({ min: 4, max: 12 }),
        fc.nat({ max: 2 }),
        fc.nat({ max: 255 }),
        (count, slot, partition) => {
          const members = makeMembers(count, 4);
          const zoneOf = (node: string): string => members.find(({ id }) => id === node)!.zone;
          const preferenceList = preferenceLists(makeRing({ members }))[partition]!;
          const quorum = selectSloppyQuorum({
            list: preferenceList,
            zoneOf,
            isHealthy: (node) => node !== preferenceList.owners[slot],
          });
          expect(new Set(quorum.map(({ node }) => zoneOf(node))).size).to.equal(3);
        },
      ),
    );
  });
});

const PARTITIONS = 8;
const defaults = { readQuorum: 2, writeQuorum: 2 };

describe("predicted write availability during a ring change", () => {
  const cases = [
    { name: "two nodes join three", size: 3, request: join(member(3), member(4)), w: 2 },
    { name: "two nodes join one", size: 1, request: join(member(1), member(2)), w: 2 },
    { name: "two of five nodes leave", size: 5, request: leave(member(3), member(4)), w: 2 },
    { name: "the only node is replaced", size: 1, request: replace([member(0)], [member(1)]), w: 1 },
  ];
  for (const { name, size, request, w } of cases) {
    it(`is all partitions with any ${w} writable members and none with fewer, when ${name}`, () => {
      const { transfer, cutover } = applyChange(
        makeRing({ members: makeMembers(size), partitions: PARTITIONS }),
        request,
      );
      for (const ring of [transfer, cutover]) {
        for (let subset = 0; subset < 2 ** ring.members.length; subset++) {
          const writable = ring.members.filter((_, i) => (subset >> i) % 2 === 1).map(({ id }) => id);
          const predicted = predictWrites(computeRoutes(ring), defaults, (id) => writable.includes(id));
          expect(predicted).to.include({ w, failingPartitions: writable.length >= w ? 0 : PARTITIONS });
        }
      }
    });
  }
});
