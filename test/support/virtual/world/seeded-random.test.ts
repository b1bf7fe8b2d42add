import { expect } from "chai";
import { SeededRandom } from "../../seeded-random.ts";

const generate = (random: SeededRandom, count: number): number[] =>
  Array.from({ length: count }, () => random.u32());

describe("simulator: seeded random", () => {
  it("generates the same numbers for the same seed and labels", () => {
    const one = SeededRandom.fromSeed(7).fork("network", "a", 3);
    const two = SeededRandom.fromSeed(7).fork("network", "a", 3);
    expect(generate(one, 50)).to.deep.equal(generate(two, 50));
  });

  it("forks independently of the parent's position, so removing an operation does not shift the others", () => {
    const busy = SeededRandom.fromSeed(7);
    generate(busy, 1_000);
    expect(generate(busy.fork("x", 2), 5)).to.deep.equal(generate(SeededRandom.fromSeed(7).fork("x", 2), 5));
  });

  it("generates uncorrelated numbers for neighboring seeds and labels", () => {
    const firsts = new Set<number>();
    for (let seed = 0; seed < 200; seed++) {
      for (let n = 0; n < 50; n++) firsts.add(SeededRandom.fromSeed(seed).fork("op", n).u32());
    }
    expect(firsts.size).to.be.greaterThan(9_995);
    let ones = 0;
    for (let n = 0; n < 4_000; n++) ones += SeededRandom.fromSeed(1).fork("bit", n).u32() & 1;
    expect(ones).to.be.within(1_800, 2_200);
  });

  it("distinguishes a numeric label from its string form", () => {
    expect(SeededRandom.fromSeed(1).fork(5).u32()).to.not.equal(SeededRandom.fromSeed(1).fork("5").u32());
  });

  it("distributes values evenly over a range", () => {
    const random = SeededRandom.fromSeed(3).fork("range");
    const counts = [0, 0, 0, 0, 0];
    for (let i = 0; i < 10_000; i++) counts[random.below(5)]! += 1;
    for (const count of counts) expect(count).to.be.within(1_800, 2_200);
  });
});
