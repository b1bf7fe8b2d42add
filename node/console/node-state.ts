import type { ClusterNode } from "../../common/api/cluster.ts";
import { isAway } from "../../common/api/health.ts";

/** In one or two words, for people. */
export function stateShown(node: ClusterNode): string {
  const state = isAway(node) ? "away" : node.state.replace("_", " ") || "unknown";
  if (node.member === "active") return state;
  return `${state}, ${node.member === "none" ? "not a member" : node.member}`;
}

export function isWell(node: ClusterNode): boolean {
  return !isAway(node) && node.state === "serving";
}

/** Nobody finds one of forty nodes at a look. So those in trouble come first. */
export function troubledFirst(nodes: readonly ClusterNode[]): ClusterNode[] {
  return nodes.toSorted((a, b) => Number(isWell(a)) - Number(isWell(b)));
}
