import { expect } from "chai";
import { ByteReader } from "../../../../../node/core/codec/bytes.ts";
import { MemoryBudget } from "../../../../../node/core/memory-budget.ts";
import type { CoordinatedWrite } from "../../../../../node/core/ports/replica-store.ts";
import { positionOf } from "../../../../../node/core/ring/ring.ts";
import { decodeRecord, encodeRecord, readVectorClock } from "../../../../../node/core/version/codec.ts";
import { lastWriteWins } from "../../../../../node/core/version/last-write-wins.ts";
import { signContext, contextForRecord } from "../../../../../node/core/version/context.ts";
import {
  retryDot,
  emptyRecord,
  type KeyRecord,
  merge,
  put,
} from "../../../../../node/core/version/record.ts";
import { emptyVectorClock, parseActorId, withDot } from "../../../../../node/core/version/vector-clock.ts";
import { makeMembers, makeRing } from "../reconfig/ring-fixtures.ts";
import { CART, CoordinatorHarness, hash, noOptions, NOW_MS, replicaRead } from "./coordinator-harness.ts";

const utf8 = new TextEncoder();
const ring = {
  ...makeRing({ members: makeMembers(5) }),
  buckets: [{ name: "carts", conflicts: "last-write-wins" as const }],
};

/** Records the writes that reach this node's disk. */
function spyOnWrites(harness: CoordinatorHarness): CoordinatedWrite[] {
  const writes: CoordinatedWrite[] = [];
  const { localWrite } = harness;
  harness.localWrite = (write) => {
    writes.push(write);
    return localWrite(write);
  };
  return writes;
}

const seenBy = ({ seen }: CoordinatedWrite) => readVectorClock(new ByteReader(seen));

describe("in a last-write-wins bucket", () => {
  it("a put without a context supersedes what R nodes return, with a later timestamp", async () => {
    const harness = new CoordinatorHarness({ at: 0, ring });
    const writes = spyOnWrites(harness);
    const existing = { text: "old", modifiedMs: NOW_MS + 70 };
    harness.localRead = async ({ want }) => replicaRead(existing, want);
    const result = harness.put("new");
    const [digest] = await harness.sent();
    await harness.respondToRead(digest!, replicaRead(existing, "digest"));
    for (const sent of await harness.sent()) await harness.ack(sent);
    expect(await result).to.include({ kind: "written" });
    expect(writes).to.have.length(1);
    expect(writes[0]).to.include({ policy: lastWriteWins, modifiedMs: NOW_MS + 71 });
    expect(seenBy(writes[0]!).vector.size).to.equal(1);
  });

  it("a put proceeds without the read if R nodes do not respond within a quarter of its timeout", async () => {
    const harness = new CoordinatorHarness({ at: 0, ring });
    const writes = spyOnWrites(harness);
    const result = harness.put("new", { timeoutMs: 1_000 });
    await harness.sent();
    await harness.advance(249);
    expect(writes).to.deep.equal([]);
    await harness.advance(1);
    for (const { request, ...sent } of await harness.sent())
      if (request.kind === "replicate") await harness.ack({ ...sent, request });
    expect(await result).to.include({ kind: "written" });
    expect(writes[0]).to.include({ policy: lastWriteWins, modifiedMs: NOW_MS });
  });

  for (const quorum of [{ r: 2 }, { pr: 2 }])
    it(`a put with ${JSON.stringify(quorum)} fails instead of reading from fewer nodes`, async () => {
      const harness = new CoordinatorHarness({ at: 0, ring });
      const writes = spyOnWrites(harness);
      const result = harness.put("new", { ...quorum, timeoutMs: 1_000 });
      await harness.advance(1_000);
      expect(await result).to.include({ code: "quorum_unreachable", maybeApplied: false });
      expect(writes).to.deep.equal([]);
    });

  it("a put whose read misses the quorum still supersedes a tombstone that one node returned", async () => {
    const harness = new CoordinatorHarness({ at: 0, ring });
    const writes = spyOnWrites(harness);
    harness.localRead = async ({ want }) => replicaRead({ text: "", tombstone: true }, want);
    void harness.put("new", { timeoutMs: 1_000 });
    await harness.advance(250);
    expect(seenBy(writes[0]!).vector.size).to.equal(1);
  });

  it("a put is rejected if the record that it supersedes exceeds the memory budget", async () => {
    const harness = new CoordinatorHarness({ at: 0, ring });
    const writes = spyOnWrites(harness);
    harness.localRead = async ({ want }) => replicaRead({ text: "", tombstone: true }, want);
    const budget = new MemoryBudget(100);
    budget.createReservation().grow(90);
    const request = {
      ...CART,
      value: utf8.encode("v"),
      contentType: "",
      context: new Uint8Array(0),
      attempt: 1,
    };
    const execution = { requestId: "v", options: noOptions, reservation: budget.createReservation() };
    expect(await harness.coordinator.put({ ...request, ...execution })).to.include({ code: "overloaded" });
    expect(writes).to.deep.equal([]);
  });

  it("every node that may execute a write gets the same timestamp", async () => {
    const harness = new CoordinatorHarness({ at: 3, ring });
    void harness.put("new");
    for (const read of await harness.sent()) await harness.respondToRead(read, { status: "not_found" });
    const [first] = await harness.sent();
    const body = first!.request.kind === "forward" ? first!.request.body : undefined;
    expect(body?.request).to.deep.include({ timestampMs: NOW_MS });
  });

  it("a delete writes a tombstone even if the key does not exist", async () => {
    const harness = new CoordinatorHarness({ at: 0, ring });
    const writes = spyOnWrites(harness);
    const result = harness.delete("d");
    await harness.respondToRead((await harness.sent())[0]!, { status: "not_found" });
    for (const sent of await harness.sent()) await harness.ack(sent);
    expect(await result).to.include({ kind: "written" });
    expect(writes[0]).to.include({ tombstone: true, policy: lastWriteWins });
  });

  it("a get returns one value, and returns a context even if the key does not exist", async () => {
    const harness = new CoordinatorHarness({ at: 0, ring });
    const versions = ["aa", "bb"].map((actor, i) => ({
      text: actor,
      actor: `00000000000000${actor}`,
      modifiedMs: i + 1,
    }));
    harness.localRead = async ({ want }) => replicaRead(versions[0]!, want);
    const conflictingGet = harness.get();
    await harness.respondToRead((await harness.sent())[0]!, replicaRead(versions[1]!, "digest"));
    await harness.respondToRead((await harness.sent())[0]!, replicaRead(versions[1]!, "record"));
    const result = await conflictingGet;
    expect(result.kind === "read" && result.siblings.map(({ modifiedMs }) => modifiedMs)).to.deep.equal([2]);
    harness.localRead = async () => ({ status: "not_found" });
    const missingGet = harness.get();
    for (const read of await harness.sent()) await harness.respondToRead(read, { status: "not_found" });
    expect((await missingGet).context).to.not.have.length(0);
  });

  it("retrying a put that was stored and then superseded does not resurrect it", async () => {
    const harness = new CoordinatorHarness({ at: 0, ring });
    const writes = spyOnWrites(harness);
    const first = { tombstone: false, value: utf8.encode("w"), contentType: "text/plain", requestId: "w" };
    const dots = ["cc", "dd"].map((actor) => ({ actor: parseActorId(`00000000000000${actor}#1`), n: 1 }));
    const row = put(emptyRecord(CART), {
      seen: emptyVectorClock,
      dot: dots[0]!,
      value: { ...first, modifiedMs: 1 },
    });
    const second = { ...first, requestId: "x", modifiedMs: 2 };
    const record = encodeRecord(put(row, { seen: row.vectorClock, dot: dots[1]!, value: second }));
    const response = { status: "found", record, digest: hash.md5(record), hintFor: [] } as const;
    const scope = { clusterId: ring.clusterId, position: positionOf(CART, hash) };
    const previousAttemptContext = signContext(contextForRecord(row, lastWriteWins), scope, hash, first);
    harness.localRead = async () => response;
    const result = harness.put("w", {}, { attempt: 2, previousAttemptContext });
    await harness.respondToRead((await harness.sent())[0]!, { ...response, record: undefined });
    for (const sent of await harness.sent()) await harness.ack(sent);
    const written = await result;
    expect(writes).to.deep.equal([]);
    // The client has not seen the later write, which may be a delete, so its context must not cover it.
    const expectedContext = signContext(contextForRecord(row, lastWriteWins), scope, hash);
    expect(written).to.deep.equal({ kind: "written", context: expectedContext });
    const retry = harness.put("w", { timeoutMs: 1_000 }, { attempt: 3, previousAttemptContext });
    await harness.respondToRead((await harness.sent())[0]!, { ...response, record: undefined });
    await harness.advance(1_000);
    expect(await retry, "the next attempt gets the same context").to.deep.include({
      context: previousAttemptContext,
    });
  });

  it("retrying a delete that was stored and then superseded does not hide the later put", async () => {
    const harness = new CoordinatorHarness({ at: 0, ring });
    const writes = spyOnWrites(harness);
    const dots = ["cc", "dd"].map((actor) => ({ actor: parseActorId(`00000000000000${actor}#1`), n: 1 }));
    const logout = { tombstone: true, value: new Uint8Array(0), contentType: "", requestId: "out" };
    const row = put(emptyRecord(CART), {
      seen: emptyVectorClock,
      dot: dots[0]!,
      value: { ...logout, modifiedMs: 1 },
    });
    const login = { tombstone: false, value: utf8.encode("in"), contentType: "", requestId: "in" };
    const after = put(row, { seen: row.vectorClock, dot: dots[1]!, value: { ...login, modifiedMs: 2 } });
    const record = encodeRecord(after);
    const response = { status: "found", record, digest: hash.md5(record), hintFor: [] } as const;
    const scope = { clusterId: ring.clusterId, position: positionOf(CART, hash) };
    const previousAttemptContext = signContext(contextForRecord(row, lastWriteWins), scope, hash, logout);
    harness.localRead = async () => response;
    const retry = {
      attempt: 2,
      previousAttemptContext,
      context: undefined,
      requestId: "out",
      options: noOptions,
    };
    const result = harness.coordinator.delete({ ...CART, ...retry });
    await harness.respondToRead((await harness.sent())[0]!, { ...response, record: undefined });
    for (const sent of await harness.sent()) await harness.ack(sent);
    expect(writes).to.deep.equal([]);
    expect(await result).to.include({ kind: "written" });
  });

  it("a superseded retry is not stored again by a node that missed both writes", async () => {
    const harness = new CoordinatorHarness({ at: 0, ring });
    const stored: KeyRecord[] = [];
    const { localWrite } = harness;
    harness.localWrite = (write) => {
      const written = localWrite(write);
      void written.merged.then((merged) => merged.kind === "ok" && stored.push(decodeRecord(merged.record)));
      return written;
    };
    const first = { tombstone: false, value: utf8.encode("w"), contentType: "text/plain", requestId: "w" };
    const value = { ...first, modifiedMs: 1 };
    const row = put(emptyRecord(CART), { seen: emptyVectorClock, dot: retryDot(first), value });
    const dot = { actor: parseActorId("00000000000000dd#1"), n: 1 };
    const later = put(row, {
      seen: row.vectorClock,
      dot,
      value: { ...value, requestId: "x", modifiedMs: 2 },
    });
    const record = encodeRecord(later);
    const response = { status: "found", record, digest: hash.md5(record), hintFor: [] } as const;
    void harness.put("w", {}, { attempt: 3 });
    await harness.respondToRead((await harness.sent())[0]!, { ...response, record: undefined });
    await harness.respondToRead((await harness.sent())[0]!, response);
    await harness.sent();
    const { siblings } = stored.reduce(merge, later);
    expect(siblings.map(({ requestId }) => requestId)).to.deep.equal(["x"]);
  });
});

const deletion = { text: "", tombstone: true, requestId: "an earlier delete" };

describe("delete without a context", () => {
  it("writes nothing if W nodes already hold the tombstone", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: makeMembers(5) });
    harness.localRead = async ({ want }) => replicaRead(deletion, want);
    const result = harness.delete("mine");
    const [digest] = await harness.sent();
    await harness.respondToRead(digest!, replicaRead(deletion, "digest"));
    expect((await result).kind).to.equal("written");
    expect(await harness.sent()).to.deep.equal([]);
  });

  it("writes its own tombstone if fewer than W nodes hold that of another delete", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: makeMembers(5) });
    harness.localRead = async ({ want }) => replicaRead(deletion, want);
    void harness.delete("mine");
    const [digest] = await harness.sent();
    await harness.respondToRead(digest!, { status: "not_found" });
    const replicated = (await harness.sent()).filter(({ request }) => request.kind === "replicate");
    const written = replicated.filter(
      ({ request }) => request.kind === "replicate" && request.body.record.length > 0,
    );
    expect(written.map(({ to }) => to)).to.include(harness.node(2));
  });

  it("fails if only fallback nodes without the key respond, because the owners may have it", async () => {
    const harness = new CoordinatorHarness({ at: 3, members: makeMembers(5) });
    for (const owner of harness.list.owners) harness.unreachable.add(owner);
    const result = harness.delete("mine");
    const [digest] = await harness.sent();
    expect(digest).to.include({ to: harness.node(4) });
    await harness.respondToRead(digest!, { status: "not_found" });
    const error = await result;
    expect(error).to.include({ kind: "failed", code: "quorum_unreachable", maybeApplied: false });
    expect(error.kind === "failed" && error.message).to.match(/0 of r=2 owners .* Retry .* context/);
    expect(await harness.sent(), "nothing was written").to.deep.equal([]);
  });

  it("does not count a fallback node together with an owner that lacks the key", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: makeMembers(5) });
    harness.unreachable.add(harness.node(1)).add(harness.node(2));
    const result = harness.delete("mine");
    const [digest] = await harness.sent();
    expect(digest).to.include({ to: harness.node(3) });
    await harness.respondToRead(digest!, { status: "not_found" });
    expect(await result).to.include({ kind: "failed", code: "quorum_unreachable", maybeApplied: false });
  });

  it("rejects a first attempt that arrives after its retry and a later put", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: makeMembers(5) });
    const tombstone = { tombstone: true, value: new Uint8Array(0), contentType: "", requestId: "mine" };
    const record = encodeRecord(
      put(emptyRecord(CART), {
        seen: withDot(emptyVectorClock, retryDot(tombstone)),
        dot: { actor: parseActorId("00000000000000dd#1"), n: 1 },
        value: { ...tombstone, tombstone: false, requestId: "later", modifiedMs: 2 },
      }),
    );
    const response = { status: "found", record, digest: hash.md5(record), hintFor: [] } as const;
    harness.localRead = async () => response;
    const result = harness.delete("mine");
    await harness.respondToRead((await harness.sent())[0]!, { ...response, record: undefined });
    expect(await harness.sent(), "nothing was written").to.deep.equal([]);
    expect(await result).to.include({ code: "duplicate_request", maybeApplied: false });
  });

  it("writes nothing if R owners do not have the key", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: makeMembers(5) });
    const result = harness.delete("mine");
    const [digest] = await harness.sent();
    expect(digest).to.include({ to: harness.node(1) });
    await harness.respondToRead(digest!, { status: "not_found" });
    expect(await result).to.deep.equal({ kind: "written", context: new Uint8Array(0) });
    expect(await harness.sent()).to.deep.equal([]);
  });

  it("writes its own tombstone if W owners hold one but fewer than R owners responded", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: makeMembers(5) });
    harness.unreachable.add(harness.node(1)).add(harness.node(2));
    harness.localRead = async ({ want }) => replicaRead(deletion, want);
    const result = harness.delete("mine", { w: 1 });
    const [digest] = await harness.sent();
    await harness.respondToRead(digest!, { status: "not_found" });
    const replicated = (await harness.sent()).filter(({ request }) => request.kind === "replicate");
    expect(replicated.map(({ to }) => to)).to.include(harness.node(3));
    expect((await result).kind).to.equal("written");
  });
});
