import { expect } from "chai";
import { countOrphanedHints, HANDOFF } from "../../../../../node/core/repair/hinted-handoff.ts";
import { partitionOf } from "../../../../../node/core/ring/ring.ts";
import { READ } from "../../../../../node/core/rpc/replica-endpoints.ts";
import { WRITE_TIMEOUT_MS } from "../../../../../node/core/storage/timeouts.ts";
import { valuesOf } from "../../../../support/virtual/cluster-harness.ts";
import { makeMembers, makeRing, nodeId } from "../../../../support/virtual/ring-fixtures.ts";
import { keyNamed } from "../../../../support/virtual/sample-writes.ts";
import { type Handoff, INTERVAL_MS, startHandoff } from "./handoff-helpers.ts";

const OWNER = nodeId(1);
const OTHER = nodeId(2);
const MAX_PAUSE_MS = 5_000;
const NON_MEMBER = nodeId(9);

/** Node 0 owns nothing and the other seven own every key, so node 0 is a fallback for any of them. */
const ring = makeRing({
  members: makeMembers(8),
  replicas: 7,
  owners: Array.from({ length: 8 }, (_, partition) => 1 + (partition % 7)),
});

describe("HintedHandoff", () => {
  let handoff: Handoff;

  beforeEach(async () => {
    handoff = await startHandoff(ring);
  });

  it("sends the ring version with a hint, and keeps the hint if the owner has a newer ring", async () => {
    const [transfer, cutover] = [2, 3].map((epoch) => ({ ...ring, epoch }));
    await handoff.cluster.install(transfer!, [handoff.node]);
    await handoff.storeHint("cart", "a", OWNER);
    await handoff.connect(OWNER);
    await handoff.cluster.advance(HANDOFF.maxSettleMs);
    const [hint] = await handoff.sent();
    expect(hint!.request.ringVersion).to.deep.equal({ generation: 0, epoch: 2 });
    await handoff.respond(hint!, { kind: "outdated", replicaRing: cutover! });
    expect(handoff.pending()).to.deep.equal({ [OWNER]: 1 });
    await handoff.cluster.install(cutover!, [handoff.node]);
    await handoff.cluster.node(OWNER).restart();
    await handoff.cluster.advance(HANDOFF.maxSettleMs);
    const [again] = await handoff.sent();
    expect(again!.request.ringVersion).to.deep.equal({ generation: 0, epoch: 3 });
    await handoff.respond(again!);
    expect(handoff.pending()).to.deep.equal({});
  });

  it("sends a hint soon after its owner connects, as an ordinary record at bulk priority", async () => {
    await handoff.storeHint("cart", "a", OWNER);
    await handoff.connect(OWNER);
    expect(await handoff.sent()).to.deep.equal([]);
    await handoff.cluster.advance(HANDOFF.maxSettleMs);
    const [hint, ...more] = await handoff.sent();
    expect(more).to.deep.equal([]);
    expect([hint!.to.id, hint!.priority]).to.deep.equal([OWNER, "bulk"]);
    expect(hint!.request.body).to.deep.include({ hintFor: [], position: keyNamed("cart").position });
    expect(valuesOf(hint!.request.body.record)).to.deep.equal(["a"]);
  });

  it("delivers a hint for an already connected owner within one interval", async () => {
    await handoff.connect(OWNER);
    await handoff.cluster.advance(1_000);
    await handoff.storeHint("cart", "a", OWNER);
    await handoff.cluster.advance(INTERVAL_MS);
    expect(await handoff.sent()).to.have.length(1);
  });

  it("deletes a hint only after the owner has acknowledged it", async () => {
    await handoff.storeHint("cart", "a", OWNER);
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

  it("keeps a hint that changed during delivery, and soon delivers the new version", async () => {
    await handoff.storeHint("cart", "a", OWNER);
    await handoff.connect(OWNER);
    await handoff.cluster.advance(1_000);
    const [hint] = await handoff.sent();
    await handoff.storeHint("cart", "b", OWNER);
    await handoff.respond(hint!);
    expect(handoff.pending()).to.deep.equal({ [OWNER]: 1 });
    await handoff.cluster.advance(HANDOFF.maxSettleMs);
    const [again] = await handoff.sent();
    expect(valuesOf(again!.request.body.record)).to.have.members(["a", "b"]);
    await handoff.respond(again!);
    expect(handoff.pending()).to.deep.equal({});
  });

  it("reports the start of the last handoff that delivered every hint", async () => {
    const ageMs = (): number | undefined => handoff.node.core.handoff.handoffAgesMs()[OWNER];
    await handoff.storeHint("cart", "a", OWNER);
    await handoff.connect(OWNER);
    await handoff.cluster.advance(1_000);
    await handoff.respond((await handoff.sent())[0]!, {
      kind: "failed",
      code: "record_too_large",
      message: "",
    });
    expect(ageMs()).to.equal(undefined);
    const [hint] = await handoff.sent(2 * INTERVAL_MS);
    await handoff.cluster.advance(3_000);
    await handoff.storeHint("cart", "b", OWNER);
    await handoff.respond(hint!);
    expect(handoff.pending()).to.deep.equal({ [OWNER]: 1 });
    expect(ageMs()).to.be.within(3_000, INTERVAL_MS);
  });

  it("keeps a hint for two owners until both have it", async () => {
    await handoff.storeHint("cart", "a", OWNER, OTHER);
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

  it("delivers the current local record for a hint marker, and deletes the marker once that is acknowledged", async () => {
    await handoff.addHintMarker("cart", "a", OWNER);
    await handoff.connect(OWNER);
    await handoff.cluster.advance(1_000);
    const [hint] = await handoff.sent();
    expect(valuesOf(hint!.request.body.record)).to.deep.equal(["a"]);
    await handoff.addHintMarker("cart", "b", OWNER);
    await handoff.respond(hint!);
    expect(handoff.pending(), "the owner has not seen b").to.deep.equal({ [OWNER]: 1 });
    const [again] = await handoff.sent(INTERVAL_MS);
    expect(valuesOf(again!.request.body.record)).to.have.members(["a", "b"]);
    await handoff.respond(again!);
    expect([handoff.pending(), handoff.node.store.rows().hintMarkers]).to.deep.equal([{}, 0]);
  });

  it("drops and reports a hint marker whose record is missing", async () => {
    await handoff.addHintMarker("cart", "a", OWNER);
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

  it("delivers one batch at a time, and throttles if the node is serving clients", async () => {
    handoff = await startHandoff(ring, 4);
    for (let i = 0; i < 10; i++) await handoff.storeHint(`key-${i}`, "v", OWNER);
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
        .call(handoff.node, READ, [{ ringVersion: ring, body: { ...keyNamed("other"), want: "digest" } }]);
      for (const hint of batch) await handoff.respond(hint);
      expect(await handoff.sent(), "throttled").to.deep.equal([]);
      await handoff.cluster.advance(MAX_PAUSE_MS);
    }
    expect(sizes).to.deep.equal([4, 4, 2, 0]);
    expect(handoff.node.disk.hints.rows.size).to.equal(0);
  });

  it("stops when an owner times out, skips that batch, and retries it later", async () => {
    handoff = await startHandoff(ring, 1);
    for (const name of ["x", "y"]) await handoff.storeHint(name, "v", OWNER);
    await handoff.connect(OWNER);
    await handoff.cluster.advance(1_000);
    const [timedOut] = await handoff.sent();
    await handoff.cluster.advance(HANDOFF.acknowledgeTimeoutMs + 100);
    expect(handoff.node.eventsOf("handoff_interrupted")).to.have.length(1);
    const [second] = await handoff.sent(INTERVAL_MS);
    expect(second!.request.body.position).to.not.deep.equal(timedOut!.request.body.position);
    await handoff.respond(second!);
    const [again] = await handoff.sent(INTERVAL_MS);
    expect(again!.request.body.position).to.deep.equal(timedOut!.request.body.position);
    await handoff.respond(again!);
    expect(handoff.node.disk.hints.rows.size).to.equal(0);
  });

  it("backs off while an owner is unresponsive, and retries immediately when it reconnects", async () => {
    await handoff.storeHint("cart", "a", OWNER);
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

  it("skips and keeps a hint that its owner permanently rejects", async () => {
    handoff = await startHandoff(ring, 1);
    for (const name of ["x", "y"]) await handoff.storeHint(name, "v", OWNER);
    await handoff.connect(OWNER);
    await handoff.cluster.advance(1_000);
    await handoff.respond((await handoff.sent())[0]!, {
      kind: "failed",
      code: "key_collision",
      message: "taken",
    });
    await handoff.cluster.advance(MAX_PAUSE_MS);
    await handoff.respond((await handoff.sent())[0]!);
    expect([handoff.node.disk.hints.rows.size, handoff.node.eventsOf("handoff_interrupted")]).to.deep.equal([
      1,
      [],
    ]);
    const results = handoff.node.eventsOf("hints_sent").flatMap((event) => event.results);
    expect(results).to.deep.equal(["rejected", "delivered"]);
  });

  it("does not deliver hints to a non-member, even if it is connected", async () => {
    await handoff.storeHint("cart", "a", NON_MEMBER);
    await handoff.connect(NON_MEMBER);
    await handoff.cluster.advance(3 * INTERVAL_MS);
    expect(await handoff.sent()).to.deep.equal([]);
    expect(handoff.pending()).to.deep.equal({ [NON_MEMBER]: 1 });
  });

  it("deletes and reports a corrupt hint, and delivers the others", async () => {
    for (const name of ["x", "y"]) await handoff.storeHint(name, "v", OWNER);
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

  it("drops a corrupt hint for each owner separately, when that owner is reachable", async () => {
    await handoff.storeHint("x", "v", OWNER, OTHER);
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

  it("deletes a hint that has no owner", async () => {
    await handoff.storeHint("x", "v", OWNER);
    handoff.node.disk.hints.putRow({ ...handoff.node.row("x", "hints")!, hintFor: [] });
    await handoff.cluster.advance(INTERVAL_MS);
    expect(handoff.node.disk.hints.rows.size).to.equal(0);
    expect(handoff.node.eventsOf("hint_lost").map(({ peerId }) => peerId)).to.deep.equal(["unknown"]);
  });

  it("deletes a hint marker whose record is corrupt, and has the record repaired", async () => {
    await handoff.addHintMarker("x", "v", OWNER);
    handoff.node.corruptRow("x");
    const corruptRows: Uint8Array[] = [];
    handoff.node.core.antiEntropy.corruptRowFound = (position) => void corruptRows.push(position);
    await handoff.connect(OWNER);
    await handoff.cluster.advance(1_000);
    expect([handoff.pending(), corruptRows]).to.deep.equal([{}, [keyNamed("x").position]]);
    expect(handoff.node.eventsOf("hint_lost")).to.have.length(1);
  });

  it("delivers to a bounded number of owners concurrently, and starts the next when one finishes", async () => {
    const owners = [1, 2, 3, 4, 5, 6, 7].map(nodeId);
    await handoff.storeHint("cart", "a", ...owners);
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

  it("releases the owner's slot if deleting a delivered hint times out, and retries later", async () => {
    await handoff.storeHint("x", "value", OWNER);
    await handoff.connect(OWNER);
    await handoff.cluster.advance(1_000);
    const [first] = await handoff.sent();
    const resumeWriter = handoff.node.stallWriter();
    await handoff.respond(first!);
    await handoff.cluster.advance(WRITE_TIMEOUT_MS);
    expect(handoff.node.eventsOf("hints_sent")[0]).to.deep.include({ results: ["delete_failed"] });
    resumeWriter();
    await handoff.cluster.advance(INTERVAL_MS - 500);
    expect(handoff.node.disk.hints.rows.size).to.equal(0);
  });

  it("rebuilds the indexes if two rounds find none of the counted hints", async () => {
    await handoff.storeHint("x", "value", OWNER);
    handoff.node.disk.hints.hasCorruptIndex = true;
    await handoff.connect(OWNER);
    await handoff.cluster.advance(1_000);
    expect(await handoff.sent()).to.have.length(0);
    const [hint] = await handoff.sent(2 * INTERVAL_MS);
    await handoff.respond(hint!);
    expect([handoff.node.disk.hints.rows.size, handoff.pending()]).to.deep.equal([0, {}]);
  });

  it("releases the owner's slot if repairing a corrupt hint times out", async () => {
    await handoff.storeHint("x", "value", OWNER);
    await handoff.storeHint("y", "valid", OWNER);
    handoff.node.corruptRow("x", "hints");
    handoff.node.stallWriter();
    await handoff.connect(OWNER);
    await handoff.cluster.advance(1_000);
    expect(await handoff.sent()).to.have.length(0);
    await handoff.cluster.advance(WRITE_TIMEOUT_MS);
    expect(await handoff.sent()).to.have.length(1);
  });
});

describe("countOrphanedHints", () => {
  const hintCounts = new Map([
    [nodeId(0), 3],
    [nodeId(9), 4],
  ]);

  it("counts the hints for nodes that the ring does not list", () => {
    expect(countOrphanedHints(hintCounts, makeRing({ members: makeMembers(3) }))).to.equal(4);
  });

  it("counts all hints if there is no ring", () => {
    expect(countOrphanedHints(hintCounts, undefined)).to.equal(7);
  });
});
