import { expect } from "chai";
import fc from "fast-check";
import { MalformedBytes } from "../../../../../../node/core/codec/bytes.ts";
import { decode, encode, type Shape } from "../../../../../../node/core/codec/codec.ts";
import {
  type Answer,
  type AnswerKind,
  type Answers,
  answerShapes,
} from "../../../../../../node/core/repair/anti-entropy/messages.ts";
import { ETERNAL } from "../../../../../../node/core/version/record.ts";
import { parseActorId } from "../../../../../../node/core/version/vector-clock.ts";

const bytes = (n: number): Uint8Array => new Uint8Array(16).fill(n);
const actor = parseActorId("00000000000000aa#1");

const answers: { readonly [K in AnswerKind]: Answers[K] } = {
  roots: { differing: [0, 7, 65_535] },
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
        coverage: { vector: new Map([[actor, 2]]), loose: new Map([[actor, [4]]]) },
        siblings: [
          { dot: { actor, n: 2 }, lifetime: ETERNAL },
          {
            dot: { actor, n: 4 },
            lifetime: { expiresAtMs: 5, renewableUntilMs: 9, replacedUntilMs: Infinity },
          },
        ],
      },
    ],
  },
  records: { positionsRead: 256, corrupt: [], found: [{ index: 255, digest: bytes(3), record: bytes(4) }] },
};
const kinds = Object.keys(answers) as AnswerKind[];

describe("answers of an exchange", () => {
  for (const kind of kinds) {
    const shape = answerShapes[kind] as Shape<Answer<AnswerKind>>;

    it(`are read as they were written: ${kind}`, () => {
      const answer = { status: "ok", body: answers[kind] } as const;
      expect(decode(shape, encode(shape, answer))).to.deep.equal(answer);
    });

    it(`are refused or read, whatever the bytes: ${kind}`, () => {
      fc.assert(
        fc.property(fc.uint8Array({ maxLength: 80 }), (tail) => {
          for (const body of [tail, Uint8Array.of(0, ...tail)]) {
            try {
              decode(shape, body);
            } catch (error) {
              expect(error).to.be.instanceOf(MalformedBytes);
            }
          }
        }),
      );
    });
  }

  it("carry why there is none, cut to a bound", () => {
    const busy = { status: "busy", message: "later" } as const;
    expect(decode(answerShapes.rows, encode(answerShapes.rows, busy))).to.deep.equal(busy);
    const long = { status: "failed", message: "x".repeat(10_000) } as const;
    expect(encode(answerShapes.rows, long).length).to.be.lessThan(1_100);
  });

  it("are refused where they speak of positions that were not looked at", () => {
    const beyond = { ...answers.records, positionsRead: 255 };
    const none = { positionsRead: 0, corrupt: [], found: [] };
    for (const body of [beyond, none]) {
      const answer = encode(answerShapes.records, { status: "ok", body });
      expect(() => decode(answerShapes.records, answer)).to.throw(MalformedBytes);
    }
  });

  it("are refused where rows are out of order", () => {
    const { rows } = answers.rows;
    const body = { rows: [...rows].reverse(), next: undefined };
    const backwards = encode(answerShapes.rows, { status: "ok", body });
    expect(() => decode(answerShapes.rows, backwards)).to.throw(MalformedBytes, "not ascending");
  });
});
