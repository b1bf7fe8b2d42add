import { expect } from "chai";
import fc from "fast-check";
import { MalformedBytes } from "../../../../../node/core/codec/bytes.ts";
import {
  bool,
  byteString,
  checked,
  decode,
  encode,
  list,
  literal,
  md5,
  oneOf,
  optional,
  sentence,
  struct,
  text,
  type TypeOf,
  varint,
} from "../../../../../node/core/codec/codec.ts";
import { scaled } from "../../../../property-defaults.ts";
import { anyText } from "./any-text.ts";

const MAX_NAME_BYTES = 40;
const MAX_ITEMS = 5;

const noteShape = oneOf(
  {
    gone: struct({ kind: literal("gone") }),
    kept: struct({
      kind: literal("kept"),
      name: text(MAX_NAME_BYTES),
      value: byteString(100),
      digest: md5,
      isRead: bool,
      places: list(struct({ first: varint, last: optional(varint) }), MAX_ITEMS),
    }),
  },
  ({ kind }) => kind,
);
type Note = TypeOf<typeof noteShape>;

const note: fc.Arbitrary<Note> = fc.oneof(
  fc.record({ kind: fc.constant("gone" as const) }),
  fc.record({
    kind: fc.constant("kept" as const),
    name: anyText(MAX_NAME_BYTES / 4),
    value: fc.uint8Array({ maxLength: 100 }),
    digest: fc.uint8Array({ minLength: 16, maxLength: 16 }),
    isRead: fc.boolean(),
    places: fc.array(
      fc.record({ first: fc.maxSafeNat(), last: fc.option(fc.maxSafeNat(), { nil: undefined }) }),
      { maxLength: MAX_ITEMS },
    ),
  }),
);

const refuses = (read: () => unknown, why: string): void => void expect(read).to.throw(MalformedBytes, why);

describe("message shapes", () => {
  it("read what they wrote, within the announced size, and refuse it with a byte more or less", () => {
    fc.assert(
      fc.property(note, (sent) => {
        const bytes = encode(noteShape, sent);
        expect(bytes.buffer.byteLength, "the buffer never grew").to.equal(noteShape.maxBytes(sent));
        expect(decode(noteShape, bytes)).to.deep.equal(sent);
        refuses(() => decode(noteShape, bytes.subarray(0, -1)), "cut short");
        refuses(() => decode(noteShape, Uint8Array.of(...bytes, 0)), "1 bytes too many");
      }),
    );
  });

  it("take only the bytes that they would write themselves", () => {
    fc.assert(
      fc.property(fc.nat(1), fc.uint8Array({ maxLength: 60 }), (kind, tail) => {
        const bytes = Uint8Array.of(kind, ...tail);
        let read: Note;
        try {
          read = decode(noteShape, bytes);
        } catch (error) {
          expect(error).to.be.instanceOf(MalformedBytes);
          return;
        }
        expect(encode(noteShape, read)).to.deep.equal(bytes);
      }),
      { numRuns: scaled(1_000) },
    );
    refuses(() => decode(bool, Uint8Array.of(2)), "neither true nor false");
    refuses(() => decode(optional(varint), Uint8Array.of(2, 0)), "neither true nor false");
    refuses(() => decode(varint, Uint8Array.of(0x80, 0)), "needless byte");
  });

  it("write fields in the order of their declaration, and the index of an alternative before it", () => {
    const shape = struct({ b: varint, a: struct({ d: bool, c: text(9) }) });
    expect([...encode(shape, { a: { c: "x", d: true }, b: 7 })]).to.deep.equal([7, 1, 1, 0x78]);
    expect([...encode(noteShape, { kind: "gone" })]).to.deep.equal([0]);
    refuses(() => decode(noteShape, Uint8Array.of(2)), "2 is not one of gone, kept");
  });

  it("refuse what exceeds a bound, and take no memory for a list that is not there", () => {
    refuses(() => decode(text(2), encode(text(3), "abc")), "exceeds 2");
    refuses(() => decode(byteString(2), encode(byteString(3), new Uint8Array(3))), "exceeds 2");
    refuses(() => decode(list(bool, 2), encode(list(bool, 3), [true, true, true])), "a list of 3 exceeds 2");
    refuses(() => decode(list(bool, Infinity), encode(varint, Number.MAX_SAFE_INTEGER)), "cut short");
  });

  it("refuse a value that is not sound", () => {
    const even = checked(varint, (value) => value % 2 === 0, "odd");
    expect(decode(even, encode(even, 4))).to.equal(4);
    refuses(() => decode(even, encode(even, 5)), "odd");
  });

  it("cut sentences that are too long", () => {
    const long = "…".repeat(5_000);
    expect(decode(sentence, encode(sentence, long))).to.equal(long.slice(0, 1_000));
  });
});
