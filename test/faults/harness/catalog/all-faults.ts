import type { Fault } from "../fault.ts";
import { diskFaults } from "./disks.ts";
import { networkFaults } from "./network.ts";
import { processFaults } from "./processes.ts";

/**
 * One scenario of the fault tests: a fault and a write quorum, with or without ring changes. Every scenario
 * runs all workloads.
 */
export interface Scenario {
  readonly fault: Fault;
  readonly w: number;
  /** Whether nodes join, leave and are replaced during the fault (ring-change-load.ts). */
  readonly changes: boolean;
}

export const allFaults: readonly Fault[] = [...processFaults, ...networkFaults, ...diskFaults];

export const allScenarios: readonly Scenario[] = allFaults.flatMap((fault) =>
  [false, true].flatMap((changes) => fault.writeQuorums.map((w) => ({ fault, w, changes }))),
);

export function scenarioName({ fault, w, changes }: Scenario): string {
  return `${fault.name}, W=${w}${changes ? ", ring changes" : ""}`;
}
