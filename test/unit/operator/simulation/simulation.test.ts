import { expect } from "chai";
import { simulate } from "./simulation.ts";

describe("operator: simulation", () => {
  for (const seed of [1, 2, 3])
    it(`finds no violation with seed ${seed}`, async () => {
      const { violation } = await simulate(seed);
      expect(violation?.message, `npm run sim:operator -- --seed ${seed}`).to.equal(undefined);
    });
});
