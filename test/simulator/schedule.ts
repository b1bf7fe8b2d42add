import type { NodeId } from "../../node/core/node-id.ts";
import type { CommitCrash, FaultAction } from "./faults/fault-action.ts";
import type { RoundFault } from "./faults/round-faults.ts";
import type { FaultKind, Scenario } from "./scenario.ts";
import type { ScheduledOperation } from "./workload/history.ts";

/**
 * A complete run as data: the scenario, the client operations and the faults, with their times. Everything
 * else, such as message delays, comes from named random streams of the seed, so removing one operation or
 * fault leaves the rest unchanged. This is what allows a failing seed to be shrunk and saved.
 */
export interface Schedule {
  readonly scenario: Scenario;
  readonly operations: readonly ScheduledOperation[];
  readonly faults: ScheduledFaults;
}

export interface ScheduledFaults {
  readonly timed: readonly { readonly atMs: number; readonly fault: FaultAction }[];
  readonly commits: readonly CommitCrash[];
  readonly rounds?: readonly RoundFault[];
}

/** Converts sets to arrays, because JSON has no sets. */
export function scheduleToJson(schedule: Schedule): object {
  const { faults, dataLossNodes, changesPerFold, ...scenario } = schedule.scenario;
  return {
    ...schedule,
    scenario: {
      ...scenario,
      changesPerFold: changesPerFold ?? null,
      faults: [...faults],
      dataLossNodes: [...dataLossNodes],
    },
  };
}

/** Does not validate its input, which `scheduleToJson` wrote and which is part of the repository. */
export function scheduleFromJson(json: unknown): Schedule {
  const { scenario, ...rest } = json as Omit<Schedule, "scenario"> & { scenario: ScenarioJson };
  const { changesPerFold, faults, dataLossNodes } = scenario;
  return {
    ...rest,
    scenario: {
      ...scenario,
      changesPerFold: changesPerFold ?? undefined,
      faults: new Set(faults),
      dataLossNodes: new Set(dataLossNodes),
    },
  };
}

type ScenarioJson = Omit<Scenario, "faults" | "dataLossNodes" | "changesPerFold"> & {
  readonly changesPerFold: number | null;
  readonly faults: readonly FaultKind[];
  readonly dataLossNodes: readonly NodeId[];
};
