import { expect } from "chai";
import { type Scenario, scenarioName } from "./catalog/all-faults.ts";
import { ClusterPool } from "./cluster-pool.ts";
import type { Fault } from "./fault.ts";
import { runScenario } from "./fault-run.ts";

/**
 * Declares one short test per fault, cycling through the values of W that each fault allows. The faults in
 * `withChanges` run a second time with ring changes. `make faults` runs all scenarios for longer, and
 * docs/contributing/testing.md describes the checks.
 */
const FAULT_MS = 3_000;
const MAX_CONVERGE_MS = 120_000;

export function testShortRuns(faults: readonly Fault[], withChanges: readonly string[] = []): void {
  const pool = new ClusterPool();
  // Faults with the same kind of disks share a cluster.
  const ordered = ["plain", "small", "volatile"].flatMap((disks) =>
    faults.filter((fault) => fault.disks === disks),
  );

  const scenarios: Scenario[] = [
    ...ordered.map((fault, i) => {
      const w = fault.writeQuorums[i % fault.writeQuorums.length]!;
      return { fault, w, changes: false };
    }),
    ...ordered
      .filter(({ name }) => withChanges.includes(name))
      .map((fault) => ({ fault, w: 2, changes: true })),
  ];

  after(() => pool.close());

  scenarios.forEach((scenario) => {
    it(`${scenarioName(scenario)}: nothing is lost, resurrected or corrupt, and all replicas converge`, async function () {
      this.timeout(480_000);
      const cluster = await pool.acquire(scenario);
      try {
        const { failures } = await runScenario(cluster, scenario, {
          faultMs: FAULT_MS,
          maxConvergeMs: MAX_CONVERGE_MS,
        });
        expect(failures.join("\n")).to.equal("");
      } catch (error) {
        const directory = await pool.discard();
        throw new Error(`${String(error)}\nThe nodes' logs and databases are in ${directory}`, {
          cause: error,
        });
      }
    });
  });
}
