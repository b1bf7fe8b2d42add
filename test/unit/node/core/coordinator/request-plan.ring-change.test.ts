import { expect } from "chai";
import type { NodeId } from "../../../../../node/core/node-id.ts";
import type { Stored } from "../../../../../node/core/ports/replica-store.ts";
import type { Ring } from "../../../../../node/core/ring/ring.ts";
import { join, leave, replace } from "../reconfig/change-scenes.ts";
import { changed } from "../reconfig/changed-rings.ts";
import { member, membersOf, nodeId, ringOf } from "../reconfig/made-ring.ts";
import { CoordinatorHarness, forwardedPut, type SentRequest, shownCopy } from "./coordinator-harness.ts";

const members = membersOf(5);
const settled = ringOf({ members });
const JOINS = nodeId(9);
const [FIRST, LEAVES, STAYS, SPARE, OTHER] = (() => {
  const { owners, fallbacks } = new CoordinatorHarness({ at: 0, ring: settled }).list;
  return [...owners, ...fallbacks] as [NodeId, NodeId, NodeId, NodeId, NodeId];
})();
const leaving = members.filter(({ id }) => id === LEAVES);
/** FIRST, LEAVES and STAYS own CART, in this order. The ring change replaces LEAVES with JOINS. */
const { transfer, flipped, ended } = changed(settled, replace(leaving, [member(9)]));

const at = (ring: Ring, place = 0) => new CoordinatorHarness({ at: place, ring });
const to = (sent: readonly SentRequest[]): NodeId[] => sent.map((request) => request.to);
const sentTo = (sent: readonly SentRequest[], node: NodeId): SentRequest => {
  const found = sent.find((request) => request.to === node);
  if (found === undefined) throw new Error(`nothing was sent to ${node}`);
  return found;
};

function bodyOf({ request }: SentRequest) {
  if (request.kind !== "replicate") throw new Error(`a ${request.kind} request`);
  return request.body;
}

function epochOf({ request }: SentRequest): number {
  return request.planned.epoch;
}

async function isOpen(outcome: Promise<unknown>): Promise<boolean> {
  const open = Symbol();
  const settledFirst = new Promise((resolve) => void setImmediate(() => resolve(open)));
  return (await Promise.race([outcome, settledFirst])) === open;
}

describe("a put while the ring changes", () => {
  it("goes to the owners before and after the change, and needs W of both", async () => {
    for (const ring of [transfer, flipped]) {
      const harness = at(ring, ring === transfer ? 0 : 1);
      void harness.accept(OTHER, forwardedPut("v"), ring);
      const sent = await harness.sent();
      const owners = [FIRST, STAYS, LEAVES, JOINS].filter((node) => node !== harness.self);
      expect(to(sent)).to.have.members(owners);
      expect(sent.map(epochOf)).to.deep.equal(owners.map(() => ring.epoch));
      expect(sent.flatMap((request) => bodyOf(request).hintFor)).to.deep.equal([]);
    }
    const harness = at(transfer);
    const put = harness.put("v");
    const sent = await harness.sent();
    await harness.ack(sentTo(sent, LEAVES));
    expect(await isOpen(put), "two owners before the change, one after it").to.equal(true);
    await harness.ack(sentTo(sent, JOINS));
    expect((await put).kind).to.equal("written");
  });

  it("gives a missing owner, of either set, a stand-in that owns in neither", async () => {
    for (const missing of [LEAVES, JOINS, STAYS]) {
      const harness = at(transfer);
      harness.unreachable.add(missing);
      const put = harness.put("v");
      const sent = await harness.sent();
      const standIns = sent.filter((request) => bodyOf(request).hintFor.length > 0);
      expect(standIns.map((request) => [request.to, ...bodyOf(request).hintFor])).to.deep.equal([
        [SPARE, missing],
      ]);
      await harness.ack(standIns[0]!);
      if (missing !== STAYS) {
        expect(await isOpen(put)).to.equal(true);
        await harness.ack(sentTo(sent, STAYS));
      }
      expect((await put).kind).to.equal("written");
    }
  });

  it("succeeds with any two members, and never with one", async () => {
    for (const ring of [transfer, flipped]) {
      const everyone = ring.members.map(({ id }) => id);
      for (const place of everyone.keys()) {
        for (const peer of everyone) {
          const harness = at(ring, place);
          for (const node of everyone) if (node !== peer && node !== harness.self) harness.unreachable.add(node);
          const put = harness.accept(OTHER, forwardedPut("v"), ring);
          for (let sent = await harness.sent(); sent.length > 0; sent = await harness.sent()) {
            expect(await isOpen(put)).to.equal(true);
            for (const request of sent) await harness.ack(request);
          }
          expect((await put).kind).to.equal(peer === harness.self ? "failed" : "written");
        }
      }
    }
  });

  it("begins again, under the same dot, by the ring of a replica that refuses its plan", async () => {
    const harness = at(settled);
    harness.fetchable.push(transfer);
    let minted = 0;
    const { ownWrite } = harness;
    harness.ownWrite = (write) => (minted++, ownWrite(write));
    const put = harness.put("v");
    const early = await harness.sent();
    expect(to(early)).to.have.members([LEAVES, STAYS]);
    await harness.refuse(sentTo(early, STAYS), transfer);
    const late = await harness.sent();
    expect(to(late)).to.have.members([STAYS, LEAVES, JOINS]);
    expect(late.map(epochOf)).to.deep.equal([transfer.epoch, transfer.epoch, transfer.epoch]);
    for (const request of late) expect(bodyOf(request).record).to.deep.equal(bodyOf(early[0]!).record);
    await harness.ack(sentTo(early, LEAVES));
    expect(await isOpen(put), "by the ring before it counts no more").to.equal(true);
    await harness.ack(sentTo(late, STAYS));
    expect((await put).kind).to.equal("written");
    expect(minted).to.equal(1);
    expect(harness.events).to.deep.include({ kind: "stale_ring_retried" });
  });

  it("leaves no marks of the plan that it gave up", async () => {
    const harness = at(settled);
    harness.fetchable.push(transfer);
    harness.unreachable.add(SPARE).add(OTHER);
    const put = harness.put("v");
    const early = await harness.sent();
    harness.rpc.disconnected(LEAVES);
    await harness.refuse(sentTo(early, STAYS), transfer);
    for (const request of await harness.sent()) await harness.ack(request);
    expect((await put).kind).to.equal("written");
    await harness.advance(5_000);
    expect(harness.ownMarks, "what missed it first has it by the second").to.deep.equal([]);
  });

  it("counts no copy of its own while its ring store is another than the one that is listed", async () => {
    const harness = at(settled);
    harness.mayAcknowledge = false;
    const put = harness.put("v");
    const sent = await harness.sent();
    expect(to(sent), "and its copy gets a stand-in").to.have.members([LEAVES, STAYS, SPARE]);
    await harness.ack(sentTo(sent, LEAVES));
    expect(await isOpen(put)).to.equal(true);
    await harness.ack(sentTo(sent, STAYS));
    expect((await put).kind).to.equal("written");
  });

  it("does without a replica whose ring is not to be had", async () => {
    const harness = at(settled);
    const put = harness.put("v");
    const sent = await harness.sent();
    await harness.refuse(sentTo(sent, STAYS), transfer);
    const [standIn] = await harness.sent();
    expect([standIn!.to, ...bodyOf(standIn!).hintFor]).to.deep.equal([SPARE, STAYS]);
    await harness.ack(standIn!);
    expect((await put).kind).to.equal("written");
  });

  it("is answered by W that have not fenced its plan, also while the later ring is fetched", async () => {
    const harness = at(settled);
    harness.catchUp = () => new Promise(() => undefined);
    const put = harness.put("v");
    const sent = await harness.sent();
    await harness.refuse(sentTo(sent, STAYS), transfer);
    await harness.ack(sentTo(sent, LEAVES));
    expect((await put).kind).to.equal("written");
  });

  it("does not count its own copy where the disk took it after this node had taken over a begin", async () => {
    const harness = at(settled);
    let sync: (stored: Stored) => void = () => undefined;
    const { ownWrite } = harness;
    harness.ownWrite = (write) => ({ ...ownWrite(write), durable: new Promise((resolve) => (sync = resolve)) });
    const put = harness.put("v");
    const early = await harness.sent();
    await harness.ack(sentTo(early, LEAVES));
    harness.install(transfer);
    sync({ ok: true });
    const late = await harness.sent();
    expect(await isOpen(put)).to.equal(true);
    expect(late.map(epochOf)).to.deep.equal([transfer.epoch, transfer.epoch, transfer.epoch]);
    await harness.ack(sentTo(late, JOINS));
    expect(await isOpen(put), "its own copy and one of the owners after it").to.equal(true);
    await harness.ack(sentTo(late, LEAVES));
    expect((await put).kind).to.equal("written");
  });

  it("keeps its copy as what the node is by the later ring", async () => {
    const harness = at(settled, 1);
    harness.fetchable.push(ended);
    const put = harness.put("v");
    await harness.refuse(sentTo(await harness.sent(), STAYS), ended);
    const late = await harness.sent();
    expect(
      harness.ownStored.map(({ hintFor }) => hintFor),
      "it has left: a hint for an owner",
    ).to.deep.equal([[ringOwnerFirst(harness)]]);
    for (const request of late) await harness.ack(request);
    expect((await put).kind).to.equal("written");
  });

  it("counts no copy of its own once it has left, by the plan of before or anew: that may be given up", async () => {
    const harness = at(settled, 1);
    harness.install(flipped);
    let sync: (stored: Stored) => void = () => undefined;
    const { ownWrite } = harness;
    harness.ownWrite = (write) => ({ ...ownWrite(write), durable: new Promise((resolve) => (sync = resolve)) });
    const put = harness.accept(OTHER, forwardedPut("v"), flipped);
    const early = await harness.sent();
    await harness.ack(sentTo(early, JOINS));
    await harness.ack(sentTo(early, FIRST));
    harness.install(ended);
    sync({ ok: true });
    const late = await harness.sent();
    expect(to(late)).to.have.members([FIRST, JOINS, STAYS]);
    await harness.ack(sentTo(late, FIRST));
    expect(await isOpen(put), "one of the owners after the change, and its own copy").to.equal(true);
    await harness.ack(sentTo(late, STAYS));
    expect(await isOpen(put)).to.equal(false);
  });

  it("begins again twice at most, and then does without who refuses", async () => {
    const again = changed(ended, leave(members.find(({ id }) => id === OTHER)!));
    const harness = at(settled);
    const put = harness.put("v", { timeoutMs: 2_000 });
    for (const ring of [transfer, flipped, again.transfer]) {
      harness.fetchable.push(ring);
      const sent = await harness.sent();
      await harness.refuse(sentTo(sent, STAYS), ring);
    }
    const last = await harness.sent();
    expect(harness.events.filter(({ kind }) => kind === "stale_ring_retried")).to.have.length(2);
    expect(last.map(epochOf)).to.deep.equal([flipped.epoch]);
    expect(last.map((request) => bodyOf(request).hintFor)).to.deep.equal([[STAYS]]);
    await harness.advance(2_000);
    expect(await put).to.include({ code: "quorum_unreachable", maybeApplied: true });
  });

  it("needs W of the owners after the change where there are fewer before it", async () => {
    const [one, two, three] = membersOf(3) as [(typeof members)[0], (typeof members)[0], (typeof members)[0]];
    const alone = ringOf({ members: [one] });
    const grows = changed(alone, join(two, three)).transfer;
    const before = at(alone);
    let sync: (stored: Stored) => void = () => undefined;
    const { ownWrite } = before;
    before.ownWrite = (write) => ({
      ...ownWrite(write),
      durable: new Promise((resolve) => (sync = resolve)),
    });
    const early = before.put("v");
    await before.sent();
    before.install(grows);
    sync({ ok: true });
    const late = await before.sent();
    expect(await isOpen(early), "its own copy was enough by the ring before").to.equal(true);
    await before.ack(late[0]!);
    expect((await early).kind).to.equal("written");
    const harness = at(grows);
    const put = harness.put("v");
    const sent = await harness.sent();
    expect(await isOpen(put), "its own copy alone").to.equal(true);
    await harness.ack(sent[0]!);
    expect((await put).kind).to.equal("written");
    expect(await harness.put("v", { w: 4 })).to.include({ code: "invalid_quorum" });
  });
});

describe("a get while the ring changes", () => {
  it("asks the owners before the change until the flip, and those after it from then on", async () => {
    const before = at(transfer);
    void before.get({ r: 3 });
    expect(to(await before.sent())).to.deep.equal([LEAVES, STAYS]);
    const after = at(flipped);
    void after.get({ r: 3 });
    expect(to(await after.sent())).to.have.members([JOINS, STAYS]);
  });

  it("uses a node that is still receiving the partition as a fallback node, not as a primary replica", async () => {
    for (const pr of [0, 2]) {
      const harness = at(transfer);
      for (const node of [LEAVES, STAYS, SPARE, OTHER]) harness.unreachable.add(node);
      const get = harness.get({ pr });
      await harness.show(sentTo(await harness.sent(), JOINS), { status: "not_found" });
      expect(await get).to.include(pr === 0 ? { ownersAnswered: 1 } : { code: "quorum_unreachable" });
    }
  });

  it("begins again by the ring of a replica that refuses its plan", async () => {
    const harness = at(transfer);
    harness.unreachable.add(STAYS);
    harness.fetchable.push(flipped);
    harness.ownRead = async ({ want }) => shownCopy({ text: "v" }, want);
    const get = harness.get();
    const [early] = await harness.sent();
    await harness.refuse(early!, flipped);
    const late = await harness.sent();
    expect(late.map(epochOf)).to.deep.equal([flipped.epoch]);
    expect(to(late)).to.deep.equal([JOINS]);
    await harness.show(late[0]!, shownCopy({ text: "v" }, "digest"));
    expect(await get).to.include({ kind: "read", ownersAnswered: 2 });
  });

  it("does not count what this node showed itself after it had taken over a flip", async () => {
    const harness = at(transfer);
    harness.ownRead = async ({ want }) => {
      harness.install(flipped);
      return shownCopy({ text: "v" }, want);
    };
    const get = harness.get({ r: 1 });
    expect(await get).to.include({ kind: "read" });
    expect(harness.events.filter(({ kind }) => kind === "stale_ring_retried")).to.have.length(1);
  });

  it("begins again where a replica refuses the record after it had shown the digest", async () => {
    const harness = at(transfer);
    harness.unreachable.add(STAYS);
    harness.fetchable.push(flipped);
    const get = harness.get();
    const [digest] = await harness.sent();
    await harness.show(digest!, shownCopy({ text: "v" }, "digest"));
    const [record] = await harness.sent();
    await harness.refuse(record!, flipped);
    const [again] = await harness.sent();
    expect([again!.to, epochOf(again!)]).to.deep.equal([JOINS, flipped.epoch]);
    await harness.show(again!, shownCopy({ text: "v" }, "digest"));
    await harness.show((await harness.sent())[0]!, shownCopy({ text: "v" }, "record"));
    expect(await get).to.include({ kind: "read", ownersAnswered: 2 });
  });

  it("does without a replica whose ring is not to be had", async () => {
    const harness = at(transfer);
    harness.ownRead = async ({ want }) => shownCopy({ text: "v" }, want);
    const get = harness.get();
    await harness.refuse((await harness.sent())[0]!, flipped);
    const [next] = await harness.sent();
    expect(next!.to).to.equal(STAYS);
    await harness.show(next!, shownCopy({ text: "v" }, "digest"));
    expect(await get).to.include({ kind: "read", ownersAnswered: 2 });
  });
});

describe("a delete while the ring changes", () => {
  const deletion = { text: "", tombstone: true, requestId: "an earlier delete" };

  it("writes its tombstone though W owners before the change hold one: those after it may have none", async () => {
    for (const [ring, isWritten] of [
      [settled, false],
      [transfer, true],
    ] as const) {
      const harness = at(ring);
      harness.ownRead = async ({ want }) => shownCopy(deletion, want);
      void harness.delete("mine");
      const [digest] = await harness.sent();
      await harness.show(digest!, shownCopy(deletion, "digest"));
      const written = (await harness.sent()).filter(({ request }) => request.kind === "replicate");
      expect(to(written).includes(JOINS)).to.equal(isWritten);
    }
  });
});

describe("a request and the ring", () => {
  it("names the ring that it is planned by, forwards included, and a formed ring as version 1 does", async () => {
    const harness = at(transfer, 4);
    void harness.put("v");
    const [forward] = await harness.sent();
    expect([forward!.request.kind, epochOf(forward!)]).to.deep.equal(["forward", transfer.epoch]);
    const first = at(settled);
    void first.put("v");
    expect((await first.sent()).map(epochOf)).to.deep.equal([1, 1]);
  });

  it("is told of by the repairs of a get as well", async () => {
    const harness = at(transfer);
    harness.ownRead = async ({ want }) => shownCopy({ text: "v" }, want);
    const get = harness.get();
    await harness.show((await harness.sent())[0]!, { status: "not_found" });
    expect((await get).kind).to.equal("read");
    const [repair] = await harness.sent();
    expect([repair!.to, repair!.request.kind, epochOf(repair!)]).to.deep.equal([
      LEAVES,
      "replicate",
      transfer.epoch,
    ]);
  });

  it("is coordinated by no older ring than that of the node which handed it on", async () => {
    const harness = at(settled);
    harness.fetchable.push(transfer);
    void harness.accept(OTHER, forwardedPut("v"), transfer);
    const sent = await harness.sent();
    expect(to(sent)).to.have.members([LEAVES, STAYS, JOINS]);
  });

  it("is refused by a node that has left, which says so and leaves nothing behind", async () => {
    const harness = at(settled, 1);
    harness.install(ended);
    const refused = await harness.put("v");
    expect(refused).to.include({ kind: "failed", code: "no_ring", maybeApplied: false });
    expect(refused.kind === "failed" && refused.message).to.contain("is not a member of the ring");
    expect(await harness.sent()).to.deep.equal([]);
  });
});

/** The first owner of CART in the final ring, other than the harness's own node. */
function ringOwnerFirst(harness: CoordinatorHarness): NodeId {
  return at(ended).list.owners.find((node) => node !== harness.self)!;
}
