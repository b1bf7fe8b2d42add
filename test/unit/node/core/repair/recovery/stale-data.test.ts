import { expect } from "chai";
import { CHECK_ACKS } from "../../../../../../node/core/repair/recovery/recovery.ts";
import { mergeLosses } from "../../../../../../node/core/ring/ring.ts";
import { emptyFile } from "../../../../../support/virtual/world/simulated-disk.ts";
import { NO_BALLOT } from "../../../../../../node/core/version/consensus.ts";
import type { ClusterHarness, TestNode } from "../../../../../support/virtual/cluster-harness.ts";
import { leave } from "../../reconfig/change-fixtures.ts";
import { applyChange } from "../../reconfig/step-fixtures.ts";
import { member, makeMembers, nodeId, makeRing } from "../../../../../support/virtual/ring-fixtures.ts";
import { markSynced, replicate, startRecoveryCluster } from "./recovery-helpers.ts";

/** In most tests, node x is restored from a snapshot. All three nodes own every partition. */
describe("StaleDataDetector", () => {
  let cluster: ClusterHarness;
  let x: TestNode;
  let y: TestNode;
  let z: TestNode;

  beforeEach(async () => {
    cluster = await startRecoveryCluster();
    [x, y, z] = cluster.nodes as [TestNode, TestNode, TestNode];
    for (const from of cluster.nodes) await replicate(cluster, from, from === x ? y : x);
    await replicate(cluster, x, z);
  });

  /**
   * Advances the epochs as a GC round does (node/core/repair/tombstone-gc.ts). If `isPassed` is false, the
   * round is reached but not passed.
   */
  async function runGcRound(at: number, isPassed = true): Promise<void> {
    const advanceAll = (passed: number) =>
      cluster.nodes
        .filter(({ isUp }) => isUp)
        .map((node) => node.core.recovery.staleData.advanceGcEpoch({ reached: at, passed }));
    const reaching = advanceAll(0);
    await cluster.settle();
    expect(Math.max(...(await Promise.all(reaching)).map((before) => before ?? Infinity))).to.be.lessThan(at);
    const passing = isPassed ? advanceAll(at) : [];
    await cluster.settle();
    await Promise.all(passing);
  }

  async function restore(node: TestNode, snapshot: Snapshot): Promise<void> {
    node.crash();
    node.disk.data.restore(snapshot.data);
    node.disk.hints.restore(snapshot.hints);
    await node.restart();
  }

  async function falsifyEpoch(node: TestNode, round: number): Promise<void> {
    for (const passed of [0, round]) {
      void node.core.recovery.staleData.advanceGcEpoch({ reached: round, passed });
      await cluster.settle();
    }
    await restore(node, takeSnapshot(node));
  }

  type Snapshot = ReturnType<typeof takeSnapshot>;
  const takeSnapshot = ({ disk: { data, hints } }: TestNode) => ({
    data: data.snapshot(),
    hints: hints.snapshot(),
  });
  const exchanges = (node: TestNode): boolean[] =>
    cluster.nodes
      .filter((other) => other !== node)
      .map(({ id }) => node.core.recovery.staleData.mayExchange(id));

  it("exchanges rows with a peer only after receiving its GC epochs", async () => {
    x.crash();
    const restoreMessages = cluster.drop(() => true);
    await x.restart();
    expect(exchanges(x)).to.deep.equal([false, false]);
    restoreMessages();
    await cluster.advance(1_000);
    expect(exchanges(x)).to.deep.equal([true, true]);
  });

  it("detects a snapshot from before a passed round, and sends none of its rows", async () => {
    const snapshot = takeSnapshot(x);
    await runGcRound(100);
    await restore(x, snapshot);
    expect(x.events).to.deep.include({
      kind: "stale_data_detected",
      databases: ["data"],
      localGcEpoch: 0,
      peerGcEpoch: 100,
    });
    expect(x.core.recovery.staleData.isStale).to.equal(true);
    expect(exchanges(x)).to.deep.equal([false, false]);
    await cluster.advance(1_000);
    expect(x.quarantined[0]).to.deep.equal(["data", "ring"]);
    expect([...y.quarantined, ...z.quarantined]).to.deep.equal([]);
  });

  it("keeps its ring store, and so its vote, if only the identity row of data.db is corrupt", async () => {
    await runGcRound(100);
    await x.restart(() => x.disk.data.replaceIdentity(undefined));
    await cluster.advance(1_000);
    expect(x.quarantined[0]).to.deep.equal(["data"]);
  });

  it("does not wait for an owner whose recovery ends at the cutover, which depends on this node", async () => {
    const snapshot = takeSnapshot(x);
    await runGcRound(100);
    await cluster.advance(2_000);
    const { transfer } = applyChange(makeRing({ members: makeMembers(4), partitions: 8 }), leave(member(3)));
    await cluster.install(transfer);
    await restore(y, { data: emptyFile, hints: emptyFile });
    await restore(x, snapshot);
    // W owners have lost data, so y also waits for the report, which this cluster cannot decide by itself.
    const loss = mergeLosses(undefined, { incompletePartitions: [...transfer.owners.keys()] }, 0)!;
    await cluster.install({ ...transfer, epoch: transfer.epoch + 1, loss });
    for (const peer of [z.id, nodeId(3)]) markSynced(y, peer);
    await cluster.advance(5_000);
    expect(y.core.recovery.isRecovering).to.equal(true);
    expect(x.core.recovery.staleData.waitingFor).to.deep.equal([nodeId(3)]);
  });

  it("accepts a snapshot from after the last round, or from before a round that no node passed", async () => {
    await runGcRound(100);
    const snapshot = takeSnapshot(x);
    await replicate(cluster, y, x);
    await restore(x, snapshot);
    x.crash();
    const older = takeSnapshot(x);
    await x.restart();
    await runGcRound(200, false);
    await restore(x, older);
    await cluster.advance(2_000);
    expect([x.core.recovery.staleData.isStale, exchanges(x)]).to.deep.equal([false, [true, true]]);
    expect(x.quarantined).to.deep.equal([]);
  });

  it("detects nothing if all nodes restart together or are restored from snapshots of the same time", async () => {
    await runGcRound(100);
    const snapshots = cluster.nodes.map(takeSnapshot);
    await runGcRound(200);
    for (const isRestored of [false, true]) {
      for (const node of cluster.nodes) node.crash();
      for (const [i, node] of cluster.nodes.entries()) {
        if (isRestored) await restore(node, snapshots[i]!);
        else await node.restart();
      }
      await cluster.advance(2_000);
      for (const node of cluster.nodes)
        expect([node.core.recovery.staleData.isStale, exchanges(node)]).to.deep.equal([false, [true, true]]);
    }
  });

  it("adopts its peers' epochs if it has no rows", async () => {
    await runGcRound(100);
    x.crash();
    x.disk.data.restore(emptyFile);
    x.disk.hints.restore(emptyFile);
    await x.restart();
    expect([x.core.recovery.staleData.gcEpoch, exchanges(x)]).to.deep.equal([
      { reached: 100, passed: 100 },
      [true, true],
    ]);
    await replicate(cluster, y, x);
    x.crash();
    await x.restart();
    expect(x.core.recovery.staleData.isStale, "after a restart with rows").to.equal(false);
  });

  it("exchanges no rows with a single peer that is ahead, and quarantines once a second one confirms", async () => {
    const snapshot = takeSnapshot(x);
    await runGcRound(100);
    z.crash();
    await restore(x, snapshot);
    await cluster.advance(2_000);
    const { isStaleOrOutvoted, peersAhead } = x.core.recovery.staleData;
    expect([x.quarantined, isStaleOrOutvoted, peersAhead]).to.deep.equal([[], false, [y.id]]);
    expect([exchanges(x)[0], exchanges(y)[0]]).to.deep.equal([false, false]);
    await z.restart();
    await cluster.advance(1_000);
    expect(x.quarantined[0]).to.deep.equal(["data", "ring"]);
  });

  it("does not quarantine based on an earlier report from a replica that no longer responds", async () => {
    const snapshot = takeSnapshot(x);
    await runGcRound(100);
    await cluster.partition(x, [y]);
    await restore(x, snapshot);
    z.crash();
    await cluster.heal();
    await cluster.advance(2_000);
    const { isStale, waitingFor } = x.core.recovery.staleData;
    expect([x.quarantined, isStale, waitingFor]).to.deep.equal([[], true, [z.id]]);
  });

  it("does not quarantine while a replica waits for the salvage of its data.db", async () => {
    const snapshot = takeSnapshot(x);
    await runGcRound(100);
    z.core.recovery.staleData.isDataCorrupt = true;
    await restore(x, snapshot);
    await cluster.advance(2_000);
    expect([x.quarantined, x.core.recovery.staleData.waitingFor]).to.deep.equal([[], [z.id]]);
  });

  it("catches up if only some members passed a round, because nothing was purged", async () => {
    const snapshot = takeSnapshot(x);
    await runGcRound(100, false);
    void y.core.recovery.staleData.advanceGcEpoch({ reached: 100, passed: 100 });
    await cluster.settle();
    await restore(x, snapshot);
    await cluster.advance(2_000);
    expect([x.quarantined, exchanges(x), exchanges(y)]).to.deep.equal([[], [true, true], [true, true]]);
  });

  it("does not let an empty node adopt a wrong epoch and become its second witness", async () => {
    await falsifyEpoch(z, 500);
    // The empty node receives the correct epoch first.
    await cluster.partition(y, [z]);
    await restore(y, { data: emptyFile, hints: emptyFile });
    await cluster.heal();
    await cluster.advance(6_000);
    expect([
      y.core.recovery.staleData.gcEpoch.passed,
      x.core.recovery.staleData.isStaleOrOutvoted,
    ]).to.deep.equal([0, false]);
    expect(exchanges(x)).to.deep.equal([true, false]);
  });

  it("does not count an empty node as a witness of a wrong epoch that it received first", async () => {
    await falsifyEpoch(z, 500);
    await cluster.partition(y, [x]);
    await restore(y, { data: emptyFile, hints: emptyFile });
    await cluster.heal();
    for (const node of cluster.nodes) node.enable("antiEntropy");
    await cluster.advance(30_000);
    expect([y.core.recovery.isRecovering, x.core.recovery.staleData.isStaleOrOutvoted]).to.deep.equal([
      true,
      false,
    ]);
    expect(x.quarantined).to.deep.equal([]);
  });

  it("is no witness of an epoch from a single peer until a second confirms it, even after a restart", async () => {
    await runGcRound(100);
    x.crash();
    await restore(y, { data: emptyFile, hints: emptyFile });
    // A ring without x lets y finish its recovery with z alone.
    for (const node of [y, z])
      await node.restart(() =>
        node.writeRing(makeRing({ members: makeMembers(3).slice(1), partitions: 8, replicas: 2 })),
      );
    await cluster.advance(2_000);
    markSynced(y, z.id);
    await cluster.advance(6_000);
    await y.restart();
    expect(y.core.recovery.isRecovering).to.equal(false);
    const report = () => y.core.recovery.staleData.reportTo(x.id);
    expect(report()).to.deep.include({ clock: { reached: 100, passed: 100 }, role: "unverified" });
    await x.restart();
    await cluster.advance(2_000);
    x.crash();
    await y.restart();
    expect(report().role).to.equal("witness");
  });

  it("excludes two restored nodes from read quorums, although they agree with each other", async () => {
    const snapshots = [takeSnapshot(x), takeSnapshot(y)] as const;
    await runGcRound(100);
    await cluster.advance(6_000);
    for (const node of [x, y]) node.crash();
    for (const node of [x, y]) node.disk.acknowledgments = undefined;
    await restore(x, snapshots[0]);
    await restore(y, snapshots[1]);
    markSynced(x, y.id);
    markSynced(y, x.id);
    await cluster.advance(6_000);
    expect([x, y].map(({ id, core }) => core.recovery.countsForQuorum(id))).to.deep.equal([false, false]);
    expect([z.core.recovery.staleData.isStaleOrOutvoted, exchanges(z)]).to.deep.equal([
      false,
      [false, false],
    ]);
  });

  it("rejects impossible epochs, and a request to pass a round that was not reached", async () => {
    const gc = { clock: { reached: 0, passed: 100 }, role: "witness", isBehind: false };
    for (const peer of [y, z]) await peer.call(x, CHECK_ACKS, { points: [], gc, ballot: NO_BALLOT });
    expect([x.core.recovery.staleData.isStaleOrOutvoted, exchanges(x)]).to.deep.equal([
      false,
      [false, false],
    ]);
    expect(await x.core.recovery.staleData.advanceGcEpoch({ reached: 100, passed: 100 })).to.equal(undefined);
  });

  it("waits for an administrator if its data has no other replica", async () => {
    const snapshot = takeSnapshot(x);
    await runGcRound(100);
    for (const node of cluster.nodes) {
      node.crash();
      node.writeRing(makeRing({ members: makeMembers(3), partitions: 8, replicas: 1 }));
    }
    for (const node of [y, z]) await node.restart();
    await restore(x, snapshot);
    await cluster.advance(2_000);
    expect([x.quarantined, x.core.recovery.staleData.waitingFor]).to.deep.equal([[], []]);
    const accepted = x.core.recovery.staleData.acceptStaleData();
    await cluster.settle();
    expect(await accepted).to.equal(true);
  });

  it("is not asked for rows by its peers while it waits", async () => {
    const snapshot = takeSnapshot(x);
    await runGcRound(100);
    z.crash();
    await restore(x, snapshot);
    await cluster.advance(6_000);
    expect(y.core.recovery.staleData.mayExchange(x.id)).to.equal(false);
    x.crash();
    x.disk.data.restore(emptyFile);
    await x.restart();
    expect(y.core.recovery.staleData.mayExchange(x.id), "restarted with an empty database").to.equal(true);
  });

  it("isolates a node that was refilled from a restored one, together with its source", async () => {
    const snapshot = takeSnapshot(x);
    await runGcRound(100);
    for (const node of cluster.nodes) node.crash();
    y.disk.data.restore(emptyFile);
    y.disk.hints.restore(emptyFile);
    y.start();
    await restore(x, snapshot);
    await replicate(cluster, x, y);
    await z.restart();
    expect([x, y].map(({ core }) => core.recovery.staleData.peersAhead)).to.deep.equal([[z.id], [z.id]]);
    expect(exchanges(z)).to.deep.equal([false, false]);
  });

  it("resumes serving once an administrator accepts the stale data", async () => {
    const snapshot = takeSnapshot(x);
    await runGcRound(100);
    z.crash();
    await restore(x, snapshot);
    const accepted = x.core.recovery.staleData.acceptStaleData();
    await cluster.settle();
    expect([await accepted, x.core.recovery.staleData.isStale]).to.deep.equal([true, false]);
    await cluster.advance(2_000);
    expect(x.core.recovery.staleData.mayExchange(y.id)).to.equal(true);
    expect(x.quarantined).to.deep.equal([]);
  });
});
