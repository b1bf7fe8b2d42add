import { expect } from "chai";
import type { ForgetResult } from "../../../../../node/core/reconfig/forget.ts";
import { applyStep, stepBetween } from "../../../../../node/core/reconfig/transitions.ts";
import { preferenceLists } from "../../../../../node/core/ring/preference-list.ts";
import { departedOf, fence, isEvicted, type Ring, votersOf } from "../../../../../node/core/ring/ring.ts";
import type { NodeSettings } from "../../../../../node/core/settings.ts";
import { ClusterHarness, type TestNode } from "../../../../support/virtual/cluster-harness.ts";
import { KeyClient } from "../../../../support/virtual/key-client.ts";
import { join, leave, replace } from "./change-fixtures.ts";
import { makeMembers, makeRing, member, nodeId } from "../../../../support/virtual/ring-fixtures.ts";
import { applyChange, makeBeginStep, mustApplyStep } from "./step-fixtures.ts";

describe("the step that forgets nodes", () => {
  const stable = makeRing({ members: makeMembers(5), partitions: 64 });
  const forget = (ring: Ring, ...numbers: number[]): Ring => {
    const next = mustApplyStep(ring, { kind: "forget", nodes: numbers.map(nodeId), loss: undefined });
    expect(stepBetween(ring, next), "a voter accepts it").to.not.equal(undefined);
    return next;
  };
  const voters = (ring: Ring): string[] => votersOf(ring).map(({ id }) => id);

  it("changes no owner, takes their votes, and fences what they have sent", () => {
    const ring = forget(stable, 3, 4);
    expect(preferenceLists(ring).map(({ owners }) => owners)).to.deep.equal(
      preferenceLists(stable).map(({ owners }) => owners),
    );
    expect(voters(ring)).to.deep.equal([0, 1, 2].map(nodeId));
    expect([isEvicted(ring, nodeId(4)), fence(ring, stable)]).to.deep.equal([true, "outdated"]);
  });

  it("releases a departed node, even during a change", () => {
    const changing = applyChange(applyChange(stable, leave(member(4))).ended, join(member(5))).transfer;
    expect(forget(changing, 4))
      .to.deep.include({ change: changing.change })
      .and.not.have.property("departed");
  });

  it("lets forgotten members leave without becoming departed, even if fewer than N remain", () => {
    const { ended } = applyChange(forget(stable, 1, 2, 3, 4), leave(...[1, 2, 3, 4].map((n) => member(n))));
    expect([ended.members.length, departedOf(ended)]).to.deep.equal([1, []]);
  });

  it("refuses a later change that would move replicas to a forgotten member", () => {
    const ring = forget(stable, 3, 4);
    const refusal = applyStep(ring, makeBeginStep(ring, leave(member(3))));
    expect(refusal).to.include({ code: "forgotten_members" });
    expect(refusal)
      .to.have.property("message")
      .that.includes(`ring leave ${nodeId(3)} ${nodeId(4)}`);
    applyChange(ring, replace([member(3)], [member(5)]));
  });

  const replacing = applyChange(stable, replace([member(4)], [member(5)]));
  const leaving = applyChange(stable, leave(member(4)));
  const CHANGES: Record<string, [ring: Ring, lost: number[], goesOn: boolean, voters: number[]]> = {
    "a replace that loses its sources": [replacing.transfer, [3, 4], true, [0, 1, 2]],
    "a replace that loses its new node": [replacing.transfer, [5], false, [0, 1, 2, 3, 4]],
    "a replace that only its new node survives": [replacing.transfer, [0, 1, 2, 3, 4], true, [5]],
    "a leave that loses a receiver": [leaving.transfer, [0], false, [1, 2, 3, 4]],
    "a leave that loses a receiver after the cutover": [leaving.cutover, [0], true, [1, 2, 3]],
    "a leave that only the leaving node survives, after the cutover": [
      leaving.cutover,
      [0, 1, 2, 3],
      false,
      [4],
    ],
  };
  for (const [name, [ring, lost, goesOn, expectedVoters]] of Object.entries(CHANGES))
    it(`${goesOn ? "continues" : "cancels"} ${name}`, () => {
      const next = forget(ring, ...lost);
      expect([next.change !== null, voters(next)]).to.deep.equal([goesOn, expectedVoters.map(nodeId)]);
      expect(departedOf(next)).to.deep.equal([]);
    });
});

describe("a cluster that forgets nodes", () => {
  const WAIT_MS = 120_000;
  let cluster: ClusterHarness;
  let key: KeyClient;
  let spares: TestNode[];

  /** Starts `members` members and three spare nodes, and writes "kept" to all owners of one key. */
  async function start(members: number, settings: Partial<NodeSettings> = {}): Promise<void> {
    cluster = new ClusterHarness({
      nodes: members + 3,
      ring: makeRing({ members: makeMembers(members), partitions: 8 }),
      settings,
      tasks: ["membership", "antiEntropy", "reconfiguration", "rebalance", "tombstoneGc"],
    });
    await cluster.start();
    await cluster.advance(2_000);
    spares = cluster.nodes.slice(members);
    key = new KeyClient(cluster, "carts");
    expect(await key.write({ text: "kept" })).to.equal("ok");
  }

  async function forget(via: TestNode, lost: readonly TestNode[], dryRun = false): Promise<ForgetResult> {
    await cluster.advance(5_000);
    const { generation, epoch } = via.core.ring.current()!;
    const nodes = lost.map(({ id }) => id);
    return cluster.run(via.core.ringChanges.forget({ nodes, generation, epoch, dryRun }));
  }

  async function lose(via: TestNode, lost: readonly TestNode[]): Promise<void> {
    for (const node of lost) node.crash();
    expect(await forget(via, lost)).to.include({ kind: "decided" });
  }

  async function beginReplace(via: TestNode, lost: readonly TestNode[], fresh = spares): Promise<void> {
    await cluster.advance(5_000);
    const [leaving, joining] = [lost.map(({ id }) => id), lost.map((_, i) => fresh[i]!.id)];
    const { epoch } = via.core.ring.current()!;
    const change = { changeId: `c${epoch}`, type: "replace", leaving, joining, epoch } as const;
    expect(await cluster.run(via.core.ringChanges.submit(change))).to.include({ kind: "decided" });
  }

  const finishes = (via: TestNode): Promise<boolean> =>
    cluster.until(() => via.core.ring.current()!.change === null, WAIT_MS);

  for (const [members, lostOwners, readQuorum, writeQuorum] of [
    [3, 1, 1, 3],
    [3, 1, 3, 1],
    [3, 2, 2, 2],
    [5, 2, 2, 2],
  ] as const)
    it(`replaces ${lostOwners} of ${members} members with R=${readQuorum} and W=${writeQuorum}`, async () => {
      await start(members, { readQuorum, writeQuorum });
      const [survivor, ...others] = key.owners;
      const lost = others.slice(0, lostOwners);
      await lose(survivor, lost);
      const { generation, loss } = survivor.core.ring.current()!;
      expect(generation, "only a lost majority starts a generation").to.equal(
        2 * lostOwners < members ? 0 : 1,
      );
      expect(loss !== undefined, "a loss is reported").to.equal(lostOwners >= writeQuorum);
      await beginReplace(survivor, lost);
      expect(await finishes(survivor)).to.equal(true);
      expect(departedOf(survivor.core.ring.current())).to.deep.equal([]);
      await cluster.advance(5_000);
      expect((await key.get({ r: 1 }, spares[0])).values).to.deep.equal(["kept"]);
    });

  it("names the loss before the decision, and keeps it until it is acknowledged", async () => {
    await start(5);
    const [survivor] = key.fallbacks as [TestNode];
    for (const node of key.owners) node.crash();
    const ring = survivor.core.ring.current()!;
    const gone = preferenceLists(ring).map(
      ({ owners }) => owners.filter((id) => !cluster.node(id).isUp).length,
    );
    const [lostPartitions, incompletePartitions] = [3, 2].map(
      (count) => gone.filter((n) => n === count).length,
    );
    const effect = { lostPartitions, incompletePartitions, canceledChange: null };
    expect(await forget(survivor, key.owners, true)).to.deep.include({ effect });
    expect(survivor.core.ring.current()).to.equal(ring);
    const result = await forget(survivor, key.owners);
    expect(result).to.deep.include({ effect });
    expect(await forget(survivor, key.owners), "repeated").to.deep.equal(result);
    await survivor.restart();
    const { loss, epoch } = survivor.core.ring.current()!;
    expect(loss?.lostPartitions).to.have.length(lostPartitions!);
    const acknowledge = (at: number) => cluster.run(survivor.core.ringChanges.acknowledgeLoss(at));
    expect(await acknowledge(epoch), "before a restore is possible").to.include({
      code: "forgotten_members",
    });
    await beginReplace(survivor, key.owners);
    expect(await acknowledge(epoch + 1), "during the replacement").to.include({ code: "forgotten_members" });
    expect(await finishes(survivor)).to.equal(true);
    expect(await acknowledge(ring.epoch), "based on a ring without it").to.include({ code: "stale_epoch" });
    expect(await acknowledge(survivor.core.ring.current()!.epoch)).to.include({ kind: "decided" });
    expect(survivor.core.ring.current()).to.not.have.property("loss");
  });

  it("refuses a node that some member reaches, an unknown node, and a minority that leaves others out", async () => {
    await start(3);
    const [a, b, c] = key.owners;
    await cluster.partition(a, [c]);
    expect(await forget(a, [c])).to.include({ code: "node_running" });
    expect(await forget(a, [spares[0]!])).to.include({ code: "unknown_node" });
    for (const node of [b, c]) node.crash();
    expect(await forget(a, [c]))
      .to.have.property("message")
      .that.includes(`ring forget ${c.id} ${b.id}`);
  });

  it("ends a refill that waits for the lost node, and counts both in the loss", async () => {
    await start(3);
    const [survivor, refilled, lost] = key.owners;
    lost.crash();
    await refilled.restart(() => (refilled.disk.ring = undefined));
    await cluster.advance(30_000);
    expect(refilled.core.recovery.isRecovering).to.equal(true);
    expect(await forget(survivor, [lost])).to.have.nested.property("effect.incompletePartitions", 8);
    expect(await cluster.until(() => !refilled.core.recovery.isRecovering, WAIT_MS)).to.equal(true);
  });

  it("reports no loss for an intact owner that has only just connected", async () => {
    await start(3);
    const [survivor, restarted, lost] = key.owners;
    lost.crash();
    const resume = cluster.drop(
      ({ from, endpoint }) => from === survivor && endpoint === "recovery.check_acks",
    );
    await restarted.restart();
    expect(await forget(survivor, [lost])).to.include({ code: "consensus_timeout", maybeApplied: false });
    resume();
    expect(await forget(survivor, [lost])).to.include({ kind: "decided" });
    expect(survivor.core.ring.current()!.loss).to.equal(undefined);
  });

  it("does not cut over before a former owner has handed over the only copy", async () => {
    await start(5);
    const [holder, via] = key.fallbacks as [TestNode, TestNode];
    const rowsOf = (node: TestNode) => node.disk.data.rows.size;
    const [{ position, record }] = [...key.owners[0].disk.data.rows.values()] as [never];
    for (const node of key.owners) node.crash();
    await cluster.run(holder.store.store({ position, record, hintFor: [] }));
    await lose(via, key.owners);
    const resume = cluster.drop(
      ({ from, endpoint }) => from === holder && endpoint === "anti_entropy.digests",
    );
    await beginReplace(via, key.owners);
    await cluster.advance(60_000);
    expect(via.core.ring.current()!.change?.phase).to.equal("transfer");
    resume();
    expect(await finishes(via)).to.equal(true);
    expect(spares.map(rowsOf)).to.deep.equal([1, 1, 1]);
  });

  it("collects tombstones without a forgotten member, which brings nothing back when it returns", async () => {
    await start(3, { tombstoneGcIntervalMs: 10_000 });
    const [lost, survivor, other] = key.owners;
    await lose(survivor, [lost]);
    expect(await key.write({}, survivor)).to.equal("ok");
    await beginReplace(survivor, [lost]);
    const isPurged = (): boolean =>
      [survivor, other, spares[0]!].every(({ disk }) => disk.data.rows.size === 0);
    expect(await cluster.until(isPurged, 10 * WAIT_MS)).to.equal(true);
    await lost.restart();
    await cluster.advance(30_000);
    expect([isPurged(), lost.core.ring.isMember(), lost.quarantined.length > 0]).to.deep.equal([
      true,
      false,
      true,
    ]);
  });

  it("takes nothing from a forgotten member that returns before it is replaced", async () => {
    await start(3);
    const [survivor, , lost] = key.owners;
    await lost.put("only-here", "value");
    await lose(survivor, [lost]);
    await lost.restart();
    await cluster.advance(60_000);
    expect(survivor.values("only-here")).to.deep.equal([]);
    expect(await key.write({ text: "late" }, lost)).to.not.equal("ok");
    expect(lost.quarantined[0]).to.include("data");
  });
});
