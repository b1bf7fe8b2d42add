import { expect } from "chai";
import * as fc from "fast-check";
import { computeRoutes, preferenceLists } from "../../../../../node/core/ring/preference-list.ts";
import type { Ring, RingMember } from "../../../../../node/core/ring/ring.ts";
import { scaled } from "../../../../support/property-defaults.ts";
import { makeMembers, makeRing, member, nodeId } from "../../../../support/virtual/ring-fixtures.ts";
import { changeScenarios, mustPlan, ringAfter } from "../reconfig/change-fixtures.ts";
import { applyChange } from "../reconfig/step-fixtures.ts";

/** A naive reference implementation that follows the definition step by step. */
function listByWalking(ring: Ring, partition: number): { owners: string[]; fallbacks: string[] } {
  const { replicas } = ring.parameters;
  const walk: RingMember[] = [];
  for (let i = 0; i < ring.owners.length; i++) {
    const node = ring.members[ring.owners[(partition + i) % ring.owners.length]!]!;
    if (!walk.includes(node)) walk.push(node);
  }
  for (const other of ring.members) if (!walk.includes(other)) walk.push(other);
  const owners: RingMember[] = [];
  for (const node of walk) {
    if (owners.length < replicas && !owners.some(({ zone }) => zone === node.zone)) owners.push(node);
  }
  for (const node of walk) if (owners.length < replicas && !owners.includes(node)) owners.push(node);
  return {
    owners: owners.map(({ id }) => id),
    fallbacks: walk.filter((node) => !owners.includes(node)).map(({ id }) => id),
  };
}

const rings = fc
  .record({
    count: fc.integer({ min: 1, max: 9 }),
    zones: fc.integer({ min: 0, max: 5 }),
    replicas: fc.integer({ min: 1, max: 5 }),
  })
  .chain(({ count, zones, replicas }) =>
    fc
      .array(fc.nat({ max: count - 1 }), { minLength: 8, maxLength: 8 })
      .map((owners) => makeRing({ members: makeMembers(count, zones), owners, replicas })),
  );

describe("preferenceLists", () => {
  it("matches a clockwise walk for any owners, including repeated owners and members that own nothing", async () => {
    await fc.assert(
      fc.property(rings, (ring) => {
        const lists = preferenceLists(ring);
        const expected = lists.map((_, partition) => ({ partition, ...listByWalking(ring, partition) }));
        expect(lists).to.deep.equal(expected);
      }),
      { numRuns: scaled(500) },
    );
  });

  it("computes a partition's fallbacks lazily, and only once", () => {
    let walks = 0;
    const members = makeMembers(8);
    members.forEach = (...args) => (walks++, Array.prototype.forEach.apply(members, args));
    const lists = preferenceLists(makeRing({ members, owners: [0, 1, 2, 3, 4, 5, 6, 7] }));
    expect(walks, "while the lists are built").to.equal(0);
    const [list] = lists;
    expect(list!.fallbacks).to.equal(list!.fallbacks);
    expect(walks).to.equal(1);
  });

  it("wraps around from the last partition to the first", () => {
    const ring = makeRing({ members: makeMembers(8), owners: [0, 1, 2, 3, 4, 5, 6, 7] });
    expect(preferenceLists(ring)[7]).to.deep.equal({
      partition: 7,
      owners: [7, 0, 1].map(nodeId),
      fallbacks: [2, 3, 4, 5, 6].map(nodeId),
    });
  });

  it("skips a node whose zone is already used, and makes it the first fallback", () => {
    const members = [member(0, "a"), member(1, "a"), member(2, "b"), member(3, "c")];
    const ring = makeRing({ members, owners: [0, 1, 2, 3, 0, 1, 2, 3] });
    const [list] = preferenceLists(ring);
    expect(list!.owners).to.deep.equal([0, 2, 3].map(nodeId));
    expect(list!.fallbacks).to.deep.equal([1].map(nodeId));
  });

  it("takes nodes from repeated zones in walk order once all zones are used", () => {
    const members = [member(0, "a"), member(1, "a"), member(2, "a"), member(3, "b")];
    const ring = makeRing({ members, owners: [0, 1, 2, 3, 0, 1, 2, 3] });
    expect(preferenceLists(ring)[0]!.owners).to.deep.equal([0, 3, 1].map(nodeId));
  });

  it("includes every member exactly once in each list of a claimed ring", () => {
    const ring = makeRing({ members: makeMembers(100, 3) });
    for (const { owners, fallbacks } of preferenceLists(ring)) {
      expect(owners).to.have.length(3);
      expect(new Set([...owners, ...fallbacks]).size).to.equal(100);
    }
  });

  it("gives each member of a claimed ring N/S of the partitions, within 10% for four or more members", () => {
    for (const count of [4, 5, 8, 16]) {
      const replicas = preferenceLists(makeRing({ members: makeMembers(count) })).flatMap(
        ({ owners }) => owners,
      );
      for (const { id } of makeMembers(count)) {
        const owned = replicas.filter((owner) => owner === id).length;
        expect(owned / ((256 * 3) / count), `${count} members`).to.be.within(0.9, 1.1);
      }
    }
  });
});

describe("partition routes", () => {
  it("are the preference lists if no change is in progress", async () => {
    await fc.assert(
      fc.property(changeScenarios, ({ ring }) => {
        preferenceLists(ring).forEach((list, partition) =>
          expect(computeRoutes(ring)[partition]).to.deep.equal({
            read: list,
            writeSets: [list],
            writeOwners: list.owners,
          }),
        );
      }),
      { numRuns: scaled(5) },
    );
  });

  it("send reads to the previous owners until the cutover and to the next owners afterward, and writes to both", async () => {
    await fc.assert(
      fc.property(changeScenarios, ({ ring, request }) => {
        const before = preferenceLists(ring);
        const after = preferenceLists(ringAfter(ring, mustPlan(ring, request)));
        const { transfer, cutover } = applyChange(ring, request);
        const [transferRoutes, cutoverRoutes] = [computeRoutes(transfer), computeRoutes(cutover)];
        before.forEach((list, partition) => {
          const next = after[partition]!;
          const isMoved =
            new Set([...list.owners, ...next.owners]).size > list.owners.length ||
            next.owners.length < list.owners.length;
          expect(transferRoutes[partition]!.read.owners).to.deep.equal(list.owners);
          expect(cutoverRoutes[partition]!.read.owners).to.deep.equal(next.owners);
          const union = new Set([...list.owners, ...next.owners]);
          const both = list.owners.filter((id) => next.owners.includes(id));
          for (const { read, writeOwners, writeSets } of [
            transferRoutes[partition]!,
            cutoverRoutes[partition]!,
          ]) {
            const sets = writeSets.map(({ owners }) => owners);
            expect(sets).to.deep.equal(isMoved ? [list.owners, next.owners] : [read.owners]);
            expect(writeSets).to.include(read);
            expect(writeOwners).to.have.members([...union]);
            if (isMoved) expect(writeOwners.slice(0, both.length)).to.deep.equal(both);
            for (const { owners, fallbacks } of writeSets)
              expect([...owners, ...fallbacks]).to.have.members(transfer.members.map(({ id }) => id));
          }
        });
      }),
      { numRuns: scaled(6) },
    );
  });
});
