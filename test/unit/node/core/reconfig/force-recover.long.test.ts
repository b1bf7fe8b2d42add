import { expect } from "chai";
import type { RecoveryAttempt } from "../../../../../node/core/reconfig/changes.ts";
import { ReconfigHarness } from "./reconfig-helpers.ts";

/** Starts five members at epoch 1 and crashes the last three. */
async function loseMajority(): Promise<ReconfigHarness> {
  const cluster = new ReconfigHarness(5);
  await cluster.bootstrap(0, cluster.request([0, 1, 2, 3, 4]));
  for (const n of [2, 3, 4]) cluster.crash(cluster.ids[n]!);
  return cluster;
}

/** Returns undefined if the receiving node crashes first. */
async function recover(
  cluster: ReconfigHarness,
  at: number,
  { survivors = [0, 1], epoch = 1 }: { survivors?: number[]; epoch?: number } = {},
): Promise<RecoveryAttempt | undefined> {
  const request = { survivors: survivors.map((n) => cluster.ids[n]!), generation: 0, epoch };
  return cluster.unlessCrashed(at, cluster.ringChanges(at).recover(request));
}

const versionAndSize = (cluster: ReconfigHarness, n: number): unknown[] => {
  const { generation, epoch, members } = cluster.ringManager(n).current()!;
  return [generation, epoch, members.length];
};

describe("forced recovery", () => {
  it("moves the survivors to a higher generation, and the other nodes learn that they are no longer members", async () => {
    const cluster = await loseMajority();
    const attempt = await recover(cluster, 1);
    expect(attempt).to.deep.equal({
      kind: "recovered",
      decided: { generation: 1, epoch: 2, hash: cluster.ringManager(0).hash() },
    });
    expect([versionAndSize(cluster, 0), versionAndSize(cluster, 1)]).to.deep.equal([
      [1, 2, 2],
      [1, 2, 2],
    ]);
    expect(await recover(cluster, 0), "repeated on another survivor").to.deep.equal(attempt);
    await cluster.restartAll();
    await cluster.syncAllRings();
    expect([2, 3, 4].map((n) => cluster.ringManager(n).membershipState())).to.deep.equal([
      "left",
      "left",
      "left",
    ]);
    const join = { changeId: "c", epoch: 2, type: "join", joining: [cluster.ids[2]!], leaving: [] } as const;
    expect(await cluster.run(cluster.ringChanges(0).submit(join))).to.have.property("kind", "decided");
  });

  it("is rejected if a majority survives, the epoch is wrong, or a survivor is not a member", async () => {
    const cluster = new ReconfigHarness(6);
    await cluster.bootstrap(0, cluster.request([0, 1, 2, 3, 4]));
    await cluster.syncAllRings();
    const invalidRequests = [{ survivors: [0, 1, 2] }, { epoch: 8 }, { survivors: [0, 5] }];
    const results = [];
    for (const request of invalidRequests) results.push(await recover(cluster, 0, request));
    const codes = results.map((result) => (result?.kind === "failed" ? result.code : result?.kind));
    expect(codes).to.deep.equal(["majority_survives", "stale_epoch", "unknown_node"]);
    expect(await recover(cluster, 5)).to.include({ kind: "failed", code: "no_ring" });
    cluster.crash(cluster.ids[1]!);
    expect(await recover(cluster, 0)).to.include({ kind: "failed", code: "members_unreachable" });
    expect(versionAndSize(cluster, 0)).to.deep.equal([0, 1, 5]);
  });

  it("keeps all members if a majority has lost its ring stores, so that none can be admitted", async () => {
    const cluster = new ReconfigHarness(3);
    await cluster.bootstrap(0, cluster.request([0, 1, 2]));
    for (const n of [1, 2]) await cluster.loseDisk(n);
    await cluster.syncAllRings();
    for (let check = 0; check < 5; check++) await cluster.runAutoReconfig();
    expect(versionAndSize(cluster, 0), "one of three cannot decide").to.deep.equal([0, 1, 3]);
    expect(cluster.ringManager(1).mayAcknowledge(), "writes are still acknowledged").to.equal(true);
    expect(await recover(cluster, 1, { survivors: [0, 1, 2] })).to.have.property("kind", "recovered");
    expect([0, 1, 2].map((n) => versionAndSize(cluster, n))).to.deep.equal([
      [1, 2, 3],
      [1, 2, 3],
      [1, 2, 3],
    ]);
    expect([0, 1, 2].map((n) => cluster.ringManager(n).mayAcknowledge())).to.deep.equal([true, true, true]);
  });

  it("does not complete when proposed by a survivor that has missed an epoch", async () => {
    const cluster = await loseMajority();
    await cluster.restartAll();
    const isolated = cluster.ids[1];
    cluster.faults = ({ node, to }) => (node === isolated || to === isolated ? "drop_request" : undefined);
    const leave = {
      changeId: "c",
      epoch: 1,
      type: "leave",
      joining: [],
      leaving: [cluster.ids[4]!],
    } as const;
    expect(await cluster.run(cluster.ringChanges(0).submit(leave))).to.have.property("kind", "decided");
    cluster.faults = () => undefined;
    for (const n of [2, 3, 4]) cluster.crash(cluster.ids[n]!);
    expect(await recover(cluster, 1)).to.have.property("code", "consensus_timeout");
    expect(versionAndSize(cluster, 1)[0]).to.equal(0);
    expect(await recover(cluster, 0, { epoch: 2 })).to.have.property("kind", "recovered");
    expect([versionAndSize(cluster, 0), versionAndSize(cluster, 1)]).to.deep.equal([
      [2, 3, 2],
      [2, 3, 2],
    ]);
  });

  it("activates nothing until all survivors accept, and supersedes an abandoned attempt", async () => {
    const cluster = await loseMajority();
    cluster.faults = ({ to }) => (to === cluster.ids[1] ? "drop_request" : undefined);
    expect(await recover(cluster, 0)).to.have.property("code", "consensus_timeout");
    expect(versionAndSize(cluster, 0)).to.deep.equal([0, 1, 5]);
    cluster.crash(cluster.ids[0]!);
    cluster.faults = () => undefined;
    await cluster.restartAll();
    for (const n of [2, 3, 4]) cluster.crash(cluster.ids[n]!);
    expect(await recover(cluster, 1, { survivors: [1] }), "without the node that accepted").to.have.property(
      "kind",
      "recovered",
    );
    expect(versionAndSize(cluster, 1)).to.deep.equal([1, 2, 1]);
    const other = await loseMajority();
    other.faults = ({ to }) => (to === other.ids[1] ? "drop_request" : undefined);
    await recover(other, 0);
    other.faults = () => undefined;
    await other.restartAll();
    other.crash(other.ids[3]!);
    other.crash(other.ids[4]!);
    other.crash(other.ids[1]!);
    expect(await recover(other, 2, { survivors: [0, 2] }), "with the node that accepted").to.have.property(
      "kind",
      "recovered",
    );
    expect([versionAndSize(other, 0), versionAndSize(other, 2)]).to.deep.equal([
      [2, 2, 2],
      [2, 2, 2],
    ]);
  });

  it("completes on retry after the proposer crashes at any step, with one ring per version", async function () {
    for (let crashPoint = 0; crashPoint < 24; crashPoint++) {
      const cluster = await loseMajority();
      const from = cluster.steps;
      cluster.faults = ({ number, kind, node }) => {
        if (number !== from + (crashPoint >> 1) || node !== cluster.ids[0]) return undefined;
        if (kind === "save") return crashPoint % 2 === 0 ? "crash_before" : "crash_after";
        cluster.crash(node);
        return "drop_request";
      };
      await recover(cluster, 0);
      cluster.faults = () => undefined;
      await cluster.restartAll();
      for (const n of [2, 3, 4]) cluster.crash(cluster.ids[n]!);
      expect(await recover(cluster, 0), `step ${crashPoint}`).to.have.property("kind", "recovered");
      expect(cluster.ringManager(0).hash()).to.equal(cluster.ringManager(1).hash());
      expect(versionAndSize(cluster, 0)).to.deep.equal([1, 2, 2]);
      expect(cluster.conflicts).to.deep.equal([]);
    }
  });
});
