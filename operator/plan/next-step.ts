import { PAUSED_ANNOTATION } from "../api/v1beta1/annotations.ts";
import { countConfirmingMembers, latestRing } from "../observe/members.ts";
import { type NodeView, buildNodeViews, type ObservedState, describeUnhealthy } from "../observe/state.ts";
import { backupJobName, claimsOf, computeDigest } from "../resources/metadata.ts";
import { findRingMismatch } from "./adoption.ts";
import {
  bucketStep,
  deriveClusterId,
  bootstrapStep,
  findRingConflict,
  preBootstrapScaleStep,
} from "./bootstrap.ts";
import type { Trial } from "./canary.ts";
import { decisionRequired } from "./data-safety.ts";
import { hibernationStep } from "./hibernation.ts";
import { identityStep } from "./identity.ts";
import { forgetDepartedStep, forgottenVolumeStep, lossDecisionStep } from "./loss.ts";
import { migrationStep, placementRefusalStep, strandedPodStep } from "./migration.ts";
import { expectedPods, missingStatefulSets } from "./pods.ts";
import { brokenPodStep, remountStep, rolloutStep, spreadStep } from "./rollout.ts";
import { cancelChangeStep, restorePodsStep, retireZoneStep, scaleStep, waitForClaimStep } from "./scale.ts";
import type { Step } from "./step.ts";
import { lostVolumeStep, volumeStep } from "./volumes.ts";

/** The planner: a pure function from the observed state of a cluster to the next step. */

/**
 * Returns the step of the first planner that has something to do.
 *
 * Invariant: no step waits for something that only a later step can provide. Every remedy therefore precedes
 * the steps that wait for health: replacing broken outdated pods, expanding volumes, restoring pods that were
 * scaled away manually, and canceling ring changes that are no longer desired. A ring conflict stops every
 * step that could make it worse. A ring change in progress finishes before healthy pods are restarted.
 *
 * @param failed the kinds of step that have failed in this reconcile. They are passed over, so they must be among
 * INDEPENDENT_STEPS.
 */
export function nextStep(observed: ObservedState, failed: readonly Step["kind"][] = []): Step {
  const unlessFailed = (step: Step | undefined) =>
    step !== undefined && failed.includes(step.kind) ? undefined : step;
  if (isPaused(observed)) {
    const message =
      "reconciliation of this cluster is paused. To resume, set spec.paused: false and remove the " +
      "dynamokv.io/paused annotation";
    return { kind: "none", reason: "Paused", message };
  }
  const nodes = buildNodeViews(observed, expectedPods(observed));
  // Nothing recreates a pod while its StatefulSet is missing. Every reconcile applies the StatefulSet before
  // planning. That of a new zone has no pods yet, so only the move to that zone depends on it.
  const missing = missingStatefulSets(observed).filter(
    (name) => latestRing(nodes) === undefined || claimsOf(name, observed).length > 0,
  );
  if (nodes.length > 0 && missing.length > 0) {
    const message =
      `waiting for StatefulSet ${missing.join(", ")} to be created; its existing pods keep running. If ` +
      "this persists, check the Reconciled condition";
    return { kind: "wait", reason: "WaitingForPods", message, afterMs: 1_000 };
  }
  const repair =
    hibernationStep(observed, nodes) ??
    mismatchStep(observed, nodes) ??
    brokenPodStep(observed, nodes) ??
    spreadStep(observed, nodes) ??
    unlessFailed(volumeStep(observed, nodes)) ??
    remountStep(observed, nodes);
  if (repair !== undefined) return repair;
  const conflict = findRingConflict(nodes);
  if (conflict !== undefined)
    return { kind: "wait", reason: "RingConflict", message: conflict, afterMs: 10_000 };
  const restore = unlessFailed(initialRestoreStep(observed, nodes));
  const step: Step = forgottenVolumeStep(observed, nodes) ??
    unlessFailed(forgetDepartedStep(observed, nodes)) ??
    restorePodsStep(observed, nodes) ??
    // This precedes a cancellation, which needs a majority that may have been lost.
    lossDecisionStep(observed, nodes) ??
    cancelChangeStep(observed, nodes) ??
    preBootstrapScaleStep(observed, nodes) ??
    identityStep(observed, nodes) ??
    lostVolumeStep(observed, nodes) ??
    (latestRing(nodes) === undefined ? placementRefusalStep(observed, nodes) : undefined) ??
    bootstrapStep(observed, nodes) ??
    unlessFailed(bucketStep(observed, nodes)) ??
    (restore?.kind === "wait" ? undefined : restore) ??
    scaleOrRolloutStep(observed, nodes) ??
    migrationStep(observed, nodes) ??
    healthStep(nodes) ??
    waitForClaimStep(observed, nodes) ??
    unlessFailed(retireZoneStep(observed)) ??
    unlessFailed(backupRetryStep(observed)) ??
    restore ?? { kind: "none", reason: "Idle", message: "no changes are pending" };
  const isWaiting = step.kind === "wait" && ["WaitingForNodes", "WaitingForPods"].includes(step.reason);
  return (isWaiting ? strandedPodStep(observed, nodes) : undefined) ?? step;
}

/**
 * Whether the StatefulSets must keep the proven template for now (canary.ts). They get the new one only for a pod
 * that is about to be created, or that the planner would then replace.
 */
export function holdsBackTemplate(observed: ObservedState, { mayCreateCanary, hasVacancy }: Trial): boolean {
  if (!mayCreateCanary) return true;
  if (hasVacancy) return false;
  const statefulSets = observed.statefulSets.map((set) => {
    const { metadata, spec } = set.spec!.template;
    const annotations = {
      ...metadata?.annotations,
      ...observed.templates.get(set.metadata!.name!)?.template.metadata?.annotations,
    };
    return { ...set, spec: { ...set.spec!, template: { spec: spec!, metadata: { annotations } } } };
  });
  return !["restart_pod", "replace_volume"].includes(
    nextStep({ ...observed, statefulSets }, INDEPENDENT_STEPS).kind,
  );
}

/** No later step depends on these, so one that fails must not hold up the others. */
export const INDEPENDENT_STEPS: readonly Step["kind"][] = [
  "expand_claim",
  "replace_stateful_set",
  "delete_stateful_set",
  "forget_nodes",
  "set_buckets",
  "begin_restore",
  "drop_restore",
  "admit_clients",
  "retry_backup",
];

/** Repeats an incomplete backup once. This step comes after those that wait until all nodes serve. */
function backupRetryStep({
  cluster,
  backups = [],
  activeBackup,
  backupPodError,
  cronJob,
}: ObservedState): Step | undefined {
  const [latest] = backups;
  const prefix = `${backupJobName(cluster)}-retry-`;
  if (latest?.summary?.complete !== false || latest.pod.startsWith(prefix)) return undefined;
  // Another backup would have the same gap.
  if (latest.summary.gap !== undefined) return undefined;
  if (cronJob?.isSuspended !== false || activeBackup !== undefined || backupPodError !== undefined)
    return undefined;
  return {
    kind: "retry_backup",
    job: prefix + computeDigest(latest.summary.id).slice(0, 8),
    reason: "RetryingBackup",
    message: `starting another backup, because ${latest.summary.id} is incomplete and all nodes are serving again`,
    event: { type: "Normal", reason: "BackupRetried" },
  };
}

function mismatchStep({ cluster }: ObservedState, nodes: readonly NodeView[]): Step | undefined {
  const ring = latestRing(nodes);
  // If the nodes disagree, one of the volumes is the mistake rather than the spec.
  const mismatch =
    ring && findRingConflict(nodes) === undefined ? findRingMismatch(cluster, ring) : undefined;
  return mismatch === undefined ? undefined : decisionRequired(mismatch);
}

/**
 * Scaling takes precedence over a rollout, except that decommissioning does not block one. The handoff may
 * depend on the new settings, such as a higher size limit for values that the other nodes currently reject.
 */
function scaleOrRolloutStep(observed: ObservedState, nodes: readonly NodeView[]): Step | undefined {
  const scaling = scaleStep(observed, nodes);
  if (scaling !== undefined && scaling.reason !== "Decommissioning") return scaling;
  const rollout = placementRefusalStep(observed, nodes) ?? rolloutStep(observed, nodes);
  return rollout?.kind === "restart_pod" ? rollout : (scaling ?? rollout);
}

export function isPaused({ cluster }: Pick<ObservedState, "cluster">): boolean {
  return cluster.spec.paused || cluster.metadata.annotations?.[PAUSED_ANNOTATION] === "true";
}

/** While a node is unhealthy the operator can only wait, but it polls more often than the periodic resync. */
function healthStep(nodes: readonly NodeView[]): Step | undefined {
  const unhealthy = nodes.find(({ isReady, report }) => !isReady || report?.status.state !== "serving");
  if (unhealthy === undefined) return undefined;
  const message = `${unhealthy.pod}: ${describeUnhealthy(unhealthy)}`;
  return { kind: "wait", reason: "WaitingForPods", message, afterMs: 2_000 };
}

/**
 * Restores a new cluster from `spec.restoreFrom`, then admits clients. Returns undefined once they are
 * admitted. A cluster that adopted another cluster's volumes already has data, so the restore is skipped.
 */
export function initialRestoreStep(
  { cluster, areClientsBlocked, reports, initialRestore, isRestoreOutdated = false }: ObservedState,
  nodes: readonly NodeView[],
): Step | undefined {
  const ring = latestRing(nodes);
  if (!areClientsBlocked || ring === undefined) return undefined;
  if (ring.clusterId !== deriveClusterId(cluster))
    return admitClientsStep("skipping the restore because the volumes hold data from an earlier cluster");
  if (initialRestore === undefined) {
    const message = "restoring the backup; clients are blocked until it completes";
    const event = { type: "Normal", reason: "RestoreStarted" } as const;
    return { kind: "begin_restore", reason: "Restoring", message, event };
  }
  const { metadata, status } = initialRestore;
  if (!isOwnedByCluster(initialRestore, cluster)) {
    const message =
      `DynamoRestore ${metadata.name} does not belong to this cluster, but the cluster needs its name. ` +
      "Delete it";
    return { kind: "wait", reason: "Restoring", message, afterMs: 10_000 };
  }
  if (isRestoreOutdated) {
    // A second restore would leave these keys in place, so clients would see a mix of two backups.
    if (reports.some((report) => report.responded && report.status.storage.keys > 0)) {
      const continueCommand = `kubectl -n ${metadata.namespace} delete dynamorestore ${metadata.name}`;
      const message =
        "restoreFrom has changed, but some keys have already been restored. If they are from the wrong " +
        `backup, delete the cluster and its volumes. To keep them and continue, run \`${continueCommand}\``;
      return { kind: "wait", reason: "RestoreFailed", message, afterMs: 10_000 };
    }
    if (countConfirmingMembers(nodes, ring) < ring.members.length) {
      const message =
        "restoreFrom has changed. The restore will restart once all members report that they have no keys";
      return { kind: "wait", reason: "Restoring", message, afterMs: 2_000 };
    }
    const message = "restarting the restore because restoreFrom has changed";
    return { kind: "drop_restore", name: metadata.name, uid: metadata.uid, reason: "Restoring", message };
  }
  if (status?.phase === "Succeeded") return admitClientsStep("the restore is complete; admitting clients");
  if (status?.phase === "Failed")
    return {
      kind: "wait",
      reason: "RestoreFailed",
      message: describeRestoreFailure(initialRestore, cluster),
      afterMs: 10_000,
    };
  const message = `clients are blocked until the restore completes: ${status?.message ?? "starting"}`;
  return { kind: "wait", reason: "Restoring", message, afterMs: 5_000 };
}

function admitClientsStep(message: string): Step {
  const event = { type: "Normal", reason: "ClientsAdmitted" } as const;
  return { kind: "admit_clients", reason: "Restoring", message, event };
}

function isOwnedByCluster(
  { metadata }: NonNullable<ObservedState["initialRestore"]>,
  cluster: ObservedState["cluster"],
): boolean {
  return metadata.ownerReferences?.some(({ uid }) => uid === cluster.metadata.uid) === true;
}

function describeRestoreFailure(
  { metadata: { name, namespace }, status }: NonNullable<ObservedState["initialRestore"]>,
  cluster: ObservedState["cluster"],
): string {
  const retryCommand = `kubectl -n ${namespace} delete dynamorestore ${name}`;
  const acceptCommand = `kubectl -n ${namespace} patch dyn ${cluster.metadata.name} --type=json -p '[{"op": "remove", "path": "/spec/restoreFrom"}]'`;
  return (
    `the restore failed and clients are still blocked: ${status?.message}. If spec.restoreFrom is wrong, ` +
    `correct it. To retry, run \`${retryCommand}\`. To admit clients with the data restored so far, run ` +
    `\`${acceptCommand}\``
  );
}
