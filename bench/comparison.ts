import { type Load, runGenerator } from "./generator.ts";
import { anonymousMibOf, cpuSecondsOf, describeMachine, type SystemUnderTest } from "./system.ts";

/**
 * Compares two systems by saturating both at the same time, and dividing each one's CPU time by its
 * successful requests. Whatever else happens on the machine then affects both alike, which it does not if they
 * take turns. Rates and latencies are not reported, because they depend on how the kernel shares the cores.
 */

/** In the order in which they run. The gets come first, while both systems have the same keys. */
export const WORKLOADS = {
  "cached-get": { title: "Get, cached", mode: "get", valueBytes: 1_024, maxKeys: 5_000 },
  "uniform-get": { title: "Get, uniform", mode: "get", valueBytes: 1_024, maxKeys: Infinity },
  put: { title: "Put, 1 KiB", mode: "put", valueBytes: 1_024, maxKeys: Infinity },
  "large-put": { title: "Put, 64 KiB", mode: "put", valueBytes: 65_536, maxKeys: Infinity },
} as const;
export type Workload = keyof typeof WORKLOADS;

/** Requests in flight per system: 22 for each of three nodes. */
const CONNECTIONS = 66;

export interface Plan {
  readonly workloads: readonly Workload[];
  /** How many values of 1 KiB each system stores before the first workload. */
  readonly keys: number;
  /** Unmeasured load before the first round of each workload. */
  readonly warmupSeconds: number;
  readonly rounds: number;
  /** The length of a round. */
  readonly seconds: number;
}

/** Something that exists once for this checkout of DynamoKV and once for the system it is compared with. */
export type Pair<T> = readonly [own: T, other: T];

/** One comparison, as printed by `--output json` and stored by `--publish`. */
export interface Comparison {
  /** YYYY-MM-DD, in UTC. */
  readonly date: string;
  readonly machine: string;
  readonly nodeVersion: string;
  readonly systems: Pair<Pick<SystemUnderTest, "name" | "version" | "settings">>;
  readonly plan: Plan;
  readonly results: readonly WorkloadResult[];
}

export interface WorkloadResult {
  readonly workload: Workload;
  readonly rounds: readonly Pair<Sample>[];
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
  systems: Pair<SystemUnderTest>,
  plan: Plan,
  interrupted: AbortSignal,
): Promise<Comparison> {
  const { keys, warmupSeconds, seconds } = plan;
  const onBoth = <T>(work: (system: SystemUnderTest) => Promise<T>): Promise<Pair<T>> =>
    Promise.all([work(systems[0]), work(systems[1])]);
  const generate = (system: SystemUnderTest, load: Load): Promise<string> =>
    runGenerator(system, { ...load, connections: CONNECTIONS }, interrupted);

  console.error(`writing ${keys} keys to each system, which also warms them up`);
  await onBoth((system) => generate(system, { mode: "fill", prefix: "stored", keys }));

  const results: WorkloadResult[] = [];
  for (const workload of plan.workloads) {
    const { mode, valueBytes, maxKeys } = WORKLOADS[workload];
    const buildLoad = (round: number): Load => ({
      mode,
      // Every put has a new key, because overwriting without a context would create siblings.
      prefix: mode === "get" ? "stored" : `${workload}-${round}`,
      keys: Math.min(keys, maxKeys),
      "value-bytes": valueBytes,
      seconds: round === 0 ? warmupSeconds : seconds,
    });
    console.error(`${workload}: warming up for ${warmupSeconds} s`);
    await onBoth((system) => generate(system, buildLoad(0)));
    const rounds: Pair<Sample>[] = [];
    for (let round = 1; round <= plan.rounds; round += 1) {
      const samples = await onBoth((system) => measure(system, () => generate(system, buildLoad(round))));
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
    systems: [describe(systems[0]), describe(systems[1])],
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

function describe({ name, version, settings }: SystemUnderTest): Comparison["systems"][number] {
  return { name, version, settings };
}
