import { expect } from "chai";
import * as fc from "fast-check";
import { ByteReader, ByteWriter, MalformedBytes } from "../../../../../node/core/codec/bytes.ts";
import { readVectorClock, vectorClockCodec, writeDot } from "../../../../../node/core/version/codec.ts";
import {
  type VectorClock,
  covers,
  type Dot,
  emptyVectorClock,
  maxCounter,
  includes,
  isEmptyVectorClock,
  join,
  parseActorId,
  sameVectorClock,
  withDot,
  contiguousCounter,
} from "../../../../../node/core/version/vector-clock.ts";
import { encode } from "../../../../../node/core/codec/codec.ts";

const ACTORS = ["00000000000000aa#9", "00000000000000aa#10", "00000000000000bb#1"].map(parseActorId);
const MAX_N = 8;
const everyDot: Dot[] = ACTORS.flatMap((actor) =>
  Array.from({ length: MAX_N }, (_, i) => ({ actor, n: i + 1 })),
);

const someDots = fc.subarray(everyDot);
const shuffledDots = fc.shuffledSubarray(everyDot);
const vectorClocks = shuffledDots.map(clockOf);

function clockOf(dots: readonly Dot[]): VectorClock {
  return dots.reduce(withDot, emptyVectorClock);
}

/** The encoding is canonical, so equal sets of dots have equal bytes. */
function bytesOf(vectorClock: VectorClock): string {
  return Buffer.from(encode(vectorClockCodec, vectorClock)).toString("hex");
}

function coveredDots(vectorClock: VectorClock): Dot[] {
  return everyDot.filter((dot) => covers(vectorClock, dot));
}

function expectCanonical(vectorClock: VectorClock): void {
  for (const { actor, n } of vectorClock.vector) expect(n, actor).to.be.greaterThan(0);
  for (const [actor, counters] of vectorClock.dotCloud) {
    expect(counters, actor).to.not.be.empty;
    expect(counters[0], actor).to.be.greaterThan(contiguousCounter(vectorClock, actor) + 1);
    expect(counters, actor).to.deep.equal([...new Set(counters)].sort((a, b) => a - b));
  }
}

describe("VectorClock", () => {
  it("covers exactly the dots that were added, in any order", async () => {
    await fc.assert(
      fc.property(shuffledDots, (dots) => {
        const vectorClock = clockOf(dots);
        expect(coveredDots(vectorClock)).to.deep.equal(everyDot.filter((dot) => dots.includes(dot)));
        expectCanonical(vectorClock);
      }),
    );
  });

  it("has one canonical form for each set of dots", async () => {
    await fc.assert(
      fc.property(shuffledDots, someDots, (dots, first) => {
        const reordered = [...dots].sort((a, b) => Number(first.includes(b)) - Number(first.includes(a)));
        expect(bytesOf(clockOf(reordered))).to.equal(bytesOf(clockOf(dots)));
      }),
    );
  });

  it("joins to the union", async () => {
    await fc.assert(
      fc.property(vectorClocks, vectorClocks, (left, right) => {
        const joined = join(left, right);
        const union = everyDot.filter((dot) => covers(left, dot) || covers(right, dot));
        expect(coveredDots(joined)).to.deep.equal(union);
        expectCanonical(joined);
      }),
    );
  });

  it("joins commutatively, associatively and idempotently, with the empty clock as the identity", async () => {
    await fc.assert(
      fc.property(vectorClocks, vectorClocks, vectorClocks, (a, b, c) => {
        expect(bytesOf(join(a, b))).to.equal(bytesOf(join(b, a)));
        expect(bytesOf(join(join(a, b), c))).to.equal(bytesOf(join(a, join(b, c))));
        expect(bytesOf(join(a, a))).to.equal(bytesOf(a));
        expect(bytesOf(join(a, emptyVectorClock))).to.equal(bytesOf(a));
      }),
    );
  });

  it("does not mutate the clocks that it joins", async () => {
    await fc.assert(
      fc.property(vectorClocks, vectorClocks, fc.constantFrom(...everyDot), (a, b, dot) => {
        const before = [bytesOf(a), bytesOf(b)];
        withDot(join(a, b), dot);
        expect([bytesOf(a), bytesOf(b)]).to.deep.equal(before);
      }),
    );
  });

  it("includes another clock if and only if it covers each of its dots", async () => {
    await fc.assert(
      fc.property(vectorClocks, vectorClocks, (outer, inner) => {
        const subset = coveredDots(inner).every((dot) => covers(outer, dot));
        expect(includes(outer, inner)).to.equal(subset);
        expect(includes(join(outer, inner), inner)).to.equal(true);
        expect(sameVectorClock(outer, inner)).to.equal(bytesOf(outer) === bytesOf(inner));
      }),
    );
  });

  it("returns an actor's highest counter, whether it is in the vector or the dot cloud", async () => {
    await fc.assert(
      fc.property(shuffledDots, fc.constantFrom(...ACTORS), (dots, actor) => {
        const highest = Math.max(0, ...dots.filter((dot) => dot.actor === actor).map(({ n }) => n));
        expect(maxCounter(clockOf(dots), actor)).to.equal(highest);
      }),
    );
  });

  it("is empty only without dots", async () => {
    await fc.assert(
      fc.property(shuffledDots, (dots) => {
        expect(isEmptyVectorClock(clockOf(dots))).to.equal(dots.length === 0);
      }),
    );
  });

  it("round-trips, with its actors in lexicographic order", async () => {
    await fc.assert(
      fc.property(vectorClocks, (vectorClock) => {
        const reader = new ByteReader(encode(vectorClockCodec, vectorClock));
        const decoded = readVectorClock(reader);
        reader.end();
        expect(bytesOf(decoded)).to.equal(bytesOf(vectorClock));
        expect(decoded.vector.map((dot) => dot.actor)).to.deep.equal(
          vectorClock.vector.map((dot) => dot.actor).sort(),
        );
      }),
    );
  });

  it("is rejected if its actors or dot cloud are unsorted or duplicated, or the dot cloud is not compacted", () => {
    const [ten, nine] = [ACTORS[1]!, ACTORS[0]!];
    const vectors: Dot[][] = [
      [
        { actor: nine, n: 1 },
        { actor: ten, n: 1 },
      ],
      [
        { actor: ten, n: 1 },
        { actor: ten, n: 2 },
      ],
    ];
    for (const vector of vectors)
      expect(() => readVectorClock(readerOf(vector, []))).to.throw(MalformedBytes, "ascending");
    const dotClouds: Dot[][] = [
      [
        { actor: nine, n: 5 },
        { actor: ten, n: 5 },
      ],
      [
        { actor: nine, n: 5 },
        { actor: nine, n: 5 },
      ],
      [
        { actor: nine, n: 5 },
        { actor: nine, n: 4 },
      ],
    ];
    for (const dotCloud of dotClouds)
      expect(() => readVectorClock(readerOf([], dotCloud))).to.throw(MalformedBytes, "ascending");
    for (const n of [1, 2, 3]) {
      const decode = () => readVectorClock(readerOf([{ actor: nine, n: 2 }], [{ actor: nine, n }]));
      expect(decode, String(n)).to.throw(MalformedBytes, "belongs in the vector");
    }
    expect(
      covers(readVectorClock(readerOf([{ actor: nine, n: 2 }], [{ actor: nine, n: 4 }])), {
        actor: nine,
        n: 4,
      }),
    ).to.equal(true);
  });
});

function readerOf(vector: readonly Dot[], dotCloud: readonly Dot[]): ByteReader {
  const writer = new ByteWriter().varint(vector.length);
  for (const dot of vector) writeDot(writer, dot);
  writer.varint(dotCloud.length);
  for (const dot of dotCloud) writeDot(writer, dot);
  return new ByteReader(writer.finish());
}
