import { expect } from "chai";
import fc from "fast-check";
import { MalformedBytes } from "../../../../../node/core/codec/bytes.ts";
import { decode, encode } from "../../../../../node/core/codec/codec.ts";
import type { NodeId } from "../../../../../node/core/node-id.ts";
import {
  firstPass,
  type NoRoundReason,
  type PassQuestion,
  pauseOf,
  type SealAnswer,
  MAX_SEALED_AT_ONCE,
  tombstoneGcGraceMs,
  type SealReply,
  sealReplyShape,
  type SealRequest,
  sealRequestShape,
  secondPass,
} from "../../../../../node/core/repair/gc-protocol.ts";
import { defaultSettings } from "../../../../../node/core/settings.ts";
import { join } from "../reconfig/change-scenes.ts";
import { changed } from "../reconfig/changed-rings.ts";
import { member, membersOf, nodeId, ringOf } from "../reconfig/made-ring.ts";
import { sealedRow } from "../version/arbitrary-sealed-row.ts";

const TOMBSTONE_GC_GRACE_MS = defaultSettings.tombstoneGcGraceMs;

const ring = ringOf({ members: membersOf(4), partitions: 8 });
const question: PassQuestion = { ring, digest: "d1", records: 3 };
const good: SealAnswer = {
  ring: "d1",
  isRecovering: false,
  steadyMs: 10 * TOMBSTONE_GC_GRACE_MS,
  pauseMs: TOMBSTONE_GC_GRACE_MS,
  covered: [true, true, true],
};

/**
 * All members send a normal response, except that `node` has these overrides, or does not respond if they are
 * undefined.
 */
function answersWith(node: NodeId, answer: Partial<SealAnswer> | undefined): Map<NodeId, SealAnswer> {
  const answers = new Map(ring.members.map(({ id }) => [id, good]));
  if (answer === undefined) answers.delete(node);
  else answers.set(node, { ...good, ...answer });
  return answers;
}

const all = answersWith(nodeId(0), {});
const second = (asked: PassQuestion, answers: ReadonlyMap<NodeId, SealAnswer>, pausedMs = TOMBSTONE_GC_GRACE_MS) =>
  secondPass(asked, answers, { firstDigest: "d1", pausedMs, sinceFirstMs: pausedMs + 100 });

describe("seal round", () => {
  it("seals what every member has covered twice", () => {
    expect(firstPass(question, all)).to.deep.equal({ kind: "passed", covered: [0, 1, 2] });
    expect(second(question, all)).to.deep.equal({ kind: "passed", covered: [0, 1, 2] });
  });

  it("leaves out what one member, owner or not, holds something else of", () => {
    for (const { id } of ring.members) {
      const answers = answersWith(id, { covered: [true, false, true] });
      expect(firstPass(question, answers)).to.deep.equal({ kind: "passed", covered: [0, 2] });
      expect(second(question, answers)).to.deep.equal({ kind: "passed", covered: [0, 2] });
    }
  });

  const faults: readonly (readonly [string, Partial<SealAnswer> | undefined, NoRoundReason])[] = [
    ["does not answer", undefined, "silent"],
    ["serves another ring", { ring: "d2" }, "ring_mismatch"],
    ["has lost data", { isRecovering: true }, "recovering"],
    ["answers about other records", { covered: [true, true] }, "malformed"],
  ];
  for (const [title, answer, reason] of faults) {
    it(`is none where any one member ${title}`, () => {
      for (const { id } of ring.members)
        for (const pass of [firstPass, second])
          expect(pass(question, answersWith(id, answer))).to.deep.equal({
            kind: "no_round",
            node: id,
            reason,
          });
    });
  }

  it("is none while the ring changes, in either phase, or has changed since the first pass", () => {
    const { transfer, flipped } = changed(ring, join(member(4)));
    for (const changing of [transfer, flipped]) {
      const answers = new Map(changing.members.map(({ id }) => [id, good]));
      for (const pass of [firstPass, second])
        expect(pass({ ...question, ring: changing }, answers)).to.include({
          kind: "no_round",
          reason: "changing",
        });
    }
    expect(second({ ...question, digest: "d2" }, all)).to.include({ kind: "no_round", reason: "changing" });
  });

  it("is none where the second pass comes too early, or a member stood still or was started since the first", () => {
    expect(second(question, all, TOMBSTONE_GC_GRACE_MS - 1)).to.include({ kind: "no_round", reason: "unsteady" });
    const answers = answersWith(nodeId(3), { steadyMs: TOMBSTONE_GC_GRACE_MS + 99 });
    expect(second(question, answers)).to.deep.equal({
      kind: "no_round",
      node: nodeId(3),
      reason: "unsteady",
    });
  });

  it("pauses as long as the member whose requests live longest wants", () => {
    const answers = answersWith(nodeId(2), { pauseMs: 2 * TOMBSTONE_GC_GRACE_MS });
    expect(pauseOf(answers.values())).to.equal(2 * TOMBSTONE_GC_GRACE_MS);
    expect(second(question, answers)).to.include({ kind: "no_round", reason: "unsteady" });
    expect(second(question, answers, 2 * TOMBSTONE_GC_GRACE_MS)).to.include({ kind: "passed" });
    expect(tombstoneGcGraceMs({ maxRequestTimeoutMs: 90_000, tombstoneGcGraceMs: 120_000 })).to.equal(180_000);
    expect(tombstoneGcGraceMs(defaultSettings)).to.equal(TOMBSTONE_GC_GRACE_MS);
  });

  it("asks members alone: what others answer is not looked at", () => {
    const answers = new Map(all).set(nodeId(9), { ...good, covered: [false, false, false] });
    expect(firstPass(question, answers)).to.deep.equal({ kind: "passed", covered: [0, 1, 2] });
  });
});

const rows = fc.array(sealedRow, { maxLength: 5 });
const mark = fc.record({ life: fc.stringMatching(/^[0-9a-f]{16}$/), at: fc.nat() });
const since = fc.option(mark, { nil: undefined });
const request: fc.Arbitrary<SealRequest> = fc.oneof(
  fc.record({ kind: fc.constant("ask" as const), since, rows }),
  fc.record({ kind: fc.constant("seal" as const), rows }),
  fc.record({
    kind: fc.constant("stamp" as const),
    clock: fc.record({ reached: fc.maxSafeNat(), passed: fc.maxSafeNat() }),
  }),
);
const answered = fc.record({
  status: fc.constant("answered" as const),
  ring: fc.stringMatching(/^[0-9a-f]{32}$/),
  isRecovering: fc.boolean(),
  steadyMs: fc.nat(),
  pauseMs: fc.nat(),
  mark,
  covered: fc.array(fc.boolean(), { maxLength: 20 }),
});
const reply: fc.Arbitrary<SealReply> = fc.oneof(
  answered,
  fc.record({ status: fc.constant("sealed" as const), dropped: fc.nat(), pruned: fc.nat() }),
  fc.record({ status: fc.constant("stamped" as const), reachedBefore: fc.maxSafeNat() }),
  fc.record({ status: fc.constant("declined" as const), message: fc.string({ maxLength: 200 }) }),
);

/** Any error other than MalformedBytes fails the test. */
function refusedOr<T>(read: () => T): T | "refused" {
  try {
    return read();
  } catch (error) {
    if (error instanceof MalformedBytes) return "refused";
    throw error;
  }
}

describe("messages of a seal round", () => {
  it("arrive as they were sent, cut short they are refused", () => {
    fc.assert(
      fc.property(request, (sent) => {
        const body = encode(sealRequestShape, sent);
        expect(decode(sealRequestShape, body)).to.deep.equal(sent);
        expect(refusedOr(() => decode(sealRequestShape, body.subarray(0, -1)))).to.equal("refused");
      }),
    );
    fc.assert(
      fc.property(reply, (sent) => {
        const body = encode(sealReplyShape, sent);
        expect(decode(sealReplyShape, body)).to.deep.equal(sent);
        expect(refusedOr(() => decode(sealReplyShape, body.subarray(0, -1)))).to.equal("refused");
      }),
    );
  });

  it("are refused and not taken for something else, whatever the bytes", () => {
    fc.assert(
      fc.property(fc.uint8Array({ maxLength: 200 }), (bytes) => {
        refusedOr(() => decode(sealRequestShape, bytes));
        refusedOr(() => decode(sealReplyShape, bytes));
      }),
    );
  });

  it("ask about a bounded number of rows", () => {
    const [row] = fc.sample(sealedRow, 1);
    const many = Array.from({ length: MAX_SEALED_AT_ONCE + 1 }, () => row!);
    const body = encode(sealRequestShape, { kind: "seal", rows: many });
    expect(refusedOr(() => decode(sealRequestShape, body))).to.equal("refused");
  });
});
