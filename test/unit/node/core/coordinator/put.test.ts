import { expect } from "chai";
import { ByteReader } from "../../../../../node/core/codec/bytes.ts";
import { MemoryBudget } from "../../../../../node/core/memory-budget.ts";
import type { CoordinatedWrite } from "../../../../../node/core/ports/replica-store.ts";
import { positionOf } from "../../../../../node/core/ring/ring.ts";
import { decodeRecord, encodeRecord, readVectorClock } from "../../../../../node/core/version/codec.ts";
import { signContext, shownBy } from "../../../../../node/core/version/context.ts";
import {
  dotOfRetry,
  emptyRecord,
  type KeyRecord,
  merge,
  put,
} from "../../../../../node/core/version/record.ts";
import { emptyVectorClock, parseActorId, withDot } from "../../../../../node/core/version/vector-clock.ts";
import { membersOf, ringOf } from "../reconfig/made-ring.ts";
import { CART, CoordinatorHarness, hash, noOptions, NOW_MS, shownCopy } from "./coordinator-harness.ts";

const utf8 = new TextEncoder();
const ring = {
  ...ringOf({ members: membersOf(5) }),
  buckets: [{ name: "carts", conflicts: "latest" as const }],
};

/** Records the writes that reach this node's disk. */
function watched(harness: CoordinatorHarness): CoordinatedWrite[] {
  const writes: CoordinatedWrite[] = [];
  const { ownWrite } = harness;
  harness.ownWrite = (write) => {
    writes.push(write);
    return ownWrite(write);
  };
  return writes;
}

const seenBy = ({ seen }: CoordinatedWrite) => readVectorClock(new ByteReader(seen));

describe("in a bucket that shows the latest value", () => {
  it("a put without a context replaces what R nodes show, with a later stamp", async () => {
    const harness = new CoordinatorHarness({ at: 0, ring });
    const writes = watched(harness);
    const found = { text: "old", modifiedMs: NOW_MS + 70 };
    harness.ownRead = async ({ want }) => shownCopy(found, want);
    const outcome = harness.put("new");
    const [digest] = await harness.sent();
    await harness.show(digest!, shownCopy(found, "digest"));
    for (const sent of await harness.sent()) await harness.ack(sent);
    expect(await outcome).to.include({ kind: "written" });
    expect(writes).to.have.length(1);
    expect(writes[0]).to.include({ isLww: true, modifiedMs: NOW_MS + 71 });
    expect(seenBy(writes[0]!).vector.size).to.equal(1);
  });

  it("a put goes on alone if R nodes do not answer in a quarter of its time", async () => {
    const harness = new CoordinatorHarness({ at: 0, ring });
    const writes = watched(harness);
    const outcome = harness.put("new", { timeoutMs: 1_000 });
    await harness.sent();
    await harness.advance(249);
    expect(writes).to.deep.equal([]);
    await harness.advance(1);
    for (const { request, ...sent } of await harness.sent())
      if (request.kind === "replicate") await harness.ack({ ...sent, request });
    expect(await outcome).to.include({ kind: "written" });
    expect(writes[0]).to.include({ isLww: true, modifiedMs: NOW_MS });
  });

  for (const quorum of [{ r: 2 }, { pr: 2 }])
    it(`a put with ${JSON.stringify(quorum)} fails instead of reading from fewer nodes`, async () => {
      const harness = new CoordinatorHarness({ at: 0, ring });
      const writes = watched(harness);
      const result = harness.put("new", { ...quorum, timeoutMs: 1_000 });
      await harness.advance(1_000);
      expect(await result).to.include({ code: "quorum_unreachable", maybeApplied: false });
      expect(writes).to.deep.equal([]);
    });

  it("a put that R nodes do not answer still replaces a tombstone that one node shows", async () => {
    const harness = new CoordinatorHarness({ at: 0, ring });
    const writes = watched(harness);
    harness.ownRead = async ({ want }) => shownCopy({ text: "", tombstone: true }, want);
    void harness.put("new", { timeoutMs: 1_000 });
    await harness.advance(250);
    expect(seenBy(writes[0]!).vector.size).to.equal(1);
  });

  it("a put is refused if this node has no room to read what it replaces", async () => {
    const harness = new CoordinatorHarness({ at: 0, ring });
    const writes = watched(harness);
    harness.ownRead = async ({ want }) => shownCopy({ text: "", tombstone: true }, want);
    const budget = new MemoryBudget(100);
    budget.open().grow(90);
    const what = {
      ...CART,
      value: utf8.encode("v"),
      contentType: "",
      context: new Uint8Array(0),
      attempt: 1,
    };
    const how = { requestId: "v", options: noOptions, reservation: budget.open() };
    expect(await harness.coordinator.put({ ...what, ...how })).to.include({ code: "overloaded" });
    expect(writes).to.deep.equal([]);
  });

  it("all nodes that may carry out a write get the same stamp", async () => {
    const harness = new CoordinatorHarness({ at: 3, ring });
    void harness.put("new");
    for (const read of await harness.sent()) await harness.show(read, { status: "not_found" });
    const [first] = await harness.sent();
    const asked = first!.request.kind === "forward" ? first!.request.body : undefined;
    expect(asked?.request).to.deep.include({ stampMs: NOW_MS });
  });

  it("a delete writes a tombstone, though there is nothing to delete", async () => {
    const harness = new CoordinatorHarness({ at: 0, ring });
    const writes = watched(harness);
    const outcome = harness.delete("d");
    await harness.show((await harness.sent())[0]!, { status: "not_found" });
    for (const sent of await harness.sent()) await harness.ack(sent);
    expect(await outcome).to.include({ kind: "written" });
    expect(writes[0]).to.include({ tombstone: true, isLww: true });
  });

  it("a get shows one value, and a context also where there is nothing", async () => {
    const harness = new CoordinatorHarness({ at: 0, ring });
    const copies = ["aa", "bb"].map((actor, i) => ({
      text: actor,
      actor: `00000000000000${actor}`,
      modifiedMs: i + 1,
    }));
    harness.ownRead = async ({ want }) => shownCopy(copies[0]!, want);
    const both = harness.get();
    await harness.show((await harness.sent())[0]!, shownCopy(copies[1]!, "digest"));
    await harness.show((await harness.sent())[0]!, shownCopy(copies[1]!, "record"));
    const shown = await both;
    expect(shown.kind === "read" && shown.siblings.map(({ modifiedMs }) => modifiedMs)).to.deep.equal([2]);
    harness.ownRead = async () => ({ status: "not_found" });
    const none = harness.get();
    for (const read of await harness.sent()) await harness.show(read, { status: "not_found" });
    expect((await none).context).to.not.have.length(0);
  });

  it("a put that was stored and then replaced does not come back when it is sent again", async () => {
    const harness = new CoordinatorHarness({ at: 0, ring });
    const writes = watched(harness);
    const first = { tombstone: false, value: utf8.encode("w"), contentType: "text/plain", requestId: "w" };
    const dots = ["cc", "dd"].map((actor) => ({ actor: parseActorId(`00000000000000${actor}#1`), n: 1 }));
    const row = put(emptyRecord(CART), {
      seen: emptyVectorClock,
      dot: dots[0]!,
      value: { ...first, modifiedMs: 1 },
    });
    const second = { ...first, requestId: "x", modifiedMs: 2 };
    const record = encodeRecord(put(row, { seen: row.coverage, dot: dots[1]!, value: second }));
    const copy = { status: "found", record, digest: hash.md5(record), hintFor: [] } as const;
    const scope = { clusterId: ring.clusterId, position: positionOf(CART, hash) };
    const failedContext = signContext(shownBy(row, true), scope, hash, first);
    harness.ownRead = async () => copy;
    const outcome = harness.put("w", {}, { attempt: 2, failedContext });
    await harness.show((await harness.sent())[0]!, { ...copy, record: undefined });
    for (const sent of await harness.sent()) await harness.ack(sent);
    const written = await outcome;
    expect(writes).to.deep.equal([]);
    // The client has not seen the later write, which may be a delete, so its context must not cover it.
    const told = signContext(shownBy(row, true), scope, hash);
    expect(written).to.deep.equal({ kind: "written", context: told });
    const again = harness.put("w", { timeoutMs: 1_000 }, { attempt: 3, failedContext });
    await harness.show((await harness.sent())[0]!, { ...copy, record: undefined });
    await harness.advance(1_000);
    expect(await again, "the next attempt knows it too").to.deep.include({ context: failedContext });
  });

  it("a delete that was stored and then replaced does not hide the later put when it is sent again", async () => {
    const harness = new CoordinatorHarness({ at: 0, ring });
    const writes = watched(harness);
    const dots = ["cc", "dd"].map((actor) => ({ actor: parseActorId(`00000000000000${actor}#1`), n: 1 }));
    const logout = { tombstone: true, value: new Uint8Array(0), contentType: "", requestId: "out" };
    const row = put(emptyRecord(CART), {
      seen: emptyVectorClock,
      dot: dots[0]!,
      value: { ...logout, modifiedMs: 1 },
    });
    const login = { tombstone: false, value: utf8.encode("in"), contentType: "", requestId: "in" };
    const after = put(row, { seen: row.coverage, dot: dots[1]!, value: { ...login, modifiedMs: 2 } });
    const record = encodeRecord(after);
    const copy = { status: "found", record, digest: hash.md5(record), hintFor: [] } as const;
    const scope = { clusterId: ring.clusterId, position: positionOf(CART, hash) };
    const failedContext = signContext(shownBy(row, true), scope, hash, logout);
    harness.ownRead = async () => copy;
    const again = { attempt: 2, failedContext, context: undefined, requestId: "out", options: noOptions };
    const outcome = harness.coordinator.delete({ ...CART, ...again });
    await harness.show((await harness.sent())[0]!, { ...copy, record: undefined });
    for (const sent of await harness.sent()) await harness.ack(sent);
    expect(writes).to.deep.equal([]);
    expect(await outcome).to.include({ kind: "written" });
  });

  it("a retry that was replaced is not stored again by a node that has missed both", async () => {
    const harness = new CoordinatorHarness({ at: 0, ring });
    const stored: KeyRecord[] = [];
    const { ownWrite } = harness;
    harness.ownWrite = (write) => {
      const written = ownWrite(write);
      void written.merged.then((merged) => merged.ok && stored.push(decodeRecord(merged.record)));
      return written;
    };
    const first = { tombstone: false, value: utf8.encode("w"), contentType: "text/plain", requestId: "w" };
    const value = { ...first, modifiedMs: 1 };
    const row = put(emptyRecord(CART), { seen: emptyVectorClock, dot: dotOfRetry(first), value });
    const dot = { actor: parseActorId("00000000000000dd#1"), n: 1 };
    const later = put(row, { seen: row.coverage, dot, value: { ...value, requestId: "x", modifiedMs: 2 } });
    const record = encodeRecord(later);
    const copy = { status: "found", record, digest: hash.md5(record), hintFor: [] } as const;
    void harness.put("w", {}, { attempt: 3 });
    await harness.show((await harness.sent())[0]!, { ...copy, record: undefined });
    await harness.show((await harness.sent())[0]!, copy);
    await harness.sent();
    const { siblings } = stored.reduce(merge, later);
    expect(siblings.map(({ requestId }) => requestId)).to.deep.equal(["x"]);
  });
});

const deletion = { text: "", tombstone: true, requestId: "an earlier delete" };

describe("delete without a context", () => {
  it("writes nothing where W nodes hold the tombstone already", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: membersOf(5) });
    harness.ownRead = async ({ want }) => shownCopy(deletion, want);
    const outcome = harness.delete("mine");
    const [digest] = await harness.sent();
    await harness.show(digest!, shownCopy(deletion, "digest"));
    expect((await outcome).kind).to.equal("written");
    expect(await harness.sent()).to.deep.equal([]);
  });

  it("writes its own where fewer nodes than W hold the tombstone of another delete", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: membersOf(5) });
    harness.ownRead = async ({ want }) => shownCopy(deletion, want);
    void harness.delete("mine");
    const [digest] = await harness.sent();
    await harness.show(digest!, { status: "not_found" });
    const replicated = (await harness.sent()).filter(({ request }) => request.kind === "replicate");
    const written = replicated.filter(
      ({ request }) => request.kind === "replicate" && request.body.record.length > 0,
    );
    expect(written.map(({ to }) => to)).to.include(harness.node(2));
  });

  it("acknowledges nothing where stand-ins that never saw the key are all that answer: its owners may have it", async () => {
    const harness = new CoordinatorHarness({ at: 3, members: membersOf(5) });
    for (const owner of harness.list.owners) harness.unreachable.add(owner);
    const outcome = harness.delete("mine");
    const [digest] = await harness.sent();
    expect(digest).to.include({ to: harness.node(4) });
    await harness.show(digest!, { status: "not_found" });
    const failed = await outcome;
    expect(failed).to.include({ kind: "failed", code: "quorum_unreachable", maybeApplied: false });
    expect(failed.kind === "failed" && failed.message).to.match(/0 of r=2 owners .* Retry .* context/);
    expect(await harness.sent(), "nothing was written").to.deep.equal([]);
  });

  it("counts no stand-in beside an owner that has nothing", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: membersOf(5) });
    harness.unreachable.add(harness.node(1)).add(harness.node(2));
    const outcome = harness.delete("mine");
    const [digest] = await harness.sent();
    expect(digest).to.include({ to: harness.node(3) });
    await harness.show(digest!, { status: "not_found" });
    expect(await outcome).to.include({ kind: "failed", code: "quorum_unreachable", maybeApplied: false });
  });

  it("rejects a first attempt that arrives after its retry and a later put", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: membersOf(5) });
    const tombstone = { tombstone: true, value: new Uint8Array(0), contentType: "", requestId: "mine" };
    const record = encodeRecord(
      put(emptyRecord(CART), {
        seen: withDot(emptyVectorClock, dotOfRetry(tombstone)),
        dot: { actor: parseActorId("00000000000000dd#1"), n: 1 },
        value: { ...tombstone, tombstone: false, requestId: "later", modifiedMs: 2 },
      }),
    );
    const copy = { status: "found", record, digest: hash.md5(record), hintFor: [] } as const;
    harness.ownRead = async () => copy;
    const result = harness.delete("mine");
    await harness.show((await harness.sent())[0]!, { ...copy, record: undefined });
    expect(await harness.sent(), "nothing was written").to.deep.equal([]);
    expect(await result).to.include({ code: "duplicate_request", maybeApplied: false });
  });

  it("writes nothing where R owners have nothing", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: membersOf(5) });
    const outcome = harness.delete("mine");
    const [digest] = await harness.sent();
    expect(digest).to.include({ to: harness.node(1) });
    await harness.show(digest!, { status: "not_found" });
    expect(await outcome).to.deep.equal({ kind: "written", context: new Uint8Array(0) });
    expect(await harness.sent()).to.deep.equal([]);
  });

  it("writes its own where W owners hold the tombstone, but fewer than R were heard", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: membersOf(5) });
    harness.unreachable.add(harness.node(1)).add(harness.node(2));
    harness.ownRead = async ({ want }) => shownCopy(deletion, want);
    const outcome = harness.delete("mine", { w: 1 });
    const [digest] = await harness.sent();
    await harness.show(digest!, { status: "not_found" });
    const written = (await harness.sent()).filter(({ request }) => request.kind === "replicate");
    expect(written.map(({ to }) => to)).to.include(harness.node(3));
    expect((await outcome).kind).to.equal("written");
  });
});
