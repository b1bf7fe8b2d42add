import { expect } from "chai";
import type { NodeId } from "../../../../../../node/core/node-id.ts";
import type { StoreResult } from "../../../../../../node/core/ports/replica-store.ts";
import type { Ring } from "../../../../../../node/core/ring/ring.ts";
import { join, leave, replace } from "../../reconfig/change-fixtures.ts";
import { applyChange } from "../../reconfig/step-fixtures.ts";
import { member, makeMembers, nodeId, makeRing } from "../../../../../support/virtual/ring-fixtures.ts";
import {
  CoordinatorHarness,
  forwardedPut,
  type SentRequest,
  replicaRead,
} from "../../../../../support/virtual/coordinator-harness.ts";

const members = makeMembers(5);
const stable = makeRing({ members });
const JOINS = nodeId(9);
const [FIRST, LEAVES, STAYS, FALLBACK, OTHER] = (() => {
  const { owners, fallbacks } = new CoordinatorHarness({ at: 0, ring: stable }).list;
  return [...owners, ...fallbacks] as [NodeId, NodeId, NodeId, NodeId, NodeId];
})();
const leaving = members.filter(({ id }) => id === LEAVES);
/** FIRST, LEAVES and STAYS own CART, in this order. The ring change replaces LEAVES with JOINS. */
const { transfer, cutover, ended: completed } = applyChange(stable, replace(leaving, [member(9)]));

const startAt = (ring: Ring, index = 0) => new CoordinatorHarness({ at: index, ring });
const targetsOf = (sent: readonly SentRequest[]): NodeId[] => sent.map((request) => request.to);
const sentTo = (sent: readonly SentRequest[], node: NodeId): SentRequest => {
  const found = sent.find((request) => request.to === node);
  if (found === undefined) throw new Error(`nothing was sent to ${node}`);
  return found;
};

function bodyOf({ request }: SentRequest) {
  if (request.kind !== "replicate") throw new Error(`unexpected ${request.kind} request`);
  return request.body;
}

function epochOf({ request }: SentRequest): number {
  return request.ringVersion.epoch;
}

async function isPending(promise: Promise<unknown>): Promise<boolean> {
  const pending = Symbol();
  const nextIteration = new Promise((resolve) => void setImmediate(() => resolve(pending)));
  return (await Promise.race([promise, nextIteration])) === pending;
}

describe("a put during a ring change", () => {
  it("is sent to the old and the new owners, and needs W acks from each set", async () => {
    for (const ring of [transfer, cutover]) {
      const harness = startAt(ring, ring === transfer ? 0 : 1);
      void harness.accept(OTHER, forwardedPut("v"), ring);
      const sent = await harness.sent();
      const owners = [FIRST, STAYS, LEAVES, JOINS].filter((node) => node !== harness.self);
      expect(targetsOf(sent)).to.have.members(owners);
      expect(sent.map(epochOf)).to.deep.equal(owners.map(() => ring.epoch));
      expect(sent.flatMap((request) => bodyOf(request).hintFor)).to.deep.equal([]);
    }
    const harness = startAt(transfer);
    const put = harness.put("v");
    const sent = await harness.sent();
    await harness.ack(sentTo(sent, LEAVES));
    expect(await isPending(put), "two old owners have acknowledged, but only one new owner").to.equal(true);
    await harness.ack(sentTo(sent, JOINS));
    expect((await put).kind).to.equal("written");
  });

  it("replaces an unreachable owner of either set with a fallback node that is in neither set", async () => {
    for (const missing of [LEAVES, JOINS, STAYS]) {
      const harness = startAt(transfer);
      harness.unreachable.add(missing);
      const put = harness.put("v");
      const sent = await harness.sent();
      const fallbackWrites = sent.filter((request) => bodyOf(request).hintFor.length > 0);
      expect(fallbackWrites.map((request) => [request.to, ...bodyOf(request).hintFor])).to.deep.equal([
        [FALLBACK, missing],
      ]);
      await harness.ack(fallbackWrites[0]!);
      if (missing !== STAYS) {
        expect(await isPending(put)).to.equal(true);
        await harness.ack(sentTo(sent, STAYS));
      }
      expect((await put).kind).to.equal("written");
    }
  });

  it("succeeds with any two members, but never with one", async () => {
    for (const ring of [transfer, cutover]) {
      const memberIds = ring.members.map(({ id }) => id);
      for (const index of memberIds.keys()) {
        for (const peer of memberIds) {
          const harness = startAt(ring, index);
          for (const node of memberIds)
            if (node !== peer && node !== harness.self) harness.unreachable.add(node);
          const put = harness.accept(OTHER, forwardedPut("v"), ring);
          for (let sent = await harness.sent(); sent.length > 0; sent = await harness.sent()) {
            expect(await isPending(put)).to.equal(true);
            for (const request of sent) await harness.ack(request);
          }
          expect((await put).kind).to.equal(peer === harness.self ? "failed" : "written");
        }
      }
    }
  });

  it("is replanned with the same dot and the newer ring if a replica rejects its plan", async () => {
    const harness = startAt(stable);
    harness.fetchable.push(transfer);
    let localWrites = 0;
    const { localWrite } = harness;
    harness.localWrite = (write) => (localWrites++, localWrite(write));
    const put = harness.put("v");
    const early = await harness.sent();
    expect(targetsOf(early)).to.have.members([LEAVES, STAYS]);
    await harness.rejectOutdated(sentTo(early, STAYS), transfer);
    const late = await harness.sent();
    expect(targetsOf(late)).to.have.members([STAYS, LEAVES, JOINS]);
    expect(late.map(epochOf)).to.deep.equal([transfer.epoch, transfer.epoch, transfer.epoch]);
    for (const request of late) expect(bodyOf(request).record).to.deep.equal(bodyOf(early[0]!).record);
    await harness.ack(sentTo(early, LEAVES));
    expect(await isPending(put), "an ack for the old plan no longer counts").to.equal(true);
    await harness.ack(sentTo(late, STAYS));
    expect((await put).kind).to.equal("written");
    expect(localWrites).to.equal(1);
    expect(harness.events).to.deep.include({ kind: "stale_ring_retried" });
  });

  it("stores no hint markers for the abandoned plan", async () => {
    const harness = startAt(stable);
    harness.fetchable.push(transfer);
    harness.unreachable.add(FALLBACK).add(OTHER);
    const put = harness.put("v");
    const early = await harness.sent();
    harness.rpc.disconnected(LEAVES);
    await harness.rejectOutdated(sentTo(early, STAYS), transfer);
    for (const request of await harness.sent()) await harness.ack(request);
    expect((await put).kind).to.equal("written");
    await harness.advance(5_000);
    expect(
      harness.hintMarkers,
      "the owner that missed the first round was reached by the second",
    ).to.deep.equal([]);
  });

  it("does not count the local write while the node's ring store is not the one listed in the ring", async () => {
    const harness = startAt(stable);
    harness.mayAcknowledge = false;
    const put = harness.put("v");
    const sent = await harness.sent();
    expect(targetsOf(sent), "a fallback node replaces the local replica").to.have.members([
      LEAVES,
      STAYS,
      FALLBACK,
    ]);
    await harness.ack(sentTo(sent, LEAVES));
    expect(await isPending(put)).to.equal(true);
    await harness.ack(sentTo(sent, STAYS));
    expect((await put).kind).to.equal("written");
  });

  it("replaces a replica whose newer ring cannot be fetched with a fallback node", async () => {
    const harness = startAt(stable);
    const put = harness.put("v");
    const sent = await harness.sent();
    await harness.rejectOutdated(sentTo(sent, STAYS), transfer);
    const [fallback] = await harness.sent();
    expect([fallback!.to, ...bodyOf(fallback!).hintFor]).to.deep.equal([FALLBACK, STAYS]);
    await harness.ack(fallback!);
    expect((await put).kind).to.equal("written");
  });

  it("succeeds with W replicas that have not fenced its plan, even while the newer ring is being fetched", async () => {
    const harness = startAt(stable);
    harness.catchUp = () => new Promise(() => undefined);
    const put = harness.put("v");
    const sent = await harness.sent();
    await harness.rejectOutdated(sentTo(sent, STAYS), transfer);
    await harness.ack(sentTo(sent, LEAVES));
    expect((await put).kind).to.equal("written");
  });

  it("does not count a local commit toward the old plan if a ring change began on this node in the meantime", async () => {
    const harness = startAt(stable);
    let sync: (stored: StoreResult) => void = () => undefined;
    const { localWrite } = harness;
    harness.localWrite = (write) => ({
      ...localWrite(write),
      durable: new Promise((resolve) => (sync = resolve)),
    });
    const put = harness.put("v");
    const early = await harness.sent();
    await harness.ack(sentTo(early, LEAVES));
    harness.install(transfer);
    sync({ kind: "ok" });
    const late = await harness.sent();
    expect(await isPending(put)).to.equal(true);
    expect(late.map(epochOf)).to.deep.equal([transfer.epoch, transfer.epoch, transfer.epoch]);
    await harness.ack(sentTo(late, JOINS));
    expect(await isPending(put), "only the local replica and one new owner have acknowledged").to.equal(true);
    await harness.ack(sentTo(late, LEAVES));
    expect((await put).kind).to.equal("written");
  });

  it("stores the local record according to the node's role in the newer ring", async () => {
    const harness = startAt(stable, 1);
    harness.fetchable.push(completed);
    const put = harness.put("v");
    await harness.rejectOutdated(sentTo(await harness.sent(), STAYS), completed);
    const late = await harness.sent();
    expect(
      harness.storedRecords.map(({ hintFor }) => hintFor),
      "the node has left, so it stores a hint for an owner",
    ).to.deep.equal([[firstFinalOwner(harness)]]);
    for (const request of late) await harness.ack(request);
    expect((await put).kind).to.equal("written");
  });

  it("does not count the local write under either plan once the node has left, because it may be evicted", async () => {
    const harness = startAt(stable, 1);
    harness.install(cutover);
    let sync: (stored: StoreResult) => void = () => undefined;
    const { localWrite } = harness;
    harness.localWrite = (write) => ({
      ...localWrite(write),
      durable: new Promise((resolve) => (sync = resolve)),
    });
    const put = harness.accept(OTHER, forwardedPut("v"), cutover);
    const early = await harness.sent();
    await harness.ack(sentTo(early, JOINS));
    await harness.ack(sentTo(early, FIRST));
    harness.install(completed);
    sync({ kind: "ok" });
    const late = await harness.sent();
    expect(targetsOf(late)).to.have.members([FIRST, JOINS, STAYS]);
    await harness.ack(sentTo(late, FIRST));
    expect(await isPending(put), "only one new owner and the departed node have the write").to.equal(true);
    await harness.ack(sentTo(late, STAYS));
    expect(await isPending(put)).to.equal(false);
  });

  it("is replanned at most twice, and then proceeds without the replica that rejects it", async () => {
    const nextChange = applyChange(completed, leave(members.find(({ id }) => id === OTHER)!));
    const harness = startAt(stable);
    const put = harness.put("v", { timeoutMs: 2_000 });
    for (const ring of [transfer, cutover, nextChange.transfer]) {
      harness.fetchable.push(ring);
      const sent = await harness.sent();
      await harness.rejectOutdated(sentTo(sent, STAYS), ring);
    }
    const last = await harness.sent();
    expect(harness.events.filter(({ kind }) => kind === "stale_ring_retried")).to.have.length(2);
    expect(last.map(epochOf)).to.deep.equal([cutover.epoch]);
    expect(last.map((request) => bodyOf(request).hintFor)).to.deep.equal([[STAYS]]);
    await harness.advance(2_000);
    expect(await put).to.include({ code: "quorum_unreachable", maybeApplied: true });
  });

  it("needs W of the new owners even if the old ring has fewer than W", async () => {
    const [one, two, three] = makeMembers(3) as [
      (typeof members)[0],
      (typeof members)[0],
      (typeof members)[0],
    ];
    const singleNodeRing = makeRing({ members: [one] });
    const growingRing = applyChange(singleNodeRing, join(two, three)).transfer;
    const before = startAt(singleNodeRing);
    let sync: (stored: StoreResult) => void = () => undefined;
    const { localWrite } = before;
    before.localWrite = (write) => ({
      ...localWrite(write),
      durable: new Promise((resolve) => (sync = resolve)),
    });
    const early = before.put("v");
    await before.sent();
    before.install(growingRing);
    sync({ kind: "ok" });
    const late = await before.sent();
    expect(await isPending(early), "the local write was sufficient only under the old ring").to.equal(true);
    await before.ack(late[0]!);
    expect((await early).kind).to.equal("written");
    const harness = startAt(growingRing);
    const put = harness.put("v");
    const sent = await harness.sent();
    expect(await isPending(put), "only the local replica has the write").to.equal(true);
    await harness.ack(sent[0]!);
    expect((await put).kind).to.equal("written");
    expect(await harness.put("v", { w: 4 })).to.include({ code: "invalid_quorum" });
  });
});

describe("a get during a ring change", () => {
  it("reads from the old owners until the cutover, and from the new owners after it", async () => {
    const before = startAt(transfer);
    void before.get({ r: 3 });
    expect(targetsOf(await before.sent())).to.deep.equal([LEAVES, STAYS]);
    const after = startAt(cutover);
    void after.get({ r: 3 });
    expect(targetsOf(await after.sent())).to.have.members([JOINS, STAYS]);
  });

  it("uses a node that is still receiving the partition as a fallback node, not as an owner", async () => {
    for (const pr of [0, 2]) {
      const harness = startAt(transfer);
      for (const node of [LEAVES, STAYS, FALLBACK, OTHER]) harness.unreachable.add(node);
      const get = harness.get({ pr });
      await harness.respondToRead(sentTo(await harness.sent(), JOINS), { kind: "not_found" });
      expect(await get).to.include(pr === 0 ? { ownersResponded: 1 } : { code: "quorum_unreachable" });
    }
  });

  it("is replanned with the newer ring if a replica rejects its plan", async () => {
    const harness = startAt(transfer);
    harness.unreachable.add(STAYS);
    harness.fetchable.push(cutover);
    harness.localRead = async ({ want }) => replicaRead({ text: "v" }, want);
    const get = harness.get();
    const [early] = await harness.sent();
    await harness.rejectOutdated(early!, cutover);
    const late = await harness.sent();
    expect(late.map(epochOf)).to.deep.equal([cutover.epoch]);
    expect(targetsOf(late)).to.deep.equal([JOINS]);
    await harness.respondToRead(late[0]!, replicaRead({ text: "v" }, "digest"));
    expect(await get).to.include({ kind: "read", ownersResponded: 2 });
  });

  it("does not count a local read toward the old plan if this node cut over in the meantime", async () => {
    const harness = startAt(transfer);
    harness.localRead = async ({ want }) => {
      harness.install(cutover);
      return replicaRead({ text: "v" }, want);
    };
    const get = harness.get({ r: 1 });
    expect(await get).to.include({ kind: "read" });
    expect(harness.events.filter(({ kind }) => kind === "stale_ring_retried")).to.have.length(1);
  });

  it("is replanned if a replica returns the digest but rejects the record fetch", async () => {
    const harness = startAt(transfer);
    harness.unreachable.add(STAYS);
    harness.fetchable.push(cutover);
    const get = harness.get();
    const [digest] = await harness.sent();
    await harness.respondToRead(digest!, replicaRead({ text: "v" }, "digest"));
    const [record] = await harness.sent();
    await harness.rejectOutdated(record!, cutover);
    const [retry] = await harness.sent();
    expect([retry!.to, epochOf(retry!)]).to.deep.equal([JOINS, cutover.epoch]);
    await harness.respondToRead(retry!, replicaRead({ text: "v" }, "digest"));
    await harness.respondToRead((await harness.sent())[0]!, replicaRead({ text: "v" }, "record"));
    expect(await get).to.include({ kind: "read", ownersResponded: 2 });
  });

  it("proceeds without a replica whose newer ring cannot be fetched", async () => {
    const harness = startAt(transfer);
    harness.localRead = async ({ want }) => replicaRead({ text: "v" }, want);
    const get = harness.get();
    await harness.rejectOutdated((await harness.sent())[0]!, cutover);
    const [next] = await harness.sent();
    expect(next!.to).to.equal(STAYS);
    await harness.respondToRead(next!, replicaRead({ text: "v" }, "digest"));
    expect(await get).to.include({ kind: "read", ownersResponded: 2 });
  });
});

describe("the ring version of a request", () => {
  it("is sent with every request, including forwarded ones, and is epoch 1 after bootstrap", async () => {
    const harness = startAt(transfer, 4);
    void harness.put("v");
    const [forward] = await harness.sent();
    expect([forward!.request.kind, epochOf(forward!)]).to.deep.equal(["forward", transfer.epoch]);
    const first = startAt(stable);
    void first.put("v");
    expect((await first.sent()).map(epochOf)).to.deep.equal([1, 1]);
  });

  it("is also sent with read repairs", async () => {
    const harness = startAt(transfer);
    harness.localRead = async ({ want }) => replicaRead({ text: "v" }, want);
    const get = harness.get();
    await harness.respondToRead((await harness.sent())[0]!, { kind: "not_found" });
    expect((await get).kind).to.equal("read");
    const [repair] = await harness.sent();
    expect([repair!.to, repair!.request.kind, epochOf(repair!)]).to.deep.equal([
      LEAVES,
      "replicate",
      transfer.epoch,
    ]);
  });

  it("is at least that of the node that forwarded the request", async () => {
    const harness = startAt(stable);
    harness.fetchable.push(transfer);
    void harness.accept(OTHER, forwardedPut("v"), transfer);
    const sent = await harness.sent();
    expect(targetsOf(sent)).to.have.members([LEAVES, STAYS, JOINS]);
  });

  it("causes a node that has left the ring to reject the request without side effects", async () => {
    const harness = startAt(stable, 1);
    harness.install(completed);
    const result = await harness.put("v");
    expect(result).to.include({ kind: "failed", code: "no_ring", maybeApplied: false });
    expect(result.kind === "failed" && result.message).to.contain("is not a member of the ring");
    expect(await harness.sent()).to.deep.equal([]);
  });
});

/** The first owner of CART in the final ring, other than the harness's own node. */
function firstFinalOwner(harness: CoordinatorHarness): NodeId {
  return startAt(completed).list.owners.find((node) => node !== harness.self)!;
}
