/** JSON schemas for ring changes. Part of the admin API contract (see admin.ts). */
import { Type } from "typebox";
import { NodeAddress } from "./admin.ts";
import { closed, nodeIds, type Infer } from "./schema.ts";

export const RingChangeType = Type.Enum(["join", "leave", "replace"], { title: "RingChangeType" });
export type RingChangeType = Infer<typeof RingChangeType>;

export const PlanRingChangeRequest = Type.Object(
  {
    type: RingChangeType,
    joining: Type.Optional(
      nodeIds({
        maxItems: 500,
        description: "IDs of up to 500 nodes that are not members yet. Empty for a leave.",
      }),
    ),
    leaving: Type.Optional(
      nodeIds({
        maxItems: 500,
        description:
          "IDs of members. Empty for a join. In a replace, each is replaced by the joining node at the " +
          "same index.",
      }),
    ),
  },
  { title: "PlanRingChangeRequest", ...closed },
);
export type PlanRingChangeRequest = Infer<typeof PlanRingChangeRequest>;

export const RingPlanNode = Type.Object(
  {
    ...NodeAddress.properties,
    owned: Type.Object(
      { before: Type.Integer(), after: Type.Integer() },
      {
        description:
          "Number of partitions assigned to the node in the ring. 0 before it joins and after it leaves.",
      },
    ),
    replicas: Type.Object(
      { before: Type.Integer(), after: Type.Integer() },
      { description: "Number of partitions of which the node holds a replica." },
    ),
    incomingBytes: Type.Union([Type.Number(), Type.Null()], {
      description: "Bytes that the node will receive, estimated in the same way as `bytesMoved`.",
    }),
  },
  { title: "RingPlanNode" },
);
export type RingPlanNode = Infer<typeof RingPlanNode>;

export const RingPlanTransfer = Type.Object(
  {
    partition: Type.Integer(),
    from: Type.Union([Type.String(), Type.Null()], {
      description:
        "The node whose replica this one replaces. Null if the partition gains an additional replica.",
    }),
    to: Type.String(),
  },
  { title: "RingPlanTransfer" },
);
export type RingPlanTransfer = Infer<typeof RingPlanTransfer>;

export const RingPlan = Type.Object(
  {
    generation: Type.Integer({
      description: "With `epoch` and `hash`, identifies the ring that the plan is based on.",
    }),
    epoch: Type.Integer(),
    hash: Type.String(),
    type: RingChangeType,
    joining: Type.Array(Type.String()),
    leaving: Type.Array(Type.String()),
    nodes: Type.Array(RingPlanNode, {
      description: "Every node that is a member before or after the change, sorted by ID.",
    }),
    transfers: Type.Array(RingPlanTransfer, {
      description: "The replicas to be created, in partition order.",
    }),
    minReplicasMoved: Type.Integer({
      description:
        "The minimum number of replicas that any plan with the same per-node replica counts must move.",
    }),
    ownersMoved: Type.Integer({
      description:
        "Number of partitions that change owner. `minOwnersMoved` is the minimum for any plan with " +
        "the same loads.",
    }),
    minOwnersMoved: Type.Integer(),
    bytesMoved: Type.Union([Type.Number(), Type.Null()], {
      description:
        "Estimated from the data on the responding node, using the average size per key of its " +
        "data.db. Partitions for which it has no data are assumed to be of average size. Null if its " +
        "storage could not be read.",
    }),
  },
  { title: "RingPlan" },
);
export type RingPlan = Infer<typeof RingPlan>;

export const RingChangeRequest = Type.Object(
  {
    ...PlanRingChangeRequest.properties,
    changeId: Type.String({
      pattern: "^[A-Za-z0-9._-]{1,128}$",
      description:
        "Idempotency key: 1 to 128 characters from `A-Z a-z 0-9 . _ -`. Repeating a request with the " +
        "same ID does not start a second change.",
    }),
    epoch: Type.Integer({
      minimum: 1,
      description: "Ring epoch that the client last read from GET /admin/v1/ring.",
    }),
  },
  { title: "RingChangeRequest", ...closed },
);
export type RingChangeRequest = Infer<typeof RingChangeRequest>;

export const CancelRingChangeRequest = Type.Object(
  { changeId: RingChangeRequest.properties.changeId },
  { title: "CancelRingChangeRequest", ...closed },
);
export type CancelRingChangeRequest = Infer<typeof CancelRingChangeRequest>;

/** The 200 response to starting or canceling a change: the ring that was decided. */
export const RingChangeResult = Type.Object(
  { changeId: Type.String(), generation: Type.Integer(), epoch: Type.Integer(), hash: Type.String() },
  { title: "RingChangeResult" },
);
export type RingChangeResult = Infer<typeof RingChangeResult>;

/** A change's progress as known to this node. */
export const RingChangeProgress = Type.Object(
  {
    changeId: Type.String(),
    type: RingChangeType,
    phase: Type.Enum(["transfer", "cutover"], {
      description:
        "In `transfer`, reads go to the previous owners; in `cutover`, to the new owners. Writes " +
        "go to both in either phase.",
    }),
    epoch: Type.Integer({ description: "Ring epoch that this progress refers to." }),
    node: Type.String({
      description: "The first joining node or, if no node is joining, the first leaving node.",
    }),
    joining: Type.Array(Type.String()),
    leaving: Type.Array(Type.String()),
    moved: Type.Integer({ description: "Number of partition replicas transferred so far, out of `total`." }),
    total: Type.Integer(),
    nodes: Type.Array(Type.Object({ id: Type.String(), moved: Type.Integer(), total: Type.Integer() }), {
      description: "The progress of each node that receives replicas, sorted by ID.",
    }),
    waitingFor: Type.String({
      description: "Human-readable description of what blocks the next step. Empty if nothing does.",
    }),
  },
  { title: "RingChangeProgress" },
);
export type RingChangeProgress = Infer<typeof RingChangeProgress>;

export const CurrentRingChange = Type.Union([
  RingChangeProgress,
  Type.Object({}, { ...closed, description: "No change is in progress." }),
]);

export const ForgetNodesRequest = Type.Object(
  {
    nodes: nodeIds({
      minItems: 1,
      maxItems: 10_000,
      description: "IDs of the members and departed nodes that are permanently lost.",
    }),
    generation: Type.Integer({
      minimum: 0,
      description: "Ring generation that the client last read from GET /admin/v1/ring.",
    }),
    epoch: Type.Integer({ minimum: 1, description: "Epoch of the same ring." }),
    dryRun: Type.Optional(
      Type.Boolean({ description: "Check the request and report its effect, but change nothing." }),
    ),
  },
  { title: "ForgetNodesRequest", ...closed },
);
export type ForgetNodesRequest = Infer<typeof ForgetNodesRequest>;

/** The 200 response: the ring that was decided. */
export const DecidedRing = Type.Object(
  { generation: Type.Integer(), epoch: Type.Integer(), hash: Type.String() },
  { title: "DecidedRing" },
);
export type DecidedRing = Infer<typeof DecidedRing>;

export const ForgetNodesResult = Type.Object(
  {
    ...DecidedRing.properties,
    lostPartitions: Type.Integer({ description: "Number of partitions that have no surviving owner." }),
    incompletePartitions: Type.Integer({
      description:
        "Number of other partitions that have lost at least W owners, and so may lack their latest writes.",
    }),
    canceledChange: Type.Union([Type.String(), Type.Null()], {
      description: "ID of the ring change that is canceled because it cannot complete without these nodes.",
    }),
  },
  { title: "ForgetNodesResult" },
);
export type ForgetNodesResult = Infer<typeof ForgetNodesResult>;

export const AcknowledgeLossRequest = Type.Object(
  { epoch: Type.Integer({ minimum: 1, description: "Epoch of the ring whose `loss` the client has read." }) },
  { title: "AcknowledgeLossRequest", ...closed },
);
export type AcknowledgeLossRequest = Infer<typeof AcknowledgeLossRequest>;
