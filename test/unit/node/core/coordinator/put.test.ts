import { expect } from "chai";
import { ByteReader } from "../../../../../node/core/codec/bytes.ts";
import { ByteBudget } from "../../../../../node/core/memory-budget.ts";
import type { CoordinatedWrite } from "../../../../../node/core/ports/replica-store.ts";
import { positionOf } from "../../../../../node/core/ring/ring.ts";
import { decodeRecord, encodeRecord, readCoverage } from "../../../../../node/core/version/codec.ts";
import { sealContext, shownBy } from "../../../../../node/core/version/context.ts";
import {
  dotOfRetry,
  emptyRecord,
  type KeyRecord,
  merge,
  put,
} from "../../../../../node/core/version/record.ts";
import { emptyCoverage, parseActorId, withDot } from "../../../../../node/core/version/vector-clock.ts";
import { membersOf, ringOf } from "../reconfig/made-ring.ts";
import { CART, CoordinatorRig, hash, noOptions, NOW_MS, shownCopy } from "./coordinator-rig.ts";

const utf8 = new TextEncoder();
const ring = {
  ...ringOf({ members: membersOf(5) }),
  buckets: [{ name: "carts", conflicts: "latest" as const }],
};

/** The writes that reached this node's disk. */
function watched(rig: CoordinatorRig): CoordinatedWrite[] {
  const writes: CoordinatedWrite[] = [];
  const { ownWrite } = rig;
  rig.ownWrite = (write) => {
    writes.push(write);
    return ownWrite(write);
  };
  return writes;
}

const seenBy = ({ seen }: CoordinatedWrite) => readCoverage(new ByteReader(seen));

describe("in a bucket that shows the latest value", () => {
  it("a put without a context replaces what R nodes show, with a later stamp", async () => {
    const rig = new CoordinatorRig({ at: 0, ring });
    const writes = watched(rig);
    const found = { text: "old", modifiedMs: NOW_MS + 70 };
    rig.ownRead = async ({ want }) => shownCopy(found, want);
    const outcome = rig.put("new");
    const [digest] = await rig.sent();
    await rig.show(digest!, shownCopy(found, "digest"));
    for (const sent of await rig.sent()) await rig.ack(sent);
    expect(await outcome).to.include({ kind: "written" });
    expect(writes).to.have.length(1);
    expect(writes[0]).to.include({ isLatest: true, modifiedMs: NOW_MS + 71 });
    expect(seenBy(writes[0]!).vector.size).to.equal(1);
  });

  it("a put goes on alone if R nodes do not answer in a quarter of its time", async () => {
    const rig = new CoordinatorRig({ at: 0, ring });
    const writes = watched(rig);
    const outcome = rig.put("new", { timeoutMs: 1_000 });
    await rig.sent();
    await rig.advance(249);
    expect(writes).to.deep.equal([]);
    await rig.advance(1);
    for (const { request, ...sent } of await rig.sent())
      if (request.kind === "replicate") await rig.ack({ ...sent, request });
    expect(await outcome).to.include({ kind: "written" });
    expect(writes[0]).to.include({ isLatest: true, modifiedMs: NOW_MS });
  });

  for (const quorum of [{ r: 2 }, { pr: 2 }])
    it(`a put with ${JSON.stringify(quorum)} fails instead of reading from fewer nodes`, async () => {
      const rig = new CoordinatorRig({ at: 0, ring });
      const writes = watched(rig);
      const result = rig.put("new", { ...quorum, timeoutMs: 1_000 });
      await rig.advance(1_000);
      expect(await result).to.include({ code: "quorum_unreachable", maybeApplied: false });
      expect(writes).to.deep.equal([]);
    });

  it("a put that R nodes do not answer still replaces a tombstone that one node shows", async () => {
    const rig = new CoordinatorRig({ at: 0, ring });
    const writes = watched(rig);
    rig.ownRead = async ({ want }) => shownCopy({ text: "", tombstone: true }, want);
    void rig.put("new", { timeoutMs: 1_000 });
    await rig.advance(250);
    expect(seenBy(writes[0]!).vector.size).to.equal(1);
  });

  it("a put is refused if this node has no room to read what it replaces", async () => {
    const rig = new CoordinatorRig({ at: 0, ring });
    const writes = watched(rig);
    rig.ownRead = async ({ want }) => shownCopy({ text: "", tombstone: true }, want);
    const budget = new ByteBudget(100);
    budget.open().grow(90);
    const what = {
      ...CART,
      value: utf8.encode("v"),
      contentType: "",
      context: new Uint8Array(0),
      attempt: 1,
    };
    const how = { requestId: "v", options: noOptions, footprint: budget.open() };
    expect(await rig.coordinator.put({ ...what, ...how })).to.include({ code: "overloaded" });
    expect(writes).to.deep.equal([]);
  });

  it("all nodes that may carry out a write get the same stamp", async () => {
    const rig = new CoordinatorRig({ at: 3, ring });
    void rig.put("new");
    for (const read of await rig.sent()) await rig.show(read, { status: "not_found" });
    const [first] = await rig.sent();
    const asked = first!.request.kind === "forward" ? first!.request.body : undefined;
    expect(asked?.request).to.deep.include({ stampMs: NOW_MS });
  });

  it("a delete writes a tombstone, though there is nothing to delete", async () => {
    const rig = new CoordinatorRig({ at: 0, ring });
    const writes = watched(rig);
    const outcome = rig.delete("d");
    await rig.show((await rig.sent())[0]!, { status: "not_found" });
    for (const sent of await rig.sent()) await rig.ack(sent);
    expect(await outcome).to.include({ kind: "written" });
    expect(writes[0]).to.include({ tombstone: true, isLatest: true });
  });

  it("a get shows one value, and a context also where there is nothing", async () => {
    const rig = new CoordinatorRig({ at: 0, ring });
    const copies = ["aa", "bb"].map((actor, i) => ({
      text: actor,
      actor: `00000000000000${actor}`,
      modifiedMs: i + 1,
    }));
    rig.ownRead = async ({ want }) => shownCopy(copies[0]!, want);
    const both = rig.get();
    await rig.show((await rig.sent())[0]!, shownCopy(copies[1]!, "digest"));
    await rig.show((await rig.sent())[0]!, shownCopy(copies[1]!, "record"));
    const shown = await both;
    expect(shown.kind === "read" && shown.siblings.map(({ modifiedMs }) => modifiedMs)).to.deep.equal([2]);
    rig.ownRead = async () => ({ status: "not_found" });
    const none = rig.get();
    for (const read of await rig.sent()) await rig.show(read, { status: "not_found" });
    expect((await none).context).to.not.have.length(0);
  });

  it("a put that was stored and then replaced does not come back when it is sent again", async () => {
    const rig = new CoordinatorRig({ at: 0, ring });
    const writes = watched(rig);
    const first = { tombstone: false, value: utf8.encode("w"), contentType: "text/plain", requestId: "w" };
    const dots = ["cc", "dd"].map((actor) => ({ actor: parseActorId(`00000000000000${actor}#1`), n: 1 }));
    const row = put(emptyRecord(CART), {
      seen: emptyCoverage,
      dot: dots[0]!,
      value: { ...first, modifiedMs: 1 },
    });
    const second = { ...first, requestId: "x", modifiedMs: 2 };
    const record = encodeRecord(put(row, { seen: row.coverage, dot: dots[1]!, value: second }));
    const copy = { status: "found", record, digest: hash.md5(record), hintFor: [] } as const;
    const scope = { clusterId: ring.clusterId, position: positionOf(CART, hash) };
    const failedContext = sealContext(shownBy(row, true), scope, hash, first);
    rig.ownRead = async () => copy;
    const outcome = rig.put("w", {}, { attempt: 2, failedContext });
    await rig.show((await rig.sent())[0]!, { ...copy, record: undefined });
    for (const sent of await rig.sent()) await rig.ack(sent);
    const written = await outcome;
    expect(writes).to.deep.equal([]);
    // Its client has not seen what came afterwards, perhaps a delete, and must not replace it.
    const told = sealContext(shownBy(row, true), scope, hash);
    expect(written).to.deep.equal({ kind: "written", context: told });
    const again = rig.put("w", { timeoutMs: 1_000 }, { attempt: 3, failedContext });
    await rig.show((await rig.sent())[0]!, { ...copy, record: undefined });
    await rig.advance(1_000);
    expect(await again, "the next attempt knows it too").to.deep.include({ context: failedContext });
  });

  it("a delete that was stored and then replaced does not hide the later put when it is sent again", async () => {
    const rig = new CoordinatorRig({ at: 0, ring });
    const writes = watched(rig);
    const dots = ["cc", "dd"].map((actor) => ({ actor: parseActorId(`00000000000000${actor}#1`), n: 1 }));
    const logout = { tombstone: true, value: new Uint8Array(0), contentType: "", requestId: "out" };
    const row = put(emptyRecord(CART), {
      seen: emptyCoverage,
      dot: dots[0]!,
      value: { ...logout, modifiedMs: 1 },
    });
    const login = { tombstone: false, value: utf8.encode("in"), contentType: "", requestId: "in" };
    const after = put(row, { seen: row.coverage, dot: dots[1]!, value: { ...login, modifiedMs: 2 } });
    const record = encodeRecord(after);
    const copy = { status: "found", record, digest: hash.md5(record), hintFor: [] } as const;
    const scope = { clusterId: ring.clusterId, position: positionOf(CART, hash) };
    const failedContext = sealContext(shownBy(row, true), scope, hash, logout);
    rig.ownRead = async () => copy;
    const again = { attempt: 2, failedContext, context: undefined, requestId: "out", options: noOptions };
    const outcome = rig.coordinator.delete({ ...CART, ...again });
    await rig.show((await rig.sent())[0]!, { ...copy, record: undefined });
    for (const sent of await rig.sent()) await rig.ack(sent);
    expect(writes).to.deep.equal([]);
    expect(await outcome).to.include({ kind: "written" });
  });

  it("a retry that was replaced is not stored again by a node that has missed both", async () => {
    const rig = new CoordinatorRig({ at: 0, ring });
    const stored: KeyRecord[] = [];
    const { ownWrite } = rig;
    rig.ownWrite = (write) => {
      const written = ownWrite(write);
      void written.merged.then((merged) => merged.ok && stored.push(decodeRecord(merged.record)));
      return written;
    };
    const first = { tombstone: false, value: utf8.encode("w"), contentType: "text/plain", requestId: "w" };
    const value = { ...first, modifiedMs: 1 };
    const row = put(emptyRecord(CART), { seen: emptyCoverage, dot: dotOfRetry(first), value });
    const dot = { actor: parseActorId("00000000000000dd#1"), n: 1 };
    const later = put(row, { seen: row.coverage, dot, value: { ...value, requestId: "x", modifiedMs: 2 } });
    const record = encodeRecord(later);
    const copy = { status: "found", record, digest: hash.md5(record), hintFor: [] } as const;
    void rig.put("w", {}, { attempt: 3 });
    await rig.show((await rig.sent())[0]!, { ...copy, record: undefined });
    await rig.show((await rig.sent())[0]!, copy);
    await rig.sent();
    const { siblings } = stored.reduce(merge, later);
    expect(siblings.map(({ requestId }) => requestId)).to.deep.equal(["x"]);
  });
});

const deletion = { text: "", tombstone: true, requestId: "an earlier delete" };

describe("delete without a context", () => {
  it("writes nothing where W nodes hold the tombstone already", async () => {
    const rig = new CoordinatorRig({ at: 0, members: membersOf(5) });
    rig.ownRead = async ({ want }) => shownCopy(deletion, want);
    const outcome = rig.delete("mine");
    const [digest] = await rig.sent();
    await rig.show(digest!, shownCopy(deletion, "digest"));
    expect((await outcome).kind).to.equal("written");
    expect(await rig.sent()).to.deep.equal([]);
  });

  it("writes its own where fewer nodes than W hold the tombstone of another delete", async () => {
    const rig = new CoordinatorRig({ at: 0, members: membersOf(5) });
    rig.ownRead = async ({ want }) => shownCopy(deletion, want);
    void rig.delete("mine");
    const [digest] = await rig.sent();
    await rig.show(digest!, { status: "not_found" });
    const replicated = (await rig.sent()).filter(({ request }) => request.kind === "replicate");
    const written = replicated.filter(
      ({ request }) => request.kind === "replicate" && request.body.record.length > 0,
    );
    expect(written.map(({ to }) => to)).to.include(rig.node(2));
  });

  it("acknowledges nothing where stand-ins that never saw the key are all that answer: its owners may have it", async () => {
    const rig = new CoordinatorRig({ at: 3, members: membersOf(5) });
    for (const owner of rig.list.owners) rig.unreachable.add(owner);
    const outcome = rig.delete("mine");
    const [digest] = await rig.sent();
    expect(digest).to.include({ to: rig.node(4) });
    await rig.show(digest!, { status: "not_found" });
    const failed = await outcome;
    expect(failed).to.include({ kind: "failed", code: "quorum_unreachable", maybeApplied: false });
    expect(failed.kind === "failed" && failed.message).to.match(/0 of r=2 owners .* Retry .* context/);
    expect(await rig.sent(), "nothing was written").to.deep.equal([]);
  });

  it("counts no stand-in beside an owner that has nothing", async () => {
    const rig = new CoordinatorRig({ at: 0, members: membersOf(5) });
    rig.unreachable.add(rig.node(1)).add(rig.node(2));
    const outcome = rig.delete("mine");
    const [digest] = await rig.sent();
    expect(digest).to.include({ to: rig.node(3) });
    await rig.show(digest!, { status: "not_found" });
    expect(await outcome).to.include({ kind: "failed", code: "quorum_unreachable", maybeApplied: false });
  });

  it("rejects a first attempt that arrives after its retry and a later put", async () => {
    const rig = new CoordinatorRig({ at: 0, members: membersOf(5) });
    const tombstone = { tombstone: true, value: new Uint8Array(0), contentType: "", requestId: "mine" };
    const record = encodeRecord(
      put(emptyRecord(CART), {
        seen: withDot(emptyCoverage, dotOfRetry(tombstone)),
        dot: { actor: parseActorId("00000000000000dd#1"), n: 1 },
        value: { ...tombstone, tombstone: false, requestId: "later", modifiedMs: 2 },
      }),
    );
    const copy = { status: "found", record, digest: hash.md5(record), hintFor: [] } as const;
    rig.ownRead = async () => copy;
    const result = rig.delete("mine");
    await rig.show((await rig.sent())[0]!, { ...copy, record: undefined });
    expect(await rig.sent(), "nothing was written").to.deep.equal([]);
    expect(await result).to.include({ code: "duplicate_request", maybeApplied: false });
  });

  it("writes nothing where R owners have nothing", async () => {
    const rig = new CoordinatorRig({ at: 0, members: membersOf(5) });
    const outcome = rig.delete("mine");
    const [digest] = await rig.sent();
    expect(digest).to.include({ to: rig.node(1) });
    await rig.show(digest!, { status: "not_found" });
    expect(await outcome).to.deep.equal({ kind: "written", context: new Uint8Array(0) });
    expect(await rig.sent()).to.deep.equal([]);
  });

  it("writes its own where W owners hold the tombstone, but fewer than R were heard", async () => {
    const rig = new CoordinatorRig({ at: 0, members: membersOf(5) });
    rig.unreachable.add(rig.node(1)).add(rig.node(2));
    rig.ownRead = async ({ want }) => shownCopy(deletion, want);
    const outcome = rig.delete("mine", { w: 1 });
    const [digest] = await rig.sent();
    await rig.show(digest!, { status: "not_found" });
    const written = (await rig.sent()).filter(({ request }) => request.kind === "replicate");
    expect(written.map(({ to }) => to)).to.include(rig.node(3));
    expect((await outcome).kind).to.equal("written");
  });
});
