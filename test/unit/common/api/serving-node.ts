import type { ClusterNode } from "../../../../common/api/cluster.ts";

/** A healthy node. Tests override the fields that they are about. */
export const SERVING_NODE = {
  name: "node-1",
  id: "11111111-1111-4111-8111-111111111111",
  zone: "",
  clientAddress: "127.0.0.1:8081",
  version: "1.0.0",
  membership: "active",
  responded: true,
  state: "serving",
  stateReason: "",
  status: "up",
  reason: "responsive",
  downSince: null,
  suspectedBy: [],
  pendingHints: 0,
  report: {
    ringHash: "ab",
    ringGeneration: 0,
    ringEpoch: 1,
    keys: 208,
    tombstones: 0,
    bytes: 1,
    freeBytes: 44_023_414_784,
    hintsByOwner: {},
    partitionsRemaining: 0,
    outOfSync: [],
    peersAhead: [],
    aclError: "",
    uptimeSeconds: 1_260,
  },
} as const satisfies ClusterNode;
