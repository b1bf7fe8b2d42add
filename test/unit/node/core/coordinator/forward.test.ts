import { expect } from "chai";
import { ByteReader, MalformedBytes } from "../../../../../node/core/codec/bytes.ts";
import {
  FORWARD,
  type ForwardedRequest,
  MessageAges,
  type Outcome,
} from "../../../../../node/core/coordinator/forward.ts";
import type { HandedName } from "../../../../../node/core/coordinator/put.ts";
import type { Failure, FailureCode } from "../../../../../node/core/coordinator/types.ts";
import type { NodeId } from "../../../../../node/core/node-id.ts";
import { FORMED, positionOf } from "../../../../../node/core/ring/ring.ts";
import {
  decodeBody,
  encodeRequest,
  encodeResponse,
  RESPONSE_HEADER_BYTES,
} from "../../../../../node/core/rpc/messages.ts";
import { REPLICATE } from "../../../../../node/core/rpc/replica-endpoints.ts";
import { decodeRecord } from "../../../../../node/core/version/codec.ts";
import { openContext } from "../../../../../node/core/version/context.ts";
import {
  covers,
  emptyVectorClock,
  parseActorId,
  withDot,
} from "../../../../../node/core/version/vector-clock.ts";
import { membersOf } from "../reconfig/made-ring.ts";
import { requestOf } from "../rpc/rpc-fixtures.ts";
import { CART, CoordinatorHarness, forwardedPut, hash, type SentRequest, shownCopy } from "./coordinator-harness.ts";

const written: Outcome = { kind: "written", context: new Uint8Array(0) };

function failed(code: FailureCode, maybeApplied = false): Failure {
  return { kind: "failed", code, message: code, maybeApplied, context: new Uint8Array(0) };
}

function forwards(sent: readonly SentRequest[]): SentRequest[] {
  return sent.filter(({ request }) => request.kind === "forward");
}

function requestIdOf({ request }: SentRequest): string {
  if (request.kind !== "forward") throw new Error(`a ${request.kind} request`);
  return request.body.request.requestId;
}

function handedOf({ request }: SentRequest): HandedName {
  const asked = request.kind === "forward" ? request.body : undefined;
  if (asked?.operation !== "write") throw new Error(`a ${request.kind} request`);
  return asked.request.handed;
}

/**
 * The last of seven nodes (three owners, four fallbacks) receives the request. Recent responses were fast.
 */
async function harnessOutside(): Promise<CoordinatorHarness> {
  const harness = new CoordinatorHarness({ at: 6, members: membersOf(7) });
  await forwardAnswered(harness);
  return harness;
}

async function forwardAnswered(harness: CoordinatorHarness): Promise<void> {
  void harness.rpc.call(harness.node(0), FORWARD, { planned: FORMED, body: forwardedPut("v") }, { timeoutMs: 1_000 });
  for (const sent of await harness.sent()) await harness.reply(sent, written);
}

describe("request route", () => {
  it("hands a write that its owner is silent about on to the next owner, under the same request id", async () => {
    const harness = await harnessOutside();
    const put = harness.put("v");
    const [first] = await harness.sent();
    await harness.advance(39);
    expect(await harness.sent(), "the owner has the hand-on delay").to.deep.equal([]);
    await harness.advance(1);
    const [second] = await harness.sent();
    expect([first!.to, second!.to]).to.deep.equal([harness.node(0), harness.node(1)]);
    expect(requestIdOf(second!)).to.equal(requestIdOf(first!));
    await harness.reply(second!, written);
    expect((await put).kind).to.equal("written");
  });

  it("gives the same dot and time to every node that may carry a write out", async () => {
    const harness = await harnessOutside();
    void harness.put("v");
    const [first] = await harness.sent();
    await harness.advance(40);
    const [second] = await harness.sent();
    harness.nowMs += 5;
    await harness.advance(40);
    const own = (await harness.sent()).find(({ request }) => request.kind === "replicate");
    if (own?.request.kind !== "replicate") throw new Error("not replicated");
    const [sibling] = decodeRecord(own.request.body.record).siblings;
    const names = [
      handedOf(first!),
      handedOf(second!),
      { dot: sibling!.dot, modifiedMs: sibling!.modifiedMs },
    ];
    expect(names[1]).to.deep.equal(names[0]);
    expect(names[2]).to.deep.equal(names[0]);
  });

  it("names the write in the answer where nobody says what became of it", async () => {
    const harness = await harnessOutside();
    const put = harness.put("v", { timeoutMs: 100 });
    const [first] = await harness.sent();
    await harness.advance(100);
    const outcome = await put;
    expect(outcome).to.include({ kind: "failed", maybeApplied: true });
    const opened = openContext(
      outcome.context,
      { clusterId: "test", position: positionOf(CART, hash) },
      hash,
    );
    expect(opened.ok && covers(opened.coverage, handedOf(first!).dot)).to.equal(true);
  });

  it("waits longest before anything was answered: everything is cold then", async () => {
    const harness = new CoordinatorHarness({ at: 6, members: membersOf(7) });
    void harness.put("v");
    await harness.advance(74);
    expect(forwards(await harness.sent()).length).to.equal(1);
    await harness.advance(1);
    expect(forwards(await harness.sent()).length).to.equal(1);
  });

  it("takes the first owner's late answer as well as the second one's", async () => {
    const harness = await harnessOutside();
    const put = harness.put("v");
    const [first] = await harness.sent();
    await harness.advance(40);
    await harness.sent();
    await harness.reply(first!, written);
    expect((await put).kind).to.equal("written");
  });

  it("coordinates here after two silences, and gives the silent owners' copies to stand-ins at once", async () => {
    const harness = await harnessOutside();
    const put = harness.put("v");
    await harness.advance(79);
    await harness.sent();
    await harness.advance(1);
    const replicated = (await harness.sent()).filter(({ request }) => request.kind === "replicate");
    const hintFor = replicated.map(({ to, request }) =>
      request.kind === "replicate" ? [to, ...request.body.hintFor] : [],
    );
    // This node holds the hint for the first unresponsive owner itself.
    expect(hintFor).to.deep.equal([[harness.node(0)], [harness.node(1)], [harness.node(2)], [harness.node(3), harness.node(1)]]);
    await harness.ack(replicated[3]!);
    expect((await put).kind, "without any owner").to.equal("written");
    expect(harness.nowMs).to.be.below(100);
  });

  it("answers within 500 ms when every owner and a stand-in drop what they get, at the longest delays", async () => {
    const harness = await harnessOutside();
    // Make recent responses slow, so that all delays are at their maximum.
    const bytes = new Uint8Array(16);
    const limits = { timeoutMs: 60_000, lane: "foreground" } as const;
    const body = { position: bytes, record: bytes, hintFor: [] };
    void harness.rpc.call(harness.node(0), REPLICATE, { body, planned: FORMED }, limits);
    void harness.rpc.call(harness.node(0), FORWARD, { body: forwardedPut("v"), planned: FORMED }, limits);
    const slow = await harness.sent();
    await harness.advance(2_000);
    await harness.ack(slow[0]!);
    await harness.reply(slow[1]!, written);

    const startMs = harness.nowMs;
    let endMs = Infinity;
    void harness.put("v").then(({ kind }) => {
      if (kind === "written") endMs = harness.nowMs;
    });
    const dropping = new Set([0, 1, 2, 3].map((i) => harness.node(i)));
    for (let ms = 0; ms < 600; ms += 5) {
      for (const request of await harness.sent()) {
        if (request.request.kind === "replicate" && !dropping.has(request.to)) await harness.ack(request);
      }
      await harness.advance(5);
    }
    expect(endMs - startMs, "delays were at their bounds").to.be.above(375);
    expect(endMs - startMs).to.be.below(480);
  });

  it("waits longer for an owner that answers others: it is busy, not gone", async () => {
    const harness = await harnessOutside();
    void harness.get({ r: 1 });
    void harness.put("v");
    const [get] = await harness.sent();
    await harness.advance(30);
    await harness.reply(get!, failed("quorum_unreachable"));
    await harness.advance(35);
    expect(forwards(await harness.sent()), "40 ms have passed").to.deep.equal([]);
    await harness.advance(20);
    expect(forwards(await harness.sent()).map(({ to }) => to)).to.deep.equal([harness.node(1)]);
  });

  it("asks for a sign of life before it calls an owner silent, and waits while there is one, up to 900 ms", async () => {
    const harness = await harnessOutside();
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
        { body, planned: FORMED },
        { timeoutMs: 60_000, lane: "foreground" },
      );
      const asked = await harness.sent();
      expect(forwards(asked), `after ${ms} ms`).to.deep.equal([]);
      await harness.ack(asked[0]!);
      await harness.advance(20);
    }
    expect(harness.probed.length, "it has answered others since").to.be.below(3);
    await harness.advance(60);
    expect(forwards(await harness.sent()).map(({ to }) => to)).to.deep.equal([harness.node(1)]);
  });

  it("asks for no sign of life for a get, which may be done twice", async () => {
    const harness = await harnessOutside();
    void harness.get({ r: 1 });
    await harness.advance(39);
    expect(harness.probed).to.deep.equal([]);
  });

  it("asks slow owners after the others", async () => {
    const harness = await harnessOutside();
    harness.slow.add(harness.node(0));
    void harness.put("v");
    expect((await harness.sent())[0]!.to).to.equal(harness.node(1));
  });

  it("goes on at once where an owner is lost or its window is full", async () => {
    const harness = await harnessOutside();
    harness.full.add(harness.node(0));
    const put = harness.put("v");
    const [second] = await harness.sent();
    expect(second!.to).to.equal(harness.node(1));
    harness.rpc.disconnected(harness.node(1));
    const [third] = await harness.sent();
    expect(third!.to).to.equal(harness.node(2));
    await harness.reply(third!, written);
    expect((await put).kind).to.equal("written");
  });

  it("fails only when all have failed, and knows that a lost node may have applied the write", async () => {
    const harness = new CoordinatorHarness({ at: 4, members: membersOf(5) });
    await forwardAnswered(harness);
    harness.unreachable.add(harness.node(2)).add(harness.node(3));
    const readOnly = { ok: false, code: "read_only", message: "the disk is full" } as const;
    harness.ownWrite = () => ({ merged: Promise.resolve(readOnly), durable: Promise.resolve(readOnly) });
    const put = harness.put("v");
    const [first] = await harness.sent();
    await harness.advance(40);
    const [second] = await harness.sent();
    await harness.reply(second!, failed("read_only"));
    harness.rpc.disconnected(first!.to);
    expect(await put).to.include({ code: "coordinator_lost", maybeApplied: true });
  });

  it("tries every member while disks are full, but only one fallback node under overload", async () => {
    for (const [code, tried] of [
      ["read_only", 6],
      ["overloaded", 3],
    ] as const) {
      const harness = new CoordinatorHarness({ at: 0, members: membersOf(7) });
      const readOnly = { ok: false, code: "read_only", message: "the disk is full" } as const;
      harness.ownWrite = () => ({ merged: Promise.resolve(readOnly), durable: Promise.resolve(readOnly) });
      const put = harness.put("v");
      const receivers = [];
      for (let [request] = await harness.sent(); request !== undefined; [request] = await harness.sent()) {
        receivers.push(request.to);
        await harness.reply(request, failed(code));
      }
      expect(receivers).to.deep.equal(Array.from({ length: tried }, (_, i) => harness.node(i + 1)));
      expect(await put).to.include({ code });
    }
  });

  it("does not call a write refused that a silent owner may be applying", async () => {
    const harness = await harnessOutside();
    const put = harness.put("v");
    await harness.sent();
    await harness.advance(40);
    const [second] = await harness.sent();
    await harness.reply(second!, failed("too_many_siblings"));
    expect(await put).to.include({ code: "too_many_siblings", maybeApplied: true });
  });

  it("nor one that another owner began and could not end: the first to refuse it answered last", async () => {
    const harness = await harnessOutside();
    const put = harness.put("v");
    const [first] = await harness.sent();
    await harness.advance(40);
    const [second] = await harness.sent();
    await harness.reply(second!, failed("quorum_unreachable", true));
    await harness.reply(first!, failed("too_many_siblings"));
    expect(await put).to.include({ code: "too_many_siblings", maybeApplied: true });
  });

  it("hands a get on like a put, and reads the replicas itself after two silences", async () => {
    const harness = await harnessOutside();
    const get = harness.get({ r: 1 });
    await harness.advance(40);
    expect(forwards(await harness.sent()).map(({ to }) => to)).to.deep.equal([harness.node(0), harness.node(1)]);
    await harness.advance(40);
    const [read] = await harness.sent();
    expect(read!.to, "not one of those that are silent").to.equal(harness.node(2));
    await harness.show(read!, shownCopy({ text: "v" }, "record"));
    expect(await get).to.include({ kind: "read", ownersAnswered: 1 });
  });

  it("reads before it hands a delete on, so that no second coordinator deletes what came meanwhile", async () => {
    const harness = await harnessOutside();
    void harness.delete("d", { r: 1 });
    const [read] = await harness.sent();
    expect(read!.request.kind).to.equal("read");
    await harness.show(read!, shownCopy({ text: "v" }, "record"));
    const [first] = await harness.sent();
    await harness.advance(40);
    const [second] = await harness.sent();
    for (const sent of [first!, second!]) {
      if (sent.request.kind !== "forward") throw new Error("not forwarded");
      const asked = sent.request.body;
      if (asked.operation !== "write") throw new Error(asked.operation);
      expect(asked.request.tombstone).to.equal(true);
      expect(asked.request.seen.vector.size).to.be.above(0);
    }
  });
});

const bytes = (text: string) => new Uint8Array(Buffer.from(text));
const options = { r: undefined, w: 1, pr: 0, pw: undefined, timeoutMs: 1_500 };
const common = { bucket: bytes("carts"), key: bytes("a/b\0"), requestId: "req-1", options };

const timing = { sentAtMs: 123_456_789_012, beginWithinMs: 40 };

const write = {
  ...common,
  seen: emptyVectorClock,
  seenUntilMs: 0,
  timeToLive: undefined,
  stampMs: undefined,
  originMs: undefined,
  handed: { dot: { actor: parseActorId("00000000000000aa#7"), n: 3 }, modifiedMs: 1_700_000_000_000 },
  tombstone: false,
  contentType: "text/plain",
  value: bytes("v"),
};
const seen = withDot(emptyVectorClock, { actor: parseActorId("00000000000000bb#1"), n: 2 });

const requests: ForwardedRequest[] = [
  { operation: "get", request: { ...common, isLww: false } },
  { operation: "renew", request: { ...common, isLww: true, ttlMs: 1_800_000 } },
  { operation: "write", request: write },
  { operation: "write", request: { ...write, timeToLive: { ttlMs: 60_000, maxAgeMs: 3_600_000 } } },
  {
    operation: "write",
    request: { ...write, seen, seenUntilMs: Infinity, stampMs: 1_700_000_000_001, originMs: 5 },
  },
  { operation: "write", request: { ...write, seen, contentType: "", value: bytes("") } },
  { operation: "write", request: { ...write, seen, tombstone: true, contentType: "", value: bytes("") } },
];

function messageOf(request: ForwardedRequest): Uint8Array {
  return encodeRequest(
    FORWARD,
    { call: 1, remainingMs: 1 },
    { planned: FORMED, body: { ...request, timing } },
  );
}

describe("forwarding", () => {
  for (const request of requests) {
    it(`carries a ${request.operation} unchanged: ${JSON.stringify(request).length}`, () => {
      expect(requestOf(FORWARD, messageOf(request)).body).to.deep.equal({ ...request, timing });
    });
  }

  it("keeps every kind of outcome", () => {
    const plain = {
      dot: { actor: parseActorId("00000000000000cc#4"), n: 9 },
      contentType: "text/plain",
      modifiedMs: 1_700_000_000_000,
      value: bytes("v"),
    };
    const sibling = { ...plain, lifetime: { expiresAtMs: Infinity } };
    const expiring = { ...plain, lifetime: { expiresAtMs: 1_700_000_060_000 } };
    for (const outcome of [
      { kind: "written" as const, context: bytes("ctx"), expiresAtMs: undefined },
      { kind: "written" as const, context: bytes("ctx"), expiresAtMs: 1_700_000_060_000 },
      { kind: "renewed" as const, expiresAtMs: 1_700_000_060_000 },
      { kind: "read" as const, context: bytes(""), siblings: [], ownersAnswered: 1, ownersTotal: 3 },
      {
        kind: "read" as const,
        context: bytes("x"),
        siblings: [sibling, expiring],
        ownersAnswered: 2,
        ownersTotal: 3,
      },
      {
        kind: "failed" as const,
        code: "read_only" as const,
        message: "full",
        maybeApplied: false,
        context: bytes(""),
      },
    ]) {
      const reader = new ByteReader(encodeResponse(FORWARD.response, 1, outcome), RESPONSE_HEADER_BYTES);
      expect(decodeBody(FORWARD.response, reader)).to.deep.equal(outcome);
    }
  });

  it("refuses bytes that are cut short anywhere before the value", () => {
    const encoded = messageOf(requests[0]!);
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

function arrival(ages: MessageAges, from: NodeId, sentAtMs: number, tookMs: number): number {
  return ages.observe(from, sentAtMs, sentAtMs + BEHIND_MS + tookMs);
}

describe("message ages", () => {
  it("measures how much longer a message took than the quickest one of its sender", () => {
    const ages = new MessageAges();
    expect(arrival(ages, PEER, 0, 3)).to.equal(0);
    expect(arrival(ages, PEER, 100, 1)).to.equal(0);
    expect(arrival(ages, PEER, 200, 401)).to.equal(400);
    expect(arrival(ages, OTHER, 200, 401), "another peer").to.equal(0);
  });

  it("knows a burst after a minute of silence for what it is", () => {
    const ages = new MessageAges();
    arrival(ages, PEER, 0, 1);
    const burst = [1_000, 20_000, 59_000].map((sentAtMs) => ages.observe(PEER, sentAtMs, 61_001 + BEHIND_MS));
    expect(burst).to.deep.equal([60_000, 41_000, 2_000]);
  });

  it("gets used to a way that has become longer, or to clocks that drift", () => {
    const ages = new MessageAges();
    arrival(ages, PEER, 0, 1);
    const took = Array.from({ length: 200 }, (_, i) => arrival(ages, PEER, 100 * (i + 1), 51));
    expect(took[0]).to.equal(50);
    expect(took.at(-1)).to.equal(0);
  });

  it("begins anew with a peer that was gone", () => {
    const ages = new MessageAges();
    arrival(ages, PEER, 1_000_000, 1);
    ages.forget(PEER);
    expect(arrival(ages, PEER, 0, 1)).to.equal(0);
  });
});
