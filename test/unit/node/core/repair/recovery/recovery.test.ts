import { expect } from "chai";
import type { NodeId } from "../../../../../../node/core/node-id.ts";
import { CHECK_ACKS } from "../../../../../../node/core/repair/recovery/recovery.ts";
import { emptyFile } from "../../../../../support/virtual/world/simulated-disk.ts";
import { NO_BALLOT } from "../../../../../../node/core/version/consensus.ts";
import type { ClusterHarness, TestNode } from "../../../../../support/virtual/cluster-harness.ts";
import { join, leave } from "../../reconfig/change-fixtures.ts";
import { applyChange, mustApplyStep } from "../../reconfig/step-fixtures.ts";
import { member, makeMembers, nodeId, makeRing } from "../../../../../support/virtual/ring-fixtures.ts";
import { writeOf } from "../../../../../support/virtual/sample-writes.ts";
import { markSynced, replicate, RING, startRecoveryCluster } from "./recovery-helpers.ts";

/**
 * Lists a node's data loss events: the reason for each recovery that started, and the kind of every other
 * event.
 */
function recoveryEvents({ events }: TestNode): string[] {
  return events
    .filter(({ kind }) => /^(recovery_|ack_log_|identity_|stale_data_|data_abandoned|gc_clock_)/.test(kind))
    .map((event) => (event.kind === "recovery_started" ? event.reason : event.kind));
}

/** Records the peers with which the node's next process schedules an exchange. */
function recordScheduledExchanges(node: TestNode): NodeId[] {
  const peers: NodeId[] = [];
  node.beforeStart = ({ antiEntropy }) => (antiEntropy.compareSoon = (peer) => void peers.push(peer));
  return peers;
}

describe("Recovery", () => {
  let cluster: ClusterHarness;
  let x: TestNode;
  let y: TestNode;
  let z: TestNode;

  beforeEach(async () => {
    cluster = await startRecoveryCluster();
    [x, y, z] = cluster.nodes as [TestNode, TestNode, TestNode];
  });

  /** x acknowledges `count` writes to y. */
  async function write(count = 3): Promise<void> {
    for (let i = 0; i < count; i++) await replicate(cluster, y, x);
  }

  it("does not start in a new cluster or after a full restart, with or without writes", async () => {
    for (const rounds of [1, 2]) {
      for (const node of cluster.nodes) node.crash();
      for (const node of cluster.nodes) node.start();
      await cluster.advance(5_000);
      for (const node of cluster.nodes) {
        expect(recoveryEvents(node), `round ${rounds}`).to.deep.equal([]);
        expect(node.core.recovery.partitionsRemaining()).to.equal(0);
        for (const other of cluster.nodes)
          expect(node.core.recovery.countsForQuorum(other.id)).to.equal(true);
      }
      await write();
      await replicate(cluster, x, z);
    }
  });

  it("starts immediately if a member's database is new and its own ack log shows an earlier one", async () => {
    await write();
    await cluster.advance(2_000);
    x.crash();
    x.disk.data.restore(emptyFile);
    x.start();
    expect([x.core.recovery.isRecovering, x.core.recovery.countsForQuorum(x.id)]).to.deep.equal([
      true,
      false,
    ]);
    expect(recoveryEvents(x)).to.deep.equal(["replaced_database"]);
  });

  it("starts again if the database and the ring are lost again within the node's first second", async () => {
    await write();
    await cluster.advance(2_000);
    for (let incarnation = 0; incarnation < 3; incarnation++) {
      x.crash();
      x.disk.data.restore(emptyFile);
      await x.restart();
      expect(x.core.recovery.isRecovering, `incarnation ${incarnation}`).to.equal(true);
      x.writeRing(undefined);
    }
  });

  it("waits until a loss that a peer reported is on stable storage", async () => {
    await write();
    x.crash();
    x.disk.data.restore(emptyFile);
    x.disk.acknowledgments = undefined;
    x.writeRing(undefined);
    x.start();
    const results: boolean[] = [];
    await cluster.run(x.core.recovery.beforeFirstRing(false));
    expect(x.core.recovery.isRecovering).to.equal(false);
    const resumeWriter = x.stallWriter();
    await cluster.connected();
    void x.core.recovery
      .beforeFirstRing(false)
      .then((isPersisted) => results.push(isPersisted && x.core.recovery.isRecovering));
    await cluster.settle();
    expect(results).to.deep.equal([]);
    resumeWriter();
    await cluster.settle();
    expect(results).to.deep.equal([true]);
    x.crash();
    x.writeRing(RING);
    x.start();
    expect(x.core.recovery.isRecovering, "the next process is still recovering").to.equal(true);
  });

  it("records its own store within the first second", async () => {
    await x.restart();
    x.crash();
    x.disk.data.restore(emptyFile);
    x.writeRing(undefined);
    x.start();
    expect(x.core.recovery.isRecovering).to.equal(true);
  });

  it("starts if both the database and the ack log are lost but the ring remains", async () => {
    await write();
    await x.restart(() => {
      x.disk.data.restore(emptyFile);
      x.disk.acknowledgments = undefined;
    });
    expect(recoveryEvents(x)[0]).to.equal("new_database");
    expect(x.core.recovery.isRecovering).to.equal(true);
  });

  it("starts if a member has no ring, even if no node remembers a loss, and persists that first", async () => {
    expect(x.core.recovery.isRecovering).to.equal(false);
    let isPersisted = false;
    void x.core.recovery.beforeFirstRing(true).then(() => (isPersisted = true));
    expect(recoveryEvents(x)).to.deep.equal(["ring_state_lost"]);
    await Promise.resolve();
    expect(isPersisted).to.equal(false);
    await cluster.settle();
    expect(isPersisted).to.equal(true);
    x.crash();
    x.start();
    expect(x.core.recovery.isRecovering).to.equal(true);
  });

  it("starts again if the process that found a new database crashed before persisting the loss", async () => {
    x.crash();
    x.disk.data.restore(emptyFile);
    x.disk.acknowledgments = undefined;
    x.start();
    expect(x.core.recovery.isRecovering).to.equal(true);
    x.crash();
    x.disk.acknowledgments = undefined;
    x.start();
    expect(x.core.recovery.isRecovering).to.equal(true);
  });

  it("reports once, after 2 s, that data.db rejects writes", async () => {
    x.crash();
    x.disk.data.restore(emptyFile);
    x.disk.acknowledgments = undefined;
    x.writeRing(undefined);
    await cluster.partition(x);
    x.start();
    const results: boolean[] = [];
    x.store.rejectWrites({ kind: "failed", code: "storage_failed", message: "the disk fails" });
    void x.core.recovery.beforeFirstRing(false).then((isPersisted) => results.push(isPersisted));
    await cluster.advance(1_900);
    expect(results).to.deep.equal([]);
    await cluster.advance(200);
    expect(results).to.deep.equal([false]);
    x.store.rejectWrites(undefined);
    await cluster.advance(3_000);
    expect(results).to.deep.equal([false]);
    expect(await x.core.recovery.beforeFirstRing(false)).to.equal(true);
  });

  it("does not start after a regular bootstrap, or at a later restart", async () => {
    x.crash();
    x.disk.data.restore(emptyFile);
    x.disk.acknowledgments = undefined;
    x.writeRing(undefined);
    await cluster.partition(x);
    x.start();
    void x.core.recovery.beforeFirstRing(false);
    await cluster.settle();
    x.crash();
    x.disk.acknowledgments = undefined;
    x.writeRing(RING);
    x.start();
    expect(x.core.recovery.isRecovering).to.equal(false);
  });

  it("starts when a peer reports acks that the disk no longer has", async () => {
    await write(2);
    const old = { data: x.disk.data.snapshot(), file: x.disk.acknowledgments };
    await write(2);
    await x.restart(() => {
      x.disk.data.restore(old.data);
      x.disk.acknowledgments = old.file;
    });
    expect(recoveryEvents(x)).to.deep.equal(["rolled_back"]);
    for (const peer of [y, z])
      expect(peer.core.recovery.countsForQuorum(x.id), "all peers are notified").to.equal(false);
    expect((await y.call(x, CHECK_ACKS, { points: [], ballot: NO_BALLOT })).response).to.include({
      recovering: true,
    });
  });

  it("begins when a coordinator remembers the acknowledgment of a replicated write that the disk lost", async () => {
    const old = { data: x.disk.data.snapshot(), file: x.disk.acknowledgments };
    // Otherwise a periodic poll could give y the latest point of x's store.
    const restorePolls = cluster.drop(({ endpoint }) => endpoint === "recovery.check_acks");
    await y.put("cart", "v");
    await cluster.run(y.core.antiEntropy.compareNow(10_000));
    expect(x.values("cart")).to.deep.equal(["v"]);
    await x.restart(() => {
      x.disk.data.restore(old.data);
      x.disk.acknowledgments = old.file;
      restorePolls();
    });
    expect(recoveryEvents(x)).to.deep.equal(["rolled_back"]);
  });

  it("starts if a write that the node coordinated itself is lost, although no peer received an ack", async () => {
    const old = { data: x.disk.data.snapshot(), file: x.disk.acknowledgments };
    const { durable } = x.store.coordinate(writeOf("of its own", "v"));
    await cluster.settle();
    expect((await durable).kind).to.equal("ok");
    await cluster.advance(10_000);
    await x.restart(() => {
      x.disk.data.restore(old.data);
      x.disk.acknowledgments = old.file;
    });
    expect(recoveryEvents(x)).to.deep.equal(["rolled_back"]);
  });

  it("does not rewrite the ack log if nothing has changed", async () => {
    await write();
    await cluster.advance(10_000);
    const file = y.disk.acknowledgments;
    await cluster.advance(60_000);
    expect(y.disk.acknowledgments).to.equal(file);
    expect(Object.keys(JSON.parse(Buffer.from(file!).toString()).content[y.id][0])).to.deep.equal([
      "storeId",
      "runId",
      "sequence",
    ]);
  });

  it("does not start if a peer claims a loss only after its first contact with this process", async () => {
    const points = [{ storeId: "f".repeat(16), runId: "e".repeat(16), sequence: 1 }];
    await y.call(x, CHECK_ACKS, { points, gc: y.core.recovery.staleData.reportTo(x.id), ballot: NO_BALLOT });
    expect(x.core.recovery.isRecovering).to.equal(false);
  });

  it("does not start if a peer remembers less than the store has", async () => {
    await write(2);
    await cluster.partition(x, [y]);
    for (let i = 0; i < 3; i++) await replicate(cluster, z, x);
    await x.restart();
    await cluster.heal();
    expect(recoveryEvents(x)).to.deep.equal([]);
  });

  it("excludes a restarted node from a peer's read quorums until it responds to that peer's check", async () => {
    await write();
    const restoreMessages = cluster.drop(() => true);
    await x.restart();
    expect(y.core.recovery.countsForQuorum(x.id)).to.equal(false);
    expect(z.core.recovery.countsForQuorum(x.id), "it recorded a point at the last connect").to.equal(false);
    restoreMessages();
    await cluster.advance(1_000);
    for (const peer of [y, z]) expect(peer.core.recovery.countsForQuorum(x.id)).to.equal(true);
  });

  it("ends only after every partition is synced with every peer replica", async () => {
    await write();
    const scheduled = recordScheduledExchanges(x);
    x.crash();
    x.disk.data.restore(emptyFile);
    x.start();
    expect(scheduled, "before any peer connects").to.include.members([y.id, z.id]);
    await cluster.connected();
    markSynced(x, y.id);
    markSynced(x, z.id, [0, 1, 2]);
    expect([x.core.recovery.isRecovering, x.core.recovery.partitionsRemaining()]).to.deep.equal([true, 5]);
    markSynced(x, z.id, [3, 4, 5, 6, 7]);
    expect([x.core.recovery.isRecovering, x.core.recovery.partitionsRemaining()]).to.deep.equal([false, 0]);
    expect(recoveryEvents(x).at(-1)).to.equal("recovery_finished");
    await cluster.advance(2_000);
    expect(y.core.recovery.countsForQuorum(x.id), "its peers are notified").to.equal(true);
  });

  it("lets a node that only awaits the cutover be a transfer source, but not under a later ring", async () => {
    const rings = applyChange(makeRing({ members: makeMembers(4), partitions: 8 }), leave(member(3)));
    await cluster.install(rings.transfer);
    await write();
    await x.restart(() => x.disk.data.restore(emptyFile));
    const readFlags = async (): Promise<boolean[]> => {
      await cluster.advance(2_000);
      return [
        !x.core.recovery.lacksOwnedData,
        y.core.recovery.hasOwnedData(x.id),
        y.core.recovery.countsForQuorum(x.id),
      ];
    };
    for (const peer of [y.id, z.id]) markSynced(x, peer);
    expect(await readFlags()).to.deep.equal([false, false, false]);
    markSynced(x, nodeId(3));
    expect(await readFlags()).to.deep.equal([true, true, false]);
    await cluster.install(rings.cutover, [y]);
    expect(y.core.recovery.hasOwnedData(x.id)).to.equal(false);
  });

  it("resumes after a restart, and does not start again once it has finished", async () => {
    await write();
    await x.restart(() => x.disk.data.restore(emptyFile));
    markSynced(x, y.id);
    await x.restart();
    expect(recoveryEvents(x).at(-1)).to.equal("restarted");
    expect(x.core.recovery.partitionsRemaining()).to.equal(8);
    markSynced(x, y.id);
    markSynced(x, z.id);
    await cluster.advance(2_000);
    await x.restart();
    await cluster.advance(2_000);
    expect(x.core.recovery.isRecovering).to.equal(false);
    expect(recoveryEvents(x).at(-1)).to.equal("recovery_finished");
  });

  it("does not start again when a peer that was unreachable throughout reports the same loss", async () => {
    await write(2);
    await replicate(cluster, z, x);
    const old = { data: x.disk.data.snapshot(), file: x.disk.acknowledgments };
    await write(2);
    await replicate(cluster, z, x);
    await cluster.partition(x, [z]);
    await x.restart(() => {
      x.disk.data.restore(old.data);
      x.disk.acknowledgments = old.file;
    });
    for (const peer of [y, z]) markSynced(x, peer.id);
    // Until its new ring store is admitted, x would recover after every restart.
    await cluster.install(
      mustApplyStep(RING, { kind: "admit", node: x.id, ringStore: x.core.ring.ringStore()! }),
    );
    await write();
    await x.restart();
    await cluster.heal();
    expect(recoveryEvents(x)).to.deep.equal(["rolled_back", "recovery_finished"]);
    await cluster.advance(2_000);
    expect(z.core.recovery.countsForQuorum(x.id)).to.equal(true);
  });

  it("starts again if the same snapshot is restored a second time", async () => {
    await write(2);
    const old = x.disk.data.snapshot();
    for (const times of [1, 2]) {
      await write(2);
      await cluster.advance(2_000);
      await x.restart(() => {
        x.disk.data.restore(old);
        x.disk.acknowledgments = undefined;
      });
      expect(x.core.recovery.isRecovering, `restore ${times}`).to.equal(true);
      for (const peer of [y, z]) markSynced(x, peer.id);
      await cluster.advance(2_000);
      expect(x.core.recovery.isRecovering).to.equal(false);
    }
  });

  it("detects the loss again after a crash that precedes persisting it", async () => {
    await write(2);
    const old = x.disk.data.snapshot();
    await write(2);
    await x.restart(() => {
      x.disk.data.restore(old);
      x.disk.acknowledgments = undefined;
    });
    x.crash();
    x.disk.data.restore(old);
    x.disk.acknowledgments = undefined;
    await x.restart();
    expect(x.core.recovery.isRecovering).to.equal(true);
  });

  it("counts all syncs since the process started, because the loss happened before that", async () => {
    await write();
    await cluster.partition(x, [y]);
    const old = x.disk.data.snapshot();
    await write();
    await x.restart(() => {
      x.disk.data.restore(old);
      x.disk.acknowledgments = undefined;
    });
    for (const peer of [y, z]) markSynced(x, peer.id);
    await cluster.heal();
    expect(recoveryEvents(x)).to.deep.equal(["rolled_back", "recovery_finished"]);
  });

  it("continues on a gaining node until it owns its partitions, because the cutover may rely on its earlier reports", async () => {
    const { transfer, cutover } = applyChange(
      makeRing({ members: [member(1), member(2)], partitions: 8 }),
      join(member(0)),
    );
    await cluster.install(transfer);
    const scheduled = recordScheduledExchanges(x);
    await x.restart(() => x.disk.data.restore(emptyFile));
    expect([x.core.recovery.isRecovering, x.core.recovery.partitionsRemaining()]).to.deep.equal([true, 8]);
    markSynced(x, y.id);
    await cluster.install(cutover);
    expect([x.core.recovery.countsForQuorum(x.id), scheduled.at(-1)]).to.deep.equal([false, z.id]);
    markSynced(x, z.id);
    expect(x.core.recovery.countsForQuorum(x.id)).to.equal(true);
  });

  it("lets a node count toward R in the partitions that it has finished, and in no others", async () => {
    await write();
    await x.restart(() => x.disk.data.restore(emptyFile));
    markSynced(x, y.id, [0, 1, 2]);
    markSynced(x, z.id, [1, 2, 3]);
    await cluster.advance(1_100);
    for (const { core } of [x, y]) {
      const counts = [[0], [1], [1, 2], [2, 3], undefined].map((some) =>
        core.recovery.countsForQuorum(x.id, some),
      );
      expect(counts).to.deep.equal([false, true, true, false, false]);
    }
    await x.restart();
    expect(y.core.recovery.countsForQuorum(x.id, [1]), "the next process may have another disk").to.equal(
      false,
    );
  });

  it("reports an unreadable ack log and continues without it", async () => {
    await write();
    await x.restart(() => (x.disk.acknowledgments = new Uint8Array([1, 2, 3])));
    expect(recoveryEvents(x)).to.deep.equal(["ack_log_unreadable"]);
    expect(x.core.recovery.isRecovering).to.equal(false);
  });

  it("saves the ack log within a second, and at shutdown", async () => {
    await cluster.advance(1_100);
    const before = y.disk.acknowledgments;
    await write();
    await cluster.advance(1_100);
    const later = y.disk.acknowledgments;
    expect(later).not.to.equal(before);
    await write();
    await cluster.run(y.core.stop());
    expect(y.disk.acknowledgments).not.to.equal(later);
  });
});
