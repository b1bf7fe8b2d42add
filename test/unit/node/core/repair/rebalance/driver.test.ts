import { expect } from "chai";
import { movesOf } from "../../../../../../node/core/reconfig/transitions.ts";
import { join, leave, replace } from "../../reconfig/change-scenes.ts";
import { changed } from "../../reconfig/changed-rings.ts";
import { member, nodeId } from "../../reconfig/made-ring.ts";
import { fill, names, setFencing, startRebalancing } from "./rebalance-helpers.ts";

const FLIP = { kind: "flip", changeId: "change-1" } as const;
const END = { kind: "end", changeId: "change-1" } as const;

describe("who leads a change to its end", () => {
  it("proposes the flip once every gaining node is equal with N-W+1 owners, and not before", async () => {
    const { cluster, settled, proposed } = await startRebalancing({ members: 3, nodes: 4 });
    await fill(cluster, settled, names(100));
    const { transfer } = changed(settled, join(member(3)));
    const [leader, , , joining] = cluster.nodes;
    setFencing(joining!, []);
    await cluster.install(transfer);
    await cluster.advance(10_000);
    expect(proposed[0]).to.deep.equal([]);
    const copies = movesOf(transfer).length;
    expect(leader!.core.transfers.blockers().length).to.equal(copies);
    const waited = leader!.eventsOf("ring_change_waiting");
    expect(waited[0]).to.include({ changeId: "change-1", phase: "transfer", moved: 0, peerId: nodeId(3) });
    expect(waited.at(-1)!.durationMs).to.be.within(8_000, 10_000);
    setFencing(joining!, cluster.nodes.slice(1));
    await cluster.advance(30_000);
    expect(proposed[0]![0]).to.deep.equal(FLIP);
    expect(leader!.core.transfers.blockers()).to.deep.equal([]);
  });

  it("does not flip to members of which too few would vote, and flips once they are admitted", async () => {
    const { cluster, settled, proposed } = await startRebalancing({ members: 5, nodes: 5 });
    const [leader, second, third] = cluster.nodes;
    const rings = [second!, third!].map(({ core }) => core.ring);
    for (const ring of rings) ring.ringStore = () => "00000000000000ff";
    await cluster.install(changed(settled, leave(member(3), member(4))).transfer);
    await cluster.advance(20_000);
    expect(leader!.core.transfers.blockers()).to.deep.equal([]);
    expect(proposed[0]).to.deep.equal([]);
    for (const ring of rings) Reflect.deleteProperty(ring, "ringStore");
    await cluster.advance(20_000);
    expect(proposed[0]![0]).to.deep.equal(FLIP);
  });

  it("counts no report about another ring, and none of a node that is away", async () => {
    for (const fault of ["other ring", "away"]) {
      const { cluster, settled, proposed } = await startRebalancing({ members: 3, nodes: 4 });
      const { transfer } = changed(settled, join(member(3)));
      await cluster.install(transfer);
      const [leader, , , joining] = cluster.nodes;
      await cluster.advance(800);
      // In a later epoch of the same change, the report has the same format and shows the transfer as
      // complete.
      if (fault === "other ring")
        await cluster.install({ ...transfer, epoch: transfer.epoch + 1 }, [joining!]);
      else await cluster.partition(joining!, [leader!]);
      await cluster.advance(20_000);
      expect(proposed[0], fault).to.deep.equal([]);
    }
  });

  it("proposes the end once N-R+1 owners before have taken over the flip", async () => {
    const { cluster, settled, proposed } = await startRebalancing({ members: 3, nodes: 4 });
    const { flipped } = changed(settled, join(member(3)));
    for (const node of cluster.nodes) setFencing(node, []);
    await cluster.install(flipped);
    const [leader] = cluster.nodes;
    await cluster.advance(10_000);
    expect(proposed[0]).to.deep.equal([]);
    setFencing(leader!, [cluster.nodes[2]!]);
    await cluster.advance(5_000);
    expect(proposed[0]![0]).to.deep.equal(END);
  });

  it("is the first live member by id; the others look more seldom, and see to it where it does nothing", async () => {
    const { cluster, settled, proposed } = await startRebalancing({ members: 3, nodes: 4 });
    await cluster.install(changed(settled, join(member(3))).transfer);
    await cluster.advance(10_000);
    expect(proposed.map(({ length }) => length > 0)).to.deep.equal([true, false, false, false]);
    await cluster.advance(40_000);
    expect(proposed.map(({ length }) => length > 0)).to.deep.equal([true, true, true, false]);
  });

  it("is the next one at once where the first is believed down", async () => {
    const { cluster, settled, proposed } = await startRebalancing({ members: 3, nodes: 4 });
    await cluster.partition(cluster.nodes[0]!);
    await cluster.install(changed(settled, join(member(3))).transfer);
    await cluster.advance(10_000);
    expect(proposed[1]![0]).to.deep.equal(FLIP);
  });

  it("is nobody who only joins, or leaves after the flip", async () => {
    const { cluster, settled, proposed } = await startRebalancing({ members: 4, nodes: 5 });
    const rings = changed(settled, replace([member(0)], [member(4)]));
    await cluster.install(rings.flipped);
    await cluster.advance(120_000);
    expect(proposed[0]).to.deep.equal([]);
    expect(proposed[1]![0]).to.deep.equal(END);
  });

  it("tells whoever asks how far a change is, wherever it is asked", async () => {
    const { cluster, settled } = await startRebalancing({ members: 4, nodes: 4 });
    const { transfer } = changed(settled, leave(member(3)));
    await cluster.install(transfer);
    const last = cluster.nodes[2]!;
    expect(last.core.transfers.blockers().length).to.equal(
      movesOf(transfer).flatMap(({ gaining }) => gaining).length,
    );
    await cluster.advance(10_000);
    expect(last.core.transfers.blockers()).to.deep.equal([]);
  });

  it("has nothing to say without a change", async () => {
    const { cluster, proposed } = await startRebalancing({ members: 3, nodes: 3 });
    await cluster.advance(60_000);
    expect(proposed.flat()).to.deep.equal([]);
    expect(cluster.nodes[0]!.core.transfers.blockers()).to.deep.equal([]);
  });
});
