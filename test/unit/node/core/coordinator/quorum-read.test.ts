import { expect } from "chai";
import { MemoryBudget } from "../../../../../node/core/memory-budget.ts";
import type { ReplicaRead } from "../../../../../node/core/ports/replica-store.ts";
import { member, membersOf } from "../reconfig/made-ring.ts";
import { CART, CoordinatorHarness, type SentRequest, shownCopy } from "./coordinator-harness.ts";

function wantOf({ request }: SentRequest): "record" | "digest" {
  if (request.kind !== "read") throw new Error(`a ${request.kind} request`);
  return request.body.want;
}

describe("read round", () => {
  it("has each owner ask the one with the next id, so that the questions of many keys leave together", async () => {
    const pairs: [string, string][] = [];
    for (const at of [0, 1, 2]) {
      const harness = new CoordinatorHarness({ at, members: membersOf(3) });
      void harness.get();
      pairs.push([harness.node(at), (await harness.sent())[0]!.to]);
    }
    const [a, b, c] = membersOf(3).map(({ id }) => id);
    expect(pairs).to.have.deep.members([
      [a, b],
      [b, c],
      [c, a],
    ]);
  });

  it("asks one replica for the record, the others for a digest, and fetches the record that differs", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: membersOf(5) });
    const get = harness.get();
    const [digest] = await harness.sent();
    expect([digest!.to, wantOf(digest!)]).to.deep.equal([harness.node(1), "digest"]);
    await harness.show(digest!, shownCopy({ text: "v" }, "digest"));
    const [record] = await harness.sent();
    expect([record!.to, wantOf(record!)]).to.deep.equal([harness.node(1), "record"]);
    await harness.show(record!, shownCopy({ text: "v" }, "record"));
    const outcome = await get;
    expect(outcome.kind === "read" && outcome.siblings.length).to.equal(1);
  });

  it("refuses a get whose record is more than may be held, read here or from a peer, and asks nobody else", async () => {
    const text = "v".repeat(1_000);
    for (const at of [0, 4]) {
      const harness = new CoordinatorHarness({ at, members: membersOf(5) });
      const budget = new MemoryBudget(1_000);
      const other = budget.open();
      other.grow(501);
      const reservation = budget.open();
      harness.ownRead = async ({ want }) => shownCopy({ text }, want);
      const get = harness.get({}, reservation);
      for (const asked of await harness.sent()) {
        if (asked.request.kind === "read") await harness.show(asked, shownCopy({ text }, wantOf(asked)));
        else
          await harness.reply(asked, {
            kind: "read",
            siblings: [],
            context: new Uint8Array(1_001),
            ownersAnswered: 2,
            ownersTotal: 3,
          });
      }
      expect(await get).to.include({ kind: "failed", code: "overloaded", maybeApplied: false });
      expect(await harness.sent()).to.deep.equal([]);
      reservation.release();
      expect(budget.heldBytes).to.equal(501);
    }
  });

  it("fetches a record from one of the replicas that have the same", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: membersOf(5) });
    harness.ownRead = () => new Promise(() => undefined);
    const get = harness.get({ r: 2 });
    const [first] = await harness.sent();
    await harness.advance(300);
    const [hedge] = await harness.sent();
    for (const asked of [first!, hedge!]) await harness.show(asked, shownCopy({ text: "v" }, "digest"));
    const [record, ...others] = await harness.sent();
    expect([wantOf(record!), others.length]).to.deep.equal(["record", 0]);
    await harness.show(record!, shownCopy({ text: "v" }, "record"));
    expect((await get).kind).to.equal("read");
  });

  it("holds nothing of a record that comes after the get was refused", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: membersOf(5) });
    const budget = new MemoryBudget(1_000);
    const reservation = budget.open();
    let readOwn = (): void => {};
    harness.ownRead = ({ want }) =>
      new Promise((resolve) => (readOwn = () => resolve(shownCopy({ text: "v".repeat(5_000) }, want))));
    const get = harness.get({ r: 1, timeoutMs: 100 }, reservation);
    await harness.sent();
    await harness.advance(100);
    expect((await get).kind).to.equal("failed");
    reservation.release();
    readOwn();
    await harness.sent();
    expect(budget.heldBytes).to.equal(0);
  });

  it("reads a record that is longer than all that may be held while others hold little", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: membersOf(5) });
    const budget = new MemoryBudget(1_000);
    budget.open().grow(500);
    harness.ownRead = async ({ want }) => shownCopy({ text: "v".repeat(5_000) }, want);
    const get = harness.get({ r: 1 }, budget.open());
    expect((await get).kind).to.equal("read");
    expect(budget.hasRoomFor(1)).to.equal(false);
  });

  it("looks at nobody but the owners of the key where they are there and answer", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: membersOf(50) });
    const lookedAt = new Set<string>();
    const isUnreachable = harness.unreachable.has.bind(harness.unreachable);
    harness.unreachable.has = (node) => {
      lookedAt.add(node);
      return isUnreachable(node);
    };
    const get = harness.get();
    const [digest] = await harness.sent();
    await harness.show(digest!, { status: "not_found" });
    expect(await get).to.include({ kind: "read", ownersAnswered: 2 });
    expect([...lookedAt]).to.have.members([harness.node(1), harness.node(2)]);
  });

  it("asks the stand-ins that a write with the same nodes in reach would use", async () => {
    // Two zones lose their owner. The first fallbacks in ring order are in the third zone.
    const zones = ["a", "b", "c", "a", "a", "b", "c"];
    const harness = new CoordinatorHarness({ at: 0, members: zones.map((zone, n) => member(n, zone)) });
    harness.unreachable.add(harness.node(1)).add(harness.node(2));
    void harness.put("v");
    const written = (await harness.sent()).map(({ to }) => to);
    void harness.get({ r: 3 });
    const read = (await harness.sent()).map(({ to }) => to);
    expect(written).to.not.deep.equal([harness.node(3), harness.node(4)]);
    expect(read).to.deep.equal(written);
  });

  it("answers as soon as the silent owners are believed down, not at the deadline", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: membersOf(5) });
    harness.ownRead = async ({ want }) => shownCopy({ text: "v" }, want);
    const get = harness.get();
    const asked: SentRequest[] = [];
    for (let ms = 0; ms < 300; ms += 50) {
      await harness.advance(50);
      for (const query of await harness.sent()) {
        asked.push(query);
        if (query.to === harness.node(3)) await harness.show(query, { status: "not_found" });
      }
    }
    expect(asked.map(({ to }) => to)).to.include(harness.node(3));
    harness.unreachable.add(harness.node(1)).add(harness.node(2));
    await harness.advance(25);
    expect(await get).to.include({ kind: "read", ownersAnswered: 1 });
    expect(harness.nowMs).to.be.below(400);
  });

  it("asks another owner if one shows a digest and then falls silent", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: membersOf(3) });
    const get = harness.get();
    await harness.show((await harness.sent())[0]!, shownCopy({ text: "v" }, "digest"));
    expect((await harness.sent()).map(wantOf)).to.deep.equal(["record"]);
    await harness.advance(300);
    const others = await harness.sent();
    expect(others.map(({ to }) => to)).to.deep.equal([harness.node(2)]);
    await harness.show(others[0]!, { status: "not_found" });
    expect(await get).to.include({ kind: "read", ownersAnswered: 2 });
  });

  it("does so within a short timeout too", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: membersOf(3) });
    const get = harness.get({ timeoutMs: 200 });
    await harness.show((await harness.sent())[0]!, shownCopy({ text: "v" }, "digest"));
    await harness.advance(150);
    await harness.show((await harness.sent()).at(-1)!, { status: "not_found" });
    expect(await get).to.include({ kind: "read", ownersAnswered: 2 });
  });

  it("waits for the record of a recovering owner, which may be the only one", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: membersOf(3) });
    harness.recovering.add(harness.node(1));
    const get = harness.get();
    await harness.show((await harness.sent())[0]!, shownCopy({ text: "v" }, "digest"));
    await harness.show((await harness.sent())[0]!, { status: "not_found" });
    const [record] = await harness.sent();
    await harness.advance(900);
    await harness.show(record!, shownCopy({ text: "v" }, "record"));
    const outcome = await get;
    expect(outcome.kind === "read" && outcome.siblings.length).to.equal(1);
  });

  it("takes a record that comes late, if no other owner answers", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: membersOf(3) });
    const get = harness.get();
    await harness.show((await harness.sent())[0]!, shownCopy({ text: "v" }, "digest"));
    const [record] = await harness.sent();
    await harness.advance(900);
    await harness.show(record!, shownCopy({ text: "v" }, "record"));
    const outcome = await get;
    expect(outcome.kind === "read" && outcome.siblings.length).to.equal(1);
  });

  it("answers at the deadline where this node's own disk shows a digest and then no record", async () => {
    const harness = new CoordinatorHarness({ at: 4, members: membersOf(5) });
    for (const i of [1, 2, 3]) harness.unreachable.add(harness.node(i));
    const own = shownCopy({ text: "own" }, "digest");
    harness.ownRead = ({ want }) => (want === "digest" ? Promise.resolve(own) : new Promise(() => undefined));
    const options = { r: 2, w: undefined, pr: undefined, pw: undefined, timeoutMs: 500 };
    const request = { ...CART, requestId: "get", options };
    let outcome: unknown = "still waiting";
    const forwarded = { operation: "get", request, timing: { sentAtMs: 0, beginWithinMs: 40 } } as const;
    void harness.accept(harness.node(0), forwarded).then((body) => {
      outcome = body;
    });
    const [first] = await harness.sent();
    await harness.show(first!, shownCopy({ text: "other" }, "record"));
    await harness.advance(600);
    await harness.sent();
    expect(outcome).to.include({ kind: "failed", code: "quorum_unreachable" });
  });

  it("asks another replica where one is recovering, and shows what the recovering one has all the same", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: membersOf(5) });
    const onlyHere = { text: "only here", actor: "00000000000000cc" };
    harness.ownRead = async ({ want }) => shownCopy({ text: "everywhere" }, want);
    const get = harness.get();
    const [digest] = await harness.sent();
    await harness.show(digest!, { ...recovering(shownCopy(onlyHere, "digest")) });
    const next = await harness.sent();
    expect(next.map(({ to }) => to)).to.deep.equal([harness.node(2)]);
    await harness.show(next[0]!, shownCopy({ text: "everywhere" }, "digest"));
    const [record] = await harness.sent();
    expect([record!.to, wantOf(record!)]).to.deep.equal([harness.node(1), "record"]);
    await harness.show(record!, recovering(shownCopy(onlyHere, "record")));
    const outcome = await get;
    expect(outcome.kind === "read" && outcome.siblings.length).to.equal(2);
    expect(outcome).to.include({ ownersAnswered: 2, ownersTotal: 3 });
  });

  it("does not say not found because owners that lost their data know nothing", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: membersOf(3) });
    harness.ownRead = async () => recovering({ status: "not_found" });
    let answered = false;
    const get = harness.get({ r: 1 });
    void get.then(() => (answered = true));
    const [first] = await harness.sent();
    await harness.show(first!, recovering({ status: "not_found" }));
    const [second] = await harness.sent();
    expect(answered).to.equal(false);
    await harness.show(second!, shownCopy({ text: "v" }, wantOf(second!)));
    const [record] = await harness.sent();
    if (record !== undefined) await harness.show(record, shownCopy({ text: "v" }, "record"));
    expect(await get).to.include({ kind: "read", ownersAnswered: 1 });
  });

  it("never says not found while one owner of three lives and has the key, whoever answers first", async () => {
    for (const order of [
      [0, 1, 2],
      [1, 2, 0],
      [2, 0, 1],
    ]) {
      // Two owners are down. This node is a fallback node, and no fallback node has the key.
      const harness = new CoordinatorHarness({ at: 4, members: membersOf(5) });
      harness.unreachable.add(harness.node(0)).add(harness.node(1));
      const options = { r: 2, w: undefined, pr: undefined, pw: undefined, timeoutMs: 1_000 };
      const request = { ...CART, requestId: "get", options };
      const forwarded = { operation: "get", request, timing: { sentAtMs: 0, beginWithinMs: 40 } } as const;
      const outcome = harness.accept(harness.node(3), forwarded);
      for (let round = 0; round < 4; round++) {
        const sent = await harness.sent();
        for (const i of order) {
          const query = sent[i];
          if (query === undefined) continue;
          const copy = shownCopy({ text: "v" }, wantOf(query));
          await harness.show(query, query.to === harness.node(2) ? copy : { status: "not_found" });
        }
        await harness.advance(25);
      }
      const read = await outcome;
      expect(read.kind === "read" && read.siblings.length, `order ${order.join(" ")}`).to.equal(1);
    }
  });

  it("does not say not found for a key whose one living owner could not be asked, or has it damaged", async () => {
    for (const trouble of ["full", "corrupt"]) {
      const harness = new CoordinatorHarness({ at: 4, members: membersOf(5) });
      harness.unreachable.add(harness.node(0)).add(harness.node(1));
      if (trouble === "full") harness.full.add(harness.node(2));
      const options = { r: 2, w: undefined, pr: undefined, pw: undefined, timeoutMs: 1_000 };
      const request = { ...CART, requestId: "get", options };
      const forwarded = { operation: "get", request, timing: { sentAtMs: 0, beginWithinMs: 40 } } as const;
      const outcome = harness.accept(harness.node(3), forwarded);
      for (let round = 0; round < 4; round++) {
        for (const query of await harness.sent())
          await harness.show(query, { status: query.to === harness.node(2) ? "corrupt" : "not_found" });
        await harness.advance(25);
      }
      await harness.advance(1_000);
      expect(await outcome, trouble).to.include({
        kind: "failed",
        code: "quorum_unreachable",
      });
    }
  });
});

function recovering(read: ReplicaRead): ReplicaRead {
  if (read.status !== "found" && read.status !== "not_found") throw new Error(read.status);
  return { ...read, recovering: true };
}
