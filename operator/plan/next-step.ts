import { PAUSED_ANNOTATION } from "../api/v1alpha1/annotations.ts";
import { type NodeView, nodeViews, whyUnwell } from "../observe/node-view.ts";
import type { ObservedState } from "../observe/observed-state.ts";
import { bucketStep } from "./bucket-settings.ts";
import { firstRestoreStep } from "./first-restore.ts";
import { formationStep } from "./formation.ts";
import { identityStep } from "./identity.ts";
import { existingPods, missingSets } from "./existing-pods.ts";
import { lostVolumeStep } from "./lost-volume.ts";
import { ringConflict } from "./ring-conflict.ts";
import { brokenPodStep, rolloutStep } from "./rollout.ts";
import { restoringStep, sizeStep } from "./size.ts";
import type { Step } from "./step.ts";
import { unformedSizeStep } from "./unformed.ts";
import { volumeStep } from "./volumes.ts";

/**
 * Decides what to do next for a cluster, from everything that is known about it. It is the first of these
 * steps that has something to do.
 *
 * Invariant: no step waits for something that only a later step can bring. So every possible remedy comes
 * before the steps that wait for health: broken pods of an old template, volumes that are too small, pods
 * that a person scaled away, changes that are no longer wanted. If the nodes' rings contradict each other,
 * every step that could make it worse is stopped. A ring change that has begun is finished before healthy
 * pods are replaced.
 */
export function nextStep(observed: ObservedState): Step {
  if (isPaused(observed)) {
    const message =
      "the operator is paused for this cluster. To resume, set spec.paused: false and remove the annotation dynamokv.io/paused";
    return { kind: "none", reason: "Paused", message };
  }
  const nodes = nodeViews(observed, existingPods(observed));
  // Nothing brings a pod back whose StatefulSet is missing. Each pass makes the StatefulSet before it plans.
  const missing = missingSets(observed);
  if (nodes.length > 0 && missing.length > 0) {
    const message = `StatefulSet ${missing.join(", ")} is being made. Pods that it had before stay. If this lasts, see the condition Reconciled`;
    return { kind: "wait", reason: "WaitingForPods", message, afterMs: 1_000 };
  }
  const remedy = brokenPodStep(observed, nodes) ?? volumeStep(observed);
  if (remedy !== undefined) return remedy;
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
 * The size changes before pods are replaced. But a handover does not hold up the replacement: it may need the
 * new settings, such as a higher limit for values that the other nodes refuse.
 */
function changingStep(observed: ObservedState, nodes: readonly NodeView[]): Step | undefined {
  const resizing = sizeStep(observed, nodes);
  if (resizing !== undefined && resizing.reason !== "WaitingForHandover") return resizing;
  const rollout = rolloutStep(observed, nodes);
  return rollout?.kind === "restart_pod" ? rollout : (resizing ?? rollout);
}

export function isPaused({ cluster }: Pick<ObservedState, "cluster">): boolean {
  return cluster.spec.paused || cluster.metadata.annotations?.[PAUSED_ANNOTATION] === "true";
}

/** If a node is down, the operator can only wait. Meanwhile it looks more often than the resync does. */
function healthStep(nodes: readonly NodeView[]): Step | undefined {
  const unwell = nodes.find(({ isReady, report }) => !isReady || report?.status.state !== "serving");
  if (unwell === undefined) return undefined;
  const message = `${unwell.pod}: ${whyUnwell(unwell)}`;
  return { kind: "wait", reason: "WaitingForPods", message, afterMs: 2_000 };
}
