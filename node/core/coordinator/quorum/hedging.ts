import type { NodeId } from "../../node-id.ts";
import type { MeasuredKind } from "../../rpc/rpc.ts";
import type { CoordinatorDeps, RequestPlan } from "./plan.ts";

/**
 * Decides when a request that waits for one node also tries another, by a hedge or a failover (Dean and Barroso,
 * "The Tail at Scale", 2013). The times follow what peers typically take (membership/latency.ts).
 */

/** How long to wait for a key's replicas before also sending to another node. */
export function hedgeDelayMs(kind: "replicate" | "read", plan: RequestPlan, deps: CoordinatorDeps): number {
  return nearbyHedgeDelayMs(kind, deps) + farthestOwnerMs(plan, deps);
}

function nearbyHedgeDelayMs(kind: "replicate" | "read", { settings, latency }: CoordinatorDeps): number {
  return Math.min(settings.maxHedgeDelayMs, Math.max(settings.minHedgeDelayMs, 3 * latency.typicalMs(kind)));
}

function farthestOwnerMs({ routes }: RequestPlan, { latency }: CoordinatorDeps): number {
  let farthestMs = 0;
  for (const owner of routes.writeOwners) farthestMs = Math.max(farthestMs, latency.roundTripMs(owner));
  return farthestMs;
}

/**
 * How long a coordinator may be silent before a request fails over. The coordinator is probed at `probeAfterMs`,
 * which leaves time for the response. The delay allows for a hedge by the coordinator, and grows while all peers
 * are late to respond to pings.
 */
export function failoverTimes(
  node: NodeId,
  plan: RequestPlan,
  deps: CoordinatorDeps,
): { delayMs: number; probeAfterMs: number } {
  const { minHedgeDelayMs, maxFailoverDelayMs } = deps.settings;
  const hedgedMs = Math.min(maxFailoverDelayMs, nearbyHedgeDelayMs("replicate", deps) + minHedgeDelayMs);
  const lateMs = Math.min(deps.latency.lateMs("ping"), patienceMs(deps.clock.monotonicMs(), plan));
  const nearbyMs = Math.max(hedgedMs, lateMs);
  const probeAfterMs = 0.6 * nearbyMs + farthestOwnerMs(plan, deps);
  return { probeAfterMs, delayMs: probeAfterMs + 0.4 * nearbyMs + deps.latency.roundTripMs(node) };
}

/**
 * Whether a request that has waited for `node` since `sinceMs` may now try another node as well. If not, it asks
 * again later. Each hedge restarts the wait, or one silent node would justify hedges to all the others.
 *
 * A node that keeps completing calls of this kind is merely busy, so replacing it spends from the budget. Replacing
 * one that is down, silent or stuck is free, so the budget never fails a request that needs another node.
 */
export function mayReplace(
  node: NodeId,
  { kind, sinceMs }: { readonly kind: MeasuredKind; readonly sinceMs: number },
  plan: RequestPlan,
  deps: CoordinatorDeps,
): boolean {
  const { clock, latency, rpc } = deps;
  const monotonicMs = clock.monotonicMs();
  const maxWaitMs = patienceMs(sinceMs, plan);
  const silentSinceMs = monotonicMs - Math.min(latency.lateMs(kind), maxWaitMs) - latency.roundTripMs(node);
  const isSilent = sinceMs <= silentSinceMs && !rpc.hasRespondedSince(node, silentSinceMs, kind);
  const isStuck = monotonicMs - sinceMs >= maxWaitMs && deps.isSlow(node);
  return isSilent || isStuck || !deps.isHealthy(node) || deps.hedgeBudget.trySpend();
}

/** However late the other peers are, a silent one is replaced while most of the timeout is left. */
function patienceMs(sinceMs: number, { deadlineMs }: RequestPlan): number {
  return (deadlineMs - sinceMs) / 4;
}
