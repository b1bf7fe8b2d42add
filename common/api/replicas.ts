/** JSON schemas for a node's replicas and metric history. Part of the admin API contract (see admin.ts). */
import { Type } from "typebox";
import { dictionary, type Shape } from "./schema.ts";

const measured = Type.Union([Type.Number(), Type.Null()]);
const series = (description: string) => Type.Array(measured, { description });

/**
 * GET /admin/v1/history: a node's metrics for the last hour, or since it started. All series have the same
 * length, with one sample per ten seconds, oldest first. A sample is null if there was nothing to measure.
 */
export const AdminHistory = Type.Object(
  {
    atMs: Type.Array(Type.Number(), {
      description: "When each step ended, in milliseconds since 1970.",
    }),
    requests: series("Key-value requests answered, each second."),
    errors: series("Those of them with a 5xx status."),
    refused: series("Requests refused because of load, each second."),
    p50Ms: series("How long half of the last minute's requests took at most."),
    p99Ms: series("How long 99 % of the last minute's requests took at most."),
    commitP99Ms: series("How long 99 % of the transactions took at most, with their fsync."),
    siblingsP99: series("How many values 99 % of the gets found at most."),
    waiting: series("Writes that this node kept for others."),
    clockOffsetSeconds: series("How far its clock was ahead of the median of the members."),
    certificateDaysRemaining: series("Days until the certificate ends that it shows to clients."),
    freeBytes: series("Free bytes on its volume."),
  },
  { title: "AdminHistory" },
);
export type AdminHistory = Shape<typeof AdminHistory>;
export type Measured = Shape<typeof measured>;

export const AdminDot = Type.Object(
  {
    actor: Type.String(),
    n: Type.Integer(),
    tombstone: Type.Boolean(),
    valueBytes: Type.Number(),
    contentType: Type.String(),
    modified: Type.String({ description: "ISO 8601." }),
    requestId: Type.String(),
  },
  { title: "AdminDot" },
);
export type AdminDot = Shape<typeof AdminDot>;

/** GET /admin/v1/replica/{bucket}/{key}: the metadata of this node's replica of a key. 404 if it has none. */
export const AdminReplica = Type.Object(
  {
    position: Type.String(),
    partition: Type.Integer(),
    versionVector: dictionary(Type.Integer(), {
      description: "The highest contiguous counter of each actor.",
    }),
    dotCloud: dictionary(Type.Array(Type.Integer()), {
      description: "The counters of each actor that are not contiguous yet.",
    }),
    dots: Type.Array(AdminDot, { description: "The siblings, ascending by dot." }),
    tombstone: Type.Boolean({ description: "True if every sibling is a tombstone." }),
    hintFor: Type.Array(Type.String(), {
      description: "Ids of the owners that this copy is kept for. Empty for an owner's own copy.",
    }),
  },
  { title: "AdminReplica" },
);
export type AdminReplica = Shape<typeof AdminReplica>;

export const AdminPartition = Type.Object(
  {
    partition: Type.Integer(),
    role: Type.Enum(["owner", "misplaced"], {
      description: '"misplaced": the node has rows of it, but does not own it.',
    }),
    keys: Type.Integer({ description: "Tombstones included." }),
    root: Type.String({
      description: "32 hex digits. Two owners have equal roots if their copies are equal.",
    }),
  },
  { title: "AdminPartition" },
);
export type AdminPartition = Shape<typeof AdminPartition>;

/**
 * GET /admin/v1/partitions: the partitions on this node, in ascending order. 503 `no_ring` without a ring.
 */
export const AdminPartitions = Type.Object(
  { partitions: Type.Array(AdminPartition) },
  { title: "AdminPartitions" },
);
export type AdminPartitions = Shape<typeof AdminPartitions>;

export const AdminExchange = Type.Object(
  {
    peer: Type.String({ description: "Id of the co-owner." }),
    outcome: Type.Enum(["equal", "repaired", "failed", "postponed"], {
      description: '"postponed": the co-owner was busy with others until the time was up.',
    }),
    reason: Type.String({ description: "Why not. Empty if nothing went wrong." }),
    partitionsCompared: Type.Integer(),
    partitionsDiffering: Type.Integer(),
    leavesDiffering: Type.Integer(),
    rowsCompared: Type.Integer(),
    rowsDiffering: Type.Integer(),
    recordsPulled: Type.Integer(),
    recordsPushed: Type.Integer(),
    bytesSent: Type.Integer(),
    bytesReceived: Type.Integer(),
    partitionsCovered: Type.Integer({
      description: "Partitions in which the node now has all that the co-owner had.",
    }),
    partitionsUnreadable: Type.Integer({
      description: "How many of these have rows that the co-owner cannot read.",
    }),
    durationMs: Type.Number(),
  },
  { title: "AdminExchange" },
);
export type AdminExchange = Shape<typeof AdminExchange>;

/**
 * POST /admin/v1/anti-entropy?timeout_ms=60000: the results of an immediate exchange with each peer replica.
 */
export const AdminRepair = Type.Object(
  {
    exchanges: Type.Array(AdminExchange),
    recordsMoved: Type.Integer(),
    bytesMoved: Type.Number({ description: "Bytes of message bodies, in both directions." }),
  },
  { title: "AdminRepair" },
);
export type AdminRepair = Shape<typeof AdminRepair>;
