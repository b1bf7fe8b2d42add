import { expect } from "chai";
import fc from "fast-check";
import { MalformedBytes } from "../../../../../../node/core/codec/bytes.ts";
import { decode, encode } from "../../../../../../node/core/codec/codec.ts";
import { LEAF_COUNT } from "../../../../../../node/core/ports/replica-store.ts";
import {
  type ExchangeRequest,
  exchangeRequestCodec,
} from "../../../../../../node/core/repair/anti-entropy/messages.ts";

const ring = { epoch: 7, digest: "0123456789abcdef0123456789abcdef" };

const position = (n: number): Uint8Array => new Uint8Array(16).fill(n);
const requests: ExchangeRequest[] = [
  { kind: "roots", ring, partitions: undefined, roots: [position(1), position(0)] },
  { kind: "roots", ring, partitions: [3, 255], roots: [position(1), position(0)] },
  {
    kind: "leaves",
    ring,
    ranges: [
      { first: 0, count: 1_000 },
      { first: LEAF_COUNT - 24, count: 24 },
    ],
  },
  { kind: "rows", ring, leaves: [0, 1, 5, LEAF_COUNT - 1], after: undefined },
  { kind: "rows", ring, leaves: [3], after: position(9) },
  { kind: "versions", ring, positions: [position(1), position(2)] },
  { kind: "records", ring, positions: [position(1)] },
];

describe("anti-entropy requests", () => {
  for (const request of requests) {
    it(`round-trip: ${request.kind}`, () => {
      expect(decode(exchangeRequestCodec, encode(exchangeRequestCodec, request))).to.deep.equal(request);
    });
  }

  const invalidRequests: [string, ExchangeRequest][] = [
    ["too many leaves", { kind: "leaves", ring, ranges: [{ first: 0, count: 4_097 }] }],
    [
      "overlapping ranges",
      {
        kind: "leaves",
        ring,
        ranges: [
          { first: 0, count: 2 },
          { first: 1, count: 2 },
        ],
      },
    ],
    [
      "different numbers of roots and partitions",
      { kind: "roots", ring, partitions: [3, 4], roots: [position(1)] },
    ],
    ["an empty list of partitions", { kind: "roots", ring, partitions: [], roots: [] }],
    ["an empty range", { kind: "leaves", ring, ranges: [{ first: 0, count: 0 }] }],
    ["a range past the last leaf", { kind: "leaves", ring, ranges: [{ first: LEAF_COUNT - 1, count: 2 }] }],
    ["a leaf that does not exist", { kind: "rows", ring, leaves: [LEAF_COUNT], after: undefined }],
    ["no leaves", { kind: "rows", ring, leaves: [], after: undefined }],
    ["no positions", { kind: "records", ring, positions: [] }],
    ["positions out of order", { kind: "records", ring, positions: [position(2), position(1)] }],
    ["a duplicate position", { kind: "versions", ring, positions: [position(2), position(2)] }],
    [
      "too many positions",
      { kind: "records", ring, positions: Array.from({ length: 257 }, () => position(1)) },
    ],
    [
      "a digest that is too long",
      { kind: "records", ring: { epoch: 1, digest: "x".repeat(65) }, positions: [position(1)] },
    ],
  ];
  for (const [description, request] of invalidRequests) {
    it(`are rejected if they have ${description}`, () => {
      expect(() => decode(exchangeRequestCodec, encode(exchangeRequestCodec, request))).to.throw(
        MalformedBytes,
      );
    });
  }

  it("decode or throw MalformedBytes for any bytes", () => {
    fc.assert(
      fc.property(fc.nat({ max: 5 }), fc.uint8Array({ maxLength: 80 }), (kind, bytes) => {
        for (const body of [bytes, Uint8Array.of(kind, 1, 0, ...bytes)]) {
          try {
            decode(exchangeRequestCodec, body);
          } catch (error) {
            expect(error).to.be.instanceOf(MalformedBytes);
          }
        }
      }),
    );
  });
});
