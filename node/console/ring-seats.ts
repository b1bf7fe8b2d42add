import type { ClusterNode } from "../../common/api/cluster.ts";
import { isAway } from "../../common/api/health.ts";
import { NODES_APART_MAX } from "./node-colours.ts";

/** What stands at one place inside the ring: a node, or all nodes of a zone if there are too many nodes. */
export interface RingSeat {
  readonly name: string;
  /** Below the name. Empty if there is nothing to say. */
  readonly about: string;
  /** In trouble: `about` says which. */
  readonly isTroubled: boolean;
  /** Indexes of its nodes. */
  readonly nodes: readonly number[];
}

/** Empty if there are also too many zones. */
export function seatsIn(nodes: readonly ClusterNode[]): RingSeat[] {
  if (nodes.length <= NODES_APART_MAX)
    return nodes.map(({ name, writesWaiting }, i) => ({
      name,
      about: writesWaiting === 0 ? "" : `${writesWaiting.toLocaleString("en")} wait`,
      isTroubled: writesWaiting > 0,
      nodes: [i],
    }));
  const zones = [...new Set(nodes.map(({ zone }) => zone))].toSorted();
  if (zones.length > NODES_APART_MAX) return [];
  return zones.map((zone) => {
    const inside = nodes.flatMap((node, i) => (node.zone === zone ? [i] : []));
    const away = inside.filter((i) => isAway(nodes[i]!)).length;
    const count = `${inside.length} nodes`;
    return {
      name: zone || "no zone",
      about: away === 0 ? count : `${count}, ${away} away`,
      isTroubled: away > 0,
      nodes: inside,
    };
  });
}
