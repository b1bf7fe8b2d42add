import { disks } from "./harness/catalogue/disks.ts";
import { testShortRuns } from "./harness/short-runs.ts";

describe("cluster: faults of disks: real nodes, N=3 R=2", () => {
  testShortRuns(disks);
});
