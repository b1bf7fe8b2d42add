import { PAUSED_ANNOTATION } from "../api/v1alpha1/annotations.ts";
import { latestRing } from "../observe/members.ts";
import { type NodeView, nodeViews, type ObservedState, whyUnwell } from "../observe/state.ts";
import { bucketStep, clusterIdOf, formationStep, ringConflict, unformedSizeStep } from "./bootstrap.ts";
import { countConfirmingMembers } from "./data-safety.ts";
import { identityStep } from "./identity.ts";
import { existingPods, missingSets } from "./pods.ts";
import { brokenPodStep, rolloutStep } from "./rollout.ts";
import { restoringStep, sizeStep } from "./scale.ts";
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
 */
export function nextStep(observed: ObservedState): Step {
  if (isPaused(observed)) {
    const message =
      "the operator is paused for this cluster. To resume, set spec.paused: false and remove the annotation dynamokv.io/paused";
    return { kind: "none", reason: "Paused", message };
  }
  const nodes = nodeViews(observed, existingPods(observed));
  // Nothing recreates a pod while its StatefulSet is missing. Every reconcile applies the StatefulSet before
  // planning.
  const missing = missingSets(observed);
  if (nodes.length > 0 && missing.length > 0) {
    const message = `StatefulSet ${missing.join(", ")} is being made. Pods that it had before stay. If this lasts, see the condition Reconciled`;
    return { kind: "wait", reason: "WaitingForPods", message, afterMs: 1_000 };
  }
  const repair = brokenPodStep(observed, nodes) ?? volumeStep(observed);
  if (repair !== undefined) return repair;
  const conflict = ringConflict(nodes);
  if (conflict !== undefined)
    return { kind: "wait", reason: "RingConflict", message: conflict, afterMs: 10_000 };
  const restore = firstRestoreStep(observed, nodes);
  return (
    restoringStep(observed, nodes) ??
    unformedSizeStep(observed, nodes) ??
    identityStep(observed, nodes) ??
    lostVolumeStep(observed, nodes) ??
    formationStep(observed, nodes) ??
    bucketStep(observed, nodes) ??
    (restore?.kind === "wait" ? undefined : restore) ??
    changingStep(observed, nodes) ??
    healthStep(nodes) ??
    restore ?? { kind: "none", reason: "Idle", message: "the operator has nothing to do" }
  );
}

/**
 * Scaling takes precedence over a rollout, except that decommissioning does not block one. The handoff may
 * depend on the new settings, such as a higher size limit for values that the other nodes currently reject.
 */
function changingStep(observed: ObservedState, nodes: readonly NodeView[]): Step | undefined {
  const resizing = sizeStep(observed, nodes);
  if (resizing !== undefined && resizing.reason !== "Decommissioning") return resizing;
  const rollout = rolloutStep(observed, nodes);
  return rollout?.kind === "restart_pod" ? rollout : (resizing ?? rollout);
}

export function isPaused({ cluster }: Pick<ObservedState, "cluster">): boolean {
  return cluster.spec.paused || cluster.metadata.annotations?.[PAUSED_ANNOTATION] === "true";
}

/** While a node is unhealthy the operator can only wait, but it polls more often than the periodic resync. */
function healthStep(nodes: readonly NodeView[]): Step | undefined {
  const unwell = nodes.find(({ isReady, report }) => !isReady || report?.status.state !== "serving");
  if (unwell === undefined) return undefined;
  const message = `${unwell.pod}: ${whyUnwell(unwell)}`;
  return { kind: "wait", reason: "WaitingForPods", message, afterMs: 2_000 };
}

/**
 * Restores a new cluster from `spec.restoreFrom`, then admits clients. Returns undefined once they are
 * admitted. A cluster that adopted another cluster's volumes already has data, so the restore is skipped.
 */
export function firstRestoreStep(
  { cluster, isHeld, reports, firstRestore, isRestoreOutdated = false }: ObservedState,
  nodes: readonly NodeView[],
): Step | undefined {
  const ring = latestRing(nodes);
  if (!isHeld || ring === undefined) return undefined;
  if (ring.clusterId !== clusterIdOf(cluster))
    return admit("the volumes have the data of an earlier cluster, so no backup is restored");
  if (firstRestore === undefined) {
    const message = "the keys of the backup are written. Clients are admitted afterwards";
    const event = { type: "Normal", reason: "RestoreStarted" } as const;
    return { kind: "begin_restore", reason: "Restoring", message, event };
  }
  const { metadata, status } = firstRestore;
  if (!isOfCluster(firstRestore, cluster)) {
    const message = `DynamoRestore ${metadata.name} was not made for this cluster, but has the name that it needs. Delete it`;
    return { kind: "wait", reason: "Restoring", message, afterMs: 10_000 };
  }
  if (isRestoreOutdated) {
    // A second restore would leave these keys in place, so clients would see a mix of two backups.
    if (reports.some((report) => report.answered && report.status.storage.keys > 0)) {
      const goOn = `kubectl -n ${metadata.namespace} delete dynamorestore ${metadata.name}`;
      const message = `restoreFrom has changed, but keys are restored already. If they are of the wrong backup, delete the cluster and its volumes. To keep them and go on, run \`${goOn}\``;
      return { kind: "wait", reason: "RestoreFailed", message, afterMs: 10_000 };
    }
    if (countConfirmingMembers(nodes, ring) < ring.members.length) {
      const message = "restoreFrom has changed. The restore begins again when all members report no keys";
      return { kind: "wait", reason: "Restoring", message, afterMs: 2_000 };
    }
    const message = "restoreFrom has changed, so the restore begins again";
    return { kind: "drop_restore", name: metadata.name, uid: metadata.uid, reason: "Restoring", message };
  }
  if (status?.phase === "Succeeded") return admit("the backup is restored, and clients are admitted");
  if (status?.phase === "Failed")
    return { kind: "wait", reason: "RestoreFailed", message: remedy(firstRestore, cluster), afterMs: 10_000 };
  const message = `clients wait for the restore: ${status?.message ?? "it begins"}`;
  return { kind: "wait", reason: "Restoring", message, afterMs: 5_000 };
}

function admit(message: string): Step {
  const event = { type: "Normal", reason: "ClientsAdmitted" } as const;
  return { kind: "admit_clients", reason: "Restoring", message, event };
}

function isOfCluster(
  { metadata }: NonNullable<ObservedState["firstRestore"]>,
  cluster: ObservedState["cluster"],
): boolean {
  return metadata.ownerReferences?.some(({ uid }) => uid === cluster.metadata.uid) === true;
}

function remedy(
  { metadata: { name, namespace }, status }: NonNullable<ObservedState["firstRestore"]>,
  cluster: ObservedState["cluster"],
): string {
  const again = `kubectl -n ${namespace} delete dynamorestore ${name}`;
  const accept = `kubectl -n ${namespace} patch dyn ${cluster.metadata.name} --type=json -p '[{"op": "remove", "path": "/spec/restoreFrom"}]'`;
  return `the restore failed, and clients still wait: ${status?.message}. If spec.restoreFrom is wrong, correct it. To try again, run \`${again}\`. To admit clients to what is there, run \`${accept}\``;
}
