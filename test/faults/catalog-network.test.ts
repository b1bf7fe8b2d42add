import { networkFaults } from "./harness/catalog/network.ts";
import { testShortRuns } from "./harness/short-runs.ts";

describe("cluster: network partitions: real nodes, N=3 R=2", () => {
  testShortRuns(networkFaults, ["network partition 2|3, drop"]);
});
