import { expect } from "chai";
import { md5Digester } from "../../../../../node/adapters/runtime.ts";
import {
  fromAck,
  RING_COMMIT,
  RING_PROPOSE,
  RING_STATE,
} from "../../../../../node/core/reconfig/messages.ts";
import type { Step } from "../../../../../node/core/reconfig/transitions.ts";
import { formedRing, ringDigest } from "../../../../../node/core/ring/document.ts";
import type { Ring } from "../../../../../node/core/ring/ring.ts";
import type { Endpoint } from "../../../../../node/core/rpc/endpoint.ts";
import type { Message } from "../cluster-harness.ts";
import { keyNamed } from "../storage/sample-writes.ts";
import { beginningOf, changed, stepped } from "./changed-rings.ts";
import { ReconfigHarness } from "./reconfig-helpers.ts";
import { storeOf } from "./made-ring.ts";

/** Writes a ring to a node's disk as its active ring, and restarts the node. */
function serve(cluster: ReconfigHarness, n: number, ring: Ring): Promise<void> {
  const node = cluster.nodes[n]!;
  const { store } = node.core.ring.kept();
  return node.restart(() => node.writeRing(ring, store));
}

async function formed(count: number): Promise<{ cluster: ReconfigHarness; ring: Ring }> {
  const cluster = new ReconfigHarness(count);
  await cluster.form(0, cluster.request(cluster.ids.map((_, n) => n)));
  return { cluster, ring: cluster.keeper(0).current()! };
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
  it("serves nothing and has an empty hash before there is a ring", () => {
    const keeper = new ReconfigHarness(1).keeper(0);
    expect(keeper.current()).to.equal(undefined);
    expect(keeper.hash()).to.equal("");
    expect(() => keeper.preferenceList(0)).to.throw("invariant broken");
  });

  it("tells its listeners of each ring, after it is on disk", async () => {
    const cluster = new ReconfigHarness(2);
    const seen: unknown[] = [];
    cluster.keeper(1).onInstalled(({ epoch }) => seen.push([epoch, cluster.storedState(1)]));
    await cluster.form(0, cluster.request([0, 1]));
    expect(seen).to.deep.equal([[1, "serving"]]);
  });

  it("starts to serve its accepted proposal when it meets a peer that serves it", async () => {
    const cluster = new ReconfigHarness(3);
    cluster.faults = ({ kind }) =>
      kind === "message" && cluster.served.size > 0 ? "lose_question" : undefined;
    const outcome = await cluster.form(0, cluster.request([0, 1, 2]));
    expect(outcome).to.have.property("unconfirmed").with.length(2);
    expect(cluster.states()).to.deep.equal(["serving", "proposed", "proposed"]);
    cluster.faults = () => undefined;
    cluster.meet(1, cluster.ids[0]!);
    await cluster.drain();
    expect(cluster.states(), "the one tells the other").to.deep.equal(["serving", "serving", "serving"]);
    expect(cluster.losses).to.deep.equal([]);
  });

  it("stores its first ring only once data.db says what was lost before", async () => {
    const { cluster } = await formed(2);
    await cluster.loseDisk(1);
    const resumeWriter = cluster.nodes[1]!.stallWriter();
    cluster.meet(1, cluster.ids[0]!);
    await cluster.advance(1_000);
    expect([cluster.storedState(1), cluster.states()[1]]).to.deep.equal(["none", "none"]);
    expect(cluster.losses, "a ring that it had not accepted").to.deep.equal([cluster.ids[1]]);
    resumeWriter();
    await cluster.drain();
    expect(cluster.states()[1]).to.equal("serving");
  });

  it("does not store it where data.db takes no write, says so to whoever forms a ring, and takes it later", async () => {
    const cluster = new ReconfigHarness(3);
    for (const { store } of cluster.nodes)
      store.refuseWrites({ ok: false, code: "storage_failed", message: "the disk fails" });
    const outcome = await cluster.form(0, cluster.request([0, 1, 2]));
    expect(outcome).to.include({ kind: "failed", code: "storage_failed" });
    expect(cluster.states()).to.deep.equal(["proposed", "proposed", "proposed"]);
    for (const { store } of cluster.nodes) store.refuseWrites(undefined);
    expect(await cluster.form(0, cluster.request([0, 1, 2]))).to.include({ kind: "formed" });
    expect(cluster.states()).to.deep.equal(["serving", "serving", "serving"]);
  });

  it("answers with its whole ring who has an older one, and not who has a later one", async () => {
    const { cluster, ring } = await formed(2);
    const asked = async (epoch: number): Promise<unknown> =>
      (
        await send(cluster, RING_STATE, {
          state: "serving",
          clusterId: ring.clusterId,
          generation: 0,
          epoch,
          digest: "another",
        })
      ).response;
    expect(await asked(0)).to.have.property("ring");
    expect(await asked(2))
      .to.include({ state: "serving", epoch: 1 })
      .and.to.not.have.property("ring");
  });

  it("asks again when the exchange is lost, at most three times", async () => {
    const { cluster } = await formed(2);
    await cluster.loseDisk(1);
    let asked = 0;
    cluster.faults = () => (++asked <= 2 ? "lose_answer" : undefined);
    cluster.meet(1, cluster.ids[0]!);
    await cluster.drain();
    expect(cluster.states()[1]).to.equal("serving");
    asked = 0;
    cluster.faults = () => (++asked, "lose_question");
    cluster.meet(1, cluster.ids[0]!);
    await cluster.drain();
    expect(asked).to.equal(3);
  });

  it("takes the ring that lists it when its own store is lost, and knows once that it is", async () => {
    const { cluster, ring } = await formed(3);
    await cluster.loseDisk(2);
    await cluster.meetAll();
    expect(cluster.keeper(2).current()).to.deep.equal(ring);
    expect(cluster.losses).to.deep.equal([cluster.ids[2]]);
    await serve(cluster, 0, { ...ring, epoch: 2 });
    await cluster.meetAll();
    expect(cluster.keeper(2).current()!.epoch).to.equal(2);
    expect(cluster.keeper(2).mayAcknowledge()).to.equal(false);
    expect(cluster.losses).to.deep.equal([cluster.ids[2]]);
  });

  it("has lost data where a ring from when it had left comes first, and then one that lists it with another store", async () => {
    const cluster = new ReconfigHarness(4);
    await cluster.form(0, cluster.request([0, 1, 2, 3]));
    const settled = cluster.keeper(0).current()!;
    const gone = { type: "leave", joining: [], leaving: [cluster.ids[3]!] } as const;
    const left = changed(settled, gone).ended;
    const store = storeOf(cluster.ids[3]!, 1);
    const back = stepped(left, {
      ...beginningOf(left, { type: "join", joining: [{ id: cluster.ids[3]!, zone: "" }], leaving: [] }),
      joining: [{ id: cluster.ids[3]!, zone: "", ringStore: store }],
    } as Step);
    for (const [ring, isLoss] of [
      [back, true],
      [{ ...left, epoch: left.epoch + 1 }, false],
    ] as const) {
      await cluster.loseDisk(3);
      await serve(cluster, 0, left);
      cluster.meet(3, cluster.ids[0]!);
      await cluster.drain();
      expect(cluster.keeper(3).current()).to.deep.equal(left);
      cluster.losses.length = 0;
      await serve(cluster, 0, ring);
      cluster.meet(3, cluster.ids[0]!);
      await cluster.drain();
      expect(cluster.keeper(3).current()).to.deep.equal(ring);
      expect(cluster.losses).to.deep.equal(isLoss ? [cluster.ids[3]!] : []);
    }
  });

  it("does not adopt a ring that does not list it, and forms none beside it", async () => {
    const cluster = new ReconfigHarness(3);
    await cluster.form(0, cluster.request([0, 1]));
    await cluster.meetAll();
    expect(cluster.states()[2]).to.equal("none");
    expect(await cluster.form(2, cluster.request([2]))).to.include({ kind: "failed", code: "ring_exists" });
  });

  it("takes over, from any peer, a later epoch and a later generation of its cluster, and persists it", async () => {
    const { cluster, ring } = await formed(3);
    await serve(cluster, 0, { ...ring, epoch: 7 });
    await cluster.meetAll();
    await serve(cluster, 1, { ...ring, generation: 1, epoch: 2 });
    await cluster.meetAll();
    for (const id of cluster.ids) cluster.crash(id);
    await cluster.restartAll();
    for (const n of [0, 1, 2])
      expect(cluster.keeper(n).current()).to.deep.equal({ ...ring, generation: 1, epoch: 2 });
  });

  it("keeps fields of a later ring that it does not know, so that all agree on its digest", async () => {
    const { cluster, ring } = await formed(3);
    const later = { ...ring, epoch: 2, invented: { later: true } };
    await serve(cluster, 0, later);
    await cluster.meetAll();
    expect(cluster.keeper(2).current()).to.have.deep.property("invented", { later: true });
    expect(new Set(cluster.hashes()).size).to.equal(1);
  });

  it("reports a fork, another ring of the same epoch, and keeps its own", async () => {
    const { cluster, ring } = await formed(3);
    const before = cluster.hashes();
    const forked = { ...ring, owners: [...ring.owners].reverse() };
    await serve(cluster, 1, forked);
    await cluster.meetAll();
    expect(cluster.keeper(0).hash()).to.equal(before[0]);
    expect(cluster.nodes[0]!.events).to.deep.include({
      kind: "ring_conflict",
      epoch: 1,
      ours: before[0],
      theirs: ringDigest(forked, md5Digester),
      peerId: cluster.ids[1],
    });
  });

  it("refuses a later ring of other parameters as a fork", async () => {
    const { cluster, ring } = await formed(2);
    const other = { ...ring, epoch: 2, parameters: { ...ring.parameters, replicas: 2 } };
    await serve(cluster, 1, other);
    await cluster.meetAll();
    expect(cluster.keeper(0).current()).to.deep.equal(ring);
    expect(cluster.conflicts).to.not.deep.equal([]);
  });

  it("refuses the ring of another cluster, also when it is later and lists this node", async () => {
    const { cluster, ring } = await formed(2);
    await serve(cluster, 1, { ...ring, clusterId: "other", epoch: 9 });
    await cluster.meetAll();
    expect(cluster.keeper(0).current()).to.deep.equal(ring);
    const commit = { ring: { ...ring, clusterId: "other", epoch: 9 } };
    expect((await send(cluster, RING_COMMIT, commit)).response).to.include({
      code: "ring_exists",
    });
  });

  it("goes on with its ring when the disk refuses a later one, and takes that at the next meeting", async () => {
    const { cluster, ring } = await formed(2);
    await serve(cluster, 0, { ...ring, epoch: 2 });
    cluster.saveErrors.set(1, "EIO");
    await cluster.meetAll();
    expect(cluster.keeper(1).current()!.epoch).to.equal(1);
    expect(cluster.nodes[1]!.eventsOf("commit_failed")).to.not.deep.equal([]);
    cluster.saveErrors.clear();
    await cluster.meetAll();
    expect(cluster.keeper(1).current()!.epoch).to.equal(2);
  });

  it("refuses to start on a stored ring it cannot read", () => {
    const node = new ReconfigHarness(1).nodes[0]!;
    for (const stored of ["", "{", '{"version":2}', '{"version":1,"state":"serving","ring":{}}']) {
      node.crash();
      node.disk.ring = new TextEncoder().encode(stored);
      expect(() => node.start(), stored).to.throw("ring document refused");
    }
  });

  describe("refuses a message", () => {
    const cluster = new ReconfigHarness(2);
    const ring = formedRing(cluster.request([0, 1]), cluster.ringStores());
    const stranger = formedRing(cluster.request([0]), cluster.ringStores());
    const messages: readonly (readonly [string, unknown, object])[] = [
      ["without its ring", RING_PROPOSE, {}],
      ["with a broken ring", RING_COMMIT, { ring: { ...ring, owners: [9] } }],
      ["with an unknown state", RING_STATE, { state: "melting" }],
      ["without a ring, that does not name its ring store", RING_STATE, { state: "none" }],
      ["with a state but no epoch", RING_STATE, { state: "serving", clusterId: "test", digest: "" }],
      ["that proposes a ring its sender is not in", RING_PROPOSE, { ring: stranger }],
      ["that commits a ring its sender is not in", RING_COMMIT, { ring: stranger }],
      ["that proposes a first ring of epoch 2", RING_PROPOSE, { ring: { ...ring, epoch: 2 } }],
    ];
    for (const [title, endpoint, message] of messages) {
      it(title, async () => {
        const result = await send(cluster, endpoint as typeof RING_PROPOSE, message);
        expect(fromAck(result, "")).to.include({ kind: "failed", code: "invalid_request" });
        expect(cluster.states()[0]).to.equal("none");
      });
    }
  });

  it("gets a later ring from a peer that is said to have it, and by one exchange for all who want it", async () => {
    const { cluster, ring } = await formed(2);
    await serve(cluster, 1, { ...ring, epoch: 3 });
    const [keeper, peer] = [cluster.keeper(0), cluster.ids[1]!];
    const before = cluster.steps;
    await cluster.run(keeper.catchUp(peer, { generation: 0, epoch: 1 }));
    expect(cluster.steps, "it has that one").to.equal(before);
    let requests = 0;
    cluster.faults = ({ to }) => void (to === peer && requests++);
    const caughtUp = [2, 3, 3].map((epoch) => keeper.catchUp(peer, { generation: 0, epoch }));
    await cluster.run(Promise.all(caughtUp));
    expect(keeper.current()!.epoch).to.equal(3);
    expect(keeper.routes(0).read).to.deep.equal(keeper.preferenceList(0));
    await cluster.drain();
    expect(requests).to.equal(1);
  });

  describe("catches up with a replica that rejects a request as stale,", () => {
    async function oneEpochBehind() {
      const { cluster, ring } = await formed(2);
      await serve(cluster, 1, { ...ring, epoch: 2, minAcceptedEpoch: 2 });
      expect(cluster.keeper(0).current()).to.include({ epoch: 1 });
      return { cluster, node: cluster.nodes[0]! };
    }

    it("also if the request delivered a hint", async () => {
      const { cluster, node } = await oneEpochBehind();
      await node.put("cart", "v", { hintFor: [cluster.ids[1]!] });
      await cluster.advance(1_000);
      expect(node.core.ring.current()).to.include({ epoch: 2 });
    });

    it("and then completes the read", async () => {
      const { cluster, node } = await oneEpochBehind();
      await node.put("cart", "v");
      const read = node.core.get({
        ...keyNamed("cart"),
        requestId: "read",
        options: { r: 2, w: 2, pr: 0, pw: 0, timeoutMs: 1_000 },
      });
      expect(await cluster.run(read)).to.not.include({ kind: "failed" });
      await cluster.settle();
      expect(node.core.ring.current()).to.include({ epoch: 2 });
    });
  });

  it("asks again where the peer had the ring only after an exchange under way", async () => {
    const { cluster, ring } = await formed(2);
    const [keeper, peer] = [cluster.keeper(0), cluster.ids[1]!];
    const delayed: Message[] = [];
    const restore = cluster.drop(
      (message) => message.endpoint === "ring.state" && message.isResponse && delayed.push(message) > 0,
    );
    cluster.meet(0, peer);
    await cluster.settle();
    restore();
    await cluster.install({ ...ring, epoch: 2 }, [cluster.node(peer)]);
    const caughtUp = keeper.catchUp(peer, { generation: 0, epoch: 2 });
    delayed[0]!.deliver();
    await cluster.run(caughtUp);
    expect(keeper.current()!.epoch).to.equal(2);
  });

  it("gives up on a ring that the peer does not give, and on a peer that does not answer", async () => {
    const { cluster } = await formed(2);
    const [keeper, peer] = [cluster.keeper(0), cluster.ids[1]!];
    await cluster.run(keeper.catchUp(peer, { generation: 0, epoch: 2 }));
    cluster.crash(peer);
    await cluster.run(keeper.catchUp(peer, { generation: 0, epoch: 2 }));
    expect(keeper.current()!.epoch).to.equal(1);
  });

  it("is no member before its first ring", async () => {
    const cluster = new ReconfigHarness(1);
    expect(cluster.keeper(0).isMember()).to.equal(false);
    await cluster.form(0, cluster.request([0]));
    expect(cluster.keeper(0).isMember()).to.equal(true);
  });

  it("ignores fields of messages that it does not know", async () => {
    const cluster = new ReconfigHarness(2);
    const ring = formedRing(cluster.request([0, 1]), cluster.ringStores());
    const accepted = await send(cluster, RING_PROPOSE, { ring, ballot: { round: 3 } });
    expect(accepted.response).to.deep.equal({ kind: "done", digest: ringDigest(ring, md5Digester) });
    const report = await send(cluster, RING_STATE, {
      state: "none",
      ringStore: storeOf(cluster.ids[1]!),
      x: 1,
    });
    expect(report.response).to.include({ state: "proposed" });
  });
});
