import type { NodeId } from "../../node/core/node-id.ts";
import type { CommitCrash, FaultAction } from "./faults/fault-action.ts";
import type { FaultKind, Scenario } from "./scenario.ts";
import type { ScheduledOperation } from "./workload/history.ts";

/**
 * A whole run as data: the cluster, what its clients did and when, and its faults. Everything else, such as
 * the delay of a message, follows from the seed by named streams. So one operation or fault can be removed,
 * and the rest stays the same. This makes it possible to shrink a failing seed and to store it.
 */
export interface Schedule {
  readonly scenario: Scenario;
  readonly operations: readonly ScheduledOperation[];
  readonly faults: ScheduledFaults;
}

export interface ScheduledFaults {
  readonly timed: readonly { readonly atMs: number; readonly fault: FaultAction }[];
  readonly commits: readonly CommitCrash[];
}

/** JSON has no sets, so they become lists. */
export function scheduleToJson(schedule: Schedule): object {
  const { faults, fragile, changesPerFold, ...scenario } = schedule.scenario;
  return {
    ...schedule,
    scenario: {
      ...scenario,
      changesPerFold: changesPerFold ?? null,
      faults: [...faults],
      fragile: [...fragile],
    },
  };
}

/** Trusts files that `scheduleToJson` wrote, because they are part of the repository. */
export function scheduleFromJson(json: unknown): Schedule {
  const { scenario, ...rest } = json as Omit<Schedule, "scenario"> & { scenario: WrittenScenario };
  const { changesPerFold, faults, fragile } = scenario;
  return {
    ...rest,
    scenario: {
      ...scenario,
      changesPerFold: changesPerFold ?? undefined,
      faults: new Set(faults),
      fragile: new Set(fragile),
    },
  };
}

type WrittenScenario = Omit<Scenario, "faults" | "fragile" | "changesPerFold"> & {
  readonly changesPerFold: number | null;
  readonly faults: readonly FaultKind[];
  readonly fragile: readonly NodeId[];
};
