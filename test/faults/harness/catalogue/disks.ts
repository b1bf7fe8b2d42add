import { setTimeout as pause } from "node:timers/promises";
import { logTail } from "../../../../cli/local/process.ts";
import type { FaultCluster } from "../fault-cluster.ts";
import type { Side } from "../fault-load.ts";
import type { FaultNode } from "../fault-node.ts";
import type { Fault } from "../fault.ts";
import {
  deleteDatabases,
  deleteRing,
  fillDisk,
  flipBitOfLog,
  flipBitsAnywhere,
  flipBitsOfValues,
  freeDisk,
  keepOldCopy,
  restoreOldCopy,
  slowDown,
} from "../node-disks.ts";

/**
 * Disk faults: slow, full, corrupt, lost and rolled-back disks. Only one node gets a bad disk, because each
 * one can cost a replica. With W=1 an acknowledged write may exist only on that disk, so the faults that
 * destroy data require W > 1.
 */
const SYNC_MS = 300;
const FLIPS = 40;

function oneAndRest(first: string): (cluster: FaultCluster) => Side[] {
  return ({ nodes }) => [
    { name: first, nodes: nodes.slice(0, 1) },
    { name: "other nodes", nodes: nodes.slice(1) },
  ];
}

function everywhere({ nodes }: FaultCluster): Side[] {
  return [{ name: "all nodes", nodes }];
}

function others({ nodes }: FaultCluster): Side[] {
  return [{ name: "other nodes", nodes: nodes.slice(1) }];
}

/**
 * Flips bits in the first node's values. With ring changes, that node may be unjoined or may have just left,
 * so it may hold no row of this run to corrupt.
 */
function flipValues({ nodes, canChange }: FaultCluster, marker: string): void {
  if (flipBitsOfValues(nodes[0]!, marker, FLIPS) === 0 && !canChange)
    throw new Error(`node ${nodes[0]!.index} holds no value of ${marker}: nothing to flip`);
}

/**
 * Starts the node. If its log reports a corrupt database, deletes the databases and retries, as an
 * administrator would.
 */
async function startOrEmpty(node: FaultNode): Promise<void> {
  try {
    await node.start();
  } catch (error) {
    await node.end("SIGKILL");
    if (!/The file is damaged/.test(logTail(node, 1))) throw error;
    deleteDatabases(node);
    await node.start();
  }
}

const slow: Fault = {
  name: "slow disk",
  about: `each sync of one node's files takes ${SYNC_MS} ms longer`,
  disks: "plain",
  writeQuorums: [1, 2, 3],
  sides: oneAndRest("slow node"),
  harm: ({ cluster }) => {
    const victim = cluster.nodes[0]!;
    slowDown(victim, SYNC_MS);
    return Promise.resolve(() => Promise.resolve(slowDown(victim, 0)));
  },
};

const full: Fault = {
  name: "full disk",
  about: "the file system of one node is full for a while",
  disks: "small",
  writeQuorums: [1, 2, 3],
  sides: oneAndRest("full node"),
  harm: ({ cluster }) => {
    const victim = cluster.nodes[0]!;
    fillDisk(victim);
    return Promise.resolve(() => Promise.resolve(freeDisk(victim)));
  },
};

const rotRunning: Fault = {
  name: "bit rot, running",
  about: `one bit flips in each of ${FLIPS} bytes of values in data.db of a running node`,
  disks: "plain",
  writeQuorums: [2, 3],
  sides: everywhere,
  harm: async ({ cluster, load, durationMs }) => {
    await pause(durationMs / 2);
    flipValues(cluster, load.bucket);
    return () => Promise.resolve();
  },
};

const rotStopped: Fault = {
  name: "bit rot, restarted",
  about: `one bit flips in each of ${FLIPS} bytes of values in data.db of a killed node`,
  disks: "plain",
  writeQuorums: [2, 3],
  sides: others,
  harm: async ({ cluster, load }) => {
    const victim = cluster.nodes[0]!;
    await victim.end("SIGKILL");
    flipValues(cluster, load.bucket);
    return () => victim.start();
  },
};

const rotInLog: Fault = {
  name: "bit rot, log",
  about: "one bit flips in the middle of the write-ahead log of a killed node",
  disks: "plain",
  writeQuorums: [2, 3],
  sides: others,
  harm: async ({ cluster }) => {
    const victim = cluster.nodes[0]!;
    await victim.end("SIGKILL");
    if (!flipBitOfLog(victim) && !cluster.canChange)
      throw new Error(`the log of node ${victim.index} is empty: nothing to flip`);
    return () => startOrEmpty(victim);
  },
};

const rotAnywhere: Fault = {
  name: "bit rot, anywhere",
  about: "one bit flips in each of 3 bytes anywhere in data.db of a killed node",
  disks: "plain",
  writeQuorums: [2],
  sides: others,
  harm: async ({ cluster }) => {
    const victim = cluster.nodes[0]!;
    await victim.end("SIGKILL");
    flipBitsAnywhere(victim, 3);
    return () => startOrEmpty(victim);
  },
};

const empty: Fault = {
  name: "empty disk",
  about: "a killed node loses its databases before it starts again",
  disks: "plain",
  writeQuorums: [2, 3],
  sides: others,
  harm: async ({ cluster }) => {
    const victim = cluster.nodes[0]!;
    await victim.end("SIGKILL");
    deleteDatabases(victim);
    return () => victim.start();
  },
};

const oldCopy: Fault = {
  name: "old copy",
  about: "the databases of one node are replaced by a copy that is some seconds old",
  disks: "plain",
  writeQuorums: [2, 3],
  sides: others,
  harm: async ({ cluster, durationMs }) => {
    const victim = cluster.nodes[0]!;
    await victim.end("SIGKILL");
    keepOldCopy(victim);
    await victim.start();
    await pause(durationMs / 2);
    await victim.end("SIGKILL");
    restoreOldCopy(victim);
    return () => victim.start();
  },
};

const lostRing: Fault = {
  name: "ring store lost",
  about: "a killed node loses ring.json and the votes in it, before it starts again",
  disks: "plain",
  writeQuorums: [1, 2, 3],
  sides: others,
  harm: async ({ cluster }) => {
    const victim = cluster.nodes[0]!;
    await victim.end("SIGKILL");
    deleteRing(victim);
    return () => victim.start();
  },
};

const powerOne: Fault = {
  name: "power loss, one",
  about: "one node loses power, and everything that was not synced",
  disks: "volatile",
  writeQuorums: [1, 2, 3],
  sides: others,
  harm: async ({ cluster }) => {
    const victims = cluster.nodes.slice(0, 1);
    await cluster.losePower(victims);
    return () => cluster.startAll();
  },
};

const powerAll: Fault = {
  name: "power loss, all",
  about: "all five nodes lose power at the same moment, and everything that was not synced",
  disks: "volatile",
  writeQuorums: [1, 2, 3],
  sides: everywhere,
  harm: async ({ cluster, durationMs }) => {
    await pause(durationMs * 0.8);
    await cluster.losePower(cluster.nodes);
    return () => cluster.startAll();
  },
};

export const disks: readonly Fault[] = [
  slow,
  full,
  rotRunning,
  rotStopped,
  rotInLog,
  rotAnywhere,
  empty,
  oldCopy,
  lostRing,
  powerOne,
  powerAll,
];
