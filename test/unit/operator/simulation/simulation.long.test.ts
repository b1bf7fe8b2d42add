import { expect } from "chai";
import { simulate } from "./simulation.ts";

/** Further seeds, and those that have found a bug. A change to the simulation gives them other meanings. */
const SEEDS = [
  4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 21, 24, 39, 132, 206, 7003, 7052, 8067, 8194, 8252, 8425, 91027,
  91080, 91183,
];

describe("operator: simulation", () => {
  for (const seed of SEEDS)
    it(`finds no violation with seed ${seed}`, async () => {
      const { violation } = await simulate(seed);
      expect(violation?.message, `npm run sim:operator -- --seed ${seed}`).to.equal(undefined);
    });

  it("replays a seed exactly", async () => {
    expect(await simulate(3)).to.deep.equal(await simulate(3));
  });
});
