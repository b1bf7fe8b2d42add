import type { RoundFault } from "./faults/round-faults.ts";
import type { Scenario } from "./scenario.ts";
import type { Schedule, ScheduledFaults } from "./schedule.ts";
import { type RunReport, simulate } from "./simulation.ts";
import type { ScheduledOperation } from "./workload/history.ts";
import type { NetworkConditions } from "../support/virtual/world/simulated-network.ts";
import type { ViolationKind } from "./violation.ts";

/**
 * Minimizes a failing run with delta debugging (ddmin: Zeller and Hildebrandt 2002). It removes phases, workloads,
 * operations and faults, first in halves and quarters and finally one at a time, as long as the same violation still
 * occurs, and then simplifies the network conditions. What remains is mostly what the failure requires.
 */
export interface ShrinkResult {
  readonly violation: ViolationKind;
  readonly schedule: Schedule;
  readonly runs: number;
}

/** A removable element of a schedule. */
type Step =
  | { readonly kind: "operation"; readonly operation: ScheduledOperation }
  | { readonly kind: "fault"; readonly fault: ScheduledFaults["timed"][number] }
  | { readonly kind: "commit"; readonly crash: ScheduledFaults["commits"][number] }
  | { readonly kind: "round"; readonly fault: RoundFault };

/** Preserves the first violation of this kind, or of any. Returns undefined if the scenario has none. */
export async function shrink(
  scenario: Scenario,
  options: { kind: string | undefined; maxRuns: number; progress: (steps: number, runs: number) => void },
): Promise<ShrinkResult | undefined> {
  const { maxRuns, progress } = options;
  const first = await simulate(scenario);
  const violation = listKinds(first).find((kind) => kind === (options.kind ?? kind));
  if (violation === undefined) return undefined;
  let runs = 1;
  const stillFails = async (schedule: Schedule): Promise<boolean> => {
    if (runs >= maxRuns) return false;
    runs += 1;
    return listKinds(await simulate(schedule)).includes(violation);
  };
  const base = await removeFeatures(first.schedule, stillFails);
  const steps = await ddmin(listSteps(base), async (remaining) => {
    const fails = await stillFails(buildSchedule(base, remaining));
    if (fails) progress(remaining.length, runs);
    return fails;
  });
  const reduced = await removeFeatures(buildSchedule(base, steps), stillFails);
  return { violation, schedule: await simplifyScenario(reduced, stillFails), runs };
}

function listKinds({ violations }: RunReport): ViolationKind[] {
  return violations.map(({ kind }) => kind);
}

/** Removes the phases and workloads that the failure does not need. */
async function removeFeatures(
  schedule: Schedule,
  stillFails: (schedule: Schedule) => Promise<boolean>,
): Promise<Schedule> {
  const { phases, workloads } = schedule.scenario;
  const keeping = (names: readonly string[]): Schedule => ({
    ...schedule,
    scenario: {
      ...schedule.scenario,
      phases: phases.filter((name) => names.includes(name)),
      workloads: workloads.filter((name) => names.includes(name)),
      awaitsGc: schedule.scenario.awaitsGc && names.includes("GC"),
    },
  });
  return keeping(await ddmin(["GC", ...phases, ...workloads], (names) => stillFails(keeping(names))));
}

/** Returns a sublist for which `fails` is true and from which no single item can be removed. */
export async function ddmin<T>(
  items: readonly T[],
  fails: (remaining: readonly T[]) => Promise<boolean>,
): Promise<readonly T[]> {
  let remaining = items;
  let chunks = 2;
  while (remaining.length >= 1) {
    const size = Math.ceil(remaining.length / chunks);
    let smaller: readonly T[] | undefined;
    for (let at = 0; at < remaining.length && smaller === undefined; at += size) {
      const candidate = [...remaining.slice(0, at), ...remaining.slice(at + size)];
      if (await fails(candidate)) smaller = candidate;
    }
    if (smaller !== undefined) {
      remaining = smaller;
      chunks = Math.max(2, Math.min(chunks - 1, remaining.length));
    } else if (size <= 1) break;
    else chunks = Math.min(remaining.length, chunks * 2);
  }
  return remaining;
}

/** Lists the steps latest first, because the end of a run is usually irrelevant to the failure. */
function listSteps({ operations, faults }: Schedule): Step[] {
  const timed = [
    ...operations.map((operation) => ({
      atMs: operation.atMs,
      step: { kind: "operation", operation } as const,
    })),
    ...faults.timed.map((fault) => ({ atMs: fault.atMs, step: { kind: "fault", fault } as const })),
  ];
  const latestFirst = timed.sort((a, b) => b.atMs - a.atMs).map(({ step }) => step);
  return [
    ...latestFirst,
    ...faults.commits.map((crash) => ({ kind: "commit", crash }) as const),
    ...(faults.rounds ?? []).map((fault) => ({ kind: "round", fault }) as const),
  ];
}

function buildSchedule({ scenario }: Schedule, steps: readonly Step[]): Schedule {
  const inOrder = [...steps].reverse();
  return {
    scenario,
    operations: inOrder.flatMap((step) => (step.kind === "operation" ? [step.operation] : [])),
    faults: {
      timed: inOrder.flatMap((step) => (step.kind === "fault" ? [step.fault] : [])),
      commits: inOrder.flatMap((step) => (step.kind === "commit" ? [step.crash] : [])),
      rounds: inOrder.flatMap((step) => (step.kind === "round" ? [step.fault] : [])),
    },
  };
}

async function simplifyScenario(
  schedule: Schedule,
  stillFails: (schedule: Schedule) => Promise<boolean>,
): Promise<Schedule> {
  let simplest = schedule;
  for (const change of NETWORK_SIMPLIFICATIONS) {
    const networkConditions = { ...simplest.scenario.networkConditions, ...change };
    const next = { ...simplest, scenario: { ...simplest.scenario, networkConditions } };
    if (await stillFails(next)) simplest = next;
  }
  const plain = { ...simplest, scenario: { ...simplest.scenario, maxPadding: 0, clockDrift: 0.0001 } };
  return (await stillFails(plain)) ? plain : simplest;
}

const NETWORK_SIMPLIFICATIONS: readonly Partial<NetworkConditions>[] = [
  { kind: "connections" },
  { lossRate: 0 },
  { duplicateRate: 0 },
  { jitter: 0 },
  { maxLatencyMs: 1 },
  { distances: undefined },
  { protocols: undefined },
];
