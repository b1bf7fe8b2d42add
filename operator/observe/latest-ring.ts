import type { AdminRing } from "../../node/contract/admin-types.ts";
import { compareRings } from "../../node/contract/ring-order.ts";
import type { NodeView } from "./node-view.ts";
import type { ObservedState } from "./observed-state.ts";

/**
 * The latest ring that a responding node reports. Undefined does not mean that there is no ring: the nodes
 * that have it may be down. See `wasFormed`.
 */
export function latestRing(nodes: readonly NodeView[]): AdminRing | undefined {
  const rings = nodes.flatMap(({ report }) => report?.ring ?? []);
  return rings.toSorted((a, b) => compareRings(b, a))[0];
}

/** Whether this DynamoCluster has ever had a ring. The condition `RingFormed` never returns to False. */
export function wasFormed(observed: ObservedState): boolean {
  return formedSince(observed) !== undefined;
}

/** When the operator first saw a ring, in the time format of conditions. Undefined if it never has. */
export function formedSince({ cluster }: ObservedState): string | undefined {
  return cluster.status?.conditions?.find(({ type, status }) => type === "RingFormed" && status === "True")
    ?.lastTransitionTime;
}
