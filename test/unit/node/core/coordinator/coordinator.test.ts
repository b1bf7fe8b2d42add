import { expect } from "chai";
import type { RequestError, RequestErrorCode } from "../../../../../node/core/coordinator/types.ts";
import { makeMembers } from "../../../../support/virtual/ring-fixtures.ts";
import {
  CART,
  CoordinatorHarness,
  type SentRequest,
} from "../../../../support/virtual/coordinator-harness.ts";

function failed(code: RequestErrorCode, maybeApplied = false): RequestError {
  return { kind: "failed", code, message: code, maybeApplied, context: new Uint8Array(0) };
}

function forwarded({ request }: SentRequest) {
  if (request.kind !== "forward") throw new Error(`unexpected ${request.kind} request`);
  return request.body;
}

function forwardBody({ request }: SentRequest) {
  if (request.kind !== "forward") throw new Error(`unexpected ${request.kind} request`);
  return request.body;
}

describe("Coordinator", () => {
  it("fails a write over to the next owner after a node-local error", async () => {
    for (const code of ["read_only", "storage_failed", "overloaded", "no_ring"] as const) {
      const harness = new CoordinatorHarness({ at: 4, members: makeMembers(5) });
      const put = harness.put("v");
      const [first] = await harness.sent();
      await harness.respondToForward(first!, failed(code));
      const [second] = await harness.sent();
      expect([first!.to, second?.to], code).to.deep.equal([harness.node(0), harness.node(1)]);
      await harness.respondToForward(second!, { kind: "written", context: new Uint8Array(0) });
      expect((await put).kind).to.equal("written");
    }
  });

  it("fails a write over even if it may have been applied, because the next owner performs the same write", async () => {
    const harness = new CoordinatorHarness({ at: 4, members: makeMembers(5) });
    const put = harness.put("v");
    const [first] = await harness.sent();
    await harness.respondToForward(first!, failed("storage_failed", true));
    const [second] = await harness.sent();
    expect(second?.to).to.equal(harness.node(1));
    await harness.respondToForward(second!, { kind: "written", context: new Uint8Array(0) });
    expect((await put).kind).to.equal("written");
  });

  it("does not fail a write over after an error that every node would return", async () => {
    const harness = new CoordinatorHarness({ at: 4, members: makeMembers(5) });
    const put = harness.put("v");
    const [first] = await harness.sent();
    const error = failed("too_many_siblings");
    await harness.respondToForward(first!, error);
    expect(await put).to.deep.include(error);
    expect(await harness.sent()).to.deep.equal([]);
  });

  it("forwards a write to a fallback node if the only reachable owner cannot store it", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: makeMembers(5) });
    harness.unreachable.add(harness.node(1)).add(harness.node(2));
    const error = { kind: "failed", code: "read_only", message: "the disk is full" } as const;
    harness.localWrite = () => ({ merged: Promise.resolve(error), durable: Promise.resolve(error) });
    void harness.put("v");
    const [sent] = await harness.sent();
    expect(sent).to.include({ to: harness.node(3) });
    expect(forwarded(sent!).operation).to.equal("write");
  });

  it("forwards a request with a shorter timeout, so that a last-moment response still arrives in time", async () => {
    const harness = new CoordinatorHarness({ at: 4, members: makeMembers(5) });
    const put = harness.put("v", { timeoutMs: 1_000 });
    const [sent] = await harness.sent();
    expect(forwarded(sent!).request.options.timeoutMs).to.equal(950);
    await harness.advance(951);
    await harness.respondToForward(sent!, { kind: "written", context: new Uint8Array(0) });
    expect(await put).to.include({ kind: "written" });
  });

  it("rejects a forwarded write that arrives after the sender has failed over", async () => {
    const sender = new CoordinatorHarness({ at: 4, members: makeMembers(5) });
    void sender.put("v");
    const [sent] = await sender.sent();
    const owner = new CoordinatorHarness({ at: 0, members: makeMembers(5) });
    const from = sender.self;
    expect(owner.coordinator.forwarder.recordMessage(from, sender.monotonicMs)).to.equal(0);
    await owner.advance(10_000);
    expect(owner.coordinator.forwarder.recordMessage(from, sender.monotonicMs), "message age").to.equal(
      10_000,
    );
    const late = await owner.accept(from, forwardBody(sent!));
    expect(late).to.include({ code: "overloaded", maybeApplied: false });
    expect(await owner.sent(), "nothing was written").to.deep.equal([]);

    await sender.advance(10_000);
    void sender.put("w");
    const timelyRequest = (await sender.sent()).filter(({ request }) => request.kind === "forward").at(-1)!;
    void owner.accept(from, forwardBody(timelyRequest));
    expect((await owner.sent()).length).to.equal(2);
  });

  it("starts a delayed get only within the timeout that its sender specified", async () => {
    for (const { lateMs: elapsedMs, isStarted } of [
      { lateMs: 100, isStarted: true },
      { lateMs: 949, isStarted: true },
      { lateMs: 950, isStarted: false },
    ]) {
      const owner = new CoordinatorHarness({ at: 0, members: makeMembers(5) });
      const from = owner.node(4);
      owner.coordinator.forwarder.recordMessage(from, 0);
      await owner.advance(elapsedMs);
      const options = { r: undefined, w: undefined, pr: undefined, pw: undefined, timeoutMs: 950 };
      const get = { operation: "get", request: { ...CART, requestId: "get", options } } as const;
      const body = { ...get, timing: { sentAtMs: 0, failoverAfterMs: 75 } } as const;
      const response = owner.accept(from, body);
      expect((await owner.sent()).length, `${elapsedMs} ms late`).to.equal(isStarted ? 1 : 0);
      await owner.advance(950 - elapsedMs);
      const code = isStarted ? "quorum_unreachable" : "overloaded";
      expect(await response, `${elapsedMs} ms late`).to.include({ code });
    }
  });

  it("gives a forwarded write a start deadline of 600 ms after it was sent, and a local write none", async () => {
    const sender = new CoordinatorHarness({ at: 4, members: makeMembers(5) });
    void sender.put("v");
    const [sent] = await sender.sent();
    const owner = new CoordinatorHarness({ at: 0, members: makeMembers(5) });
    const deadlines: (number | undefined)[] = [];
    const { localWrite } = owner;
    owner.localWrite = (write) => {
      deadlines.push(write.startDeadlineMs);
      return localWrite(write);
    };
    owner.coordinator.forwarder.recordMessage(sender.self, sender.monotonicMs);
    await owner.advance(30);
    void owner.accept(sender.self, forwardBody(sent!));
    void owner.put("w");
    await owner.advance(0);
    expect(deadlines).to.deep.equal([600, undefined]);
  });

  it("fails a write over if it missed its start deadline in the disk queue, because it was definitely not applied", async () => {
    const owner = new CoordinatorHarness({ at: 0, members: makeMembers(5) });
    const late = { kind: "failed", code: "deadline_exceeded", message: "too late" } as const;
    owner.localWrite = () => ({ merged: Promise.resolve(late), durable: Promise.resolve(late) });
    const sender = new CoordinatorHarness({ at: 4, members: makeMembers(5) });
    const put = sender.put("v");
    const [sent] = await sender.sent();
    const response = await owner.accept(sender.self, forwardBody(sent!));
    expect(response).to.include({ code: "overloaded", maybeApplied: false });
    await sender.respondToForward(sent!, response);
    const [next] = await sender.sent();
    expect(next).to.include({ to: sender.node(1) });
    await sender.respondToForward(next!, { kind: "written", context: new Uint8Array(1) });
    expect((await put).kind).to.equal("written");
  });

  it("does not treat a peer's messages as late after its clock has restarted", async () => {
    const owner = new CoordinatorHarness({ at: 0, members: makeMembers(5) });
    const from = owner.node(4);
    owner.coordinator.forwarder.recordMessage(from, 1_000_000);
    owner.coordinator.forwarder.disconnected(from);
    const sender = new CoordinatorHarness({ at: 4, members: makeMembers(5) });
    void sender.put("v");
    const [sent] = await sender.sent();
    void owner.accept(from, forwardBody(sent!));
    expect((await owner.sent()).length).to.equal(2);
  });

  it("reports a write as possibly applied if the storage thread crashed during it", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: makeMembers(5) });
    const lost = { kind: "failed", code: "storage_lost", message: "the writer crashed" } as const;
    harness.localWrite = () => ({ merged: Promise.resolve(lost), durable: Promise.resolve(lost) });
    expect(await harness.put("v")).to.include({ code: "storage_failed", maybeApplied: true });
    expect(await harness.sent()).to.deep.equal([]);
  });

  it("forwards writes while its disk queue is too slow, and rejects writes forwarded to it", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: makeMembers(5) });
    harness.oldestWriteMs = 60_000;
    void harness.put("v");
    const [sent] = await harness.sent();
    expect(sent).to.include({ to: harness.node(1) });
    const error = await harness.accept(harness.node(4), forwardBody(sent!));
    expect(error).to.include({ code: "overloaded", maybeApplied: false });
  });
});
