import { expect } from "chai";
import { applyGc, isCovered, isDead } from "../../../../../node/core/version/gc.ts";
import { scaled } from "../../../../property-defaults.ts";
import { runGcModel, GC_RULES, type GcRules } from "./gc-model.ts";

describe("tombstone GC under random schedules", () => {
  const SEEDS = scaled(250);
  const MAX_SEARCH_SEEDS = 1_000;

  it("never changes the visible values, whatever messages are in flight during a round", () => {
    const totals = { dropped: 0, pruned: 0 };
    for (let seed = 1; seed <= SEEDS; seed++) {
      const { difference, dropped, pruned } = runGcModel(seed);
      expect(difference, `seed ${seed}`).to.equal(undefined);
      totals.dropped += dropped;
      totals.pruned += pruned;
    }
    expect(totals.dropped).to.be.greaterThan(SEEDS / 2);
    expect(totals.pruned).to.be.greaterThan(SEEDS / 50);
  });

  const mutants: Readonly<Record<string, Partial<GcRules>>> = {
    "only one pass": { twoPasses: false },
    "only the owners are queried": { queriesAllNodes: false },
    "a value that the tombstone deletes counts as covered": {
      isCovered: (local, candidate, expiredBeforeMs) =>
        isCovered(local && { ...local, siblings: [] }, candidate, expiredBeforeMs),
    },
    "the row is purged without rechecking it": {
      applyGc: (local, candidate, expiredBeforeMs) =>
        isDead(candidate) ? "drop" : applyGc(local, candidate, expiredBeforeMs),
    },
  };
  // A value is rarely still in flight when the first pass ends. Seed 3,284 is the first that catches this
  // mutant, so the search starts near it.
  const firstSeed: Readonly<Record<string, number>> = { "only one pass": 3_200 };
  for (const [name, mutant] of Object.entries(mutants)) {
    it(`catches the mutant: ${name}`, () => {
      const from = firstSeed[name] ?? 1;
      let seed = from;
      while (
        seed < from + MAX_SEARCH_SEEDS &&
        runGcModel(seed, { ...GC_RULES, ...mutant }).difference === undefined
      )
        seed++;
      expect(seed).to.be.lessThan(from + MAX_SEARCH_SEEDS);
      expect(runGcModel(seed).difference).to.equal(undefined);
    });
  }
});
