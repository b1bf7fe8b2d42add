import type { AdminCluster, ClusterNode } from "../../common/api/cluster.ts";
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

/** What a node believes of another one, as the asked node has heard it. Empty for a node itself. */
export type Belief = ClusterNode["believed"] | "unknown" | "";

export function beliefOf(reportedBy: string, from: ClusterNode, of: ClusterNode): Belief {
  if (from.id === of.id) return "";
  if (from.name === reportedBy) return of.believed;
  if (isAway(from)) return "unknown";
  return of.suspectedBy.includes(from.name) ? "down" : "up";
}

/** Nodes that the same others do not reach, such as one side of a netsplit. */
export interface Unreached {
  readonly nodes: readonly string[];
  readonly by: readonly string[];
}

/** The largest group first. */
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
 * Colours that people with colour blindness can tell apart as well (Paul Tol, "bright" and "muted"). A colour
 * never stands alone: names are beside it. Red and green come last, because they also say how a node is.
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

/** More nodes than colours: then nodes of one zone share a colour. */
export const MAX_NODES_APART = PALETTE.length;

/** One for each node, in their order. */
export function nodeColours(nodes: readonly Pick<ClusterNode, "zone">[]): string[] {
  if (nodes.length <= MAX_NODES_APART) return PALETTE.slice(0, nodes.length);
  const zones = [...new Set(nodes.map(({ zone }) => zone))].toSorted();
  return nodes.map(({ zone }) => PALETTE[zones.indexOf(zone) % PALETTE.length]!);
}
