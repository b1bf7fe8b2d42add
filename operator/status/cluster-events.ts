import type { DynamoClusterStatus } from "../api/v1beta1/cluster.ts";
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
  | "MigrationRefused"
  | "PodFailing"
  | "NodeFailing"
  | "BackupFailing"
  | "ArchiveFailing"
  | "RestoreStalled"
  | "CARotating"
  | "CARotated"
  | "CertificateProblem"
  | "ServiceAccountNotAllowed"
  | "CRDOutdated"
  | "Forbidden"
  | "OperatorNamespace"
  | "VolumesMismatch"
  | "QuorumLost"
  | "QuorumRestored"
  | "RingConflict"
  | "DecisionRequired"
  | "DataLost"
  | "ReconcileFailed"
  | "NameConflict"
  | "SecretMissing"
  | "SecretInvalid"
  | "SecretTerminating"
  | "SecretRestored"
  | "CAReplaced"
  | "RestoreCompleted"
  | "RestoreFailed"
  | "Paused"
  | "Resumed";

export interface ClusterEvent {
  readonly type: "Normal" | "Warning";
  readonly reason: EventReason;
  readonly note: string;
}

export function deriveEvents(
  before: DynamoClusterStatus | undefined,
  after: DynamoClusterStatus,
): readonly ClusterEvent[] {
  // These problems can exist from the start, in which case no later transition would report them.
  const problems = [
    ...riskEvents({ type: "DataIntact", reason: "DataLost" }, before ?? {}, after),
    ...riskEvents({ type: "PodsHealthy", reason: "PodFailing" }, before ?? {}, after),
    ...riskEvents({ type: "BackedUp", reason: "BackupFailing" }, before ?? {}, after),
    ...riskEvents({ type: "Archived", reason: "ArchiveFailing" }, before ?? {}, after),
    ...certificateEvents(before ?? {}, after),
  ];
  if (before?.observedGeneration === undefined)
    return [normal("ClusterCreated", `creating the cluster (N/R/W: ${after.quorum ?? ""})`), ...problems];
  return [
    ...availabilityEvents(before, after),
    ...degradationEvents("RingConflict", before, after),
    ...degradationEvents("DecisionRequired", before, after),
    ...volumeEvents(before, after),
    ...degradationEvents("NodeFailing", before, after),
    ...problems,
    ...pauseEvents(before, after),
    ...rolloutEvents(before, after),
    ...scalingEvents(before, after),
  ];
}

function availabilityEvents(
  before: DynamoClusterStatus,
  after: DynamoClusterStatus,
): readonly ClusterEvent[] {
  const previous = findCondition(before, "Available");
  const current = findCondition(after, "Available");
  if (current?.reason === "QuorumLost" && previous?.reason !== "QuorumLost")
    return [warning("QuorumLost", current.message)];
  if (current?.status === "True" && previous?.reason === "QuorumLost")
    return [normal("QuorumRestored", current.message)];
  return [];
}

function degradationEvents(
  reason: EventReason,
  before: DynamoClusterStatus,
  after: DynamoClusterStatus,
): readonly ClusterEvent[] {
  const current = findCondition(after, "Degraded");
  const isNew = current?.reason === reason && findCondition(before, "Degraded")?.reason !== reason;
  return isNew ? [warning(reason, current.message)] : [];
}

function riskEvents(
  { type, reason }: { readonly type: string; readonly reason: EventReason },
  before: DynamoClusterStatus,
  after: DynamoClusterStatus,
): readonly ClusterEvent[] {
  const current = findCondition(after, type);
  const isNew = current?.status === "False" && findCondition(before, type)?.message !== current.message;
  return isNew ? [warning(reason, current.message)] : [];
}

function volumeEvents(before: DynamoClusterStatus, after: DynamoClusterStatus): readonly ClusterEvent[] {
  const type = "VolumesReady";
  const reason = findCondition(after, type)?.reason;
  if (reason === "ClaimsDeleted") return riskEvents({ type, reason: "VolumesTerminating" }, before, after);
  return reason === "MigrationRefused" ? riskEvents({ type, reason }, before, after) : [];
}

const ROTATION_REASONS = ["DistributingCA", "WaitingForApplications", "SwitchingNodes"];

function certificateEvents(before: DynamoClusterStatus, after: DynamoClusterStatus): readonly ClusterEvent[] {
  const previous = findCondition(before, "CertificatesReady")?.reason ?? "";
  const current = findCondition(after, "CertificatesReady");
  if (current === undefined || current.reason === previous || current.status === "Unknown") return [];
  if (ROTATION_REASONS.includes(current.reason)) return [normal("CARotating", current.message)];
  if (current.status === "False") return [warning("CertificateProblem", current.message)];
  return ROTATION_REASONS.includes(previous) ? [normal("CARotated", current.message)] : [];
}

function pauseEvents(before: DynamoClusterStatus, after: DynamoClusterStatus): readonly ClusterEvent[] {
  const previous = findCondition(before, "Paused")?.status;
  const current = findCondition(after, "Paused");
  // The condition is Unknown while the operator is blocked, which is not a pause.
  if (previous === "False" && current?.status === "True") return [normal("Paused", current.message)];
  return previous === "True" && current?.status === "False" ? [normal("Resumed", current.message)] : [];
}

function rolloutEvents(before: DynamoClusterStatus, after: DynamoClusterStatus): readonly ClusterEvent[] {
  if (isRolloutSuspended(after)) return [];
  const previous = isRolloutSuspended(before) ? 0 : countOutdated(before);
  const current = countOutdated(after);
  if (current > 0 && previous === 0)
    return [normal("RolloutStarted", `${current} pods are outdated and will be restarted`)];
  if (current === 0 && previous > 0) return [normal("RolloutCompleted", "all pods are up to date")];
  return [];
}

/** Whether the operator is not restarting pods right now, even if some are outdated. */
function isRolloutSuspended(status: DynamoClusterStatus): boolean {
  return ["Paused", "Blocked", "Hibernating", "Hibernated"].includes(
    findCondition(status, "Progressing")?.reason ?? "",
  );
}

const SCALING_BLOCKED_REASONS = ["InsufficientCapacity", "ClaimRetained", "NodeLeft"];

function scalingEvents(before: DynamoClusterStatus, after: DynamoClusterStatus): readonly ClusterEvent[] {
  const previous = findCondition(before, "Scaled");
  const current = findCondition(after, "Scaled");
  if (current === undefined || previous === undefined || current.reason === previous.reason) return [];
  if (SCALING_BLOCKED_REASONS.includes(current.reason)) return [warning("ScalingBlocked", current.message)];
  return current.status === "True" && previous.status === "False"
    ? [normal("ScalingCompleted", current.message)]
    : [];
}

function countOutdated({ nodes = [] }: DynamoClusterStatus): number {
  return nodes.filter(({ upToDate }) => upToDate === false).length;
}

function findCondition({ conditions = [] }: DynamoClusterStatus, type: string) {
  return conditions.find((condition) => condition.type === type);
}

function normal(reason: EventReason, note: string): ClusterEvent {
  return { type: "Normal", reason, note };
}

function warning(reason: EventReason, note: string): ClusterEvent {
  return { type: "Warning", reason, note };
}
