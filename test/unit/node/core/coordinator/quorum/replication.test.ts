import { expect } from "chai";
import type { NodeId } from "../../../../../../node/core/node-id.ts";
import { positionOf } from "../../../../../../node/core/ring/ring.ts";
import { makeMembers } from "../../../../../support/virtual/ring-fixtures.ts";
import {
  CART,
  CoordinatorHarness,
  forwardedPut,
  hash,
  type SentRequest,
} from "../../../../../support/virtual/coordinator-harness.ts";

function hintFor({ request }: SentRequest): readonly NodeId[] {
  if (request.kind !== "replicate") throw new Error(`unexpected ${request.kind} request`);
  return request.body.hintFor;
}

describe("replication", () => {
  it("sends the record to the rest of the first N healthy nodes and responds after W durable acks", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: makeMembers(5) });
    const put = harness.put("v");
    const sent = await harness.sent();
    expect(sent.map(({ to }) => to)).to.deep.equal([harness.node(1), harness.node(2)]);
    await harness.ack(sent[0]!);
    expect((await put).kind).to.equal("written");
  });

  it("hints for the original owner when one fallback node replaces an unresponsive one", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: makeMembers(5) });
    const put = harness.put("v", { w: 3 });
    const [first, unresponsive] = await harness.sent();
    await harness.ack(first!);
    await harness.advance(25);
    const [fallback] = await harness.sent();
    expect(fallback).to.include({ to: harness.node(3) });
    expect(hintFor(fallback!)).to.deep.equal([unresponsive!.to]);
    await harness.advance(25);
    const [second] = await harness.sent();
    expect(second).to.include({ to: harness.node(4) });
    expect(hintFor(second!), "the hint is for the owner, not for the previous fallback node").to.deep.equal([
      unresponsive!.to,
    ]);
    await harness.ack(second!);
    expect((await put).kind).to.equal("written");
  });

  it("retries a node whose send window is full until the deadline", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: makeMembers(3) });
    harness.full.add(harness.node(1)).add(harness.node(2));
    const put = harness.put("v");
    await harness.advance(100);
    expect(await harness.sent()).to.deep.equal([]);
    harness.full.clear();
    await harness.advance(20);
    const sent = await harness.sent();
    expect(sent.map(({ to }) => to)).to.have.members([harness.node(1), harness.node(2)]);
    await harness.ack(sent[0]!);
    expect((await put).kind).to.equal("written");
  });

  it("uses a fallback node immediately for an owner whose send window is full", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: makeMembers(5) });
    harness.full.add(harness.node(1)).add(harness.node(2));
    const put = harness.put("v");
    const sent = await harness.sent();
    expect(sent.map((request) => [request.to, ...hintFor(request)])).to.deep.equal([
      [harness.node(3), harness.node(1)],
      [harness.node(4), harness.node(2)],
    ]);
    await harness.ack(sent[1]!);
    expect((await put).kind).to.equal("written");
  });

  it("reports a fallback node, including itself, only once that node has stored the record", async () => {
    const harness = new CoordinatorHarness({ at: 3, members: makeMembers(5) });
    harness.unreachable.add(harness.node(0)).add(harness.node(1)).add(harness.node(2));
    const reportedFallbacks = () =>
      harness.events.flatMap((event) =>
        event.kind === "fallback_used" ? [[event.fallbackId, event.peerId]] : [],
      );
    let sync: (stored: { kind: "ok" }) => void = () => undefined;
    const { localWrite } = harness;
    harness.localWrite = (write) => ({
      ...localWrite(write),
      durable: new Promise((resolve) => (sync = resolve)),
    });
    const put = harness.put("v");
    const [other] = await harness.sent();
    expect(other).to.include({ to: harness.node(4) });
    expect(reportedFallbacks(), "no node has stored the record yet").to.deep.equal([]);
    const peerFallback = [harness.node(4), hintFor(other!)[0]];
    await harness.ack(other!);
    expect(reportedFallbacks()).to.deep.equal([peerFallback]);
    sync({ kind: "ok" });
    expect((await put).kind).to.equal("written");
    const [, localFallback] = reportedFallbacks();
    expect(localFallback?.[0]).to.equal(harness.self);
    expect(harness.list.owners).to.include(localFallback?.[1]);
    expect(localFallback?.[1]).to.not.equal(peerFallback[1]);
  });

  it("assigns each fallback node a different owner if the coordinator is itself a fallback node", async () => {
    const harness = new CoordinatorHarness({ at: 4, members: makeMembers(5) });
    const put = harness.accept(harness.node(3), forwardedPut("v"));
    await harness.sent();
    await harness.advance(25);
    const [fallback] = (await harness.sent()).filter((request) => hintFor(request).length > 0);
    // All three owners are unresponsive, and this node holds the hint for the first one.
    expect([fallback!.to, ...hintFor(fallback!)]).to.deep.equal([harness.node(3), harness.node(1)]);
    await harness.ack(fallback!);
    expect((await put).kind).to.equal("written");
  });

  it("adds a second owner to its own hint if the first owner is the only node that responds", async () => {
    const harness = new CoordinatorHarness({ at: 4, members: makeMembers(5) });
    const put = harness.accept(harness.node(3), forwardedPut("v"));
    const [owner] = await harness.sent();
    await harness.ack(owner!);
    expect(harness.storedRecords.map((stored) => stored.hintFor)).to.deep.equal([[harness.node(1)]]);
    expect((await put).kind).to.equal("written");
  });

  it("reassigns a redundant fallback node if two nodes hold a hint for the same owner", async () => {
    const harness = new CoordinatorHarness({ at: 4, members: makeMembers(5) });
    harness.unreachable.add(harness.node(0));
    const put = harness.accept(harness.node(3), forwardedPut("v"));
    await harness.ack((await harness.sent()).find(({ to }) => to === harness.node(3))!);
    const reassignments = await harness.sent();
    expect(reassignments.map((request) => [request.to, ...hintFor(request)])).to.deep.equal([
      [harness.node(3), harness.node(1)],
    ]);
    await harness.ack(reassignments[0]!);
    expect((await put).kind).to.equal("written");
  });

  it("fails if the redundant fallback node cannot store a hint for another owner, and tries it only once", async () => {
    const harness = new CoordinatorHarness({ at: 4, members: makeMembers(5) });
    harness.unreachable.add(harness.node(0));
    const put = harness.accept(harness.node(3), forwardedPut("v"));
    await harness.ack((await harness.sent()).find(({ to }) => to === harness.node(3))!);
    expect(await harness.sent()).to.have.length(1);
    harness.rpc.disconnected(harness.node(3));
    await harness.advance(1_100);
    expect(await harness.sent()).to.deep.equal([]);
    expect(await put).to.include({ code: "quorum_unreachable" });
  });

  it("tries a slow fallback node last", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: makeMembers(5) });
    harness.slow.add(harness.node(3));
    void harness.put("v");
    await harness.sent();
    harness.rpc.disconnected(harness.node(1));
    expect((await harness.sent()).map(({ to }) => to)).to.deep.equal([harness.node(4)]);
  });
});

describe("replication: owners that missed a write", () => {
  it("stores a hint marker right after responding if an owner is down and there is no fallback node", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: makeMembers(3) });
    harness.unreachable.add(harness.node(2));
    const put = harness.put("v");
    const [sent] = await harness.sent();
    expect(harness.hintMarkers, "not before the response").to.deep.equal([]);
    await harness.ack(sent!);
    expect((await put).kind).to.equal("written");
    expect(harness.hintMarkers).to.deep.equal([{ position: positionOfCart, owners: [harness.node(2)] }]);
    await harness.advance(5_000);
    expect(harness.hintMarkers.length, "one marker per put").to.equal(1);
  });

  it("stores a hint marker at the deadline for an unresponsive owner, but not for one that responds", async () => {
    for (const responds of [true, false]) {
      const harness = new CoordinatorHarness({ at: 0, members: makeMembers(3) });
      const put = harness.put("v");
      const [first, second] = await harness.sent();
      await harness.ack(first!);
      expect((await put).kind).to.equal("written");
      await harness.advance(1_000);
      expect(harness.hintMarkers).to.deep.equal([]);
      if (responds) await harness.ack(second!);
      await harness.advance(2_000);
      await harness.sent();
      const missedOwners = markerOwners(harness);
      expect(missedOwners).to.deep.equal(responds ? [] : [second!.to]);
    }
  });

  it("stores a hint marker for an owner that disconnects after W was reached", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: makeMembers(5) });
    void harness.put("v");
    const [first, second] = await harness.sent();
    await harness.ack(first!);
    harness.rpc.disconnected(second!.to);
    expect(await harness.sent(), "no fallback node is used after the response").to.deep.equal([]);
    expect(markerOwners(harness)).to.deep.equal([second!.to]);
  });

  it("stores no hint marker for an owner whose hint is on a fallback node", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: makeMembers(5) });
    harness.unreachable.add(harness.node(2));
    void harness.put("v");
    for (const request of await harness.sent()) await harness.ack(request);
    await harness.advance(5_000);
    expect(harness.hintMarkers).to.deep.equal([]);
  });

  it("stores hint markers for the owners that a failed put did not reach, because it was stored locally", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: makeMembers(3) });
    const put = harness.put("v");
    for (const { to } of await harness.sent()) harness.rpc.disconnected(to);
    expect(await put).to.include({ code: "quorum_unreachable", maybeApplied: true });
    await harness.sent();
    expect(markerOwners(harness)).to.deep.equal([harness.node(1), harness.node(2)]);
  });

  it("stores none if those owners were already marked down, because the put is refused", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: makeMembers(3) });
    harness.unreachable.add(harness.node(1)).add(harness.node(2));
    expect(await harness.put("v")).to.include({ code: "quorum_unreachable", maybeApplied: false });
    await harness.sent();
    expect(harness.hintMarkers).to.deep.equal([]);
  });

  it("adds the owner to its own hint if the coordinator is a fallback node", async () => {
    const harness = new CoordinatorHarness({ at: 3, members: makeMembers(4) });
    harness.unreachable.add(harness.node(0)).add(harness.node(1));
    const put = harness.accept(harness.node(2), forwardedPut("v"));
    for (const request of await harness.sent()) await harness.ack(request);
    expect((await put).kind).to.equal("written");
    await harness.sent();
    expect(harness.hintMarkers).to.deep.equal([]);
    expect(harness.storedRecords.flatMap((record) => record.hintFor)).to.deep.equal([harness.node(1)]);
  });

  it("waits for the local commit, and leaves the owner to anti-entropy if that commit fails", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: makeMembers(4) });
    harness.unreachable.add(harness.node(2)).add(harness.node(3));
    let failCommit = (): void => undefined;
    const { localWrite } = harness;
    harness.localWrite = (write) => {
      const failed = { kind: "failed", code: "storage_failed", message: "disk" } as const;
      const durable = new Promise<typeof failed>((resolve) => (failCommit = () => resolve(failed)));
      return { merged: localWrite(write).merged, durable };
    };
    const put = harness.put("v", { w: 1 });
    const [sent] = await harness.sent();
    await harness.ack(sent!);
    expect((await put).kind).to.equal("written");
    expect(missedWriteResults(harness)).to.deep.equal([]);
    failCommit();
    await harness.sent();
    expect(harness.hintMarkers).to.deep.equal([]);
    expect(missedWriteResults(harness)).to.deep.equal(["dropped", "dropped"]);
  });

  it("uses a fallback node if the local commit fails, whether it is an owner or a fallback node itself", async () => {
    for (const at of [0, 3]) {
      const harness = new CoordinatorHarness({ at, members: makeMembers(5) });
      if (at === 3) harness.unreachable.add(harness.node(0));
      const originalWrite = harness.localWrite;
      const failed = { kind: "failed", code: "storage_failed", message: "EIO" } as const;
      harness.localWrite = (write) => ({ ...originalWrite(write), durable: Promise.resolve(failed) });
      const put = harness.accept(harness.node(4), forwardedPut("v", { w: 3 }));
      const sent = await harness.sent();
      const fallback = sent.find(({ to }) => to === harness.node(at === 0 ? 3 : 4));
      expect(hintFor(fallback!), `at ${at}`).to.deep.equal([harness.node(0)]);
      for (const request of sent) await harness.ack(request);
      expect((await put).kind).to.equal("written");
    }
  });

  it("stores hint markers for all other owners if the local write completes after the deadline", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: makeMembers(3) });
    let finishWrite = (): void => undefined;
    const { localWrite } = harness;
    harness.localWrite = (write) => {
      const done = localWrite(write);
      return { ...done, merged: new Promise((resolve) => (finishWrite = () => resolve(done.merged))) };
    };
    const put = harness.put("v", { timeoutMs: 100 });
    await harness.advance(200);
    expect(await put).to.include({ code: "storage_failed", maybeApplied: true });
    expect(harness.hintMarkers).to.deep.equal([]);
    finishWrite();
    await harness.sent();
    expect(markerOwners(harness)).to.deep.equal([harness.node(1), harness.node(2)]);
  });

  it("limits the number of hint markers in flight, and counts those that it drops", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: makeMembers(3) });
    harness.unreachable.add(harness.node(2));
    harness.addHintMarker = () => new Promise(() => undefined);
    for (let i = 0; i < 1_025; i++) {
      const put = harness.put(`v${i}`);
      for (const request of await harness.sent()) await harness.ack(request);
      await put;
    }
    expect(missedWriteResults(harness)).to.deep.equal(["dropped"]);
  });
});

function markerOwners({ hintMarkers }: CoordinatorHarness): NodeId[] {
  return hintMarkers.flatMap(({ owners }) => owners);
}

function missedWriteResults(harness: CoordinatorHarness): string[] {
  return harness.events.flatMap((event) => (event.kind === "write_missed" ? [event.result] : []));
}

const positionOfCart = positionOf(CART, hash);
