import { expect } from "chai";
import * as fc from "fast-check";
import {
  ByteReader,
  fromLatin1,
  ByteWriter,
  decodeUtf8,
  equalsLatin1,
  toLatin1,
  MalformedBytes,
  varintBytes,
} from "../../../../../node/core/codec/bytes.ts";
import { anyText } from "./any-text.ts";

const MAX_BYTES = 1_000;

function readerOf(...bytes: readonly number[]): ByteReader {
  return new ByteReader(new Uint8Array(bytes));
}

describe("ByteReader", () => {
  it("round-trips every varint from 0 to 2^53-1", async () => {
    const edges = [
      0,
      127,
      128,
      16_383,
      16_384,
      2 ** 31,
      2 ** 32,
      2 ** 49 - 1,
      2 ** 49,
      Number.MAX_SAFE_INTEGER,
    ];
    await fc.assert(
      fc.property(fc.oneof(fc.constantFrom(...edges), fc.maxSafeNat()), (value) => {
        const reader = new ByteReader(new ByteWriter(1).varint(value).finish());
        expect(reader.varint()).to.equal(value);
        reader.end();
      }),
    );
  });

  it("rejects a varint that exceeds 2^53-1, has nine bytes, is not minimal, or is truncated", () => {
    const sevenBytes = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff];
    expect(readerOf(...sevenBytes, 0x0f).varint()).to.equal(Number.MAX_SAFE_INTEGER);
    expect(() => readerOf(...sevenBytes, 0x10).varint()).to.throw(MalformedBytes, "2^53-1");
    expect(() => readerOf(0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x10).varint()).to.throw(
      MalformedBytes,
      "2^53-1",
    );
    expect(() => readerOf(...sevenBytes, 0xff, 0x01).varint()).to.throw(MalformedBytes, "2^53-1");
    expect(() => readerOf(0x80, 0x00).varint()).to.throw(MalformedBytes, "redundant trailing byte");
    expect(() => readerOf(0x80).varint()).to.throw(MalformedBytes, "truncated input");
    expect(() => readerOf().varint()).to.throw(MalformedBytes, "truncated input");
  });

  it("round-trips text of any length and script, including a byte order mark", async () => {
    const texts = fc.oneof(
      anyText(100),
      fc.string({ unit: "grapheme-ascii", maxLength: 100 }),
      fc.constantFrom(
        "\ufeff",
        "\ufeffa",
        "é".repeat(64),
        "a".repeat(64),
        "a".repeat(65),
        `${"a".repeat(63)}é`,
        "\0",
      ),
    );
    await fc.assert(
      fc.property(texts, (text) => {
        const reader = new ByteReader(new ByteWriter(1).text(text).finish());
        expect(reader.text(MAX_BYTES)).to.equal(text);
        reader.end();
      }),
    );
  });

  it("rejects invalid UTF-8 wherever the invalid byte is", () => {
    for (const length of [1, 7, 8, 9, 63, 64, 65]) {
      for (let at = 0; at < length; at++) {
        const bytes = new Uint8Array(length).fill(97);
        bytes[at] = 0xff;
        const encoded = new ByteWriter().bytes(bytes).finish();
        expect(() => new ByteReader(encoded).text(MAX_BYTES)).to.throw(MalformedBytes, "not valid UTF-8");
        expect(() => decodeUtf8(bytes)).to.throw(MalformedBytes, "not valid UTF-8");
      }
    }
  });

  it("rejects a byte string or text that exceeds the caller's limit", () => {
    const encoded = new ByteWriter().bytes(new Uint8Array(5)).finish();
    expect(new ByteReader(encoded).bytes(5)).to.have.lengthOf(5);
    expect(() => new ByteReader(encoded).bytes(4)).to.throw(MalformedBytes, "of 5 bytes exceeds 4");
    expect(() => new ByteReader(encoded).text(4)).to.throw(MalformedBytes, "of 5 bytes exceeds 4");
  });

  it("never reads past its end offset, even if the buffer is longer", () => {
    const buffer = new Uint8Array(100).fill(1);
    const reads: ((reader: ByteReader) => unknown)[] = [
      (reader) => reader.u32(),
      (reader) => reader.raw(4),
      (reader) => (reader.u8(), reader.u8(), reader.text(MAX_BYTES)),
      (reader) => (reader.u8(), reader.u8(), reader.u8(), reader.u8()),
    ];
    for (const read of reads)
      expect(() => read(new ByteReader(buffer, 10, 13))).to.throw(MalformedBytes, "truncated input");
  });

  it("rejects bounds outside the buffer", () => {
    for (const [offset, end] of [
      [-1, 2],
      [0, 5],
      [3, 2],
      [Number.NaN, 2],
    ] as const) {
      expect(() => new ByteReader(new Uint8Array(4), offset, end)).to.throw(RangeError);
    }
  });

  it("rejects trailing bytes", () => {
    const reader = readerOf(1, 2);
    expect(reader.u8()).to.equal(1);
    expect([reader.offset, reader.remaining]).to.deep.equal([1, 1]);
    expect(() => reader.end()).to.throw(MalformedBytes, "1 unexpected trailing bytes");
  });

  it("returns views, not copies", () => {
    const buffer = new Uint8Array([3, 1, 2, 3]);
    const view = new ByteReader(buffer).bytes(MAX_BYTES);
    buffer[1] = 9;
    expect([...view]).to.deep.equal([9, 2, 3]);
  });
});

describe("ByteWriter", () => {
  it("writes what ByteReader reads back, for any initial capacity", async () => {
    const item = fc.oneof(
      fc.record({ kind: fc.constant("u8" as const), value: fc.nat({ max: 0xff }) }),
      fc.record({ kind: fc.constant("u32" as const), value: fc.nat({ max: 0xffff_ffff }) }),
      fc.record({ kind: fc.constant("varint" as const), value: fc.maxSafeNat() }),
      fc.record({ kind: fc.constant("bytes" as const), value: fc.uint8Array() }),
      fc.record({ kind: fc.constant("text" as const), value: anyText(10) }),
    );
    await fc.assert(
      fc.property(fc.array(item), fc.nat({ max: 64 }), (items, capacity) => {
        const writer = new ByteWriter(capacity);
        for (const { kind, value } of items) (writer[kind] as (value: unknown) => ByteWriter)(value);
        expect(writer.length).to.equal(writer.finish().length);
        const reader = new ByteReader(writer.finish());
        for (const { kind, value } of items) expect(reader[kind](1_000)).to.deep.equal(value);
        reader.end();
      }),
    );
  });

  it("writes integers big-endian and varints low bits first", () => {
    const bytes = new ByteWriter()
      .u32(0x01020304)
      .varint(300)
      .raw(new Uint8Array([9]))
      .text("é")
      .finish();
    expect([...bytes]).to.deep.equal([1, 2, 3, 4, 0xac, 0x02, 9, 2, 0xc3, 0xa9]);
  });

  it("rejects a varint that is negative, not an integer or greater than 2^53-1", () => {
    for (const invalid of [-1, 0.5, 127.5, 128.5, Number.NaN, Infinity, 2 ** 53]) {
      expect(() => new ByteWriter().varint(invalid), String(invalid)).to.throw(RangeError);
    }
  });

  it("computes the encoded length of a varint", async () => {
    await fc.assert(
      fc.property(fc.maxSafeNat(), (value) => {
        expect(varintBytes(value)).to.equal(new ByteWriter().varint(value).length);
      }),
    );
  });
});

describe("Latin-1 conversion", () => {
  it("round-trips every byte value, up to the maximum length", () => {
    for (const length of [0, 1, 256, 64 * 1024]) {
      const bytes = Uint8Array.from({ length }, (_, index) => index);
      const text = toLatin1(bytes);
      expect(text).to.equal(Buffer.from(bytes).toString("latin1"));
      expect(Buffer.compare(fromLatin1(text), bytes)).to.equal(0);
      expect(equalsLatin1(text, bytes)).to.equal(true);
    }
  });

  it("does not match different, longer or shorter bytes", () => {
    for (const other of ["ac", "bb", "abc", "a", ""])
      expect(equalsLatin1("ab", Buffer.from(other)), other).to.equal(false);
  });
});
