import { expect } from "chai";
import { startCluster, type TestNode } from "../../../../support/virtual/cluster-harness.ts";
import { makeMembers, makeRing } from "../../../../support/virtual/ring-fixtures.ts";
import { LoadedCluster, slowDown, start } from "./loaded-cluster.ts";

describe("slow nodes", () => {
  for (const size of [3, 6])
    it(`routes around a slow disk among ${size} nodes, also on that node, until it has recovered`, async () => {
      const loaded = await start(size);
      const sick = loaded.cluster.nodes[1]!;
      slowDown(sick, 200);
      await loaded.load(10_000);
      expect(loaded.slowNodes()).to.deep.equal([sick.id]);
      expect(loaded.verdictsOn(sick)).to.deep.equal(["disk"]);
      expect(await loaded.load(3_000)).to.deep.equal([]);
      expect(sick.eventsOf("conditional_round_finished")).to.deep.equal([]);
      expect(sick.eventsOf("request_forwarded")).to.have.length(150 / size);
      expect(loaded.extraRequests()).to.equal(0);

      slowDown(sick, 1);
      await loaded.load(16_000);
      expect(loaded.slowNodes()).to.deep.equal([]);
    });

  it("finds a node that is short of CPU, which does not blame the others", async () => {
    const loaded = await start();
    const [sick, ...others] = loaded.cluster.nodes;
    for (let i = 0; i < 30; i++) loaded.cluster.loop.after(500 * i, () => sick!.pause(400));
    expect(await loaded.load(14_000, others)).to.deep.equal([]);
    expect(loaded.slowNodes()).to.deep.equal([sick!.id]);
    expect(loaded.verdictsOn(sick!)).to.deep.equal(["responses"]);
  });

  it("does not report a single pause", async () => {
    const loaded = await start();
    const [paused, ...others] = loaded.cluster.nodes;
    paused!.pause(3_000);
    await loaded.load(7_000, others);
    expect(loaded.verdictsOn(paused!)).to.deep.equal([undefined]);
  });

  it("names no node if all disks are equally slow", async () => {
    const loaded = await start();
    for (const node of loaded.cluster.nodes) slowDown(node, 30);
    await loaded.load(10_000);
    expect(loaded.cluster.nodes.flatMap((node) => loaded.verdictsOn(node)).filter(Boolean)).to.deep.equal([]);
  });

  it("adds few requests while all nodes are late, and reports overload when that gets worse", async () => {
    const loaded = await start();
    const { nodes, loop } = loaded.cluster;
    const loadWithPauses = async (pauseMs: number): Promise<void> => {
      for (let i = 0; i < 36; i++)
        nodes.forEach((node, n) => loop.after(500 * i + 83 * n, () => node.isUp && node.pause(pauseMs)));
      await loaded.load(10_000);
      await loaded.load(8_000);
    };
    await loadWithPauses(300);
    expect(loaded.extraRequests()).to.be.below(40);
    // Those pauses delay a ping by about 100 ms on average, which is exactly the threshold for overload.
    await loadWithPauses(400);
    expect(loaded.extraRequests()).to.be.below(250);
    expect(nodes.filter(({ core }) => core.membership.own().seesOverload).length).to.be.above(3);
  });

  it("reports overload if half of the disks are very slow, so that none is slower than the median", async () => {
    const loaded = await start(4);
    const { nodes } = loaded.cluster;
    for (const node of nodes.slice(2)) slowDown(node, 300);
    await loaded.load(10_000);
    expect(nodes.filter(({ core }) => core.membership.own().seesOverload).length).to.be.above(2);
  });

  it("neither hedges nor fails over between zones that are 40 ms apart, and finds no node slow", async () => {
    const ring = makeRing({ members: makeMembers(6), partitions: 32 });
    const loaded = new LoadedCluster(
      await startCluster({ nodes: 6, ring, tasks: ["membership", "rebalance"] }),
    );
    const { cluster } = loaded;
    const zoneOf = (node: TestNode): number => cluster.nodes.indexOf(node) % 3;
    loaded.delayMessages((from, to) => (zoneOf(from) === zoneOf(to) ? 0 : 20));
    for (const node of cluster.nodes) await node.restart();
    await cluster.advance(5_000);
    expect(await loaded.load(10_000)).to.deep.equal([]);
    expect(loaded.extraRequests()).to.equal(0);
    expect(loaded.slowNodes()).to.deep.equal([]);
  });
});
