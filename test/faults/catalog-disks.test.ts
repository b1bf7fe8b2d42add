import { diskFaults } from "./harness/catalog/disks.ts";
import { testShortRuns } from "./harness/short-runs.ts";

describe("cluster: disk faults: real nodes, N=3 R=2", () => {
  testShortRuns(diskFaults);
});
