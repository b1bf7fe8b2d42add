import { expect } from "chai";
import type { HandedWrite } from "../../../../../node/core/coordinator/put.ts";
import { DotAllocator } from "../../../../../node/core/coordinator/retry.ts";
import { decodeRecord } from "../../../../../node/core/version/codec.ts";
import { dotOfRetry, isOfRetry } from "../../../../../node/core/version/record.ts";
import {
  type VectorClock,
  covers,
  type Dot,
  emptyVectorClock,
  join,
  parseActorId,
  withDot,
} from "../../../../../node/core/version/vector-clock.ts";
import { membersOf } from "../reconfig/made-ring.ts";
import { CoordinatorHarness, type SentRequest, shownCopy } from "./coordinator-harness.ts";

/** The receiving node does not own the key, so it forwards the write and the test can read the dot. */
const startOutside = (): CoordinatorHarness => new CoordinatorHarness({ at: 4, members: membersOf(5) });

function writeHandedOn(sent: readonly SentRequest[]): HandedWrite {
  const forwards = sent.flatMap(({ request }) => (request.kind === "forward" ? [request.body] : []));
  expect(forwards).to.have.length(1);
  const forwarded = forwards[0]!;
  if (forwarded.operation !== "write") throw new Error("a get");
  return forwarded.request;
}

async function showAll(
  harness: CoordinatorHarness,
  reads: readonly SentRequest[],
  copy: Parameters<typeof shownCopy>[0],
): Promise<void> {
  for (const read of reads) {
    if (read.request.kind !== "read") throw new Error(`a ${read.request.kind} request`);
    await harness.show(read, shownCopy(copy, read.request.body.want));
  }
}

describe("a write that its client sends again", () => {
  it("is carried out under the dot of its first attempt where R nodes show that", async () => {
    const harness = startOutside();
    void harness.put("v", {}, { attempt: 2 });
    const reads = await harness.sent();
    expect(reads.map(({ request }) => request.kind)).to.include("read");
    await showAll(harness, reads, { text: "v", contentType: "text/plain" });
    const { handed } = writeHandedOn(await harness.sent());
    expect(handed).to.deep.equal({ dot: { actor: "00000000000000bb#1", n: 1 }, modifiedMs: 1 });
  });

  it("keeps the dot that a failed attempt was answered with, whoever is asked next and however often", async () => {
    const harness = startOutside();
    const first = harness.put("v", { timeoutMs: 400 });
    const { handed } = writeHandedOn((await harness.sent()).slice(0, 1));
    await harness.advance(400);
    const failed = await first;
    if (failed.kind !== "failed") throw new Error("written");
    expect(failed.maybeApplied).to.equal(true);
    const retry = { failedContext: failed.context };
    for (const attempt of [2, 3, 4]) {
      const next = startOutside();
      void next.put("v", {}, { attempt, ...retry });
      expect(writeHandedOn((await next.sent()).slice(0, 1)).handed.dot).to.deep.equal(handed.dot);
    }
  });

  it("has the dot of all its retries where the first attempt is not to be seen", async () => {
    const [unseen, silent, another] = [startOutside(), startOutside(), startOutside()];
    void unseen.put("v", {}, { attempt: 2 });
    for (const read of await unseen.sent()) await unseen.show(read, { status: "not_found" });
    const dots = [writeHandedOn(await unseen.sent()).handed.dot];

    // No replica responds to the read for the first attempt. The node gives up on that read long before the
    // client's timeout.
    void silent.put("v", { timeoutMs: 1_000 }, { attempt: 2 });
    await silent.sent();
    await silent.advance(300);
    const late = (await silent.sent()).filter(({ request }) => request.kind === "forward");
    dots.push(writeHandedOn(late.slice(0, 1)).handed.dot);

    // From the third attempt on, the node skips the read, because the second attempt may still be in flight.
    void another.put("v", {}, { attempt: 3 });
    dots.push(writeHandedOn(await another.sent()).handed.dot);

    expect(dots[1]).to.deep.equal(dots[0]);
    expect(dots[2]).to.deep.equal(dots[0]);
    expect(isOfRetry(dots[0]!)).to.equal(true);
  });

  it("is another write where the same id comes with another value", async () => {
    const harness = startOutside();
    void harness.put("v", {}, { attempt: 2 });
    await showAll(harness, await harness.sent(), { text: "w", requestId: "v", contentType: "text/plain" });
    const write = writeHandedOn(await harness.sent());
    expect(write.handed.dot).to.deep.equal(dotOfRetry(write));
  });

  it("gets no dot from a context that another write was answered with", async () => {
    const [outside, owner] = [startOutside(), new CoordinatorHarness({ at: 0, members: membersOf(5) })];
    const failed = outside.put("v", { timeoutMs: 400 });
    await outside.advance(400);
    const written = owner.put("v");
    for (const sent of await owner.sent()) await owner.ack(sent);
    for (const { context } of [await failed, await written]) {
      expect(context).to.not.have.length(0);
      const next = startOutside();
      void next.put("w", {}, { attempt: 3, failedContext: context });
      const write = writeHandedOn(await next.sent());
      expect(write.handed.dot).to.deep.equal(dotOfRetry(write));
    }
  });

  it("replaces its own retries where an application goes on from their context under the same id", async () => {
    const outside = startOutside();
    const failed = outside.put("v", { timeoutMs: 400 }, { attempt: 3 });
    await outside.advance(400);
    const { context } = await failed;
    const owner = new CoordinatorHarness({ at: 0, members: membersOf(5) });
    void owner.put("v", {}, { attempt: 1, context });
    const [sent] = await owner.sent();
    if (sent?.request.kind !== "replicate") throw new Error(`a ${sent?.request.kind} request`);
    expect(decodeRecord(sent.request.body.record).siblings).to.have.length(1);
  });

  it("gets another name where its client was shown the first attempt, so that it is not dropped as a late retry", async () => {
    const first = { text: "v", requestId: "v", contentType: "text/plain" };
    const reader = new CoordinatorHarness({ at: 0, members: membersOf(5) });
    reader.ownRead = async ({ want }) => shownCopy(first, want);
    const read = await reader.get({ r: 1 });
    if (read.kind !== "read") throw new Error(read.kind);
    const { context } = read;
    const dots = [];
    for (const attempt of [2, 3]) {
      const harness = startOutside();
      void harness.put("v", {}, { attempt, context });
      await showAll(harness, await harness.sent(), first);
      const write = writeHandedOn(await harness.sent());
      expect(write.handed.dot).to.deep.equal(dotOfRetry(write));
      expect(write.handed.dot).to.not.deep.equal(dotOfRetry({ ...write, requestId: "v" }));
      dots.push(write.handed.dot);
    }
    expect(dots[1]).to.deep.equal(dots[0]);
  });

  it("is written at an owner too under the dot that all its retries have", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: membersOf(5) });
    const dots: unknown[] = [];
    const { ownWrite } = harness;
    harness.ownWrite = (write) => {
      dots.push(write.dot);
      return ownWrite(write);
    };
    const put = harness.put("v", {}, { attempt: 3 });
    for (const sent of await harness.sent()) await harness.ack(sent);
    expect((await put).kind).to.equal("written");
    const outside = startOutside();
    const same = outside.put("v", {}, { attempt: 3 });
    const [sent] = await outside.sent();
    expect(dots).to.deep.equal([writeHandedOn([sent!]).handed.dot]);
    await outside.reply(sent!, { kind: "written", context: new Uint8Array(0) });
    expect((await same).kind).to.equal("written");
  });
});

let drawn = 0;
const random = { bytes: (length: number) => new Uint8Array(length).fill((drawn += 1)), below: () => 0 };
const nameOf = ({ actor, n }: Dot): string => `${actor}:${n}`;

describe("dots of writes that are handed on", () => {
  it("follow what the client has seen, so that a key's vector stays short", () => {
    const dots = new DotAllocator(random);
    let seen = emptyVectorClock;
    for (let i = 0; i < 50; i++) seen = withDot(seen, dots.next(seen));
    expect([...seen.vector.values()]).to.deep.equal([50]);
    expect(seen.loose.size).to.equal(0);
  });

  it("are never given out twice, whatever contexts come back", () => {
    const dots = new DotAllocator(random);
    const contexts: VectorClock[] = [emptyVectorClock];
    const names = new Set<string>();
    for (let i = 0; i < 5_000; i++) {
      const [one, other] = [contexts[(i * 7) % contexts.length]!, contexts[(i * 13) % contexts.length]!];
      const seen = i % 3 === 0 ? join(one, other) : one;
      const dot = dots.next(seen);
      expect(covers(seen, dot), nameOf(dot)).to.equal(false);
      names.add(nameOf(dot));
      contexts.push(withDot(seen, dot));
      if (contexts.length > 40) contexts.splice(i % contexts.length, 1);
    }
    expect(names.size).to.equal(5_000);
  });

  it("begin anew where another process gave the dot, or where the latest is not known any more", () => {
    const dots = new DotAllocator(random);
    const stranger = { actor: parseActorId("00000000000000ff#1"), n: 4 };
    expect(dots.next(withDot(emptyVectorClock, stranger)).n).to.equal(1);
    const first = dots.next(emptyVectorClock);
    for (let epoch = 0; epoch < 2 ** 20; epoch++) dots.next(emptyVectorClock);
    expect(dots.next(withDot(emptyVectorClock, first))).to.include({ n: 1 });
  });
});
