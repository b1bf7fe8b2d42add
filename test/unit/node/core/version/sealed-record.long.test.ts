import { expect } from "chai";
import { afterSeal, isCovered, isOver } from "../../../../../node/core/version/gc.ts";
import { scaled } from "../../../../property-defaults.ts";
import { runSeals, SEAL_RULES, type SealRules } from "./seal-model.ts";

describe("sealed record, in drawn schedules", () => {
  const SEEDS = scaled(250);
  const MAX_SEARCH_SEEDS = 1_000;

  it("changes nothing that can be seen, whatever is on its way while it is asked about and dropped", () => {
    const done = { dropped: 0, pruned: 0 };
    for (let seed = 1; seed <= SEEDS; seed++) {
      const { difference, dropped, pruned } = runSeals(seed);
      expect(difference, `seed ${seed}`).to.equal(undefined);
      done.dropped += dropped;
      done.pruned += pruned;
    }
    expect(done.dropped).to.be.greaterThan(SEEDS / 2);
    expect(done.pruned).to.be.greaterThan(SEEDS / 50);
  });

  const bugs: Readonly<Record<string, Partial<SealRules>>> = {
    "one pass alone": { twoPasses: false },
    "only the owners are asked": { asksAll: false },
    "a value that the tombstone deletes counts as covered": {
      isCovered: (held, asked, overMs) => isCovered(held && { ...held, siblings: [] }, asked, overMs),
    },
    "dropped without a look at what is there now": {
      afterSeal: (held, asked, overMs) => (isOver(asked) ? "drop" : afterSeal(held, asked, overMs)),
    },
  };
  // A value is rarely still in flight when the first pass ends. Seed 3,284 is the first that catches this
  // mutant, so the search starts near it.
  const firstSeed: Readonly<Record<string, number>> = { "one pass alone": 3_200 };
  for (const [name, bug] of Object.entries(bugs)) {
    it(`needs each rule: ${name}`, () => {
      const from = firstSeed[name] ?? 1;
      let seed = from;
      while (
        seed < from + MAX_SEARCH_SEEDS &&
        runSeals(seed, { ...SEAL_RULES, ...bug }).difference === undefined
      )
        seed++;
      expect(seed).to.be.lessThan(from + MAX_SEARCH_SEEDS);
      expect(runSeals(seed).difference).to.equal(undefined);
    });
  }
});
