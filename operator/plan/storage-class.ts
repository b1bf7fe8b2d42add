import type { AdminRing } from "../../common/api/admin.ts";
import { latestRing } from "../observe/members.ts";
import { describeUnhealthy, type NodeView, type ObservedState } from "../observe/state.ts";
import { storageOf } from "../resources/statefulset.ts";
import { explainReplicationRisk, hasSingleReplica } from "./data-safety.ts";
import { findRestartBlocker, findUnsyncedPeer } from "./rollout.ts";
import type { Step } from "./step.ts";
import { formatClass, hasOtherClass } from "./volumes.ts";

/**
 * Moves the nodes to another StorageClass, one at a time. A node's volume is replaced with an empty one, and
 * the node then rejoins and is refilled like one that lost its volume (identity.ts).
 *
 * This destroys an intact replica, so every node must respond and confirm that the others are complete:
 *
 * - Every acknowledged write has another replica.
 * - The other nodes are serving the same ring and report no storage error. A node that is being refilled is
 *   not serving, which is what limits the move to one node at a time.
 * - The node holds no hints or misplaced keys, and has completed anti-entropy with all its peer replicas.
 */
export function storageClassStep(observed: ObservedState, nodes: readonly NodeView[]): Step | undefined {
  const remaining = nodesToMove(observed, nodes);
  const ring = latestRing(nodes);
  const [first] = remaining;
  if (first === undefined || ring === undefined) return undefined;
  const className = formatClass(observed.cluster.spec.storage.className);
  const rejection = explainRejection(observed, ring);
  if (rejection !== undefined) {
    const message = `the volumes cannot move to StorageClass ${className}: ${rejection}`;
    return { kind: "wait", reason: "MigrationRefused", message, afterMs: 10_000 };
  }
  const operation = { type: "VolumeMigration", message: `${remaining.length} remaining` };
  const blocker = (node: NodeView) => findBlocker(node, { observed, nodes, ring });
  const next = remaining.find((node) => blocker(node) === undefined);
  if (next === undefined) {
    const message = `waiting to move ${first.pod} to StorageClass ${className}. ${blocker(first)}`;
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
    message: `replacing the volume of ${next.pod} with one of StorageClass ${className}`,
    operation: { ...operation, node: next.pod },
    event: { type: "Normal", reason: "VolumeMigrating" },
  };
}

export function nodesToMove({ cluster }: ObservedState, nodes: readonly NodeView[]): readonly NodeView[] {
  return nodes.filter(({ claim }) => claim !== undefined && hasOtherClass(claim, cluster));
}

function explainRejection({ cluster, isClassMissing }: ObservedState, ring: AdminRing): string | undefined {
  if (hasSingleReplica(ring))
    return "no other replica could refill a new volume. Revert storage.className, or restore a backup into a new cluster";
  // A template with a missing value also yields an empty name, which must not cost a replica.
  if (cluster.spec.storage.className === "")
    return "nothing would provision a new volume. Revert storage.className, or restore a backup into a new cluster";
  if (cluster.spec.replication.writeQuorum < 2)
    return "writeQuorum is 1, so a volume may hold the only replica of a write. Raise it for the duration of the move";
  return isClassMissing === true ? "it does not exist. Create it or correct storage.className" : undefined;
}

/** Why this node's volume cannot be replaced now, as a sentence. Undefined if it can. */
function findBlocker(
  target: NodeView,
  { observed, nodes, ring }: { observed: ObservedState; nodes: readonly NodeView[]; ring: AdminRing },
): string | undefined {
  const { className } = observed.cluster.spec.storage;
  if (observed.statefulSets.some((set) => storageOf(set)?.className !== className))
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
  return findRestartBlocker([target], nodes, { keepsVolume: false }) ?? findUnsyncedPeer(target, nodes, ring);
}
