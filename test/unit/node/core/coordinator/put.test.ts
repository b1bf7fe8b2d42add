import { expect } from "chai";
import { MemoryBudget } from "../../../../../node/core/memory-budget.ts";
import type { CoordinatedWrite } from "../../../../../node/core/ports/replica-store.ts";
import { makeMembers } from "../../../../support/virtual/ring-fixtures.ts";
import {
  CART,
  CoordinatorHarness,
  NOW_MS,
  replicaRead,
  SESSION,
} from "../../../../support/virtual/coordinator-harness.ts";

const members = makeMembers(5);
const PLAIN = { context: undefined };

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

for (const [kind, name] of [
  ["with siblings", CART],
  ["where the last write wins", SESSION],
] as const)
  describe(`without a context in a bucket ${kind},`, () => {
    it("a put supersedes what R nodes return", async () => {
      const harness = new CoordinatorHarness({ at: 0, members, name });
      const writes = spyOnWrites(harness);
      const existing = { name, text: "old", modifiedMs: NOW_MS + 70 };
      harness.localRead = async ({ want }) => replicaRead(existing, want);
      const result = harness.put("new", {}, PLAIN);
      const [digest] = await harness.sent();
      await harness.respondToRead(digest!, replicaRead(existing, "digest"));
      for (const sent of await harness.sent()) await harness.ack(sent);
      expect(await result).to.include({ kind: "written" });
      expect(writes).to.have.length(1);
      expect(writes[0]).to.include({ modifiedMs: name === SESSION ? NOW_MS + 71 : NOW_MS });
      expect(writes[0]!.seen.vector.length).to.equal(1);
    });

    it("a put proceeds without the read if R nodes do not respond within a quarter of its timeout", async () => {
      const harness = new CoordinatorHarness({ at: 0, members, name });
      const writes = spyOnWrites(harness);
      const result = harness.put("new", { timeoutMs: 1_000 }, PLAIN);
      await harness.sent();
      await harness.advance(249);
      expect(writes).to.deep.equal([]);
      await harness.advance(1);
      for (const { request, ...sent } of await harness.sent())
        if (request.kind === "replicate") await harness.ack({ ...sent, request });
      expect(await result).to.include({ kind: "written" });
      expect(writes[0]).to.include({ modifiedMs: NOW_MS });
    });

    for (const quorum of [{ r: 2 }, { pr: 2 }])
      it(`a put with ${JSON.stringify(quorum)} fails instead of reading from fewer nodes`, async () => {
        const harness = new CoordinatorHarness({ at: 0, members, name });
        const writes = spyOnWrites(harness);
        const result = harness.put("new", { ...quorum, timeoutMs: 1_000 }, PLAIN);
        await harness.advance(1_000);
        expect(await result).to.include({ code: "quorum_unreachable", maybeApplied: false });
        expect(writes).to.deep.equal([]);
      });

    it("a put whose read misses the quorum still supersedes a tombstone that one node returned", async () => {
      const harness = new CoordinatorHarness({ at: 0, members, name });
      const writes = spyOnWrites(harness);
      harness.localRead = async ({ want }) => replicaRead({ name, text: "", tombstone: true }, want);
      void harness.put("new", { timeoutMs: 1_000 }, PLAIN);
      await harness.advance(250);
      expect(writes[0]!.seen.vector.length).to.equal(1);
    });

    it("a put is rejected if the record that it supersedes exceeds the memory budget", async () => {
      const harness = new CoordinatorHarness({ at: 0, members, name });
      const writes = spyOnWrites(harness);
      harness.localRead = async ({ want }) => replicaRead({ name, text: "", tombstone: true }, want);
      const budget = new MemoryBudget(100);
      budget.createReservation().grow(90);
      const result = harness.put("v", {}, { ...PLAIN, reservation: budget.createReservation() });
      expect(await result).to.include({ code: "overloaded" });
      expect(writes).to.deep.equal([]);
    });

    it("a delete writes a tombstone even if the key does not exist", async () => {
      const harness = new CoordinatorHarness({ at: 0, members, name });
      const writes = spyOnWrites(harness);
      const result = harness.delete("d");
      await harness.respondToRead((await harness.sent())[0]!, { kind: "not_found" });
      for (const sent of await harness.sent()) await harness.ack(sent);
      expect(await result).to.include({ kind: "written" });
      expect(writes[0]).to.include({ tombstone: true });
    });
  });

describe("in a last-write-wins bucket", () => {
  it("every node that may execute a write gets the same timestamp", async () => {
    const harness = new CoordinatorHarness({ at: 3, members, name: SESSION });
    void harness.put("new");
    for (const read of await harness.sent()) await harness.respondToRead(read, { kind: "not_found" });
    const [first] = await harness.sent();
    const body = first!.request.kind === "forward" ? first!.request.body : undefined;
    expect(body?.request).to.deep.include({ modifiedMs: NOW_MS });
  });

  it("a get returns one value, and returns a context even if the key does not exist", async () => {
    const harness = new CoordinatorHarness({ at: 0, members, name: SESSION });
    const versions = ["aa", "bb"].map((actor, i) => ({
      name: SESSION,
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
    harness.localRead = async () => ({ kind: "not_found" });
    const missingGet = harness.get();
    for (const read of await harness.sent()) await harness.respondToRead(read, { kind: "not_found" });
    expect((await missingGet).context).to.not.have.length(0);
  });
});

describe("a delete without a context in a bucket with siblings", () => {
  it("fails if only fallback nodes without the key respond, because the owners may have it", async () => {
    const harness = new CoordinatorHarness({ at: 3, members });
    for (const owner of harness.list.owners) harness.unreachable.add(owner);
    const result = harness.delete("mine");
    const [digest] = await harness.sent();
    expect(digest).to.include({ to: harness.node(4) });
    await harness.respondToRead(digest!, { kind: "not_found" });
    const error = await result;
    expect(error).to.include({ kind: "failed", code: "quorum_unreachable", maybeApplied: false });
    expect(error.kind === "failed" && error.message).to.match(/0 of r=2 owners .* Retry .* context/);
    expect(await harness.sent(), "nothing was written").to.deep.equal([]);
  });

  it("does not count a fallback node together with an owner that lacks the key", async () => {
    const harness = new CoordinatorHarness({ at: 0, members });
    harness.unreachable.add(harness.node(1)).add(harness.node(2));
    const result = harness.delete("mine");
    const [digest] = await harness.sent();
    expect(digest).to.include({ to: harness.node(3) });
    await harness.respondToRead(digest!, { kind: "not_found" });
    expect(await result).to.include({ kind: "failed", code: "quorum_unreachable", maybeApplied: false });
  });
});
