import { TLS_ADMIN_PORT } from "../../common/api/deployment.ts";
import type { ClusterCondition } from "../api/v1beta1/cluster.ts";
import { forgottenIds, podNameOf, survivors, wasBootstrapped } from "../observe/members.ts";
import {
  type NodeView,
  describeFault,
  describeUnhealthy,
  findRunningPod,
  hibernatedPods,
  isIsolated,
} from "../observe/state.ts";
import { hasSingleReplica } from "../plan/data-safety.ts";
import { findEvictionBlocker } from "../plan/disruption.ts";
import { findHibernationBlocker } from "../plan/hibernation.ts";
import { describeTarget } from "../plan/migration.ts";
import { initialRestoreStep } from "../plan/next-step.ts";
import type { StepReason } from "../plan/step.ts";
import { needsRemount, nodesToMove } from "../plan/volumes.ts";
import { findChangedBuckets, specBuckets } from "../resources/buckets.ts";
import {
  allShares,
  caSecretName,
  claimName,
  ordinalIn,
  podNames,
  secretName,
} from "../resources/metadata.ts";
import { hasDisruptionBudget } from "../resources/resources.ts";
import {
  type ClusterSummary,
  isJustBootstrapped,
  isPersistentFailure,
  isServing,
  isStarting,
  lastingProblem,
  quorumState,
  specDigest,
} from "./cluster-summary.ts";
import { describeDataLoss } from "./data-loss.ts";
import { explainStall, offerNewVolume } from "./progress.ts";

/**
 * Evaluates a cluster's conditions, each as a pure function of the same summary. Reasons are
 * machine-readable; messages state the problem and then the fix. docs/reference/operator.md documents every
 * condition and reason.
 */

export type ConditionType =
  | "Ready"
  | "Available"
  | "Progressing"
  | "Degraded"
  | "Stalled"
  | "DataIntact"
  | "Drainable"
  | "PodsHealthy"
  | "Bootstrapped"
  | "VolumesReady"
  | "Scaled"
  | "RequiresUpdate"
  | "Paused"
  | "Hibernated"
  | "Reconciled"
  | "Secured"
  | "CertificatesReady"
  | "BackedUp"
  | "Archived";

export interface ConditionResult {
  readonly type: ConditionType;
  readonly status: ClusterCondition["status"];
  readonly reason: string;
  readonly message: string;
}

export function evaluateConditions(summary: ClusterSummary): readonly ConditionResult[] {
  const all: readonly ConditionResult[] = [
    available(summary),
    progressing(summary),
    degraded(summary),
    stalled(summary),
    dataIntact(summary),
    ...(hasDisruptionBudget(summary.observed.cluster) ? [drainable(summary)] : []),
    podsHealthy(summary),
    bootstrapped(summary),
    volumesReady(summary),
    scaled(summary),
    requiresUpdate(summary),
    paused(summary),
    hibernated(summary),
    reconciled(summary),
    secured(summary),
    certificatesReady(summary),
    // Does not affect Ready, because a cluster serves without backups.
    ...(summary.backups === undefined ? [] : [{ type: "BackedUp" as const, ...summary.backups.condition }]),
    ...(summary.archive === undefined ? [] : [{ type: "Archived" as const, ...summary.archive.condition }]),
  ];
  if (summary.hibernation === "Hibernated") {
    const cause = { reason: "Hibernated", message: "the cluster is hibernated" };
    const stopped = all.map((condition): ConditionResult => {
      const status = STATUS_WHILE_HIBERNATED[condition.type];
      return status === undefined ? condition : { type: condition.type, status, ...cause };
    });
    return withDeadline(summary, readyWhileHibernated(summary, stopped), stopped);
  }
  const cause = explainUnknownNodes(summary);
  const masked = all.map((condition): ConditionResult =>
    cause !== undefined && NODE_REPORTED_CONDITIONS.includes(condition.type)
      ? { type: condition.type, status: "Unknown", ...cause }
      : condition,
  );
  return withDeadline(summary, ready(summary, masked), masked);
}

/** All conditions, with Stalled made True if a cluster that is not Ready has missed its progress deadline. */
function withDeadline(
  summary: ClusterSummary,
  readiness: ConditionResult,
  others: readonly ConditionResult[],
): readonly ConditionResult[] {
  const symptom = others.find(({ type, status }) => type === "Degraded" && status === "True") ?? readiness;
  const stall = readiness.status === "True" ? undefined : explainStall(summary, symptom.message);
  const checked = others.map((condition) =>
    condition.type === "Stalled" && condition.status === "False" && stall !== undefined
      ? yes("Stalled", "ProgressDeadlineExceeded", stall)
      : condition,
  );
  return [readiness, ...checked];
}

const STATUS_WHILE_HIBERNATED: Partial<Record<ConditionType, ConditionResult["status"]>> = {
  Available: "False",
  Degraded: "False",
  Drainable: "True",
  PodsHealthy: "Unknown",
  Scaled: "Unknown",
  Secured: "Unknown",
};

/** Conditions that depend on reports from the nodes. */
const NODE_REPORTED_CONDITIONS: readonly ConditionType[] = ["Available", "Degraded", "Scaled"];

/**
 * A bootstrapped cluster may well be healthy while the operator cannot query it, so report Unknown, not a
 * failure.
 */
function explainUnknownNodes(
  summary: ClusterSummary,
): Pick<ConditionResult, "reason" | "message"> | undefined {
  const { observed } = summary;
  if (!wasBootstrapped(observed)) return undefined;
  // If no node runs, there is no doubt that the cluster is unavailable.
  if (observed.lacksCredentials === true && findRunningPod(observed.pods) !== undefined) {
    const message = "the operator cannot query the nodes because it cannot read the cluster's Secrets";
    return { reason: "NodesNotQueried", message };
  }
  if (quorumState(summary).hasQuorum) return undefined;
  const { factor, readQuorum, writeQuorum } = observed.cluster.spec.replication;
  const unreachable = summary.serving.filter((node) => isOnlyUnreachable(node, summary));
  const down = summary.serving.filter((node) => !isServing(node) && !unreachable.includes(node));
  // If the nodes that are really down can cost a quorum by themselves, the alert must fire.
  const isTolerable = down.length <= factor - Math.max(readQuorum, writeQuorum);
  return unreachable.length > 0 && isTolerable ? explainUnreachable(unreachable, summary) : undefined;
}

/** Whether only the operator misses the node: its pod is ready, and if any members respond, one of them reaches it. */
function isOnlyUnreachable(
  { pod, report, queryFault, isReady, isTerminating }: NodeView,
  { serving }: ClusterSummary,
): boolean {
  if (report !== undefined || !isReady || isTerminating) return false;
  // The members that respond may be the ones that are cut off. For example, a pod that restarts gets a changed
  // Secret before the others do, and cannot connect to them until they have it too.
  if (queryFault === "token" || queryFault === "certificate") return true;
  const peers = serving.flatMap((other) => other.report?.members ?? []);
  return peers.length === 0 || peers.some((peer) => peer.reachable && podNameOf(peer) === pod);
}

/** Blames the network only if the operator has reached none of these nodes. */
function explainUnreachable(
  nodes: readonly NodeView[],
  { observed: { cluster } }: ClusterSummary,
): Pick<ConditionResult, "reason" | "message"> {
  const fault = nodes.find(({ queryFault }) => queryFault !== undefined)?.queryFault;
  const affected = nodes.filter(({ queryFault }) => queryFault === fault);
  const problem = `the operator cannot query ${affected.length} of the ready pods, which may still be serving clients`;
  const ifChanged = (secret: string): string =>
    `If Secret ${secret} was changed, the nodes load it within two minutes`;
  switch (fault) {
    case "certificate": {
      const advice = `${ifChanged(caSecretName(cluster))}. Otherwise check its CA and the clocks`;
      return { reason: "TLSVerificationFailed", message: `${problem}${describeFirst(affected)}. ${advice}` };
    }
    case "token": {
      const advice = `${ifChanged(secretName(cluster))}. Otherwise check their logs`;
      return { reason: "SecretRefused", message: `${problem}${describeFirst(affected)}. ${advice}` };
    }
    case "response":
      return { reason: "NodesUnreachable", message: `${problem}${describeFirst(affected)}` };
    case undefined: {
      const advice = `Check the network and the NetworkPolicies between the operator and their port ${TLS_ADMIN_PORT}`;
      return { reason: "NodesUnreachable", message: `${problem}. ${advice}${describeFirst(affected)}` };
    }
  }
}

function isFailure({ type, status }: ConditionResult): boolean {
  return type === "Reconciled" && status === "False";
}

const REQUIRED_FOR_READY: readonly ConditionType[] = ["Available", "Scaled", "Reconciled", "VolumesReady"];

/** A cluster that is stopped on request matches its spec, and GitOps tools wait for nothing else. */
function readyWhileHibernated(summary: ClusterSummary, others: readonly ConditionResult[]): ConditionResult {
  const blocking = others.find(
    ({ type, status }) => status === "False" && (type === "Reconciled" || type === "VolumesReady"),
  );
  if (blocking !== undefined) return no("Ready", blocking.reason, blocking.message);
  const { cluster, pods } = summary.observed;
  if (cluster.spec.hibernated !== true) return no("Ready", summary.step.reason, summary.step.message);
  if (pods.length > 0) return no("Ready", "Hibernating", messageOf(others, "Hibernated"));
  return (
    findPausedChange(summary) ?? yes("Ready", "Hibernated", "the cluster is hibernated, as its spec requests")
  );
}

/** True when the cluster fully matches its spec. `kubectl wait --for=condition=Ready` relies on this. */
function ready(summary: ClusterSummary, others: readonly ConditionResult[]): ConditionResult {
  const stall = others.find(({ type, status }) => type === "Stalled" && status === "True");
  if (stall !== undefined) return no("Ready", stall.reason, stall.message);
  const unready = summary.serving.find((node) => !node.isReady || !isServing(node));
  if (summary.ring === undefined && !wasBootstrapped(summary.observed))
    return no("Ready", "NoRing", messageOf(others, "Bootstrapped"));
  const unobserved = others.find(({ type, status }) => type === "Available" && status === "Unknown");
  if (unobserved !== undefined) {
    const { reason, message } = others.find(isFailure) ?? unobserved;
    return no("Ready", reason, message);
  }
  if (unready !== undefined) {
    return no("Ready", "NodesNotReady", `${unready.pod}: ${describeUnhealthy(unready)}`);
  }
  if (summary.observed.cluster.spec.hibernated === true)
    return summary.paused
      ? no("Ready", "Paused", "the cluster must be hibernated, but the operator is paused")
      : no("Ready", "Hibernating", messageOf(others, "Hibernated"));
  const blocking = others.find(
    ({ type, status }) =>
      (REQUIRED_FOR_READY.includes(type) && status === "False") || (type === "Degraded" && status === "True"),
  );
  if (blocking !== undefined) return no("Ready", blocking.reason, blocking.message);
  const restore = initialRestoreStep(summary.observed, summary.nodes);
  if (restore !== undefined) return no("Ready", restore.reason, restore.message);
  // `kubectl wait` must wait for this generation's access settings, but users added later do not affect
  // readiness.
  const users = usersNotSynced(summary.observed);
  if (users !== undefined && !wasReady(summary.observed)) return { ...users, type: "Ready" };
  const { outdated, nodes } = summary;
  if (outdated.length > 0) {
    const qualifier = summary.paused ? ", but the operator is paused" : "";
    const message = `${outdated.length} of ${nodes.length} pods must be restarted${qualifier}`;
    return no("Ready", summary.paused ? "Paused" : "RollingUpdate", message);
  }
  if (hasUnappliedBuckets(summary))
    return summary.paused
      ? no("Ready", "Paused", "spec.buckets must be applied, but the operator is paused")
      : no("Ready", "ConfiguringBuckets", "spec.buckets has not been applied yet");
  return (
    findPausedChange(summary) ??
    yes("Ready", "AllNodesReady", `all ${summary.nodes.length} nodes are serving`)
  );
}

/** DynamoBuckets have their own condition. With grants, any bucket outside the spec may be that of a deleted one. */
function hasUnappliedBuckets({ ring, observed: { cluster, declaredBuckets } }: ClusterSummary): boolean {
  const specified = specBuckets(cluster);
  return findChangedBuckets(ring?.buckets ?? specified, specified).some(
    (name) =>
      specified.some((bucket) => bucket.name === name) ||
      (cluster.spec.access.grants === undefined &&
        declaredBuckets?.settings.some((bucket) => bucket.name === name) !== true),
  );
}

/** A paused operator does not compare its objects with the spec, so it knows only about a spec that was Ready before. */
function findPausedChange({
  paused: isPaused,
  observed: { cluster },
}: ClusterSummary): ConditionResult | undefined {
  if (!isPaused || cluster.status?.readySpecDigest === specDigest(cluster)) return undefined;
  return no(
    "Ready",
    "Paused",
    "the spec has changes that are not known to be applied, and the operator is paused",
  );
}

function wasReady({ cluster: { status, metadata } }: ClusterSummary["observed"]): boolean {
  if (status?.observedGeneration !== metadata.generation) return false;
  return status.conditions?.some(({ type, status: value }) => type === "Ready" && value === "True") === true;
}

function available(summary: ClusterSummary): ConditionResult {
  const { ring, observed, nodes } = summary;
  if (summary.hibernation === "Resuming")
    return no("Available", "Resuming", "the nodes are starting after hibernation");
  const unresponsive = nodes.filter(({ report }) => report === undefined);
  if (ring === undefined) {
    if (!wasBootstrapped(observed)) return no("Available", "NoRing", "the cluster has no ring yet");
    return no(
      "Available",
      "QuorumLost",
      `no node that has the ring is responding${describeFirst(unresponsive)}`,
    );
  }
  const { hasQuorum, unreadablePartitions, serving } = quorumState(summary);
  const servingText = `${serving} of ${ring.members.length} nodes are serving`;
  if (hasQuorum)
    return yes("Available", "QuorumAvailable", `every key can be read and written: ${servingText}`);
  if (isJustBootstrapped(observed))
    return no("Available", "NodesStarting", `the ring was just bootstrapped: ${servingText}`);
  const impact =
    unreadablePartitions === 0
      ? "writes fail"
      : `reads fail in ${unreadablePartitions} of ${ring.parameters.partitions} partitions`;
  const absent = [
    ...summary.serving.filter((node) => !isServing(node)),
    ...summary.serving.filter(isIsolated),
  ];
  return no("Available", "QuorumLost", `${impact}: only ${servingText}${describeFirst(absent)}`);
}

/**
 * A sentence about the first of these nodes, as the place to start investigating. Empty if there are none.
 */
function describeFirst([first]: readonly NodeView[]): string {
  return first === undefined ? "" : `. ${first.pod}: ${describeUnhealthy(first)}`;
}

function progressing({ step: { kind, reason, message } }: ClusterSummary): ConditionResult {
  return { type: "Progressing", status: kind === "none" ? "False" : "True", reason, message };
}

function degraded(summary: ClusterSummary): ConditionResult {
  if (summary.conflict !== undefined) return yes("Degraded", "RingConflict", summary.conflict);
  if (summary.step.reason === "DecisionRequired")
    return yes("Degraded", "DecisionRequired", summary.step.message);
  if (summary.ring === undefined && !wasBootstrapped(summary.observed))
    return no("Degraded", "NotBootstrapped", "the cluster has no ring yet");
  if (summary.hibernation === "Resuming")
    return no("Degraded", "NodesStarting", "the nodes are starting after hibernation");
  const absent = summary.serving.filter((node) => !isServing(node));
  const impaired = absent.filter((node) => !isStarting(node, summary.observed));
  const forgotten = summary.ring === undefined ? [] : forgottenIds(summary.ring);
  if (impaired.length === 0 && forgotten.length > 0)
    return yes(
      "Degraded",
      "MembersForgotten",
      `${forgotten.length} forgotten members must be replaced: ${summary.step.message}`,
    );
  const missing = membersMissing(summary);
  if (impaired.length === 0 && missing !== undefined) return yes("Degraded", "MembersMissing", missing);
  const areNodesStarting = summary.serving.some(
    ({ report }) => (report?.status.uptimeSeconds ?? 0) < STARTUP_GRACE_SECONDS,
  );
  const [fault] = summary.serving.flatMap((node) => {
    const cause =
      node.problem?.reason === "HostNotReady"
        ? node.problem.message
        : describeFault(node, { areNodesStarting });
    return cause === undefined ? [] : [`${node.pod}: ${cause}`];
  });
  if (impaired.length === 0 && fault !== undefined) return yes("Degraded", "NodeFailing", fault);
  if (absent.length > 0 && impaired.length === 0)
    return no("Degraded", "NodesStarting", `starting: ${absent.map(({ pod }) => pod).join(", ")}`);
  if (impaired.length === 0) return no("Degraded", "AllNodesReady", "all nodes are serving");
  const down = impaired.filter((node) => !isOnlyUnreachable(node, summary));
  if (down.length === 0)
    return { type: "Degraded", status: "True", ...explainUnreachable(impaired, summary) };
  const message = `${down.length} of ${summary.serving.length} nodes are not serving${describeFirst(down)}`;
  // The scheduler's wording differs between versions of Kubernetes.
  const isPinned = /volume('s)? node affinity/i.test(down[0]!.problem?.message ?? "");
  // The offer is conditional, because a drain or a reboot gives the same message.
  const offer = isPinned ? offerNewVolume(down[0]!, summary, "the pod's host or disk is gone for good") : "";
  return yes("Degraded", "NodesDown", offer === "" ? message : message.replace(/\.$/, "") + offer);
}

const WAITING_FOR_ADMINISTRATOR: readonly StepReason[] = [
  "DecisionRequired",
  "RingConflict",
  "MigrationRefused",
  "RestoreFailed",
];

/** True if waiting will not make the cluster Ready. Flux then fails at once instead of at its timeout. */
function stalled(summary: ClusterSummary): ConditionResult {
  const { failure, step, scaleBlocker, observed } = summary;
  // A Secret that is applied together with the cluster, such as a CA from cert-manager, takes a while to appear.
  const isNew = (observed.cluster.metadata.creationTimestamp ?? "") > observed.recentCutoff;
  const mayPass = failure?.reason === "SecretTerminating" || (failure?.reason === "SecretMissing" && isNew);
  const cause =
    (isPersistentFailure(failure) && !mayPass ? failure : undefined) ??
    (WAITING_FOR_ADMINISTRATOR.includes(step.reason) ? step : scaleBlocker) ??
    (step.kind === "none" ? findDeletedClaims(summary) : undefined);
  if (cause !== undefined) return yes("Stalled", cause.reason, cause.message);
  return no("Stalled", "NoActionNeeded", "the operator is not waiting for an administrator");
}

/** Does not affect Ready, so that a rollout or a GitOps tool does not wait for an acknowledgment. */
function dataIntact(summary: ClusterSummary): ConditionResult {
  const loss = describeDataLoss(summary);
  if (loss !== undefined) return no("DataIntact", "DataLost", loss);
  if (summary.ring === undefined) return unknown("DataIntact", "NoRing", "no node reports a ring");
  if (summary.step.reason === "DecisionRequired")
    return unknown("DataIntact", "DecisionRequired", "see the condition Degraded");
  return yes("DataIntact", "NoLossRecorded", "the ring records no loss of data");
}

/** Informational: explains the PodDisruptionBudget. */
function drainable({ observed }: ClusterSummary): ConditionResult {
  const blocker = findEvictionBlocker(observed);
  if (blocker !== undefined) return no("Drainable", blocker.reason, blocker.message);
  const caveat =
    observed.cluster.spec.replication.factor === 2
      ? ", but conditional requests need both replicas and fail meanwhile"
      : "";
  return yes("Drainable", "InSync", `any one pod can be evicted${caveat}`);
}

/** The time that a node has to connect to its peers and fetch the ACL from them. */
const STARTUP_GRACE_SECONDS = 30;

/** Does not affect Ready, because it also reports a crash that the node has recovered from. */
function podsHealthy({ nodes, observed }: ClusterSummary): ConditionResult {
  const [first] = [
    ...nodes.map((node) => ({ pod: node.pod, problem: lastingProblem(node, observed) })),
    ...nodes.map(({ pod, recentCrash }) => ({ pod, problem: recentCrash })),
  ].filter(({ problem }) => problem !== undefined);
  if (first?.problem === undefined)
    return yes("PodsHealthy", "NoProblems", "no pod is failing or has crashed in the last hour");
  return no("PodsHealthy", first.problem.reason, `${first.pod}: ${first.problem.message}`);
}

/**
 * Reports members that have no known pod, even if all known nodes are serving. They are not reported during a
 * ring change, which may be replacing them. Each pod that has yet to respond may turn out to be one of them.
 */
function membersMissing({ ring, memberPods, serving, step }: ClusterSummary): string | undefined {
  if (ring === undefined || ring.change !== null) return undefined;
  const awaited = serving.filter(({ pod, report }) => report === undefined && !memberPods.has(pod));
  const missing = survivors(ring).length - memberPods.size - awaited.length;
  if (missing <= 0) return undefined;
  const advice = ["NodeRejoining", "WaitingForNodes"].includes(step.reason)
    ? step.message
    : "restart them. If their volumes are gone for good, see docs/recovery.md";
  return `${missing} of ${ring.members.length} members cannot be found: ${advice}`;
}

function bootstrapped({ ring, step, observed }: ClusterSummary): ConditionResult {
  if (ring !== undefined) {
    return yes(
      "Bootstrapped",
      "Bootstrapped",
      `the ring has ${ring.members.length} members (epoch ${ring.epoch})`,
    );
  }
  if (wasBootstrapped(observed))
    return yes("Bootstrapped", "Bootstrapped", "no node that has the ring is responding");
  return no("Bootstrapped", "Waiting", step.message);
}

function volumesReady(summary: ClusterSummary): ConditionResult {
  const deleted = findDeletedClaims(summary);
  if (deleted !== undefined) return deleted;
  if (summary.hibernation === "Hibernated")
    return unknown("VolumesReady", "Hibernated", "the cluster is hibernated");
  return (
    findVolumeChange(summary) ??
    yes("VolumesReady", "AsExpected", "all volumes have the requested size and class")
  );
}

function findDeletedClaims({
  terminatingVolumes,
  observed,
  ring,
}: ClusterSummary): ConditionResult | undefined {
  const gone = observed.statefulSets
    .flatMap((set) =>
      Array.from({ length: hibernatedPods(set) ?? 0 }, (_, i) => claimName(`${set.metadata!.name}-${i}`)),
    )
    .filter((claim) => !observed.claims.some(({ metadata }) => metadata?.name === claim));
  if (gone.length > 0 && wasBootstrapped(observed)) {
    const message = `PVC ${gone.join(", ")} no longer exists. Its node will resume with an empty volume`;
    return no("VolumesReady", "ClaimsDeleted", message);
  }
  if (terminatingVolumes.length === 0) return undefined;
  const sets = observed.statefulSets.map(({ metadata }) => metadata!.name).join(" ");
  const isReplicated =
    ring === undefined ? observed.cluster.spec.replication.factor > 1 : !hasSingleReplica(ring);
  const advice = isReplicated
    ? `Run \`kubectl rollout restart statefulset ${sets}\`, which gives the nodes new volumes one at a ` +
      "time and recovers their data from the other nodes"
    : "There is no other replica, so copy the data to another cluster first";
  const message =
    `the PVCs of ${terminatingVolumes.join(", ")} were deleted, and each volume will be deleted when its pod ` +
    `terminates. Do not restart pods manually. ${advice}`;
  return no("VolumesReady", "ClaimsDeleted", message);
}

function findVolumeChange({
  expanding,
  recreatedSets,
  observed,
  nodes,
  step,
}: ClusterSummary): ConditionResult | undefined {
  const { size } = observed.cluster.spec.storage;
  if (step.reason === "MigrationRefused") return no("VolumesReady", step.reason, step.message);
  const moving = nodesToMove(observed, nodes);
  if (moving.length > 0)
    return no(
      "VolumesReady",
      "Migrating",
      `not yet moved to ${describeTarget(observed, moving)}: ${moving.map(({ pod }) => pod).join(", ")}`,
    );
  const remounting = nodes.filter((node) => needsRemount(node, observed)).map(({ pod }) => pod);
  if (remounting.length > 0) {
    const message = `the file systems of ${remounting.join(", ")} are expanded by restarting one pod at a time`;
    return no("VolumesReady", "Resizing", message);
  }
  if (expanding.length > 0) {
    const uid = observed.claims.find(({ metadata }) => metadata?.name === expanding[0])?.metadata?.uid;
    const cause = observed.warnings?.get(uid ?? "") ?? `See \`kubectl describe pvc ${expanding[0]}\``;
    return no("VolumesReady", "Resizing", `not yet resized to ${size}: ${expanding.join(", ")}. ${cause}`);
  }
  if (recreatedSets.length > 0) {
    const message = `recreating StatefulSet ${recreatedSets.join(", ")} so that new pods also get ${size}`;
    return no("VolumesReady", "Resizing", message);
  }
  return undefined;
}

function scaled({ observed, ring, nodes, memberPods, scaleBlocker, step }: ClusterSummary): ConditionResult {
  const { size } = observed.cluster.spec;
  if (scaleBlocker !== undefined) return no("Scaled", scaleBlocker.reason, scaleBlocker.message);
  if (ring === undefined) return unknown("Scaled", "NoRing", "no node reports a ring");
  const desired = podNames(observed.cluster);
  const joining = desired.filter((pod) => !memberPods.has(pod));
  const leaving = nodes.map(({ pod }) => pod).filter((pod) => !desired.includes(pod));
  const isRetired = (pod: string): boolean =>
    allShares(observed).some((share) => share.nodes === 0 && ordinalIn(share.statefulSet, pod) !== undefined);
  if (leaving.some(isRetired) || (joining.length > 0 && leaving.some((pod) => memberPods.has(pod)))) {
    const toJoin = joining.length === 0 ? "" : `${joining.join(", ")} must join, and then `;
    const activity = step.kind === "none" ? "" : `: ${step.message}`;
    return no("Scaled", "MovingZones", `${toJoin}${leaving.join(", ")} must leave${activity}`);
  }
  const members = ring.members.length;
  if (members === size && ring.change === null && nodes.length === size && forgottenIds(ring).length === 0)
    return yes("Scaled", "AsExpected", `${size} nodes`);
  const gap = members === size ? [] : [`the ring has ${members} members, but size is ${size}`];
  return no("Scaled", "ScalingInProgress", [...gap, step.message].join(": "));
}

function requiresUpdate({ observed }: ClusterSummary): ConditionResult {
  if (![...observed.templates.values()].some(({ isDeferred }) => isDeferred))
    return no("RequiresUpdate", "UpToDate", "the pod template is up to date with this operator version");
  const message =
    "this operator version generates a different pod template, which will be rolled out with the next " +
    "spec change that restarts the pods. To roll it out now, set update.policy: Automatic";
  return yes("RequiresUpdate", "OperatorChanged", message);
}

function paused({ paused: isPaused, step }: ClusterSummary): ConditionResult {
  if (isPaused) return yes("Paused", "Requested", step.message);
  return no("Paused", "NotRequested", "the operator is not paused");
}

function hibernated({ observed, nodes, hibernation, paused: isPaused }: ClusterSummary): ConditionResult {
  if (hibernation === "Hibernated") {
    const { length } = observed.pods;
    return length === 0
      ? yes("Hibernated", "Requested", "all pods are stopped. To resume, set spec.hibernated: false")
      : no("Hibernated", "Stopping", `hibernating: ${length} pods have not stopped yet`);
  }
  if (observed.cluster.spec.hibernated !== true)
    return no("Hibernated", "NotRequested", "the cluster is not hibernated");
  const blocker = isPaused ? "the operator must be resumed" : findHibernationBlocker(observed, nodes);
  return blocker === undefined
    ? no("Hibernated", "Stopping", "hibernating: stopping the pods")
    : no("Hibernated", "Waiting", `before the cluster can hibernate, ${blocker}`);
}

function reconciled({ failure, paused: isPaused }: ClusterSummary): ConditionResult {
  if (failure === undefined && isPaused)
    return unknown(
      "Reconciled",
      "Paused",
      "changes to the spec are not applied while the operator is paused",
    );
  if (failure === undefined) return yes("Reconciled", "Applied", "the spec has been applied");
  return no("Reconciled", failure.reason, failure.message);
}

/** Informational: a cluster can be Ready without being Secured. */
function secured({ observed }: ClusterSummary): ConditionResult {
  const { cluster, users } = observed;
  const { anonymous, plaintext } = cluster.spec.access;
  if (users?.kind === "failed") return usersNotSynced(observed)!;
  if (anonymous !== "None") {
    const operations = anonymous === "Write" ? "read and write" : "read";
    const advice =
      "To require authentication, give the applications their Secrets, then set access.anonymous: None";
    return no(
      "Secured",
      "AnonymousAccess",
      `anyone who can reach the cluster can ${operations} all keys. ${advice}`,
    );
  }
  // The port stays open until each pod has been restarted.
  const ports = observed.pods.flatMap(({ spec }) => spec?.containers[0]?.ports ?? []);
  if (plaintext || ports.some(({ name }) => name === "plain")) {
    const message =
      "port 8080 serves clients without TLS, so anyone on the network path can read passwords and values";
    return no("Secured", "Plaintext", message);
  }
  if (observed.isInOperatorNamespace === true) {
    const message =
      "the cluster is in the operator's namespace, so anyone who can change it can read the operator's " +
      "Secrets. Restore a backup into a cluster in another namespace";
    return no("Secured", "OperatorNamespace", message);
  }
  const previous = cluster.status?.conditions?.find(({ type }) => type === "Secured");
  if (users === undefined && previous?.status === "False")
    return no(
      "Secured",
      "UsersPending",
      "the operator is paused or blocked, so the access settings have not been applied",
    );
  return (
    usersNotSynced(observed) ??
    yes("Secured", "AuthenticationRequired", "clients must authenticate and use TLS")
  );
}

function usersNotSynced({ users }: ClusterSummary["observed"]): ConditionResult | undefined {
  if (users?.kind === "failed")
    return no("Secured", "UserSyncFailed", `failed to sync users: ${users.message}`);
  return users?.kind === "pending"
    ? no("Secured", "UsersPending", "user changes are propagating to the nodes")
    : undefined;
}

/** Does not affect Ready, because the nodes keep serving with the certificates that they have. */
function certificatesReady({ observed: { certificates }, nodes }: ClusterSummary): ConditionResult {
  const type = "CertificatesReady";
  const rejecting = nodes.find(({ report }) => report?.status.certificateError !== undefined);
  // A problem with the Secret is the more precise diagnosis of the same fault.
  if (rejecting !== undefined && certificates?.reason !== "CertificateInvalid") {
    const message =
      `${rejecting.pod} rejected its new certificate and would fail to restart: ` +
      `${rejecting.report!.status.certificateError}. Correct the Secret`;
    return no(type, "CertificateRejected", message);
  }
  if (certificates === undefined) return unknown(type, "NotChecked", "the operator is paused or blocked");
  return { type, status: certificates.reason === "UpToDate" ? "True" : "False", ...certificates };
}

function messageOf(conditions: readonly ConditionResult[], type: ConditionType): string {
  return conditions.find((condition) => condition.type === type)?.message ?? "";
}

function yes(type: ConditionType, reason: string, message: string): ConditionResult {
  return { type, status: "True", reason, message };
}

function no(type: ConditionType, reason: string, message: string): ConditionResult {
  return { type, status: "False", reason, message };
}

function unknown(type: ConditionType, reason: string, message: string): ConditionResult {
  return { type, status: "Unknown", reason, message };
}
