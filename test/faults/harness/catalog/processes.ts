import { setTimeout as pause } from "node:timers/promises";
import type { FaultCluster } from "../../../support/real/fault-cluster.ts";
import type { Side } from "../../../support/load/fault-load.ts";
import type { FaultNode } from "../../../support/real/fault-node.ts";
import type { Fault, Heal } from "../fault.ts";

/** Process faults: kills, pauses and graceful restarts. Clients use the nodes that are still running. */
const ALL_W = [1, 2, 3] as const;
const ALL_DEAD_MS = 500;
/** Ranges from a short pause to one long enough for the peers to mark the node down. */
const PAUSE_MS = [1_000, 60_000] as const;

function otherNodes(count: number): (cluster: FaultCluster) => Side[] {
  return ({ nodes }) => [{ name: "other nodes", nodes: nodes.slice(count) }];
}

function allNodes({ nodes }: FaultCluster): Side[] {
  return [{ name: "all nodes", nodes }];
}

function kill(count: number, countWord: string): Fault {
  return {
    name: `kill ${countWord}`,
    description: `${countWord} of five nodes ${count === 1 ? "is" : "are"} killed (SIGKILL) and restarted later`,
    disks: "plain",
    writeQuorums: ALL_W,
    sides: otherNodes(count),
    inject: async ({ cluster }) => {
      await killNodes(cluster.nodes.slice(0, count));
      return () => cluster.startAll();
    },
  };
}

function killNodes(nodes: readonly FaultNode[]): Promise<unknown> {
  return Promise.all(nodes.map((node) => node.terminate("SIGKILL")));
}

const killAll: Fault = {
  name: "kill all",
  description: "all five nodes are killed simultaneously (SIGKILL) and restarted immediately",
  disks: "plain",
  writeQuorums: ALL_W,
  sides: allNodes,
  inject: async ({ cluster, durationMs }) => {
    await pause(durationMs - ALL_DEAD_MS);
    await killNodes(cluster.nodes);
    return () => cluster.startAll();
  },
};

function pauseNodes(count: number, countWord: string): Fault {
  return {
    name: `pause ${countWord}`,
    description:
      `${countWord} of five nodes ${count === 1 ? "is" : "are"} paused with open connections (SIGSTOP) and ` +
      "resumed later",
    disks: "plain",
    writeQuorums: [2],
    durationMs: PAUSE_MS,
    sides: otherNodes(count),
    inject: async ({ cluster: { nodes } }) => {
      const victims = nodes.slice(0, count);
      for (const node of victims) node.signal("SIGSTOP");
      return () => {
        for (const node of victims) node.signal("SIGCONT");
        return Promise.resolve();
      };
    },
  };
}

const starved: Fault = {
  name: "too little CPU",
  description: "one of five nodes runs for only 100 ms in every 500, which is too often to be marked down",
  disks: "plain",
  writeQuorums: [2],
  // The nodes need a few seconds to agree that it is slow.
  durationMs: [10_000, 20_000],
  sides: allNodes,
  inject: ({ cluster }) => Promise.resolve(throttle(cluster.nodes[0]!, 400)),
};

/** Stops the node for `stoppedMs` in every 500 ms, as an exhausted CPU quota does, until it is healed. */
export function throttle(node: FaultNode, stoppedMs: number): Heal {
  let isHealed = false;
  const signal = (name: NodeJS.Signals): void => void (node.isRunning && node.signal(name));
  const run = async (): Promise<void> => {
    if (isHealed) return;
    signal("SIGSTOP");
    await pause(stoppedMs);
    signal("SIGCONT");
    await pause(500 - stoppedMs);
    return run();
  };
  const running = run();
  return () => {
    isHealed = true;
    return running;
  };
}

const rollingRestart: Fault = {
  name: "rolling restart",
  description: "each node in turn is stopped (SIGTERM) and restarted, as in an upgrade",
  disks: "plain",
  writeQuorums: [2],
  sides: allNodes,
  inject: async ({ cluster }) => {
    for (const node of cluster.nodes) {
      await node.terminate("SIGTERM");
      await node.start();
    }
    return () => Promise.resolve();
  },
};

export const none: Fault = {
  name: "none",
  description: "no fault: the same load and checks run on a healthy cluster",
  disks: "plain",
  writeQuorums: ALL_W,
  sides: allNodes,
  inject: () => Promise.resolve(() => Promise.resolve()),
};

export const processFaults: readonly Fault[] = [
  none,
  kill(1, "one"),
  kill(2, "two"),
  killAll,
  pauseNodes(1, "one"),
  pauseNodes(2, "two"),
  starved,
  rollingRestart,
];
