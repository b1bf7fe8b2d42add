import { expect } from "chai";
import fc from "fast-check";
import { MalformedBytes } from "../../../../../node/core/codec/bytes.ts";
import { decode, encode } from "../../../../../node/core/codec/codec.ts";
import type { NodeId } from "../../../../../node/core/node-id.ts";
import {
  firstPass,
  type AbortReason,
  type PassRequest,
  requiredGraceMs,
  type PassResponse,
  MAX_GC_BATCH_ROWS,
  tombstoneGcGraceMs,
  type GcResponse,
  gcResponseCodec,
  type GcRequest,
  gcRequestCodec,
  secondPass,
} from "../../../../../node/core/repair/gc-protocol.ts";
import { defaultSettings } from "../../../../../node/core/settings.ts";
import { join } from "../reconfig/change-fixtures.ts";
import { applyChange } from "../reconfig/step-fixtures.ts";
import { member, makeMembers, nodeId, makeRing } from "../reconfig/ring-fixtures.ts";
import { gcCandidateRow } from "../version/arbitrary-gc-candidate.ts";

const TOMBSTONE_GC_GRACE_MS = defaultSettings.tombstoneGcGraceMs;

const ring = makeRing({ members: makeMembers(4), partitions: 8 });
const passRequest: PassRequest = { ring, digest: "d1", records: 3 };
const normal: PassResponse = {
  ring: "d1",
  isRecovering: false,
  stallFreeMs: 10 * TOMBSTONE_GC_GRACE_MS,
  pauseMs: TOMBSTONE_GC_GRACE_MS,
  covered: [true, true, true],
};

/**
 * All members send a normal response, except that `node` has these overrides, or does not respond if they are
 * undefined.
 */
function responsesWith(
  node: NodeId,
  overrides: Partial<PassResponse> | undefined,
): Map<NodeId, PassResponse> {
  const responses = new Map(ring.members.map(({ id }) => [id, normal]));
  if (overrides === undefined) responses.delete(node);
  else responses.set(node, { ...normal, ...overrides });
  return responses;
}

const all = responsesWith(nodeId(0), {});
const runSecondPass = (
  pending: PassRequest,
  responses: ReadonlyMap<NodeId, PassResponse>,
  pausedMs = TOMBSTONE_GC_GRACE_MS,
) => secondPass(pending, responses, { firstDigest: "d1", pausedMs, sinceFirstMs: pausedMs + 100 });

describe("tombstone GC round", () => {
  it("collects the records that every member confirms in both passes", () => {
    expect(firstPass(passRequest, all)).to.deep.equal({ kind: "passed", covered: [0, 1, 2] });
    expect(runSecondPass(passRequest, all)).to.deep.equal({ kind: "passed", covered: [0, 1, 2] });
  });

  it("excludes a record of which any member, owner or not, holds an uncovered version", () => {
    for (const { id } of ring.members) {
      const responses = responsesWith(id, { covered: [true, false, true] });
      expect(firstPass(passRequest, responses)).to.deep.equal({ kind: "passed", covered: [0, 2] });
      expect(runSecondPass(passRequest, responses)).to.deep.equal({ kind: "passed", covered: [0, 2] });
    }
  });

  const faults: readonly (readonly [string, Partial<PassResponse> | undefined, AbortReason])[] = [
    ["does not respond", undefined, "timeout"],
    ["has a different ring", { ring: "d2" }, "ring_mismatch"],
    ["has lost data", { isRecovering: true }, "recovering"],
    ["responds for the wrong number of records", { covered: [true, true] }, "invalid_response"],
  ];
  for (const [title, overrides, reason] of faults) {
    it(`is aborted if any member ${title}`, () => {
      for (const { id } of ring.members)
        for (const pass of [firstPass, runSecondPass])
          expect(pass(passRequest, responsesWith(id, overrides))).to.deep.equal({
            kind: "aborted",
            node: id,
            reason,
          });
    });
  }

  it("is aborted during either phase of a ring change, or if the ring has changed since the first pass", () => {
    const { transfer, cutover } = applyChange(ring, join(member(4)));
    for (const changing of [transfer, cutover]) {
      const responses = new Map(changing.members.map(({ id }) => [id, normal]));
      for (const pass of [firstPass, runSecondPass])
        expect(pass({ ...passRequest, ring: changing }, responses)).to.include({
          kind: "aborted",
          reason: "ring_changing",
        });
    }
    expect(runSecondPass({ ...passRequest, digest: "d2" }, all)).to.include({
      kind: "aborted",
      reason: "ring_changing",
    });
  });

  it("is aborted if the second pass is too early, or a member has stalled or restarted since the first", () => {
    expect(runSecondPass(passRequest, all, TOMBSTONE_GC_GRACE_MS - 1)).to.include({
      kind: "aborted",
      reason: "interrupted",
    });
    const responses = responsesWith(nodeId(3), { stallFreeMs: TOMBSTONE_GC_GRACE_MS + 99 });
    expect(runSecondPass(passRequest, responses)).to.deep.equal({
      kind: "aborted",
      node: nodeId(3),
      reason: "interrupted",
    });
  });

  it("waits for the longest grace period that any member requires", () => {
    const responses = responsesWith(nodeId(2), { pauseMs: 2 * TOMBSTONE_GC_GRACE_MS });
    expect(requiredGraceMs(responses.values())).to.equal(2 * TOMBSTONE_GC_GRACE_MS);
    expect(runSecondPass(passRequest, responses)).to.include({ kind: "aborted", reason: "interrupted" });
    expect(runSecondPass(passRequest, responses, 2 * TOMBSTONE_GC_GRACE_MS)).to.include({ kind: "passed" });
    expect(tombstoneGcGraceMs({ maxRequestTimeoutMs: 90_000, tombstoneGcGraceMs: 120_000 })).to.equal(
      180_000,
    );
    expect(tombstoneGcGraceMs(defaultSettings)).to.equal(TOMBSTONE_GC_GRACE_MS);
  });

  it("ignores responses from non-members", () => {
    const responses = new Map(all).set(nodeId(9), { ...normal, covered: [false, false, false] });
    expect(firstPass(passRequest, responses)).to.deep.equal({ kind: "passed", covered: [0, 1, 2] });
  });
});

const rows = fc.array(gcCandidateRow, { maxLength: 5 });
const mark = fc.record({ writerId: fc.stringMatching(/^[0-9a-f]{16}$/), at: fc.nat() });
const since = fc.option(mark, { nil: undefined });
const request: fc.Arbitrary<GcRequest> = fc.oneof(
  fc.record({ kind: fc.constant("check" as const), since, rows }),
  fc.record({ kind: fc.constant("purge" as const), rows }),
  fc.record({
    kind: fc.constant("advance" as const),
    clock: fc.record({ reached: fc.maxSafeNat(), passed: fc.maxSafeNat() }),
  }),
);
const checked = fc.record({
  status: fc.constant("checked" as const),
  ring: fc.stringMatching(/^[0-9a-f]{32}$/),
  isRecovering: fc.boolean(),
  stallFreeMs: fc.nat(),
  pauseMs: fc.nat(),
  addHintMarker: mark,
  covered: fc.array(fc.boolean(), { maxLength: 20 }),
});
const response: fc.Arbitrary<GcResponse> = fc.oneof(
  checked,
  fc.record({ status: fc.constant("completed" as const), dropped: fc.nat(), pruned: fc.nat() }),
  fc.record({ status: fc.constant("advanced" as const), reachedBefore: fc.maxSafeNat() }),
  fc.record({ status: fc.constant("rejected" as const), message: fc.string({ maxLength: 200 }) }),
);

/** Any error other than MalformedBytes fails the test. */
function decodeOrReject<T>(read: () => T): T | "rejected" {
  try {
    return read();
  } catch (error) {
    if (error instanceof MalformedBytes) return "rejected";
    throw error;
  }
}

describe("tombstone GC messages", () => {
  it("round-trip, and are rejected if truncated", () => {
    fc.assert(
      fc.property(request, (message) => {
        const body = encode(gcRequestCodec, message);
        expect(decode(gcRequestCodec, body)).to.deep.equal(message);
        expect(decodeOrReject(() => decode(gcRequestCodec, body.subarray(0, -1)))).to.equal("rejected");
      }),
    );
    fc.assert(
      fc.property(response, (message) => {
        const body = encode(gcResponseCodec, message);
        expect(decode(gcResponseCodec, body)).to.deep.equal(message);
        expect(decodeOrReject(() => decode(gcResponseCodec, body.subarray(0, -1)))).to.equal("rejected");
      }),
    );
  });

  it("decode or throw MalformedBytes for any bytes", () => {
    fc.assert(
      fc.property(fc.uint8Array({ maxLength: 200 }), (bytes) => {
        decodeOrReject(() => decode(gcRequestCodec, bytes));
        decodeOrReject(() => decode(gcResponseCodec, bytes));
      }),
    );
  });

  it("are rejected if they contain too many rows", () => {
    const [row] = fc.sample(gcCandidateRow, 1);
    const many = Array.from({ length: MAX_GC_BATCH_ROWS + 1 }, () => row!);
    const body = encode(gcRequestCodec, { kind: "purge", rows: many });
    expect(decodeOrReject(() => decode(gcRequestCodec, body))).to.equal("rejected");
  });
});
