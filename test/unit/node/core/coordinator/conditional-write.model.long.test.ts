import { expect } from "chai";
import { runConditional, type Schedule, type WrongRule } from "./conditional-model.ts";
import { scaled } from "../../../../property-defaults.ts";

const LOCKS: Schedule = { breaks: 4, counts: false };
const CALM_COUNTS: Schedule = { breaks: 0, counts: true };

describe("a model of conditional writes", () => {
  it("never has two holders, and counts exactly while all links work", async () => {
    for (let seed = 1; seed <= scaled(125); seed++) {
      expect(await runConditional(seed, {}, LOCKS), `seed ${seed}`).to.include({ twoHolders: 0 });
      expect(await runConditional(seed, {}, CALM_COUNTS), `seed ${seed}`).to.include({ lost: 0, tooMany: 0 });
    }
  });

  /** Some mutations fail only once in thousands of schedules, so each comes with a seed that exposes it. */
  const wrong: readonly (readonly [string, WrongRule, Schedule, seed: number])[] = [
    ["nobody reads again after the write", { looksOnce: true }, LOCKS, 7],
    ["any owner decides, and does not read again", { looksOnce: true, asksAnyOwner: true }, LOCKS, 2],
    ["the second read ignores that its own value is gone", { looksForOthersAlone: true }, LOCKS, 3_541],
    ["the loser deletes what it wrote", { withdrawsByDelete: true }, LOCKS, 586],
    ["any owner adds", { asksAnyOwner: true }, CALM_COUNTS, 1],
    ["the owner reads its own copy alone", { readsItselfAlone: true }, { breaks: 4, counts: true }, 1],
  ];

  for (const [what, rule, schedule, seed] of wrong)
    it(`goes wrong if ${what}`, async () => {
      const harm = schedule.counts ? "lost" : "twoHolders";
      expect((await runConditional(seed, rule, schedule))[harm]).to.be.above(0);
      expect((await runConditional(seed, {}, schedule))[harm]).to.equal(0);
    });
});
