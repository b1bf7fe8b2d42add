import { processes } from "./harness/catalogue/processes.ts";
import { testShortRuns } from "./harness/short-runs.ts";

describe("cluster: faults of processes: real nodes, N=3 R=2", () => {
  testShortRuns(processes, ["kill one"]);
});
