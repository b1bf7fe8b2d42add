import { expect } from "chai";
import { HANDOFF } from "../../../../../node/core/repair/hinted-handoff.ts";
import { WRITE_TIMEOUT_MS } from "../../../../../node/core/storage/timeouts.ts";
import { partitionOf } from "../../../../../node/core/ring/ring.ts";
import { READ } from "../../../../../node/core/rpc/replica-endpoints.ts";
import { valuesOf } from "../cluster-harness.ts";
import { membersOf, nodeId, ringOf } from "../reconfig/made-ring.ts";
import { keyNamed } from "../storage/sample-writes.ts";
import { type Handoff, INTERVAL_MS, startHandoff } from "./handoff-helpers.ts";

const OWNER = nodeId(1);
const OTHER = nodeId(2);
const MAX_PAUSE_MS = 5_000;
const STRANGER = nodeId(9);

/** Node 0 owns nothing and the other seven own every key, so node 0 is a fallback for any of them. */
const ring = ringOf({
  members: membersOf(8),
  replicas: 7,
  owners: Array.from({ length: 8 }, (_, partition) => 1 + (partition % 7)),
});

describe("HintedHandoff", () => {
  let handoff: Handoff;

  beforeEach(async () => {
    handoff = await startHandoff(ring);
  });

  it("names the ring by which the owner was chosen, and keeps the hint where the owner has a later one", async () => {
    const [transfer, flipped] = [2, 3].map((epoch) => ({ ...ring, epoch }));
    await handoff.cluster.install(transfer!, [handoff.node]);
    await handoff.keep("cart", "a", OWNER);
    await handoff.connect(OWNER);
    await handoff.cluster.advance(HANDOFF.maxSettleMs);
    const [hint] = await handoff.sent();
    expect(hint!.request.planned).to.deep.equal({ generation: 0, epoch: 2 });
    await handoff.respond(hint!, { status: "stale", theirs: flipped! });
    expect(handoff.pending()).to.deep.equal({ [OWNER]: 1 });
    await handoff.cluster.install(flipped!, [handoff.node]);
    await handoff.cluster.node(OWNER).restart();
    await handoff.cluster.advance(HANDOFF.maxSettleMs);
    const [again] = await handoff.sent();
    expect(again!.request.planned).to.deep.equal({ generation: 0, epoch: 3 });
    await handoff.respond(again!);
    expect(handoff.pending()).to.deep.equal({});
  });

  it("sends a hint soon after its owner connects, as a plain record on the bulk lane", async () => {
    await handoff.keep("cart", "a", OWNER);
    await handoff.connect(OWNER);
    expect(await handoff.sent()).to.deep.equal([]);
    await handoff.cluster.advance(HANDOFF.maxSettleMs);
    const [hint, ...more] = await handoff.sent();
    expect(more).to.deep.equal([]);
    expect([hint!.to.id, hint!.lane]).to.deep.equal([OWNER, "bulk"]);
    expect(hint!.request.body).to.deep.include({ hintFor: [], position: keyNamed("cart").position });
    expect(valuesOf(hint!.request.body.record)).to.deep.equal(["a"]);
  });

  it("finds within a scan what was kept while its owner was connected all the time", async () => {
    await handoff.connect(OWNER);
    await handoff.cluster.advance(1_000);
    await handoff.keep("cart", "a", OWNER);
    await handoff.cluster.advance(INTERVAL_MS);
    expect(await handoff.sent()).to.have.length(1);
  });

  it("forgets a hint once the owner has acknowledged it, and not before", async () => {
    await handoff.keep("cart", "a", OWNER);
    await handoff.connect(OWNER);
    await handoff.cluster.advance(1_000);
    const [hint] = await handoff.sent();
    expect([handoff.node.disk.hints.rows.size, handoff.pending()]).to.deep.equal([1, { [OWNER]: 1 }]);
    await handoff.respond(hint!);
    expect([handoff.node.disk.hints.rows.size, handoff.pending()]).to.deep.equal([0, {}]);
    expect(handoff.node.eventsOf("handoff_completed")).to.deep.equal([
      { kind: "handoff_completed", peerId: OWNER, delivered: 1 },
    ]);
  });

  it("keeps a hint that changed while it was delivered, and delivers soon what it has become", async () => {
    await handoff.keep("cart", "a", OWNER);
    await handoff.connect(OWNER);
    await handoff.cluster.advance(1_000);
    const [hint] = await handoff.sent();
    await handoff.keep("cart", "b", OWNER);
    await handoff.respond(hint!);
    expect(handoff.pending()).to.deep.equal({ [OWNER]: 1 });
    await handoff.cluster.advance(HANDOFF.maxSettleMs);
    const [again] = await handoff.sent();
    expect(valuesOf(again!.request.body.record)).to.have.members(["a", "b"]);
    await handoff.respond(again!);
    expect(handoff.pending()).to.deep.equal({});
  });

  it("keeps a row that waits for two owners until both have it", async () => {
    await handoff.keep("cart", "a", OWNER, OTHER);
    await handoff.connect(OWNER);
    await handoff.cluster.advance(1_000);
    await handoff.respond((await handoff.sent())[0]!);
    expect([handoff.node.disk.hints.rows.size, handoff.pending()]).to.deep.equal([1, { [OTHER]: 1 }]);
    await handoff.connect(OTHER);
    await handoff.cluster.advance(1_000);
    const [hint] = await handoff.sent();
    expect(hint!.to.id).to.equal(OTHER);
    await handoff.respond(hint!);
    expect(handoff.node.disk.hints.rows.size).to.equal(0);
  });

  it("delivers for a marker what this node holds by then, and forgets it once that is acknowledged", async () => {
    await handoff.mark("cart", "a", OWNER);
    await handoff.connect(OWNER);
    await handoff.cluster.advance(1_000);
    const [hint] = await handoff.sent();
    expect(valuesOf(hint!.request.body.record)).to.deep.equal(["a"]);
    await handoff.mark("cart", "b", OWNER);
    await handoff.respond(hint!);
    expect(handoff.pending(), "the owner has not seen b").to.deep.equal({ [OWNER]: 1 });
    const [again] = await handoff.sent(INTERVAL_MS);
    expect(valuesOf(again!.request.body.record)).to.have.members(["a", "b"]);
    await handoff.respond(again!);
    expect([handoff.pending(), handoff.node.store.rows().markers]).to.deep.equal([{}, 0]);
  });

  it("drops a marker whose record is lost, and says so", async () => {
    await handoff.mark("cart", "a", OWNER);
    handoff.node.loseRow("cart");
    await handoff.connect(OWNER);
    await handoff.cluster.advance(1_000);
    expect(await handoff.sent()).to.deep.equal([]);
    expect(handoff.pending()).to.deep.equal({});
    expect(handoff.node.eventsOf("hint_marker_dropped")).to.deep.equal([
      { kind: "hint_marker_dropped", peerId: OWNER },
    ]);
    expect(handoff.node.eventsOf("handoff_interrupted")).to.deep.equal([]);
  });

  it("delivers in batches, the next one only when the last one is answered, pausing if the node has clients", async () => {
    handoff = await startHandoff(ring, 4);
    for (let i = 0; i < 10; i++) await handoff.keep(`key-${i}`, "v", OWNER);
    await handoff.connect(OWNER);
    await handoff.cluster.advance(HANDOFF.maxSettleMs);
    const sizes: number[] = [];
    for (let round = 0; round < 4; round++) {
      const batch = await handoff.sent();
      sizes.push(batch.length);
      await handoff.cluster.advance(100);
      expect(await handoff.sent(), "one batch at a time").to.deep.equal([]);
      // A read on behalf of a client.
      await handoff.cluster
        .node(OWNER)
        .call(handoff.node, READ, { planned: ring, body: { ...keyNamed("other"), want: "digest" } });
      for (const hint of batch) await handoff.respond(hint);
      expect(await handoff.sent(), "no pause").to.deep.equal([]);
      await handoff.cluster.advance(MAX_PAUSE_MS);
    }
    expect(sizes).to.deep.equal([4, 4, 2, 0]);
    expect(handoff.node.disk.hints.rows.size).to.equal(0);
  });

  it("stops at a silent owner, passes its batch over and comes back to it", async () => {
    handoff = await startHandoff(ring, 1);
    for (const name of ["x", "y"]) await handoff.keep(name, "v", OWNER);
    await handoff.connect(OWNER);
    await handoff.cluster.advance(1_000);
    const [silent] = await handoff.sent();
    await handoff.cluster.advance(HANDOFF.acknowledgeTimeoutMs + 100);
    expect(handoff.node.eventsOf("handoff_interrupted")).to.have.length(1);
    const [second] = await handoff.sent(INTERVAL_MS);
    expect(second!.request.body.position).to.not.deep.equal(silent!.request.body.position);
    await handoff.respond(second!);
    const [again] = await handoff.sent(INTERVAL_MS);
    expect(again!.request.body.position).to.deep.equal(silent!.request.body.position);
    await handoff.respond(again!);
    expect(handoff.node.disk.hints.rows.size).to.equal(0);
  });

  it("tries an owner that stays silent more and more rarely, and at once when it connects anew", async () => {
    await handoff.keep("cart", "a", OWNER);
    await handoff.connect(OWNER);
    const attempts: number[] = [];
    while (handoff.cluster.nowMs < 200_000) {
      await handoff.cluster.advance(1_000);
      if ((await handoff.sent()).length > 0) attempts.push(handoff.cluster.nowMs);
    }
    const gaps = attempts.slice(1).map((atMs, i) => Math.round((atMs - attempts[i]!) / 10_000) * 10);
    expect(gaps.slice(0, 4)).to.deep.equal([20, 30, 50, 80]);
    await handoff.cluster.node(OWNER).restart();
    await handoff.cluster.advance(HANDOFF.maxSettleMs);
    expect(await handoff.sent()).to.have.length(1);
    // The backoff has been reset. That matters because the first batch after a reconnect can fail if the bulk
    // connection is not open yet.
    const connectedMs = handoff.cluster.nowMs;
    await handoff.cluster.advance(HANDOFF.acknowledgeTimeoutMs + INTERVAL_MS);
    expect((await handoff.sent()).length, `within ${handoff.cluster.nowMs - connectedMs} ms`).to.equal(1);
  });

  it("goes on past a record that its owner never takes, and keeps it", async () => {
    handoff = await startHandoff(ring, 1);
    for (const name of ["x", "y"]) await handoff.keep(name, "v", OWNER);
    await handoff.connect(OWNER);
    await handoff.cluster.advance(1_000);
    await handoff.respond((await handoff.sent())[0]!, { ok: false, code: "key_collision", message: "taken" });
    await handoff.cluster.advance(MAX_PAUSE_MS);
    await handoff.respond((await handoff.sent())[0]!);
    expect([handoff.node.disk.hints.rows.size, handoff.node.eventsOf("handoff_interrupted")]).to.deep.equal([
      1,
      [],
    ]);
    const fates = handoff.node.eventsOf("hints_sent").flatMap((event) => event.fates);
    expect(fates).to.deep.equal(["refused", "delivered"]);
  });

  it("leaves the hints of a node that is no member, connected or not", async () => {
    await handoff.keep("cart", "a", STRANGER);
    await handoff.connect(STRANGER);
    await handoff.cluster.advance(3 * INTERVAL_MS);
    expect(await handoff.sent()).to.deep.equal([]);
    expect(handoff.pending()).to.deep.equal({ [STRANGER]: 1 });
  });

  it("strikes off a hint that has rotted, reports it, and delivers the others", async () => {
    for (const name of ["x", "y"]) await handoff.keep(name, "v", OWNER);
    handoff.node.corruptRow("x", "hints");
    await handoff.connect(OWNER);
    await handoff.cluster.advance(1_000);
    const [hint, ...more] = await handoff.sent();
    expect([hint!.request.body.position, more]).to.deep.equal([keyNamed("y").position, []]);
    expect(handoff.node.eventsOf("row_corrupt")).to.deep.include({ kind: "row_corrupt", database: "hints" });
    await handoff.respond(hint!);
    expect([handoff.node.disk.hints.rows.size, handoff.pending()]).to.deep.equal([0, {}]);
    const partition = partitionOf(keyNamed("x").position, ring.parameters.partitions);
    expect(handoff.node.eventsOf("hint_lost")).to.deep.equal([
      { kind: "hint_lost", partition, peerId: OWNER },
    ]);
  });

  it("strikes off a rotten row owner by owner, each when it could have had it", async () => {
    await handoff.keep("x", "v", OWNER, OTHER);
    handoff.node.corruptRow("x", "hints");
    await handoff.connect(OWNER);
    await handoff.cluster.advance(1_000);
    expect([handoff.pending(), handoff.node.eventsOf("hint_lost").map(({ peerId }) => peerId)]).to.deep.equal(
      [{ [OTHER]: 1 }, [OWNER]],
    );
    await handoff.connect(OTHER);
    await handoff.cluster.advance(1_000);
    expect([handoff.pending(), handoff.node.disk.hints.rows.size]).to.deep.equal([{}, 0]);
  });

  it("strikes off a row of which nobody can say whom it is kept for", async () => {
    await handoff.keep("x", "v", OWNER);
    handoff.node.disk.hints.putRow({ ...handoff.node.row("x", "hints")!, hintFor: [] });
    await handoff.cluster.advance(INTERVAL_MS);
    expect(handoff.node.disk.hints.rows.size).to.equal(0);
    expect(handoff.node.eventsOf("hint_lost").map(({ peerId }) => peerId)).to.deep.equal(["unknown"]);
  });

  it("strikes off a marker whose record has rotted, and has the record fetched from elsewhere", async () => {
    await handoff.mark("x", "v", OWNER);
    handoff.node.corruptRow("x");
    const corruptRows: Uint8Array[] = [];
    handoff.node.core.antiEntropy.corruptRowFound = (position) => void corruptRows.push(position);
    await handoff.connect(OWNER);
    await handoff.cluster.advance(1_000);
    expect([handoff.pending(), corruptRows]).to.deep.equal([{}, [keyNamed("x").position]]);
    expect(handoff.node.eventsOf("hint_lost")).to.have.length(1);
  });

  it("serves a bounded number of owners at once, and the others as soon as one of these is done", async () => {
    const owners = [1, 2, 3, 4, 5, 6, 7].map(nodeId);
    await handoff.keep("cart", "a", ...owners);
    await handoff.connect(...owners);
    await handoff.cluster.advance(1_000);
    const first = await handoff.sent();
    expect(first).to.have.length(HANDOFF.maxOwners);
    await handoff.respond(first[0]!);
    const next = await handoff.sent();
    expect(next).to.have.length(1);
    for (const hint of [...first.slice(1), ...next]) await handoff.respond(hint);
    for (const hint of await handoff.sent()) await handoff.respond(hint);
    expect(handoff.node.disk.hints.rows.size).to.equal(0);
  });

  it("gives the owner's turn back when the own disk does not strike it off, and delivers again", async () => {
    await handoff.keep("x", "value", OWNER);
    await handoff.connect(OWNER);
    await handoff.cluster.advance(1_000);
    const [first] = await handoff.sent();
    const resumeWriter = handoff.node.stallWriter();
    await handoff.respond(first!);
    await handoff.cluster.advance(WRITE_TIMEOUT_MS);
    expect(handoff.node.eventsOf("hints_sent")[0]).to.deep.include({ fates: ["delete_failed"] });
    resumeWriter();
    await handoff.cluster.advance(INTERVAL_MS - 500);
    expect(handoff.node.disk.hints.rows.size).to.equal(0);
  });

  it("has the indexes made anew where hints are counted that two rounds do not find", async () => {
    await handoff.keep("x", "value", OWNER);
    handoff.node.disk.hints.hasCorruptIndex = true;
    await handoff.connect(OWNER);
    await handoff.cluster.advance(1_000);
    expect(await handoff.sent()).to.have.length(0);
    const [hint] = await handoff.sent(2 * INTERVAL_MS);
    await handoff.respond(hint!);
    expect([handoff.node.disk.hints.rows.size, handoff.pending()]).to.deep.equal([0, {}]);
  });

  it("gives the owner's turn back when the own disk does not mend a rotten hint", async () => {
    await handoff.keep("x", "value", OWNER);
    await handoff.keep("y", "sound", OWNER);
    handoff.node.corruptRow("x", "hints");
    handoff.node.stallWriter();
    await handoff.connect(OWNER);
    await handoff.cluster.advance(1_000);
    expect(await handoff.sent()).to.have.length(0);
    await handoff.cluster.advance(WRITE_TIMEOUT_MS);
    expect(await handoff.sent()).to.have.length(1);
  });
});
