import { expect } from "chai";
import * as fc from "fast-check";
import { MalformedBytes } from "../../../../../node/core/codec/bytes.ts";
import { decode, encode } from "../../../../../node/core/codec/codec.ts";
import {
  MAX_GC_BATCH_ROWS,
  type GcResponse,
  gcResponseCodec,
  type GcRequest,
  gcRequestCodec,
} from "../../../../../node/core/repair/gc-protocol.ts";
import { gcCandidateRow } from "../version/arbitrary-gc-candidate.ts";

const ring = fc.stringMatching(/^[0-9a-f]{32}$/);
const rows = fc.array(gcCandidateRow, { maxLength: 5 });
const mark = fc.record({ writerId: fc.stringMatching(/^[0-9a-f]{16}$/), at: fc.nat() });
const since = fc.option(mark, { nil: undefined });
const request: fc.Arbitrary<GcRequest> = fc.oneof(
  fc.record({ kind: fc.constant("check" as const), ring, since, rows }),
  fc.record({ kind: fc.constant("survey" as const), ring, since, partitions: fc.array(fc.nat(255)) }),
  fc.record({ kind: fc.constant("purge" as const), rows }),
  fc.record({
    kind: fc.constant("advance" as const),
    gcEpoch: fc.record({ reached: fc.maxSafeNat(), passed: fc.maxSafeNat() }),
  }),
);
const response: fc.Arbitrary<GcResponse> = fc.oneof(
  fc.record({
    status: fc.constant("check" as const),
    mark,
    covered: fc.array(fc.boolean(), { maxLength: 20 }),
  }),
  fc.record({
    status: fc.constant("survey" as const),
    mark,
    graceMs: fc.nat(),
    stalledMs: fc.nat(),
    keys: fc.array(fc.option(fc.array(fc.nat(2 ** 32 - 1)), { nil: undefined })),
  }),
  fc.record({ status: fc.constant("advance" as const), reachedBefore: fc.maxSafeNat() }),
  fc.record({ status: fc.constantFrom("purge", "rejected", "ring_mismatch", "recovering") }),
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
  it("round-trip, and are rejected if truncated", async () => {
    await fc.assert(
      fc.property(request, (message) => {
        const body = encode(gcRequestCodec, message);
        expect(decode(gcRequestCodec, body)).to.deep.equal(message);
        expect(decodeOrReject(() => decode(gcRequestCodec, body.subarray(0, -1)))).to.equal("rejected");
      }),
    );
    await fc.assert(
      fc.property(response, (message) => {
        const body = encode(gcResponseCodec, message);
        expect(decode(gcResponseCodec, body)).to.deep.equal(message);
        expect(decodeOrReject(() => decode(gcResponseCodec, body.subarray(0, -1)))).to.equal("rejected");
      }),
    );
  });

  it("decode or throw MalformedBytes for any bytes", async () => {
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 200 }), (bytes) => {
        decodeOrReject(() => decode(gcRequestCodec, bytes));
        decodeOrReject(() => decode(gcResponseCodec, bytes));
      }),
    );
  });

  it("are rejected if they contain too many rows", async () => {
    const [row] = await fc.sample(gcCandidateRow, { numRuns: 1 });
    const many = Array.from({ length: MAX_GC_BATCH_ROWS + 1 }, () => row!);
    const body = encode(gcRequestCodec, { kind: "purge", rows: many });
    expect(decodeOrReject(() => decode(gcRequestCodec, body))).to.equal("rejected");
  });
});
