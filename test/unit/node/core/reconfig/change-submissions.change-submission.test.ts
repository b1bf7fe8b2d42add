import { expect } from "chai";
import { answerSubmission, ChangeSubmissions } from "../../../../../node/core/reconfig/changes.ts";
import type { ServingRing } from "../../../../../node/core/reconfig/ring-state.ts";
import { join } from "./change-scenes.ts";
import { changed } from "./changed-rings.ts";
import { member, membersOf, ringOf } from "./made-ring.ts";

describe("a node that joins before it has said anything about itself", () => {
  it("is only starting, so nobody is told to delete a file", async () => {
    const ring = ringOf({ members: membersOf(3), partitions: 64 });
    const submissions = new ChangeSubmissions({
      serving: () => ({ ring }) as ServingRing,
      isMember: () => true,
      reported: () => ({ zone: "", isHealthy: true, awayMs: 0 }),
      proposer: { propose: () => Promise.reject(new Error("nothing may be proposed")) },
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
  const settled = ringOf({ members: membersOf(4), partitions: 64 });
  const { transfer, flipped, ended } = changed(settled, join(member(4)));
  const change = { changeId: "change-1", epoch: settled.epoch };

  it("is begun on the ring that it was asked for", () => {
    expect(answerSubmission(settled, change)).to.deep.equal({ kind: "begin" });
  });

  it("is under way where it comes a second time", () => {
    for (const ring of [transfer, flipped])
      expect(answerSubmission(ring, change)).to.deep.equal({ kind: "under_way" });
  });

  it("conflicts with another change and with a ring that has gone on, its own end included", () => {
    const other = answerSubmission(transfer, { ...change, changeId: "other" });
    expect(other)
      .to.deep.include({ kind: "conflict" })
      .with.property("message")
      .that.matches(/change-1 \(join\)/);
    expect(answerSubmission(ended, change)).to.have.property("kind", "conflict");
    expect(answerSubmission(settled, { ...change, epoch: 9 })).to.have.property("kind", "conflict");
  });
});
