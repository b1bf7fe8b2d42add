import { latestRing, respondingIds } from "../observe/members.ts";
import { buildNodeViews, describeUnhealthy, isPodReady, type ObservedState } from "../observe/state.ts";
import type { BudgetLimits } from "../resources/resources.ts";
import { expectedPods } from "./pods.ts";
import { findRestartBlocker, nodesWithData } from "./rollout.ts";
import { countBudgetedNodes } from "./scale.ts";

/**
 * Decides whether the PodDisruptionBudget allows an eviction. Kubernetes counts ready pods, but a ready node may
 * be refilling, read-only or cut off from a peer, and evicting another one would then cost a quorum. So the budget
 * allows no eviction unless the operator itself could restart any pod.
 */

export interface EvictionBlocker {
  /** `NoSpareReplica` lasts until the spec changes. */
  readonly reason: "NodesNotInSync" | "NoSpareReplica";
  readonly message: string;
}

export function planDisruptions(observed: ObservedState): BudgetLimits {
  // A pod stays ready for a few seconds after its node has left the ring.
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
  const unready = nodes.find(({ isReady, report }) => !isReady && report?.status.state === "serving");
  if (ring === undefined || unready === undefined) return false;
  return nodesWithData(nodes, ring).some(
    (node) => node !== unready && !(node.isReady && node.report?.status.state === "serving"),
  );
}

/** Undefined if any one pod can be evicted. */
export function findEvictionBlocker(observed: ObservedState): EvictionBlocker | undefined {
  const nodes = buildNodeViews(observed, expectedPods(observed));
  const ring = latestRing(nodes);
  if (ring === undefined) return { reason: "NodesNotInSync", message: "no node reports a ring" };
  const { readQuorum, writeQuorum } = observed.cluster.spec.replication;
  const { members, parameters } = ring;
  if (readQuorum >= parameters.replicas || writeQuorum >= members.length) {
    const message =
      `with R = ${readQuorum}, W = ${writeQuorum}, N = ${parameters.replicas} and ${members.length} nodes, ` +
      "requests fail while any node is down. Lower the quorums, or set disruptionBudget: false to accept that";
    return { reason: "NoSpareReplica", message };
  }
  const message = findRestartBlocker(undefined, nodesWithData(nodes, ring), { keepsVolume: true });
  if (message !== undefined) return { reason: "NodesNotInSync", message };
  // A node with an empty volume is not a member yet, but its pod becomes ready as soon as it has rejoined.
  const responding = respondingIds(nodes);
  if (members.every(({ id }) => responding.has(id))) return undefined;
  const empty = nodes.find(({ report }) => report?.ring === undefined);
  const cause = empty === undefined ? "" : `. ${empty.pod}: ${describeUnhealthy(empty)}`;
  return { reason: "NodesNotInSync", message: `a member is missing${cause}` };
}
