import { netsplits } from "./harness/catalogue/netsplits.ts";
import { testShortRuns } from "./harness/short-runs.ts";

describe("cluster: netsplits: real nodes, N=3 R=2", () => {
  testShortRuns(netsplits, ["netsplit 2|3, drop"]);
});
