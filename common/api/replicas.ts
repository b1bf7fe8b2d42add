/** JSON schemas for a node's replicas and metric history. Part of the admin API contract (see admin.ts). */
import { Type } from "typebox";
import { dictionary, type Infer } from "./schema.ts";

const sample = Type.Union([Type.Number(), Type.Null()]);
const series = (description: string) => Type.Array(sample, { description });

/**
 * A node's metrics for the last hour, or since it started. All series have the same
 * length, with one sample per ten seconds, oldest first. A sample is null if there was nothing to measure.
 */
export const AdminHistory = Type.Object(
  {
    timestampsMs: Type.Array(Type.Number(), {
      description: "End of each interval, as Unix time in milliseconds.",
    }),
    requests: series("Key-value requests per second."),
    errors: series("Key-value requests per second with a 5xx status."),
    shed: series("Requests shed per second because of overload."),
    p50Ms: series("Median request latency over the preceding minute."),
    p99Ms: series("p99 request latency over the preceding minute."),
    commitP99Ms: series("p99 transaction commit latency, including the fsync."),
    siblingsP99: series("p99 of the number of siblings per get."),
    pendingHints: series("Number of hints that this node held for other nodes."),
    clockOffsetSeconds: series("How far the node's clock was ahead of the median of the members' clocks."),
    certificateDaysRemaining: series("Days until the certificate on the client port expires."),
    freeBytes: series("Free bytes on the data volume."),
  },
  { title: "AdminHistory" },
);
export type AdminHistory = Infer<typeof AdminHistory>;
export type Sample = Infer<typeof sample>;

export const AdminDot = Type.Object(
  {
    actor: Type.String(),
    counter: Type.Integer(),
    tombstone: Type.Boolean(),
    valueBytes: Type.Number(),
    contentType: Type.String(),
    modified: Type.String({ description: "ISO 8601." }),
    requestHash: Type.String({
      description: "What all attempts of the write share. Empty in a document and after a conditional write.",
    }),
    overwrites: Type.Boolean({
      description:
        "Whether the write replaced an earlier version. Meaningful only in a bucket with siblings.",
    }),
  },
  { title: "AdminDot" },
);
export type AdminDot = Infer<typeof AdminDot>;

export const LastChange = Type.Object(
  {
    state: Type.Enum(["written", "deleted", "expired"]),
    time: Type.String({ description: "When the key was last written or deleted, at the latest (ISO 8601)." }),
    timestamp: Type.Optional(
      Type.String({
        description:
          "Its newest timestamp, if that is over a second earlier. Imports and conditional writes keep an old one, and " +
          "`time` is then that of the import or of the last conditional request.",
      }),
    ),
    expired: Type.Optional(Type.String({ description: "When its last value expired, if that is known." })),
  },
  { title: "LastChange" },
);
export type LastChange = Infer<typeof LastChange>;

export const AdminReplica = Type.Object(
  {
    position: Type.String(),
    partition: Type.Integer(),
    versionVector: dictionary(Type.Integer(), {
      description: "The highest contiguous counter of each actor.",
    }),
    dotCloud: dictionary(Type.Array(Type.Integer()), {
      description: "Each actor's counters beyond the contiguous range.",
    }),
    dots: Type.Array(AdminDot, { description: "The siblings, sorted by dot." }),
    cells: Type.Integer({
      description: "The number of cells of the key's document, or 0 for a plain value.",
    }),
    tombstone: Type.Boolean({ description: "True if every sibling is a tombstone." }),
    lastConditionalPut: Type.Optional(
      Type.String({
        description:
          "When the latest conditional put of the key was made (ISO 8601). In a last-write-wins bucket, such a put keeps the " +
          "`modified` of the value that it replaces.",
      }),
    ),
    lastChange: Type.Optional(LastChange),
    hintFor: Type.Array(Type.String(), {
      description: "IDs of the owners that this replica is a hint for. Empty on an owner's own replica.",
    }),
  },
  { title: "AdminReplica" },
);
export type AdminReplica = Infer<typeof AdminReplica>;

export const AdminPartition = Type.Object(
  {
    partition: Type.Integer(),
    role: Type.Enum(["owner", "misplaced"], {
      description: "`misplaced`: the node stores rows of the partition but does not own it.",
    }),
    keys: Type.Integer({ description: "Includes tombstones." }),
    root: Type.String({
      description: "Merkle root, as 32 hex digits. Replicas with the same data have the same root.",
    }),
  },
  { title: "AdminPartition" },
);
export type AdminPartition = Infer<typeof AdminPartition>;

/** The partitions on this node, in ascending order. */
export const AdminPartitions = Type.Object(
  { partitions: Type.Array(AdminPartition) },
  { title: "AdminPartitions" },
);
export type AdminPartitions = Infer<typeof AdminPartitions>;

export const AdminExchange = Type.Object(
  {
    peer: Type.String({ description: "ID of the peer replica." }),
    status: Type.Enum(["in_sync", "repaired", "failed", "deferred"], {
      description: "`deferred`: the peer was busy with other exchanges until the timeout.",
    }),
    reason: Type.String({ description: "Why the exchange did not succeed. Empty if it did." }),
    partitionsCompared: Type.Integer(),
    partitionsDiffering: Type.Integer(),
    leavesDiffering: Type.Integer(),
    rowsCompared: Type.Integer(),
    rowsDiffering: Type.Integer(),
    recordsPulled: Type.Integer(),
    recordsPushed: Type.Integer(),
    bytesSent: Type.Integer(),
    bytesReceived: Type.Integer(),
    partitionsSynced: Type.Integer({
      description: "Number of partitions in which this node now has everything that the peer had.",
    }),
    partitionsUnreadable: Type.Integer({
      description: "Number of those partitions that contain rows the peer cannot read.",
    }),
    durationMs: Type.Number(),
  },
  { title: "AdminExchange" },
);
export type AdminExchange = Infer<typeof AdminExchange>;

/** The results of an immediate exchange with each peer replica. */
export const AdminRepair = Type.Object(
  {
    exchanges: Type.Array(AdminExchange),
    recordsMoved: Type.Integer(),
    bytesMoved: Type.Number({ description: "Bytes of message bodies, in both directions." }),
  },
  { title: "AdminRepair" },
);
export type AdminRepair = Infer<typeof AdminRepair>;

export const AntiEntropyStarted = Type.Object(
  { nodes: Type.Array(Type.String(), { description: "Names of the nodes that have started anti-entropy." }) },
  { title: "AntiEntropyStarted" },
);
