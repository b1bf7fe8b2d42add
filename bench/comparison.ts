import {
  countOutcomes,
  type Load,
  percentileMs,
  runGenerator,
  runLoad,
  type SentRequest,
  STORED_KEYS,
} from "./generator.ts";
import {
  anonymousMibOf,
  cpuSecondsOf,
  describeMachine,
  majorFaultsOf,
  stolenMs,
  type SystemUnderTest,
} from "./system.ts";
import { loadOf, supports, type Workload, WORKLOADS } from "./workloads.ts";

/**
 * Compares the cost of systems by saturating all of them at the same time, and dividing each one's CPU time by
 * its successful requests. Whatever else happens on the machine then affects them alike. Latency would depend on
 * how the kernel shares the cores, so for that the systems take turns.
 */

/** The fixed rate, as a share of the slowest system's capacity. */
const LATENCY_LOAD = 0.3;

/** Per system, whatever its size. */
const REQUESTS_IN_FLIGHT = 66;
/** Per node. Enough that a request at the fixed rate does not wait for a connection. */
const OPEN_LOOP_CONNECTIONS = 1_024;

export interface Plan {
  /** What is compared, such as "etcd" or "Cluster size". It identifies a stored result. */
  readonly title: string;
  readonly workloads: readonly Workload[];
  /** How many keys are written to each system before the first workload, unless it was preloaded. */
  readonly keys: number;
  /** Unmeasured requests per node before each workload. Caches fill and compilers optimize by requests, not time. */
  readonly warmupRequests: number;
  readonly hasLatency: boolean;
  readonly rounds: number;
  /** The length of a round. Those at the fixed rate take twice as long. */
  readonly seconds: number;
}

/** One comparison, as printed by `--output json` and stored by `--publish`. */
export interface Comparison {
  /** YYYY-MM-DD, in UTC. */
  readonly date: string;
  readonly machine: string;
  readonly nodeVersion: string;
  /** The first is the baseline for the others. */
  readonly systems: readonly Pick<SystemUnderTest, "name" | "version" | "settings" | "preloadedKeys">[];
  readonly plan: Plan;
  readonly results: readonly WorkloadResult[];
}

export interface WorkloadResult {
  readonly workload: Workload;
  /** Each round has a sample per system. */
  readonly rounds: readonly (readonly Sample[])[];
  /** One per system, if it was measured. */
  readonly latencies?: readonly Latency[] | undefined;
}

/** How quickly one system responded while the others were idle. */
export interface Latency {
  /** The median with one request at a time. */
  readonly oneClientMs: number;
  /** Successful requests per second at saturation. */
  readonly capacity: number;
  /** The fixed rate, per second. The remaining fields describe all rounds at that rate. */
  readonly rate: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
  readonly p999Ms: number;
  readonly failed: number;
  readonly majorFaults: number;
  readonly stolenMs: number;
}

/** What one system did in one round. */
export interface Sample {
  /** At least 1. */
  readonly succeeded: number;
  readonly failed: number;
  /** Summed over the nodes, without the load generator. */
  readonly cpuSeconds: number;
  /** The anonymous memory of the largest node at the end of the round. */
  readonly memoryMib: number;
}

export const cpuUsPerRequest = ({ cpuSeconds, succeeded }: Sample): number => (cpuSeconds / succeeded) * 1e6;

/** Prints its progress to stderr. Rejects if no request to a system succeeds in a round. */
export async function compare(
  systems: readonly SystemUnderTest[],
  plan: Plan,
  interrupted: AbortSignal,
): Promise<Comparison> {
  const onAll = <T>(work: (system: SystemUnderTest) => Promise<T>): Promise<T[]> =>
    Promise.all(systems.map(work));
  await onAll(async (system) => {
    if (system.preloadedKeys !== undefined) return;
    console.error(`writing ${plan.keys} keys to ${system.name}`);
    const load = { ...STORED_KEYS, keys: plan.keys };
    await runGenerator(system, { mode: "fill", ...load, connections: REQUESTS_IN_FLIGHT }, interrupted);
  });

  const results: WorkloadResult[] = [];
  for (const workload of plan.workloads) {
    if (!systems.every(({ client }) => supports(client, workload))) {
      console.error(`${workload}: skipped, because a system has no equivalent`);
      continue;
    }
    const run: RunWorkload = (system, pace) => {
      const load = loadOf(workload, system.preloadedKeys ?? plan.keys);
      return runLoad(system, { ...load, connections: REQUESTS_IN_FLIGHT, ...pace }, interrupted);
    };
    console.error(`${workload}: warming up`);
    const perNode = plan.warmupRequests * WORKLOADS[workload].warmupShare;
    await onAll((system) =>
      run(system, { requests: Math.ceil(perNode * system.pids.length * (system.warmupFactor ?? 1)) }),
    );
    const rounds: Sample[][] = [];
    for (let round = 1; round <= plan.rounds; round += 1) {
      const samples = await onAll((system) => measureCost(system, run, plan));
      const costs = samples.map(
        (sample, i) => `${systems[i]!.name} ${cpuUsPerRequest(sample).toFixed(0)} µs`,
      );
      console.error(`${workload}: round ${round} of ${plan.rounds}: ${costs.join(", ")}`);
      rounds.push(samples);
    }
    const hasLatency = plan.hasLatency && workload !== "large-put";
    if (hasLatency) console.error(`${workload}: measuring latency`);
    results.push({
      workload,
      rounds,
      latencies: hasLatency ? await measureLatency(systems, run, plan) : undefined,
    });
  }
  return {
    date: new Date().toISOString().slice(0, 10),
    machine: describeMachine(),
    nodeVersion: process.versions.node,
    systems: systems.map(({ name, version, settings, preloadedKeys }) => ({
      name,
      version,
      settings,
      preloadedKeys,
    })),
    plan,
    results,
  };
}

type RunWorkload = (system: SystemUnderTest, load: Partial<Load>) => Promise<SentRequest[]>;

async function measureCost(system: SystemUnderTest, run: RunWorkload, { seconds }: Plan): Promise<Sample> {
  const before = cpuSecondsOf(system);
  const { succeeded, failed } = countOutcomes(await run(system, { seconds }));
  if (succeeded === 0) throw new Error(`all ${failed} requests to ${system.name} failed`);
  return {
    succeeded,
    failed,
    cpuSeconds: Number((cpuSecondsOf(system) - before).toFixed(2)),
    memoryMib: Math.round(Math.max(...system.pids.map(anonymousMibOf))),
  };
}

async function measureLatency(
  systems: readonly SystemUnderTest[],
  run: RunWorkload,
  plan: Plan,
): Promise<Latency[]> {
  const seconds = Math.ceil(plan.seconds / 2);
  const turns = [];
  for (const system of systems) {
    const capacity = Math.round(countOutcomes(await run(system, { seconds })).succeeded / seconds);
    const oneClientMs = percentileMs(await run(system, { seconds, connections: 1 }), 50);
    turns.push({ capacity, oneClientMs, rounds: [] as SentRequest[][], majorFaults: 0, stolenMs: 0 });
  }
  const rate = Number((LATENCY_LOAD * Math.min(...turns.map(({ capacity }) => capacity))).toPrecision(2));
  const openLoop = { rates: `${rate}`, seconds: 2 * plan.seconds, connections: OPEN_LOOP_CONNECTIONS };
  // Code that runs once per batch is rarely called at saturation, so V8 compiles it only now.
  for (const system of systems) await run(system, openLoop);
  for (let round = 1; round <= plan.rounds; round += 1) {
    for (const [i, turn] of turns.entries()) {
      const system = systems[i]!;
      const [faultsBefore, stolenBefore] = [majorFaultsOf(system), stolenMs()];
      turn.rounds.push(await run(system, openLoop));
      turn.majorFaults += majorFaultsOf(system) - faultsBefore;
      turn.stolenMs += stolenMs() - stolenBefore;
    }
  }
  // The rounds are pooled, because a median over them would hide a stall that only one has.
  return turns.map(({ rounds, ...turn }) => {
    const requests = rounds.flat();
    const [p50Ms, p99Ms, p999Ms] = [
      percentileMs(requests, 50),
      percentileMs(requests, 99),
      percentileMs(requests, 99.9),
    ];
    return { ...turn, rate, p50Ms, p99Ms, p999Ms, failed: countOutcomes(requests).failed };
  });
}
