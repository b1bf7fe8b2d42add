import { latestRing, respondingIds } from "../observe/members.ts";
import {
  buildNodeViews,
  describeFault,
  describeUnhealthy,
  isPodReady,
  type NodeView,
  type ObservedState,
} from "../observe/state.ts";
import type { BudgetLimits } from "../resources/resources.ts";
import { expectedPods } from "./pods.ts";
import { explainNoSpareReplica, findRestartBlocker, nodesWithData, PARTICIPATING_STATES } from "./rollout.ts";
import { countBudgetedNodes } from "./scale.ts";

/**
 * Decides whether the PodDisruptionBudget allows an eviction. Kubernetes counts ready pods, but a ready node may be
 * refilling, read-only or partitioned from a peer, and evicting another one would then cost a quorum. So the budget
 * allows no eviction unless the operator itself could restart any pod.
 */

export interface EvictionBlocker {
  /** `NoSpareReplica` lasts until the spec has changed and the pods have restarted. */
  readonly reason: "NodesNotInSync" | "NoSpareReplica";
  readonly message: string;
}

export function planDisruptions(observed: ObservedState): BudgetLimits {
  // Count at least the ready pods, because a pod stays ready for a few seconds after its node has left the ring.
  // Otherwise a budget for three members would require only two of four ready pods, and so allow two evictions.
  const ready = observed.pods.filter(isPodReady).length;
  const nodes = Math.max(countBudgetedNodes(observed) ?? observed.cluster.spec.size, ready);
  return {
    minAvailable: findEvictionBlocker(observed) === undefined ? nodes - 1 : nodes,
    unhealthyPodEvictionPolicy: needsUnreadyPod(observed) ? "IfHealthyBudget" : "AlwaysAllow",
  };
}

/** A node counts toward quorums even if its pod is not ready, for example because a sidecar is failing. */
function needsUnreadyPod(observed: ObservedState): boolean {
  const nodes = buildNodeViews(observed, expectedPods(observed));
  const ring = latestRing(nodes);
  const unready = nodes.find(
    ({ isReady, report }) =>
      !isReady && report !== undefined && PARTICIPATING_STATES.includes(report.status.state),
  );
  if (ring === undefined || unready === undefined) return false;
  const isHealthy = (node: NodeView): boolean =>
    node.isReady && node.report?.status.state === "serving" && describeFault(node) === undefined;
  return (
    explainNoSpareReplica(observed, nodes, ring) !== undefined ||
    nodesWithData(nodes, ring).some((node) => node !== unready && !isHealthy(node))
  );
}

/** Undefined if any one pod can be evicted. */
export function findEvictionBlocker(observed: ObservedState): EvictionBlocker | undefined {
  const nodes = buildNodeViews(observed, expectedPods(observed));
  const ring = latestRing(nodes);
  if (ring === undefined) return { reason: "NodesNotInSync", message: "no node reports a ring" };
  const noSpare = explainNoSpareReplica(observed, nodes, ring);
  if (noSpare !== undefined) return { reason: "NoSpareReplica", message: noSpare };
  const message = findRestartBlocker([], nodesWithData(nodes, ring), { keepsVolume: true });
  if (message !== undefined) return { reason: "NodesNotInSync", message };
  // Allow no eviction while a member is missing. If it has lost its volume, its pod becomes ready when it rejoins,
  // before it is refilled, and a drain could evict a second pod before the next reconcile.
  const responding = respondingIds(nodes);
  if (ring.members.every(({ id }) => responding.has(id))) return undefined;
  const empty = nodes.find(({ report }) => report?.ring === undefined);
  const cause = empty === undefined ? "" : `. ${empty.pod}: ${describeUnhealthy(empty)}`;
  return { reason: "NodesNotInSync", message: `a member is missing${cause}` };
}
