import { expect } from "chai";
import { runConditional, type Schedule, type Mutation } from "./conditional-write-model.ts";
import { scaled } from "../../../../property-defaults.ts";

const LOCKS: Schedule = { linkFailures: 4, increments: false };
const FAULT_FREE_COUNTERS: Schedule = { linkFailures: 0, increments: true };

describe("conditional write model", () => {
  it("never has two lock holders, and counts exactly while all links are up", async () => {
    for (let seed = 1; seed <= scaled(125); seed++) {
      expect(await runConditional(seed, {}, LOCKS), `seed ${seed}`).to.include({ twoHolders: 0 });
      expect(await runConditional(seed, {}, FAULT_FREE_COUNTERS), `seed ${seed}`).to.include({
        lost: 0,
        tooMany: 0,
      });
    }
  });

  /** Some mutations fail only once in thousands of schedules, so each comes with a seed that exposes it. */
  const mutants: readonly (readonly [string, Mutation, Schedule, seed: number])[] = [
    ["the owner does not read back after the write", { skipsReadBack: true }, LOCKS, 7],
    [
      "any owner executes the request, without reading back",
      { skipsReadBack: true, usesAnyOwner: true },
      LOCKS,
      2,
    ],
    ["the read-back ignores that the owner's own value is gone", { ignoresOwnValue: true }, LOCKS, 3_541],
    ["the loser withdraws its write with a delete", { withdrawsByDelete: true }, LOCKS, 586],
    ["any owner executes an increment", { usesAnyOwner: true }, FAULT_FREE_COUNTERS, 1],
    [
      "the owner reads only its own replica",
      { readsLocallyOnly: true },
      { linkFailures: 4, increments: true },
      1,
    ],
  ];

  for (const [description, mutation, schedule, seed] of mutants)
    it(`fails if ${description}`, async () => {
      const violation = schedule.increments ? "lost" : "twoHolders";
      expect((await runConditional(seed, mutation, schedule))[violation]).to.be.above(0);
      expect((await runConditional(seed, {}, schedule))[violation]).to.equal(0);
    });
});
