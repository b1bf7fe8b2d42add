import { Type } from "typebox";
import { NodeState, PeerStatus } from "./admin.ts";
import { FINDING_LEVELS } from "./findings.ts";
import { RingChangeProgress } from "./ring.ts";
import { described, dictionary, type Shape } from "./schema.ts";

/** JSON schemas of GET /admin/v1/cluster. Part of the admin API contract (see admin.ts). */


export const ClusterRing = Type.Object(
  {
    generation: Type.Integer({ description: "Counts the recoveries from a lost majority." }),
    epoch: Type.Integer(),
    hash: Type.String(),
    partitions: Type.Integer(),
    replicas: Type.Integer(),
    members: Type.Integer(),
    readQuorum: Type.Integer({
      description: "R and W of requests that do not name them, at the asked node.",
    }),
    writeQuorum: Type.Integer(),
    owners: Type.Optional(
      Type.Array(Type.Array(Type.Integer()), {
        description:
          "Only with `?owners=true`: for each partition, the indexes into `nodes` of those that " +
          "are read. It is long, and changes only with `hash`.",
      }),
    ),
  },
  { title: "ClusterRing" },
);
export type ClusterRing = Shape<typeof ClusterRing>;

export const NodeTrends = Type.Object(
  {
    shedRatio: Type.Number({
      description: "Part of the last minute's requests that it refused for load. 0 after a mere burst.",
    }),
    timeToFullMs: Type.Union([Type.Number(), Type.Null()], {
      description: "When its disk is full, if it fills as in the last hour. Null if it does not.",
    }),
    siblings: Type.Number({ description: "The greatest p99 of values in a get, in the last minute." }),
    clockOffsetSeconds: Type.Number({ description: "How far it is ahead of the median of the members." }),
    certificateDaysRemaining: Type.Union([Type.Number(), Type.Null()], {
      description: "Days until its certificate for clients ends. Null without one.",
    }),
  },
  { title: "NodeTrends" },
);
export type NodeTrends = Shape<typeof NodeTrends>;

/** The summary that a node sends about itself to the reporting node. Built from memory; at most 4 KiB. */
export const NodeReport = Type.Object(
  {
    ringHash: Type.String({ description: "Empty without a ring." }),
    ringGeneration: Type.Integer(),
    ringEpoch: Type.Integer(),
    keys: Type.Integer({ description: "With tombstones and misplaced copies." }),
    tombstones: Type.Integer(),
    bytes: Type.Number(),
    freeBytes: Type.Number(),
    hintFor: dictionary(Type.Integer(), {
      description: "Writes that it keeps for others, by id of the owner. The 32 owners with most writes.",
    }),
    partitionsRemaining: Type.Integer({
      description: "Partitions that a disk lost and that are not back yet. 0 if none.",
    }),
    unequal: Type.Array(Type.Object({ with: Type.String(), ageMs: Type.Number() }), {
      description: "Ids of co-owners whose copies were not found equal for an hour. The 8 that wait longest.",
    }),
    peersAhead: Type.Array(Type.String(), {
      description: "Ids of up to 8 members whose tombstone GC clock is ahead, so that no data is exchanged.",
    }),
    aclError: Type.String({ description: "Why it lets no client in. Empty if it does." }),
    uptimeSeconds: Type.Number(),
    trends: Type.Optional(NodeTrends),
  },
  { title: "NodeReport" },
);
export type NodeReport = Shape<typeof NodeReport>;

export const ClusterNode = Type.Object(
  {
    name: Type.String(),
    id: Type.String(),
    zone: Type.String(),
    clientAddress: Type.String({ description: "host:port. Empty if unknown." }),
    version: Type.String(),
    member: Type.Enum(["active", "joining", "leaving", "none"], {
      description: 'Its state in the ring. "none" if it is not a member.',
    }),
    answered: Type.Boolean({
      description: "False if it was silent for 800 ms. Then the fields of `report` are missing.",
    }),
    state: Type.Union([NodeState, Type.Literal("")], {
      description: "What it says of itself. If it did not answer: what it said last, empty if unknown.",
    }),
    stateReason: Type.String({ description: "Why it is not simply serving, for people." }),
    believed: described(PeerStatus, {
      description: "What the asked node believes of it, and why: see AdminMember.",
    }),
    reason: Type.String(),
    downSince: Type.Union([Type.String(), Type.Null()], {
      description: "ISO 8601. Null if it is not believed down, or if it was never met.",
    }),
    suspectedBy: Type.Array(Type.String(), { description: "Other nodes that believe it down." }),
    pendingHints: Type.Integer({ description: "Writes that others keep for it until it is back." }),
    report: Type.Union([NodeReport, Type.Null()]),
  },
  { title: "ClusterNode" },
);
export type ClusterNode = Shape<typeof ClusterNode>;

export const HealthStatus = Type.Enum(["ok", "degraded", "down"], { title: "HealthStatus" });
export type HealthStatus = Shape<typeof HealthStatus>;

export type HealthIssueCode = keyof typeof FINDING_LEVELS;
export const HealthIssueCode = Type.Unsafe<HealthIssueCode>({
  enum: Object.keys(FINDING_LEVELS),
  title: "HealthIssueCode",
});

export const Finding = Type.Object(
  {
    code: HealthIssueCode,
    level: HealthStatus,
    nodes: Type.Array(Type.String(), { description: "Names of the nodes that it is about." }),
    text: Type.String(),
    next: Type.String({ description: "What to do about it. Empty if nothing." }),
  },
  { title: "Finding" },
);
export type Finding = Shape<typeof Finding>;

export const ClusterHealth = Type.Object(
  {
    level: described(HealthStatus, {
      description:
        "`down`: some keys cannot be read or written. `degraded`: all can, but something " +
        "wants a person.",
    }),
    headline: Type.String({ description: "One sentence or two: first whether users are hurt." }),
    findings: Type.Array(Finding, { description: "The worst first." }),
  },
  { title: "ClusterHealth" },
);
export type ClusterHealth = Shape<typeof ClusterHealth>;

/**
 * GET /admin/v1/cluster: the entire cluster as seen by the reporting node, which queries all other nodes in
 * parallel and waits up to 800 ms. The result is cached for a second and shared by all clients. Returns 200
 * even if there is no ring.
 *
 * Nodes are referred to by their display names (see common/format.ts).
 */
export const AdminCluster = Type.Object(
  {
    reportedBy: Type.String(),
    verdict: ClusterHealth,
    clusterId: Type.String({ description: "Empty without a ring." }),
    ring: Type.Union([ClusterRing, Type.Null()]),
    change: Type.Union([RingChangeProgress, Type.Null()], {
      description: "The change of the ring that is under way.",
    }),
    nodes: Type.Array(ClusterNode, { description: "Members, and other nodes that are connected. By name." }),
  },
  { title: "AdminCluster" },
);
export type AdminCluster = Shape<typeof AdminCluster>;
