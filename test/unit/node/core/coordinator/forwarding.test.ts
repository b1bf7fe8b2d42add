import { expect } from "chai";
import { MalformedBytes } from "../../../../../node/core/bytes/byte-reader.ts";
import {
  decodeForwarded,
  decodeOutcome,
  encodeForwarded,
  encodeOutcome,
  type ForwardedRequest,
} from "../../../../../node/core/coordinator/forwarding.ts";
import { emptyCoverage, parseActorId, withDot } from "../../../../../node/core/version/vector-clock.ts";

const bytes = (text: string) => new Uint8Array(Buffer.from(text));
const options = { r: undefined, w: 1, pr: 0, pw: undefined, timeoutMs: 1_500 };
const common = { bucket: bytes("carts"), key: bytes("a/b\0"), requestId: "req-1", options };

const timing = { sentAtMs: 123_456_789_012, beginWithinMs: 40 };

const write = {
  ...common,
  seen: emptyCoverage,
  seenUntilMs: 0,
  timeToLive: undefined,
  stampMs: undefined,
  originMs: undefined,
  handed: { dot: { actor: parseActorId("00000000000000aa#7"), n: 3 }, modifiedMs: 1_700_000_000_000 },
  tombstone: false,
  contentType: "text/plain",
  value: bytes("v"),
};
const seen = withDot(emptyCoverage, { actor: parseActorId("00000000000000bb#1"), n: 2 });

const requests: ForwardedRequest[] = [
  { operation: "get", request: { ...common, isLatest: false } },
  { operation: "renew", request: { ...common, isLatest: true, ttlMs: 1_800_000 } },
  { operation: "write", request: write },
  { operation: "write", request: { ...write, timeToLive: { ttlMs: 60_000, maxAgeMs: 3_600_000 } } },
  {
    operation: "write",
    request: { ...write, seen, seenUntilMs: Infinity, stampMs: 1_700_000_000_001, originMs: 5 },
  },
  { operation: "write", request: { ...write, seen, contentType: "", value: bytes("") } },
  { operation: "write", request: { ...write, seen, tombstone: true, contentType: "", value: bytes("") } },
];

describe("forwarding", () => {
  for (const request of requests) {
    it(`carries a ${request.operation} unchanged: ${JSON.stringify(request).length}`, () => {
      expect(decodeForwarded(encodeForwarded(request, timing))).to.deep.equal({ ...request, timing });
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
      expect(decodeOutcome(encodeOutcome(outcome))).to.deep.equal(outcome);
    }
  });

  it("refuses bytes that are cut short anywhere before the value", () => {
    const encoded = encodeForwarded(requests[0]!, timing);
    for (let length = 0; length < encoded.length; length++) {
      expect(() => decodeForwarded(encoded.subarray(0, length)), `${length} bytes`).to.throw(MalformedBytes);
    }
  });
});
