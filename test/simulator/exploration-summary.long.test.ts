import { expect } from "chai";
import { ALL_PAIRS } from "./combinations.ts";
import { type Mark, RARE_MARKS, REQUIRED_MARKS } from "./coverage-marks.ts";
import { emptyExploration, explore, type Exploration } from "./exploration.ts";
import {
  wasInterrupted,
  SEEDS_FOR_MARKS,
  SEEDS_FOR_RARE_MARKS,
  listFailures,
  summaryLine,
  summarize,
} from "./exploration-summary.ts";

describe("simulator: exploration summary", () => {
  const ALL: readonly Mark[] = [...REQUIRED_MARKS, ...RARE_MARKS];
  const summary = (fields: Partial<Exploration>, count: number): ReturnType<typeof summarize> =>
    summarize(
      { ...emptyExploration(), seeds: count, pairs: hits(ALL_PAIRS), ...fields },
      { from: 1, count, at: "2026-01-02T03:04:05.000Z", commit: "abc1234" },
    );
  const hits = (names: readonly string[]) => Object.fromEntries(names.map((name) => [name, 1]));

  it("fails a run of 1,000 seeds that misses a mark and names it, but only reports the mark for a shorter run", () => {
    const marks = hits(ALL.filter((mark) => mark !== "network partition"));
    expect(listFailures(summary({ marks }, SEEDS_FOR_MARKS))).to.deep.equal([
      "missed 1 of the required coverage marks (coverage-marks.ts): network partition",
    ]);
    const shortRun = summary({ marks }, SEEDS_FOR_MARKS - 1);
    expect(listFailures(shortRun)).to.deep.equal([]);
    expect(summaryLine(shortRun)).to.match(/marks never hit: network partition$/);
    expect(listFailures(summary({ marks: hits(ALL) }, SEEDS_FOR_MARKS))).to.deep.equal([]);
  });

  it("fails a run of 1,000 seeds that never combines a pair, and names it", () => {
    const pairs = hits(ALL_PAIRS.filter((pair) => pair !== "expiry + tombstone_gc"));
    expect(listFailures(summary({ marks: hits(ALL), pairs }, SEEDS_FOR_MARKS))).to.deep.equal([
      "never combined: expiry + tombstone_gc",
    ]);
  });

  it("requires the rare marks only from 10,000 seeds", () => {
    const marks = hits(REQUIRED_MARKS);
    expect(listFailures(summary({ marks }, SEEDS_FOR_RARE_MARKS - 1))).to.deep.equal([]);
    expect(listFailures(summary({ marks }, SEEDS_FOR_RARE_MARKS))).to.deep.equal([
      `missed ${RARE_MARKS.length} of the required coverage marks (coverage-marks.ts): ` +
        RARE_MARKS.join(", "),
    ]);
  });

  it("fails a run that has violations or was interrupted", () => {
    const failed = [9, 7].map((seed) => ({ seed, violations: [] }));
    expect(summary({ failed }, 20).violated).to.deep.equal([7, 9]);
    expect(listFailures(summary({ failed }, 20))).to.deep.equal(["2 of 20 seeds failed"]);
    expect(listFailures(summary({ seeds: 3 }, 20))).to.deep.equal(["interrupted: 3 of 20 seeds ran"]);
    expect([wasInterrupted(summary({ seeds: 3 }, 20)), wasInterrupted(summary({}, 20))]).to.deep.equal([
      true,
      false,
    ]);
  });

  it("formats the summary as one line", () => {
    const result = { operations: 30, acknowledged: 20, events: 500, marks: hits(ALL) };
    expect(summaryLine(summary(result, 4))).to.equal(
      "4 seeds (1 to 4) on abc1234: 30 operations, 20 acknowledged writes, 500 events; failed seeds: " +
        "0; marks never hit: none",
    );
  });

  it("returns the results of the completed seeds when it is aborted", async () => {
    const stop = new AbortController();
    const range = { from: 1, count: 50, stopAtFirst: false, signal: stop.signal };
    const result = await explore({ ...range, progress: ({ seeds }) => seeds === 2 && stop.abort() });
    expect(result.seeds).to.equal(2);
    expect(result.operations).to.be.greaterThan(0);
  });
});
