import { expect } from "chai";
import { toLatin1 } from "../../../../../node/core/codec/bytes.ts";
import { computeMoves, cutoverBlockers } from "../../../../../node/core/reconfig/transitions.ts";
import { positionOf, type Ring, survivorsOf } from "../../../../../node/core/ring/ring.ts";
import { REPLICATE } from "../../../../../node/core/rpc/replica-endpoints.ts";
import { NO_BALLOT } from "../../../../../node/core/version/consensus.ts";
import { execute } from "../../../../support/virtual/world/execute.ts";
import {
  type ClusterHarness,
  type ClusterOptions,
  startCluster,
  type TestNode,
} from "../../../../support/virtual/cluster-harness.ts";
import { KeyClient, NONE } from "../../../../support/virtual/key-client.ts";
import { leave, replace } from "./change-fixtures.ts";
import { makeMembers, makeRing, member } from "../../../../support/virtual/ring-fixtures.ts";
import { applyChange, mustApplyStep } from "./step-fixtures.ts";

/** The mutants in test/simulator/mutants/disaster-mutants.ts break one of these rules each. */
describe("a ring with forgotten members", () => {
  let cluster: ClusterHarness;
  let key: KeyClient;
  let ring: Ring;
  /** The owners of the key. */
  let a: TestNode, b: TestNode, c: TestNode;

  /** Starts this many members, and two spare nodes. */
  async function start(nodes: number, tasks: ClusterOptions["tasks"] = [], writeQuorum = 2): Promise<void> {
    const buckets = [{ name: "carts", changesSeconds: 60 }];
    ring = { ...makeRing({ members: makeMembers(nodes), partitions: 8 }), buckets };
    cluster = await startCluster({
      nodes: nodes + 2,
      ring,
      tasks,
      settings: { writeQuorum, tombstoneGcIntervalMs: 10_000 },
    });
    await cluster.advance(2_000);
    key = new KeyClient(cluster, "carts");
    [a, b, c] = key.owners;
  }

  async function forget(...lost: TestNode[]): Promise<void> {
    for (const node of lost) node.crash();
    ring = mustApplyStep(ring, { kind: "forget", nodes: lost.map(({ id }) => id), loss: undefined });
    await cluster.install(
      ring,
      survivorsOf(ring).map(({ id }) => cluster.node(id)),
    );
    await cluster.settle();
  }

  it("has a reliable cluster time from the clocks of the survivors", async () => {
    await start(3, ["membership"]);
    await forget(b, c);
    await a.restart();
    expect(a.core.clusterClock.isReliable()).to.equal(true);
  });

  it("lets a change feed catch up", async () => {
    await start(3, ["membership"]);
    await forget(c);
    const { bucket, options } = key.request();
    const query = { bucket, options, startsNow: true, limit: 10, projection: "records" } as const;
    const read = (after: Uint8Array | undefined) =>
      cluster.run(execute(a.core, { op: "changes", ...query, after }));
    const first = await read(undefined);
    expect(await read(first.kind === "changes" ? first.next : undefined)).to.include({ caughtUp: true });
  });

  it("collects tombstones", async () => {
    await start(3, ["membership", "tombstoneGc"]);
    await key.write({ text: "v" });
    await key.write({});
    await forget(c);
    expect(
      await cluster.until(() => a.disk.data.rows.size + b.disk.data.rows.size === 0, 1_200_000),
    ).to.equal(true);
  });

  it("closes open rounds", async () => {
    await start(3, ["membership", "antiEntropy", "openRounds"]);
    await forget(c);
    await a.restart();
    const name = toLatin1(positionOf(key.name, a.ports.hash));
    expect(await cluster.until(() => !a.core.openRounds.hasOther(name, NO_BALLOT), 60_000)).to.equal(true);
  });

  it("completes the repair of a corrupt row", async () => {
    await start(3, ["membership", "antiEntropy"]);
    await a.put("k", "v");
    await a.copyTo(b, "k");
    await forget(c);
    a.corruptRow("k");
    a.core.antiEntropy.corruptRowFound(a.row("k")!.position);
    const isRepaired = (): boolean => a.events.some(({ kind }) => kind === "corrupt_rows_repaired");
    expect(await cluster.until(isRepaired, 60_000)).to.equal(true);
  });

  it("quarantines a stale database once the surviving owners can refill it", async () => {
    await start(3, ["membership"]);
    await a.put("k", "v");
    await forget(c);
    const snapshot = a.disk.data.snapshot();
    for (const passed of [0, 1]) {
      for (const { core } of [a, b]) void core.recovery.staleData.advanceGcEpoch({ reached: 1, passed });
      await cluster.settle();
    }
    await a.restart(() => a.disk.data.restore(snapshot));
    expect(await cluster.until(() => a.quarantined.length > 0, 60_000)).to.equal(true);
  });

  it("delivers the hints for them to the surviving owners", async () => {
    await start(4, ["membership"], 1);
    const [fallback] = key.fallbacks as [TestNode];
    for (const node of [a, b]) await cluster.partition(node);
    c.crash();
    await cluster.advance(5_000);
    expect(await key.write({ text: "v", context: NONE }, fallback)).to.equal("ok");
    const [hint] = fallback.disk.hints.rows.values();
    fallback.disk.hints.putRow({ ...hint!, hintFor: [c.id] });
    await fallback.restart();
    await forget(c);
    await cluster.heal();
    expect(await cluster.until(() => [a, b].every(({ disk }) => disk.data.rows.size > 0), 60_000)).to.equal(
      true,
    );
  });

  it("moves a partition only when its new owner has synced with every survivor that may have a write", async () => {
    await start(3);
    await forget(c);
    const { transfer } = applyChange(
      ring,
      replace([ring.members.find(({ id }) => id === c.id)!], [member(3)]),
    );
    const blockersAfter = (...synced: TestNode[]) =>
      cutoverBlockers(computeMoves(transfer), { w: 2, syncedWith: () => synced.map(({ id }) => id) });
    expect([blockersAfter(a).length, blockersAfter(a, b).length]).to.deep.equal([8, 0]);
  });

  it("lets no new owner answer for a partition before it has moved", async () => {
    await start(3);
    await key.write({ text: "v" });
    await forget(b, c);
    const lost = ring.members.filter(({ forgotten }) => forgotten);
    const { transfer } = applyChange(ring, replace(lost, [member(3), member(4)]));
    await cluster.install(
      transfer,
      cluster.nodes.filter(({ isUp }) => isUp),
    );
    await cluster.advance(2_000);
    const request = key.request();
    const get = execute(a.core, { op: "get", ...request, options: { ...request.options, pr: 2 } });
    expect(await cluster.run(get)).to.include({ code: "quorum_unreachable" });
  });

  it("stores no row from one that returns, even if it has the current ring", async () => {
    await start(3);
    await c.put("k", "v");
    await forget(c);
    await c.restart();
    await cluster.advance(2_000);
    const { position, record } = c.row("k")!;
    await c.call(a, REPLICATE, { ringVersion: ring, body: { position, record, hintFor: [] } });
    expect(a.values("k")).to.deep.equal([]);
  });

  it("starts no generation that a survivor has not accepted", async () => {
    await start(4, ["membership"]);
    const lost = [c, ...key.fallbacks];
    for (const node of lost) node.crash();
    await cluster.advance(5_000);
    const resume = cluster.drop(({ endpoint }) => endpoint === "ring.propose");
    const request = { nodes: lost.map(({ id }) => id), generation: 0, epoch: ring.epoch };
    await cluster.run(a.core.ringChanges.forget(request));
    expect(a.core.ring.current()!.generation).to.equal(0);
    resume();
    expect(await cluster.run(b.core.ringChanges.forget(request))).to.include({ kind: "decided" });
  });

  it("readmits survivors that have lost their ring stores, if they are half of the voters", async () => {
    await start(3, ["membership", "reconfiguration"]);
    await forget(c);
    await b.restart(() => (b.disk.ring = undefined));
    expect(await cluster.until(() => b.core.ring.current()?.generation === 1, 120_000)).to.equal(true);
  });

  it("executes nothing that one of them forwards after it was removed", async () => {
    await start(5);
    const [lost] = key.fallbacks as [TestNode];
    await forget(lost);
    const { ended } = applyChange(ring, leave(ring.members.find(({ id }) => id === lost.id)!));
    await cluster.install(
      ended,
      ended.members.map(({ id }) => cluster.node(id)),
    );
    cluster.drop(({ to, endpoint }) => to === lost && /^(ring|gossip)\./.test(endpoint));
    await lost.restart();
    await cluster.advance(2_000);
    expect(await key.write({ text: "v", context: NONE }, lost)).to.not.equal("ok");
    expect(a.disk.data.rows.size).to.equal(0);
  });
});
