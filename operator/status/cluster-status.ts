import { ZONE_LABEL } from "../api/v1alpha1/annotations.ts";
import type { ClusterCondition, DynamoClusterStatus, NodeStatus } from "../api/v1alpha1/cluster.ts";
import { wasFormed } from "../observe/members.ts";
import { isRunning } from "../observe/state.ts";
import { volumeSize } from "../plan/volumes.ts";
import { clientEndpoint, selectorText } from "../resources/metadata.ts";
import { judge, type Judgement } from "./conditions.ts";
import { type Facts, isJustFormed, isServing, isTold } from "./facts.ts";

/**
 * Builds a cluster's status from its summary. The previous status supplies only the transition times of
 * unchanged conditions and, while no member responds, `clusterId` and `Bootstrapped`.
 */
export function clusterStatus(facts: Facts): DynamoClusterStatus {
  const { cluster } = facts.observed;
  const judgements = judge(facts);
  const { factor: n, readQuorum: r, writeQuorum: w } = cluster.spec.replication;
  const { ring, nodes } = facts;
  const reached = volumeSize(facts.observed);
  const versions = [...new Set(nodes.flatMap(({ report }) => report?.status.node.version ?? []))].sort();
  return {
    observedGeneration: cluster.metadata.generation,
    phase: phaseOf(facts, judgements),
    message: messageFor(facts, judgements),
    clusterId: ring?.clusterId ?? cluster.status?.clusterId ?? "",
    size: nodes.length,
    readyNodes: nodes.filter((node) => node.isReady && isServing(node)).length,
    selector: selectorText(cluster),
    quorum: `${n}/${r}/${w}`,
    version: versions.join(","),
    ...(reached === undefined ? {} : { volumeSize: reached }),
    endpoint: clientEndpoint(cluster),
    ring: { epoch: ring?.epoch ?? 0, hash: ring?.hash ?? "", members: ring?.members.length ?? 0 },
    ...backupStatus(facts.observed),
    ...(facts.step.operation === undefined ? {} : { operation: facts.step.operation }),
    nodes: nodes.map((node) => nodeStatus(node, facts)),
    conditions: judgements.map((judgement) => conditionOf(judgement, facts)),
  };
}

function backupStatus({ backups = [] }: Facts["observed"]): Pick<DynamoClusterStatus, "backup"> {
  const latest = backups.find(({ summary }) => summary !== undefined);
  if (latest?.summary === undefined) return {};
  const { id, complete, keys, bytes } = latest.summary;
  return { backup: { last: latest.ended, id, complete, keys, bytes } };
}

export type Phase =
  | "Pending"
  | "Forming"
  | "Restoring"
  | "Starting"
  | "Ready"
  | "Updating"
  | "Scaling"
  | "Degraded"
  | "Unavailable"
  | "Paused";

/** Reduces the conditions to one word for `kubectl get`. */
function phaseOf(facts: Facts, judgements: readonly Judgement[]): Phase {
  const holds = (type: Judgement["type"]): boolean =>
    judgements.some((judgement) => judgement.type === type && judgement.status === "True");
  const isFormed = facts.ring !== undefined || wasFormed(facts.observed);
  if (isFormed && facts.observed.isBlind === true) return "Degraded";
  // Problems take precedence, so that a pause or a rollout cannot hide them.
  if (isFormed && !holds("Available")) return isJustFormed(facts.observed) ? "Starting" : "Unavailable";
  if (isFormed && (holds("Degraded") || judgements.some(isAtRisk) || isTold(facts.failure)))
    return "Degraded";
  if (facts.paused) return "Paused";
  // Based on pods rather than responses, so that one missed response does not revert the phase to Pending.
  if (!isFormed) return facts.nodes.length > 0 && facts.nodes.every(isRunning) ? "Forming" : "Pending";
  if (facts.observed.isHeld) return "Restoring";
  if (facts.outdated.length > 0 || facts.nodes.some(({ isTerminating }) => isTerminating)) return "Updating";
  if (holds("Ready")) return "Ready";
  if (!holds("Scaled")) return "Scaling";
  return facts.nodes.some((node) => !node.isReady || !isServing(node)) ? "Starting" : "Updating";
}

/** Whether something is still intact but would be lost by the next restart or deletion. */
function isAtRisk({ type, status }: Judgement): boolean {
  return (type === "VolumesRetained" || type === "SecretRetained") && status === "False";
}

function messageFor({ outdated, sizeObstacle, failure }: Facts, judgements: readonly Judgement[]): string {
  const progressing = judgements.find(({ type, status }) => type === "Progressing" && status === "True");
  if (isTold(failure)) return failure.message;
  // One node is always down during a rollout, so what the rollout is waiting for is more informative.
  if (outdated.length > 0 && progressing !== undefined) return progressing.message;
  const worth =
    judgements.find(({ type, status }) => type === "Degraded" && status === "True") ??
    judgements.find(isAtRisk);
  // A required action takes precedence over what the operator is waiting for.
  return (worth ?? sizeObstacle ?? progressing ?? judgements[0]!).message;
}

function nodeStatus(node: Facts["nodes"][number], { memberPods, outdated }: Facts): NodeStatus {
  const { pod, report, object, isReady, silence } = node;
  const id = report?.status.node.id;
  return {
    pod,
    ...(id === undefined ? {} : { id }),
    zone: object?.metadata?.labels?.[ZONE_LABEL] ?? "",
    ...(object?.spec?.nodeName === undefined ? {} : { host: object.spec.nodeName }),
    state: report?.status.state ?? silence,
    ready: isReady,
    member: memberPods.has(pod),
    ...(report === undefined
      ? {}
      : { version: report.status.node.version, hintsPending: report.status.hints.count }),
    upToDate: !outdated.includes(node),
  };
}

function conditionOf(judgement: Judgement, { observed }: Facts): ClusterCondition {
  const { type, status, reason, message } = judgement;
  const before = observed.cluster.status?.conditions?.find((condition) => condition.type === type);
  const lastTransitionTime = before?.status === status ? before.lastTransitionTime : observed.now;
  return {
    type,
    status,
    reason,
    message,
    lastTransitionTime,
    observedGeneration: observed.cluster.metadata.generation,
  };
}
