import { ZONE_LABEL } from "../api/v1beta1/annotations.ts";
import type {
  ClusterCondition,
  DynamoCluster,
  DynamoClusterStatus,
  NodeStatus,
} from "../api/v1beta1/cluster.ts";
import { wasBootstrapped } from "../observe/members.ts";
import { isRunning } from "../observe/state.ts";
import { volumeSize } from "../plan/volumes.ts";
import { clientEndpoint, formatSelector } from "../resources/metadata.ts";
import { collectAdvice } from "./advice.ts";
import { evaluateConditions, type ConditionResult } from "./conditions.ts";
import {
  type ClusterSummary,
  type Failure,
  isJustBootstrapped,
  isServing,
  isPersistentFailure,
  specDigest,
} from "./cluster-summary.ts";
import { trackProgress } from "./progress.ts";

/**
 * Builds a cluster's status from its summary. The previous status supplies only what cannot be observed:
 * transition times, the backup history, which pods are being updated, the last progress, the last spec that was Ready and, while no
 * member responds, `clusterId`, `Bootstrapped` and a loss of data.
 */
export function buildClusterStatus(summary: ClusterSummary): DynamoClusterStatus {
  const { cluster } = summary.observed;
  const conditions = evaluateConditions(summary);
  const { factor, readQuorum: r, writeQuorum: w } = cluster.spec.replication;
  const { ring, nodes } = summary;
  const n = ring?.parameters.replicas ?? factor;
  const largestVolume = volumeSize(summary.observed);
  const versions = [...new Set(nodes.flatMap(({ report }) => report?.status.node.version ?? []))].sort();
  const isReady = conditions.some(({ type, status }) => type === "Ready" && status === "True");
  // Another spec that the operator has begun to apply invalidates the record, even if the change is then reverted.
  const isKept = summary.paused || cluster.status?.readySpecDigest === specDigest(cluster);
  const readySpecDigest = isReady
    ? specDigest(cluster)
    : isKept
      ? cluster.status?.readySpecDigest
      : undefined;
  const advice = collectAdvice(summary);
  return {
    observedGeneration: cluster.metadata.generation,
    ...(readySpecDigest === undefined ? {} : { readySpecDigest }),
    phase: computePhase(summary, conditions),
    message: withDataLoss(selectMessage(summary, conditions), conditions),
    clusterId: ring?.clusterId ?? cluster.status?.clusterId ?? "",
    size: nodes.length,
    readyNodes: nodes.filter((node) => node.isReady && isServing(node)).length,
    selector: formatSelector(cluster),
    quorum: `${n}/${r}/${w}`,
    version: versions.join(","),
    ...(largestVolume === undefined ? {} : { volumeSize: largestVolume }),
    endpoint: clientEndpoint(cluster),
    ring: { epoch: ring?.epoch ?? 0, hash: ring?.hash ?? "", members: ring?.members.length ?? 0 },
    ...summary.backups?.fields,
    ...(summary.archive === undefined ? {} : { archive: summary.archive.fields }),
    ...(summary.step.operation === undefined ? {} : { operation: summary.step.operation }),
    ...(isReady ? {} : { progress: trackProgress(summary) }),
    ...(cluster.spec.restoreFrom === undefined
      ? {}
      : { clientsAdmitted: !summary.observed.areClientsBlocked }),
    ...(advice.length === 0 ? {} : { advice }),
    nodes: nodes.map((node) => nodeStatus(node, summary)),
    conditions: conditions.map((condition) => toClusterCondition(condition, summary)),
  };
}

/**
 * The status of a cluster that the operator cannot even observe. It uses only fields that every version of the
 * CRD has. `Bootstrapped` is kept, because the planner must never forget that a ring exists. So is a loss of
 * data. `now` is an RFC 3339 timestamp.
 */
export function buildBlockedStatus(
  { metadata, status: previous }: DynamoCluster,
  { reason, message }: Failure,
  now: string,
): DynamoClusterStatus {
  const conditions = previous?.conditions ?? [];
  const failed = ["Ready", "Reconciled"];
  const types = new Set([...failed, "Stalled", ...conditions.map(({ type }) => type)]);
  const isBootstrapped = conditions.some(({ type, status }) => type === "Bootstrapped" && status === "True");
  return {
    ...previous,
    observedGeneration: metadata.generation,
    phase: isBootstrapped ? "Degraded" : "Pending",
    message: withDataLoss(message, conditions),
    conditions: [...types].map((type) => {
      const before = conditions.find((condition) => condition.type === type);
      if (type === "Bootstrapped" || (before !== undefined && isDataLoss(before))) return before!;
      // Unknown raises no alert, so a backup counts as failed until one is seen to complete.
      if (type === "BackedUp" && before!.status === "False") return before!;
      if (type === "BackedUp" && (previous!.backupDeadline ?? now) < now) {
        const overdue = "a scheduled backup is not known to have completed; see the condition Reconciled";
        return { ...before!, status: "False", reason: "Overdue", message: overdue, lastTransitionTime: now };
      }
      const status = type === "Stalled" ? "True" : failed.includes(type) ? "False" : "Unknown";
      const lastTransitionTime = before?.status === status ? before.lastTransitionTime : now;
      const text = status === "Unknown" ? "see the condition Reconciled" : message;
      return {
        type,
        status,
        reason,
        message: text,
        lastTransitionTime,
        observedGeneration: metadata.generation,
      };
    }),
  };
}

export type Phase =
  | "Pending"
  | "Bootstrapping"
  | "Restoring"
  | "Starting"
  | "Ready"
  | "Updating"
  | "Scaling"
  | "Degraded"
  | "Unavailable"
  | "Paused"
  | "Hibernating"
  | "Hibernated";

/** Reduces the conditions to one word for `kubectl get`. */
function computePhase(summary: ClusterSummary, conditions: readonly ConditionResult[]): Phase {
  const isTrue = (type: ConditionResult["type"]): boolean =>
    conditions.some((condition) => condition.type === type && condition.status === "True");
  const isBootstrapped = summary.ring !== undefined || wasBootstrapped(summary.observed);
  if (summary.hibernation === "Hibernated") {
    if (conditions.some(isAtRisk) || isPersistentFailure(summary.failure)) return "Degraded";
    return isTrue("Hibernated") ? "Hibernated" : "Hibernating";
  }
  if (conditions.some(({ type, status }) => type === "Available" && status === "Unknown")) return "Degraded";
  if (summary.hibernation === "Resuming") return "Starting";
  // Problems take precedence, so that a pause or a rollout cannot hide them.
  if (isBootstrapped && !isTrue("Available"))
    return isJustBootstrapped(summary.observed) ? "Starting" : "Unavailable";
  if (
    isBootstrapped &&
    (isTrue("Degraded") ||
      conditions.some(isAtRisk) ||
      conditions.some(isDataLoss) ||
      isPersistentFailure(summary.failure))
  )
    return "Degraded";
  if (summary.paused) return "Paused";
  // Based on pods rather than responses, so that one missed response does not revert the phase to Pending.
  if (!isBootstrapped)
    return summary.nodes.length > 0 && summary.nodes.every(isRunning) ? "Bootstrapping" : "Pending";
  if (summary.observed.areClientsBlocked) return "Restoring";
  if (summary.outdated.length > 0 || summary.nodes.some(({ isTerminating }) => isTerminating))
    return "Updating";
  if (isTrue("Ready")) return "Ready";
  if (!isTrue("Scaled")) return "Scaling";
  return summary.nodes.some((node) => !node.isReady || !isServing(node)) ? "Starting" : "Updating";
}

/** Whether something is still intact but would be lost by the next restart or deletion. */
function isAtRisk({ type, reason }: ConditionResult): boolean {
  return type === "VolumesReady" && reason === "ClaimsDeleted";
}

function isDataLoss({ reason }: Pick<ConditionResult, "reason">): boolean {
  return reason === "DataLost";
}

/** No other problem may hide a loss. */
function withDataLoss(
  message: string,
  conditions: readonly Pick<ConditionResult, "reason" | "message">[],
): string {
  const loss = conditions.find(isDataLoss);
  return loss === undefined ? message : `${message}. DataIntact: ${loss.message}`;
}

function selectMessage(
  { outdated, scaleBlocker, failure, observed, step }: ClusterSummary,
  conditions: readonly ConditionResult[],
): string {
  const progressing = conditions.find(({ type, status }) => type === "Progressing" && status === "True");
  if (step.reason === "DecisionRequired")
    return isPersistentFailure(failure) ? `${step.message}. Reconciled: ${failure.message}` : step.message;
  if (isPersistentFailure(failure)) return failure.message;
  const stall = conditions.find(({ reason }) => reason === "ProgressDeadlineExceeded");
  if (stall !== undefined) return stall.message;
  // One node is always down during a rollout, so what the rollout is waiting for is more informative.
  if (outdated.length > 0 && progressing !== undefined) return progressing.message;
  const problem =
    conditions.find(({ type, status }) => type === "Available" && status === "Unknown") ??
    conditions.find(({ type, status }) => type === "Degraded" && status === "True") ??
    conditions.find(isAtRisk);
  // A required action takes precedence over what the operator is waiting for.
  const hibernated = conditions.find(
    ({ type }) => type === "Hibernated" && observed.cluster.spec.hibernated === true,
  );
  const message = (problem ?? hibernated ?? scaleBlocker ?? progressing)?.message;
  if (message !== undefined) return message;
  const ready = conditions[0]!;
  // These do not affect Ready, but need attention.
  const warnings = conditions.filter(
    ({ type, status }) =>
      status === "False" && ["PodsHealthy", "BackedUp", "Archived", "CertificatesReady"].includes(type),
  );
  return [ready.message, ...warnings.map((warning) => `${warning.type}: ${warning.message}`)].join(". ");
}

function nodeStatus(
  node: ClusterSummary["nodes"][number],
  { memberPods, outdated, observed }: ClusterSummary,
): NodeStatus {
  const { pod, report, object, isReady, noReportReason } = node;
  const id = report?.status.node.id;
  const wasOutdated = observed.cluster.status?.nodes?.find((each) => each.pod === pod)?.upToDate === false;
  return {
    pod,
    ...(id === undefined ? {} : { id }),
    zone: object?.metadata?.labels?.[ZONE_LABEL] ?? "",
    ...(object?.spec?.nodeName === undefined ? {} : { host: object.spec.nodeName }),
    state: report?.status.state ?? noReportReason,
    ready: isReady,
    member: memberPods.has(pod),
    ...(report === undefined
      ? {}
      : { version: report.status.node.version, hintsPending: report.status.hints.count }),
    upToDate: !outdated.includes(node) && (isReady || !wasOutdated),
  };
}

function toClusterCondition(result: ConditionResult, { observed }: ClusterSummary): ClusterCondition {
  const { type, status, reason, message } = result;
  const previous = observed.cluster.status?.conditions?.find((condition) => condition.type === type);
  const lastTransitionTime = previous?.status === status ? previous.lastTransitionTime : observed.now;
  return {
    type,
    status,
    reason,
    message,
    lastTransitionTime,
    observedGeneration: observed.cluster.metadata.generation,
  };
}
