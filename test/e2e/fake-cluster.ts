import type { Server } from "node:http";
import type { AddressInfo } from "node:net";
import { fileURLToPath } from "node:url";
import express from "express";
import type { AdminStatus } from "../../common/api/admin.ts";
import type { AdminCluster, ClusterNode, NodeReport } from "../../common/api/cluster.ts";
import { evaluateHealth } from "../../common/api/health.ts";
import type { AdminHistory } from "../../common/api/replicas.ts";
import type { NodeId } from "../../node/core/node-id.ts";
import { claim } from "../../node/core/ring/claim.ts";
import { preferenceLists } from "../../node/core/ring/preference-list.ts";
import { addConsole } from "../../node/http/admin/console.ts";

/**
 * Fakes the admin API responses that the console needs, so that its pages can be reviewed with forty nodes.
 * The ring and the health come from production code. Keys and values are not faked; console.test.ts covers
 * them with real nodes.
 */
export interface FakeClusterOptions {
  readonly nodes: number;
  /** If true, one node in eight is down and the next one has a full disk. */
  readonly isDegraded: boolean;
}

const PARTITIONS = 256;
const REPLICAS = 3;
const GIB = 2 ** 30;
const HISTORY_STEPS = 240;
const HISTORY_STEP_MS = 10_000;

/** Serves the console and the fake admin API on a free loopback port. */
export async function serveFakeCluster(
  options: FakeClusterOptions,
): Promise<{ server: Server; address: string }> {
  const responses = buildResponses(options);
  const app = express();
  // Run from source, `addConsole` would not find the bundle.
  app.use("/console", express.static(fileURLToPath(new URL("../../dist/node/console", import.meta.url))));
  addConsole(app, 5_000, () => ({ nowMs: Date.now(), lateAfterMs: 3_000 }));
  app.get("/admin/v1/cluster", (_request, response) => void response.json(responses.cluster));
  app.get("/admin/v1/status", ({ query }, response) => {
    response.json(responses.nodeStatus(findNodeIndex(responses.cluster, query["node"])));
  });
  app.get("/admin/v1/history", ({ query }, response) => {
    response.json(generateHistory(findNodeIndex(responses.cluster, query["node"])));
  });
  app.get("/admin/v1/preference-list/{*key}", (_request, response) => {
    response.json(responses.preferenceList);
  });
  const server = app.listen(0, "127.0.0.1");
  await new Promise((resolve) => server.once("listening", resolve));
  return { server, address: `http://127.0.0.1:${(server.address() as AddressInfo).port}` };
}

function findNodeIndex({ nodes }: AdminCluster, id: unknown): number {
  return nodes.findIndex((node) => node.id === id);
}

function buildResponses({ nodes: count, isDegraded }: FakeClusterOptions) {
  const nowMs = Date.now();
  const members = Array.from({ length: count }, (_, i) => ({
    id: `00000000-0000-4000-8000-${String(i).padStart(12, "0")}` as NodeId,
    zone: `zone-${"abc"[i % 3]}`,
  }));
  const parameters = { partitions: PARTITIONS, replicas: REPLICAS, hash: "md5", leafFormat: 1 } as const;
  const claimed = claim({ partitions: PARTITIONS, replicas: REPLICAS, members });
  const lists = preferenceLists({ members, parameters, owners: claimed });
  const owners = lists.map((list) => list.owners.map((id) => members.findIndex((each) => each.id === id)));
  const isDead = (i: number): boolean => isDegraded && i % 8 === 2;
  const isFull = (i: number): boolean => isDegraded && i % 8 === 3;
  const countHints = (i: number): number => (isDead(i) ? 61 + 17 * i : 0);
  const nodes = members.map(({ id, zone }, i): ClusterNode => {
    const report: NodeReport = {
      ringHash: "made",
      ringGeneration: 1,
      ringEpoch: 7,
      keys: 1_204_311 + 7_919 * i,
      tombstones: 12,
      bytes: (2.1 + i / 40) * GIB,
      freeBytes: isFull(i) ? 0 : (41 - i / 3) * GIB,
      memoryBytes: 2 ** 30,
      hintsByOwner: {},
      handoffAgeMsByOwner: {},
      partitionsRemaining: 0,
      outOfSync: [],
      peersAhead: [],
      storageError: "",
      quarantined: [],
      aclError: "",
      uptimeSeconds: 93_000,
    };
    return {
      name: `node-${String(i + 1)}`,
      id,
      zone,
      clientAddress: `10.0.${i % 3}.${10 + i}:8080`,
      version: "0.2.0",
      membership: "active",
      responded: !isDead(i),
      state: isDead(i) ? "" : isFull(i) ? "read_only" : "serving",
      stateReason: isFull(i) ? "disk is full" : "",
      status: isDead(i) ? "down" : "up",
      reason: isDead(i) ? "disconnected" : "responsive",
      downSince: isDead(i) ? new Date(nowMs - 12 * 60_000).toISOString() : null,
      suspectedBy: isDead(i)
        ? members.flatMap((_, other) => (isDead(other) ? [] : [`node-${other + 1}`]))
        : [],
      pendingHints: countHints(i),
      report: isDead(i) ? null : report,
    };
  });
  const ring = {
    generation: 1,
    epoch: 7,
    hash: "made",
    partitions: PARTITIONS,
    replicas: REPLICAS,
    members: count,
    readQuorum: 2,
    writeQuorum: 2,
  };
  const reportedBy = nodes[0]!.name;
  const writes = { w: 2, failingPartitions: 0, failingConditionalPartitions: 0 };
  const cluster: AdminCluster = {
    reportedBy,
    health: evaluateHealth({ reportedBy, ring, owners, writes, change: null, nodes, nowMs }),
    clusterId: "carts",
    ring: { ...ring, owners },
    change: null,
    nodes,
  };
  const statusOf = (i: number): Pick<AdminStatus, "node" | "antiEntropy" | "tombstoneGc" | "tombstones"> => {
    const peerReplicas = new Set(owners.filter((indexes) => indexes.includes(i)).flat());
    peerReplicas.delete(i);
    const exchange = (other: number) => ({
      ageMs: 20_000 + 900 * other,
      status: isDead(other) ? ("failed" as const) : ("in_sync" as const),
      reason: isDead(other) ? "no response" : "",
      recordsMoved: 0,
      lastSyncAgeMs: 20_000 + 900 * other + (isDead(other) ? 12 * 60_000 : 0),
    });
    const { id, name, zone, version, clientAddress } = nodes[i]!;
    return {
      node: { id, name, zone, version, clientAddress, address: clientAddress },
      antiEntropy: {
        lastExchange: Object.fromEntries(
          [...peerReplicas].map((other) => [nodes[other]!.id, exchange(other)]),
        ),
      },
      tombstoneGc: {
        lastRound: { ageMs: 40_000, status: "completed", node: "", candidates: 12, collected: 12 },
      },
      tombstones: 12,
    };
  };
  const preferenceList = {
    position: "58000000000000000000000000000000",
    partition: (0x58 * PARTITIONS) / 256,
    owners: owners[(0x58 * PARTITIONS) / 256]!.map((i) => ({ ...nodes[i]!, address: "" })),
    fallbacks: [],
  };
  return { cluster, nodeStatus: statusOf, preferenceList };
}

/** Generates an hour of history with one load spike, different for each node. */
function generateHistory(i: number): AdminHistory {
  const nowMs = Date.now();
  const steps = Array.from({ length: HISTORY_STEPS }, (_, step) => step);
  const wave = (base: number, swing: number): number[] =>
    steps.map((step) => {
      const busy = Math.exp(-(((step - 150) / 12) ** 2));
      const noise = Math.sin(step * (1.3 + i / 7)) + Math.sin(step / (9 + i));
      return Math.round(100 * Math.max(0, base + swing * (noise / 4 + 2 * busy) + (base * i) / 60)) / 100;
    });
  return {
    timestampsMs: steps.map((step) => nowMs - (HISTORY_STEPS - 1 - step) * HISTORY_STEP_MS),
    requests: wave(420, 90),
    errors: wave(0, 0),
    shed: wave(0, 0),
    p50Ms: wave(0.8, 0.2),
    p99Ms: wave(6, 3),
    commitP99Ms: wave(3, 1.5),
    siblingsP99: steps.map(() => 1),
    clockOffsetSeconds: steps.map(() => 0),
    certificateDaysRemaining: steps.map(() => null),
    pendingHints: steps.map(() => 0),
    freeBytes: steps.map((step) => (41 - i / 3) * GIB - step * 2 ** 20),
  };
}
