import { expect } from "chai";
import { emptyImage } from "../../storage/memory-database.ts";
import { leave } from "../../ring-change/change-scenes.ts";
import { changed } from "../../ring-change/changed-rings.ts";
import { member, membersOf, nodeId, ringOf } from "../../ring-change/made-ring.ts";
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

  /** A seal round as in seal-stamps.ts. If `isPassed` is false, it ends after the first stamps. */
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

  it("waits while an owner is away that could have what only it has, and says for whom", async () => {
    const copy = copyOf(x);
    await seal(100);
    z.crash();
    await restore(x, copy);
    await cluster.advance(2_000);
    expect([x.aside, x.recovery.copies.waitsFor]).to.deep.equal([[], [z.id]]);
    await cluster.start(z);
    await cluster.advance(1_000);
    expect(x.aside[0]).to.deep.equal(["data", "ring"]);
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

  it("is found where a peer lost its memory and was filled with it: then that one counts no more either", async () => {
    const copy = copyOf(x);
    await seal(100);
    for (const node of cluster.nodes) node.crash();
    y.data.restore(emptyImage);
    y.hints.restore(emptyImage);
    y.start();
    await restore(x, copy);
    await cluster.replicate(x, y);
    await cluster.start(z);
    expect([x, y, z].map(({ recovery }) => recovery.copies.isObsolete)).to.deep.equal([true, true, false]);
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
    expect(await x.recovery.copies.keep(), "nothing to decide").to.equal(false);
  });
});
