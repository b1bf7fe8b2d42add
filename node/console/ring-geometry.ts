import type { ClusterNode } from "../../common/api/cluster.ts";
import { isAway } from "../../common/api/health.ts";
import { MAX_NODES_APART } from "./nodes.ts";

/**
 * The picture of the ring, as paths of an SVG of `SIZE` × `SIZE`. The circle begins at the top and goes
 * clockwise. A turn is 0 at the top and 1 after the whole circle.
 */
export const SIZE = 640;

const CENTRE = SIZE / 2;
/** The outermost band has the first owner of each partition. */
const BAND_OUTER = 300;
const BAND_WIDTH = 22;
const BAND_GAP = 3;
/** Up to this number, partitions can be told apart, and get a gap between them. */
const MAX_GAPS = 512;

export type Point = readonly [x: number, y: number];

export function pointAt(radius: number, turn: number): Point {
  const angle = 2 * Math.PI * turn;
  return [CENTRE + radius * Math.sin(angle), CENTRE - radius * Math.cos(angle)];
}

/** Radii of the band of the first, second … owners. */
export function bandRadii(copy: number): { readonly inner: number; readonly outer: number } {
  const outer = BAND_OUTER - copy * (BAND_WIDTH + BAND_GAP);
  return { inner: outer - BAND_WIDTH, outer };
}

/**
 * One path for each node: its parts of the band. So a ring of 4,096 partitions is a few dozen paths. `owners`
 * has the indexes of the owners of each partition. `copy` chooses the first, second … of them, and `band` is
 * where they are drawn.
 */
export function bandPaths(
  owners: readonly (readonly number[])[],
  { copy, band, nodes }: { readonly copy: number; readonly band: number; readonly nodes: number },
): string[] {
  const paths = Array.from({ length: nodes }, () => "");
  const gap = owners.length <= MAX_GAPS ? 0.06 / owners.length : 0;
  const { inner, outer } = bandRadii(band);
  // Without gaps, neighbours of one owner become one part, of a quarter of the circle at most.
  const maxLength = gap === 0 ? owners.length / 4 : 1;
  for (let from = 0; from < owners.length;) {
    const owner = owners[from]![copy];
    let to = from + 1;
    while (to < owners.length && owners[to]![copy] === owner && to - from < maxLength) to += 1;
    if (owner !== undefined)
      paths[owner] += part(from / owners.length + gap, to / owners.length - gap, inner, outer);
    from = to;
  }
  return paths;
}

/** The outline of one partition over all bands. */
export function partitionOutline(partition: number, partitions: number, copies: number): string {
  const { inner } = bandRadii(copies - 1);
  return part(partition / partitions, (partition + 1) / partitions, inner - 4, BAND_OUTER + 4);
}

/** Part of a band. It must be less than half of the circle. */
function part(from: number, to: number, inner: number, outer: number): string {
  const arc = (radius: number, sweep: 0 | 1, end: Point): string =>
    `A${radius} ${radius} 0 0 ${sweep} ${text(end)}`;
  const back = arc(inner, 0, pointAt(inner, from));
  return `M${text(pointAt(outer, from))}${arc(outer, 1, pointAt(outer, to))}L${text(pointAt(inner, to))}${back}Z`;
}

/** Where the nodes sit inside the ring of that many copies. */
export function seats(count: number, copies: number): Point[] {
  const radius = count === 1 ? 0 : 0.6 * bandRadii(copies - 1).inner;
  return Array.from({ length: count }, (_, i) => pointAt(radius, (i + 0.5) / count));
}

/** A curve from the place of a key to the seat of one of its owners. */
export function chord(turn: number, copies: number, seat: Point): string {
  const { inner } = bandRadii(copies - 1);
  const start = pointAt(inner - 6, turn);
  // It bends earlier for a near seat, or it would pass the seat and come back.
  const bend = pointAt(inner - 0.7 * Math.hypot(seat[0] - start[0], seat[1] - start[1]), turn);
  return `M${text(start)}Q${text(bend)} ${text(seat)}`;
}

export function text([x, y]: Point): string {
  return `${x.toFixed(1)} ${y.toFixed(1)}`;
}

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
  if (nodes.length <= MAX_NODES_APART)
    return nodes.map(({ name, pendingHints }, i) => ({
      name,
      about: pendingHints === 0 ? "" : `${pendingHints.toLocaleString("en")} wait`,
      isTroubled: pendingHints > 0,
      nodes: [i],
    }));
  const zones = [...new Set(nodes.map(({ zone }) => zone))].toSorted();
  if (zones.length > MAX_NODES_APART) return [];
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
