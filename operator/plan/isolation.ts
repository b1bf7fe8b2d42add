import type { V1Pod } from "@kubernetes/client-node";
import { buildNodeViews, type NodeView, type ObservedState } from "../observe/state.ts";
import { isPaused } from "./next-step.ts";
import { expectedPods } from "./pods.ts";
import { PARTICIPATING_STATES } from "./rollout.ts";

/**
 * The pods whose nodes reach too few members to coordinate a request, while another pod in the Service reaches enough.
 *
 * Such a node cannot tell whether the others are down or merely unreachable, so it stays ready until the operator tells
 * it. If no node has a quorum, all stay in the Service, so that clients get an error that explains the cause.
 */
export function findPartitionedPods(observed: ObservedState): readonly V1Pod[] {
  if (isPaused(observed)) return [];
  const members = buildNodeViews(observed, expectedPods(observed)).filter(
    ({ report }) => report !== undefined && PARTICIPATING_STATES.includes(report.status.state),
  );
  if (!members.some((node) => node.isReady && reachesQuorum(node))) return [];
  return members.filter((node) => !reachesQuorum(node)).map(({ object }) => object!);
}

/** Quorums are sloppy, so any members count, whichever partitions they own. */
function reachesQuorum({ report }: NodeView): boolean {
  const { status, members } = report!;
  const reached = members.filter(
    ({ id, state, reachable }) => state !== "none" && (reachable || id === status.node.id),
  );
  return reached.length >= Math.max(status.quorums.readQuorum, status.quorums.writeQuorum);
}
