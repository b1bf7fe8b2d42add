import { expect } from "chai";
import { parseScenarios, runScenario } from "../support/api/scenario.ts";
import { inVirtualTime } from "../support/virtual/virtual-cluster.ts";
import { compareWithModel, explore, nameOfCounts, readCounts } from "./explore.ts";
import { FAULTS } from "./history.ts";
import { hasModel, WORKLOADS } from "./workloads.ts";

const STEPS = 4;

/** Declares the tests of these workloads, with histories of four steps. */
export function describeWorkloads(names: readonly string[]): void {
  for (const name of names)
    describe(`every history of the workload ${name}`, () => {
      const workload = WORKLOADS[name]!;
      for (const fault of FAULTS)
        it(`keeps the promise for retries, with the fault "${fault}"`, async () => {
          const { counts, examples, failure } = await explore(name, fault, STEPS);
          if (failure !== undefined) expect.fail(`\n${failure}\n`);
          expect(
            counts,
            "if the change is intended, record it with `npm run explore -- --write`",
          ).to.deep.equal(readCounts()[nameOfCounts(name, fault, STEPS)]);
          // This shows that a printed history can be pasted, and that one replica stands for a side of five nodes.
          for (const scenario of Object.values(examples).flatMap((text) => parseScenarios(name, text)))
            await inVirtualTime((cluster) => runScenario(cluster, scenario)).catch((cause: Error) => {
              throw new Error(`${cause.message}\n${scenario.lines.map(({ text }) => text).join("\n")}`, {
                cause,
              });
            });
        });

      if (hasModel(workload))
        it("has the results of the model if nothing is retried", async () => {
          const { failure } = await compareWithModel(name, STEPS);
          if (failure !== undefined) expect.fail(`\n${failure}\n`);
        });
    });
}
