import { Check } from "typebox/schema";
import * as Type from "typebox/type";
import type { StorePoint } from "../../codec/codec.ts";
import { decodeChecksummedJson, encodeChecksummedJson } from "../../codec/json.ts";
import { dictionary, integer, randomIdSchema } from "../../codec/schema.ts";
import type { NodeId } from "../../node-id.ts";
import type { Digester } from "../../ports/runtime.ts";

/**
 * What this node remembers of each node's durable acknowledgements: for each start of a process there (a
 * *run*), the farthest point of its store. If a node comes back with less than it ever acknowledged, it has
 * lost data. It cannot know that by itself.
 *
 * Invariant: points that were told to a node are forgotten only when that node has answered, and does not say
 * that it is recovering. Its current point then replaces them. Bounded: if there are many runs, the farthest
 * of each store stays.
 */
export class Acknowledgements {
  readonly #points = new Map<NodeId, RememberedPoint[]>();
  #changes = 0;

  /** Grows when there is something new to save. */
  get changes(): number {
    return this.#changes;
  }

  /** Costs a map access and two comparisons of short texts if the node has not restarted. */
  acknowledged(node: NodeId, at: StorePoint): void {
    const points = this.#points.get(node);
    const last = points?.at(-1);
    if (last !== undefined && isSameRun(last, at)) {
      if (at.sequence <= last.sequence) return;
      last.sequence = at.sequence;
      this.#changes += 1;
      return;
    }
    this.#remember(node, points ?? [], at);
  }

  /** In the order in which this node met the runs. */
  pointsOf(node: NodeId): readonly StorePoint[] {
    return (this.#points.get(node) ?? []).map((point) => ({ ...point }));
  }

  nodes(): readonly NodeId[] {
    return [...this.#points.keys()];
  }

  /** The node has checked `told` and has nothing to get back. `now` is the current point of its store. */
  answered(node: NodeId, told: readonly StorePoint[], now: StorePoint): void {
    const isTold = (point: StorePoint): boolean => told.some((each) => isSameRun(each, point));
    const left = (this.#points.get(node) ?? []).filter((point) => isSameRun(point, now) || !isTold(point));
    const current = left.find((point) => isSameRun(point, now));
    const others = left.filter((point) => point !== current);
    const { storeId, runId } = now;
    // `now` was read after `told` was sent, so a point of `told` beyond it is wrong.
    const isRefuted = told.some((point) => isSameRun(point, now) && point.sequence > now.sequence);
    const sequence = isRefuted ? now.sequence : Math.max(now.sequence, current?.sequence ?? 0);
    const isNews = current?.sequence !== sequence || left.length !== this.#points.get(node)?.length;
    this.#points.set(node, [...others, { storeId, runId, sequence }]);
    if (isNews) this.#changes += 1;
  }

  #remember(node: NodeId, points: RememberedPoint[], at: StorePoint): void {
    const known = points.find((point) => isSameRun(point, at));
    if (known === undefined) points.push({ storeId: at.storeId, runId: at.runId, sequence: at.sequence });
    else known.sequence = Math.max(known.sequence, at.sequence);
    if (points.length > MAX_POINTS) points.splice(indexOfLeast(points), 1);
    this.#points.set(node, points);
    this.#changes += 1;
  }
}

const MAX_POINTS = 8;

interface RememberedPoint {
  readonly storeId: string;
  readonly runId: string;
  sequence: number;
}

function isSameRun(left: StorePoint, right: StorePoint): boolean {
  return left.runId === right.runId && left.storeId === right.storeId;
}

/** A point that says less than another one of its store, else the oldest. Never the last one. */
function indexOfLeast(points: readonly RememberedPoint[]): number {
  const saysLess = points.findIndex((point, i) =>
    points.some((other, j) => i !== j && other.storeId === point.storeId && other.sequence >= point.sequence),
  );
  return saysLess === -1 || saysLess === points.length - 1 ? 0 : saysLess;
}

/** The content of ack-log.json. It has a checksum because other nodes act on what it contains. */
export function encodeAcknowledgements(memory: Acknowledgements, hash: Digester): Uint8Array {
  const nodes = Object.fromEntries(memory.nodes().map((node) => [node, memory.pointsOf(node)]));
  return encodeChecksummedJson(nodes, hash);
}

/** Undefined if the file is corrupt. The node works without it. */
export function decodeAcknowledgements(bytes: Uint8Array, hash: Digester): Acknowledgements | undefined {
  const nodes = decodeChecksummedJson(bytes, hash);
  if (!Check(dictionary(storePointsSchema), nodes)) return undefined;
  const memory = new Acknowledgements();
  for (const [node, points] of Object.entries(nodes))
    for (const point of points) memory.acknowledged(node as NodeId, point);
  return memory;
}

export const storePointSchema = Type.Object({
  storeId: randomIdSchema,
  runId: randomIdSchema,
  sequence: integer(0),
});
export const storePointsSchema = Type.Array(storePointSchema, { maxItems: 64 });
