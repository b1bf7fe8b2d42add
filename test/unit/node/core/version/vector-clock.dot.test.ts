import { expect } from "chai";
import * as fc from "fast-check";
import { ByteReader, ByteWriter, MalformedBytes } from "../../../../../node/core/codec/bytes.ts";
import { readDot, writeDot } from "../../../../../node/core/version/codec.ts";
import {
  compareDots,
  type Dot,
  parseActorId,
  sameDot,
} from "../../../../../node/core/version/vector-clock.ts";

const hex16 = fc.bigInt({ min: 0n, max: 2n ** 64n - 1n }).map((bits) => bits.toString(16).padStart(16, "0"));
const epochs = fc.oneof(fc.nat({ max: 20 }), fc.nat({ max: 0xffff_ffff }));
const actors = fc.tuple(hex16, epochs).map(([database, epoch]) => parseActorId(`${database}#${epoch}`));
const dots: fc.Arbitrary<Dot> = fc.record({
  actor: actors,
  n: fc.integer({ min: 1, max: Number.MAX_SAFE_INTEGER }),
});

function encoded(dot: Dot): Uint8Array {
  const writer = new ByteWriter();
  writeDot(writer, dot);
  return writer.finish();
}

describe("dot", () => {
  it("round-trips, regardless of which dots were decoded before", async () => {
    await fc.assert(
      fc.property(fc.array(dots, { minLength: 1 }), (several) => {
        for (const dot of [...several, ...several])
          expect(readDot(new ByteReader(encoded(dot)))).to.deep.equal(dot);
      }),
    );
  });

  it("takes 10 bytes if the epoch and counter are small", () => {
    expect(encoded({ actor: parseActorId("ffffffffffffffff#127"), n: 127 })).to.have.lengthOf(10);
  });

  it("is rejected if its counter is 0, its epoch exceeds 32 bits, or it is truncated", () => {
    const database = () => new ByteWriter().u32(1).u32(2);
    for (const writer of [
      database().varint(1).varint(0),
      database()
        .varint(2 ** 32)
        .varint(1),
      database().varint(1),
    ]) {
      expect(() => readDot(new ByteReader(writer.finish()))).to.throw(MalformedBytes);
    }
  });

  it("is totally ordered by actor (lexicographically, so #10 precedes #9), then numerically by counter", async () => {
    const at = (epoch: number, n: number): Dot => ({ actor: parseActorId(`00000000000000aa#${epoch}`), n });
    const ordered = [at(10, 2), at(10, 10), at(9, 1)];
    expect(ordered.toReversed().sort(compareDots)).to.deep.equal(ordered);
    await fc.assert(
      fc.property(dots, dots, (left, right) => {
        expect(Math.sign(compareDots(left, right))).to.equal(-Math.sign(compareDots(right, left)) + 0);
        expect(compareDots(left, right) === 0).to.equal(sameDot(left, right));
      }),
    );
  });
});

describe("actor ID", () => {
  it("is 16 lowercase hex digits and an epoch of at most 32 bits without leading zeros", () => {
    for (const valid of ["0123456789abcdef#0", "0123456789abcdef#4294967295"]) {
      expect(parseActorId(valid)).to.equal(valid);
    }
    for (const invalid of [
      "",
      "0123456789abcdef",
      "0123456789ABCDEF#1",
      "123456789abcdef#1",
      "0123456789abcdef#01",
    ]) {
      expect(() => parseActorId(invalid), invalid).to.throw(TypeError);
    }
    expect(() => parseActorId("0123456789abcdef#4294967296")).to.throw(TypeError);
  });
});
