import { expect } from "chai";
import * as fc from "fast-check";
import { computeMoves } from "../../../../../../node/core/reconfig/transitions.ts";
import { buildReport, parseReport } from "../../../../../../node/core/repair/rebalance/driver.ts";
import { member, nodeId } from "../../../../../support/virtual/ring-fixtures.ts";
import { join, leave, replace } from "../../reconfig/change-fixtures.ts";
import { applyChange } from "../../reconfig/step-fixtures.ts";
import { fill, names, setFencing, startRebalancing } from "./rebalance-helpers.ts";

const CUTOVER = { kind: "cutover", changeId: "change-1" } as const;
const END = { kind: "end", changeId: "change-1" } as const;

describe("ring change driver", () => {
  it("proposes the cutover only once every gaining node has synced with N-W+1 owners", async () => {
    const { cluster, stable, proposals } = await startRebalancing({ members: 3, nodes: 4 });
    await fill(cluster, stable, names(100));
    const { transfer } = applyChange(stable, join(member(3)));
    const [leader, , , joining] = cluster.nodes;
    setFencing(joining!, []);
    await cluster.install(transfer);
    await cluster.advance(10_000);
    expect(proposals[0]).to.deep.equal([]);
    const replicas = computeMoves(transfer).length;
    expect(leader!.core.transfers.blockers().length).to.equal(replicas);
    const waitEvents = leader!.eventsOf("ring_change_waiting");
    expect(waitEvents[0]).to.include({
      changeId: "change-1",
      phase: "transfer",
      moved: 0,
      peerId: nodeId(3),
    });
    expect(waitEvents.at(-1)!.durationMs).to.be.within(8_000, 10_000);
    setFencing(joining!, cluster.nodes.slice(1));
    await cluster.advance(30_000);
    expect(proposals[0]![0]).to.deep.equal(CUTOVER);
    expect(leader!.core.transfers.blockers()).to.deep.equal([]);
  });

  it("does not cut over while too few of the new members could vote, and does once they are admitted", async () => {
    const { cluster, stable, proposals } = await startRebalancing({ members: 5, nodes: 5 });
    const [leader, second, third] = cluster.nodes;
    const rings = [second!, third!].map(({ core }) => core.ring);
    for (const ring of rings) ring.ringStore = () => "00000000000000ff";
    await cluster.install(applyChange(stable, leave(member(3), member(4))).transfer);
    await cluster.advance(20_000);
    expect(leader!.core.transfers.blockers()).to.deep.equal([]);
    expect(proposals[0]).to.deep.equal([]);
    for (const ring of rings) Reflect.deleteProperty(ring, "ringStore");
    await cluster.advance(20_000);
    expect(proposals[0]![0]).to.deep.equal(CUTOVER);
  });

  it("ignores a report for a different ring, and one from an unreachable node", async () => {
    for (const fault of ["other ring", "unreachable"]) {
      const { cluster, stable, proposals } = await startRebalancing({ members: 3, nodes: 4 });
      const { transfer } = applyChange(stable, join(member(3)));
      await cluster.install(transfer);
      const [leader, , , joining] = cluster.nodes;
      await cluster.advance(800);
      // In a later epoch of the same change, the report has the same format and shows the transfer as
      // complete.
      if (fault === "other ring")
        await cluster.install({ ...transfer, epoch: transfer.epoch + 1 }, [joining!]);
      else await cluster.partition(joining!, [leader!]);
      await cluster.advance(20_000);
      expect(proposals[0], fault).to.deep.equal([]);
    }
  });

  it("proposes the end once N-R+1 previous owners have installed the cutover", async () => {
    const { cluster, stable, proposals } = await startRebalancing({ members: 3, nodes: 4 });
    const { cutover } = applyChange(stable, join(member(3)));
    for (const node of cluster.nodes) setFencing(node, []);
    await cluster.install(cutover);
    const [leader] = cluster.nodes;
    await cluster.advance(10_000);
    expect(proposals[0]).to.deep.equal([]);
    setFencing(leader!, [cluster.nodes[2]!]);
    await cluster.advance(5_000);
    expect(proposals[0]![0]).to.deep.equal(END);
  });

  it("runs on the first healthy member by ID, while the others poll less often and take over if it does nothing", async () => {
    const { cluster, stable, proposals } = await startRebalancing({ members: 3, nodes: 4 });
    await cluster.install(applyChange(stable, join(member(3))).transfer);
    await cluster.advance(10_000);
    expect(proposals.map(({ length }) => length > 0)).to.deep.equal([true, false, false, false]);
    await cluster.advance(40_000);
    expect(proposals.map(({ length }) => length > 0)).to.deep.equal([true, true, true, false]);
  });

  it("moves to the next member immediately if the first is marked down", async () => {
    const { cluster, stable, proposals } = await startRebalancing({ members: 3, nodes: 4 });
    await cluster.partition(cluster.nodes[0]!);
    await cluster.install(applyChange(stable, join(member(3))).transfer);
    await cluster.advance(10_000);
    expect(proposals[1]![0]).to.deep.equal(CUTOVER);
  });

  it("does not run on a joining node, or on a leaving node after the cutover", async () => {
    const { cluster, stable, proposals } = await startRebalancing({ members: 4, nodes: 5 });
    const rings = applyChange(stable, replace([member(0)], [member(4)]));
    await cluster.install(rings.cutover);
    await cluster.advance(120_000);
    expect(proposals[0]).to.deep.equal([]);
    expect(proposals[1]![0]).to.deep.equal(END);
  });

  it("reports the progress of a change on any member", async () => {
    const { cluster, stable } = await startRebalancing({ members: 4, nodes: 4 });
    const { transfer } = applyChange(stable, leave(member(3)));
    await cluster.install(transfer);
    const last = cluster.nodes[2]!;
    expect(last.core.transfers.blockers().length).to.equal(
      computeMoves(transfer).flatMap(({ gaining }) => gaining).length,
    );
    await cluster.advance(10_000);
    expect(last.core.transfers.blockers()).to.deep.equal([]);
  });

  it("does nothing without a change", async () => {
    const { cluster, proposals } = await startRebalancing({ members: 3, nodes: 3 });
    await cluster.advance(60_000);
    expect(proposals.flat()).to.deep.equal([]);
    expect(cluster.nodes[0]!.core.transfers.blockers()).to.deep.equal([]);
  });
});

const owners = fc.uniqueArray(fc.nat({ max: 20 }).map(nodeId), { minLength: 1, maxLength: 7 });
const reports = fc
  .array(fc.record({ before: owners, bits: fc.nat({ max: 127 }) }), { maxLength: 20 })
  .map((list) =>
    list.map(({ before, bits }, partition) => ({
      move: { partition, before, sources: before, after: [], gaining: [] },
      synced: before.filter((_, i) => (bits & (1 << i)) !== 0),
    })),
  );

describe("a gaining node's transfer report", () => {
  it("round-trips the synced sources of each partition", async () => {
    await fc.assert(
      fc.property(reports, (list) => {
        const moves = list.map(({ move }) => move);
        const syncedWith = (partition: number) => new Set(list[partition]!.synced);
        const report = buildReport({ digest: "ring", ringStore: "ab", moves, syncedWith });
        const parsed = parseReport(JSON.parse(JSON.stringify(report)) as typeof report, "ring", moves);
        expect([...parsed!.synced.values()]).to.deep.equal(list.map(({ synced }) => synced));
        expect(parsed!.ringStore).to.equal("ab");
      }),
    );
  });

  it("is ignored if it is for a different ring or has the wrong length", () => {
    const moves = [{ partition: 3, before: [nodeId(0)], sources: [nodeId(0)], after: [], gaining: [] }];
    const report = buildReport({ digest: "ring", ringStore: "ab", moves, syncedWith: () => new Set() });
    expect(parseReport(report, "ring", moves)?.synced.size).to.equal(1);
    expect(parseReport(report, "other", moves)).to.equal(undefined);
    expect(parseReport(report, "ring", [])).to.equal(undefined);
    expect(parseReport(undefined, "ring", moves)).to.equal(undefined);
  });
});
