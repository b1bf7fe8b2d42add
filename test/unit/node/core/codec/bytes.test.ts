import { expect } from "chai";
import fc from "fast-check";
import {
  ByteReader,
  bytesOfLatin1,
  ByteWriter,
  decodeUtf8,
  isLatin1Of,
  latin1Of,
  MalformedBytes,
  varintBytes,
} from "../../../../../node/core/codec/bytes.ts";
import { anyText } from "./any-text.ts";

const MAX_BYTES = 1_000;

function reading(...bytes: readonly number[]): ByteReader {
  return new ByteReader(new Uint8Array(bytes));
}

describe("ByteReader", () => {
  it("reads every varint from 0 to 2^53-1 back", () => {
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
    fc.assert(
      fc.property(fc.oneof(fc.constantFrom(...edges), fc.maxSafeNat()), (value) => {
        const reader = new ByteReader(new ByteWriter(1).varint(value).finish());
        expect(reader.varint()).to.equal(value);
        reader.end();
      }),
    );
  });

  it("refuses a varint beyond 2^53-1, of nine bytes, with a needless byte, or cut short", () => {
    const seven = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff];
    expect(reading(...seven, 0x0f).varint()).to.equal(Number.MAX_SAFE_INTEGER);
    expect(() => reading(...seven, 0x10).varint()).to.throw(MalformedBytes, "2^53-1");
    expect(() => reading(0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x10).varint()).to.throw(
      MalformedBytes,
      "2^53-1",
    );
    expect(() => reading(...seven, 0xff, 0x01).varint()).to.throw(MalformedBytes, "2^53-1");
    expect(() => reading(0x80, 0x00).varint()).to.throw(MalformedBytes, "needless");
    expect(() => reading(0x80).varint()).to.throw(MalformedBytes, "cut short");
    expect(() => reading().varint()).to.throw(MalformedBytes, "cut short");
  });

  it("reads texts of any length and script back, a byte order mark included", () => {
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
    fc.assert(
      fc.property(texts, (text) => {
        const reader = new ByteReader(new ByteWriter(1).text(text).finish());
        expect(reader.text(MAX_BYTES)).to.equal(text);
        reader.end();
      }),
    );
  });

  it("refuses text that is not UTF-8, wherever the wrong byte stands", () => {
    for (const length of [1, 7, 8, 9, 63, 64, 65]) {
      for (let at = 0; at < length; at++) {
        const bytes = new Uint8Array(length).fill(97);
        bytes[at] = 0xff;
        const written = new ByteWriter().bytes(bytes).finish();
        expect(() => new ByteReader(written).text(MAX_BYTES)).to.throw(MalformedBytes, "not UTF-8");
        expect(() => decodeUtf8(bytes)).to.throw(MalformedBytes, "not UTF-8");
      }
    }
  });

  it("refuses a byte string or text longer than the caller allows", () => {
    const written = new ByteWriter().bytes(new Uint8Array(5)).finish();
    expect(new ByteReader(written).bytes(5)).to.have.lengthOf(5);
    expect(() => new ByteReader(written).bytes(4)).to.throw(MalformedBytes, "of 5 bytes exceeds 4");
    expect(() => new ByteReader(written).text(4)).to.throw(MalformedBytes, "of 5 bytes exceeds 4");
  });

  it("never reads past its end, though the buffer goes on", () => {
    const buffer = new Uint8Array(100).fill(1);
    const reads: ((reader: ByteReader) => unknown)[] = [
      (reader) => reader.u32(),
      (reader) => reader.raw(4),
      (reader) => (reader.u8(), reader.u8(), reader.text(MAX_BYTES)),
      (reader) => (reader.u8(), reader.u8(), reader.u8(), reader.u8()),
    ];
    for (const read of reads)
      expect(() => read(new ByteReader(buffer, 10, 13))).to.throw(MalformedBytes, "cut short");
  });

  it("refuses bounds outside the buffer", () => {
    for (const [offset, end] of [
      [-1, 2],
      [0, 5],
      [3, 2],
      [Number.NaN, 2],
    ] as const) {
      expect(() => new ByteReader(new Uint8Array(4), offset, end)).to.throw(RangeError);
    }
  });

  it("refuses bytes that nobody read", () => {
    const reader = reading(1, 2);
    expect(reader.u8()).to.equal(1);
    expect([reader.offset, reader.remaining]).to.deep.equal([1, 1]);
    expect(() => reader.end()).to.throw(MalformedBytes, "1 bytes too many");
  });

  it("gives views, not copies", () => {
    const buffer = new Uint8Array([3, 1, 2, 3]);
    const view = new ByteReader(buffer).bytes(MAX_BYTES);
    buffer[1] = 9;
    expect([...view]).to.deep.equal([9, 2, 3]);
  });
});

describe("ByteWriter", () => {
  it("writes what ByteReader reads back, from any first capacity", () => {
    const item = fc.oneof(
      fc.record({ kind: fc.constant("u8" as const), value: fc.nat({ max: 0xff }) }),
      fc.record({ kind: fc.constant("u32" as const), value: fc.nat({ max: 0xffff_ffff }) }),
      fc.record({ kind: fc.constant("varint" as const), value: fc.maxSafeNat() }),
      fc.record({ kind: fc.constant("bytes" as const), value: fc.uint8Array() }),
      fc.record({ kind: fc.constant("text" as const), value: anyText(10) }),
    );
    fc.assert(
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

  it("refuses a varint that is negative, broken or beyond 2^53-1", () => {
    for (const wrong of [-1, 0.5, 127.5, 128.5, Number.NaN, Infinity, 2 ** 53]) {
      expect(() => new ByteWriter().varint(wrong), String(wrong)).to.throw(RangeError);
    }
  });

  it("knows how many bytes a varint takes", () => {
    fc.assert(
      fc.property(fc.maxSafeNat(), (value) => {
        expect(varintBytes(value)).to.equal(new ByteWriter().varint(value).length);
      }),
    );
  });
});

describe("bytes as Latin-1", () => {
  it("come back as they were, with every value and at the greatest length", () => {
    for (const length of [0, 1, 256, 64 * 1024]) {
      const bytes = Uint8Array.from({ length }, (_, index) => index);
      const text = latin1Of(bytes);
      expect(text).to.equal(Buffer.from(bytes).toString("latin1"));
      expect(Buffer.compare(bytesOfLatin1(text), bytes)).to.equal(0);
      expect(isLatin1Of(text, bytes)).to.equal(true);
    }
  });

  it("differ from other, longer and shorter bytes", () => {
    for (const other of ["ac", "bb", "abc", "a", ""])
      expect(isLatin1Of("ab", Buffer.from(other)), other).to.equal(false);
  });
});
