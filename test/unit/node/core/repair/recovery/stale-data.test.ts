import { expect } from "chai";
import { SEEN } from "../../../../../../node/core/repair/recovery/recovery.ts";
import { emptyFile } from "../../../../../simulator/world/simulated-disk.ts";
import type { ClusterHarness, TestNode } from "../../cluster-harness.ts";
import { leave } from "../../reconfig/change-scenes.ts";
import { changed } from "../../reconfig/changed-rings.ts";
import { member, membersOf, nodeId, ringOf } from "../../reconfig/made-ring.ts";
import { markCompared, replicate, startRecoveryCluster } from "./recovery-helpers.ts";

/** In most tests, node x is restored from a snapshot. All three nodes own every partition. */
describe("ObsoleteCopies", () => {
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
  async function seal(at: number, isPassed = true): Promise<void> {
    const stampAll = (passed: number) =>
      cluster.nodes
        .filter(({ isUp }) => isUp)
        .map((node) => node.core.recovery.copies.stamp({ reached: at, passed }));
    const begun = stampAll(0);
    await cluster.settle();
    expect(Math.max(...(await Promise.all(begun)).map((before) => before ?? Infinity))).to.be.lessThan(at);
    const ended = isPassed ? stampAll(at) : [];
    await cluster.settle();
    await Promise.all(ended);
  }

  async function restore(node: TestNode, copy: Copy): Promise<void> {
    node.crash();
    node.disk.data.restore(copy.data);
    node.disk.hints.restore(copy.hints);
    await node.restart();
  }

  async function falsifyClock(node: TestNode, round: number): Promise<void> {
    for (const passed of [0, round]) {
      void node.core.recovery.copies.stamp({ reached: round, passed });
      await cluster.settle();
    }
    await restore(node, copyOf(node));
  }

  type Copy = ReturnType<typeof copyOf>;
  const copyOf = ({ disk: { data, hints } }: TestNode) => ({
    data: data.snapshot(),
    hints: hints.snapshot(),
  });
  const exchanges = (node: TestNode): boolean[] =>
    cluster.nodes
      .filter((other) => other !== node)
      .map(({ id }) => node.core.recovery.copies.mayExchange(id));

  it("lets rows go to a peer, and come from it, once it was heard", async () => {
    x.crash();
    const restoreMessages = cluster.drop(() => true);
    await x.restart();
    expect(exchanges(x)).to.deep.equal([false, false]);
    restoreMessages();
    await cluster.advance(1_000);
    expect(exchanges(x)).to.deep.equal([true, true]);
  });

  it("finds a copy of before a round that was passed, and gives nobody a row of it", async () => {
    const copy = copyOf(x);
    await seal(100);
    await restore(x, copy);
    expect(x.events).to.deep.include({
      kind: "stale_data_detected",
      databases: ["data"],
      reached: 0,
      passed: 100,
    });
    expect(x.core.recovery.copies.isObsolete).to.equal(true);
    expect(exchanges(x)).to.deep.equal([false, false]);
    await cluster.advance(1_000);
    expect(x.quarantined[0]).to.deep.equal(["data", "ring"]);
    expect([...y.quarantined, ...z.quarantined]).to.deep.equal([]);
  });

  it("does not wait for an owner that recovers only until the flip, which needs this node", async () => {
    const copy = copyOf(x);
    await seal(100);
    await cluster.advance(2_000);
    const { transfer } = changed(ringOf({ members: membersOf(4), partitions: 8 }), leave(member(3)));
    await cluster.install(transfer);
    await restore(y, { data: emptyFile, hints: emptyFile });
    await restore(x, copy);
    for (const peer of [z.id, nodeId(3)]) markCompared(y, peer);
    await cluster.advance(5_000);
    expect(y.core.recovery.isRecovering).to.equal(true);
    expect(x.core.recovery.copies.waitingFor).to.deep.equal([nodeId(3)]);
  });

  it("keeps a copy of after the last round, and one of before a round that nobody passed", async () => {
    await seal(100);
    const copy = copyOf(x);
    await replicate(cluster, y, x);
    await restore(x, copy);
    x.crash();
    const older = copyOf(x);
    await x.restart();
    await seal(200, false);
    await restore(x, older);
    await cluster.advance(2_000);
    expect([x.core.recovery.copies.isObsolete, exchanges(x)]).to.deep.equal([false, [true, true]]);
    expect(x.quarantined).to.deep.equal([]);
  });

  it("finds nothing where all nodes start together, or are put back from copies of one time", async () => {
    await seal(100);
    const copies = cluster.nodes.map(copyOf);
    await seal(200);
    for (const isPutBack of [false, true]) {
      for (const node of cluster.nodes) node.crash();
      for (const [i, node] of cluster.nodes.entries()) {
        if (isPutBack) await restore(node, copies[i]!);
        else await node.restart();
      }
      await cluster.advance(2_000);
      for (const node of cluster.nodes)
        expect([node.core.recovery.copies.isObsolete, exchanges(node)]).to.deep.equal([false, [true, true]]);
    }
  });

  it("takes over how far the others are where it has no rows", async () => {
    await seal(100);
    x.crash();
    x.disk.data.restore(emptyFile);
    x.disk.hints.restore(emptyFile);
    await x.restart();
    expect([x.core.recovery.copies.clock, exchanges(x)]).to.deep.equal([
      { reached: 100, passed: 100 },
      [true, true],
    ]);
    await replicate(cluster, y, x);
    x.crash();
    await x.restart();
    expect(x.core.recovery.copies.isObsolete, "with rows, in its next life").to.equal(false);
  });

  it("exchanges no rows with a single peer that is ahead, and quarantines once a second one confirms", async () => {
    const copy = copyOf(x);
    await seal(100);
    z.crash();
    await restore(x, copy);
    await cluster.advance(2_000);
    const { isExcluded, peersAhead } = x.core.recovery.copies;
    expect([x.quarantined, isExcluded, peersAhead]).to.deep.equal([[], false, [y.id]]);
    expect([exchanges(x)[0], exchanges(y)[0]]).to.deep.equal([false, false]);
    await z.restart();
    await cluster.advance(1_000);
    expect(x.quarantined[0]).to.deep.equal(["data", "ring"]);
  });

  it("does not quarantine on the earlier report of a replica that no longer responds", async () => {
    const copy = copyOf(x);
    await seal(100);
    await cluster.partition(x, [y]);
    await restore(x, copy);
    z.crash();
    await cluster.heal();
    await cluster.advance(2_000);
    const { isObsolete, waitingFor } = x.core.recovery.copies;
    expect([x.quarantined, isObsolete, waitingFor]).to.deep.equal([[], true, [z.id]]);
  });

  it("catches up if a round was passed by only some members, because nothing was purged", async () => {
    const copy = copyOf(x);
    await seal(100, false);
    void y.core.recovery.copies.stamp({ reached: 100, passed: 100 });
    await cluster.settle();
    await restore(x, copy);
    await cluster.advance(2_000);
    expect([x.quarantined, exchanges(x), exchanges(y)]).to.deep.equal([[], [true, true], [true, true]]);
  });

  it("does not let an empty node copy a false clock and become its second witness", async () => {
    await falsifyClock(z, 500);
    // The empty node receives the correct epoch first.
    await cluster.partition(y, [z]);
    await restore(y, { data: emptyFile, hints: emptyFile });
    await cluster.heal();
    await cluster.advance(6_000);
    expect([y.core.recovery.copies.clock.passed, x.core.recovery.copies.isExcluded]).to.deep.equal([
      0,
      false,
    ]);
    expect(exchanges(x)).to.deep.equal([true, false]);
  });

  it("does not count an empty node as a witness of a false clock that it heard first", async () => {
    await falsifyClock(z, 500);
    await cluster.partition(y, [x]);
    await restore(y, { data: emptyFile, hints: emptyFile });
    await cluster.heal();
    for (const node of cluster.nodes) node.enable("antiEntropy");
    await cluster.advance(30_000);
    expect([y.core.recovery.isRecovering, x.core.recovery.copies.isExcluded]).to.deep.equal([true, false]);
    expect(x.quarantined).to.deep.equal([]);
  });

  it("lets no read count two restored nodes, although they agree with each other", async () => {
    const copies = [copyOf(x), copyOf(y)] as const;
    await seal(100);
    await cluster.advance(6_000);
    for (const node of [x, y]) node.crash();
    for (const node of [x, y]) node.disk.acknowledgements = undefined;
    await restore(x, copies[0]);
    await restore(y, copies[1]);
    markCompared(x, y.id);
    markCompared(y, x.id);
    await cluster.advance(6_000);
    expect([x, y].map(({ id, core }) => core.recovery.isVoter(id))).to.deep.equal([false, false]);
    expect([z.core.recovery.copies.isExcluded, exchanges(z)]).to.deep.equal([false, [false, false]]);
  });

  it("rejects an impossible clock, and a stamp that passes a round which was not reached", async () => {
    const gc = { clock: { reached: 0, passed: 100 }, role: "witness", isBehind: false };
    for (const peer of [y, z]) await peer.call(x, SEEN, { points: [], gc });
    expect([x.core.recovery.copies.isExcluded, exchanges(x)]).to.deep.equal([false, [false, false]]);
    expect(await x.core.recovery.copies.stamp({ reached: 100, passed: 100 })).to.equal(undefined);
  });

  it("waits for a person where nobody else keeps what it keeps", async () => {
    const copy = copyOf(x);
    await seal(100);
    for (const node of cluster.nodes) {
      node.crash();
      node.writeRing(ringOf({ members: membersOf(3), partitions: 8, replicas: 1 }));
    }
    for (const node of [y, z]) await node.restart();
    await restore(x, copy);
    await cluster.advance(2_000);
    expect([x.quarantined, x.core.recovery.copies.waitingFor]).to.deep.equal([[], []]);
    const kept = x.core.recovery.copies.keep();
    await cluster.settle();
    expect(await kept).to.equal(true);
  });

  it("gets no request for rows while it waits: its peers know", async () => {
    const copy = copyOf(x);
    await seal(100);
    z.crash();
    await restore(x, copy);
    await cluster.advance(6_000);
    expect(y.core.recovery.copies.mayExchange(x.id)).to.equal(false);
    x.crash();
    x.disk.data.restore(emptyFile);
    await x.restart();
    expect(y.core.recovery.copies.mayExchange(x.id), "begun anew").to.equal(true);
  });

  it("isolates a node that was refilled from a restored one, together with its source", async () => {
    const copy = copyOf(x);
    await seal(100);
    for (const node of cluster.nodes) node.crash();
    y.disk.data.restore(emptyFile);
    y.disk.hints.restore(emptyFile);
    y.start();
    await restore(x, copy);
    await replicate(cluster, x, y);
    await z.restart();
    expect([x, y].map(({ core }) => core.recovery.copies.peersAhead)).to.deep.equal([[z.id], [z.id]]);
    expect(exchanges(z)).to.deep.equal([false, false]);
  });

  it("count where a person says so, and what the others forgot is no reason any more", async () => {
    const copy = copyOf(x);
    await seal(100);
    z.crash();
    await restore(x, copy);
    const kept = x.core.recovery.copies.keep();
    await cluster.settle();
    expect([await kept, x.core.recovery.copies.isObsolete]).to.deep.equal([true, false]);
    await cluster.advance(2_000);
    expect(x.core.recovery.copies.mayExchange(y.id)).to.equal(true);
    expect(x.quarantined).to.deep.equal([]);
  });
});
