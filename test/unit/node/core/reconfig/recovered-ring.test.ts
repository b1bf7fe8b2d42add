import { expect } from "chai";
import { createRecoveredRing, type Survivor } from "../../../../../node/core/reconfig/ring-state.ts";
import { preferenceLists } from "../../../../../node/core/ring/preference-list.ts";
import { fence, type RingMember } from "../../../../../node/core/ring/ring.ts";
import { join } from "./change-fixtures.ts";
import { applyChange } from "./step-fixtures.ts";
import { member, makeMembers, makeRing, ringStoreId } from "./ring-fixtures.ts";

/** Each survivor reports its n-th ring store, where 0 is the one that the ring lists. */
const toSurvivors = (members: readonly Pick<RingMember, "id">[], n = 0): Survivor[] =>
  members.map(({ id }) => ({ id, ringStore: ringStoreId(id, n) }));
const stable = makeRing({ members: makeMembers(5), partitions: 64 });

describe("recovered ring", () => {
  it("contains only the survivors, increments the generation and epoch, and fences all older requests", () => {
    for (const ring of [stable, applyChange(stable, join(member(5))).cutover]) {
      const result = createRecoveredRing(ring, toSurvivors(makeMembers(2), 1));
      if (result.kind === "failed") throw new Error(result.message);
      const { generation, epoch, members, change } = result.ring;
      expect({ generation, epoch, change }).to.deep.equal({
        generation: 1,
        epoch: ring.epoch + 1,
        change: null,
      });
      expect(members.map(({ id }) => id)).to.deep.equal(makeMembers(2).map(({ id }) => id));
      expect(
        members.every(({ id, ringStore, state }) => ringStore === ringStoreId(id, 1) && state === "active"),
      ).to.equal(true);
      for (const { owners } of preferenceLists(result.ring)) expect(owners).to.have.length(2);
      expect(fence(result.ring, { generation: 0, epoch: 1_000 })).to.equal("stale");
      expect(fence(ring, result.ring)).to.equal("fetch");
    }
  });

  it("leaves the survivors' partitions with them", () => {
    const result = createRecoveredRing(stable, toSurvivors(makeMembers(2)));
    if (result.kind === "failed") throw new Error(result.message);
    stable.owners.forEach((owner, partition) => {
      if (owner < 2) expect(result.ring.owners[partition]).to.equal(owner);
    });
  });

  it("is rejected if a majority of the voters survives, a survivor is not a member, or there are no survivors", () => {
    const codeOf = (survivors: readonly Survivor[]): string => {
      const result = createRecoveredRing(stable, survivors);
      return result.kind === "failed" ? result.code : "ok";
    };
    expect(codeOf(toSurvivors(makeMembers(3)))).to.equal("majority_survives");
    expect(codeOf(toSurvivors([member(9)]))).to.equal("unknown_node");
    const [one, ...others] = makeMembers(5);
    expect(codeOf([...toSurvivors([one!]), ...toSurvivors(others, 1)]), "only one of five can vote").to.equal(
      "ok",
    );
    expect(codeOf([])).to.equal("invalid_document");
    // After the cutover the two leaving members are no longer voters, which leaves three.
    const { cutover } = applyChange(stable, {
      type: "leave",
      joining: [],
      leaving: [member(3).id, member(4).id],
    });
    const result = createRecoveredRing(cutover, toSurvivors(makeMembers(2)));
    expect(result).to.include({ kind: "failed", code: "majority_survives" });
  });
});
