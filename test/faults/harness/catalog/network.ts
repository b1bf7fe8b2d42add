import { setTimeout as pause } from "node:timers/promises";
import type { FaultCluster } from "../../../support/real/fault-cluster.ts";
import type { Side } from "../../../support/load/fault-load.ts";
import type { FaultNode } from "../../../support/real/fault-node.ts";
import type { Fault, Heal, FaultContext } from "../fault.ts";
import { between, type Cut, type CutMode } from "../../../support/real/packet-filter.ts";

/**
 * Network faults among five nodes, or seven with ring changes. Clients can reach every node on their side.
 */
const ALL_W = [1, 2, 3] as const;
const FLAPS = 4;

function hosts(nodes: readonly FaultNode[]): string[] {
  return nodes.map(({ host }) => host);
}

function halves({ nodes }: FaultCluster): { minority: FaultNode[]; majority: FaultNode[] } {
  const minoritySize = Math.floor(nodes.length / 2);
  return { minority: nodes.slice(0, minoritySize), majority: nodes.slice(minoritySize) };
}

function twoSides(cluster: FaultCluster): Side[] {
  const { minority, majority } = halves(cluster);
  return [
    { name: "minority", nodes: minority },
    { name: "majority", nodes: majority },
  ];
}

function isolatedAndOthers({ nodes }: FaultCluster): Side[] {
  return [
    { name: "isolated node", nodes: nodes.slice(0, 1) },
    { name: "other nodes", nodes: nodes.slice(1) },
  ];
}

function cutBetweenHalves(cluster: FaultCluster): Cut[] {
  const { minority, majority } = halves(cluster);
  return between(hosts(minority), hosts(majority));
}

function injectCuts(selectCuts: (cluster: FaultCluster) => Cut[], mode: CutMode): Fault["inject"] {
  return async ({ cluster }) => {
    await cluster.network.cut(selectCuts(cluster), mode);
    return () => cluster.network.heal();
  };
}

const partitions = (["drop", "reject"] as const).flatMap((mode): Fault[] => [
  {
    name: `network partition 2|3, ${mode}`,
    description: `two nodes are partitioned from the other three (${describeMode(mode)})`,
    disks: "plain",
    writeQuorums: ALL_W,
    sides: twoSides,
    inject: injectCuts(cutBetweenHalves, mode),
  },
  {
    name: `isolate one, ${mode}`,
    description: `one node is partitioned from the other four (${describeMode(mode)})`,
    disks: "plain",
    writeQuorums: ALL_W,
    sides: isolatedAndOthers,
    inject: injectCuts(({ nodes }) => between(hosts(nodes.slice(0, 1)), hosts(nodes.slice(1))), mode),
  },
  {
    name: `one-way 2→3, ${mode}`,
    description: `two nodes cannot reach the other three, but the reverse direction works (${describeMode(mode)})`,
    disks: "plain",
    writeQuorums: [2],
    sides: twoSides,
    inject: injectCuts((cluster) => {
      const { minority, majority } = halves(cluster);
      return [{ from: hosts(minority), to: hosts(majority) }];
    }, mode),
  },
]);

function describeMode(mode: CutMode): string {
  return mode === "drop" ? "packets are dropped" : "packets are rejected with a TCP reset";
}

async function flap({ cluster, durationMs }: FaultContext): Promise<Heal> {
  for (let n = 0; n < FLAPS; n++) {
    await cluster.network.cut(cutBetweenHalves(cluster), "drop");
    await pause(durationMs / FLAPS / 2);
    await cluster.network.heal();
    await pause(durationMs / FLAPS / 2);
  }
  return () => Promise.resolve();
}

const partitionAndKill: Fault = {
  name: "network partition 2|3 and kill",
  description: "a majority node is killed during a network partition and restarts before it heals",
  disks: "plain",
  writeQuorums: [1, 2],
  sides: (cluster) => [
    { name: "minority", nodes: halves(cluster).minority },
    { name: "rest of majority", nodes: halves(cluster).majority.slice(1) },
  ],
  inject: async ({ cluster, durationMs }) => {
    await cluster.network.cut(cutBetweenHalves(cluster), "drop");
    await pause(durationMs / 3);
    const victim = halves(cluster).majority[0]!;
    await victim.terminate("SIGKILL");
    return async () => {
      await victim.start();
      await cluster.network.heal();
    };
  },
};

export const networkFaults: readonly Fault[] = [
  ...partitions,
  {
    name: "network partition 2|3, flapping",
    description: `the network is partitioned and healed ${FLAPS} times (packets are dropped)`,
    disks: "plain",
    writeQuorums: [2],
    sides: twoSides,
    inject: flap,
  },
  partitionAndKill,
];
