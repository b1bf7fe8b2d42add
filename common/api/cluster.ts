import { Type } from "typebox";
import { DataLoss, listingFields, NodeState, PeerStatus, slownessFields, TransferProgress } from "./admin.ts";
import { ISSUE_SEVERITIES } from "./health-issues.ts";
import { RingChangeProgress } from "./ring.ts";
import { withDescription, dictionary, openEnum, type Infer } from "./schema.ts";

/** JSON schemas of GET /admin/v1/cluster. Part of the admin API contract (see admin.ts). */

export const ClusterRing = Type.Object(
  {
    generation: Type.Integer({
      description: "Number of times the members have gone on without a majority.",
    }),
    epoch: Type.Integer(),
    hash: Type.String(),
    partitions: Type.Integer(),
    replicas: Type.Integer(),
    members: Type.Integer(),
    readQuorum: Type.Integer({
      description: "Default R on the reporting node. `writeQuorum` is its default W.",
    }),
    writeQuorum: Type.Integer(),
    loss: Type.Optional(DataLoss),
    owners: Type.Optional(
      Type.Array(Type.Array(Type.Integer()), {
        description:
          "Only with `?owners=true`: for each partition, the indexes into `nodes` of the owners " +
          "that serve reads. The list is large and changes only when `hash` does.",
      }),
    ),
  },
  { title: "ClusterRing" },
);
export type ClusterRing = Infer<typeof ClusterRing>;

export const NodeTrends = Type.Object(
  {
    shedRatio: Type.Number({
      description:
        "Fraction of the last minute's requests that the node shed. 0 if the overload was only a brief burst.",
    }),
    timeToFullMs: Type.Union([Type.Number(), Type.Null()], {
      description:
        "Estimated time until the disk is full, at the last hour's growth rate. Null if usage is not growing.",
    }),
    siblings: Type.Number({ description: "Highest p99 of siblings per get in the last minute." }),
    clockOffsetSeconds: Type.Number({
      description: "How far the node's clock is ahead of the median of the members' clocks.",
    }),
    certificateDaysRemaining: Type.Union([Type.Number(), Type.Null()], {
      description: "Days until the certificate on the client port expires. Null if there is none.",
    }),
  },
  { title: "NodeTrends" },
);
export type NodeTrends = Infer<typeof NodeTrends>;

/** The summary that a node sends about itself to the reporting node. Built from memory; at most 4 KiB. */
export const NodeReport = Type.Object(
  {
    ringHash: Type.String({ description: "Empty if the node has no ring." }),
    ringGeneration: Type.Integer(),
    ringEpoch: Type.Integer(),
    keys: Type.Integer({
      description:
        "Keys and items, without `tombstones`. Includes misplaced keys, and expired ones that have not been removed yet.",
    }),
    tombstones: Type.Integer(),
    bytes: Type.Number(),
    freeBytes: Type.Number(),
    memoryBytes: Type.Number({ description: "`storage.memoryBytes` of the node's status." }),
    hintsByOwner: dictionary(Type.Integer(), {
      description:
        "Number of hints stored on this node, by owner ID. Limited to the 32 owners with the most hints.",
    }),
    handoffAgeMsByOwner: dictionary(Type.Integer(), {
      description:
        "For owners that have hints: every hint older than this has been delivered. Limited to the 8 " +
        "owners with the latest handoff.",
    }),
    partitionsRemaining: Type.Integer({
      description: "Number of partitions still to be recovered after data loss. 0 if none.",
    }),
    transfer: Type.Optional(TransferProgress),
    outOfSync: Type.Array(Type.Object({ peer: Type.String(), lastSyncAgeMs: Type.Number() }), {
      description:
        "Peer replicas, by ID, that have not been in sync with this node for over an hour. Limited to " +
        "the 8 with the oldest sync.",
    }),
    peersAhead: Type.Array(Type.String(), {
      description:
        "IDs of up to 8 members whose tombstone GC epoch is ahead, so that no data is exchanged with them.",
    }),
    storageError: Type.String({ description: "`storage.error` of the node's status. Normally empty." }),
    quarantined: Type.Array(Type.String(), {
      description: "The latest 3 subdirectories of the data directory that hold quarantined files.",
    }),
    undecodableRecords: Type.Optional(
      Type.Integer({ description: "`storage.undecodableRecords` of the node's status." }),
    ),
    aclError: Type.String({ description: "Why the node denies all clients. Empty if its ACL is usable." }),
    certificateError: Type.Optional(
      Type.String({ description: "Why the node rejected a renewed certificate." }),
    ),
    uptimeSeconds: Type.Number(),
    trends: Type.Optional(NodeTrends),
  },
  { title: "NodeReport" },
);
export type NodeReport = Infer<typeof NodeReport>;

export const ClusterNode = Type.Object(
  {
    name: Type.String(),
    id: Type.String(),
    zone: Type.String(),
    clientAddress: Type.String({ description: "host:port. Empty if unknown." }),
    adminAddress: Type.Optional(
      Type.String({
        description: "host:port of the admin API and the console. Omitted if the node did not report it.",
      }),
    ),
    version: Type.String(),
    membership: Type.Enum(["active", "joining", "leaving", "none"], {
      description: "Membership state in the ring, or `none` for a non-member.",
    }),
    ...listingFields,
    responded: Type.Boolean({
      description: "False if the node did not respond within 800 ms, in which case `report` is null.",
    }),
    state: Type.Union([NodeState, Type.Literal("")], {
      description:
        "Self-reported state. If the node did not respond, its last known state, or empty if unknown.",
    }),
    stateReason: Type.String({
      description: "Human-readable explanation of the state, if the node is not serving normally.",
    }),
    status: withDescription(PeerStatus, {
      description:
        "Status according to the reporting node's failure detector. See AdminMember for this and for " +
        "`reason`.",
    }),
    reason: Type.String(),
    downSince: Type.Union([Type.String(), Type.Null()], {
      description: "ISO 8601. Null if the node is not marked down or has never been reached.",
    }),
    suspectedBy: Type.Array(Type.String(), { description: "Other nodes that have marked this node down." }),
    ...slownessFields,
    pendingHints: Type.Integer({ description: "Number of hints that other nodes hold for this node." }),
    report: Type.Union([NodeReport, Type.Null()]),
  },
  { title: "ClusterNode" },
);
export type ClusterNode = Infer<typeof ClusterNode>;

export const HealthStatus = Type.Enum(["ok", "degraded", "down"], { title: "HealthStatus" });
export type HealthStatus = Infer<typeof HealthStatus>;

export type HealthIssueCode = keyof typeof ISSUE_SEVERITIES;
export const HealthIssueCode = openEnum(Object.keys(ISSUE_SEVERITIES) as HealthIssueCode[], {
  description: "Treat an unknown one according to the issue's `severity`.",
  title: "HealthIssueCode",
});

export const HealthIssue = Type.Object(
  {
    code: HealthIssueCode,
    severity: HealthStatus,
    nodes: Type.Array(Type.String(), { description: "Names of the affected nodes." }),
    message: Type.String(),
    action: Type.String({ description: "Recommended action. Empty if none is needed." }),
  },
  { title: "HealthIssue" },
);
export type HealthIssue = Infer<typeof HealthIssue>;

export const ClusterHealth = Type.Object(
  {
    status: withDescription(HealthStatus, {
      description:
        "`down`: some keys cannot be read or written. `degraded`: requests succeed, but " +
        "something needs an administrator's attention.",
    }),
    summary: Type.String({ description: "One or two sentences, starting with the impact on clients." }),
    issues: Type.Array(HealthIssue, { description: "Sorted by severity, most severe first." }),
  },
  { title: "ClusterHealth" },
);
export type ClusterHealth = Infer<typeof ClusterHealth>;

/**
 * The entire cluster as seen by the reporting node, even if there is no ring. It is cached for 1 s (5 s above
 * 100 nodes).
 *
 * Nodes are referred to by their display names (see common/format.ts).
 */
export const AdminCluster = Type.Object(
  {
    reportedBy: Type.String(),
    health: ClusterHealth,
    clusterId: Type.String({ description: "Empty if there is no ring." }),
    ring: Type.Union([ClusterRing, Type.Null()]),
    change: Type.Union([RingChangeProgress, Type.Null()], {
      description: "The ring change in progress, if any.",
    }),
    nodes: Type.Array(ClusterNode, {
      description: "Members, departed nodes and other connected nodes, sorted by name.",
    }),
  },
  { title: "AdminCluster" },
);
export type AdminCluster = Infer<typeof AdminCluster>;
