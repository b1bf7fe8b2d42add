import { expect } from "chai";
import { RecoveryProgress } from "../../../../../../node/core/repair/recovery/data-loss.ts";
import { type RoutingRing, computeRoutes } from "../../../../../../node/core/ring/preference-list.ts";
import type { Ring } from "../../../../../../node/core/ring/ring.ts";
import { join } from "../../reconfig/change-fixtures.ts";
import { applyChange } from "../../reconfig/step-fixtures.ts";
import { member, makeMembers, nodeId, makeRing } from "../../../../../support/virtual/ring-fixtures.ts";

const SELF = nodeId(0);

function ringViewWith(members: number): RoutingRing {
  return toRingView(makeRing({ members: makeMembers(members), partitions: 16 }));
}

function toRingView(ring: Ring): RoutingRing {
  const routes = computeRoutes(ring);
  return {
    current: () => ring,
    hash: () => "",
    preferenceList: (partition) => routes[partition]!.read,
    routes: (partition) => routes[partition]!,
  };
}

describe("RecoveryProgress", () => {
  it("counts each owned partition until it is synced with every peer replica", () => {
    const ring = ringViewWith(3);
    const progress = new RecoveryProgress(SELF, 2);
    const all = Array.from({ length: 16 }, (_, partition) => partition);
    expect(progress.count(ring)).to.equal(16);
    progress.compared(nodeId(1), all);
    expect([progress.count(ring), progress.peersRemaining(ring)]).to.deep.equal([16, [nodeId(2)]]);
    progress.compared(nodeId(2), all.slice(0, 15));
    expect([progress.count(ring), progress.peersRemaining(ring)]).to.deep.equal([1, [nodeId(2)]]);
    progress.compared(nodeId(2), all.slice(15));
    expect([progress.count(ring), progress.peersRemaining(ring)]).to.deep.equal([0, []]);
  });

  it("ignores partitions that this node does not own, and counts those that a new ring assigns to it", () => {
    const progress = new RecoveryProgress(SELF, 2);
    const five = ringViewWith(5);
    const owned = progress.count(five)!;
    expect(owned).to.be.within(1, 15);
    for (let n = 1; n < 5; n++) {
      const shared = Array.from({ length: 16 }, (_, p) => p).filter((p) =>
        [SELF, nodeId(n)].every((node) => five.preferenceList(p).owners.includes(node)),
      );
      progress.compared(nodeId(n), shared);
    }
    expect(progress.count(five)).to.equal(0);
    expect(progress.count(ringViewWith(3))).to.be.greaterThan(0);
  });

  it("counts incoming partitions until they are owned and synced, or the change is canceled", () => {
    const stable = makeRing({ members: makeMembers(3), partitions: 16 });
    const rings = applyChange(stable, join(member(3)));
    const progress = new RecoveryProgress(nodeId(3), 2);
    const gained = progress.count(toRingView(rings.transfer))!;
    expect(gained).to.be.within(1, 15);
    expect(progress.peersRemaining(toRingView(rings.transfer))).to.deep.equal([]);
    expect(progress.count(toRingView(rings.canceled))).to.equal(0);
    expect(progress.count(toRingView(rings.cutover))).to.equal(gained);
    const all = Array.from({ length: 16 }, (_, partition) => partition);
    for (const n of [0, 1, 2]) progress.compared(nodeId(n), all);
    expect(
      progress.count(toRingView(rings.transfer)),
      "a sync is not sufficient before the cutover",
    ).to.equal(gained);
    expect(progress.count(toRingView(rings.cutover))).to.equal(0);
  });

  it("has nothing remaining on a single node, and is unknown without a ring", () => {
    const progress = new RecoveryProgress(SELF, 2);
    expect(progress.count(ringViewWith(1))).to.equal(0);
    const none = { ...ringViewWith(1), current: () => undefined };
    expect(progress.count(none)).to.equal(undefined);
    expect(progress.peersRemaining(none)).to.deep.equal([]);
  });
});
