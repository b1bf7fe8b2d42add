import type { AdminCluster, ClusterNode } from "../../common/api/cluster.ts";
import { isAway } from "../../common/api/health.ts";

/** What a node believes of another one, as the asked node has heard it. Empty for a node itself. */
export type Belief = ClusterNode["believed"] | "unknown" | "";

export function beliefOf(askedNode: string, from: ClusterNode, of: ClusterNode): Belief {
  if (from.id === of.id) return "";
  if (from.name === askedNode) return of.believed;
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
  askedNode,
  nodes,
}: Pick<AdminCluster, "askedNode" | "nodes">): Unreached[] {
  const groups = new Map<string, { nodes: string[]; by: string[] }>();
  for (const of of nodes) {
    const by = nodes.filter((from) => beliefOf(askedNode, from, of) === "down").map(({ name }) => name);
    if (by.length === 0) continue;
    const group = groups.get(by.join()) ?? { nodes: [], by };
    group.nodes.push(of.name);
    groups.set(by.join(), group);
  }
  return [...groups.values()].toSorted((a, b) => b.nodes.length - a.nodes.length);
}
