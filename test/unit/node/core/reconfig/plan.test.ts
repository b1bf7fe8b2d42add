import { expect } from "chai";
import * as fc from "fast-check";
import {
  type ChangeRequest,
  MAX_CHANGED_NODES,
  planChange,
  previewChange,
  validateChange,
} from "../../../../../node/core/reconfig/plan.ts";
import { preferenceLists } from "../../../../../node/core/ring/preference-list.ts";
import type { Ring, RingChange } from "../../../../../node/core/ring/ring.ts";
import { scaled } from "../../../../support/property-defaults.ts";
import { countLoads, makeMembers, makeRing, member } from "../../../../support/virtual/ring-fixtures.ts";
import { changeScenarios, join, leave, mustPlan, replace, ringAfter } from "./change-fixtures.ts";

const spread = (loads: readonly number[]): number => Math.max(...loads) - Math.min(...loads);

describe("change plan", () => {
  it("gives every partition min(N, members) distinct owners, in distinct zones where possible", async () => {
    await fc.assert(
      fc.property(changeScenarios, ({ ring, request }) => {
        const after = ringAfter(ring, mustPlan(ring, request));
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

  it("assigns no partition to a leaving node, and balances loads to within one inside each zone", async () => {
    await fc.assert(
      fc.property(changeScenarios, ({ ring, request }) => {
        fc.pre(request.type !== "replace");
        const plan = mustPlan(ring, request);
        for (const id of request.leaving) expect(plan.nextOwners).not.to.include(id);
        const { members, owners } = ringAfter(ring, plan);
        const loads = countLoads(owners, members.length);
        for (const zone of new Set(members.map((listed) => listed.zone)))
          expect(spread(loads.filter((_, n) => members[n]!.zone === zone))).to.be.at.most(1);
      }),
      { numRuns: scaled(40) },
    );
  });

  it("does not depend on the order of the nodes in the request", async () => {
    await fc.assert(
      fc.property(changeScenarios, ({ ring, request: { type, joining, leaving } }) => {
        const plan = mustPlan(ring, { type, joining, leaving });
        const reversed = { type, joining: [...joining].reverse(), leaving: [...leaving].reverse() };
        expect(mustPlan(ring, reversed).nextOwners).to.deep.equal(plan.nextOwners);
      }),
      { numRuns: scaled(40) },
    );
  });

  it("gives a replacement in the same zone the old node's partitions and moves nothing else", () => {
    for (const zones of [0, 3]) {
      const members = makeMembers(7, zones);
      const ring = makeRing({ members });
      const [leaving, secondLeaving] = [members[2]!, members[5]!];
      const [joining, secondJoining] = [member(90, leaving.zone), member(91, secondLeaving.zone)];
      const { nextOwners } = mustPlan(ring, replace([leaving, secondLeaving], [joining, secondJoining]));
      nextOwners.forEach((id, partition) => {
        const before = members[ring.owners[partition]!]!.id;
        expect(id).to.equal(
          before === leaving.id ? joining.id : before === secondLeaving.id ? secondJoining.id : before,
        );
      });
    }
  });

  it("keeps replicas in distinct zones if the replacement is in a different zone", () => {
    const members = makeMembers(9, 3);
    const ring = makeRing({ members });
    const after = ringAfter(ring, mustPlan(ring, replace([members[0]!], [member(90, "zone-1")])));
    const zoneOf = new Map(after.members.map(({ id, zone }) => [id, zone]));
    for (const { owners } of preferenceLists(after))
      expect(new Set(owners.map((id) => zoneOf.get(id))).size).to.equal(3);
  });

  it("restores the old members and nearly the old owners when a node joins and then leaves", async () => {
    await fc.assert(
      fc.property(fc.integer({ min: 3, max: 40 }), fc.integer({ min: 0, max: 3 }), (count, zones) => {
        const members = makeMembers(count, zones);
        const ring = makeRing({ members });
        const newcomer = member(900, zones === 0 ? "" : "zone-0");
        const grown = ringAfter(ring, mustPlan(ring, join(newcomer)));
        const shrunk = ringAfter(grown, mustPlan(grown, leave(newcomer)));
        expect(shrunk.members).to.deep.equal(members);
        const reassigned = shrunk.owners.filter(
          (owner, partition) => owner !== ring.owners[partition],
        ).length;
        // The new node's partitions do not necessarily return to their original owners.
        expect(reassigned).to.be.at.most(Math.ceil((256 / count) * 1.5));
      }),
      { numRuns: scaled(40) },
    );
  });

  it("rejects an invalid change", () => {
    const ring = makeRing({ members: makeMembers(3) });
    expect(planChange(ring, leave(member(0)))).to.include({ kind: "failed", code: "too_few_members" });
  });
});

const previewOf = (ring: Ring, request: ChangeRequest) => previewChange(ring, mustPlan(ring, request));

describe("change preview", () => {
  it("lists exactly the replicas that each node gains", async () => {
    await fc.assert(
      fc.property(changeScenarios, ({ ring, request }) => {
        const plan = mustPlan(ring, request);
        const { transfers, minReplicasMoved, nodes } = previewChange(ring, plan);
        const replicaSets = preferenceLists(ring).map(({ owners }) => new Set(owners));
        for (const { partition, from, to } of transfers) {
          expect(replicaSets[partition]!.has(to)).to.equal(false);
          replicaSets[partition]!.add(to);
          if (from !== undefined) expect(replicaSets[partition]!.delete(from)).to.equal(true);
        }
        const after = preferenceLists(ringAfter(ring, plan)).map(({ owners }) => new Set(owners));
        replicaSets.forEach((owners, partition) =>
          expect([...owners]).to.include.members([...after[partition]!]),
        );
        expect(transfers.length).to.be.at.least(minReplicasMoved);
        const sum = (counts: readonly number[]): number => counts.reduce((a, b) => a + b, 0);
        expect(sum(nodes.map(({ owned }) => owned.after))).to.equal(ring.parameters.partitions);
        expect(sum(nodes.map(({ replicas }) => replicas.after))).to.equal(sum(after.map(({ size }) => size)));
      }),
      { numRuns: scaled(20) },
    );
  });

  it("moves at most 1.1 times the minimum when one or two nodes join or leave a typical zone layout", () => {
    // Either no zones or N zones, with Q=256 and N=3. As in a StatefulSet, the last members join and leave,
    // and zones are assigned round-robin.
    for (const zones of [0, 3]) {
      for (let count = 3; count <= 60; count += count < 12 ? 1 : 4) {
        for (const delta of [1, 2]) {
          const all = makeMembers(count + delta, zones);
          const small = makeRing({ members: all.slice(0, count) });
          const grow = previewOf(small, join(...all.slice(count)));
          const grown = ringAfter(small, mustPlan(small, join(...all.slice(count))));
          const shrink = previewOf(grown, leave(...all.slice(count)));
          for (const [step, { transfers, minReplicasMoved }] of Object.entries({ grow, shrink }))
            expect(
              transfers.length / minReplicasMoved,
              `${step}, ${zones} zones, ${count} and ${delta}`,
            ).to.be.at.most(1.1);
        }
      }
    }
  });

  it("moves exactly the minimum when scaling from three nodes to five and back", () => {
    const all = makeMembers(5);
    const three = makeRing({ members: all.slice(0, 3) });
    const grow = mustPlan(three, join(...all.slice(3)));
    const preview = previewChange(three, grow);
    expect(preview.transfers).to.have.length(preview.minReplicasMoved);
    expect(preview.minReplicasMoved).to.equal(306);
    const five = ringAfter(three, grow);
    const shrinkPreview = previewOf(five, leave(...all.slice(3)));
    expect(shrinkPreview.transfers).to.have.length(306);
    expect(shrinkPreview.minReplicasMoved).to.equal(306);
  });

  it("moves exactly the replaced node's replicas to its replacement", () => {
    const members = makeMembers(6);
    const ring = makeRing({ members });
    const { transfers, nodes, minReplicasMoved } = previewOf(ring, replace([members[1]!], [member(90)]));
    const leaving = nodes.find(({ id }) => id === members[1]!.id)!;
    expect(leaving.replicas.after).to.equal(0);
    expect(transfers).to.have.length(leaving.replicas.before);
    expect(minReplicasMoved).to.equal(leaving.replicas.before);
    for (const { from, to } of transfers) expect([from, to]).to.deep.equal([members[1]!.id, member(90).id]);
  });

  it("lists no source if a partition only gains a replica", () => {
    const ring = makeRing({ members: makeMembers(2) });
    const { transfers } = previewOf(ring, join(member(2)));
    expect(transfers).to.have.length(256);
    expect(transfers.every(({ from }) => from === undefined)).to.equal(true);
  });

  it("sums the bytes to move if the partition sizes are known", () => {
    const ring = makeRing({ members: makeMembers(3), partitions: 64 });
    const plan = mustPlan(ring, join(member(3)));
    expect(previewChange(ring, plan).bytesMoved).to.equal(undefined);
    const { transfers, bytesMoved } = previewChange(ring, plan, new Array<number>(64).fill(10));
    expect(bytesMoved).to.equal(transfers.length * 10);
  });
});

describe("ring change validation", () => {
  const members = makeMembers(4);
  const ring = makeRing({ members, partitions: 64 });
  const [a, b] = members;
  const [x, y] = [member(90), member(91)];
  const change: RingChange = { changeId: "c-7", type: "join", phase: "transfer", nextOwners: ring.owners };

  it("accepts a change that leaves at least N members", () => {
    for (const request of [join(x, y), leave(a!), replace([a!, b!], [x, y])])
      expect(validateChange(ring, request)).to.equal(undefined);
  });

  it("allows a join or a replace but no leave in a ring with fewer than N members", () => {
    const small = makeRing({ members: makeMembers(2), partitions: 64 });
    expect(validateChange(small, join(x))).to.equal(undefined);
    expect(validateChange(small, replace([a!], [x]))).to.equal(undefined);
    expect(validateChange(small, leave(a!))).to.include({ code: "too_few_members" });
  });

  const many = Array.from({ length: MAX_CHANGED_NODES + 1 }, (_, n) => member(1_000 + n));
  const cases = [
    [
      "another change is in progress",
      { ring: { ...ring, change }, request: join(x) },
      "change_in_progress",
      /c-7/,
    ],
    ["it lists no nodes", { ring, request: join() }, "nothing_to_change", /join request lists no nodes/],
    [
      "a join lists leaving nodes",
      { ring, request: { ...leave(a!), type: "join" } },
      "invalid_change_type",
      /replace/,
    ],
    [
      "a leave lists joining nodes",
      { ring, request: { ...join(x), type: "leave" } },
      "invalid_change_type",
      /replace/,
    ],
    [
      "it replaces one node with two",
      { ring, request: replace([a!], [x, y]) },
      "replacement_count_mismatch",
      /got 1 leaving and 2 joining/,
    ],
    ["it lists a node twice", { ring, request: join(x, x) }, "duplicate_node", new RegExp(x.id)],
    [
      "it replaces a node with itself",
      { ring, request: replace([a!], [a!]) },
      "duplicate_node",
      new RegExp(a!.id),
    ],
    [
      "a joining node is already a member",
      { ring, request: join(x, a!) },
      "already_member",
      new RegExp(a!.id),
    ],
    ["a leaving node is not a member", { ring, request: leave(x) }, "unknown_node", new RegExp(x.id)],
    [
      "fewer than N members would remain",
      { ring, request: leave(a!, b!) },
      "too_few_members",
      /2 members .* 3 replicas/,
    ],
    ["it lists too many nodes", { ring, request: join(...many) }, "too_many_members", /501/],
  ] as const;
  for (const [title, { ring: current, request }, code, message] of cases) {
    it(`rejects a change if ${title}`, () => {
      const error = validateChange(current, request);
      expect(error).to.include({ kind: "failed", code });
      expect(error?.message).to.match(message);
    });
  }
});
