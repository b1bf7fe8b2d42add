import type { AdminRing } from "../../common/api/admin.ts";
import { parseQuantity } from "../api/quantity.ts";
import { latestRing } from "../observe/members.ts";
import { describeUnhealthy, type NodeView, type ObservedState } from "../observe/state.ts";
import { desiredStorage, storageOf } from "../resources/statefulset.ts";
import { findTemplateBlocker, findTrial } from "./canary.ts";
import { explainReplicationRisk } from "./data-safety.ts";
import { isOutdated } from "./pods.ts";
import { findRestartBlocker, findUnsyncedPeer } from "./rollout.ts";
import type { Step } from "./step.ts";
import {
  explainHeldInPlace,
  explainIrreplaceable,
  explainRejection,
  findStranding,
  formatClass,
  hasOtherClass,
  hasOtherSize,
  isLost,
  nodesToMove,
} from "./volumes.ts";

/**
 * Moves the nodes to another StorageClass, to smaller volumes or to other hosts, one at a time. A node's volume is
 * replaced with an empty one, and the node then rejoins and is refilled like one that lost its volume (identity.ts).
 *
 * This destroys an intact replica, so every node must respond and confirm that the others are complete:
 *
 * - Every acknowledged write has another replica.
 * - The other nodes are serving the same ring and report no storage error. A node that is being refilled is
 *   not serving, which is what limits the move to one node at a time.
 * - The node holds no hints or misplaced keys, and has completed anti-entropy with all its peer replicas.
 */
export function migrationStep(observed: ObservedState, nodes: readonly NodeView[]): Step | undefined {
  const remaining = nodesToMove(observed, nodes);
  const ring = latestRing(nodes);
  const [first] = remaining;
  if (first === undefined || ring === undefined) return undefined;
  const target = describeTarget(observed, remaining);
  const rejection = explainIrreplaceable(observed, nodes) ?? explainRejection(observed, nodes);
  if (rejection !== undefined) return refusalStep(`the volumes cannot move to ${target}: ${rejection}`);
  const operation = { type: "VolumeMigration", message: `${remaining.length} remaining` };
  const blocker = (node: NodeView) => findBlocker(node, { observed, nodes, ring });
  const next = remaining.find((node) => blocker(node) === undefined);
  if (next === undefined) {
    const message = `waiting to move ${first.pod} to ${target}. ${blocker(first)}`;
    return { kind: "wait", reason: "WaitingForConvergence", message, operation, afterMs: 2_000 };
  }
  const { name, uid, resourceVersion } = next.claim!.metadata!;
  return {
    kind: "replace_volume",
    pod: next.pod,
    podUid: next.object!.metadata!.uid,
    isServing: true,
    claim: name!,
    claimUid: uid!,
    claimVersion: resourceVersion!,
    reason: "VolumeReplacing",
    message: `replacing the volume of ${next.pod} to move it to ${target}`,
    operation: { ...operation, node: next.pod },
    event: { type: "Normal", reason: "VolumeMigrating" },
  };
}

/** Goes before the rollout, so that no working pod gets a template that the others cannot follow. */
export function placementRefusalStep(observed: ObservedState, nodes: readonly NodeView[]): Step | undefined {
  // Without a ring, the nodes of retired zones are needed too.
  for (const node of latestRing(nodes) === undefined ? nodes : nodesToMove(observed, nodes)) {
    const cause = explainHeldInPlace(observed, node, nodes);
    if (cause === undefined) continue;
    const { host } = findStranding(observed, node)!;
    return refusalStep(`the spec excludes host ${host}, which has the volume of ${node.pod}, and ${cause}`);
  }
  return undefined;
}

/** Replaces a wait for nodes that would never end, because the spec keeps one of their pods from its volume. */
export function strandedPodStep(observed: ObservedState, nodes: readonly NodeView[]): Step | undefined {
  for (const node of nodes) {
    const stranding = findStranding(observed, node);
    if (stranding === undefined || node.problem?.reason !== "Unschedulable") continue;
    // The operator replaces such a pod or its volume by itself.
    if (isOutdated(node, observed) || isLost(observed, node)) continue;
    return refusalStep(
      `${node.pod} cannot run, because the spec excludes host ${stranding.host}, which has its volume. Revert ` +
        "pod.nodeSelector and pod.affinity, and change them again once all nodes are serving",
    );
  }
  return undefined;
}

function refusalStep(message: string): Step {
  return { kind: "wait", reason: "MigrationRefused", message, afterMs: 10_000 };
}

/** Where these nodes are moving to, as a noun phrase. */
export function describeTarget(observed: ObservedState, moving: readonly NodeView[]): string {
  const { cluster } = observed;
  const { className, size } = desiredStorage(cluster);
  return [
    ...(moving.some(({ claim }) => hasOtherClass(claim!, cluster))
      ? [`StorageClass ${formatClass(className)}`]
      : []),
    ...(moving.some(({ claim }) => hasOtherSize(claim!, observed)) ? [`a size of ${size}`] : []),
    ...(moving.some((node) => findStranding(observed, node) !== undefined) ? ["other hosts"] : []),
  ].join(" and ");
}

/** Why this node's volume cannot be replaced now, as a sentence. Undefined if it can. */
function findBlocker(
  target: NodeView,
  { observed, nodes, ring }: { observed: ObservedState; nodes: readonly NodeView[]; ring: AdminRing },
): string | undefined {
  const { className, size } = desiredStorage(observed.cluster);
  const requests = observed.statefulSets.map(storageOf);
  if (
    requests.some(
      (each) => each?.className !== className || parseQuantity(each?.size ?? "") !== parseQuantity(size),
    )
  )
    return "Its StatefulSet must be recreated first";
  if (ring.change !== null || ring.departed.length > 0) return "The ring change must finish first";
  for (const node of nodes) {
    const { pod, report, isTerminating, claim } = node;
    // A full disk is a reason to move, and such a node can still be compared with its peers.
    const states = node === target ? ["serving", "read_only"] : ["serving"];
    if (isTerminating) return `${pod} is being replaced`;
    if (report === undefined || !states.includes(report.status.state))
      return `${pod} must be serving first: ${describeUnhealthy(node)}`;
    if (report.ring?.hash !== ring.hash) return `${pod} must receive ring epoch ${ring.epoch}`;
    if (node === target) continue;
    if (claim?.metadata?.deletionTimestamp !== undefined) return `The PVC of ${pod} is being deleted`;
    if (report.status.storage.error !== "")
      return `The storage of ${pod} is failing: ${report.status.storage.error}`;
  }
  const risk = explainReplicationRisk(target, nodes, ring);
  if (risk !== undefined) return `First, ${risk}`;
  if (target.report!.status.misplaced.keys !== 0) return `${target.pod} may still have keys to hand off`;
  return (
    findRestartBlocker([target], nodes, { keepsVolume: false }) ??
    findUnsyncedPeer(target, nodes, ring) ??
    (isOutdated(target, observed)
      ? findTemplateBlocker(target, findTrial(observed, nodes), observed)
      : undefined)
  );
}
