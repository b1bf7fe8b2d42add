import { expect } from "chai";
import { checkSubmission, ChangeSubmissions } from "../../../../../node/core/reconfig/changes.ts";
import type { ServingRing } from "../../../../../node/core/reconfig/ring-state.ts";
import { join } from "./change-fixtures.ts";
import { applyChange } from "./step-fixtures.ts";
import { member, makeMembers, makeRing } from "../../../../support/virtual/ring-fixtures.ts";

describe("a joining node that has not reported its ring store yet", () => {
  it("is reported as starting, without advice to delete a file", async () => {
    const ring = makeRing({ members: makeMembers(3), partitions: 64 });
    const submissions = new ChangeSubmissions({
      serving: () => ({ ring }) as ServingRing,
      isMember: () => true,
      getReport: () => ({ zone: "", isHealthy: true, downMs: 0 }),
      proposer: { propose: () => Promise.reject(new Error("unexpected proposal")) },
    });
    const joining = [member(4).id];
    const change = { changeId: "c", type: "join", epoch: ring.epoch, joining, leaving: [] } as const;
    expect(await submissions.submit(change)).to.deep.include({
      code: "not_joinable",
      message: `node ${joining[0]} is starting. Retry in a few seconds.`,
    });
  });
});

describe("change submission", () => {
  const stable = makeRing({ members: makeMembers(4), partitions: 64 });
  const { transfer, cutover, ended } = applyChange(stable, join(member(4)));
  const change = { changeId: "change-1", epoch: stable.epoch };

  it("begins if the ring is at the requested epoch", () => {
    expect(checkSubmission(stable, change)).to.deep.equal({ kind: "begin" });
  });

  it("is reported as in progress when it is submitted again", () => {
    for (const ring of [transfer, cutover])
      expect(checkSubmission(ring, change)).to.deep.equal({ kind: "in_progress" });
  });

  it("conflicts with another change and with a different epoch, including the epoch after it has completed", () => {
    const other = checkSubmission(transfer, { ...change, changeId: "other" });
    expect(other)
      .to.deep.include({ kind: "conflict" })
      .with.property("message")
      .that.matches(/change-1 \(join\)/);
    expect(checkSubmission(ended, change)).to.have.property("kind", "conflict");
    expect(checkSubmission(stable, { ...change, epoch: 9 })).to.have.property("kind", "conflict");
  });
});
