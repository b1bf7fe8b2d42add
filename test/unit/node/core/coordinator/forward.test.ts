import { expect } from "chai";
import { MalformedBytes } from "../../../../../node/core/codec/bytes.ts";
import {
  FORWARD,
  type ForwardedRequest,
  type OperationResult,
} from "../../../../../node/core/coordinator/forward-messages.ts";
import { QueueingDelayEstimator } from "../../../../../node/core/coordinator/forward.ts";
import type { AssignedWrite } from "../../../../../node/core/coordinator/put.ts";
import type { RequestError, RequestErrorCode } from "../../../../../node/core/coordinator/types.ts";
import { isError } from "../../../../../node/core/errors.ts";
import type { NodeId } from "../../../../../node/core/node-id.ts";
import { FIRST_RING_VERSION, positionOf } from "../../../../../node/core/ring/ring.ts";
import {
  decodeBody,
  encodeRequest,
  encodeResponse,
  decodeEnvelope,
} from "../../../../../node/core/rpc/messages.ts";
import { REPLICATE } from "../../../../../node/core/rpc/replica-endpoints.ts";
import { decodeRecord } from "../../../../../node/core/version/codec.ts";
import { verifyContext } from "../../../../../node/core/version/context.ts";
import {
  covers,
  emptyVectorClock,
  parseActorId,
  withDot,
} from "../../../../../node/core/version/vector-clock.ts";
import { makeMembers } from "../../../../support/virtual/ring-fixtures.ts";
import { requestOf } from "../../../../support/virtual/rpc-fixtures.ts";
import {
  CART,
  CoordinatorHarness,
  hash,
  type SentRequest,
  replicaRead,
} from "../../../../support/virtual/coordinator-harness.ts";

const written: OperationResult = { kind: "written", context: new Uint8Array(0) };

function failed(code: RequestErrorCode, maybeApplied = false): RequestError {
  return { kind: "failed", code, message: code, maybeApplied, context: new Uint8Array(0) };
}

function forwards(sent: readonly SentRequest[]): SentRequest[] {
  return sent.filter(({ request }) => request.kind === "forward");
}

function assignedVersionOf({
  request,
}: SentRequest): Pick<AssignedWrite, "dot" | "modifiedMs" | "requestHash"> {
  const body = request.kind === "forward" ? request.body : undefined;
  if (body?.operation !== "write") throw new Error(`unexpected ${request.kind} request`);
  const { dot, modifiedMs, requestHash } = body.request;
  return { dot, modifiedMs, requestHash };
}

/** The last of seven nodes (three owners, four fallbacks) receives the request. */
function startNonOwner(): CoordinatorHarness {
  return new CoordinatorHarness({ at: 6, members: makeMembers(7) });
}

describe("failover", () => {
  it("fails a write over to the next owner if the first owner does not respond", async () => {
    const harness = startNonOwner();
    const put = harness.put("v");
    const [first] = await harness.sent();
    await harness.advance(39);
    expect(await harness.sent(), "the failover delay has not passed yet").to.deep.equal([]);
    await harness.advance(1);
    const [second] = await harness.sent();
    expect([first!.to, second!.to]).to.deep.equal([harness.node(0), harness.node(1)]);
    await harness.respondToForward(second!, written);
    expect((await put).kind).to.equal("written");
  });

  it("coordinates a write itself if it reaches PW owners, but they do not reach each other", async () => {
    const harness = startNonOwner();
    void harness.put("v", { pw: 2 });
    const [first] = await harness.sent();
    await harness.respondToForward(first!, failed("quorum_unreachable", true));
    const replicas = (await harness.sent()).filter(({ request }) => request.kind === "replicate");
    expect(replicas.map(({ to }) => to)).to.include.members([harness.node(0), harness.node(1)]);
  });

  it("sends the same dot, timestamp and request hash to every node that may execute a write", async () => {
    const harness = startNonOwner();
    void harness.put("v");
    const [first] = await harness.sent();
    await harness.advance(40);
    const [second] = await harness.sent();
    harness.monotonicMs += 5;
    await harness.advance(40);
    const replication = (await harness.sent()).find(({ request }) => request.kind === "replicate");
    if (replication?.request.kind !== "replicate") throw new Error("the write was not replicated");
    const [sibling] = decodeRecord(replication.request.body.record).siblings;
    const versions = [
      assignedVersionOf(first!),
      assignedVersionOf(second!),
      { dot: sibling!.dot, modifiedMs: sibling!.modifiedMs, requestHash: sibling!.requestHash },
    ];
    expect(versions[1]).to.deep.equal(versions[0]);
    expect(versions[2]).to.deep.equal(versions[0]);
  });

  it("returns a context with the write's dot if no node reports a result", async () => {
    const harness = startNonOwner();
    const put = harness.put("v", { timeoutMs: 100 });
    const [first] = await harness.sent();
    await harness.advance(100);
    const result = await put;
    expect(result).to.include({ kind: "failed", maybeApplied: true });
    const verification = verifyContext(
      result.context,
      { clusterId: "test", position: positionOf(CART, hash) },
      hash,
    );
    expect(
      !isError(verification) && covers(verification.vectorClock, assignedVersionOf(first!).dot),
    ).to.equal(true);
  });

  it("accepts the first owner's late response after failing over to the second", async () => {
    const harness = startNonOwner();
    const put = harness.put("v");
    const [first] = await harness.sent();
    await harness.advance(40);
    await harness.sent();
    await harness.respondToForward(first!, written);
    expect((await put).kind).to.equal("written");
  });

  it("coordinates locally after two unresponsive owners, and sends hedged writes to fallback nodes immediately", async () => {
    const harness = startNonOwner();
    const put = harness.put("v");
    await harness.advance(79);
    await harness.sent();
    await harness.advance(1);
    const replicated = (await harness.sent()).filter(({ request }) => request.kind === "replicate");
    const hintFor = replicated.map(({ to, request }) =>
      request.kind === "replicate" ? [to, ...request.body.hintFor] : [],
    );
    // This node holds the hint for the first unresponsive owner itself.
    expect(hintFor).to.deep.equal([
      [harness.node(0)],
      [harness.node(1)],
      [harness.node(2)],
      [harness.node(3), harness.node(1)],
    ]);
    await harness.ack(replicated[3]!);
    expect((await put).kind, "succeeds without any owner").to.equal("written");
    expect(harness.monotonicMs).to.be.below(100);
  });

  it("responds within 500 ms at the maximum delays when all owners and one fallback node drop every message", async () => {
    const harness = startNonOwner();
    harness.typicalMs.replicate = 2_000;
    const startMs = harness.monotonicMs;
    let endMs = Infinity;
    void harness.put("v").then(({ kind }) => {
      if (kind === "written") endMs = harness.monotonicMs;
    });
    const dropping = new Set([0, 1, 2, 3].map((i) => harness.node(i)));
    for (let ms = 0; ms < 600; ms += 5) {
      for (const request of await harness.sent()) {
        if (request.request.kind === "replicate" && !dropping.has(request.to)) await harness.ack(request);
      }
      await harness.advance(5);
    }
    expect(endMs - startMs, "the delays were at their maximum").to.be.above(375);
    expect(endMs - startMs).to.be.below(480);
  });

  it("waits longer for an owner that responds to other calls, because it is busy rather than down", async () => {
    const harness = startNonOwner();
    void harness.get({ r: 1 });
    void harness.put("v");
    const [get] = await harness.sent();
    await harness.advance(30);
    await harness.respondToForward(get!, failed("quorum_unreachable"));
    await harness.advance(35);
    expect(forwards(await harness.sent()), "the 40 ms failover delay has passed").to.deep.equal([]);
    await harness.advance(20);
    expect(forwards(await harness.sent()).map(({ to }) => to)).to.deep.equal([harness.node(1)]);
  });

  it("probes an owner before failing over, and waits up to 900 ms while the owner is responsive", async () => {
    const harness = startNonOwner();
    const bytes = new Uint8Array(16);
    void harness.put("v");
    await harness.sent();
    await harness.advance(25);
    expect(harness.probed).to.deep.equal([harness.node(0)]);
    for (let ms = 25; ms < 885; ms += 20) {
      const body = { position: bytes, record: bytes, hintFor: [] };
      void harness.rpc.call(
        harness.node(0),
        REPLICATE,
        { body, ringVersion: FIRST_RING_VERSION },
        { timeoutMs: 60_000, priority: "foreground" },
      );
      const sent = await harness.sent();
      expect(forwards(sent), `after ${ms} ms`).to.deep.equal([]);
      await harness.ack(sent[0]!);
      await harness.advance(20);
    }
    expect(harness.probed.length, "the owner has responded to other calls since").to.be.below(3);
    await harness.advance(60);
    expect(forwards(await harness.sent()).map(({ to }) => to)).to.deep.equal([harness.node(1)]);
  });

  it("tries slow owners last", async () => {
    const harness = startNonOwner();
    harness.slow.add(harness.node(0));
    void harness.put("v");
    expect((await harness.sent())[0]!.to).to.equal(harness.node(1));
  });

  it("fails over immediately if an owner disconnects or its send window is full", async () => {
    const harness = startNonOwner();
    harness.full.add(harness.node(0));
    const put = harness.put("v");
    const [second] = await harness.sent();
    expect(second!.to).to.equal(harness.node(1));
    harness.rpc.disconnected(harness.node(1));
    const [third] = await harness.sent();
    expect(third!.to).to.equal(harness.node(2));
    await harness.respondToForward(third!, written);
    expect((await put).kind).to.equal("written");
  });

  it("fails only after all candidates have failed, and reports that a disconnected node may have applied the write", async () => {
    const harness = new CoordinatorHarness({ at: 4, members: makeMembers(5) });
    harness.unreachable.add(harness.node(2)).add(harness.node(3));
    const readOnly = { kind: "failed", code: "read_only", message: "the disk is full" } as const;
    harness.localWrite = () => ({ merged: Promise.resolve(readOnly), durable: Promise.resolve(readOnly) });
    const put = harness.put("v");
    const [first] = await harness.sent();
    await harness.advance(40);
    const [second] = await harness.sent();
    await harness.respondToForward(second!, failed("read_only"));
    harness.rpc.disconnected(first!.to);
    expect(await put).to.include({ code: "coordinator_lost", maybeApplied: true });
  });

  it("tries every member while disks are full, but only one fallback node under overload", async () => {
    for (const [code, expectedAttempts] of [
      ["read_only", 6],
      ["overloaded", 3],
    ] as const) {
      const harness = new CoordinatorHarness({ at: 0, members: makeMembers(7) });
      const readOnly = { kind: "failed", code: "read_only", message: "the disk is full" } as const;
      harness.localWrite = () => ({ merged: Promise.resolve(readOnly), durable: Promise.resolve(readOnly) });
      const put = harness.put("v");
      const receivers = [];
      for (let [request] = await harness.sent(); request !== undefined; [request] = await harness.sent()) {
        receivers.push(request.to);
        await harness.respondToForward(request, failed(code));
      }
      expect(receivers).to.deep.equal(
        Array.from({ length: expectedAttempts }, (_, i) => harness.node(i + 1)),
      );
      expect(await put).to.include({ code });
    }
  });

  it("does not report a rejection while an unresponsive owner may be executing the write", async () => {
    const harness = startNonOwner();
    const put = harness.put("v");
    await harness.sent();
    await harness.advance(40);
    const [second] = await harness.sent();
    await harness.respondToForward(second!, failed("too_many_siblings"));
    expect(await put).to.include({ code: "coordinator_lost", maybeApplied: true });
  });

  it("does not report a rejection if another owner started the write and failed earlier", async () => {
    const harness = startNonOwner();
    const put = harness.put("v");
    const [first] = await harness.sent();
    await harness.advance(40);
    const [second] = await harness.sent();
    await harness.respondToForward(second!, failed("quorum_unreachable", true));
    await harness.respondToForward(first!, failed("too_many_siblings"));
    expect(await put).to.include({ code: "coordinator_lost", maybeApplied: true });
  });

  it("lets a get fail over like a put, and reads the replicas itself after two unresponsive owners", async () => {
    const harness = startNonOwner();
    const get = harness.get({ r: 1 });
    await harness.advance(40);
    expect(forwards(await harness.sent()).map(({ to }) => to)).to.deep.equal([
      harness.node(0),
      harness.node(1),
    ]);
    await harness.advance(40);
    const [read] = await harness.sent();
    expect(read!.to, "skips the unresponsive owners").to.equal(harness.node(2));
    await harness.respondToRead(read!, replicaRead({ text: "v" }, "record"));
    expect(await get).to.include({ kind: "read", ownersResponded: 1 });
  });

  it("reads before forwarding a delete, so that a second coordinator does not delete a later write", async () => {
    const harness = startNonOwner();
    void harness.delete("d", { r: 1 });
    const [read] = await harness.sent();
    expect(read!.request.kind).to.equal("read");
    await harness.respondToRead(read!, replicaRead({ text: "v" }, "record"));
    const [first] = await harness.sent();
    await harness.advance(40);
    const [second] = await harness.sent();
    for (const sent of [first!, second!]) {
      if (sent.request.kind !== "forward") throw new Error("the delete was not forwarded");
      const body = sent.request.body;
      if (body.operation !== "write") throw new Error(body.operation);
      expect(body.request.tombstone).to.equal(true);
      expect(body.request.seen.vector.length).to.be.above(0);
    }
  });
});

const bytes = (text: string) => new Uint8Array(Buffer.from(text));
const options = { r: undefined, w: 1, pr: 0, pw: undefined, timeoutMs: 1_500 };
const common = { bucket: bytes("carts"), key: bytes("a/b\0"), options };

const timing = { sentAtMs: 123_456_789_012, failoverAfterMs: 40 };

const write = {
  ...common,
  requestHash: "0123456789abcdef",
  firstSentMs: undefined,
  seen: emptyVectorClock,
  hasContext: false,
  seenUntilMs: 0,
  expiry: undefined,
  originMs: undefined,
  deletedMs: undefined,
  rank: undefined,
  replacedRank: undefined,
  dot: { actor: parseActorId("00000000000000aa#7"), n: 3 },
  modifiedMs: 1_700_000_000_000,
  tombstone: false,
  contentType: "text/plain",
  value: bytes("v"),
};
const seen = withDot(emptyVectorClock, { actor: parseActorId("00000000000000bb#1"), n: 2 });

const requests: ForwardedRequest[] = [
  { operation: "get", request: { ...common, requestId: "req-1" } },
  { operation: "renew", request: { ...common, requestId: "req-1", ttlMs: 1_800_000, marginMs: 7 } },
  { operation: "write", request: write },
  { operation: "write", request: { ...write, expiry: { expiresAtMs: 60_000, renewableUntilMs: 3_600_000 } } },
  {
    operation: "write",
    request: { ...write, seen, seenUntilMs: Infinity, firstSentMs: 1_699_999_999_000, originMs: 5 },
  },
  { operation: "write", request: { ...write, seen, hasContext: true, contentType: "", value: bytes("") } },
  {
    operation: "write",
    request: {
      ...write,
      seen,
      tombstone: true,
      deletedMs: 4,
      rank: { era: 1, ms: 2, tieBreak: 3, step: 4 },
      contentType: "",
      value: bytes(""),
    },
  },
];

function encodeForward(request: ForwardedRequest): Uint8Array {
  return encodeRequest(
    FORWARD,
    { call: 1, remainingMs: 1 },
    { ringVersion: FIRST_RING_VERSION, body: { ...request, timing } },
  );
}

describe("forwarded message codec", () => {
  for (const request of requests) {
    it(`round-trips a ${request.operation} request (${JSON.stringify(request).length} characters as JSON)`, () => {
      expect(requestOf(FORWARD, encodeForward(request)).body).to.deep.equal({ ...request, timing });
    });
  }

  it("round-trips every kind of result", () => {
    const plain = {
      dot: { actor: parseActorId("00000000000000cc#4"), n: 9 },
      contentType: "text/plain",
      modifiedMs: 1_700_000_000_000,
      value: bytes("v"),
    };
    const sibling = { ...plain, lifetime: { expiresAtMs: Infinity, renewableUntilMs: Infinity } };
    const expiring = {
      ...plain,
      lifetime: { expiresAtMs: 1_700_000_060_000, renewableUntilMs: 1_700_000_600_000 },
    };
    for (const result of [
      { kind: "written" as const, context: bytes("ctx"), expiresAtMs: undefined, etag: undefined },
      { kind: "written" as const, context: bytes("ctx"), expiresAtMs: 1_700_000_060_000, etag: "a.1" },
      { kind: "renewed" as const, expiresAtMs: 1_700_000_060_000 },
      { kind: "read" as const, context: undefined, siblings: [], ownersResponded: 1, ownersTotal: 3 },
      { kind: "read" as const, context: bytes(""), siblings: [], ownersResponded: 1, ownersTotal: 3 },
      {
        kind: "read" as const,
        context: bytes("x"),
        siblings: [sibling, expiring],
        ownersResponded: 2,
        ownersTotal: 3,
      },
      {
        kind: "failed" as const,
        code: "read_only" as const,
        message: "full",
        etag: undefined,
        maybeApplied: false,
        context: bytes(""),
      },
    ]) {
      const reader = decodeEnvelope(encodeResponse(FORWARD.response, 1, result)).reader;
      expect(decodeBody(FORWARD.response, reader)).to.deep.equal(result);
    }
  });

  it("rejects a message that is truncated at any byte", () => {
    const encoded = encodeForward(requests[0]!);
    for (let length = 0; length < encoded.length; length++) {
      expect(() => requestOf(FORWARD, encoded.subarray(0, length)), `${length} bytes`).to.throw(
        MalformedBytes,
      );
    }
  });
});

const PEER = "00000000-0000-4000-8000-000000000001" as NodeId;
const OTHER = "00000000-0000-4000-8000-000000000002" as NodeId;
/** How far the sender's clock is behind this node's clock. */
const BEHIND_MS = 777_000;

function observeArrival(
  ages: QueueingDelayEstimator,
  from: NodeId,
  sentAtMs: number,
  transitMs: number,
): number {
  return ages.observe(from, sentAtMs, sentAtMs + BEHIND_MS + transitMs);
}

describe("QueueingDelayEstimator", () => {
  it("measures how much longer a message took than the sender's fastest one", () => {
    const ages = new QueueingDelayEstimator();
    expect(observeArrival(ages, PEER, 0, 3)).to.equal(0);
    expect(observeArrival(ages, PEER, 100, 1)).to.equal(0);
    expect(observeArrival(ages, PEER, 200, 401)).to.equal(400);
    expect(observeArrival(ages, OTHER, 200, 401), "another peer").to.equal(0);
  });

  it("reports the true ages of a burst of messages that were delayed for up to a minute", () => {
    const ages = new QueueingDelayEstimator();
    observeArrival(ages, PEER, 0, 1);
    const burst = [1_000, 20_000, 59_000].map((sentAtMs) => ages.observe(PEER, sentAtMs, 61_001 + BEHIND_MS));
    expect(burst).to.deep.equal([60_000, 41_000, 2_000]);
  });

  it("adapts to a lasting increase in latency or to clock drift", () => {
    const ages = new QueueingDelayEstimator();
    observeArrival(ages, PEER, 0, 1);
    const observedAges = Array.from({ length: 200 }, (_, i) => observeArrival(ages, PEER, 100 * (i + 1), 51));
    expect(observedAges[0]).to.equal(50);
    expect(observedAges.at(-1)).to.equal(0);
  });

  it("starts over for a peer that has disconnected", () => {
    const ages = new QueueingDelayEstimator();
    observeArrival(ages, PEER, 1_000_000, 1);
    ages.reset(PEER);
    expect(observeArrival(ages, PEER, 0, 1)).to.equal(0);
  });
});
