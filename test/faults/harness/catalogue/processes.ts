import { setTimeout as pause } from "node:timers/promises";
import type { FaultCluster } from "../fault-cluster.ts";
import type { Side } from "../fault-load.ts";
import type { FaultNode } from "../fault-node.ts";
import type { Fault } from "../fault.ts";

/** Process faults: kills, pauses and graceful restarts. Clients use the nodes that are still running. */
const ALL_W = [1, 2, 3] as const;
const ALL_DEAD_MS = 500;
/** Ranges from a short pause to one long enough for the peers to mark the node down. */
const FREEZE_MS = [1_000, 60_000] as const;

function rest(count: number): (cluster: FaultCluster) => Side[] {
  return ({ nodes }) => [{ name: "other nodes", nodes: nodes.slice(count) }];
}

function everywhere({ nodes }: FaultCluster): Side[] {
  return [{ name: "all nodes", nodes }];
}

function kill(count: number, words: string): Fault {
  return {
    name: `kill ${words}`,
    about: `${words} of five nodes ${count === 1 ? "is" : "are"} killed (SIGKILL), and started again later`,
    disks: "plain",
    writeQuorums: ALL_W,
    sides: rest(count),
    harm: async ({ cluster }) => {
      await endAll(cluster.nodes.slice(0, count));
      return () => cluster.startAll();
    },
  };
}

function endAll(nodes: readonly FaultNode[]): Promise<unknown> {
  return Promise.all(nodes.map((node) => node.end("SIGKILL")));
}

const killAll: Fault = {
  name: "kill all",
  about: "all five nodes are killed at the same moment (SIGKILL), and started again immediately",
  disks: "plain",
  writeQuorums: ALL_W,
  sides: everywhere,
  harm: async ({ cluster, durationMs }) => {
    await pause(durationMs - ALL_DEAD_MS);
    await endAll(cluster.nodes);
    return () => cluster.startAll();
  },
};

function freeze(count: number, words: string): Fault {
  return {
    name: `freeze ${words}`,
    about: `${words} of five nodes ${count === 1 ? "is" : "are"} stopped with open connections (SIGSTOP), and continued later`,
    disks: "plain",
    writeQuorums: [2],
    durationMs: FREEZE_MS,
    sides: rest(count),
    harm: async ({ cluster: { nodes } }) => {
      const victims = nodes.slice(0, count);
      for (const node of victims) node.signal("SIGSTOP");
      return () => {
        for (const node of victims) node.signal("SIGCONT");
        return Promise.resolve();
      };
    },
  };
}

const restartAll: Fault = {
  name: "rolling restart",
  about: "one node after the other is stopped (SIGTERM) and started, as in an upgrade",
  disks: "plain",
  writeQuorums: [2],
  sides: everywhere,
  harm: async ({ cluster }) => {
    for (const node of cluster.nodes) {
      await node.end("SIGTERM");
      await node.start();
    }
    return () => Promise.resolve();
  },
};

export const none: Fault = {
  name: "none",
  about: "nothing: the same load and checks run on a healthy cluster",
  disks: "plain",
  writeQuorums: ALL_W,
  sides: everywhere,
  harm: () => Promise.resolve(() => Promise.resolve()),
};

export const processes: readonly Fault[] = [
  none,
  kill(1, "one"),
  kill(2, "two"),
  killAll,
  freeze(1, "one"),
  freeze(2, "two"),
  restartAll,
];
