import type { V1StatefulSet } from "@kubernetes/client-node";
import { latestRing } from "../observe/members.ts";
import { hibernatedPods, type NodeView, type ObservedState } from "../observe/state.ts";
import type { Step } from "./step.ts";
import { isVolumeTerminating } from "./volumes.ts";

/**
 * Hibernation scales every StatefulSet to zero, and records its pod count in the same write. To the nodes this
 * is an orderly shutdown of the whole cluster. None of them becomes stale, because tombstone GC needs every
 * member, and the planner takes no other step meanwhile, so it draws no conclusion from their silence.
 */

/** Returns undefined if the cluster is running and should, or must, keep running. */
export function hibernationStep(observed: ObservedState, nodes: readonly NodeView[]): Step | undefined {
  const { cluster, statefulSets } = observed;
  if (cluster.spec.hibernated !== true) {
    const stopped = statefulSets.find((set) => hibernatedPods(set) !== undefined);
    return stopped && resumeStep(stopped);
  }
  if (findHibernationBlocker(observed, nodes) !== undefined) return undefined;
  const running = statefulSets.find((set) => set.spec?.replicas !== 0 || hibernatedPods(set) === undefined);
  if (running !== undefined) return stopStep(running);
  const message = "the cluster is hibernated. To resume, set spec.hibernated: false";
  return { kind: "none", reason: "Hibernated", message };
}

/** Whether the operator has begun to stop the pods and has not started them again. */
export function isHibernating({ statefulSets }: Pick<ObservedState, "statefulSets">): boolean {
  return statefulSets.some((set) => hibernatedPods(set) !== undefined);
}

/** What must happen before the pods can be stopped, as a clause. Undefined if nothing blocks it. */
export function findHibernationBlocker(
  observed: ObservedState,
  nodes: readonly NodeView[],
): string | undefined {
  const doomed = nodes.find(isVolumeTerminating);
  if (doomed !== undefined)
    return `the volume of ${doomed.pod} must be replaced, because its PVC was deleted and stopping would destroy it`;
  if (isHibernating(observed)) return undefined;
  // The pods would all resume with the same template, which fits only some of their volumes.
  if ((observed.strandedClaims?.size ?? 0) > 0) return "the move to other hosts must finish or be reverted";
  if (observed.isRestoring) return "the running restore must finish";
  // A node that has left discards its data if it stays down for long, even if it has not handed all of it off.
  const ring = latestRing(nodes);
  if (ring !== undefined && (ring.change !== null || ring.departed.length > 0))
    return "the ring change must finish, and the nodes that have left must hand off their data";
  return undefined;
}

function stopStep(set: V1StatefulSet): Step {
  return {
    ...scaleTarget(set),
    to: 0,
    hibernatedPods: hibernatedPods(set) ?? set.spec?.replicas ?? 0,
    reason: "Hibernating",
    message: `stopping the pods of StatefulSet ${set.metadata!.name}; their volumes are kept`,
    event: { type: "Normal", reason: "Hibernating" },
  };
}

function resumeStep(set: V1StatefulSet): Step {
  return {
    ...scaleTarget(set),
    to: Math.max(hibernatedPods(set)!, set.spec?.replicas ?? 0),
    hibernatedPods: null,
    reason: "Resuming",
    message: `starting the pods of StatefulSet ${set.metadata!.name} after hibernation`,
    event: { type: "Normal", reason: "Resuming" },
  };
}

function scaleTarget({ metadata }: V1StatefulSet) {
  const { name, uid, resourceVersion = "" } = metadata!;
  return { kind: "scale_stateful_set", name: name!, uid: uid!, resourceVersion } as const;
}
