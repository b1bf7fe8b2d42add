import { startCaller } from "./callers.ts";
import { type Checkout, type Cluster, goClients } from "./cluster.ts";
import { type Load, type LoadResult, meterLoad } from "./generator.ts";
import type { SystemUnderTest, Target } from "./system.ts";
import { levelsOf, type Workload, WORKLOADS } from "./workloads.ts";

/** The clients through which a paired comparison loads its systems. */

export const CLIENTS = ["go", "go-plain", "http", "redis", "java", "node", "python"] as const;

export type ClientName = (typeof CLIENTS)[number];

/** One client of one system. */
export interface Contender {
  readonly system: SystemUnderTest;
  /** The client's name in a report. */
  readonly client: string;
  /** Contenders of the same kind are compared. One without a kind is compared with all. */
  readonly kind?: ClientName;
  /** Whether the client compiles its code as it runs. */
  readonly needsWarmup: boolean;
  readonly canSend: (workload: Workload) => boolean;
  /** Runs a closed loop. */
  readonly send: (load: Load) => Promise<LoadResult>;
}

interface ClientOptions {
  readonly cluster: Cluster;
  /** The source of the client, which may differ from that of the nodes. */
  readonly checkout: Checkout;
  /** Disposing of it ends the processes that were started. */
  readonly callers: DisposableStack;
  readonly interrupted: AbortSignal;
}

export const redisPortOf = ({ redisEndpoints }: Cluster): Target => ({
  client: "dynamokv-redis",
  endpoints: redisEndpoints,
});

/** A client that is part of the load generator. */
export const generatorFor = (
  system: SystemUnderTest,
  target: Target,
  interrupted: AbortSignal,
): Contender => ({
  system,
  client: target.client,
  needsWarmup: false,
  canSend: (workload) => levelsOf(target.client, workload).length > 0,
  send: (load) => meterLoad(target, load, interrupted),
});

/** For a Go client, the checkout's generator must have been built. */
export async function startClient(
  name: ClientName,
  { cluster, checkout, callers, interrupted }: ClientOptions,
): Promise<Contender> {
  if (name === "http") return generatorFor(cluster, cluster, interrupted);
  if (name === "redis") return generatorFor(cluster, redisPortOf(cluster), interrupted);
  if (name === "go" || name === "go-plain") {
    const config = { DisableStream: name === "go-plain" };
    return generatorFor(cluster, { ...goClients(1, cluster.endpoints, checkout), config }, interrupted);
  }
  const urls = cluster.endpoints.map((address) => `http://${address}`);
  const caller = callers.use(await startCaller(name, checkout, urls, interrupted));
  const canSend = (workload: Workload): boolean => {
    const { mode, zipfian }: Load = WORKLOADS[workload].load;
    return (mode === "get" || mode === "overwrite") && zipfian !== true;
  };
  return { system: cluster, client: name, needsWarmup: true, canSend, send: (load) => caller.loop(load) };
}
