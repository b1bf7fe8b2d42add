/** JSON schemas for ring changes. Part of the admin API contract (see admin.ts). */
import { Type } from "typebox";
import { NodeAddress } from "./admin.ts";
import { closed, nodeIds, type Shape } from "./schema.ts";

export const RingChangeType = Type.Enum(["join", "leave", "replace"], { title: "RingChangeType" });
export type RingChangeType = Shape<typeof RingChangeType>;

/**
 * POST /admin/v1/ring/plan: computes what a change to the current ring would move. It has no side effects,
 * but requires the admin token because it can occupy the node for a second.
 */
export const PlanRingChangeRequest = Type.Object(
  {
    type: RingChangeType,
    joining: Type.Optional(
      nodeIds({
        maxItems: 500,
        description: "Ids of nodes that are not members yet, at most 500. Empty for type leave.",
      }),
    ),
    leaving: Type.Optional(
      nodeIds({
        maxItems: 500,
        description:
          "Ids of members. Empty for type join. In a replace, each leaves for the joining node " +
          "at its index.",
      }),
    ),
  },
  { title: "PlanRingChangeRequest", ...closed },
);
export type PlanRingChangeRequest = Shape<typeof PlanRingChangeRequest>;

export const RingPlanNode = Type.Object(
  {
    ...NodeAddress.properties,
    owned: Type.Object(
      { before: Type.Integer(), after: Type.Integer() },
      { description: "Partitions that the ring gives it. 0 before it joins and after it has left." },
    ),
    copies: Type.Object(
      { before: Type.Integer(), after: Type.Integer() },
      { description: "Partitions that it keeps a copy of." },
    ),
    incomingBytes: Type.Union([Type.Number(), Type.Null()], {
      description: "What it receives, estimated like `bytesMoved`.",
    }),
  },
  { title: "RingPlanNode" },
);
export type RingPlanNode = Shape<typeof RingPlanNode>;

export const RingPlanTransfer = Type.Object(
  {
    partition: Type.Integer(),
    from: Type.Union([Type.String(), Type.Null()], {
      description:
        "The node that gives up its copy for this one. Null if the partition gets one copy " +
        "more than before.",
    }),
    to: Type.String(),
  },
  { title: "RingPlanTransfer" },
);
export type RingPlanTransfer = Shape<typeof RingPlanTransfer>;

/** The 200 response. Errors use the same codes as RingChangeRequest. */
export const RingPlan = Type.Object(
  {
    generation: Type.Integer({ description: "The ring that it is planned on." }),
    epoch: Type.Integer(),
    hash: Type.String(),
    type: RingChangeType,
    joining: Type.Array(Type.String()),
    leaving: Type.Array(Type.String()),
    nodes: Type.Array(RingPlanNode, {
      description: "Every node before or after the change, ascending by id.",
    }),
    transfers: Type.Array(RingPlanTransfer, {
      description: "Copies that are made, in the order of partitions.",
    }),
    minReplicasMoved: Type.Integer({
      description: "The fewest copies that any plan moves that has these copies on each node.",
    }),
    ownersMoved: Type.Integer({
      description:
        "Partitions that change their owner. `minOwnersMoved`: the fewest in any plan with these loads.",
    }),
    minOwnersMoved: Type.Integer(),
    bytesMoved: Type.Union([Type.Number(), Type.Null()], {
      description:
        "An estimate from what the node that was asked keeps. If it keeps nothing of a " +
        "partition, the mean of the others counts. A key counts as its mean share of data.db. " +
        "Null if its disk gave no answer.",
    }),
  },
  { title: "RingPlan" },
);
export type RingPlan = Shape<typeof RingPlan>;

/**
 * POST /admin/v1/ring/changes, to any member: starts a membership change. Returns 200 once the start of the
 * change has been decided, by this request or an earlier one with the same `changeId`. GET …/current reports
 * the progress.
 *
 * - 400 `invalid_request`, or a change that is invalid for any ring: `nothing_to_change`,
 *   `invalid_change_type`, `replacement_count_mismatch`, `duplicate_node`, `invalid_document`.
 * - 409, with the current ring: `stale_epoch` (the ring has changed since the client read it),
 *   `concurrent_change` (another change was decided instead), `change_in_progress`, `unknown_node`,
 *   `already_member`, `too_few_members`, `too_many_members`.
 * - 409 `not_joinable`, with the current ring: a joining node is unresponsive, is still starting, or has data
 *   from an earlier membership.
 * - 503 `no_ring`.
 * - 503 `consensus_timeout` with `maybeApplied: true`: no majority was reached in time, but a later proposal
 *   may still complete the change.
 */
export const RingChangeRequest = Type.Object(
  {
    ...PlanRingChangeRequest.properties,
    changeId: Type.String({
      pattern: "^[A-Za-z0-9._-]{1,128}$",
      description: "1 to 128 of `A-Z a-z 0-9 . _ -`. If it is sent again, it is not a second change.",
    }),
    epoch: Type.Integer({
      minimum: 1,
      description: "Epoch of the ring that the caller has seen, from GET /admin/v1/ring.",
    }),
  },
  { title: "RingChangeRequest", ...closed },
);
export type RingChangeRequest = Shape<typeof RingChangeRequest>;

/**
 * POST /admin/v1/ring/changes/cancel: reverts to the previous owners. Returns 200 once that has been decided.
 *
 * - 409, with the current ring: `no_change`, `change_id_mismatch`, `concurrent_change`, or `invalid_phase`
 *   (the cutover has happened, so let the change finish and then request the reverse change).
 * - 503: as for RingChangeRequest.
 */
export const CancelRingChangeRequest = Type.Object(
  { changeId: RingChangeRequest.properties.changeId },
  { title: "CancelRingChangeRequest", ...closed },
);
export type CancelRingChangeRequest = Shape<typeof CancelRingChangeRequest>;

/** The 200 response to starting or canceling a change: the ring that was decided. */
export const RingChangeResult = Type.Object(
  { changeId: Type.String(), generation: Type.Integer(), epoch: Type.Integer(), hash: Type.String() },
  { title: "RingChangeResult" },
);
export type RingChangeResult = Shape<typeof RingChangeResult>;

/**
 * GET /admin/v1/ring/changes/current: the change's progress as known to this node, or `{}` if there is none.
 */
export const RingChangeProgress = Type.Object(
  {
    changeId: Type.String(),
    type: RingChangeType,
    phase: Type.Enum(["transfer", "flipped"], {
      description:
        "transfer: reads go to the previous owners. flipped: reads go to the new ones. Writes " +
        "go to both.",
    }),
    epoch: Type.Integer({ description: "Epoch of the ring that this is about." }),
    node: Type.String({ description: "The first joining node. If no node joins, the first leaving one." }),
    joining: Type.Array(Type.String()),
    leaving: Type.Array(Type.String()),
    moved: Type.Integer({ description: "Copies that are complete. `total`: copies that must be." }),
    total: Type.Integer(),
    nodes: Type.Array(Type.Object({ id: Type.String(), moved: Type.Integer(), total: Type.Integer() }), {
      description: "The same for each node that gets copies, ascending by id.",
    }),
    waitingFor: Type.String({
      description: "What its next step waits for, for people. Empty if the step is due.",
    }),
  },
  { title: "RingChangeProgress" },
);
export type RingChangeProgress = Shape<typeof RingChangeProgress>;

/**
 * POST /admin/v1/ring/recover, to any survivor, after a majority of the voters is permanently lost. The
 * survivors continue in a higher generation.
 *
 * - 400 `invalid_document`.
 * - 409, with the current ring: `majority_survives` (use leave or replace instead), `unknown_node`,
 *   `stale_epoch`.
 * - 503 `members_unreachable` or `consensus_timeout`. With `maybeApplied: true`, some survivors may have
 *   accepted the new ring, so retry the request.
 */
export const RecoverRingRequest = Type.Object(
  {
    survivors: nodeIds({
      minItems: 1,
      maxItems: 10_000,
      description: "Ids of all members that survive, with the node that is asked.",
    }),
    generation: Type.Integer({
      minimum: 0,
      description: "Generation of the ring that the caller has seen, from GET /admin/v1/ring.",
    }),
    epoch: Type.Integer({ minimum: 1, description: "Epoch of the same ring." }),
  },
  { title: "RecoverRingRequest", ...closed },
);
export type RecoverRingRequest = Shape<typeof RecoverRingRequest>;

/** The 200 response: the ring that all survivors have accepted. */
export const RecoverRingResult = Type.Object(
  { generation: Type.Integer(), epoch: Type.Integer(), hash: Type.String() },
  { title: "RecoverRingResult" },
);
export type RecoverRingResult = Shape<typeof RecoverRingResult>;
