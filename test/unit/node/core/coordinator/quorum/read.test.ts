import { expect } from "chai";
import { MemoryBudget } from "../../../../../../node/core/memory-budget.ts";
import type { ReplicaRead } from "../../../../../../node/core/ports/replica-store.ts";
import { member, makeMembers } from "../../../../../support/virtual/ring-fixtures.ts";
import {
  CART,
  CoordinatorHarness,
  type SentRequest,
  replicaRead,
} from "../../../../../support/virtual/coordinator-harness.ts";

function wantOf({ request }: SentRequest): "record" | "digest" {
  if (request.kind !== "read") throw new Error(`unexpected ${request.kind} request`);
  return request.body.want;
}

describe("quorum read", () => {
  it("makes each owner query the owner with the next ID, so that the reads of many keys are batched", async () => {
    const pairs: [string, string][] = [];
    for (const at of [0, 1, 2]) {
      const harness = new CoordinatorHarness({ at, members: makeMembers(3) });
      void harness.get();
      pairs.push([harness.node(at), (await harness.sent())[0]!.to]);
    }
    const [a, b, c] = makeMembers(3).map(({ id }) => id);
    expect(pairs).to.have.deep.members([
      [a, b],
      [b, c],
      [c, a],
    ]);
  });

  it("reads the record from one replica and digests from the others, and fetches a record whose digest differs", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: makeMembers(5) });
    const get = harness.get();
    const [digest] = await harness.sent();
    expect([digest!.to, wantOf(digest!)]).to.deep.equal([harness.node(1), "digest"]);
    await harness.respondToRead(digest!, replicaRead({ text: "v" }, "digest"));
    const [record] = await harness.sent();
    expect([record!.to, wantOf(record!)]).to.deep.equal([harness.node(1), "record"]);
    await harness.respondToRead(record!, replicaRead({ text: "v" }, "record"));
    const result = await get;
    expect(result.kind === "read" && result.siblings.length).to.equal(1);
  });

  it("rejects a get without failover if its record, local or remote, exceeds the memory budget", async () => {
    const text = "v".repeat(1_000);
    for (const at of [0, 4]) {
      const harness = new CoordinatorHarness({ at, members: makeMembers(5) });
      const budget = new MemoryBudget(1_000);
      const other = budget.createReservation();
      other.grow(501);
      const reservation = budget.createReservation();
      harness.localRead = async ({ want }) => replicaRead({ text }, want);
      const get = harness.get({}, reservation);
      for (const query of await harness.sent()) {
        if (query.request.kind === "read")
          await harness.respondToRead(query, replicaRead({ text }, wantOf(query)));
        else
          await harness.respondToForward(query, {
            kind: "read",
            siblings: [],
            context: new Uint8Array(1_001),
            ownersResponded: 2,
            ownersTotal: 3,
          });
      }
      expect(await get).to.include({ kind: "failed", code: "overloaded", maybeApplied: false });
      expect(await harness.sent()).to.deep.equal([]);
      reservation.release();
      expect(budget.inflightBytes).to.equal(501);
    }
  });

  it("fetches a record from only one of the replicas with the same digest", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: makeMembers(5) });
    harness.localRead = () => new Promise(() => undefined);
    const get = harness.get({ r: 2 });
    const [first] = await harness.sent();
    await harness.advance(300);
    const [hedge] = await harness.sent();
    for (const query of [first!, hedge!])
      await harness.respondToRead(query, replicaRead({ text: "v" }, "digest"));
    const [record, ...others] = await harness.sent();
    expect([wantOf(record!), others.length]).to.deep.equal(["record", 0]);
    await harness.respondToRead(record!, replicaRead({ text: "v" }, "record"));
    expect((await get).kind).to.equal("read");
  });

  it("reserves no memory for a record that arrives after the get has failed", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: makeMembers(5) });
    const budget = new MemoryBudget(1_000);
    const reservation = budget.createReservation();
    let finishLocalRead = (): void => {};
    harness.localRead = ({ want }) =>
      new Promise(
        (resolve) => (finishLocalRead = () => resolve(replicaRead({ text: "v".repeat(5_000) }, want))),
      );
    const get = harness.get({ r: 1, timeoutMs: 100 }, reservation);
    await harness.sent();
    await harness.advance(100);
    expect((await get).kind).to.equal("failed");
    reservation.release();
    finishLocalRead();
    await harness.sent();
    expect(budget.inflightBytes).to.equal(0);
  });

  it("reads a record larger than the entire memory budget if other requests use little of it", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: makeMembers(5) });
    const budget = new MemoryBudget(1_000);
    budget.createReservation().grow(500);
    harness.localRead = async ({ want }) => replicaRead({ text: "v".repeat(5_000) }, want);
    const get = harness.get({ r: 1 }, budget.createReservation());
    expect((await get).kind).to.equal("read");
    expect(budget.hasCapacityFor(1)).to.equal(false);
  });

  it("checks the health of only the key's owners if they are up and respond", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: makeMembers(50) });
    const checkedNodes = new Set<string>();
    const isUnreachable = harness.unreachable.has.bind(harness.unreachable);
    harness.unreachable.has = (node) => {
      checkedNodes.add(node);
      return isUnreachable(node);
    };
    const get = harness.get();
    const [digest] = await harness.sent();
    await harness.respondToRead(digest!, { kind: "not_found" });
    expect(await get).to.include({ kind: "read", ownersResponded: 2 });
    expect([...checkedNodes]).to.have.members([harness.node(1), harness.node(2)]);
  });

  it("queries the fallback nodes that a write would use with the same nodes reachable", async () => {
    // Two zones lose their owner. The first fallbacks in ring order are in the third zone.
    const zones = ["a", "b", "c", "a", "a", "b", "c"];
    const harness = new CoordinatorHarness({ at: 0, members: zones.map((zone, n) => member(n, zone)) });
    harness.unreachable.add(harness.node(1)).add(harness.node(2));
    void harness.put("v");
    const writeTargets = (await harness.sent()).map(({ to }) => to);
    void harness.get({ r: 3 });
    const readTargets = (await harness.sent()).map(({ to }) => to);
    expect(writeTargets).to.not.deep.equal([harness.node(3), harness.node(4)]);
    expect(readTargets).to.deep.equal(writeTargets);
  });

  it("responds as soon as the unresponsive owners are marked down, without waiting for the deadline", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: makeMembers(5) });
    harness.localRead = async ({ want }) => replicaRead({ text: "v" }, want);
    const get = harness.get();
    const queries: SentRequest[] = [];
    for (let ms = 0; ms < 300; ms += 50) {
      await harness.advance(50);
      for (const query of await harness.sent()) {
        queries.push(query);
        if (query.to === harness.node(3)) await harness.respondToRead(query, { kind: "not_found" });
      }
    }
    expect(queries.map(({ to }) => to)).to.include(harness.node(3));
    harness.unreachable.add(harness.node(1)).add(harness.node(2));
    await harness.advance(25);
    expect(await get).to.include({ kind: "read", ownersResponded: 1 });
    expect(harness.monotonicMs).to.be.below(400);
  });

  it("queries another owner if one returns a digest and then stops responding", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: makeMembers(3) });
    const get = harness.get();
    await harness.respondToRead((await harness.sent())[0]!, replicaRead({ text: "v" }, "digest"));
    expect((await harness.sent()).map(wantOf)).to.deep.equal(["record"]);
    await harness.advance(300);
    const others = await harness.sent();
    expect(others.map(({ to }) => to)).to.deep.equal([harness.node(2)]);
    await harness.respondToRead(others[0]!, { kind: "not_found" });
    expect(await get).to.include({ kind: "read", ownersResponded: 2 });
  });

  it("queries another owner after an unanswered record fetch even with a short timeout", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: makeMembers(3) });
    const get = harness.get({ timeoutMs: 200 });
    await harness.respondToRead((await harness.sent())[0]!, replicaRead({ text: "v" }, "digest"));
    await harness.advance(150);
    await harness.respondToRead((await harness.sent()).at(-1)!, { kind: "not_found" });
    expect(await get).to.include({ kind: "read", ownersResponded: 2 });
  });

  it("waits for the record of a recovering owner, which may be the only replica", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: makeMembers(3) });
    harness.recovering.add(harness.node(1));
    const get = harness.get();
    await harness.respondToRead((await harness.sent())[0]!, replicaRead({ text: "v" }, "digest"));
    await harness.respondToRead((await harness.sent())[0]!, { kind: "not_found" });
    const [record] = await harness.sent();
    await harness.advance(900);
    await harness.respondToRead(record!, replicaRead({ text: "v" }, "record"));
    const result = await get;
    expect(result.kind === "read" && result.siblings.length).to.equal(1);
  });

  it("accepts a record that arrives late if no other owner responds", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: makeMembers(3) });
    const get = harness.get();
    await harness.respondToRead((await harness.sent())[0]!, replicaRead({ text: "v" }, "digest"));
    const [record] = await harness.sent();
    await harness.advance(900);
    await harness.respondToRead(record!, replicaRead({ text: "v" }, "record"));
    const result = await get;
    expect(result.kind === "read" && result.siblings.length).to.equal(1);
  });

  it("fails at the deadline if the local disk returns a digest but never the record", async () => {
    const harness = new CoordinatorHarness({ at: 4, members: makeMembers(5) });
    for (const i of [1, 2, 3]) harness.unreachable.add(harness.node(i));
    const localDigest = replicaRead({ text: "own" }, "digest");
    harness.localRead = ({ want }) =>
      want === "digest" ? Promise.resolve(localDigest) : new Promise(() => undefined);
    const options = { r: 2, w: undefined, pr: undefined, pw: undefined, timeoutMs: 500 };
    const request = { ...CART, requestId: "get", options };
    let result: unknown = "still waiting";
    const forwarded = { operation: "get", request, timing: { sentAtMs: 0, failoverAfterMs: 40 } } as const;
    void harness.accept(harness.node(0), forwarded).then((body) => {
      result = body;
    });
    const [first] = await harness.sent();
    await harness.respondToRead(first!, replicaRead({ text: "other" }, "record"));
    await harness.advance(600);
    await harness.sent();
    expect(result).to.include({ kind: "failed", code: "quorum_unreachable" });
  });

  it("queries another replica if one is recovering, and still returns the recovering replica's versions", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: makeMembers(5) });
    const onlyHere = { text: "only here", actor: "00000000000000cc" };
    harness.localRead = async ({ want }) => replicaRead({ text: "everywhere" }, want);
    const get = harness.get();
    const [digest] = await harness.sent();
    await harness.respondToRead(digest!, { ...recovering(replicaRead(onlyHere, "digest")) });
    const next = await harness.sent();
    expect(next.map(({ to }) => to)).to.deep.equal([harness.node(2)]);
    await harness.respondToRead(next[0]!, replicaRead({ text: "everywhere" }, "digest"));
    const [record] = await harness.sent();
    expect([record!.to, wantOf(record!)]).to.deep.equal([harness.node(1), "record"]);
    await harness.respondToRead(record!, recovering(replicaRead(onlyHere, "record")));
    const result = await get;
    expect(result.kind === "read" && result.siblings.length).to.equal(2);
    expect(result).to.include({ ownersResponded: 2, ownersTotal: 3 });
  });

  it("does not report not found because of owners that have lost their data", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: makeMembers(3) });
    harness.localRead = async () => recovering({ kind: "not_found" });
    let isDone = false;
    const get = harness.get({ r: 1 });
    void get.then(() => (isDone = true));
    const [first] = await harness.sent();
    await harness.respondToRead(first!, recovering({ kind: "not_found" }));
    const [second] = await harness.sent();
    expect(isDone).to.equal(false);
    await harness.respondToRead(second!, replicaRead({ text: "v" }, wantOf(second!)));
    const [record] = await harness.sent();
    if (record !== undefined) await harness.respondToRead(record, replicaRead({ text: "v" }, "record"));
    expect(await get).to.include({ kind: "read", ownersResponded: 1 });
  });

  it("never reports not found while one of three owners is up and has the key, in any response order", async () => {
    for (const order of [
      [0, 1, 2],
      [1, 2, 0],
      [2, 0, 1],
    ]) {
      // Two owners are down. This node is a fallback node, and no fallback node has the key.
      const harness = new CoordinatorHarness({ at: 4, members: makeMembers(5) });
      harness.unreachable.add(harness.node(0)).add(harness.node(1));
      const options = { r: 2, w: undefined, pr: undefined, pw: undefined, timeoutMs: 1_000 };
      const request = { ...CART, requestId: "get", options };
      const forwarded = { operation: "get", request, timing: { sentAtMs: 0, failoverAfterMs: 40 } } as const;
      const result = harness.accept(harness.node(3), forwarded);
      for (let round = 0; round < 4; round++) {
        const sent = await harness.sent();
        for (const i of order) {
          const query = sent[i];
          if (query === undefined) continue;
          const response = replicaRead({ text: "v" }, wantOf(query));
          await harness.respondToRead(query, query.to === harness.node(2) ? response : { kind: "not_found" });
        }
        await harness.advance(25);
      }
      const read = await result;
      expect(read.kind === "read" && read.siblings.length, `order ${order.join(" ")}`).to.equal(1);
    }
  });

  it("does not report not found if the only live owner could not be queried or its record is corrupt", async () => {
    for (const fault of ["full", "corrupt"]) {
      const harness = new CoordinatorHarness({ at: 4, members: makeMembers(5) });
      harness.unreachable.add(harness.node(0)).add(harness.node(1));
      if (fault === "full") harness.full.add(harness.node(2));
      const options = { r: 2, w: undefined, pr: undefined, pw: undefined, timeoutMs: 1_000 };
      const request = { ...CART, requestId: "get", options };
      const forwarded = { operation: "get", request, timing: { sentAtMs: 0, failoverAfterMs: 40 } } as const;
      const result = harness.accept(harness.node(3), forwarded);
      for (let round = 0; round < 4; round++) {
        for (const query of await harness.sent())
          await harness.respondToRead(query, {
            kind: query.to === harness.node(2) ? "corrupt" : "not_found",
          });
        await harness.advance(25);
      }
      await harness.advance(1_000);
      expect(await result, fault).to.include({
        kind: "failed",
        code: "quorum_unreachable",
      });
    }
  });
});

function recovering(read: ReplicaRead): ReplicaRead {
  if (read.kind !== "found" && read.kind !== "not_found") throw new Error(read.kind);
  return { ...read, recovering: true };
}
