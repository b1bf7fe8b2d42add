import { availableParallelism } from "node:os";
import { expect } from "chai";
import { exploreInChildren } from "./child-exploration.ts";
import { REQUIRED_MARKS } from "./coverage-marks.ts";
import { explore, missingMarks } from "./exploration.ts";
import { formatFailure } from "./exploration-summary.ts";
import { WORKLOAD_NAMES } from "./scenario.ts";

const SEEDS = 200;

describe("simulator: fixed seeds", () => {
  it(`finds no violation in seeds 1 to ${SEEDS}, and hits every required coverage mark`, async function () {
    this.timeout("45m");
    const range = { from: 1, count: SEEDS, stopAtFirst: false };
    const result = await exploreInChildren(range, availableParallelism(), () => undefined);
    expect(result.failed.map(formatFailure)).to.deep.equal([]);
    expect(result.seeds).to.equal(SEEDS);
    expect(missingMarks(result, REQUIRED_MARKS)).to.deep.equal([]);
  });

  it("finds no violation with all workloads at once in seeds 2 and 3", async () => {
    const range = { from: 2, count: 2, workloads: WORKLOAD_NAMES, stopAtFirst: false };
    const result = await explore({ ...range, progress: () => undefined });
    const replay = ` --only-workloads ${WORKLOAD_NAMES.join()}`;
    expect(result.failed.map((each) => formatFailure(each) + replay)).to.deep.equal([]);
    expect(result.acknowledged).to.be.greaterThan(0);
  });
});
