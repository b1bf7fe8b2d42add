import { expect } from "chai";
import { SEEN } from "../../../../../../node/core/repair/recovery/recovery.ts";
import { leave } from "../../reconfig/change-scenes.ts";
import { changed } from "../../reconfig/changed-rings.ts";
import { member, membersOf, nodeId, ringOf } from "../../reconfig/made-ring.ts";
import { emptyImage } from "../../storage/memory-database.ts";
import { RecoveryCluster, type RecoveryNode } from "./recovery-rig.ts";

/** Databases that were restored from a copy. Node x has the restored one. All three nodes own everything. */
describe("ObsoleteCopies", () => {
  let cluster: RecoveryCluster;
  let x: RecoveryNode;
  let y: RecoveryNode;
  let z: RecoveryNode;

  beforeEach(async () => {
    cluster = new RecoveryCluster();
    [x, y, z] = cluster.nodes as [RecoveryNode, RecoveryNode, RecoveryNode];
    await cluster.form();
    for (const from of cluster.nodes) await cluster.replicate(from, from === x ? y : x);
    await cluster.replicate(x, z);
  });

  /** A seal round as in node/core/repair/tombstone-gc.ts. If `isPassed` is false, it ends after the first stamps. */
  async function seal(at: number, isPassed = true): Promise<void> {
    const stampAll = (passed: number) =>
      cluster.nodes
        .filter(({ isUp }) => isUp)
        .map((node) => node.recovery.copies.stamp({ reached: at, passed }));
    const begun = stampAll(0);
    await cluster.settle();
    expect(Math.max(...(await Promise.all(begun)).map((before) => before ?? Infinity))).to.be.lessThan(at);
    const ended = isPassed ? stampAll(at) : [];
    await cluster.settle();
    await Promise.all(ended);
  }

  async function restore(node: RecoveryNode, copy: Copy): Promise<void> {
    if (node.isUp) node.crash();
    node.data.restore(copy.data);
    node.hints.restore(copy.hints);
    await cluster.start(node);
  }

  async function falsifyClock(node: RecoveryNode, round: number): Promise<void> {
    for (const passed of [0, round]) {
      void node.recovery.copies.stamp({ reached: round, passed });
      await cluster.settle();
    }
    await restore(node, copyOf(node));
  }

  type Copy = ReturnType<typeof copyOf>;
  const copyOf = ({ data, hints }: RecoveryNode) => ({ data: data.snapshot(), hints: hints.snapshot() });
  const exchanges = (node: RecoveryNode): boolean[] =>
    cluster.nodes.filter((other) => other !== node).map(({ id }) => node.recovery.copies.mayExchange(id));

  it("lets rows go to a peer, and come from it, once it was heard", async () => {
    x.crash();
    cluster.isSilent = true;
    await cluster.start(x);
    expect(exchanges(x)).to.deep.equal([false, false]);
    cluster.isSilent = false;
    await cluster.advance(1_000);
    expect(exchanges(x)).to.deep.equal([true, true]);
  });

  it("finds a copy of before a round that was passed, and gives nobody a row of it", async () => {
    const copy = copyOf(x);
    await seal(100);
    await restore(x, copy);
    expect(x.events).to.deep.include({
      kind: "copies_obsolete",
      databases: ["data"],
      reached: 0,
      passed: 100,
    });
    expect(x.recovery.copies.isObsolete).to.equal(true);
    expect(exchanges(x)).to.deep.equal([false, false]);
    await cluster.advance(1_000);
    expect(x.aside[0]).to.deep.equal(["data", "ring"]);
    expect([...y.aside, ...z.aside]).to.deep.equal([]);
  });

  it("does not wait for an owner that recovers only until the flip, which needs this node", async () => {
    const copy = copyOf(x);
    await seal(100);
    await cluster.advance(2_000);
    const { transfer } = changed(ringOf({ members: membersOf(4), partitions: 8 }), leave(member(3)));
    for (const node of cluster.nodes) node.ring = transfer;
    await restore(y, { data: emptyImage, hints: emptyImage });
    await restore(x, copy);
    for (const peer of [z.id, nodeId(3)]) y.comparedWith(peer);
    await cluster.advance(5_000);
    expect(y.recovery.isRecovering).to.equal(true);
    expect(x.recovery.copies.waitsFor).to.deep.equal([nodeId(3)]);
  });

  it("keeps a copy of after the last round, and one of before a round that nobody passed", async () => {
    await seal(100);
    const copy = copyOf(x);
    await cluster.replicate(y, x);
    await restore(x, copy);
    x.crash();
    const older = copyOf(x);
    await cluster.start(x);
    await seal(200, false);
    await restore(x, older);
    await cluster.advance(2_000);
    expect([x.recovery.copies.isObsolete, exchanges(x)]).to.deep.equal([false, [true, true]]);
    expect(x.aside).to.deep.equal([]);
  });

  it("finds nothing where all nodes start together, or are put back from copies of one time", async () => {
    await seal(100);
    const copies = cluster.nodes.map(copyOf);
    await seal(200);
    for (const isPutBack of [false, true]) {
      for (const node of cluster.nodes) node.crash();
      for (const [i, node] of cluster.nodes.entries()) {
        if (isPutBack) await restore(node, copies[i]!);
        else await cluster.start(node);
      }
      await cluster.advance(2_000);
      for (const node of cluster.nodes)
        expect([node.recovery.copies.isObsolete, exchanges(node)]).to.deep.equal([false, [true, true]]);
    }
  });

  it("takes over how far the others are where it has no rows", async () => {
    await seal(100);
    x.crash();
    x.data.restore(emptyImage);
    x.hints.restore(emptyImage);
    await cluster.start(x);
    expect([x.recovery.copies.clock, exchanges(x)]).to.deep.equal([
      { reached: 100, passed: 100 },
      [true, true],
    ]);
    await cluster.replicate(y, x);
    x.crash();
    await cluster.start(x);
    expect(x.recovery.copies.isObsolete, "with rows, in its next life").to.equal(false);
  });

  it("exchanges no rows with a single peer that is ahead, and quarantines once a second one confirms", async () => {
    const copy = copyOf(x);
    await seal(100);
    z.crash();
    await restore(x, copy);
    await cluster.advance(2_000);
    const { isExcluded, peersAhead } = x.recovery.copies;
    expect([x.aside, isExcluded, peersAhead]).to.deep.equal([[], false, [y.id]]);
    expect([exchanges(x)[0], exchanges(y)[0]]).to.deep.equal([false, false]);
    await cluster.start(z);
    await cluster.advance(1_000);
    expect(x.aside[0]).to.deep.equal(["data", "ring"]);
  });

  it("does not quarantine on the earlier report of a replica that no longer responds", async () => {
    const copy = copyOf(x);
    await seal(100);
    cluster.split(x, y);
    await restore(x, copy);
    z.crash();
    await cluster.heal(x, y);
    await cluster.advance(2_000);
    const { isObsolete, waitsFor } = x.recovery.copies;
    expect([x.aside, isObsolete, waitsFor]).to.deep.equal([[], true, [z.id]]);
  });

  it("catches up if a round was passed by only some members, because nothing was purged", async () => {
    const copy = copyOf(x);
    await seal(100, false);
    void y.recovery.copies.stamp({ reached: 100, passed: 100 });
    await cluster.settle();
    await restore(x, copy);
    await cluster.advance(2_000);
    expect([x.aside, exchanges(x), exchanges(y)]).to.deep.equal([[], [true, true], [true, true]]);
  });

  it("does not let an empty node copy a false clock and become its second witness", async () => {
    await falsifyClock(z, 500);
    await restore(y, { data: emptyImage, hints: emptyImage });
    await cluster.advance(6_000);
    expect([y.recovery.copies.clock.passed, x.recovery.copies.isExcluded]).to.deep.equal([0, false]);
    expect(exchanges(x)).to.deep.equal([true, false]);
  });

  it("lets no read count two restored nodes, although they agree with each other", async () => {
    const copies = [copyOf(x), copyOf(y)] as const;
    await seal(100);
    await cluster.advance(6_000);
    for (const node of [x, y]) node.crash();
    for (const node of [x, y]) node.acknowledgements = undefined;
    await restore(x, copies[0]);
    await restore(y, copies[1]);
    x.comparedWith(y.id);
    y.comparedWith(x.id);
    await cluster.advance(6_000);
    expect([x, y].map(({ id, recovery }) => recovery.isVoter(id))).to.deep.equal([false, false]);
    expect([z.recovery.copies.isExcluded, exchanges(z)]).to.deep.equal([false, [false, false]]);
  });

  it("rejects an impossible clock, and a stamp that passes a round which was not reached", async () => {
    const gc = { clock: { reached: 0, passed: 100 }, role: "witness", isBehind: false };
    for (const { id } of [y, z]) await x.life.rpc.serve(id, SEEN, { points: [], gc });
    expect([x.recovery.copies.isExcluded, exchanges(x)]).to.deep.equal([false, [false, false]]);
    expect(await x.recovery.copies.stamp({ reached: 100, passed: 100 })).to.equal(undefined);
  });

  it("waits for a person where nobody else keeps what it keeps", async () => {
    const copy = copyOf(x);
    await seal(100);
    for (const node of cluster.nodes)
      node.ring = ringOf({ members: membersOf(3), partitions: 8, replicas: 1 });
    await restore(x, copy);
    await cluster.advance(2_000);
    expect([x.aside, x.recovery.copies.waitsFor]).to.deep.equal([[], []]);
    const kept = x.recovery.copies.keep();
    await cluster.settle();
    expect(await kept).to.equal(true);
  });

  it("gets no request for rows while it waits: its peers know", async () => {
    const copy = copyOf(x);
    await seal(100);
    z.crash();
    await restore(x, copy);
    await cluster.advance(6_000);
    expect(y.recovery.copies.mayExchange(x.id)).to.equal(false);
    x.crash();
    x.data.restore(emptyImage);
    await cluster.start(x);
    expect(y.recovery.copies.mayExchange(x.id), "begun anew").to.equal(true);
  });

  it("isolates a node that was refilled from a restored one, together with its source", async () => {
    const copy = copyOf(x);
    await seal(100);
    for (const node of cluster.nodes) node.crash();
    y.data.restore(emptyImage);
    y.hints.restore(emptyImage);
    y.start();
    await restore(x, copy);
    await cluster.replicate(x, y);
    await cluster.start(z);
    expect([x, y].map(({ recovery }) => recovery.copies.peersAhead)).to.deep.equal([[z.id], [z.id]]);
    expect(exchanges(z)).to.deep.equal([false, false]);
  });

  it("count where a person says so, and what the others forgot is no reason any more", async () => {
    const copy = copyOf(x);
    await seal(100);
    z.crash();
    await restore(x, copy);
    const kept = x.recovery.copies.keep();
    await cluster.settle();
    expect([await kept, x.recovery.copies.isObsolete]).to.deep.equal([true, false]);
    await cluster.advance(2_000);
    expect(x.recovery.copies.mayExchange(y.id)).to.equal(true);
    expect(x.aside).to.deep.equal([]);
  });
});
