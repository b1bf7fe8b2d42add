import type { DynamoClusterStatus } from "../api/v1alpha1/cluster.ts";
import type { StepEventReason } from "../plan/step.ts";

/**
 * Derives Kubernetes events from the difference between two successive statuses. Events report transitions,
 * whereas conditions report ongoing state. Steps record their own events.
 */


export type EventReason =
  | StepEventReason
  | "ClusterCreated"
  | "RolloutStarted"
  | "RolloutCompleted"
  | "ScalingBlocked"
  | "ScalingCompleted"
  | "VolumesTerminating"
  | "SecretOwned"
  | "QuorumLost"
  | "QuorumRestored"
  | "RingConflict"
  | "DecisionRequired"
  | "ReconcileFailed"
  | "NameConflict"
  | "SecretMissing"
  | "SecretInvalid"
  | "SecretTerminating"
  | "SecretRestored"
  | "RestoreCompleted"
  | "RestoreFailed"
  | "Paused"
  | "Resumed";

export interface ClusterEvent {
  readonly type: "Normal" | "Warning";
  readonly reason: EventReason;
  readonly note: string;
}

export function eventsOf(
  before: DynamoClusterStatus | undefined,
  after: DynamoClusterStatus,
): readonly ClusterEvent[] {
  if (before?.observedGeneration === undefined) {
    return [normal("ClusterCreated", `the cluster is being created (N/R/W: ${after.quorum ?? ""})`)];
  }
  return [
    ...availability(before, after),
    ...newDegradation("RingConflict", before, after),
    ...newDegradation("DecisionRequired", before, after),
    ...newRisk({ type: "VolumesRetained", reason: "VolumesTerminating" }, before, after),
    ...newRisk({ type: "SecretRetained", reason: "SecretOwned" }, before, after),
    ...pause(before, after),
    ...rollout(before, after),
    ...size(before, after),
  ];
}

function availability(before: DynamoClusterStatus, after: DynamoClusterStatus): readonly ClusterEvent[] {
  const was = conditionOf(before, "Available");
  const is = conditionOf(after, "Available");
  if (is?.reason === "QuorumLost" && was?.reason !== "QuorumLost") return [warning("QuorumLost", is.message)];
  if (is?.status === "True" && was?.reason === "QuorumLost") return [normal("QuorumRestored", is.message)];
  return [];
}

function newDegradation(
  reason: EventReason,
  before: DynamoClusterStatus,
  after: DynamoClusterStatus,
): readonly ClusterEvent[] {
  const is = conditionOf(after, "Degraded");
  const isNew = is?.reason === reason && conditionOf(before, "Degraded")?.reason !== reason;
  return isNew ? [warning(reason, is.message)] : [];
}

function newRisk(
  { type, reason }: { readonly type: string; readonly reason: EventReason },
  before: DynamoClusterStatus,
  after: DynamoClusterStatus,
): readonly ClusterEvent[] {
  const is = conditionOf(after, type);
  const isNew = is?.status === "False" && conditionOf(before, type)?.message !== is.message;
  return isNew ? [warning(reason, is.message)] : [];
}

function pause(before: DynamoClusterStatus, after: DynamoClusterStatus): readonly ClusterEvent[] {
  const was = conditionOf(before, "Paused")?.status;
  const is = conditionOf(after, "Paused");
  if (is === undefined || was === is.status || was === undefined) return [];
  return [is.status === "True" ? normal("Paused", is.message) : normal("Resumed", is.message)];
}

function rollout(before: DynamoClusterStatus, after: DynamoClusterStatus): readonly ClusterEvent[] {
  if (isHeld(after)) return [];
  const was = isHeld(before) ? 0 : outdated(before);
  const is = outdated(after);
  if (is > 0 && was === 0)
    return [normal("RolloutStarted", `${is} pods are out of date. They are replaced one at a time`)];
  if (is === 0 && was > 0) return [normal("RolloutCompleted", "all pods are up to date")];
  return [];
}

/** Whether the operator is not restarting pods right now, even if some are outdated. */
function isHeld(status: DynamoClusterStatus): boolean {
  return ["Paused", "Blocked"].includes(conditionOf(status, "Progressing")?.reason ?? "");
}

const BLOCKED = ["InsufficientCapacity", "ClaimRetained", "NodeLeft"];

function size(before: DynamoClusterStatus, after: DynamoClusterStatus): readonly ClusterEvent[] {
  const was = conditionOf(before, "Scaled");
  const is = conditionOf(after, "Scaled");
  if (is === undefined || was === undefined || is.reason === was.reason) return [];
  if (BLOCKED.includes(is.reason)) return [warning("ScalingBlocked", is.message)];
  return is.status === "True" ? [normal("ScalingCompleted", is.message)] : [];
}

function outdated({ nodes = [] }: DynamoClusterStatus): number {
  return nodes.filter(({ upToDate }) => upToDate === false).length;
}

function conditionOf({ conditions = [] }: DynamoClusterStatus, type: string) {
  return conditions.find((condition) => condition.type === type);
}

function normal(reason: EventReason, note: string): ClusterEvent {
  return { type: "Normal", reason, note };
}

function warning(reason: EventReason, note: string): ClusterEvent {
  return { type: "Warning", reason, note };
}
