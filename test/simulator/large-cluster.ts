import { defaultSettings } from "../../node/core/settings.ts";
import type { Cluster } from "./cluster.ts";
import { FaultExecutor } from "./faults/fault-executor.ts";
import { bootstrapRing } from "./phases/bootstrap.ts";
import { converge } from "./phases/converge.ts";
import { checkGarbageRemoved } from "./phases/garbage.ts";
import { checkServes } from "./phases/serve.ts";
import { reconnect, settle } from "./phases/settle.ts";
import { MessageCounter, NETWORK_CONDITIONS, zoneOf } from "./scale-cluster.ts";
import { sum } from "./scale-metrics.ts";
import { nodeIdOf, type Scenario } from "./scenario.ts";
import { simulate } from "./simulation.ts";
import { keyClients } from "./workload/client.ts";

/**
 * Measures a cluster of any size under the simulator's checkers, in virtual time and with the default intervals:
 *
 * 1. All nodes but one form a ring in three zones, and stay idle.
 * 2. Clients get, put and delete keys.
 * 3. The last node joins.
 * 4. One zone loses power, and the clients go on for a while.
 * 5. The clients stop, the zone returns, and the replicas converge.
 * 6. Tombstone GC removes the deleted keys from all disks.
 */

export interface LargeClusterResult {
  /** After the join. */
  readonly nodes: number;
  readonly partitions: number;
  readonly keys: number;
  readonly requests: number;
  /** Undefined if a violation ended the run early. */
  readonly figures: Figures | undefined;
  readonly violations: readonly string[];
}

/** Messages are those between nodes, and include responses. */
interface Figures {
  /** What one idle node sends per second. */
  readonly idleMessages: number;
  readonly idleBytes: number;
  /** Before the join. */
  readonly messagesPerRequest: number;
  readonly joinSeconds: number;
  /** From the zone's return until all replicas are equal. */
  readonly repairSeconds: number;
  /** From then until no disk has a deleted key. */
  readonly collectionSeconds: number;
  readonly collectedKeys: number;
}

const IDLE_MS = 10_000;
const STEADY_MS = 20_000;
const MAX_JOIN_MS = 120_000;
/** The clients' requests are spread over about this time. */
const TRAFFIC_MS = 90_000;
const THINK_MS = 400;
const REQUEST_ENDPOINTS = ["forward", "read.batch", "replicate"];

/** `progress` is told of each step as it begins. */
export async function measureLargeCluster(
  nodes: number,
  progress: (step: string) => void = () => undefined,
): Promise<LargeClusterResult> {
  const scenario = scenarioFor(nodes);
  let figures: Figures | undefined;
  const report = await simulate(scenario, undefined, async (cluster) => {
    figures = await run(cluster, progress);
    return undefined;
  });
  return {
    nodes,
    partitions: scenario.partitions,
    keys: scenario.keys.length,
    requests: report.operations,
    figures,
    violations: report.violations.map(({ kind, detail }) => `${kind}: ${detail}`),
  };
}

async function run(cluster: Cluster, progress: (step: string) => void): Promise<Figures> {
  const { loop, hosts, history } = cluster;
  const messages = new MessageCounter();
  cluster.messageObserver = (from, to, message) => messages.sent(from, to, message);
  const trafficDuring = async (durationMs: number) => {
    messages.take();
    await loop.runUntil(loop.nowMs + durationMs);
    return messages.take();
  };
  const secondsOf = async (step: string, work: () => Promise<unknown>): Promise<number> => {
    progress(step);
    const startMs = loop.nowMs;
    await work();
    return Math.round(loop.nowMs - startMs) / 1_000;
  };

  progress("bootstrap");
  const clients = keyClients(cluster, "registers", undefined);
  for (const host of hosts)
    loop.after(cluster.random.fork("boot", host.id).between(0, 100), () => host.start());
  if (!(await bootstrapRing(cluster))) throw new Error("the ring could not be bootstrapped");
  // Gossip first has to spread the news of the ring.
  await trafficDuring(IDLE_MS);
  const idle = sum(await trafficDuring(IDLE_MS), "");

  progress("traffic");
  const traffic = clients.run();
  const steady = await trafficDuring(STEADY_MS);
  const requestMessages = REQUEST_ENDPOINTS.reduce((all, name) => all + (steady.get(name)?.messages ?? 0), 0);
  const messagesPerRequest = requestMessages / history.operations.length;

  const joinSeconds = await secondsOf("join", () => joinLastNode(cluster));

  progress("loss of a zone");
  const faults = new FaultExecutor(cluster);
  for (const { id, zone } of cluster.scenario.nodes)
    if (zone === zoneOf(1)) faults.inject({ kind: "power_loss", node: id, downMs: Infinity });
  await cluster.complete("the clients", traffic);

  const repairSeconds = await secondsOf("repair", async () => {
    faults.stop();
    await settle(cluster);
    await converge(cluster);
  });
  await reconnect(cluster);
  const collectionSeconds = await secondsOf("tombstone GC", () => checkGarbageRemoved(cluster));

  progress("final checks");
  await cluster.complete("the final checks", clients.check());
  await checkServes(cluster);
  const nodeSeconds = (hosts.length * IDLE_MS) / 1_000;
  return {
    idleMessages: idle.messages / nodeSeconds,
    idleBytes: idle.bytes / nodeSeconds,
    messagesPerRequest,
    joinSeconds,
    repairSeconds,
    collectionSeconds,
    collectedKeys: cluster.collectedMs.size,
  };
}

/** Resolves when every node has the ring in which the join is complete. */
async function joinLastNode({ loop, hosts }: Cluster): Promise<void> {
  const { ring, ringChanges } = hosts[0]!.node!;
  const change = { changeId: "join", type: "join", joining: [hosts.at(-1)!.id], leaving: [] } as const;
  void ringChanges.submit({ ...change, epoch: ring.current()!.epoch });
  const hasJoined = (): boolean =>
    hosts.every(({ node }) => {
      const current = node?.ring.current();
      return current?.change === null && current.members.length === hosts.length;
    });
  await loop.runUntil(loop.nowMs + MAX_JOIN_MS, hasJoined);
  if (!hasJoined()) throw new Error(`the join did not finish in ${MAX_JOIN_MS} ms`);
}

function scenarioFor(count: number): Scenario {
  const nodes = Array.from({ length: count }, (_, i) => ({ id: nodeIdOf(i), zone: zoneOf(i) }));
  return {
    seed: 1,
    nodes,
    unjoinedNodes: [nodes.at(-1)!.id],
    replicas: 3,
    // As the production checklist advises.
    partitions: count <= 30 ? 256 : 1_024,
    readQuorum: defaultSettings.readQuorum,
    writeQuorum: defaultSettings.writeQuorum,
    requestTimeoutMs: defaultSettings.requestTimeoutMs,
    workloads: ["registers"],
    phases: [],
    keys: Array.from({ length: 10 * count }, (_, i) => `k${i}`),
    clients: Math.ceil(count / 5),
    operationsPerClient: (2 * TRAFFIC_MS) / THINK_MS,
    maxThinkMs: THINK_MS,
    awaitsGc: true,
    maxPadding: 200,
    dropsContext: 0,
    replaysContext: 0,
    networkConditions: NETWORK_CONDITIONS,
    maxPipeDelayMs: 0.5,
    // The limit for convergence includes two scrubs, so the default of a day would make a failure look like a hang.
    settings: { ...defaultSettings, scrubIntervalMs: 600_000 },
    changesPerFold: undefined,
    clockDrift: 0.0001,
    faults: new Set(["power_loss"]),
    faultEveryMs: Infinity,
    dataLossNodes: new Set(),
  };
}
