import { expect } from "chai";
import { decodeAckLog, encodeAckLog } from "../../../../../../node/core/repair/recovery/ack-log.ts";
import { preferenceLists } from "../../../../../../node/core/ring/preference-list.ts";
import { emptyFile } from "../../../../../support/virtual/world/simulated-disk.ts";
import {
  type ClusterHarness,
  startCluster,
  type TestNode,
} from "../../../../../support/virtual/cluster-harness.ts";
import { makeMembers, makeRing } from "../../../../../support/virtual/ring-fixtures.ts";
import { idleRuntime } from "../../../../../support/virtual/rpc-fixtures.ts";

const ALL = [...Array(8).keys()];

/** Takes a snapshot of what it needs, and returns the function that damages the stopped node. */
type Loss = (node: TestNode) => () => void;

const emptied: Loss =
  ({ disk }) =>
  () =>
    disk.data.restore(emptyFile);
const ringLost: Loss =
  ({ disk }) =>
  () =>
    (disk.ring = undefined);
const rolledBack: Loss = ({ disk }) => {
  const image = disk.data.snapshot();
  return () => disk.data.restore(image);
};
const volumeRolledBack: Loss = (node) => {
  const [restore, { acknowledgments }] = [rolledBack(node), node.disk];
  return () => {
    restore();
    node.disk.acknowledgments = acknowledgments;
  };
};
const both =
  (...losses: Loss[]): Loss =>
  (node) => {
    const steps = losses.map((loss) => loss(node));
    return () => steps.forEach((step) => step());
  };

describe("the report of owners that lose their files", () => {
  let cluster: ClusterHarness;
  const ring = () => cluster.nodes.findLast(({ isUp }) => isUp)!.core.ring.current()!;
  const reported = () => [ring().loss?.lostPartitions ?? [], ring().loss?.incompletePartitions ?? []];

  async function start(nodes: number, writeQuorum = 2): Promise<void> {
    cluster = await startCluster({
      nodes,
      ring: makeRing({ members: makeMembers(nodes), partitions: ALL.length }),
      settings: { writeQuorum },
      tasks: ["membership", "antiEntropy", "reconfiguration"],
    });
    await write("old");
  }

  /** Every node commits something, and all others learn of that. */
  async function write(text: string): Promise<void> {
    for (const node of cluster.nodes) if (node.isUp) await node.put(`${text} ${node.id}`, text);
    await cluster.advance(10_000);
  }

  /** The nodes from `first` on suffer these losses at the same time. With `meetFirst`, they reach each other before the rest. */
  async function strike(losses: readonly Loss[], { first = 0, meetFirst = false } = {}): Promise<void> {
    const victims = cluster.nodes.slice(first, first + losses.length);
    const others = cluster.nodes.filter((node) => !victims.includes(node));
    const damages = victims.map((node, i) => losses[i]!(node));
    await write(`new ${first}`);
    for (const node of victims) node.crash();
    for (const damage of damages) damage();
    await cluster.settle();
    if (meetFirst) for (const node of victims) await cluster.partition(node, others);
    for (const node of victims) node.start();
    await cluster.advance(1_000);
    await cluster.heal();
    await recovers();
    for (const node of victims) expect(node.eventsOf("recovery_finished")).to.not.deep.equal([]);
  }

  async function recovers(): Promise<void> {
    await cluster.advance(60_000);
    expect(cluster.nodes.filter((node) => node.isUp && node.core.recovery.isRecovering)).to.deep.equal([]);
  }

  const CASES: Record<string, [writeQuorum: number, losses: Loss[], isReported: boolean]> = {
    "two are emptied": [2, [emptied, emptied], true],
    "two lose the ring too": [2, [both(emptied, ringLost), both(emptied, ringLost)], true],
    "two databases are rolled back": [2, [rolledBack, rolledBack], true],
    "one is emptied and one rolled back": [2, [emptied, rolledBack], true],
    "two volumes are restored": [2, [volumeRolledBack, volumeRolledBack], true],
    "one volume is restored": [2, [volumeRolledBack], false],
    "two volumes are restored without ring.json": [
      2,
      [both(volumeRolledBack, ringLost), both(volumeRolledBack, ringLost)],
      true,
    ],
    "one is emptied with W=1": [1, [emptied], true],
    "one is emptied": [2, [emptied], false],
    "one is rolled back": [2, [rolledBack], false],
    "one is emptied and one loses only the ring": [2, [emptied, ringLost], false],
    "two are emptied with W=3": [3, [emptied, emptied], false],
  };
  for (const [title, [writeQuorum, losses, isReported]] of Object.entries(CASES))
    it(`lists ${isReported ? "every" : "no"} partition if of three owners, ${title}`, async () => {
      await start(3, writeQuorum);
      await strike(losses);
      expect(reported()).to.deep.equal([[], isReported ? ALL : []]);
    });

  it("lists only the partitions that two restored volumes share, if they learn of their losses late", async () => {
    await start(5);
    await strike([volumeRolledBack, volumeRolledBack], { meetFirst: true });
    const shared = preferenceLists(ring())
      .filter(({ owners }) => cluster.nodes.slice(0, 2).every(({ id }) => owners.includes(id)))
      .map(({ partition }) => partition);
    expect(shared.length).to.be.within(1, ALL.length - 1);
    expect(reported()).to.deep.equal([[], shared]);
  });

  it("lists nothing if each owner is refilled before the next is emptied", async () => {
    await start(3);
    for (const first of [0, 1, 2]) await strike([emptied], { first });
    expect(reported()).to.deep.equal([[], []]);
  });

  it("counts a stale owner, which waits for the emptied one before it quarantines its data", async () => {
    await start(3);
    const [stale, empty] = cluster.nodes as [TestNode, TestNode];
    const damages = [rolledBack(stale), emptied(empty)];
    for (const passed of [0, 1])
      await cluster.run(
        Promise.all(
          cluster.nodes.map(({ core }) => core.recovery.staleData.advanceGcEpoch({ reached: 1, passed })),
        ),
      );
    await write("new");
    for (const node of [stale, empty]) node.crash();
    for (const damage of damages) damage();
    for (const node of [stale, empty]) node.start();
    await cluster.advance(60_000);
    expect([reported(), stale.quarantined]).to.deep.equal([[[], ALL], [["data"]]]);
  });

  it("counts a forgotten owner", async () => {
    await start(3);
    const [lost, , survivor] = cluster.nodes as [TestNode, TestNode, TestNode];
    lost.crash();
    await cluster.advance(5_000);
    await cluster.run(survivor.core.ringChanges.forget({ ...ring(), nodes: [lost.id] }));
    expect(reported()).to.deep.equal([[], []]);
    await strike([emptied], { first: 1 });
    expect(reported()).to.deep.equal([[], ALL]);
  });

  it("lists every partition only once, and keeps the rows, if one peer wrongly accuses the other two", async () => {
    await start(3);
    const [liar, ...accused] = cluster.nodes as [TestNode, ...TestNode[]];
    for (const node of cluster.nodes) node.crash();
    const rowCounts = () => cluster.nodes.map(({ disk }) => disk.data.rows.size);
    const log = decodeAckLog(liar.disk.acknowledgments!, idleRuntime.hash)!;
    for (const { id } of accused) log.acknowledged(id, { ...log.pointsOf(id)[0]!, sequence: 1_000_000 });
    liar.disk.acknowledgments = encodeAckLog(log, idleRuntime.hash);
    for (const node of cluster.nodes) node.start();
    await recovers();
    for (const node of accused) expect(node.eventsOf("recovery_finished")).to.have.length(1);
    expect(reported()).to.deep.equal([[], ALL]);

    await cluster.run(liar.core.ringChanges.acknowledgeLoss(ring().epoch));
    for (const node of cluster.nodes) node.crash();
    for (const node of cluster.nodes) node.start();
    await recovers();
    expect([reported(), rowCounts()]).to.deep.equal([
      [[], []],
      [3, 3, 3],
    ]);
  });
});
