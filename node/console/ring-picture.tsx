import { useMemo } from "preact/hooks";
import type { ClusterNode, ClusterRing } from "../../common/api/cluster.ts";
import { arePartitionsUnserved, canRead, isAway } from "../../common/api/health.ts";
import { nodeColours } from "./nodes.ts";
import { bandPaths, chord, partitionOutline, pointAt, seats, seatsIn, SIZE, text } from "./ring-geometry.ts";

/** The location of a key that the user looked up. */
export interface Place {
  readonly partition: number;
  /** The position on the circle, from 0 at the top to 1 after a full circle. */
  readonly turn: number;
  /** Node IDs, in preference order. */
  readonly owners: readonly string[];
}

interface RingPictureProps {
  readonly nodes: readonly ClusterNode[];
  readonly ring: ClusterRing;
  readonly owners: readonly (readonly number[])[];
  readonly place: Place | undefined;
  /** The ID of the highlighted node. */
  readonly chosen: string | undefined;
  readonly choose: (id: string) => void;
}

/** Draws one band each for the first, second, … owners of the partitions, with the nodes inside the ring. */
export function RingPicture({ nodes, ring, owners, place, chosen, choose }: RingPictureProps) {
  const replicas = Math.min(ring.replicas, ring.members);
  const colours = nodeColours(nodes);
  const ids = nodes.map(({ id }) => id).join();
  // Thousands of partitions are slow to draw, so recompute the paths only when the ring changes.
  const bands = useMemo(
    () =>
      Array.from({ length: replicas }, (_, copy) =>
        bandPaths(owners, { copy, band: copy, nodes: nodes.length }),
      ),
    [ring.hash, ids, owners],
  );
  const unserved = arePartitionsUnserved({ ...ring, owners }, (i) => canRead(nodes[i]!));
  const lost = unserved.includes(true)
    ? bandPaths(
        unserved.map((isLost) => (isLost ? [0] : [])),
        { copy: 0, band: replicas, nodes: 1 },
      )
    : [];
  const label = `${nodes.length} nodes share ${owners.length} partitions, ${replicas} copies of each. The table has the same.`;
  const seated = seatsIn(nodes);
  const points = seats(seated.length, replicas);
  return (
    <svg viewBox={`0 0 ${SIZE} ${SIZE}`} role="img" aria-label={label}>
      {bands.map((paths, copy) =>
        paths.map((path, i) => (
          <path
            key={`${copy}-${nodes[i]!.id}`}
            d={path}
            fill={colours[i]}
            fill-opacity={1 - copy * 0.22}
            class={`part ${isAway(nodes[i]!) ? "away" : ""} ${isDim(nodes[i]!, chosen) ? "dim" : ""}`}
            onClick={() => choose(nodes[i]!.id)}
          />
        )),
      )}
      {lost.map((path) => (
        <path key="lost" class="lost" d={path}>
          <title>Partitions whose reads fail or may be out of date</title>
        </path>
      ))}
      {place !== undefined && (
        <g class="place">
          <path class="outline" d={partitionOutline(place.partition, owners.length, replicas)} />
          <path class="needle" d={`M${text(pointAt(304, place.turn))}L${text(pointAt(318, place.turn))}`} />
          {place.owners.map((id) => {
            const i = nodes.findIndex((node) => node.id === id);
            const point = points[seated.findIndex((seat) => seat.nodes.includes(i))];
            return point === undefined ? null : (
              <path
                key={id}
                class={isAway(nodes[i]!) ? "chord away" : "chord"}
                d={chord(place.turn, replicas, point)}
                stroke={colours[i]}
              />
            );
          })}
        </g>
      )}
      {seated.map(({ name, about, isTroubled, nodes: inside }, seat) => {
        const [x, y] = points[seat]!;
        const [first] = inside;
        const isEmpty = inside.every((i) => isAway(nodes[i]!));
        const isApart = place !== undefined && !inside.some((i) => place.owners.includes(nodes[i]!.id));
        return (
          <g
            key={name}
            class={`seat ${isEmpty ? "away" : ""}`}
            onClick={() => inside.length === 1 && choose(nodes[first!]!.id)}
          >
            <circle
              cx={x}
              cy={y}
              r={isApart ? 5 : 15}
              opacity={isApart ? 0.5 : 1}
              stroke={colours[first!]}
              fill={isEmpty ? "var(--page)" : colours[first!]}
            />
            <text y={y + (isApart ? 10 : 19)}>
              <tspan x={x} dy="1em">
                {name}
              </tspan>
              <tspan class={isTroubled ? "about trouble" : "about"} x={x} dy="1.35em">
                {about}
              </tspan>
            </text>
          </g>
        );
      })}
      {seated.length === 0 && (
        <text class="count" x={SIZE / 2} y={SIZE / 2 + 8}>
          {nodes.length} nodes
        </text>
      )}
    </svg>
  );
}

function isDim({ id }: ClusterNode, chosen: string | undefined): boolean {
  return chosen !== undefined && chosen !== id;
}
