import { expect } from "chai";
import { stepBetween, applyStep } from "../../../../../node/core/reconfig/transitions.ts";
import { checkRing, parseRing, encodeRing, RingInvalid } from "../../../../../node/core/ring/document.ts";
import { departedOf, fence, isEvicted, type Ring } from "../../../../../node/core/ring/ring.ts";
import { join, leave, replace } from "../reconfig/change-fixtures.ts";
import { applyChange, mustApplyStep } from "../reconfig/step-fixtures.ts";
import { member, makeMembers, nodeId, makeRing } from "../../../../support/virtual/ring-fixtures.ts";

const stable = makeRing({ members: makeMembers(4), partitions: 8 });
const afterLeave = applyChange(stable, leave(member(3))).ended;
const released = mustApplyStep(afterLeave, { kind: "release", node: nodeId(3) });
const evictionFlags = (ring: Ring): boolean[] => [0, 3, 4].map((n) => isEvicted(ring, nodeId(n)));

describe("departed nodes", () => {
  it("result from a leave or a canceled join", () => {
    expect(departedOf(afterLeave)).to.deep.equal([nodeId(3)]);
    const { ended, canceled, transfer, cutover } = applyChange(stable, replace([member(1)], [member(4)]));
    expect(departedOf(ended)).to.deep.equal([nodeId(1)]);
    expect(departedOf(canceled)).to.deep.equal([nodeId(4)]);
    for (const ring of [stable, transfer, cutover]) expect(departedOf(ring)).to.deep.equal([]);
  });

  it("stay departed through other changes, until they are released or rejoin", () => {
    const others = applyChange(afterLeave, join(member(4)));
    for (const ring of Object.values(others)) expect(departedOf(ring)).to.include(nodeId(3));
    const again = applyChange(afterLeave, join(member(3)));
    expect(departedOf(again.transfer)).to.deep.equal([]);
    expect(departedOf(again.ended)).to.deep.equal([]);
    expect(departedOf(again.canceled)).to.deep.equal([nodeId(3)]);
    expect(departedOf(released)).to.deep.equal([]);
    expect(released).to.not.have.property("departed");
  });

  it("are released one at a time and only in a stable ring, which then fences all earlier requests", () => {
    expect(released).to.include({ epoch: afterLeave.epoch + 1, minAcceptedEpoch: afterLeave.epoch + 1 });
    expect([fence(afterLeave, stable), fence(released, afterLeave)]).to.deep.equal(["outdated", "outdated"]);
    const codeOf = (ring: Ring, n: number): string => {
      const result = applyStep(ring, { kind: "release", node: nodeId(n) });
      return result.kind === "failed" ? result.code : "ok";
    };
    expect([codeOf(released, 3), codeOf(afterLeave, 0), codeOf(afterLeave, 3)]).to.deep.equal([
      "nothing_to_release",
      "nothing_to_release",
      "ok",
    ]);
    expect(codeOf(applyChange(afterLeave, join(member(4))).transfer, 3)).to.equal("change_in_progress");
    expect(stepBetween(afterLeave, released)).to.deep.equal({ kind: "release", node: nodeId(3) });
    expect(stepBetween(afterLeave, { ...released, minAcceptedEpoch: afterLeave.minAcceptedEpoch })).to.equal(
      undefined,
    );
  });

  it("are not evicted, unlike nodes that are neither members nor departed", () => {
    expect(evictionFlags(stable)).to.deep.equal([false, false, true]);
    expect(evictionFlags(afterLeave)).to.deep.equal([false, false, true]);
    expect(evictionFlags(released)).to.deep.equal([false, true, true]);
    const rejoin = applyChange(released, join(member(3)));
    for (const ring of [rejoin.transfer, rejoin.cutover, rejoin.ended, rejoin.canceled])
      expect(isEvicted(ring, nodeId(3))).to.equal(false);
  });

  it("are encoded in the ring document, and validated with the name of the field", () => {
    expect(parseRing(encodeRing(afterLeave))).to.deep.equal(afterLeave);
    expect(new TextDecoder().decode(encodeRing(afterLeave))).to.match(
      new RegExp(`"minAcceptedEpoch":\\d+,"departed":\\["${nodeId(3)}"\\]}$`),
    );
    const invalid: readonly unknown[] = [
      [],
      "x",
      ["x"],
      [nodeId(0)],
      [nodeId(5), nodeId(4)],
      [nodeId(5), nodeId(5)],
    ];
    for (const departed of invalid)
      expect(() => checkRing({ ...afterLeave, departed }))
        .to.throw(RingInvalid)
        .with.property("field")
        .that.matches(/^departed/);
  });
});
