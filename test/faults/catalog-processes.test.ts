import { processFaults } from "./harness/catalog/processes.ts";
import { testShortRuns } from "./harness/short-runs.ts";

describe("cluster: process faults: real nodes, N=3 R=2", () => {
  testShortRuns(processFaults, ["kill one"]);
});
