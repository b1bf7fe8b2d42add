import { expect } from "chai";
import { explore } from "./exploration.ts";
import { formatFailure } from "./exploration-summary.ts";
import { WORKLOAD_NAMES } from "./scenario.ts";

describe("simulator: all workloads at once", () => {
  it("finds no violation in the first seed", async () => {
    const range = { from: 1, count: 1, workloads: WORKLOAD_NAMES, stopAtFirst: false };
    const result = await explore({ ...range, progress: () => undefined });
    const replay = ` --only-workloads ${WORKLOAD_NAMES.join()}`;
    expect(result.failed.map((each) => formatFailure(each) + replay)).to.deep.equal([]);
    expect(result.acknowledged).to.be.greaterThan(0);
  });
});
