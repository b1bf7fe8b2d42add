import type { AdminCluster, ClusterNode } from "../../common/api/cluster.ts";
import { isAway } from "../../common/api/health.ts";

/** Helpers for presenting nodes in the console: state labels, connectivity and colors. */


/** A short label for the node's state. */
export function stateShown(node: ClusterNode): string {
  const state = isAway(node) ? "away" : node.state.replace("_", " ") || "unknown";
  if (node.member === "active") return state;
  return `${state}, ${node.member === "none" ? "not a member" : node.member}`;
}

export function isWell(node: ClusterNode): boolean {
  return !isAway(node) && node.state === "serving";
}

/** Sorts unhealthy nodes first, so that they are easy to find in a large cluster. */
export function troubledFirst(nodes: readonly ClusterNode[]): ClusterNode[] {
  return nodes.toSorted((a, b) => Number(isWell(a)) - Number(isWell(b)));
}

/** One node's status for another, as known to the reporting node. Empty for the node itself. */
export type Belief = ClusterNode["believed"] | "unknown" | "";

export function beliefOf(reportedBy: string, from: ClusterNode, of: ClusterNode): Belief {
  if (from.id === of.id) return "";
  if (from.name === reportedBy) return of.believed;
  if (isAway(from)) return "unknown";
  return of.suspectedBy.includes(from.name) ? "down" : "up";
}

/**
 * A group of nodes that are unreachable from the same other nodes, such as one side of a network partition.
 */
export interface Unreached {
  readonly nodes: readonly string[];
  readonly by: readonly string[];
}

/** Returns the groups, largest first. */
export function unreachedGroups({
  reportedBy,
  nodes,
}: Pick<AdminCluster, "reportedBy" | "nodes">): Unreached[] {
  const groups = new Map<string, { nodes: string[]; by: string[] }>();
  for (const of of nodes) {
    const by = nodes.filter((from) => beliefOf(reportedBy, from, of) === "down").map(({ name }) => name);
    if (by.length === 0) continue;
    const group = groups.get(by.join()) ?? { nodes: [], by };
    group.nodes.push(of.name);
    groups.set(by.join(), group);
  }
  return [...groups.values()].toSorted((a, b) => b.nodes.length - a.nodes.length);
}

/**
 * A colorblind-safe palette (Paul Tol's "bright" and "muted"). Colors are always accompanied by names. Red
 * and green come last, because they also indicate health.
 */
const PALETTE = [
  "#4477aa",
  "#44aa99",
  "#aa3377",
  "#ccbb44",
  "#66ccee",
  "#bb7733",
  "#6655bb",
  "#778899",
  "#999933",
  "#ee6677",
  "#228833",
  "#882255",
];

/** With more nodes than this, the nodes of a zone share a color. */
export const MAX_NODES_APART = PALETTE.length;

/** Returns one color per node, in the same order. */
export function nodeColours(nodes: readonly Pick<ClusterNode, "zone">[]): string[] {
  if (nodes.length <= MAX_NODES_APART) return PALETTE.slice(0, nodes.length);
  const zones = [...new Set(nodes.map(({ zone }) => zone))].toSorted();
  return nodes.map(({ zone }) => PALETTE[zones.indexOf(zone) % PALETTE.length]!);
}
