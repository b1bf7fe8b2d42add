import { expect } from "chai";
import * as fc from "fast-check";
import { MalformedBytes } from "../../../../../../node/core/codec/bytes.ts";
import { type Codec, decode, encode } from "../../../../../../node/core/codec/codec.ts";
import { LEAF_COUNT, readError } from "../../../../../../node/core/ports/replica-store.ts";
import {
  type ExchangeRequest,
  exchangeRequestCodec,
  type ExchangeResponse,
  exchangeResponseCodecs,
  type RequestKind,
  type ResponseBodies,
} from "../../../../../../node/core/repair/anti-entropy/messages.ts";
import { NO_EXPIRY } from "../../../../../../node/core/version/lifetime.ts";
import { parseActorId } from "../../../../../../node/core/version/vector-clock.ts";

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

  it("decode or throw MalformedBytes for any bytes", async () => {
    await fc.assert(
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

const bytes = (n: number): Uint8Array => new Uint8Array(16).fill(n);
const actor = parseActorId("00000000000000aa#1");

const responses: { readonly [K in RequestKind]: ResponseBodies[K] } = {
  roots: { differing: [0, 7, 65_535].map((index) => ({ index, keys: 3 })), totalKeys: 9 },
  file_records: {
    rows: [{ position: bytes(1), digest: bytes(9), record: bytes(2) }],
    nextId: 5,
    lastId: 2 ** 40,
  },
  file_rows: { rows: [{ position: bytes(1), digest: bytes(9) }], nextId: 5, lastId: 2 ** 40 },
  digests: { positionsRead: 2, corrupt: [], found: [{ index: 1, digest: bytes(3) }] },
  leaves: {
    leaves: [
      { leaf: 3, hash: bytes(1) },
      { leaf: 4, hash: bytes(2) },
    ],
  },
  rows: {
    rows: [
      { position: bytes(1), digest: bytes(9) },
      { position: bytes(2), digest: bytes(8) },
    ],
    next: bytes(2),
  },
  versions: {
    positionsRead: 3,
    corrupt: [2],
    found: [
      {
        index: 1,
        consensus: undefined,
        vectorClock: { vector: [{ actor, n: 2 }], dotCloud: new Map([[actor, [4]]]) },
        siblings: [
          { dot: { actor, n: 2 }, lifetime: NO_EXPIRY },
          {
            dot: { actor, n: 4 },
            lifetime: { expiresAtMs: 5, renewableUntilMs: 9, retainUntilMs: Infinity },
          },
        ],
      },
    ],
  },
  records: { positionsRead: 256, corrupt: [], found: [{ index: 255, digest: bytes(3), record: bytes(4) }] },
};
const kinds = Object.keys(responses) as RequestKind[];

describe("anti-entropy responses", () => {
  for (const kind of kinds) {
    const codec = exchangeResponseCodecs[kind] as Codec<ExchangeResponse<RequestKind>>;

    it(`round-trip: ${kind}`, () => {
      const response = { kind: "ok", body: responses[kind] } as const;
      expect(decode(codec, encode(codec, response))).to.deep.equal(response);
    });

    it(`decode or throw MalformedBytes for any bytes: ${kind}`, async () => {
      await fc.assert(
        fc.property(fc.uint8Array({ maxLength: 80 }), (tail) => {
          for (const body of [tail, Uint8Array.of(0, ...tail)]) {
            try {
              decode(codec, body);
            } catch (error) {
              expect(error).to.be.instanceOf(MalformedBytes);
            }
          }
        }),
      );
    });
  }

  it("carry a rejection with a truncated message", () => {
    const busy = { kind: "busy", message: "later" } as const;
    expect(decode(exchangeResponseCodecs.rows, encode(exchangeResponseCodecs.rows, busy))).to.deep.equal(
      busy,
    );
    const long = readError("x".repeat(10_000));
    expect(encode(exchangeResponseCodecs.rows, long).length).to.be.lessThan(1_100);
  });

  it("are rejected if they refer to positions that were not read", () => {
    const outOfRange = { ...responses.records, positionsRead: 255 };
    const none = { positionsRead: 0, corrupt: [], found: [] };
    for (const body of [outOfRange, none]) {
      const response = encode(exchangeResponseCodecs.records, { kind: "ok", body });
      expect(() => decode(exchangeResponseCodecs.records, response)).to.throw(MalformedBytes);
    }
  });

  it("are rejected if their rows are out of order", () => {
    const { rows } = responses.rows;
    const body = { rows: [...rows].reverse(), next: undefined };
    const backwards = encode(exchangeResponseCodecs.rows, { kind: "ok", body });
    expect(() => decode(exchangeResponseCodecs.rows, backwards)).to.throw(MalformedBytes, "not sorted");
  });
});
