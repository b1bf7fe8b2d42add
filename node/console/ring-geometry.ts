import type { ClusterNode } from "../../common/api/cluster.ts";
import { isDown } from "../../common/api/availability.ts";
import { MAX_DISTINCT_NODES } from "./nodes.ts";

/**
 * Geometry of the ring diagram, as paths in an SVG of `SIZE` × `SIZE`. The circle starts at the top and runs
 * clockwise. Angles are in turns, from 0 at the top to 1 after a full circle.
 */
export const SIZE = 640;

const CENTER = SIZE / 2;
/** The outermost band shows the first owner of each partition. */
const BAND_OUTER = 300;
const BAND_WIDTH = 22;
const BAND_GAP = 3;
/** Up to this many partitions, each is wide enough to be drawn with a gap around it. */
const MAX_PARTITIONS_WITH_GAPS = 512;

export type Point = readonly [x: number, y: number];

export function pointAt(radius: number, turn: number): Point {
  const angle = 2 * Math.PI * turn;
  return [CENTER + radius * Math.sin(angle), CENTER - radius * Math.cos(angle)];
}

/** The radii of the band for the nth owners, counting from 0. */
export function bandRadii(replica: number): { readonly inner: number; readonly outer: number } {
  const outer = BAND_OUTER - replica * (BAND_WIDTH + BAND_GAP);
  return { inner: outer - BAND_WIDTH, outer };
}

/**
 * Returns one path per node with all its segments of a band, so that even 4,096 partitions need only a few
 * dozen paths. `owners` lists the owner indexes of each partition, `replica` selects which of them to draw,
 * and `band` is where to draw them.
 */
export function bandPaths(
  owners: readonly (readonly number[])[],
  { replica, band, nodes }: { readonly replica: number; readonly band: number; readonly nodes: number },
): string[] {
  const paths = Array.from({ length: nodes }, () => "");
  const gap = owners.length <= MAX_PARTITIONS_WITH_GAPS ? 0.06 / owners.length : 0;
  const { inner, outer } = bandRadii(band);
  // Without gaps, adjacent partitions of the same owner merge into one segment of at most a quarter circle.
  const maxLength = gap === 0 ? owners.length / 4 : 1;
  for (let from = 0; from < owners.length;) {
    const owner = owners[from]![replica];
    let to = from + 1;
    while (to < owners.length && owners[to]![replica] === owner && to - from < maxLength) to += 1;
    if (owner !== undefined)
      paths[owner] += segmentPath(from / owners.length + gap, to / owners.length - gap, inner, outer);
    from = to;
  }
  return paths;
}

/** The outline of one partition across all bands. */
export function partitionOutline(partition: number, partitions: number, replicas: number): string {
  const { inner } = bandRadii(replicas - 1);
  return segmentPath(partition / partitions, (partition + 1) / partitions, inner - 4, BAND_OUTER + 4);
}

/** A segment of a band. It must span less than half of the circle. */
function segmentPath(from: number, to: number, inner: number, outer: number): string {
  const arc = (radius: number, sweep: 0 | 1, end: Point): string =>
    `A${radius} ${radius} 0 0 ${sweep} ${formatPoint(end)}`;
  const innerArc = arc(inner, 0, pointAt(inner, from));
  return `M${formatPoint(pointAt(outer, from))}${arc(outer, 1, pointAt(outer, to))}L${formatPoint(pointAt(inner, to))}${innerArc}Z`;
}

/** The positions of the markers inside a ring with `replicas` bands. */
export function markerPositions(count: number, replicas: number): Point[] {
  const radius = count === 1 ? 0 : 0.6 * bandRadii(replicas - 1).inner;
  return Array.from({ length: count }, (_, i) => pointAt(radius, (i + 0.5) / count));
}

/** A curve from a key's position to the marker of one of its owners. */
export function chord(turn: number, replicas: number, marker: Point): string {
  const { inner } = bandRadii(replicas - 1);
  const start = pointAt(inner - 6, turn);
  // Bend earlier for a nearby marker, or the curve would overshoot it.
  const bend = pointAt(inner - 0.7 * Math.hypot(marker[0] - start[0], marker[1] - start[1]), turn);
  return `M${formatPoint(start)}Q${formatPoint(bend)} ${formatPoint(marker)}`;
}

export function formatPoint([x, y]: Point): string {
  return `${x.toFixed(1)} ${y.toFixed(1)}`;
}

/** A marker inside the ring. It represents one node or, if there are too many nodes, an entire zone. */
export interface RingMarker {
  readonly name: string;
  /** The text below the name. May be empty. */
  readonly caption: string;
  /** Whether `caption` describes a problem. */
  readonly hasWarning: boolean;
  /** Indexes of the nodes that the marker represents. */
  readonly nodes: readonly number[];
}

/** Returns no markers if there are too many zones as well. */
export function buildMarkers(nodes: readonly ClusterNode[]): RingMarker[] {
  if (nodes.length <= MAX_DISTINCT_NODES)
    return nodes.map(({ name, pendingHints }, i) => ({
      name,
      caption:
        pendingHints === 0
          ? ""
          : `${pendingHints.toLocaleString("en")} ${pendingHints === 1 ? "hint" : "hints"}`,
      hasWarning: pendingHints > 0,
      nodes: [i],
    }));
  const zones = [...new Set(nodes.map(({ zone }) => zone))].toSorted();
  if (zones.length > MAX_DISTINCT_NODES) return [];
  return zones.map((zone) => {
    const indexes = nodes.flatMap((node, i) => (node.zone === zone ? [i] : []));
    const downCount = indexes.filter((i) => isDown(nodes[i]!)).length;
    const count = `${indexes.length} nodes`;
    return {
      name: zone || "no zone",
      caption: downCount === 0 ? count : `${count}, ${downCount} down`,
      hasWarning: downCount > 0,
      nodes: indexes,
    };
  });
}
