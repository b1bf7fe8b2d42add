import { useMemo } from "preact/hooks";
import type { ClusterNode, ClusterRing } from "../../common/api/cluster.ts";
import { flagUnavailablePartitions, canRead, isDown } from "../../common/api/availability.ts";
import { nodeColors } from "./nodes.ts";
import {
  bandPaths,
  chord,
  partitionOutline,
  pointAt,
  markerPositions,
  buildMarkers,
  SIZE,
  formatPoint,
} from "./ring-geometry.ts";

/** The location of a key that the user looked up. */
export interface KeyLocation {
  readonly partition: number;
  /** The position on the circle, from 0 at the top to 1 after a full circle. */
  readonly turn: number;
  /** Node IDs, in preference order. */
  readonly owners: readonly string[];
}

interface RingDiagramProps {
  readonly nodes: readonly ClusterNode[];
  readonly ring: ClusterRing;
  readonly owners: readonly (readonly number[])[];
  readonly location: KeyLocation | undefined;
  /** The ID of the highlighted node. */
  readonly selected: string | undefined;
  readonly onSelect: (id: string) => void;
}

/** Draws one band each for the first, second, … owners of the partitions, with the nodes inside the ring. */
export function RingDiagram({ nodes, ring, owners, location, selected, onSelect }: RingDiagramProps) {
  const replicas = Math.min(ring.replicas, ring.members);
  const colors = nodeColors(nodes);
  const ids = nodes.map(({ id }) => id).join();
  // Thousands of partitions are slow to draw, so recompute the paths only when the ring changes.
  const bands = useMemo(
    () =>
      Array.from({ length: replicas }, (_, replica) =>
        bandPaths(owners, { replica, band: replica, nodes: nodes.length }),
      ),
    [ring.hash, ids, owners],
  );
  const unavailable = flagUnavailablePartitions({ ...ring, owners }, (i) => canRead(nodes[i]!));
  const unavailablePaths = unavailable.includes(true)
    ? bandPaths(
        unavailable.map((isLost) => (isLost ? [0] : [])),
        { replica: 0, band: replicas, nodes: 1 },
      )
    : [];
  const label =
    `${nodes.length} nodes share ${owners.length} partitions with ${replicas} replicas each. The table ` +
    "shows the same information.";
  const markers = buildMarkers(nodes);
  const points = markerPositions(markers.length, replicas);
  return (
    <svg viewBox={`0 0 ${SIZE} ${SIZE}`} role="img" aria-label={label}>
      {bands.map((paths, replica) =>
        paths.map((path, i) => (
          <path
            key={`${replica}-${nodes[i]!.id}`}
            d={path}
            fill={colors[i]}
            class={`partition ${isDown(nodes[i]!) ? "node-down" : ""} ${isDimmed(nodes[i]!, selected) ? "dim" : ""}`}
            onClick={() => onSelect(nodes[i]!.id)}
          />
        )),
      )}
      {unavailablePaths.map((path) => (
        <path key="lost" class="lost" d={path}>
          <title>Partitions whose reads fail or may return stale data</title>
        </path>
      ))}
      {location !== undefined && (
        <g class="key-position">
          <path class="outline" d={partitionOutline(location.partition, owners.length, replicas)} />
          <path
            class="needle"
            d={`M${formatPoint(pointAt(304, location.turn))}L${formatPoint(pointAt(318, location.turn))}`}
          />
          {location.owners.map((id) => {
            const i = nodes.findIndex((node) => node.id === id);
            const point = points[markers.findIndex((marker) => marker.nodes.includes(i))];
            return point === undefined ? null : (
              <path
                key={id}
                class={isDown(nodes[i]!) ? "chord node-down" : "chord"}
                d={chord(location.turn, replicas, point)}
                stroke={colors[i]}
              />
            );
          })}
        </g>
      )}
      {markers.map(({ name, caption, hasWarning, nodes: indexes }, markerIndex) => {
        const [x, y] = points[markerIndex]!;
        const [first] = indexes;
        const isEmpty = indexes.every((i) => isDown(nodes[i]!));
        const isUnrelated =
          location !== undefined && !indexes.some((i) => location.owners.includes(nodes[i]!.id));
        return (
          <g
            key={name}
            class={`ring-node ${isEmpty ? "node-down" : ""}`}
            onClick={() => indexes.length === 1 && onSelect(nodes[first!]!.id)}
          >
            <circle
              cx={x}
              cy={y}
              r={isUnrelated ? 5 : 15}
              opacity={isUnrelated ? 0.5 : 1}
              stroke={colors[first!]}
              fill={isEmpty ? "var(--page)" : colors[first!]}
            />
            <text y={y + (isUnrelated ? 10 : 19)}>
              <tspan x={x} dy="1em">
                {name}
              </tspan>
              <tspan class={hasWarning ? "about warning" : "about"} x={x} dy="1.35em">
                {caption}
              </tspan>
            </text>
          </g>
        );
      })}
      {markers.length === 0 && (
        <text class="count" x={SIZE / 2} y={SIZE / 2 + 8}>
          {nodes.length} nodes
        </text>
      )}
    </svg>
  );
}

function isDimmed({ id }: ClusterNode, selected: string | undefined): boolean {
  return selected !== undefined && selected !== id;
}
