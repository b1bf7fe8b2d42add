import { expect } from "chai";
import type { NodeId } from "../../../../../../node/core/node-id.ts";
import { SEEN } from "../../../../../../node/core/repair/recovery/recovery.ts";
import { emptyFile } from "../../../../../simulator/world/simulated-disk.ts";
import type { ClusterHarness, TestNode } from "../../cluster-harness.ts";
import { join, leave } from "../../reconfig/change-scenes.ts";
import { changed } from "../../reconfig/changed-rings.ts";
import { member, membersOf, nodeId, ringOf } from "../../reconfig/made-ring.ts";
import { writeOf } from "../../storage/sample-writes.ts";
import { markCompared, replicate, RING, startRecoveryCluster } from "./recovery-helpers.ts";

/**
 * Lists a node's data loss events: the reason for each recovery that started, and the kind of every other
 * event.
 */
function recoveryEvents({ events }: TestNode): string[] {
  return events
    .filter(({ kind }) => /^(recovery_|acknowledgements_|identity_|copies_|gc_clock_)/.test(kind))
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

  it("does not begin in a new cluster, nor when all of it restarts, with or without writes", async () => {
    for (const rounds of [1, 2]) {
      for (const node of cluster.nodes) node.crash();
      for (const node of cluster.nodes) node.start();
      await cluster.advance(5_000);
      for (const node of cluster.nodes) {
        expect(recoveryEvents(node), `round ${rounds}`).to.deep.equal([]);
        expect(node.core.recovery.partitionsRemaining()).to.equal(0);
        for (const other of cluster.nodes) expect(node.core.recovery.isVoter(other.id)).to.equal(true);
      }
      await write();
      await replicate(cluster, x, z);
    }
  });

  it("begins at once where the database of a member is new, and its own file says what was there", async () => {
    await write();
    await cluster.advance(2_000);
    x.crash();
    x.disk.data.restore(emptyFile);
    x.start();
    expect([x.core.recovery.isRecovering, x.core.recovery.isVoter(x.id)]).to.deep.equal([true, false]);
    expect(recoveryEvents(x)).to.deep.equal(["replaced_database"]);
  });

  it("begins again where what it got is lost too, and the ring, before the node ran for a second", async () => {
    await write();
    await cluster.advance(2_000);
    for (let lives = 0; lives < 3; lives++) {
      x.crash();
      x.disk.data.restore(emptyFile);
      await x.restart();
      expect(x.core.recovery.isRecovering, `life ${lives}`).to.equal(true);
      x.writeRing(undefined);
    }
  });

  it("says when what it was told of is on stable storage", async () => {
    await write();
    x.crash();
    x.disk.data.restore(emptyFile);
    x.disk.acknowledgements = undefined;
    x.writeRing(undefined);
    x.start();
    const kept: boolean[] = [];
    await cluster.run(x.core.recovery.beforeFirstRing(false));
    expect(x.core.recovery.isRecovering).to.equal(false);
    const resumeWriter = x.stallWriter();
    await cluster.connected();
    void x.core.recovery
      .beforeFirstRing(false)
      .then((isKept) => kept.push(isKept && x.core.recovery.isRecovering));
    await cluster.settle();
    expect(kept).to.deep.equal([]);
    resumeWriter();
    await cluster.settle();
    expect(kept).to.deep.equal([true]);
    x.crash();
    x.writeRing(RING);
    x.start();
    expect(x.core.recovery.isRecovering, "and the next process knows it").to.equal(true);
  });

  it("remembers the store of its first second", async () => {
    await x.restart();
    x.crash();
    x.disk.data.restore(emptyFile);
    x.writeRing(undefined);
    x.start();
    expect(x.core.recovery.isRecovering).to.equal(true);
  });

  it("begins where the database and the file are lost, as long as there is a ring", async () => {
    await write();
    await x.restart(() => {
      x.disk.data.restore(emptyFile);
      x.disk.acknowledgements = undefined;
    });
    expect(recoveryEvents(x)[0]).to.equal("new_database");
    expect(x.core.recovery.isRecovering).to.equal(true);
  });

  it("begins where a member has no ring although nobody remembers a loss, and has that written down first", async () => {
    expect(x.core.recovery.isRecovering).to.equal(false);
    let isKept = false;
    void x.core.recovery.beforeFirstRing(true).then(() => (isKept = true));
    expect(recoveryEvents(x)).to.deep.equal(["ring_state_lost"]);
    await Promise.resolve();
    expect(isKept).to.equal(false);
    await cluster.settle();
    expect(isKept).to.equal(true);
    x.crash();
    x.start();
    expect(x.core.recovery.isRecovering).to.equal(true);
  });

  it("begins where the process that found a new database beside the ring died before it had written that down", async () => {
    x.crash();
    x.disk.data.restore(emptyFile);
    x.disk.acknowledgements = undefined;
    x.start();
    expect(x.core.recovery.isRecovering).to.equal(true);
    x.crash();
    x.disk.acknowledgements = undefined;
    x.start();
    expect(x.core.recovery.isRecovering).to.equal(true);
  });

  it("says within 2 s that data.db takes no write, and nothing twice", async () => {
    x.crash();
    x.disk.data.restore(emptyFile);
    x.disk.acknowledgements = undefined;
    x.writeRing(undefined);
    await cluster.partition(x);
    x.start();
    const kept: boolean[] = [];
    x.store.refuseWrites({ ok: false, code: "storage_failed", message: "the disk fails" });
    void x.core.recovery.beforeFirstRing(false).then((isKept) => kept.push(isKept));
    await cluster.advance(1_900);
    expect(kept).to.deep.equal([]);
    await cluster.advance(200);
    expect(kept).to.deep.equal([false]);
    x.store.refuseWrites(undefined);
    await cluster.advance(3_000);
    expect(kept).to.deep.equal([false]);
    expect(await x.core.recovery.beforeFirstRing(false)).to.equal(true);
  });

  it("does not begin with a first ring that was agreed on, nor ever after", async () => {
    x.crash();
    x.disk.data.restore(emptyFile);
    x.disk.acknowledgements = undefined;
    x.writeRing(undefined);
    await cluster.partition(x);
    x.start();
    void x.core.recovery.beforeFirstRing(false);
    await cluster.settle();
    x.crash();
    x.disk.acknowledgements = undefined;
    x.writeRing(RING);
    x.start();
    expect(x.core.recovery.isRecovering).to.equal(false);
  });

  it("begins when a peer tells of acknowledgements that the disk does not have any more", async () => {
    await write(2);
    const old = { data: x.disk.data.snapshot(), file: x.disk.acknowledgements };
    await write(2);
    await x.restart(() => {
      x.disk.data.restore(old.data);
      x.disk.acknowledgements = old.file;
    });
    expect(recoveryEvents(x)).to.deep.equal(["rolled_back"]);
    for (const peer of [y, z]) expect(peer.core.recovery.isVoter(x.id), "all are told").to.equal(false);
    expect((await y.call(x, SEEN, { points: [] })).response).to.include({
      recovering: true,
    });
  });

  it("begins when a coordinator remembers the acknowledgment of a replicated write that the disk lost", async () => {
    const old = { data: x.disk.data.snapshot(), file: x.disk.acknowledgements };
    // Otherwise a periodic poll could give y the latest point of x's store.
    const restorePolls = cluster.drop(({ endpoint }) => endpoint === "recovery.seen");
    await y.put("cart", "v");
    await cluster.run(y.core.antiEntropy.compareNow(10_000));
    expect(x.values("cart")).to.deep.equal(["v"]);
    await x.restart(() => {
      x.disk.data.restore(old.data);
      x.disk.acknowledgements = old.file;
      restorePolls();
    });
    expect(recoveryEvents(x)).to.deep.equal(["rolled_back"]);
  });

  it("begins where what a node coordinated itself is gone, which it acknowledged to nobody", async () => {
    const old = { data: x.disk.data.snapshot(), file: x.disk.acknowledgements };
    const { durable } = x.store.coordinate(writeOf("of its own", "v"));
    await cluster.settle();
    expect((await durable).ok).to.equal(true);
    await cluster.advance(10_000);
    await x.restart(() => {
      x.disk.data.restore(old.data);
      x.disk.acknowledgements = old.file;
    });
    expect(recoveryEvents(x)).to.deep.equal(["rolled_back"]);
  });

  it("keeps no file that says nothing new", async () => {
    await write();
    await cluster.advance(10_000);
    const file = y.disk.acknowledgements;
    await cluster.advance(60_000);
    expect(y.disk.acknowledgements).to.equal(file);
    expect(Object.keys(JSON.parse(Buffer.from(file!).toString()).content[y.id][0])).to.deep.equal([
      "storeId",
      "runId",
      "sequence",
    ]);
  });

  it("does not begin if a peer claims a loss only after its first contact with this process", async () => {
    const points = [{ storeId: "f".repeat(16), runId: "e".repeat(16), sequence: 1 }];
    await y.call(x, SEEN, { points, gc: y.core.recovery.copies.reportTo(x.id) });
    expect(x.core.recovery.isRecovering).to.equal(false);
  });

  it("does not begin where a peer tells of less than there is", async () => {
    await write(2);
    await cluster.partition(x, [y]);
    for (let i = 0; i < 3; i++) await replicate(cluster, z, x);
    await x.restart();
    await cluster.heal();
    expect(recoveryEvents(x)).to.deep.equal([]);
  });

  it("is no vote for a peer that remembers it until that peer has its answer", async () => {
    await write();
    const restoreMessages = cluster.drop(() => true);
    await x.restart();
    expect(y.core.recovery.isVoter(x.id)).to.equal(false);
    expect(z.core.recovery.isVoter(x.id), "it heard of it at the last connect").to.equal(false);
    restoreMessages();
    await cluster.advance(1_000);
    for (const peer of [y, z]) expect(peer.core.recovery.isVoter(x.id)).to.equal(true);
  });

  it("ends once everything was compared with every co-owner, and not before", async () => {
    await write();
    const scheduled = recordScheduledExchanges(x);
    x.crash();
    x.disk.data.restore(emptyFile);
    x.start();
    expect(scheduled, "before any peer connects").to.include.members([y.id, z.id]);
    await cluster.connected();
    markCompared(x, y.id);
    markCompared(x, z.id, [0, 1, 2]);
    expect([x.core.recovery.isRecovering, x.core.recovery.partitionsRemaining()]).to.deep.equal([true, 5]);
    markCompared(x, z.id, [3, 4, 5, 6, 7]);
    expect([x.core.recovery.isRecovering, x.core.recovery.partitionsRemaining()]).to.deep.equal([false, 0]);
    expect(recoveryEvents(x).at(-1)).to.equal("recovery_finished");
    await cluster.advance(2_000);
    expect(y.core.recovery.isVoter(x.id), "its peers hear of it").to.equal(true);
  });

  it("lets others copy what it owns while it only waits for the flip, and not by a later ring", async () => {
    const rings = changed(ringOf({ members: membersOf(4), partitions: 8 }), leave(member(3)));
    await cluster.install(rings.transfer);
    await write();
    await x.restart(() => x.disk.data.restore(emptyFile));
    const seen = async (): Promise<boolean[]> => {
      await cluster.advance(2_000);
      return [
        !x.core.recovery.lacksOwnCopies,
        y.core.recovery.hasOwnCopies(x.id),
        y.core.recovery.isVoter(x.id),
      ];
    };
    for (const peer of [y.id, z.id]) markCompared(x, peer);
    expect(await seen()).to.deep.equal([false, false, false]);
    markCompared(x, nodeId(3));
    expect(await seen()).to.deep.equal([true, true, false]);
    await cluster.install(rings.flipped, [y]);
    expect(y.core.recovery.hasOwnCopies(x.id)).to.equal(false);
  });

  it("goes on after a restart in the middle, and does not come again after its end", async () => {
    await write();
    await x.restart(() => x.disk.data.restore(emptyFile));
    markCompared(x, y.id);
    await x.restart();
    expect(recoveryEvents(x).at(-1)).to.equal("restarted");
    expect(x.core.recovery.partitionsRemaining()).to.equal(8);
    markCompared(x, y.id);
    markCompared(x, z.id);
    await cluster.advance(2_000);
    await x.restart();
    await cluster.advance(2_000);
    expect(x.core.recovery.isRecovering).to.equal(false);
    expect(recoveryEvents(x).at(-1)).to.equal("recovery_finished");
  });

  it("does not come again when a peer that was away all the while tells of the same loss", async () => {
    await write(2);
    await replicate(cluster, z, x);
    const old = { data: x.disk.data.snapshot(), file: x.disk.acknowledgements };
    await write(2);
    await replicate(cluster, z, x);
    await cluster.partition(x, [z]);
    await x.restart(() => {
      x.disk.data.restore(old.data);
      x.disk.acknowledgements = old.file;
    });
    for (const peer of [y, z]) markCompared(x, peer.id);
    await write();
    await x.restart();
    await cluster.heal();
    expect(recoveryEvents(x)).to.deep.equal(["rolled_back", "recovery_finished"]);
    await cluster.advance(2_000);
    expect(z.core.recovery.isVoter(x.id)).to.equal(true);
  });

  it("begins again where the same old copy is put back a second time", async () => {
    await write(2);
    const old = x.disk.data.snapshot();
    for (const times of [1, 2]) {
      await write(2);
      await cluster.advance(2_000);
      await x.restart(() => {
        x.disk.data.restore(old);
        x.disk.acknowledgements = undefined;
      });
      expect(x.core.recovery.isRecovering, `${times}. time`).to.equal(true);
      for (const peer of [y, z]) markCompared(x, peer.id);
      await cluster.advance(2_000);
      expect(x.core.recovery.isRecovering).to.equal(false);
    }
  });

  it("remembers the loss through a crash that comes before it is written down", async () => {
    await write(2);
    const old = x.disk.data.snapshot();
    await write(2);
    await x.restart(() => {
      x.disk.data.restore(old);
      x.disk.acknowledgements = undefined;
    });
    x.crash();
    x.disk.data.restore(old);
    x.disk.acknowledgements = undefined;
    await x.restart();
    expect(x.core.recovery.isRecovering).to.equal(true);
  });

  it("counts comparisons from the start of the process: what was lost was lost before", async () => {
    await write();
    await cluster.partition(x, [y]);
    const old = x.disk.data.snapshot();
    await write();
    await x.restart(() => {
      x.disk.data.restore(old);
      x.disk.acknowledgements = undefined;
    });
    for (const peer of [y, z]) markCompared(x, peer.id);
    await cluster.heal();
    expect(recoveryEvents(x)).to.deep.equal(["rolled_back", "recovery_finished"]);
  });

  it("of a node that gains copies goes on until it owns them: the flip may rest on what it said before", async () => {
    const { transfer, flipped } = changed(
      ringOf({ members: [member(1), member(2)], partitions: 8 }),
      join(member(0)),
    );
    await cluster.install(transfer);
    const scheduled = recordScheduledExchanges(x);
    await x.restart(() => x.disk.data.restore(emptyFile));
    expect([x.core.recovery.isRecovering, x.core.recovery.partitionsRemaining()]).to.deep.equal([true, 8]);
    markCompared(x, y.id);
    await cluster.install(flipped);
    expect([x.core.recovery.isVoter(x.id), scheduled.at(-1)]).to.deep.equal([false, z.id]);
    markCompared(x, z.id);
    expect(x.core.recovery.isVoter(x.id)).to.equal(true);
  });

  it("goes on without its file, and says that it could not read it", async () => {
    await write();
    await x.restart(() => (x.disk.acknowledgements = new Uint8Array([1, 2, 3])));
    expect(recoveryEvents(x)).to.deep.equal(["ack_log_unreadable"]);
    expect(x.core.recovery.isRecovering).to.equal(false);
  });

  it("saves what it remembers within a second, and when it stops", async () => {
    await cluster.advance(1_100);
    const before = y.disk.acknowledgements;
    await write();
    await cluster.advance(1_100);
    const later = y.disk.acknowledgements;
    expect(later).not.to.equal(before);
    await write();
    await cluster.run(y.core.stop());
    expect(y.disk.acknowledgements).not.to.equal(later);
  });
});
