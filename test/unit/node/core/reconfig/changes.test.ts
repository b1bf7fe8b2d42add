import { expect } from "chai";
import type { NodeId } from "../../../../../node/core/node-id.ts";
import {
  ChangeSubmissions,
  checkSubmission,
  findAutomaticStep,
  proposerTurn,
  type ReportedNode,
} from "../../../../../node/core/reconfig/changes.ts";
import type { ServingRing } from "../../../../../node/core/reconfig/ring-state.ts";
import type { Ring } from "../../../../../node/core/ring/ring.ts";
import {
  makeMembers,
  makeRing,
  member,
  nodeId,
  ringStoreId,
} from "../../../../support/virtual/ring-fixtures.ts";
import { join, leave } from "./change-fixtures.ts";
import { applyChange } from "./step-fixtures.ts";

const DAY_MS = 86_400_000;
const stable = makeRing({ members: makeMembers(3), partitions: 8 });

/**
 * Returns the step that node `self` should propose now. All nodes are healthy unless `overrides` changes
 * their report, and null means that a node has not reported at all.
 */
function nextStep(
  ring: Ring,
  self: number,
  overrides: Readonly<Record<number, Partial<ReportedNode> | null>> = {},
) {
  const reports = new Map<NodeId, ReportedNode>();
  for (let n = 0; n < 4; n++) {
    const override = overrides[n];
    const healthy = {
      zone: "",
      ringStore: ringStoreId(nodeId(n)),
      ring,
      isHealthy: true,
      downMs: 0,
    };
    if (override !== null) reports.set(nodeId(n), { ...healthy, ...override });
  }
  const getReport = (id: NodeId): ReportedNode | undefined => reports.get(id);
  return proposerTurn(ring, nodeId(self), getReport) === 0
    ? findAutomaticStep(ring, getReport, DAY_MS)
    : undefined;
}

describe("automatic reconfiguration", () => {
  it("admits a new ring store, including that of a joining node, and otherwise does nothing", () => {
    expect(nextStep(stable, 0)).to.equal(undefined);
    const ringStore = ringStoreId(nodeId(2), 1);
    expect(nextStep(stable, 0, { 2: { ringStore } })).to.deep.equal({
      kind: "admit",
      node: nodeId(2),
      ringStore,
    });
    const { transfer } = applyChange(stable, join(member(3)));
    const joining = ringStoreId(nodeId(3), 1);
    expect(nextStep(transfer, 0, { 3: { ringStore: joining } })).to.deep.equal({
      kind: "admit",
      node: nodeId(3),
      ringStore: joining,
    });
  });

  it("leaves its own admission to other members, and ignores outdated reports of a ring store", () => {
    const ringStore = ringStoreId(nodeId(0), 1);
    expect(nextStep(stable, 0, { 0: { ringStore } }), "it cannot vote").to.equal(undefined);
    expect(nextStep(stable, 1, { 0: { ringStore } })).to.deep.equal({
      kind: "admit",
      node: nodeId(0),
      ringStore,
    });
    for (const override of [{ ring: { generation: 0, epoch: 0 } }, { ring: undefined }, { isHealthy: false }])
      expect(nextStep(stable, 1, { 0: { ringStore, ...override } })).to.equal(undefined);
  });

  describe("after node 3 has left", () => {
    const withNode3 = makeRing({ members: makeMembers(4), partitions: 8 });
    const { ended } = applyChange(withNode3, leave(member(3)));
    const release = { kind: "release", node: nodeId(3) };

    it("has the first healthy member release it once it reports no data under the current ring", () => {
      expect(nextStep(ended, 0, { 3: { holdsData: false } })).to.deep.equal(release);
      expect(nextStep(ended, 1, { 3: { holdsData: false } })).to.equal(undefined);
      for (const override of [
        { holdsData: true },
        { holdsData: undefined },
        { holdsData: false, ring: withNode3 },
        { holdsData: false, ring: undefined },
        { holdsData: false, isHealthy: false },
        null,
      ])
        expect(nextStep(ended, 0, { 3: override })).to.equal(undefined);
    });

    it("releases it after a day of downtime, regardless of its last report", () => {
      for (const keepsCopies of [true, false, undefined]) {
        const down = { holdsData: keepsCopies, isHealthy: false };
        expect(nextStep(ended, 0, { 3: { ...down, downMs: DAY_MS - 1 } })).to.equal(undefined);
        expect(nextStep(ended, 0, { 3: { ...down, downMs: DAY_MS } })).to.deep.equal(release);
      }
    });

    it("defers the release until a change has ended, and admits new ring stores first", () => {
      const { transfer } = applyChange(ended, join(member(4)));
      expect(nextStep(transfer, 0, { 3: { holdsData: false } })).to.equal(undefined);
      const ringStore = ringStoreId(nodeId(2), 1);
      expect(nextStep(ended, 0, { 2: { ringStore }, 3: { holdsData: false } })).to.have.property(
        "kind",
        "admit",
      );
    });
  });
});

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
  const before = makeRing({ members: makeMembers(4), partitions: 64 });
  const { transfer, cutover, ended } = applyChange(before, join(member(4)));
  const change = { changeId: "change-1", epoch: before.epoch };

  it("begins if the ring is at the requested epoch", () => {
    expect(checkSubmission(before, change)).to.deep.equal({ kind: "begin" });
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
    expect(checkSubmission(before, { ...change, epoch: 9 })).to.have.property("kind", "conflict");
  });
});
