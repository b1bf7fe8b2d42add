import type { AdminCluster, ClusterNode } from "../../common/api/cluster.ts";
import { isDown } from "../../common/api/availability.ts";
import { formatWord } from "../../common/format.ts";

/** Helpers for presenting nodes in the console: state labels, connectivity and colors. */

/** A short label for the node's state. */
export function formatState(node: ClusterNode): string {
  if (node.forgotten) return "Forgotten";
  if (!isDown(node) && node.membership === "none" && node.state === "no_ring") return "Not a member";
  const suffix = node.slowness === undefined ? "" : ", slow";
  const state = isDown(node) ? formatWord("down") : formatWord(node.state) + suffix;
  if (node.membership === "active") return state;
  if (node.membership !== "none") return `${state}, ${formatWord(node.membership)}`;
  return `${state}, ${node.departed ? "departed" : "not a member"}`;
}

export function isHealthy(node: ClusterNode): boolean {
  return !isDown(node) && !node.forgotten && node.state === "serving" && node.slowness === undefined;
}

/** Sorts unhealthy nodes first, so that they are easy to find in a large cluster. */
export function sortUnhealthyFirst(nodes: readonly ClusterNode[]): ClusterNode[] {
  return nodes.toSorted((a, b) => Number(isHealthy(a)) - Number(isHealthy(b)));
}

/** One node's status for another, as known to the reporting node. Empty for the node itself. */
export type LinkStatus = ClusterNode["status"] | "unknown" | "";

export function linkStatus(reportedBy: string, from: ClusterNode, to: ClusterNode): LinkStatus {
  if (from.id === to.id) return "";
  if (from.name === reportedBy) return to.status;
  if (isDown(from)) return "unknown";
  return to.suspectedBy.includes(from.name) ? "down" : "up";
}

/**
 * A group of nodes that are unreachable from the same other nodes, such as one side of a network partition.
 */
export interface UnreachableGroup {
  readonly nodes: readonly string[];
  readonly unreachableFrom: readonly string[];
}

/** Returns the groups, largest first. */
export function findUnreachableGroups({
  reportedBy,
  nodes,
}: Pick<AdminCluster, "reportedBy" | "nodes">): UnreachableGroup[] {
  const groups = new Map<string, { nodes: string[]; unreachableFrom: string[] }>();
  for (const to of nodes) {
    const unreachableFrom = nodes
      .filter((from) => linkStatus(reportedBy, from, to) === "down")
      .map(({ name }) => name);
    if (unreachableFrom.length === 0) continue;
    const group = groups.get(unreachableFrom.join()) ?? { nodes: [], unreachableFrom };
    group.nodes.push(to.name);
    groups.set(unreachableFrom.join(), group);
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
export const MAX_DISTINCT_NODES = PALETTE.length;

/** Returns one color per node, in the same order. */
export function nodeColors(nodes: readonly Pick<ClusterNode, "zone">[]): string[] {
  if (nodes.length <= MAX_DISTINCT_NODES) return PALETTE.slice(0, nodes.length);
  const zones = [...new Set(nodes.map(({ zone }) => zone))].toSorted();
  return nodes.map(({ zone }) => PALETTE[zones.indexOf(zone) % PALETTE.length]!);
}
