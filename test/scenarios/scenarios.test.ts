import { rejects } from "node:assert/strict";
import { parseScenarios, readScenarios, runScenario } from "../support/api/scenario.ts";
import { inVirtualTime } from "../support/virtual/virtual-cluster.ts";

describe("scenarios in virtual time", () => {
  for (const scenario of readScenarios())
    it(scenario.title, () => inVirtualTime((cluster) => runScenario(cluster, scenario)));

  for (const [lines, error] of [
    ["A put 1\nget -> 2 or 1 1 or key_not_found", /f:4: .* returned 200 1$/],
    ["A get &\nwait 1s\nA put 1", /f:3: .* returned 404/],
    ["A put 1 context=a#1", /f:3: .* no response to a#1/],
    ["hael", /f:3: .* unknown node or command/],
  ] as const)
    it(`fail for ${JSON.stringify(lines)}`, () =>
      inVirtualTime((cluster) =>
        rejects(runScenario(cluster, parseScenarios("f", `# T\nbucket b\n${lines}`)[0]!), error),
      ));
});
