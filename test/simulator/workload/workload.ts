import type { Cluster } from "../cluster.ts";

/**
 * The clients of one feature, with their checks. All workloads of a seed run at once under the same faults, so a
 * new one meets every other without further work. The simulation drives the event loop while they wait.
 */
export interface Workload {
  /** Sends requests while faults are injected. */
  run(): Promise<void>;
  /** Checks the history and the final state, after the cluster has healed and converged. */
  check(): Promise<void>;
}

/** Runs several workloads as one. */
export function allOf(workloads: readonly Workload[]): Workload {
  return {
    run: async () => void (await Promise.all(workloads.map((each) => each.run()))),
    check: async () => void (await Promise.all(workloads.map((each) => each.check()))),
  };
}

/**
 * Runs two bursts of requests around the seed's idle period, in which tombstone GC and the expiry sweep can
 * complete. Each should last about `burstMs`, so that all workloads are active at the same time.
 */
export async function inBursts(
  cluster: Cluster,
  burst: (burstMs: number) => Promise<unknown>,
): Promise<void> {
  const { operationsPerClient, maxThinkMs, idleMs = 0 } = cluster.scenario;
  const burstMs = 1_000 + (operationsPerClient * maxThinkMs) / 4;
  await burst(burstMs);
  await cluster.sleep(idleMs);
  await burst(burstMs);
}
