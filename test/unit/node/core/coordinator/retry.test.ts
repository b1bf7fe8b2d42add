import { expect } from "chai";
import type { AssignedWrite } from "../../../../../node/core/coordinator/put.ts";
import { DotAllocator } from "../../../../../node/core/coordinator/retry.ts";
import { decodeRecord } from "../../../../../node/core/version/codec.ts";
import { retryDot } from "../../../../../node/core/version/record.ts";
import {
  isRetryDot,
  type VectorClock,
  covers,
  type Dot,
  emptyVectorClock,
  join,
  parseActorId,
  withDot,
} from "../../../../../node/core/version/vector-clock.ts";
import { makeMembers } from "../reconfig/ring-fixtures.ts";
import { CoordinatorHarness, type SentRequest, replicaRead } from "./coordinator-harness.ts";

/** The receiving node does not own the key, so it forwards the write and the test can read the dot. */
const startNonOwner = (): CoordinatorHarness => new CoordinatorHarness({ at: 4, members: makeMembers(5) });

function forwardedWrite(sent: readonly SentRequest[]): AssignedWrite {
  const forwards = sent.flatMap(({ request }) => (request.kind === "forward" ? [request.body] : []));
  expect(forwards).to.have.length(1);
  const forwarded = forwards[0]!;
  if (forwarded.operation !== "write") throw new Error("expected a forwarded write");
  return forwarded.request;
}

async function respondToReads(
  harness: CoordinatorHarness,
  reads: readonly SentRequest[],
  stored: Parameters<typeof replicaRead>[0],
): Promise<void> {
  for (const read of reads) {
    if (read.request.kind !== "read") throw new Error(`unexpected ${read.request.kind} request`);
    await harness.respondToRead(read, replicaRead(stored, read.request.body.want));
  }
}

describe("a retried write", () => {
  it("reuses the dot of its first attempt if R nodes return that attempt", async () => {
    const harness = startNonOwner();
    void harness.put("v", {}, { attempt: 2 });
    const reads = await harness.sent();
    expect(reads.map(({ request }) => request.kind)).to.include("read");
    await respondToReads(harness, reads, { text: "v", contentType: "text/plain" });
    const { assigned } = forwardedWrite(await harness.sent());
    expect(assigned).to.deep.equal({ dot: { actor: "00000000000000bb#1", n: 1 }, modifiedMs: 1 });
  });

  it("reuses the dot from a failed attempt's context, on any node and for any number of retries", async () => {
    const harness = startNonOwner();
    const first = harness.put("v", { timeoutMs: 400 });
    const { assigned } = forwardedWrite((await harness.sent()).slice(0, 1));
    await harness.advance(400);
    const failed = await first;
    if (failed.kind !== "failed") throw new Error("written");
    expect(failed.maybeApplied).to.equal(true);
    const retry = { previousAttemptContext: failed.context };
    for (const attempt of [2, 3, 4]) {
      const next = startNonOwner();
      void next.put("v", {}, { attempt, ...retry });
      expect(forwardedWrite((await next.sent()).slice(0, 1)).assigned.dot).to.deep.equal(assigned.dot);
    }
  });

  it("uses the dot shared by all its retries if the first attempt is not found", async () => {
    const [unseen, unresponsive, another] = [startNonOwner(), startNonOwner(), startNonOwner()];
    void unseen.put("v", {}, { attempt: 2 });
    for (const read of await unseen.sent()) await unseen.respondToRead(read, { status: "not_found" });
    const dots = [forwardedWrite(await unseen.sent()).assigned.dot];

    // No replica responds to the read for the first attempt. The node gives up on that read long before the
    // client's timeout.
    void unresponsive.put("v", { timeoutMs: 1_000 }, { attempt: 2 });
    await unresponsive.sent();
    await unresponsive.advance(300);
    const late = (await unresponsive.sent()).filter(({ request }) => request.kind === "forward");
    dots.push(forwardedWrite(late.slice(0, 1)).assigned.dot);

    // From the third attempt on, the node skips the read, because the second attempt may still be in flight.
    void another.put("v", {}, { attempt: 3 });
    dots.push(forwardedWrite(await another.sent()).assigned.dot);

    expect(dots[1]).to.deep.equal(dots[0]);
    expect(dots[2]).to.deep.equal(dots[0]);
    expect(isRetryDot(dots[0]!)).to.equal(true);
  });

  it("is treated as a different write if the same request ID comes with a different value", async () => {
    const harness = startNonOwner();
    void harness.put("v", {}, { attempt: 2 });
    await respondToReads(harness, await harness.sent(), {
      text: "w",
      requestId: "v",
      contentType: "text/plain",
    });
    const write = forwardedWrite(await harness.sent());
    expect(write.assigned.dot).to.deep.equal(retryDot(write));
  });

  it("does not take its dot from a context that was returned for a different write", async () => {
    const [nonOwner, owner] = [startNonOwner(), new CoordinatorHarness({ at: 0, members: makeMembers(5) })];
    const failed = nonOwner.put("v", { timeoutMs: 400 });
    await nonOwner.advance(400);
    const written = owner.put("v");
    for (const sent of await owner.sent()) await owner.ack(sent);
    for (const { context } of [await failed, await written]) {
      expect(context).to.not.have.length(0);
      const next = startNonOwner();
      void next.put("w", {}, { attempt: 3, previousAttemptContext: context });
      const write = forwardedWrite(await next.sent());
      expect(write.assigned.dot).to.deep.equal(retryDot(write));
    }
  });

  it("supersedes its own retries if the application reuses the request ID with their context", async () => {
    const nonOwner = startNonOwner();
    const failed = nonOwner.put("v", { timeoutMs: 400 }, { attempt: 3 });
    await nonOwner.advance(400);
    const { context } = await failed;
    const owner = new CoordinatorHarness({ at: 0, members: makeMembers(5) });
    void owner.put("v", {}, { attempt: 1, context });
    const [sent] = await owner.sent();
    if (sent?.request.kind !== "replicate") throw new Error(`unexpected ${sent?.request.kind} request`);
    expect(decodeRecord(sent.request.body.record).siblings).to.have.length(1);
  });

  it("gets a new identity if its client has read the first attempt, so that it is not dropped as a delayed retry", async () => {
    const first = { text: "v", requestId: "v", contentType: "text/plain" };
    const reader = new CoordinatorHarness({ at: 0, members: makeMembers(5) });
    reader.localRead = async ({ want }) => replicaRead(first, want);
    const read = await reader.get({ r: 1 });
    if (read.kind !== "read") throw new Error(read.kind);
    const { context } = read;
    const dots = [];
    for (const attempt of [2, 3]) {
      const harness = startNonOwner();
      void harness.put("v", {}, { attempt, context });
      await respondToReads(harness, await harness.sent(), first);
      const write = forwardedWrite(await harness.sent());
      expect(write.assigned.dot).to.deep.equal(retryDot(write));
      expect(write.assigned.dot).to.not.deep.equal(retryDot({ ...write, requestId: "v" }));
      dots.push(write.assigned.dot);
    }
    expect(dots[1]).to.deep.equal(dots[0]);
  });

  it("uses the dot shared by all its retries on an owner too", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: makeMembers(5) });
    const dots: unknown[] = [];
    const { localWrite } = harness;
    harness.localWrite = (write) => {
      dots.push(write.dot);
      return localWrite(write);
    };
    const put = harness.put("v", {}, { attempt: 3 });
    for (const sent of await harness.sent()) await harness.ack(sent);
    expect((await put).kind).to.equal("written");
    const nonOwner = startNonOwner();
    const same = nonOwner.put("v", {}, { attempt: 3 });
    const [sent] = await nonOwner.sent();
    expect(dots).to.deep.equal([forwardedWrite([sent!]).assigned.dot]);
    await nonOwner.respondToForward(sent!, { kind: "written", context: new Uint8Array(0) });
    expect((await same).kind).to.equal("written");
  });
});

let randomCalls = 0;
const random = { bytes: (length: number) => new Uint8Array(length).fill((randomCalls += 1)), below: () => 0 };
const formatDot = ({ actor, n }: Dot): string => `${actor}:${n}`;

describe("DotAllocator", () => {
  it("continues from the dots that the client has seen, so that a key's vector clock stays small", () => {
    const dots = new DotAllocator(random);
    let seen = emptyVectorClock;
    for (let i = 0; i < 50; i++) seen = withDot(seen, dots.next(seen));
    expect([...seen.vector.values()]).to.deep.equal([50]);
    expect(seen.dotCloud.size).to.equal(0);
  });

  it("starts a new actor after a read that lacks its latest dot, so that no counter continues from an old total", () => {
    const dots = new DotAllocator(random);
    const stale = withDot(emptyVectorClock, dots.next(emptyVectorClock));
    const latest = dots.next(stale);
    expect(dots.next(stale).actor).to.not.equal(latest.actor);
  });

  it("never allocates a dot twice, whatever contexts clients send", () => {
    const dots = new DotAllocator(random);
    const contexts: VectorClock[] = [emptyVectorClock];
    const allocated = new Set<string>();
    for (let i = 0; i < 5_000; i++) {
      const [one, other] = [contexts[(i * 7) % contexts.length]!, contexts[(i * 13) % contexts.length]!];
      const seen = i % 3 === 0 ? join(one, other) : one;
      const dot = dots.next(seen);
      expect(covers(seen, dot), formatDot(dot)).to.equal(false);
      allocated.add(formatDot(dot));
      contexts.push(withDot(seen, dot));
      if (contexts.length > 40) contexts.splice(i % contexts.length, 1);
    }
    expect(allocated.size).to.equal(5_000);
  });

  it("starts a new actor if the dot came from another process or its latest counter is no longer tracked", () => {
    const dots = new DotAllocator(random);
    const foreignDot = { actor: parseActorId("00000000000000ff#1"), n: 4 };
    expect(dots.next(withDot(emptyVectorClock, foreignDot)).n).to.equal(1);
    const first = dots.next(emptyVectorClock);
    for (let epoch = 0; epoch < 2 ** 20; epoch++) dots.next(emptyVectorClock);
    expect(dots.next(withDot(emptyVectorClock, first))).to.include({ n: 1 });
  });

  it("keeps an actor that is in use, however many others begin", () => {
    const dots = new DotAllocator(random);
    let seen = emptyVectorClock;
    for (let epoch = 0; epoch < 2 ** 20 + 2 ** 18; epoch++) {
      if (epoch % 2 ** 17 === 0) seen = withDot(seen, dots.next(seen));
      dots.next(emptyVectorClock);
    }
    expect(seen.vector.size).to.equal(1);
  }).timeout(20_000);
});
