import { expect } from "chai";
import type { NodeId } from "../../../../../../node/core/node-id.ts";
import { computeMoves } from "../../../../../../node/core/reconfig/transitions.ts";
import { parseReport, REPORT } from "../../../../../../node/core/repair/rebalance/driver.ts";
import { nextTransfer, type TransferView } from "../../../../../../node/core/repair/rebalance/transfer.ts";
import { partitionOf, type Ring } from "../../../../../../node/core/ring/ring.ts";
import { emptyFile } from "../../../../../support/virtual/world/simulated-disk.ts";
import type { ClusterHarness, TestNode } from "../../../../../support/virtual/cluster-harness.ts";
import { join } from "../../reconfig/change-fixtures.ts";
import { makeBeginStep, applyChange, mustApplyStep } from "../../reconfig/step-fixtures.ts";
import { member, nodeId } from "../../../../../support/virtual/ring-fixtures.ts";
import { keyNamed } from "../../../../../support/virtual/sample-writes.ts";
import { fill, names, setFencing, startRebalancing } from "./rebalance-helpers.ts";

const KEYS = names(200);

describe("data transfer to a joining node", () => {
  let cluster: ClusterHarness;
  let stable: Ring;
  let rings: ReturnType<typeof applyChange>;
  let joining: TestNode;

  beforeEach(async () => {
    ({ cluster, stable } = await startRebalancing({ members: 3, nodes: 4 }));
    rings = applyChange(stable, join(member(3)));
    joining = cluster.nodes[3]!;
  });

  function gained(ring: Ring = rings.transfer): number[] {
    return computeMoves(ring)
      .filter(({ gaining }) => gaining.includes(joining.id))
      .map(({ partition }) => partition);
  }

  function keysGained(): string[] {
    const partitions = gained();
    return KEYS.filter((name) => partitions.includes(partitionOf(keyNamed(name).position, 16)));
  }

  /** Returns the owners that the node reports having synced with, for each partition that it gains. */
  async function syncedSources(): Promise<(readonly NodeId[])[]> {
    const { response } = await cluster.nodes[1]!.call(joining, REPORT, undefined);
    const moves = computeMoves(joining.core.ring.current()!).filter(({ gaining }) =>
      gaining.includes(joining.id),
    );
    return [...parseReport(response, joining.core.ring.hash(), moves)!.synced.values()];
  }

  async function syncedCounts(): Promise<number[]> {
    return (await syncedSources()).map(({ length }) => length);
  }

  async function partitionsSyncedWith(source: NodeId): Promise<number[]> {
    const sources = await syncedSources();
    return gained().filter((_, i) => sources[i]!.includes(source));
  }

  /** Corrupts rows of node 0, so that no other node can send them to the joining node or repair them. */
  async function corruptOnlyReplicas(keys: readonly string[]): Promise<void> {
    const [first, second, third] = cluster.nodes as [TestNode, TestNode, TestNode];
    for (const name of keys) {
      first.corruptRow(name);
      second.loseRow(name);
    }
    await cluster.partition(third, [first, second]);
    setFencing(joining, [first, second]);
  }

  it("fetches every row of the gained partitions, and no others", async () => {
    await fill(cluster, stable, KEYS);
    await cluster.install(rings.transfer);
    await cluster.advance(60_000);
    for (const name of KEYS)
      expect(joining.record(name) !== undefined, name).to.equal(keysGained().includes(name));
    expect(Math.min(...(await syncedCounts()))).to.be.at.least(2);
  });

  it("does not start until N-W+1 owners have installed the change", async () => {
    await fill(cluster, stable, KEYS);
    setFencing(joining, [cluster.nodes[0]!]);
    await cluster.install(rings.transfer);
    await cluster.advance(60_000);
    expect(Math.max(...(await syncedCounts()))).to.equal(0);
    expect(joining.eventsOf("partitions_transferred")).to.deep.equal([]);
    setFencing(joining, [cluster.nodes[0]!, cluster.nodes[2]!]);
    await cluster.advance(60_000);
    expect((await syncedSources()).map((sources) => sources.toSorted())).to.deep.equal(
      gained().map(() => [nodeId(0), nodeId(2)]),
    );
  });

  it("does not count a source that disconnected midway, even if all its rows arrived", async () => {
    await fill(cluster, stable, KEYS);
    cluster.observe(({ from, endpoint }) => {
      if (from === joining && endpoint.startsWith("anti_entropy."))
        joining.core.transfers.disconnected(nodeId(0));
    });
    await cluster.install(rings.transfer);
    await cluster.advance(20_000);
    expect(await partitionsSyncedWith(nodeId(0))).to.deep.equal([]);
    expect(Math.min(...(await syncedCounts()))).to.equal(2);
  });

  it("does not count a source that has lost data", async () => {
    await fill(cluster, stable, KEYS);
    joining.core.recovery.hasOwnedData = (peer) => peer !== nodeId(0);
    await cluster.install(rings.transfer);
    await cluster.advance(60_000);
    expect(await partitionsSyncedWith(nodeId(0))).to.deep.equal([]);
    expect(Math.min(...(await syncedCounts()))).to.equal(2);
  });

  it("does not count a source that has lost data, even before the joining node learns of the loss", async () => {
    await fill(cluster, stable, KEYS);
    const source = cluster.nodes[0]!;
    await source.restart(() => source.disk.data.restore(emptyFile));
    joining.core.recovery.hasOwnedData = () => true;
    await cluster.install(rings.transfer);
    await cluster.advance(60_000);
    expect(await partitionsSyncedWith(nodeId(0))).to.deep.equal([]);
    expect(Math.min(...(await syncedCounts()))).to.equal(2);
    await cluster.run(source.core.antiEntropy.compareNow(30_000));
    await cluster.advance(60_000);
    expect(Math.min(...(await syncedCounts()))).to.equal(3);
  });

  it("does not count a source for a partition with an unreadable row", async () => {
    const [name] = keysGained();
    await fill(cluster, stable, KEYS);
    await corruptOnlyReplicas([name!]);
    await cluster.install(rings.transfer);
    await cluster.advance(30_000);
    const partition = partitionOf(keyNamed(name!).position, 16);
    expect(await partitionsSyncedWith(nodeId(0))).to.deep.equal(
      gained().filter((each) => each !== partition),
    );
  });

  it("syncs all other partitions from a source that has unreadable rows in some", async () => {
    await fill(cluster, stable, KEYS);
    const corrupted = gained().slice(0, 5);
    await corruptOnlyReplicas(
      corrupted.map((partition) =>
        KEYS.find((key) => partitionOf(keyNamed(key).position, 16) === partition)!,
      ),
    );
    await cluster.install(rings.transfer);
    await cluster.advance(60_000);
    const synced = await partitionsSyncedWith(nodeId(0));
    expect(synced).to.deep.equal(gained().filter((each) => !corrupted.includes(each)));
  });

  it("discards its progress when the change is canceled, even if it restarts with the same ID", async () => {
    await fill(cluster, stable, KEYS);
    await cluster.install(rings.transfer);
    await cluster.advance(60_000);
    expect(Math.min(...(await syncedCounts()))).to.be.at.least(2);
    const again = mustApplyStep(rings.canceled, makeBeginStep(rings.canceled, join(member(3))));
    setFencing(joining, []);
    await cluster.install(again, [joining]);
    expect(Math.max(...(await syncedCounts()))).to.equal(0);
  });

  it("resumes after an interruption without transferring anything twice", async () => {
    await fill(cluster, stable, KEYS);
    await cluster.install(rings.transfer);
    await cluster.until(() => joining.disk.data.rows.size > 0, 1_000);
    await cluster.partition(joining);
    await cluster.advance(60_000);
    await cluster.heal();
    await cluster.advance(120_000);
    expect(Math.min(...(await syncedCounts()))).to.be.at.least(2);
    const pulled = joining
      .eventsOf("partitions_transferred")
      .reduce((sum, each) => sum + each.recordsPulled, 0);
    expect(pulled).to.equal(keysGained().length);
  });

  it("runs at most two exchanges at a time, with different sources", async () => {
    await fill(cluster, stable, KEYS);
    cluster.drop(({ priority, isResponse }) => priority === "bulk" && isResponse);
    await cluster.install(rings.transfer);
    await cluster.advance(900);
    const sources = cluster.nodes.filter(
      (source) => source.eventsOf("anti_entropy_request_served").length > 0,
    );
    expect(sources.length).to.equal(2);
  });

  it("stops at the cutover", async () => {
    await fill(cluster, stable, KEYS);
    await cluster.install(rings.transfer);
    await cluster.advance(60_000);
    const before = joining.eventsOf("partitions_transferred").length;
    await cluster.install(rings.cutover);
    await cluster.advance(60_000);
    expect(joining.eventsOf("partitions_transferred").length).to.equal(before);
  });

  it("waits until its own misplaced rows have been deleted", async () => {
    await fill(cluster, stable, KEYS);
    await cluster.nodes[0]!.copyTo(
      joining,
      KEYS.filter((name) => !keysGained().includes(name)),
    );
    let isDropping = false;
    joining.store.dropRows = (rows) =>
      rows.length === 0 ? Promise.resolve({ kind: "ok" }) : new Promise(() => (isDropping = true));
    setFencing(joining, []);
    await cluster.install(rings.transfer);
    expect(await cluster.until(() => isDropping, 10_000)).to.equal(true);
    setFencing(joining, cluster.nodes);
    await cluster.advance(60_000);
    expect(joining.eventsOf("partitions_transferred")).to.deep.equal([]);
  });
});

const [A, B, C, D, G] = [0, 1, 2, 3, 9].map(nodeId) as [NodeId, NodeId, NodeId, NodeId, NodeId];
const move = (partition: number, ...before: NodeId[]) => ({
  partition,
  before,
  sources: before,
  after: [G],
  gaining: [G],
});

function view(overrides: Partial<TransferView>): TransferView {
  return {
    moves: [],
    w: 2,
    isFencing: () => true,
    isUsable: () => true,
    distanceMs: () => 0,
    isBusy: () => false,
    syncedWith: () => new Set(),
    rotation: 0,
    ...overrides,
  };
}

describe("transfer selection", () => {
  it("picks the source that the most partitions still need, and a few partitions at a time", () => {
    const moves = [move(1, A, B, C), move(2, B, C, D), move(3, B, A, D), move(4, B, C, D), move(5, B, C, D)];
    expect(nextTransfer(view({ moves }))).to.deep.equal({ source: B, partitions: [1, 2, 3, 4] });
    expect(nextTransfer(view({ moves, isUsable: (id) => id !== B }))?.source).to.equal(C);
    expect(nextTransfer(view({ moves, isBusy: (partition) => partition < 5 }))).to.deep.equal({
      source: B,
      partitions: [5],
    });
  });

  it("starts with the nearest usable source", () => {
    const distant = {
      moves: [move(1, A, B, C)],
      distanceMs: (id: string) => (id === A ? 80 : id === B ? 30 : 0),
    };
    expect(nextTransfer(view(distant))?.source).to.equal(C);
    expect(nextTransfer(view({ ...distant, isUsable: (id) => id !== C }))?.source).to.equal(B);
  });

  it("rotates among equally good sources", () => {
    const moves = [move(1, A, B, C)];
    const sources = [0, 1, 2].map((rotation) => nextTransfer(view({ moves, rotation }))?.source);
    expect(sources).to.deep.equal([A, B, C]);
  });

  it("reaches every partition even if some never sync", () => {
    const moves = Array.from({ length: 10 }, (_, partition) => move(partition, A, B));
    const fromA = new Set<number>();
    for (let rotation = 0; rotation < 2 * moves.length; rotation++) {
      const next = nextTransfer(view({ moves, rotation }))!;
      expect(next.partitions).to.have.length(4);
      if (next.source === A) for (const partition of next.partitions) fromA.add(partition);
    }
    expect(fromA.size).to.equal(moves.length);
  });

  it("picks nothing while fewer than N-W+1 owners have installed the change", () => {
    const moves = [move(1, A, B, C)];
    expect(nextTransfer(view({ moves, isFencing: (id) => id === A }))).to.equal(undefined);
    expect(nextTransfer(view({ moves, w: 3, isFencing: (id) => id === A }))?.source).to.equal(A);
  });

  it("prefers partitions that are still below the barrier", () => {
    const moves = [move(1, A, B, C), move(2, A, B, C), move(3, A, B, C)];
    const done = new Map([
      [1, new Set([A, B])],
      [2, new Set([A, B])],
      [3, new Set([C])],
    ]);
    const syncedWith = (partition: number) => done.get(partition)!;
    expect(nextTransfer(view({ moves, syncedWith }))).to.deep.equal({ source: A, partitions: [3] });
    done.set(3, new Set([A, C]));
    expect(nextTransfer(view({ moves, syncedWith }))).to.deep.equal({ source: C, partitions: [1, 2] });
    for (const partition of [1, 2, 3]) done.set(partition, new Set([A, B, C]));
    expect(nextTransfer(view({ moves, syncedWith }))).to.equal(undefined);
  });
});
