import { availableParallelism } from "node:os";
import { expect } from "chai";
import { exploreInChildren } from "./child-exploration.ts";
import { REQUIRED_MARKS } from "./coverage-marks.ts";
import { missingMarks } from "./exploration.ts";
import { formatFailure } from "./exploration-summary.ts";

const SEEDS = 200;

describe("simulator: fixed seeds", () => {
  it(`finds no violation in seeds 1 to ${SEEDS}, and hits every required coverage mark`, async function () {
    this.timeout("20m");
    const range = { from: 1, count: SEEDS, stopAtFirst: false };
    const result = await exploreInChildren(range, availableParallelism(), () => undefined);
    expect(result.failed.map(formatFailure)).to.deep.equal([]);
    expect(result.seeds).to.equal(SEEDS);
    expect(missingMarks(result, REQUIRED_MARKS)).to.deep.equal([]);
  });
});
