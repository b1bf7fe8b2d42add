import { expect } from "chai";
import * as fc from "fast-check";
import { checkRing, parseRing, encodeRing, RingInvalid } from "../../../../../node/core/ring/document.ts";
import { preferenceLists } from "../../../../../node/core/ring/preference-list.ts";
import {
  fence,
  isAdmitted,
  mayAcknowledgeUnlisted,
  ringAt,
  membershipStateOf,
  votersOf,
} from "../../../../../node/core/ring/ring.ts";
import { scaled } from "../../../../support/property-defaults.ts";
import { join, leave, mustPlan, ringAfter, changeScenarios } from "../reconfig/change-fixtures.ts";
import { applyChange, mustApplyStep } from "../reconfig/step-fixtures.ts";
import { member, makeMembers, makeRing, ringStoreId } from "../../../../support/virtual/ring-fixtures.ts";

const textOf = (bytes: Uint8Array): string => new TextDecoder().decode(bytes);
const small = makeRing({ members: makeMembers(2), owners: [0, 1, 0, 1, 0, 1, 0, 1], replicas: 2 });
const [a] = small.members.map(({ id }) => id);

describe("a ring during a change", () => {
  it("has a stable canonical encoding during a join", () => {
    const { transfer } = applyChange(small, join(member(2)));
    const listed = (n: number, state: string): string =>
      `{"id":"${member(n).id}","zone":"","state":"${state}","ringStore":"${ringStoreId(member(n).id)}"}`;
    const nextOwners = JSON.stringify(transfer.change!.nextOwners);
    expect(textOf(encodeRing(transfer))).to.equal(
      '{"format":1,"clusterId":"test","generation":0,"epoch":2,' +
        '"parameters":{"partitions":8,"replicas":2,"hash":"md5","leafFormat":1},"featureLevel":1,' +
        `"members":[${listed(0, "active")},${listed(1, "active")},${listed(2, "joining")}],` +
        '"owners":[0,1,0,1,0,1,0,1],' +
        `"change":{"changeId":"change-1","type":"join","phase":"transfer","nextOwners":${nextOwners}},` +
        '"minAcceptedEpoch":2}',
    );
  });

  it("round-trips through its encoding", async () => {
    await fc.assert(
      fc.property(changeScenarios, ({ ring, request }) => {
        for (const epoch of Object.values(applyChange(ring, request)))
          expect(parseRing(encodeRing(epoch))).to.deep.equal(epoch);
      }),
      { numRuns: scaled(15) },
    );
  });

  it('provides the owners of the original ring as "before", and those of the resulting ring as "after"', async () => {
    await fc.assert(
      fc.property(changeScenarios, ({ ring, request }) => {
        const stable = ringAfter(ring, mustPlan(ring, request));
        const { transfer, cutover, ended, canceled } = applyChange(ring, request);
        for (const during of [transfer, cutover]) {
          expect(preferenceLists(ringAt(during, "before"))).to.deep.equal(preferenceLists(ring));
          expect(preferenceLists(ringAt(during, "after"))).to.deep.equal(preferenceLists(stable));
        }
        expect(preferenceLists(ended)).to.deep.equal(preferenceLists(stable));
        expect(preferenceLists(canceled)).to.deep.equal(preferenceLists(ring));
      }),
      { numRuns: scaled(15) },
    );
  });

  it("does not make a joining node an owner before the change, even if it would add a zone", () => {
    const zoned = [member(0, "a"), member(1, "b"), member(2, "a")];
    const { transfer } = applyChange(makeRing({ members: zoned }), join(member(3, "c")));
    for (const { owners } of preferenceLists(ringAt(transfer, "before")))
      expect(owners).to.not.include(member(3).id);
    expect(preferenceLists(transfer).some(({ owners }) => owners.includes(member(3).id))).to.equal(true);
  });

  it("has the previous members as voters until the cutover, and the next members afterward", () => {
    const ring = makeRing({ members: makeMembers(5), partitions: 64 });
    const idsOf = (document: typeof ring): string[] => votersOf(document).map(({ id }) => id);
    const grown = applyChange(ring, join(member(5), member(6)));
    expect(idsOf(grown.transfer)).to.deep.equal(makeMembers(5).map(({ id }) => id));
    expect(idsOf(grown.cutover)).to.deep.equal(makeMembers(7).map(({ id }) => id));
    const shrunk = applyChange(ring, leave(member(3), member(4)));
    expect(idsOf(shrunk.transfer)).to.deep.equal(makeMembers(5).map(({ id }) => id));
    expect(idsOf(shrunk.cutover)).to.deep.equal(makeMembers(3).map(({ id }) => id));
    expect(idsOf(shrunk.ended)).to.deep.equal(makeMembers(3).map(({ id }) => id));
  });

  it("admits a member only with its listed ring store", () => {
    expect([isAdmitted(small, a!, ringStoreId(a!)), isAdmitted(small, a!, ringStoreId(a!, 1))]).to.deep.equal(
      [true, false],
    );
    expect(isAdmitted(small, member(7).id, ringStoreId(member(7).id))).to.equal(false);
  });

  it("waives admission if too few other members still have their listed ring stores", () => {
    const idsOf = (ns: number[]) => ns.map((n) => member(n).id);
    const isWaived = (members: number, self: number, lost: number[]): boolean =>
      mayAcknowledgeUnlisted(
        makeRing({ members: makeMembers(members), partitions: 8 }),
        member(self).id,
        (id) => idsOf(lost).includes(id),
      );
    expect([isWaived(3, 0, [0]), isWaived(3, 0, [0, 1])]).to.deep.equal([false, true]);
    expect([isWaived(5, 4, [3, 4]), isWaived(5, 4, [2, 3, 4])]).to.deep.equal([false, true]);
    expect([isWaived(1, 0, [0]), isWaived(2, 0, [0]), isWaived(4, 0, [0])]).to.deep.equal([
      true,
      true,
      false,
    ]);
    const { transfer } = applyChange(small, join(member(2)));
    expect(
      mayAcknowledgeUnlisted(transfer, member(2).id, (id) => id === member(2).id),
      "it is only joining",
    ).to.equal(false);
  });

  it("reports a node's membership state, or that it has left", () => {
    const { transfer, ended } = applyChange(small, join(member(2)));
    expect(membershipStateOf(transfer, member(2).id)).to.equal("joining");
    expect(membershipStateOf(ended, member(2).id)).to.equal("active");
    expect(membershipStateOf(small, member(2).id)).to.equal("left");
  });

  describe("is rejected with the name of the field if", () => {
    const { transfer } = applyChange(small, join(member(2)));
    const replaced = applyChange(makeRing({ members: makeMembers(3), partitions: 8 }), {
      type: "replace",
      joining: [member(3)],
      leaving: [member(0).id],
    }).transfer;
    const [first, ...others] = transfer.members;
    const cases: readonly (readonly [string, string, object])[] = [
      [
        "a ring store is missing",
        "members[0].ringStore",
        { members: [{ ...first, ringStore: undefined }, ...others] },
      ],
      [
        "a ring store ID is not 16 hex digits",
        "members[0].ringStore",
        { members: [{ ...first, ringStore: "x" }, ...others] },
      ],
      ["its minimum accepted epoch is in the future", "minAcceptedEpoch", { minAcceptedEpoch: 4 }],
      ["its minimum accepted epoch is missing", "minAcceptedEpoch", { minAcceptedEpoch: undefined }],
      ["a member is joining without a change", "members[2].state", { change: null }],
      ["its change has an empty ID", "change.changeId", { change: { ...transfer.change, changeId: "" } }],
      ["its phase is unknown", "change.phase", { change: { ...transfer.change, phase: "moving" } }],
      ["a joining node is a current owner", "owners[0]", { owners: [2, 1, 0, 1, 0, 1, 0, 1] }],
      [
        "its change has too few next owners",
        "change.nextOwners",
        { change: { ...transfer.change, nextOwners: [0] } },
      ],
      [
        "no member is joining or leaving",
        "members",
        { members: transfer.members.map((listedMember) => ({ ...listedMember, state: "active" })) },
      ],
    ];
    for (const [title, field, fault] of cases) {
      it(title, () => {
        expect(() => checkRing({ ...transfer, ...fault }))
          .to.throw(RingInvalid)
          .with.property("field", field);
      });
    }

    it("a leaving node is a next owner, or the document is not an object", () => {
      const change = { ...replaced.change!, nextOwners: [0, 0, 0, 0, 0, 0, 0, 0] };
      expect(() => checkRing({ ...replaced, change }))
        .to.throw(RingInvalid)
        .with.property("field", "change.nextOwners[0]");
      for (const value of [null, 7, "ring", []]) expect(() => checkRing(value)).to.throw(RingInvalid);
    });
  });
});

describe("fence", () => {
  const stable = makeRing({ members: makeMembers(4), partitions: 64 });
  const { transfer, cutover, ended, canceled } = applyChange(stable, join(member(4)));

  it("rejects requests from before a begin or a cutover", () => {
    expect(fence(transfer, stable)).to.equal("outdated");
    expect(fence(cutover, transfer)).to.equal("outdated");
    expect(fence(cutover, stable)).to.equal("outdated");
    expect(fence(ended, transfer)).to.equal("outdated");
  });

  it("accepts requests from before an admit, an end or a cancel", () => {
    const ringStore = ringStoreId(member(1).id, 1);
    const admitted = mustApplyStep(stable, { kind: "admit", node: member(1).id, ringStore });
    expect(fence(admitted, stable)).to.equal("serve");
    expect(fence(ended, cutover)).to.equal("serve");
    expect(fence(canceled, transfer)).to.equal("serve");
    expect(fence(canceled, stable)).to.equal("outdated");
  });

  it("makes a replica that is behind fetch the ring first, comparing generations before epochs", () => {
    expect(fence(stable, transfer)).to.equal("fetch");
    expect(fence(cutover, { generation: 1, epoch: 1 })).to.equal("fetch");
    expect(fence(cutover, cutover)).to.equal("serve");
  });
});
