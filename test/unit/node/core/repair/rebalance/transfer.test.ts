import { expect } from "chai";
import type { NodeId } from "../../../../../../node/core/node-id.ts";
import { movesOf } from "../../../../../../node/core/reconfig/transitions.ts";
import { nextTransfer, type TransferView } from "../../../../../../node/core/repair/rebalance/transfer.ts";
import { partitionOf, type Ring } from "../../../../../../node/core/ring/ring.ts";
import { KIND } from "../../../../../../node/core/rpc/messages.ts";
import { join } from "../../reconfig/change-scenes.ts";
import { beginningOf, changed, stepped } from "../../reconfig/changed-rings.ts";
import { member, nodeId } from "../../reconfig/made-ring.ts";
import { endpointOf } from "../../rpc/rpc-fixtures.ts";
import { keyNamed } from "../../storage/sample-writes.ts";
import { names, TransferCluster, type TransferNode } from "./transfer-cluster.ts";

const KEYS = names(200);

describe("the transfer of copies to a node that joins", () => {
  let cluster: TransferCluster;
  let rings: ReturnType<typeof changed>;
  let joining: TransferNode;

  beforeEach(() => {
    cluster = new TransferCluster({ members: 3, nodes: 4 });
    rings = changed(cluster.settled, join(member(3)));
    joining = cluster.nodes[3]!;
  });

  function gained(ring: Ring = rings.transfer): number[] {
    return movesOf(ring)
      .filter(({ gaining }) => gaining.includes(joining.node.id))
      .map(({ partition }) => partition);
  }

  function keysGained(): string[] {
    const partitions = gained();
    return KEYS.filter((name) => partitions.includes(partitionOf(keyNamed(name).position, 16)));
  }

  /** For each partition that the node gains: the number of owners that it is equal with. */
  function equalWith(): number[] {
    return gained().map((partition) => joining.transfer.equalWith(partition).size);
  }

  it("brings it every row of the partitions that it gains, and of no other", async () => {
    await cluster.fill(KEYS);
    cluster.serve(rings.transfer);
    await cluster.advance(60_000);
    for (const name of KEYS)
      expect(joining.node.record(name) !== undefined, name).to.equal(keysGained().includes(name));
    expect(Math.min(...equalWith())).to.be.at.least(2);
  });

  it("counts nothing, and asks nobody, before N-W+1 of the owners have taken over the begin", async () => {
    await cluster.fill(KEYS);
    cluster.serve(rings.transfer);
    joining.fencing.clear();
    joining.fencing.add(nodeId(0));
    await cluster.advance(60_000);
    expect(Math.max(...equalWith())).to.equal(0);
    expect(joining.events("partitions_transferred")).to.deep.equal([]);
    joining.fencing.add(nodeId(2));
    await cluster.advance(60_000);
    expect(gained().map((partition) => [...joining.transfer.equalWith(partition)].sort())).to.deep.equal(
      gained().map(() => [nodeId(0), nodeId(2)]),
    );
  });

  it("does not count a source that went away in the middle, though all of it has come", async () => {
    await cluster.fill(KEYS);
    cluster.wires.passes = (from, message) => {
      const isQuestion = endpointOf(message)?.startsWith("anti_entropy.") === true;
      if (isQuestion && from === joining.node) joining.transfer.disconnected(nodeId(0));
      return true;
    };
    cluster.serve(rings.transfer);
    await cluster.advance(20_000);
    expect(gained().some((partition) => joining.transfer.equalWith(partition).has(nodeId(0)))).to.equal(
      false,
    );
    expect(Math.min(...equalWith())).to.equal(2);
  });

  it("does not count a source that has lost data", async () => {
    await cluster.fill(KEYS);
    joining.notVoting.add(nodeId(0));
    cluster.serve(rings.transfer);
    await cluster.advance(60_000);
    expect(gained().some((partition) => joining.transfer.equalWith(partition).has(nodeId(0)))).to.equal(
      false,
    );
    expect(Math.min(...equalWith())).to.equal(2);
  });

  it("does not count a source that has lost data either where nobody has told it of that yet", async () => {
    await cluster.fill(KEYS);
    cluster.nodes[0]!.node.loseDisk();
    cluster.nodes[0]!.node.lacksOwnCopies = true;
    cluster.serve(rings.transfer);
    await cluster.advance(60_000);
    expect(gained().some((partition) => joining.transfer.equalWith(partition).has(nodeId(0)))).to.equal(
      false,
    );
    expect(Math.min(...equalWith())).to.equal(2);
    cluster.nodes[0]!.node.lacksOwnCopies = false;
    await cluster.advance(60_000);
    expect(Math.min(...equalWith())).to.equal(3);
  });

  it("does not count a source with a row that it cannot read", async () => {
    const [name] = keysGained();
    await cluster.fill(KEYS);
    const { data } = cluster.nodes[0]!.node;
    const row = data.read(keyNamed(name!).position)!;
    const record = new Uint8Array(row.record);
    record[record.length >> 1]! ^= 4;
    data.plant({ ...row, record });
    // No other node can send the row to the joining node, or repair it.
    for (const { node } of cluster.nodes.slice(0, 2)) cluster.wires.cut(node, cluster.nodes[2]!.node);
    cluster.nodes[1]!.node.data.lose(keyNamed(name!).position);
    cluster.serve(rings.transfer);
    joining.fencing.delete(nodeId(2));
    await cluster.advance(30_000);
    const partition = partitionOf(keyNamed(name!).position, 16);
    expect(joining.transfer.equalWith(partition).has(nodeId(0))).to.equal(false);
    const others = gained().filter((each) => each !== partition);
    expect(others.every((each) => joining.transfer.equalWith(each).has(nodeId(0)))).to.equal(true);
  });

  it("gets to all other partitions of a source that cannot read a row in some of them", async () => {
    await cluster.fill(KEYS);
    const rotten = gained().slice(0, 5);
    for (const partition of rotten) {
      const name = KEYS.find((key) => partitionOf(keyNamed(key).position, 16) === partition)!;
      const { data } = cluster.nodes[0]!.node;
      const row = data.read(keyNamed(name).position)!;
      const record = new Uint8Array(row.record);
      record[record.length >> 1]! ^= 4;
      data.plant({ ...row, record });
      cluster.nodes[1]!.node.data.lose(keyNamed(name).position);
    }
    for (const { node } of cluster.nodes.slice(0, 2)) cluster.wires.cut(node, cluster.nodes[2]!.node);
    cluster.serve(rings.transfer);
    joining.fencing.delete(nodeId(2));
    await cluster.advance(60_000);
    const equal = gained().filter((each) => joining.transfer.equalWith(each).has(nodeId(0)));
    expect(equal).to.deep.equal(gained().filter((each) => !rotten.includes(each)));
  });

  it("forgets what it compared once the change was cancelled, also where it begins again under its name", async () => {
    await cluster.fill(KEYS);
    cluster.serve(rings.transfer);
    await cluster.advance(60_000);
    expect(Math.min(...equalWith())).to.be.at.least(2);
    const again = stepped(rings.cancelled, beginningOf(rings.cancelled, join(member(3))));
    joining.serve(again, []);
    expect(Math.max(...equalWith())).to.equal(0);
  });

  it("goes on after an interruption, and moves nothing twice", async () => {
    await cluster.fill(KEYS);
    cluster.serve(rings.transfer);
    await cluster.advance(300);
    for (const n of [0, 1, 2]) cluster.wires.cut(cluster.nodes[n]!.node, joining.node);
    await cluster.advance(60_000);
    cluster.wires.mend();
    await cluster.advance(120_000);
    expect(Math.min(...equalWith())).to.be.at.least(2);
    const pulled = joining
      .events("partitions_transferred")
      .reduce((sum, each) => sum + each.recordsPulled, 0);
    expect(pulled).to.equal(keysGained().length);
  });

  it("begins two exchanges at a time at most, with different sources", async () => {
    await cluster.fill(KEYS);
    cluster.wires.passes = (_, message) => message[0] !== KIND.reply;
    cluster.serve(rings.transfer);
    await cluster.advance(100);
    const asked = cluster.nodes.filter((source) => source.events("antientropy_served").length > 0);
    expect(asked.length).to.equal(2);
  });

  it("is over with the flip: nothing is compared any more", async () => {
    await cluster.fill(KEYS);
    cluster.serve(rings.transfer);
    await cluster.advance(60_000);
    const before = joining.events("partitions_transferred").length;
    cluster.serve(rings.flipped);
    await cluster.advance(60_000);
    expect(joining.events("partitions_transferred").length).to.equal(before);
  });

  it("waits for rows of its own that are on their way out", async () => {
    await cluster.fill(KEYS);
    const settled = new Promise<void>(() => undefined);
    joining.misplaced.settled = () => settled;
    cluster.serve(rings.transfer);
    await cluster.advance(60_000);
    expect(joining.events("partitions_transferred")).to.deep.equal([]);
  });
});

const [A, B, C, D, G] = [0, 1, 2, 3, 9].map(nodeId) as [NodeId, NodeId, NodeId, NodeId, NodeId];
const move = (partition: number, ...before: NodeId[]) => ({ partition, before, after: [G], gaining: [G] });

function view(given: Partial<TransferView>): TransferView {
  return {
    moves: [],
    w: 2,
    isFencing: () => true,
    isUsable: () => true,
    isBusy: () => false,
    equalWith: () => new Set(),
    turn: 0,
    ...given,
  };
}

describe("the next transfer", () => {
  it("is from the source that most partitions lack, a few at a time", () => {
    const moves = [move(1, A, B, C), move(2, B, C, D), move(3, B, A, D), move(4, B, C, D), move(5, B, C, D)];
    expect(nextTransfer(view({ moves }))).to.deep.equal({ source: B, partitions: [1, 2, 3, 4] });
    expect(nextTransfer(view({ moves, isUsable: (id) => id !== B }))?.source).to.equal(C);
    expect(nextTransfer(view({ moves, isBusy: (partition) => partition < 5 }))).to.deep.equal({
      source: B,
      partitions: [5],
    });
  });

  it("begins elsewhere at each turn where several are as good", () => {
    const moves = [move(1, A, B, C)];
    const sources = [0, 1, 2].map((turn) => nextTransfer(view({ moves, turn }))?.source);
    expect(sources).to.deep.equal([A, B, C]);
  });

  it("comes to every partition in turn, whichever never become equal", () => {
    const moves = Array.from({ length: 10 }, (_, partition) => move(partition, A, B));
    const ofA = new Set<number>();
    for (let turn = 0; turn < 2 * moves.length; turn++) {
      const next = nextTransfer(view({ moves, turn }))!;
      expect(next.partitions).to.have.length(4);
      if (next.source === A) for (const partition of next.partitions) ofA.add(partition);
    }
    expect(ofA.size).to.equal(moves.length);
  });

  it("is none while fewer than N-W+1 owners have taken over the begin", () => {
    const moves = [move(1, A, B, C)];
    expect(nextTransfer(view({ moves, isFencing: (id) => id === A }))).to.equal(undefined);
    expect(nextTransfer(view({ moves, w: 3, isFencing: (id) => id === A }))?.source).to.equal(A);
  });

  it("is for partitions that lack a source of the barrier before it is for the rest", () => {
    const moves = [move(1, A, B, C), move(2, A, B, C), move(3, A, B, C)];
    const done = new Map([
      [1, new Set([A, B])],
      [2, new Set([A, B])],
      [3, new Set([C])],
    ]);
    const equalWith = (partition: number) => done.get(partition)!;
    expect(nextTransfer(view({ moves, equalWith }))).to.deep.equal({ source: A, partitions: [3] });
    done.set(3, new Set([A, C]));
    expect(nextTransfer(view({ moves, equalWith }))).to.deep.equal({ source: C, partitions: [1, 2] });
    for (const partition of [1, 2, 3]) done.set(partition, new Set([A, B, C]));
    expect(nextTransfer(view({ moves, equalWith }))).to.equal(undefined);
  });
});
