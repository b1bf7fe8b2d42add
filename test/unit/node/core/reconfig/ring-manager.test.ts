import { expect } from "chai";
import { md5Digester } from "../../../../../node/adapters/runtime.ts";
import {
  fromAck,
  RING_COMMIT,
  RING_PROPOSE,
  RING_STATE,
} from "../../../../../node/core/reconfig/messages.ts";
import type { Step } from "../../../../../node/core/reconfig/transitions.ts";
import { createFirstRing, ringDigest } from "../../../../../node/core/ring/document.ts";
import type { Ring } from "../../../../../node/core/ring/ring.ts";
import type { Endpoint } from "../../../../../node/core/rpc/endpoint.ts";
import { execute } from "../../../../support/virtual/world/execute.ts";
import type { Message } from "../../../../support/virtual/cluster-harness.ts";
import { keyNamed } from "../../../../support/virtual/sample-writes.ts";
import { makeBeginStep, applyChange, mustApplyStep } from "./step-fixtures.ts";
import { ReconfigHarness } from "./reconfig-helpers.ts";
import { ringStoreId } from "../../../../support/virtual/ring-fixtures.ts";

/** Writes a ring to a node's disk as its active ring, and restarts the node. */
function restartWithRing(cluster: ReconfigHarness, n: number, ring: Ring): Promise<void> {
  const node = cluster.nodes[n]!;
  const { store } = node.core.ring.ringState();
  return node.restart(() => node.writeRing(ring, store));
}

async function bootstrapCluster(count: number): Promise<{ cluster: ReconfigHarness; ring: Ring }> {
  const cluster = new ReconfigHarness(count);
  await cluster.bootstrap(0, cluster.request(cluster.ids.map((_, n) => n)));
  return { cluster, ring: cluster.ringManager(0).current()! };
}

/** Sends a possibly invalid request from node 1 to node 0. */
async function send<Request, Response>(
  cluster: ReconfigHarness,
  endpoint: Endpoint<Request, Response>,
  request: object,
) {
  await cluster.connected();
  return cluster.nodes[1]!.call(cluster.nodes[0]!, endpoint, request as Request);
}

describe("RingManager", () => {
  it("has no ring and an empty hash before bootstrap", () => {
    const manager = new ReconfigHarness(1).ringManager(0);
    expect(manager.current()).to.equal(undefined);
    expect(manager.hash()).to.equal("");
    expect(() => manager.preferenceList(0)).to.throw("invariant violated");
  });

  it("notifies its listeners of each ring after persisting it", async () => {
    const cluster = new ReconfigHarness(2);
    const notifications: unknown[] = [];
    cluster.ringManager(1).onInstalled(({ epoch }) => notifications.push([epoch, cluster.storedState(1)]));
    await cluster.bootstrap(0, cluster.request([0, 1]));
    expect(notifications).to.deep.equal([[1, "serving"]]);
  });

  it("activates its accepted proposal when it syncs with a peer on which that ring is active", async () => {
    const cluster = new ReconfigHarness(3);
    cluster.faults = ({ kind }) =>
      kind === "message" && cluster.installed.size > 0 ? "drop_request" : undefined;
    const result = await cluster.bootstrap(0, cluster.request([0, 1, 2]));
    expect(result).to.have.property("unconfirmed").with.length(2);
    expect(cluster.states()).to.deep.equal(["serving", "proposed", "proposed"]);
    cluster.faults = () => undefined;
    cluster.syncRing(1, cluster.ids[0]!);
    await cluster.drain();
    expect(cluster.states(), "one peer passes it on to the other").to.deep.equal([
      "serving",
      "serving",
      "serving",
    ]);
    expect(cluster.losses).to.deep.equal([]);
  });

  it("persists its first ring only after data.db has recorded the loss", async () => {
    const { cluster } = await bootstrapCluster(2);
    await cluster.loseDisk(1);
    const resumeWriter = cluster.nodes[1]!.stallWriter();
    cluster.syncRing(1, cluster.ids[0]!);
    await cluster.advance(1_000);
    expect([cluster.storedState(1), cluster.states()[1]]).to.deep.equal(["none", "none"]);
    expect(cluster.losses, "it had not accepted this ring").to.deep.equal([cluster.ids[1]]);
    resumeWriter();
    await cluster.drain();
    expect(cluster.states()[1]).to.equal("serving");
  });

  it("fails a bootstrap while data.db rejects writes, and completes it on retry", async () => {
    const cluster = new ReconfigHarness(3);
    for (const { store } of cluster.nodes)
      store.rejectWrites({ kind: "failed", code: "storage_failed", message: "the disk fails" });
    const result = await cluster.bootstrap(0, cluster.request([0, 1, 2]));
    expect(result).to.include({ kind: "failed", code: "storage_failed" });
    expect(cluster.states()).to.deep.equal(["proposed", "proposed", "proposed"]);
    for (const { store } of cluster.nodes) store.rejectWrites(undefined);
    expect(await cluster.bootstrap(0, cluster.request([0, 1, 2]))).to.include({ kind: "bootstrapped" });
    expect(cluster.states()).to.deep.equal(["serving", "serving", "serving"]);
  });

  it("sends its complete ring to a peer with an older one, but not to a peer with a newer one", async () => {
    const { cluster, ring } = await bootstrapCluster(2);
    const requestState = async (epoch: number): Promise<unknown> =>
      (
        await send(cluster, RING_STATE, {
          state: "serving",
          clusterId: ring.clusterId,
          generation: 0,
          epoch,
          digest: "another",
        })
      ).response;
    expect(await requestState(0)).to.have.property("ring");
    expect(await requestState(2))
      .to.include({ state: "serving", epoch: 1 })
      .and.to.not.have.property("ring");
  });

  it("makes at most three attempts if a ring sync times out", async () => {
    const { cluster } = await bootstrapCluster(2);
    await cluster.loseDisk(1);
    let attempts = 0;
    cluster.faults = () => (++attempts <= 2 ? "drop_response" : undefined);
    cluster.syncRing(1, cluster.ids[0]!);
    await cluster.drain();
    expect(cluster.states()[1]).to.equal("serving");
    attempts = 0;
    cluster.faults = () => (++attempts, "drop_request");
    cluster.syncRing(1, cluster.ids[0]!);
    await cluster.drain();
    expect(attempts).to.equal(3);
  });

  it("adopts a ring that lists it after losing its ring store, and reports the loss once", async () => {
    const { cluster, ring } = await bootstrapCluster(3);
    await cluster.loseDisk(2);
    await cluster.syncAllRings();
    expect(cluster.ringManager(2).current()).to.deep.equal(ring);
    expect(cluster.losses).to.deep.equal([cluster.ids[2]]);
    await restartWithRing(cluster, 0, { ...ring, epoch: 2 });
    await cluster.syncAllRings();
    expect(cluster.ringManager(2).current()!.epoch).to.equal(2);
    expect(cluster.ringManager(2).mayAcknowledge()).to.equal(false);
    expect(cluster.losses).to.deep.equal([cluster.ids[2]]);
  });

  it("detects a loss if it first receives a ring in which it has departed, then one that lists it with another store", async () => {
    const cluster = new ReconfigHarness(4);
    await cluster.bootstrap(0, cluster.request([0, 1, 2, 3]));
    const stable = cluster.ringManager(0).current()!;
    const leave = { type: "leave", joining: [], leaving: [cluster.ids[3]!] } as const;
    const afterLeave = applyChange(stable, leave).ended;
    const store = ringStoreId(cluster.ids[3]!, 1);
    const afterRejoin = mustApplyStep(afterLeave, {
      ...makeBeginStep(afterLeave, {
        type: "join",
        joining: [{ id: cluster.ids[3]!, zone: "" }],
        leaving: [],
      }),
      joining: [{ id: cluster.ids[3]!, zone: "", ringStore: store }],
    } as Step);
    for (const [ring, isLoss] of [
      [afterRejoin, true],
      [{ ...afterLeave, epoch: afterLeave.epoch + 1 }, false],
    ] as const) {
      await cluster.loseDisk(3);
      await restartWithRing(cluster, 0, afterLeave);
      cluster.syncRing(3, cluster.ids[0]!);
      await cluster.drain();
      expect(cluster.ringManager(3).current()).to.deep.equal(afterLeave);
      cluster.losses.length = 0;
      await restartWithRing(cluster, 0, ring);
      cluster.syncRing(3, cluster.ids[0]!);
      await cluster.drain();
      expect(cluster.ringManager(3).current()).to.deep.equal(ring);
      expect(cluster.losses).to.deep.equal(isLoss ? [cluster.ids[3]!] : []);
    }
  });

  it("neither adopts a ring that does not list it nor bootstraps a second one", async () => {
    const cluster = new ReconfigHarness(3);
    await cluster.bootstrap(0, cluster.request([0, 1]));
    await cluster.syncAllRings();
    expect(cluster.states()[2]).to.equal("none");
    expect(await cluster.bootstrap(2, cluster.request([2]))).to.include({
      kind: "failed",
      code: "ring_exists",
    });
  });

  it("adopts and persists a newer epoch or generation of its cluster from any peer", async () => {
    const { cluster, ring } = await bootstrapCluster(3);
    await restartWithRing(cluster, 0, { ...ring, epoch: 7 });
    await cluster.syncAllRings();
    await restartWithRing(cluster, 1, { ...ring, generation: 1, epoch: 2 });
    await cluster.syncAllRings();
    for (const id of cluster.ids) cluster.crash(id);
    await cluster.restartAll();
    for (const n of [0, 1, 2])
      expect(cluster.ringManager(n).current()).to.deep.equal({ ...ring, generation: 1, epoch: 2 });
  });

  it("preserves unknown fields of a newer ring, so that all nodes agree on its digest", async () => {
    const { cluster, ring } = await bootstrapCluster(3);
    const later = { ...ring, epoch: 2, invented: { later: true } };
    await restartWithRing(cluster, 0, later);
    await cluster.syncAllRings();
    expect(cluster.ringManager(2).current()).to.have.deep.property("invented", { later: true });
    expect(new Set(cluster.hashes()).size).to.equal(1);
  });

  it("reports a different ring with the same epoch as a fork, and keeps its own", async () => {
    const { cluster, ring } = await bootstrapCluster(3);
    const before = cluster.hashes();
    const forked = { ...ring, owners: [...ring.owners].reverse() };
    await restartWithRing(cluster, 1, forked);
    await cluster.syncAllRings();
    expect(cluster.ringManager(0).hash()).to.equal(before[0]);
    expect(cluster.nodes[0]!.events).to.deep.include({
      kind: "ring_conflict",
      epoch: 1,
      localHash: before[0],
      peerHash: ringDigest(forked, md5Digester),
      peerId: cluster.ids[1],
    });
  });

  it("rejects a newer ring with different parameters as a fork", async () => {
    const { cluster, ring } = await bootstrapCluster(2);
    const other = { ...ring, epoch: 2, parameters: { ...ring.parameters, replicas: 2 } };
    await restartWithRing(cluster, 1, other);
    await cluster.syncAllRings();
    expect(cluster.ringManager(0).current()).to.deep.equal(ring);
    expect(cluster.conflicts).to.not.deep.equal([]);
  });

  it("rejects another cluster's ring, even if it is newer and lists this node", async () => {
    const { cluster, ring } = await bootstrapCluster(2);
    await restartWithRing(cluster, 1, { ...ring, clusterId: "other", epoch: 9 });
    await cluster.syncAllRings();
    expect(cluster.ringManager(0).current()).to.deep.equal(ring);
    const commit = { ring: { ...ring, clusterId: "other", epoch: 9 } };
    expect((await send(cluster, RING_COMMIT, commit)).response).to.include({
      code: "ring_exists",
    });
  });

  it("keeps its ring if it cannot persist a newer one, and adopts that at the next sync", async () => {
    const { cluster, ring } = await bootstrapCluster(2);
    await restartWithRing(cluster, 0, { ...ring, epoch: 2 });
    cluster.saveErrors.set(1, "EIO");
    await cluster.syncAllRings();
    expect(cluster.ringManager(1).current()!.epoch).to.equal(1);
    expect(cluster.nodes[1]!.eventsOf("commit_failed")).to.not.deep.equal([]);
    cluster.saveErrors.clear();
    await cluster.syncAllRings();
    expect(cluster.ringManager(1).current()!.epoch).to.equal(2);
  });

  it("fails to start if its stored ring is unreadable", () => {
    const node = new ReconfigHarness(1).nodes[0]!;
    for (const stored of ["", "{", '{"version":2}', '{"version":1,"state":"serving","ring":{}}']) {
      node.crash();
      node.disk.ring = new TextEncoder().encode(stored);
      expect(() => node.start(), stored).to.throw("invalid ring document");
    }
  });

  describe("rejects a message", () => {
    const cluster = new ReconfigHarness(2);
    const ring = createFirstRing(cluster.request([0, 1]), cluster.ringStores());
    const withoutSender = createFirstRing(cluster.request([0]), cluster.ringStores());
    const messages: readonly (readonly [string, unknown, object])[] = [
      ["without a ring", RING_PROPOSE, {}],
      ["with an invalid ring", RING_COMMIT, { ring: { ...ring, owners: [9] } }],
      ["with an unknown state", RING_STATE, { state: "melting" }],
      ["that reports no ring and omits the ring store", RING_STATE, { state: "none" }],
      ["with a state but no epoch", RING_STATE, { state: "serving", clusterId: "test", digest: "" }],
      ["that proposes a ring that does not list its sender", RING_PROPOSE, { ring: withoutSender }],
      ["that commits a ring that does not list its sender", RING_COMMIT, { ring: withoutSender }],
      ["that proposes a first ring with epoch 2", RING_PROPOSE, { ring: { ...ring, epoch: 2 } }],
    ];
    for (const [title, endpoint, message] of messages) {
      it(title, async () => {
        const result = await send(cluster, endpoint as typeof RING_PROPOSE, message);
        expect(fromAck(result, "")).to.include({ kind: "failed", code: "invalid_request" });
        expect(cluster.states()[0]).to.equal("none");
      });
    }
  });

  it("fetches a newer ring from a peer with a single request for all concurrent callers", async () => {
    const { cluster, ring } = await bootstrapCluster(2);
    await restartWithRing(cluster, 1, { ...ring, epoch: 3 });
    const [manager, peer] = [cluster.ringManager(0), cluster.ids[1]!];
    const before = cluster.steps;
    await cluster.run(manager.catchUp(peer, { generation: 0, epoch: 1 }));
    expect(cluster.steps, "it already has that epoch").to.equal(before);
    let requests = 0;
    cluster.faults = ({ to }) => void (to === peer && requests++);
    const caughtUp = [2, 3, 3].map((epoch) => manager.catchUp(peer, { generation: 0, epoch }));
    await cluster.run(Promise.all(caughtUp));
    expect(manager.current()!.epoch).to.equal(3);
    expect(manager.routes(0).read).to.deep.equal(manager.preferenceList(0));
    await cluster.drain();
    expect(requests).to.equal(1);
  });

  describe("catches up with a replica that rejects a request as stale,", () => {
    async function oneEpochBehind() {
      const { cluster, ring } = await bootstrapCluster(2);
      await restartWithRing(cluster, 1, { ...ring, epoch: 2, minAcceptedEpoch: 2 });
      expect(cluster.ringManager(0).current()).to.include({ epoch: 1 });
      return { cluster, node: cluster.nodes[0]! };
    }

    it("even if the request was a hint delivery", async () => {
      const { cluster, node } = await oneEpochBehind();
      await node.put("cart", "v", { hintFor: [cluster.ids[1]!] });
      await cluster.advance(1_000);
      expect(node.core.ring.current()).to.include({ epoch: 2 });
    });

    it("and then completes the read", async () => {
      const { cluster, node } = await oneEpochBehind();
      await node.put("cart", "v");
      const read = execute(node.core, {
        op: "get",
        ...keyNamed("cart"),
        requestId: "read",
        options: { r: 2, w: 2, pr: 0, pw: 0, timeoutMs: 1_000 },
      });
      expect(await cluster.run(read)).to.not.include({ kind: "failed" });
      await cluster.settle();
      expect(node.core.ring.current()).to.include({ epoch: 2 });
    });
  });

  it("fetches again if the peer received the ring after responding to a sync in flight", async () => {
    const { cluster, ring } = await bootstrapCluster(2);
    const [manager, peer] = [cluster.ringManager(0), cluster.ids[1]!];
    const delayed: Message[] = [];
    const restore = cluster.drop(
      (message) => message.endpoint === "ring.state" && message.isResponse && delayed.push(message) > 0,
    );
    cluster.syncRing(0, peer);
    await cluster.settle();
    restore();
    await cluster.install({ ...ring, epoch: 2 }, [cluster.node(peer)]);
    const caughtUp = manager.catchUp(peer, { generation: 0, epoch: 2 });
    delayed[0]!.deliver();
    await cluster.run(caughtUp);
    expect(manager.current()!.epoch).to.equal(2);
  });

  it("gives up if the peer does not have the ring or does not respond", async () => {
    const { cluster } = await bootstrapCluster(2);
    const [manager, peer] = [cluster.ringManager(0), cluster.ids[1]!];
    await cluster.run(manager.catchUp(peer, { generation: 0, epoch: 2 }));
    cluster.crash(peer);
    await cluster.run(manager.catchUp(peer, { generation: 0, epoch: 2 }));
    expect(manager.current()!.epoch).to.equal(1);
  });

  it("is not a member before its first ring", async () => {
    const cluster = new ReconfigHarness(1);
    expect(cluster.ringManager(0).isMember()).to.equal(false);
    await cluster.bootstrap(0, cluster.request([0]));
    expect(cluster.ringManager(0).isMember()).to.equal(true);
  });

  it("ignores unknown fields in messages", async () => {
    const cluster = new ReconfigHarness(2);
    const ring = createFirstRing(cluster.request([0, 1]), cluster.ringStores());
    const accepted = await send(cluster, RING_PROPOSE, { ring, ballot: { round: 3 } });
    expect(accepted.response).to.deep.equal({ kind: "done", digest: ringDigest(ring, md5Digester) });
    const report = await send(cluster, RING_STATE, {
      state: "none",
      ringStore: ringStoreId(cluster.ids[1]!),
      x: 1,
    });
    expect(report.response).to.include({ state: "proposed" });
  });
});
