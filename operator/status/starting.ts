import { formedSince } from "../observe/latest-ring.ts";
import { type NodeView, runningSince, troubleOf, unreadySince } from "../observe/node-view.ts";
import type { ObservedState } from "../observe/observed-state.ts";

/** What proceeds normally is no trouble, so neither the phase nor an event reports it as trouble. */

/**
 * The pod was just created or is being replaced. It was not ready yet, and Kubernetes reports nothing wrong
 * with it.
 */
export function isStarting(
  { object, report, refusal, isReady }: NodeView,
  { recently }: Pick<ObservedState, "recently">,
): boolean {
  if (object === undefined) return refusal === undefined;
  const { creationTimestamp, deletionTimestamp } = object.metadata ?? {};
  // The time by which a deleted pod must have ended.
  if (deletionTimestamp !== undefined) return textOf(deletionTimestamp) > recently;
  if (textOf(creationTimestamp) <= recently || troubleOf(object) !== undefined) return false;
  const since = runningSince(object);
  if (isReady || (since !== undefined && unreadySince(object) > since)) return false;
  return report === undefined || ["starting", "no_ring"].includes(report.status.state);
}

/** The API server sends times as text, whatever their type is here. */
function textOf(time: Date | undefined): string {
  return (time as unknown as string | undefined) ?? "";
}

/** Whether the first ring is fresh: the nodes take it over one after the other. */
export function isJustFormed(observed: ObservedState): boolean {
  const { cluster, recently } = observed;
  const available = cluster.status?.conditions?.find(({ type }) => type === "Available");
  if (available?.status !== "False" || available.reason === "QuorumLost") return false;
  const since = formedSince(observed);
  return since === undefined || since > recently;
}
