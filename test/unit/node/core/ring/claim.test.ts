import { expect } from "chai";
import * as fc from "fast-check";
import type { NodeId } from "../../../../../node/core/node-id.ts";
import { claim } from "../../../../../node/core/ring/claim.ts";
import type { RingMember } from "../../../../../node/core/ring/ring.ts";
import { scaled } from "../../../../support/property-defaults.ts";
import {
  countLoads,
  member,
  makeMembers,
  countWindowsWithDuplicates,
} from "../../../../support/virtual/ring-fixtures.ts";

const spread = (loads: readonly number[]): number => Math.max(...loads) - Math.min(...loads);
const share = (partitions: number, memberCount: number): number => Math.ceil(partitions / memberCount);

/**
 * Returns the owner ID of each partition. `members` are those of the new ring, and `before` lists the
 * previous owners.
 */
function ownersOf(
  members: readonly RingMember[],
  { partitions, replicas, before }: { partitions: number; replicas: number; before?: readonly NodeId[] },
): NodeId[] {
  const previous = before === undefined ? {} : { previousOwners: before };
  return claim({ partitions, replicas, members, ...previous }).map((index) => members[index]!.id);
}

const moves = (before: readonly NodeId[], after: readonly NodeId[]): number =>
  before.filter((owner, partition) => owner !== after[partition]).length;

const partitionCounts = fc.constantFrom(8, 16, 64, 256, 1024);
const replicaCounts = fc.integer({ min: 1, max: 7 });

describe("claim", () => {
  describe("a new ring", () => {
    it("balances loads to within one partition if there are no zones", async () => {
      await fc.assert(
        fc.property(
          partitionCounts,
          replicaCounts,
          fc.integer({ min: 1, max: 60 }),
          (partitions, replicas, count) => {
            const owners = claim({ partitions, replicas, members: makeMembers(count) });
            expect(owners).to.have.length(partitions);
            expect(spread(countLoads(owners, count))).to.be.at.most(1);
          },
        ),
      );
    });

    it("has N distinct owners in any N consecutive partitions, with wraparound, if ceil(Q/S) ≤ floor(Q/N)", async () => {
      await fc.assert(
        fc.property(
          partitionCounts,
          replicaCounts,
          fc.integer({ min: 1, max: 60 }),
          (partitions, replicas, count) => {
            fc.pre(Math.ceil(partitions / count) <= Math.floor(partitions / replicas));
            const owners = claim({ partitions, replicas, members: makeMembers(count) });
            expect(countWindowsWithDuplicates(owners, replicas)).to.equal(0);
          },
        ),
        { numRuns: scaled(300) },
      );
    });

    it("has N distinct zones in any N consecutive partitions if there are more than N zones of equal size", async () => {
      await fc.assert(
        fc.property(
          replicaCounts,
          fc.integer({ min: 1, max: 9 }),
          fc.integer({ min: 1, max: 5 }),
          (n, more, size) => {
            const members = makeMembers((n + more) * size, n + more);
            const owners = claim({ partitions: 256, replicas: n, members });
            expect(
              countWindowsWithDuplicates(
                owners.map((owner) => members[owner]!.zone),
                n,
              ),
            ).to.equal(0);
            expect(spread(countLoads(owners, members.length))).to.be.at.most(1);
          },
        ),
      );
    });

    it("caps each zone at a share of 1/N regardless of its size, and balances loads within each zone", async () => {
      await fc.assert(
        fc.property(fc.array(fc.integer({ min: 1, max: 9 }), { minLength: 4, maxLength: 7 }), (sizes) => {
          const members = sizes
            .flatMap((size, zone) => Array.from({ length: size }, () => zone))
            .map((zone, n) => member(n, `z${zone}`));
          const owners = claim({ partitions: 256, replicas: 3, members });
          const loads = countLoads(owners, members.length);
          sizes.forEach((_, zone) => {
            const ofZone = loads.filter((__, n) => members[n]!.zone === `z${zone}`);
            expect(spread(ofZone)).to.be.at.most(1);
            expect(ofZone.reduce((sum, load) => sum + load, 0)).to.be.at.most(Math.floor(256 / 3));
          });
          expect(
            countWindowsWithDuplicates(
              owners.map((owner) => members[owner]!.zone),
              3,
            ),
          ).to.equal(0);
        }),
      );
    });

    it("with N zones repeats a zone in only two windows, because 256 is not divisible by three", () => {
      const members = makeMembers(9, 3);
      const owners = claim({ partitions: 256, replicas: 3, members });
      expect(
        countWindowsWithDuplicates(
          owners.map((owner) => members[owner]!.zone),
          3,
        ),
      ).to.equal(2);
      expect(countWindowsWithDuplicates(owners, 3)).to.equal(0);
    });

    it("with two zones has both in any three consecutive partitions, on distinct members if there are at least four", () => {
      for (const count of [4, 5, 6, 7, 8, 13, 40]) {
        const members = makeMembers(count, 2);
        const owners = claim({ partitions: 256, replicas: 3, members });
        const zones = owners.map((owner) => members[owner]!.zone);
        const violations = zones.filter(
          (zone, i) => zone === zones[(i + 1) % 256] && zone === zones[(i + 2) % 256],
        );
        expect(violations, `${count} members`).to.have.length(0);
        expect(countWindowsWithDuplicates(owners, 3), `${count} members`).to.equal(0);
      }
    });
  });

  describe("a changed ring", () => {
    const settings = { partitions: 256, replicas: 3 };

    it("keeps its owners if the members are unchanged", async () => {
      await fc.assert(
        fc.property(fc.integer({ min: 1, max: 40 }), fc.integer({ min: 0, max: 5 }), (count, zones) => {
          const members = makeMembers(count, zones);
          const before = ownersOf(members, settings);
          expect(ownersOf(members, { ...settings, before })).to.deep.equal(before);
        }),
      );
    });

    it("moves only a joining member's share, and only to that member", () => {
      for (let count = 3; count <= 60; count++) {
        const before = ownersOf(makeMembers(count), settings);
        const members = makeMembers(count + 1);
        const after = ownersOf(members, { ...settings, before });
        expect(moves(before, after), `${count} members`).to.be.at.most(share(256, count + 1));
        expect(after.every((owner, i) => owner === before[i] || owner === members[count]!.id)).to.equal(true);
        expect(countWindowsWithDuplicates(after, 3), `${count} members`).to.equal(0);
      }
    });

    it("moves a leaving member's partitions, and at most one more share to repair violations", async () => {
      await fc.assert(
        fc.property(fc.integer({ min: 2, max: 40 }), fc.nat(), (count, pick) => {
          const members = makeMembers(count);
          const before = ownersOf(members, settings);
          const leaver = members[pick % count]!;
          const leaverLoad = before.filter((owner) => owner === leaver.id).length;
          const after = ownersOf(
            members.filter(({ id }) => id !== leaver.id),
            { ...settings, before },
          );
          expect(after).not.to.include(leaver.id);
          expect(moves(before, after)).to.be.within(leaverLoad, leaverLoad + share(256, count - 1));
        }),
      );
    });

    it("keeps N consecutive owners distinct and loads balanced through any joins and leaves above 2N members", async () => {
      const steps = fc.array(fc.oneof(fc.constant("join"), fc.nat({ max: 30 })), {
        minLength: 1,
        maxLength: 25,
      });
      await fc.assert(
        fc.property(fc.integer({ min: 1, max: 4 }), steps, (replicas, changes) => {
          const minMembers = 2 * replicas + 1;
          let members = makeMembers(minMembers + 2);
          let before = ownersOf(members, { partitions: 256, replicas });
          let nextId = members.length;
          for (const change of changes) {
            if (change !== "join" && members.length === minMembers) continue;
            if (change === "join") members = [...members, member(nextId++)];
            else members = members.filter((_, i) => i !== change % members.length);
            const after = ownersOf(members, { partitions: 256, replicas, before });
            expect(countWindowsWithDuplicates(after, replicas)).to.equal(0);
            const loads = members.map(({ id }) => after.filter((owner) => owner === id).length);
            expect(spread(loads)).to.be.at.most(1);
            expect(moves(before, after)).to.be.at.most(2 * share(256, members.length) + 1);
            before = after;
          }
        }),
        { numRuns: scaled(60) },
      );
    });

    it("keeps three zones apart in all but a few windows while members join and leave one at a time", () => {
      let before = ownersOf(makeMembers(3, 3), settings);
      for (const count of [4, 5, 6, 7, 8, 9, 10, 9, 8, 7, 6, 5, 4, 3]) {
        const members = makeMembers(count, 3);
        const after = ownersOf(members, { ...settings, before });
        const zoneOf = new Map(members.map(({ id, zone }) => [id, zone]));
        expect(
          countWindowsWithDuplicates(
            after.map((owner) => zoneOf.get(owner)),
            3,
          ),
          `${count} members`,
        ).to.be.at.most(6);
        before = after;
      }
    });

    it("moves nothing between zones when a member joins a zone that is at its cap", () => {
      const before = ownersOf(makeMembers(3, 3), settings);
      const members = makeMembers(4, 3);
      const after = ownersOf(members, { ...settings, before });
      const zoneOf = new Map(members.map(({ id, zone }) => [id, zone]));
      expect(after.map((owner) => zoneOf.get(owner))).to.deep.equal(before.map((owner) => zoneOf.get(owner)));
      expect(moves(before, after)).to.be.within(42, 43);
    });
  });

  it("does not depend on the order of the members", async () => {
    const scenario = fc.integer({ min: 1, max: 30 }).chain((count) =>
      fc.tuple(
        fc.integer({ min: 0, max: 4 }).map((zones) => makeMembers(count, zones)),
        fc.shuffledSubarray([...Array(count).keys()], { minLength: count }),
      ),
    );
    await fc.assert(
      fc.property(scenario, ([members, order]) => {
        const shuffled = order.map((n) => members[n]!);
        const input = { partitions: 128, replicas: 3 };
        const before = ownersOf(makeMembers(7, 3), input);
        expect(claim({ ...input, members: shuffled })).to.deep.equal(claim({ ...input, members }));
        expect(claim({ ...input, members: shuffled, previousOwners: before })).to.deep.equal(
          claim({ ...input, members, previousOwners: before }),
        );
      }),
    );
  });

  it("supports rings with fewer members than replicas", () => {
    expect(new Set(claim({ partitions: 8, replicas: 3, members: makeMembers(1) }))).to.deep.equal(
      new Set([0]),
    );
    expect(countLoads(claim({ partitions: 8, replicas: 3, members: makeMembers(2) }), 2)).to.deep.equal([
      4, 4,
    ]);
  });

  it("plans a join to 1,000 members and 4,096 partitions with few moves", () => {
    const settings = { partitions: 4096, replicas: 3 };
    const before = ownersOf(makeMembers(1000, 3), settings);
    const after = ownersOf(makeMembers(1001, 3), { ...settings, before });
    expect(moves(before, after)).to.be.at.most(10);
  });

  it("rejects a duplicate member, and previous owners for a different partition count", () => {
    const twice = [member(1), member(1)];
    expect(() => claim({ partitions: 8, replicas: 3, members: twice })).to.throw("twice");
    expect(() => claim({ partitions: 8, replicas: 3, members: [] })).to.throw("at least one member");
    const short = { partitions: 8, replicas: 3, members: makeMembers(1), previousOwners: [member(1).id] };
    expect(() => claim(short)).to.throw("1 previous owners for 8 partitions");
  });
});
