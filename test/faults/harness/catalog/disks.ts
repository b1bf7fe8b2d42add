import { setTimeout as pause } from "node:timers/promises";
import { logTail } from "../../../../cli/local/process.ts";
import type { FaultCluster } from "../../../support/real/fault-cluster.ts";
import type { Side } from "../../../support/load/fault-load.ts";
import type { FaultNode } from "../../../support/real/fault-node.ts";
import type { Fault } from "../fault.ts";
import {
  deleteDatabases,
  deleteRing,
  fillDisk,
  flipBitInWal,
  flipBitsAnywhere,
  flipBitsInValues,
  freeDisk,
  takeSnapshot,
  restoreSnapshot,
  slowDown,
} from "../../../support/real/node-disks.ts";

/**
 * Disk faults: slow, full, corrupt, lost and rolled-back disks. Only one node gets a bad disk, because each
 * one can cost a replica. With W=1 an acknowledged write may exist only on that disk, so the faults that
 * destroy data require W > 1.
 */
const SYNC_MS = 300;
const FLIPS = 40;

function victimAndOthers(victimSide: string): (cluster: FaultCluster) => Side[] {
  return ({ nodes }) => [
    { name: victimSide, nodes: nodes.slice(0, 1) },
    { name: "other nodes", nodes: nodes.slice(1) },
  ];
}

function allNodes({ nodes }: FaultCluster): Side[] {
  return [{ name: "all nodes", nodes }];
}

function otherNodes({ nodes }: FaultCluster): Side[] {
  return [{ name: "other nodes", nodes: nodes.slice(1) }];
}

/**
 * Flips bits in the first node's values. With ring changes, that node may be unjoined or may have just left,
 * so it may hold no row of this run to corrupt.
 */
function flipValues({ nodes, canChange }: FaultCluster, marker: string): void {
  if (flipBitsInValues(nodes[0]!, marker, FLIPS) === 0 && !canChange)
    throw new Error(`cannot flip bits: node ${nodes[0]!.index} holds no value of ${marker}`);
}

/**
 * Starts the node. If it exits and leaves a corrupt database to an administrator, deletes the databases and
 * retries.
 */
async function startOrWipe(node: FaultNode): Promise<void> {
  try {
    await node.start();
  } catch (error) {
    await node.terminate("SIGKILL");
    if (!(await wipeIfCorrupt(node))) throw error;
  }
}

/** Restarts a node without its databases if it has exited because of them. Returns whether it did. */
export async function wipeIfCorrupt(node: FaultNode): Promise<boolean> {
  if (node.isRunning || !/its header is corrupt|second time within an hour/.test(logTail(node, 1)))
    return false;
  deleteDatabases(node);
  await node.start();
  return true;
}

const slow: Fault = {
  name: "slow disk",
  description: `every fsync on one node takes ${SYNC_MS} ms longer`,
  disks: "plain",
  writeQuorums: [1, 2, 3],
  sides: victimAndOthers("slow node"),
  inject: ({ cluster }) => {
    const victim = cluster.nodes[0]!;
    slowDown(victim, SYNC_MS);
    return Promise.resolve(() => Promise.resolve(slowDown(victim, 0)));
  },
};

const full: Fault = {
  name: "full disk",
  description: "the file system of one node is temporarily full",
  disks: "small",
  writeQuorums: [1, 2, 3],
  sides: victimAndOthers("full node"),
  inject: ({ cluster }) => {
    const victim = cluster.nodes[0]!;
    fillDisk(victim);
    return Promise.resolve(() => Promise.resolve(freeDisk(victim)));
  },
};

const rotRunning: Fault = {
  name: "bit rot, running",
  description: `${FLIPS} bits are flipped in the values in data.db of a running node`,
  disks: "plain",
  writeQuorums: [2, 3],
  sides: allNodes,
  inject: async ({ cluster, load, durationMs }) => {
    await pause(durationMs / 2);
    flipValues(cluster, load.bucket);
    return () => Promise.resolve();
  },
};

const rotStopped: Fault = {
  name: "bit rot, restarted",
  description: `${FLIPS} bits are flipped in the values in data.db of a killed node`,
  disks: "plain",
  writeQuorums: [2, 3],
  sides: otherNodes,
  inject: async ({ cluster, load }) => {
    const victim = cluster.nodes[0]!;
    await victim.terminate("SIGKILL");
    flipValues(cluster, load.bucket);
    return () => victim.start();
  },
};

const rotInWal: Fault = {
  name: "bit rot, WAL",
  description: "one bit is flipped in the middle of the write-ahead log of a killed node",
  disks: "plain",
  writeQuorums: [2, 3],
  sides: otherNodes,
  inject: async ({ cluster }) => {
    const victim = cluster.nodes[0]!;
    await victim.terminate("SIGKILL");
    if (!flipBitInWal(victim) && !cluster.canChange)
      throw new Error(`cannot flip a bit: the WAL of node ${victim.index} is empty`);
    return () => startOrWipe(victim);
  },
};

const rotAnywhere: Fault = {
  name: "bit rot, anywhere",
  description: "3 bits are flipped anywhere in data.db of a killed node",
  disks: "plain",
  writeQuorums: [2],
  sides: otherNodes,
  inject: async ({ cluster }) => {
    const victim = cluster.nodes[0]!;
    await victim.terminate("SIGKILL");
    flipBitsAnywhere(victim, 3);
    return () => startOrWipe(victim);
  },
};

const empty: Fault = {
  name: "empty disk",
  description: "a killed node loses its databases before it restarts",
  disks: "plain",
  writeQuorums: [2, 3],
  sides: otherNodes,
  inject: async ({ cluster }) => {
    const victim = cluster.nodes[0]!;
    await victim.terminate("SIGKILL");
    deleteDatabases(victim);
    return () => victim.start();
  },
};

const rollback: Fault = {
  name: "disk rollback",
  description: "the databases of one node are replaced by a snapshot that is a few seconds old",
  disks: "plain",
  writeQuorums: [2, 3],
  sides: otherNodes,
  inject: async ({ cluster, durationMs }) => {
    const victim = cluster.nodes[0]!;
    await victim.terminate("SIGKILL");
    takeSnapshot(victim);
    await victim.start();
    await pause(durationMs / 2);
    await victim.terminate("SIGKILL");
    restoreSnapshot(victim);
    return () => victim.start();
  },
};

const lostRing: Fault = {
  name: "ring store lost",
  description: "a killed node loses ring.json, including its Paxos state, before it restarts",
  disks: "plain",
  writeQuorums: [1, 2, 3],
  sides: otherNodes,
  inject: async ({ cluster }) => {
    const victim = cluster.nodes[0]!;
    await victim.terminate("SIGKILL");
    deleteRing(victim);
    return () => victim.start();
  },
};

const powerLossOne: Fault = {
  name: "power loss, one",
  description: "one node loses power and all unsynced data",
  disks: "volatile",
  writeQuorums: [1, 2, 3],
  sides: otherNodes,
  inject: async ({ cluster }) => {
    const victims = cluster.nodes.slice(0, 1);
    await cluster.losePower(victims);
    return () => cluster.startAll();
  },
};

const powerLossAll: Fault = {
  name: "power loss, all",
  description: "all five nodes lose power simultaneously and all unsynced data",
  disks: "volatile",
  writeQuorums: [1, 2, 3],
  sides: allNodes,
  inject: async ({ cluster, durationMs }) => {
    await pause(durationMs * 0.8);
    await cluster.losePower(cluster.nodes);
    return () => cluster.startAll();
  },
};

export const diskFaults: readonly Fault[] = [
  slow,
  full,
  rotRunning,
  rotStopped,
  rotInWal,
  rotAnywhere,
  empty,
  rollback,
  lostRing,
  powerLossOne,
  powerLossAll,
];
