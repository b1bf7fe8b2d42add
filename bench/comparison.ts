import { type Load, runGenerator, STORED_PREFIX, STORED_VALUE_BYTES } from "./generator.ts";
import { anonymousMibOf, cpuSecondsOf, describeMachine, type SystemUnderTest } from "./system.ts";

/**
 * Compares systems by saturating all of them at the same time, and dividing each one's CPU time by its
 * successful requests. Whatever else happens on the machine then affects them alike, which it does not if they
 * take turns. Rates and latencies are not reported, because they depend on how the kernel shares the cores.
 */

/** In the order in which they run. The gets come first, before the puts add keys. */
export const WORKLOADS = {
  "cached-get": { title: "Get, cached", mode: "get", valueBytes: STORED_VALUE_BYTES, maxKeys: 5_000 },
  "uniform-get": { title: "Get, uniform", mode: "get", valueBytes: STORED_VALUE_BYTES, maxKeys: Infinity },
  put: { title: "Put, 1 KiB", mode: "put", valueBytes: 1_024, maxKeys: Infinity },
  "large-put": { title: "Put, 64 KiB", mode: "put", valueBytes: 65_536, maxKeys: Infinity },
} as const;
export type Workload = keyof typeof WORKLOADS;

/** Per system, whatever its size. */
const REQUESTS_IN_FLIGHT = 66;
const WARMUP_STEP_SECONDS = 2;

export interface Plan {
  /** What is compared, such as "etcd" or "Cluster size". It identifies a stored result. */
  readonly title: string;
  readonly workloads: readonly Workload[];
  /** How many keys are written to each system before the first workload, unless it was preloaded. */
  readonly keys: number;
  /**
   * The CPU time per node that unmeasured load uses before each workload. It is not wall time, because caches
   * fill and compilers optimize only while a node runs, which is rarely on a busy machine or in a large cluster.
   */
  readonly warmupCpuSeconds: number;
  readonly rounds: number;
  /** The length of a round. */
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
  const generate = (system: SystemUnderTest, load: Load): Promise<string> =>
    runGenerator(system, { ...load, connections: REQUESTS_IN_FLIGHT }, interrupted);

  await onAll(async (system) => {
    if (system.preloadedKeys !== undefined) return;
    console.error(`writing ${plan.keys} keys to ${system.name}`);
    const load = { prefix: STORED_PREFIX, keys: plan.keys, "value-bytes": STORED_VALUE_BYTES };
    await generate(system, { mode: "fill", ...load });
  });

  const results: WorkloadResult[] = [];
  let runs = 0;
  for (const workload of plan.workloads) {
    const { mode, valueBytes, maxKeys } = WORKLOADS[workload];
    const run = (system: SystemUnderTest, seconds: number): Promise<Sample> =>
      measure(system, () =>
        generate(system, {
          mode,
          // Every put has a new key, because overwriting without a context would create siblings.
          prefix: mode === "get" ? STORED_PREFIX : `${workload}-${++runs}`,
          keys: Math.min(system.preloadedKeys ?? plan.keys, maxKeys),
          "value-bytes": valueBytes,
          seconds,
        }),
      );
    console.error(`${workload}: warming up`);
    // The first gets also fill the read caches.
    const warmupCpuSeconds = plan.warmupCpuSeconds * (workload === "cached-get" ? 2 : 1);
    await onAll(async (system) => {
      const until = cpuSecondsOf(system) + warmupCpuSeconds * system.pids.length;
      while (cpuSecondsOf(system) < until) await run(system, WARMUP_STEP_SECONDS);
    });
    const rounds: Sample[][] = [];
    for (let round = 1; round <= plan.rounds; round += 1) {
      const samples = await onAll((system) => run(system, plan.seconds));
      const costs = samples.map(
        (sample, i) => `${systems[i]!.name} ${cpuUsPerRequest(sample).toFixed(0)} µs`,
      );
      console.error(`${workload}: round ${round} of ${plan.rounds}: ${costs.join(", ")}`);
      rounds.push(samples);
    }
    results.push({ workload, rounds });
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

async function measure(system: SystemUnderTest, generate: () => Promise<string>): Promise<Sample> {
  const before = cpuSecondsOf(system);
  const { succeeded, failed } = JSON.parse(await generate()) as Pick<Sample, "succeeded" | "failed">;
  if (succeeded === 0) throw new Error(`all ${failed} requests to ${system.name} failed`);
  return {
    succeeded,
    failed,
    cpuSeconds: Number((cpuSecondsOf(system) - before).toFixed(2)),
    memoryMib: Math.round(Math.max(...system.pids.map(anonymousMibOf))),
  };
}
