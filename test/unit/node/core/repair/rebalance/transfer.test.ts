import { expect } from "chai";
import type { NodeId } from "../../../../../../node/core/node-id.ts";
import { movesOf } from "../../../../../../node/core/reconfig/transitions.ts";
import { parseReport, REPORT } from "../../../../../../node/core/repair/rebalance/driver.ts";
import { nextTransfer, type TransferView } from "../../../../../../node/core/repair/rebalance/transfer.ts";
import { partitionOf, type Ring } from "../../../../../../node/core/ring/ring.ts";
import { emptyFile } from "../../../../../simulator/world/simulated-disk.ts";
import type { ClusterHarness, TestNode } from "../../cluster-harness.ts";
import { join } from "../../reconfig/change-scenes.ts";
import { beginningOf, changed, stepped } from "../../reconfig/changed-rings.ts";
import { member, nodeId } from "../../reconfig/made-ring.ts";
import { keyNamed } from "../../storage/sample-writes.ts";
import { fill, names, setFencing, startRebalancing } from "./rebalance-helpers.ts";

const KEYS = names(200);

describe("the transfer of copies to a node that joins", () => {
  let cluster: ClusterHarness;
  let settled: Ring;
  let rings: ReturnType<typeof changed>;
  let joining: TestNode;

  beforeEach(async () => {
    ({ cluster, settled } = await startRebalancing({ members: 3, nodes: 4 }));
    rings = changed(settled, join(member(3)));
    joining = cluster.nodes[3]!;
  });

  function gained(ring: Ring = rings.transfer): number[] {
    return movesOf(ring)
      .filter(({ gaining }) => gaining.includes(joining.id))
      .map(({ partition }) => partition);
  }

  function keysGained(): string[] {
    const partitions = gained();
    return KEYS.filter((name) => partitions.includes(partitionOf(keyNamed(name).position, 16)));
  }

  /** Returns the owners that the node reports having synced with, for each partition that it gains. */
  async function equalSources(): Promise<(readonly NodeId[])[]> {
    const { response } = await cluster.nodes[1]!.call(joining, REPORT, undefined);
    const moves = movesOf(joining.core.ring.current()!).filter(({ gaining }) => gaining.includes(joining.id));
    return [...parseReport(response, joining.core.ring.hash(), moves)!.equal.values()];
  }

  async function equalWith(): Promise<number[]> {
    return (await equalSources()).map(({ length }) => length);
  }

  async function partitionsEqualWith(source: NodeId): Promise<number[]> {
    const sources = await equalSources();
    return gained().filter((_, i) => sources[i]!.includes(source));
  }

  /** Corrupts rows of node 0, so that no other node can send them to the joining node or repair them. */
  async function corruptOnlyCopies(keys: readonly string[]): Promise<void> {
    const [first, second, third] = cluster.nodes as [TestNode, TestNode, TestNode];
    for (const name of keys) {
      first.corruptRow(name);
      second.loseRow(name);
    }
    await cluster.partition(third, [first, second]);
    setFencing(joining, [first, second]);
  }

  it("brings it every row of the partitions that it gains, and of no other", async () => {
    await fill(cluster, settled, KEYS);
    await cluster.install(rings.transfer);
    await cluster.advance(60_000);
    for (const name of KEYS)
      expect(joining.record(name) !== undefined, name).to.equal(keysGained().includes(name));
    expect(Math.min(...(await equalWith()))).to.be.at.least(2);
  });

  it("counts nothing, and asks nobody, before N-W+1 of the owners have taken over the begin", async () => {
    await fill(cluster, settled, KEYS);
    setFencing(joining, [cluster.nodes[0]!]);
    await cluster.install(rings.transfer);
    await cluster.advance(60_000);
    expect(Math.max(...(await equalWith()))).to.equal(0);
    expect(joining.eventsOf("partitions_transferred")).to.deep.equal([]);
    setFencing(joining, [cluster.nodes[0]!, cluster.nodes[2]!]);
    await cluster.advance(60_000);
    expect((await equalSources()).map((sources) => sources.toSorted())).to.deep.equal(
      gained().map(() => [nodeId(0), nodeId(2)]),
    );
  });

  it("does not count a source that went away in the middle, though all of it has come", async () => {
    await fill(cluster, settled, KEYS);
    cluster.observe(({ from, endpoint }) => {
      if (from === joining && endpoint.startsWith("anti_entropy."))
        joining.core.transfers.disconnected(nodeId(0));
    });
    await cluster.install(rings.transfer);
    await cluster.advance(20_000);
    expect(await partitionsEqualWith(nodeId(0))).to.deep.equal([]);
    expect(Math.min(...(await equalWith()))).to.equal(2);
  });

  it("does not count a source that has lost data", async () => {
    await fill(cluster, settled, KEYS);
    joining.core.recovery.hasOwnCopies = (peer) => peer !== nodeId(0);
    await cluster.install(rings.transfer);
    await cluster.advance(60_000);
    expect(await partitionsEqualWith(nodeId(0))).to.deep.equal([]);
    expect(Math.min(...(await equalWith()))).to.equal(2);
  });

  it("does not count a source that has lost data either where nobody has told it of that yet", async () => {
    await fill(cluster, settled, KEYS);
    const source = cluster.nodes[0]!;
    await source.restart(() => source.disk.data.restore(emptyFile));
    joining.core.recovery.hasOwnCopies = () => true;
    await cluster.install(rings.transfer);
    await cluster.advance(60_000);
    expect(await partitionsEqualWith(nodeId(0))).to.deep.equal([]);
    expect(Math.min(...(await equalWith()))).to.equal(2);
    await cluster.run(source.core.antiEntropy.compareNow(30_000));
    await cluster.advance(60_000);
    expect(Math.min(...(await equalWith()))).to.equal(3);
  });

  it("does not count a source with a row that it cannot read", async () => {
    const [name] = keysGained();
    await fill(cluster, settled, KEYS);
    await corruptOnlyCopies([name!]);
    await cluster.install(rings.transfer);
    await cluster.advance(30_000);
    const partition = partitionOf(keyNamed(name!).position, 16);
    expect(await partitionsEqualWith(nodeId(0))).to.deep.equal(gained().filter((each) => each !== partition));
  });

  it("gets to all other partitions of a source that cannot read a row in some of them", async () => {
    await fill(cluster, settled, KEYS);
    const rotten = gained().slice(0, 5);
    await corruptOnlyCopies(
      rotten.map((partition) => KEYS.find((key) => partitionOf(keyNamed(key).position, 16) === partition)!),
    );
    await cluster.install(rings.transfer);
    await cluster.advance(60_000);
    const equal = await partitionsEqualWith(nodeId(0));
    expect(equal).to.deep.equal(gained().filter((each) => !rotten.includes(each)));
  });

  it("forgets what it compared once the change was cancelled, also where it begins again under its name", async () => {
    await fill(cluster, settled, KEYS);
    await cluster.install(rings.transfer);
    await cluster.advance(60_000);
    expect(Math.min(...(await equalWith()))).to.be.at.least(2);
    const again = stepped(rings.cancelled, beginningOf(rings.cancelled, join(member(3))));
    setFencing(joining, []);
    await cluster.install(again, [joining]);
    expect(Math.max(...(await equalWith()))).to.equal(0);
  });

  it("goes on after an interruption, and moves nothing twice", async () => {
    await fill(cluster, settled, KEYS);
    await cluster.install(rings.transfer);
    await cluster.until(() => joining.disk.data.rows.size > 0, 1_000);
    await cluster.partition(joining);
    await cluster.advance(60_000);
    await cluster.heal();
    await cluster.advance(120_000);
    expect(Math.min(...(await equalWith()))).to.be.at.least(2);
    const pulled = joining
      .eventsOf("partitions_transferred")
      .reduce((sum, each) => sum + each.recordsPulled, 0);
    expect(pulled).to.equal(keysGained().length);
  });

  it("begins two exchanges at a time at most, with different sources", async () => {
    await fill(cluster, settled, KEYS);
    cluster.drop(({ lane, isResponse }) => lane === "bulk" && isResponse);
    await cluster.install(rings.transfer);
    await cluster.advance(900);
    const asked = cluster.nodes.filter((source) => source.eventsOf("anti_entropy_request_served").length > 0);
    expect(asked.length).to.equal(2);
  });

  it("is over with the flip: nothing is compared any more", async () => {
    await fill(cluster, settled, KEYS);
    await cluster.install(rings.transfer);
    await cluster.advance(60_000);
    const before = joining.eventsOf("partitions_transferred").length;
    await cluster.install(rings.flipped);
    await cluster.advance(60_000);
    expect(joining.eventsOf("partitions_transferred").length).to.equal(before);
  });

  it("waits for rows of its own that are on their way out", async () => {
    await fill(cluster, settled, KEYS);
    await cluster.nodes[0]!.copyTo(
      joining,
      KEYS.filter((name) => !keysGained().includes(name)),
    );
    let isDropping = false;
    joining.store.dropRows = (rows) =>
      rows.length === 0 ? Promise.resolve({ ok: true }) : new Promise(() => (isDropping = true));
    setFencing(joining, []);
    await cluster.install(rings.transfer);
    expect(await cluster.until(() => isDropping, 10_000)).to.equal(true);
    setFencing(joining, cluster.nodes);
    await cluster.advance(60_000);
    expect(joining.eventsOf("partitions_transferred")).to.deep.equal([]);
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
