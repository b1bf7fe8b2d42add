import { expect } from "chai";
import type { NodeId } from "../../../../../node/core/node-id.ts";
import { positionOf } from "../../../../../node/core/ring/ring.ts";
import { membersOf } from "../reconfig/made-ring.ts";
import { CART, CoordinatorHarness, forwardedPut, hash, type SentRequest } from "./coordinator-harness.ts";

function hintFor({ request }: SentRequest): readonly NodeId[] {
  if (request.kind !== "replicate") throw new Error(`a ${request.kind} request`);
  return request.body.hintFor;
}

describe("replication", () => {
  it("sends the record to the other first N healthy nodes and answers at W durable acks", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: membersOf(5) });
    const put = harness.put("v");
    const sent = await harness.sent();
    expect(sent.map(({ to }) => to)).to.deep.equal([harness.node(1), harness.node(2)]);
    await harness.ack(sent[0]!);
    expect((await put).kind).to.equal("written");
  });

  it("names the owner in the hint of a stand-in that replaces a silent stand-in", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: membersOf(5) });
    const put = harness.put("v", { w: 3 });
    const [first, silent] = await harness.sent();
    await harness.ack(first!);
    await harness.advance(25);
    const [standIn] = await harness.sent();
    expect(standIn).to.include({ to: harness.node(3) });
    expect(hintFor(standIn!)).to.deep.equal([silent!.to]);
    await harness.advance(25);
    const [second] = await harness.sent();
    expect(second).to.include({ to: harness.node(4) });
    expect(hintFor(second!), "the owner, not the stand-in that was tried before").to.deep.equal([silent!.to]);
    await harness.ack(second!);
    expect((await put).kind).to.equal("written");
  });

  it("offers a full window the record again, and does not give up while there is time", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: membersOf(3) });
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

  it("gives the record of an owner whose window is full to a stand-in at once", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: membersOf(5) });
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

  it("tells of a stand-in once it has its copy, and of itself where it is one", async () => {
    const harness = new CoordinatorHarness({ at: 3, members: membersOf(5) });
    harness.unreachable.add(harness.node(0)).add(harness.node(1)).add(harness.node(2));
    const told = () =>
      harness.events.flatMap((event) =>
        event.kind === "fallback_used" ? [[event.standInId, event.peerId]] : [],
      );
    let sync: (stored: { ok: true }) => void = () => undefined;
    const { ownWrite } = harness;
    harness.ownWrite = (write) => ({ ...ownWrite(write), durable: new Promise((resolve) => (sync = resolve)) });
    const put = harness.put("v");
    const [other] = await harness.sent();
    expect(other).to.include({ to: harness.node(4) });
    expect(told(), "nobody has a copy yet").to.deep.equal([]);
    const ofOther = [harness.node(4), hintFor(other!)[0]];
    await harness.ack(other!);
    expect(told()).to.deep.equal([ofOther]);
    sync({ ok: true });
    expect((await put).kind).to.equal("written");
    const [, own] = told();
    expect(own?.[0]).to.equal(harness.self);
    expect(harness.list.owners).to.include(own?.[1]);
    expect(own?.[1]).to.not.equal(ofOther[1]);
  });

  it("covers another owner with each stand-in where it is a stand-in itself", async () => {
    const harness = new CoordinatorHarness({ at: 4, members: membersOf(5) });
    const put = harness.accept(harness.node(3), forwardedPut("v"));
    await harness.sent();
    await harness.advance(25);
    const [standIn] = (await harness.sent()).filter((request) => hintFor(request).length > 0);
    // All three owners are unresponsive, and this node holds the hint for the first one.
    expect([standIn!.to, ...hintFor(standIn!)]).to.deep.equal([harness.node(3), harness.node(1)]);
    await harness.ack(standIn!);
    expect((await put).kind).to.equal("written");
  });

  it("keeps its copy for another owner too, if the one it stands in for is the only node that answers", async () => {
    const harness = new CoordinatorHarness({ at: 4, members: membersOf(5) });
    const put = harness.accept(harness.node(3), forwardedPut("v"));
    const [owner] = await harness.sent();
    await harness.ack(owner!);
    expect(harness.ownStored.map((stored) => stored.hintFor)).to.deep.equal([[harness.node(1)]]);
    expect((await put).kind).to.equal("written");
  });

  it("asks a stand-in for another owner too, if both keep the record for the same one", async () => {
    const harness = new CoordinatorHarness({ at: 4, members: membersOf(5) });
    harness.unreachable.add(harness.node(0));
    const put = harness.accept(harness.node(3), forwardedPut("v"));
    await harness.ack((await harness.sent()).find(({ to }) => to === harness.node(3))!);
    const again = await harness.sent();
    expect(again.map((request) => [request.to, ...hintFor(request)])).to.deep.equal([
      [harness.node(3), harness.node(1)],
    ]);
    await harness.ack(again[0]!);
    expect((await put).kind).to.equal("written");
  });

  it("fails if the spare stand-in cannot keep the record for another owner, and asks it only once", async () => {
    const harness = new CoordinatorHarness({ at: 4, members: membersOf(5) });
    harness.unreachable.add(harness.node(0));
    const put = harness.accept(harness.node(3), forwardedPut("v"));
    await harness.ack((await harness.sent()).find(({ to }) => to === harness.node(3))!);
    expect(await harness.sent()).to.have.length(1);
    harness.rpc.disconnected(harness.node(3));
    await harness.advance(1_100);
    expect(await harness.sent()).to.deep.equal([]);
    expect(await put).to.include({ code: "quorum_unreachable" });
  });

  it("asks a slow stand-in after the others", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: membersOf(5) });
    harness.slow.add(harness.node(3));
    void harness.put("v");
    await harness.sent();
    harness.rpc.disconnected(harness.node(1));
    expect((await harness.sent()).map(({ to }) => to)).to.deep.equal([harness.node(4)]);
  });
});

describe("replication, owners that missed a put", () => {
  it("remembers an owner that is known to be down right after the answer, where there is no stand-in", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: membersOf(3) });
    harness.unreachable.add(harness.node(2));
    const put = harness.put("v");
    const [sent] = await harness.sent();
    expect(harness.ownMarks, "not before the answer").to.deep.equal([]);
    await harness.ack(sent!);
    expect((await put).kind).to.equal("written");
    expect(harness.ownMarks).to.deep.equal([{ position: positionOfCart, owners: [harness.node(2)] }]);
    await harness.advance(5_000);
    expect(harness.ownMarks.length, "once a put").to.equal(1);
  });

  it("remembers an owner that stays silent when the deadline has passed, and none that answers", async () => {
    for (const answers of [true, false]) {
      const harness = new CoordinatorHarness({ at: 0, members: membersOf(3) });
      const put = harness.put("v");
      const [first, second] = await harness.sent();
      await harness.ack(first!);
      expect((await put).kind).to.equal("written");
      await harness.advance(1_000);
      expect(harness.ownMarks).to.deep.equal([]);
      if (answers) await harness.ack(second!);
      await harness.advance(2_000);
      await harness.sent();
      const remembered = ownersMarkedAt(harness);
      expect(remembered).to.deep.equal(answers ? [] : [second!.to]);
    }
  });

  it("remembers an owner that is lost after W was reached", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: membersOf(5) });
    void harness.put("v");
    const [first, second] = await harness.sent();
    await harness.ack(first!);
    harness.rpc.disconnected(second!.to);
    expect(await harness.sent(), "no stand-in is asked after the answer").to.deep.equal([]);
    expect(ownersMarkedAt(harness)).to.deep.equal([second!.to]);
  });

  it("remembers nobody whose copy a stand-in keeps", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: membersOf(5) });
    harness.unreachable.add(harness.node(2));
    void harness.put("v");
    for (const request of await harness.sent()) await harness.ack(request);
    await harness.advance(5_000);
    expect(harness.ownMarks).to.deep.equal([]);
  });

  it("remembers the owners that a failed put did not reach: it left a copy here", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: membersOf(3) });
    harness.unreachable.add(harness.node(1)).add(harness.node(2));
    expect(await harness.put("v")).to.include({ code: "quorum_unreachable", maybeApplied: true });
    await harness.sent();
    expect(ownersMarkedAt(harness)).to.deep.equal([harness.node(1), harness.node(2)]);
  });

  it("puts the owner on its own hint where it is a stand-in", async () => {
    const harness = new CoordinatorHarness({ at: 3, members: membersOf(4) });
    harness.unreachable.add(harness.node(0)).add(harness.node(1));
    const put = harness.accept(harness.node(2), forwardedPut("v"));
    for (const request of await harness.sent()) await harness.ack(request);
    expect((await put).kind).to.equal("written");
    await harness.sent();
    expect(harness.ownMarks).to.deep.equal([]);
    expect(harness.ownStored.flatMap((record) => record.hintFor)).to.deep.equal([harness.node(1)]);
  });

  it("waits for its own disk, and leaves the owner to anti-entropy where that failed", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: membersOf(4) });
    harness.unreachable.add(harness.node(2)).add(harness.node(3));
    let fails = (): void => undefined;
    const { ownWrite } = harness;
    harness.ownWrite = (write) => {
      const failed = { ok: false, code: "storage_failed", message: "disk" } as const;
      const durable = new Promise<typeof failed>((resolve) => (fails = () => resolve(failed)));
      return { merged: ownWrite(write).merged, durable };
    };
    const put = harness.put("v", { w: 1 });
    const [sent] = await harness.sent();
    await harness.ack(sent!);
    expect((await put).kind).to.equal("written");
    expect(missedAs(harness)).to.deep.equal([]);
    fails();
    await harness.sent();
    expect(harness.ownMarks).to.deep.equal([]);
    expect(missedAs(harness)).to.deep.equal(["dropped", "dropped"]);
  });

  it("gives a stand-in what its own disk failed to commit, as an owner and as a stand-in", async () => {
    for (const at of [0, 3]) {
      const harness = new CoordinatorHarness({ at, members: membersOf(5) });
      if (at === 3) harness.unreachable.add(harness.node(0));
      const works = harness.ownWrite;
      const failed = { ok: false, code: "storage_failed", message: "EIO" } as const;
      harness.ownWrite = (write) => ({ ...works(write), durable: Promise.resolve(failed) });
      const put = harness.accept(harness.node(4), forwardedPut("v", { w: 3 }));
      const sent = await harness.sent();
      const standIn = sent.find(({ to }) => to === harness.node(at === 0 ? 3 : 4));
      expect(hintFor(standIn!), `at ${at}`).to.deep.equal([harness.node(0)]);
      for (const request of sent) await harness.ack(request);
      expect((await put).kind).to.equal("written");
    }
  });

  it("remembers all other owners where its own disk takes the write after the deadline", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: membersOf(3) });
    let takes = (): void => undefined;
    const { ownWrite } = harness;
    harness.ownWrite = (write) => {
      const done = ownWrite(write);
      return { ...done, merged: new Promise((resolve) => (takes = () => resolve(done.merged))) };
    };
    const put = harness.put("v", { timeoutMs: 100 });
    await harness.advance(200);
    expect(await put).to.include({ code: "storage_failed", maybeApplied: true });
    expect(harness.ownMarks).to.deep.equal([]);
    takes();
    await harness.sent();
    expect(ownersMarkedAt(harness)).to.deep.equal([harness.node(1), harness.node(2)]);
  });

  it("has a bounded number of marks under way and counts what does not fit", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: membersOf(3) });
    harness.unreachable.add(harness.node(2));
    harness.mark = () => new Promise(() => undefined);
    for (let i = 0; i < 1_025; i++) {
      const put = harness.put(`v${i}`);
      for (const request of await harness.sent()) await harness.ack(request);
      await put;
    }
    expect(missedAs(harness)).to.deep.equal(["dropped"]);
  });
});

function ownersMarkedAt({ ownMarks }: CoordinatorHarness): NodeId[] {
  return ownMarks.flatMap(({ owners }) => owners);
}

function missedAs(harness: CoordinatorHarness): string[] {
  return harness.events.flatMap((event) => (event.kind === "write_missed" ? [event.outcome] : []));
}

const positionOfCart = positionOf(CART, hash);
