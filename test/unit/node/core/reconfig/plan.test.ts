import { expect } from "chai";
import fc from "fast-check";
import { type ChangeRequest, planChange, previewChange } from "../../../../../node/core/reconfig/plan.ts";
import { preferenceLists } from "../../../../../node/core/ring/preference-list.ts";
import type { Ring } from "../../../../../node/core/ring/ring.ts";
import { scaled } from "../../../../property-defaults.ts";
import { join, leave, planned, replace, ringAfter, scenes } from "./change-scenes.ts";
import { loadsOf, member, membersOf, ringOf } from "./made-ring.ts";

const spread = (loads: readonly number[]): number => Math.max(...loads) - Math.min(...loads);

describe("change plan", () => {
  it("keeps min(N, members) distinct owners of every partition, in distinct zones while there are enough", () => {
    fc.assert(
      fc.property(scenes, ({ ring, request }) => {
        const after = ringAfter(ring, planned(ring, request));
        const zoneOf = new Map(after.members.map(({ id, zone }) => [id, zone]));
        const { replicas } = ring.parameters;
        for (const { owners } of preferenceLists(after)) {
          expect(new Set(owners).size).to.equal(Math.min(replicas, after.members.length));
          const zones = new Set(owners.map((id) => zoneOf.get(id)));
          expect(zones.size).to.equal(Math.min(owners.length, new Set(zoneOf.values()).size));
        }
      }),
      { numRuns: scaled(40) },
    );
  });

  it("gives no partition to a node that leaves, and leaves loads within one of each other inside a zone", () => {
    fc.assert(
      fc.property(scenes, ({ ring, request }) => {
        fc.pre(request.type !== "replace");
        const plan = planned(ring, request);
        for (const id of request.leaving) expect(plan.nextOwners).not.to.include(id);
        const { members, owners } = ringAfter(ring, plan);
        const loads = loadsOf(owners, members.length);
        for (const zone of new Set(members.map((listed) => listed.zone)))
          expect(spread(loads.filter((_, n) => members[n]!.zone === zone))).to.be.at.most(1);
      }),
      { numRuns: scaled(40) },
    );
  });

  it("is a function of ring and request, whatever the order in which the nodes are named", () => {
    fc.assert(
      fc.property(scenes, ({ ring, request: { type, joining, leaving } }) => {
        const plan = planned(ring, { type, joining, leaving });
        const reversed = { type, joining: [...joining].reverse(), leaving: [...leaving].reverse() };
        expect(planned(ring, reversed).nextOwners).to.deep.equal(plan.nextOwners);
      }),
      { numRuns: scaled(40) },
    );
  });

  it("puts a replacing node of the same zone in the other's place and moves nothing else", () => {
    for (const zones of [0, 3]) {
      const members = membersOf(7, zones);
      const ring = ringOf({ members });
      const [gone, also] = [members[2]!, members[5]!];
      const [fresh, second] = [member(90, gone.zone), member(91, also.zone)];
      const { nextOwners } = planned(ring, replace([gone, also], [fresh, second]));
      nextOwners.forEach((id, partition) => {
        const before = members[ring.owners[partition]!]!.id;
        expect(id).to.equal(before === gone.id ? fresh.id : before === also.id ? second.id : before);
      });
    }
  });

  it("keeps zones apart where the replacing node is in another zone", () => {
    const members = membersOf(9, 3);
    const ring = ringOf({ members });
    const after = ringAfter(ring, planned(ring, replace([members[0]!], [member(90, "zone-1")])));
    const zoneOf = new Map(after.members.map(({ id, zone }) => [id, zone]));
    for (const { owners } of preferenceLists(after))
      expect(new Set(owners.map((id) => zoneOf.get(id))).size).to.equal(3);
  });

  it("comes back to the old members when a node that joined leaves, and to nearly the old owners", () => {
    fc.assert(
      fc.property(fc.integer({ min: 3, max: 40 }), fc.integer({ min: 0, max: 3 }), (count, zones) => {
        const members = membersOf(count, zones);
        const ring = ringOf({ members });
        const newcomer = member(900, zones === 0 ? "" : "zone-0");
        const grown = ringAfter(ring, planned(ring, join(newcomer)));
        const shrunk = ringAfter(grown, planned(grown, leave(newcomer)));
        expect(shrunk.members).to.deep.equal(members);
        const others = shrunk.owners.filter((owner, partition) => owner !== ring.owners[partition]).length;
        // The new node's partitions do not necessarily return to their original owners.
        expect(others).to.be.at.most(Math.ceil((256 / count) * 1.5));
      }),
      { numRuns: scaled(40) },
    );
  });

  it("refuses what the ring does not allow", () => {
    const ring = ringOf({ members: membersOf(3) });
    expect(planChange(ring, leave(member(0)))).to.include({ kind: "failed", code: "too_few_members" });
  });
});

const previewOf = (ring: Ring, request: ChangeRequest) => previewChange(ring, planned(ring, request));

describe("change preview", () => {
  it("lists each copy that a node has afterwards and not before, and nothing else", () => {
    fc.assert(
      fc.property(scenes, ({ ring, request }) => {
        const plan = planned(ring, request);
        const { transfers, minReplicasMoved, nodes } = previewChange(ring, plan);
        const held = preferenceLists(ring).map(({ owners }) => new Set(owners));
        for (const { partition, from, to } of transfers) {
          expect(held[partition]!.has(to)).to.equal(false);
          held[partition]!.add(to);
          if (from !== undefined) expect(held[partition]!.delete(from)).to.equal(true);
        }
        const after = preferenceLists(ringAfter(ring, plan)).map(({ owners }) => new Set(owners));
        held.forEach((owners, partition) => expect([...owners]).to.include.members([...after[partition]!]));
        expect(transfers.length).to.be.at.least(minReplicasMoved);
        const sum = (counts: readonly number[]): number => counts.reduce((a, b) => a + b, 0);
        expect(sum(nodes.map(({ owned }) => owned.after))).to.equal(ring.parameters.partitions);
        expect(sum(nodes.map(({ copies }) => copies.after))).to.equal(sum(after.map(({ size }) => size)));
      }),
      { numRuns: scaled(20) },
    );
  });

  it("moves at most 1.1 of the least for joins and leaves of one or two nodes, with zones as usual", () => {
    // Either no zones or N zones, with Q=256 and N=3. As in a StatefulSet, the last members join and leave,
    // and zones are assigned round-robin.
    for (const zones of [0, 3]) {
      for (let count = 3; count <= 60; count += count < 12 ? 1 : 4) {
        for (const more of [1, 2]) {
          const all = membersOf(count + more, zones);
          const small = ringOf({ members: all.slice(0, count) });
          const grow = previewOf(small, join(...all.slice(count)));
          const grown = ringAfter(small, planned(small, join(...all.slice(count))));
          const shrink = previewOf(grown, leave(...all.slice(count)));
          for (const [step, { transfers, minReplicasMoved }] of Object.entries({ grow, shrink }))
            expect(
              transfers.length / minReplicasMoved,
              `${step}, ${zones} zones, ${count} and ${more}`,
            ).to.be.at.most(1.1);
        }
      }
    }
  });

  it("moves from three nodes to five and back exactly what must move", () => {
    const all = membersOf(5);
    const three = ringOf({ members: all.slice(0, 3) });
    const grow = planned(three, join(...all.slice(3)));
    const there = previewChange(three, grow);
    expect(there.transfers).to.have.length(there.minReplicasMoved);
    expect(there.minReplicasMoved).to.equal(306);
    const five = ringAfter(three, grow);
    const back = previewOf(five, leave(...all.slice(3)));
    expect(back.transfers).to.have.length(306);
    expect(back.minReplicasMoved).to.equal(306);
  });

  it("moves for a replace what the leaving node had, to the one in its place", () => {
    const members = membersOf(6);
    const ring = ringOf({ members });
    const { transfers, nodes, minReplicasMoved } = previewOf(ring, replace([members[1]!], [member(90)]));
    const gone = nodes.find(({ id }) => id === members[1]!.id)!;
    expect(gone.copies.after).to.equal(0);
    expect(transfers).to.have.length(gone.copies.before);
    expect(minReplicasMoved).to.equal(gone.copies.before);
    for (const { from, to } of transfers) expect([from, to]).to.deep.equal([members[1]!.id, member(90).id]);
  });

  it("names no giver where a partition only gains a copy", () => {
    const ring = ringOf({ members: membersOf(2) });
    const { transfers } = previewOf(ring, join(member(2)));
    expect(transfers).to.have.length(256);
    expect(transfers.every(({ from }) => from === undefined)).to.equal(true);
  });

  it("sums up the bytes of what moves, where they are known", () => {
    const ring = ringOf({ members: membersOf(3), partitions: 64 });
    const plan = planned(ring, join(member(3)));
    expect(previewChange(ring, plan).bytesMoved).to.equal(undefined);
    const { transfers, bytesMoved } = previewChange(ring, plan, new Array<number>(64).fill(10));
    expect(bytesMoved).to.equal(transfers.length * 10);
  });
});
