import { Check } from "typebox/schema";
import * as Type from "typebox/type";
import type { StorePoint } from "../../codec/codec.ts";
import { decodeChecksummedJson, encodeChecksummedJson } from "../../codec/json.ts";
import { dictionary, integer, randomIdSchema } from "../../codec/schema.ts";
import type { NodeId } from "../../node-id.ts";
import type { Digester } from "../../ports/runtime.ts";

/**
 * The ack log: this node's record of what each node has durably acknowledged. For each incarnation (process
 * start) of a node, it holds the highest acknowledged point of that node's store. A node that comes back with
 * less than it once acknowledged has lost data, which it cannot detect by itself.
 *
 * Invariant: points that were sent to a node are dropped only after that node has responded without reporting
 * that it is recovering. Its current point then replaces them. The log is bounded: if there are many
 * incarnations, the highest point of each store is retained.
 */


export class Acknowledgements {
  readonly #points = new Map<NodeId, RememberedPoint[]>();
  #changes = 0;

  /** Increases whenever there is something new to save. */
  get changes(): number {
    return this.#changes;
  }

  /** Costs one map lookup and two short string comparisons unless the node has restarted. */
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

  /** In the order in which this node first saw the incarnations. */
  pointsOf(node: NodeId): readonly StorePoint[] {
    return (this.#points.get(node) ?? []).map((point) => ({ ...point }));
  }

  nodes(): readonly NodeId[] {
    return [...this.#points.keys()];
  }

  /**
   * Records that the node has checked `sent` and has nothing to recover. `now` is its store's current point.
   */
  answered(node: NodeId, told: readonly StorePoint[], now: StorePoint): void {
    const isTold = (point: StorePoint): boolean => told.some((each) => isSameRun(each, point));
    const left = (this.#points.get(node) ?? []).filter((point) => isSameRun(point, now) || !isTold(point));
    const current = left.find((point) => isSameRun(point, now));
    const others = left.filter((point) => point !== current);
    const { storeId, runId } = now;
    // `now` was read after `sent` went out, so any point in `sent` beyond it must be wrong.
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

/** Picks a point that another of the same store implies, or else the oldest. Never picks the last one. */
function indexOfLeast(points: readonly RememberedPoint[]): number {
  const saysLess = points.findIndex((point, i) =>
    points.some((other, j) => i !== j && other.storeId === point.storeId && other.sequence >= point.sequence),
  );
  return saysLess === -1 || saysLess === points.length - 1 ? 0 : saysLess;
}

/** Encodes ack-log.json, with a checksum because other nodes act on its contents. */
export function encodeAcknowledgements(memory: Acknowledgements, hash: Digester): Uint8Array {
  const nodes = Object.fromEntries(memory.nodes().map((node) => [node, memory.pointsOf(node)]));
  return encodeChecksummedJson(nodes, hash);
}

/** Returns undefined if the file is corrupt. The node can run without it. */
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
