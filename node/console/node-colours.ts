import type { ClusterNode } from "../../common/api/cluster.ts";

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
export const NODES_APART_MAX = PALETTE.length;

/** One for each node, in their order. */
export function nodeColours(nodes: readonly Pick<ClusterNode, "zone">[]): string[] {
  if (nodes.length <= NODES_APART_MAX) return PALETTE.slice(0, nodes.length);
  const zones = [...new Set(nodes.map(({ zone }) => zone))].toSorted();
  return nodes.map(({ zone }) => PALETTE[zones.indexOf(zone) % PALETTE.length]!);
}
