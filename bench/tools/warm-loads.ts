import type { Cluster } from "../cluster.ts";
import { CONNECTIONS, loadOf, type PhaseName } from "../phases.ts";

export interface Loads {
  readonly rounds: number;
  readonly seconds: number;
  /** One turn of a load of `make bench`. `cpuUs` is what all nodes took for each answer. */
  readonly turn: (phase: PhaseName) => Promise<{ readonly perSecond: number; readonly cpuUs: number }>;
}

/** Warms the cluster up, and writes the keys that gets read. */
export async function warmLoads(
  cluster: Cluster,
  { rounds, seconds }: Omit<Loads, "turn">,
  interrupted: AbortSignal,
): Promise<Loads> {
  const first = loadOf("put", { seconds: 2 * seconds, prefix: "read-", keysWritten: 0 });
  const keysWritten = Math.max(1, (await cluster.load(first, interrupted)).keysWritten - CONNECTIONS);
  let turns = 0;
  const turn: Loads["turn"] = async (phase) => {
    const prefix = phase === "get" ? first.prefix : `turn-${turns++}-`;
    const before = cluster.cpuSeconds();
    const result = await cluster.load(loadOf(phase, { seconds, prefix, keysWritten }), interrupted);
    return {
      perSecond: result.requestsPerSecond,
      cpuUs: ((cluster.cpuSeconds() - before) / result.good) * 1e6,
    };
  };
  await turn("get");
  return { rounds, seconds, turn };
}
