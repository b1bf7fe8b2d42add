import { expect } from "chai";
import type { ForgetResult } from "../../../../../node/core/reconfig/forget.ts";
import { survivorsOf } from "../../../../../node/core/ring/ring.ts";
import { ReconfigHarness } from "./reconfig-helpers.ts";

/** Starts five members at epoch 1 and crashes the last three. */
async function loseMajority(): Promise<ReconfigHarness> {
  const cluster = new ReconfigHarness(5);
  await cluster.bootstrap(0, cluster.request([0, 1, 2, 3, 4]));
  for (const n of [2, 3, 4]) cluster.crash(cluster.ids[n]!);
  return cluster;
}

/** Forgets all nodes but the survivors. Returns undefined if the receiving node crashes first. */
async function recover(
  cluster: ReconfigHarness,
  at: number,
  { survivors = [0, 1], epoch = 1 }: { survivors?: number[]; epoch?: number } = {},
): Promise<ForgetResult | undefined> {
  cluster.downMs = 1;
  const nodes = cluster.ids.filter((_, n) => !survivors.includes(n));
  return cluster.unlessCrashed(at, cluster.ringChanges(at).forget({ nodes, generation: 0, epoch }));
}

const versionAndSize = (cluster: ReconfigHarness, n: number): unknown[] => {
  const ring = cluster.ringManager(n).current()!;
  return [ring.generation, ring.epoch, survivorsOf(ring).length];
};

describe("a new generation", () => {
  it("evicts the forgotten members once they reach a survivor", async () => {
    const cluster = await loseMajority();
    expect(await recover(cluster, 1, { epoch: 8 })).to.have.property("code", "stale_epoch");
    const attempt = await recover(cluster, 1);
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
  });

  it("readmits a majority that has lost its ring stores, but only once all members respond", async () => {
    const cluster = new ReconfigHarness(4);
    await cluster.bootstrap(0, cluster.request([0, 1, 2, 3]));
    cluster.crash(cluster.ids[3]!);
    for (const n of [1, 2]) await cluster.loseDisk(n);
    await cluster.syncAllRings();
    await cluster.runAutoReconfig();
    expect(versionAndSize(cluster, 0)).to.deep.equal([0, 1, 4]);
    expect(cluster.ringManager(1).mayAcknowledge(), "writes are still acknowledged").to.equal(true);
    await cluster.restartAll();
    await cluster.runAutoReconfig();
    for (const n of [0, 1, 2, 3]) {
      expect(versionAndSize(cluster, n)).to.deep.equal([1, 2, 4]);
      expect(cluster.ringManager(n).isAdmitted()).to.equal(true);
    }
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
    expect(await recover(cluster, 0, { epoch: 2 })).to.have.property("kind", "decided");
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
    for (const n of [0, 2, 3, 4]) cluster.crash(cluster.ids[n]!);
    expect(await recover(cluster, 1, { survivors: [1] }), "without the node that accepted").to.have.property(
      "kind",
      "decided",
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
      "decided",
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
      expect(await recover(cluster, 0), `step ${crashPoint}`).to.have.property("kind", "decided");
      // A survivor that has missed the commit learns the ring through gossip.
      await cluster.syncAllRings();
      expect(cluster.ringManager(0).hash()).to.equal(cluster.ringManager(1).hash());
      expect(versionAndSize(cluster, 0)).to.deep.equal([1, 2, 2]);
      expect(cluster.conflicts).to.deep.equal([]);
    }
  });
});
