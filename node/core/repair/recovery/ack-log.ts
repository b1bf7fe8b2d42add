import { Check } from "typebox/schema";
import * as Type from "typebox/type";
import type { CommitPoint } from "../../codec/codec.ts";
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

export class AckLog {
  readonly #points = new Map<NodeId, RememberedPoint[]>();
  #changes = 0;

  /** Increases whenever there is something new to save. */
  get changes(): number {
    return this.#changes;
  }

  /** Costs one map lookup and two short string comparisons unless the node has restarted. */
  acknowledged(node: NodeId, at: CommitPoint): void {
    const points = this.#points.get(node);
    const last = points?.at(-1);
    if (last !== undefined && isSameIncarnation(last, at)) {
      if (at.sequence <= last.sequence) return;
      last.sequence = at.sequence;
      this.#changes += 1;
      return;
    }
    this.#remember(node, points ?? [], at);
  }

  /** In the order in which this node first saw the incarnations. */
  pointsOf(node: NodeId): readonly CommitPoint[] {
    return (this.#points.get(node) ?? []).map((point) => ({ ...point }));
  }

  nodes(): readonly NodeId[] {
    return [...this.#points.keys()];
  }

  /**
   * Records that the node has checked `sent` and has nothing to recover. `now` is its store's current point.
   */
  confirmed(node: NodeId, sent: readonly CommitPoint[], now: CommitPoint): void {
    const wasSent = (point: CommitPoint): boolean => sent.some((each) => isSameIncarnation(each, point));
    const remaining = (this.#points.get(node) ?? []).filter(
      (point) => isSameIncarnation(point, now) || !wasSent(point),
    );
    const current = remaining.find((point) => isSameIncarnation(point, now));
    const others = remaining.filter((point) => point !== current);
    const { storeId, runId } = now;
    // `now` was read after `sent` went out, so any point in `sent` beyond it must be wrong.
    const isRefuted = sent.some((point) => isSameIncarnation(point, now) && point.sequence > now.sequence);
    const sequence = isRefuted ? now.sequence : Math.max(now.sequence, current?.sequence ?? 0);
    const hasChanged = current?.sequence !== sequence || remaining.length !== this.#points.get(node)?.length;
    this.#points.set(node, [...others, { storeId, runId, sequence }]);
    if (hasChanged) this.#changes += 1;
  }

  #remember(node: NodeId, points: RememberedPoint[], at: CommitPoint): void {
    const known = points.find((point) => isSameIncarnation(point, at));
    if (known === undefined) points.push({ storeId: at.storeId, runId: at.runId, sequence: at.sequence });
    else known.sequence = Math.max(known.sequence, at.sequence);
    if (points.length > MAX_POINTS) points.splice(findEvictionIndex(points), 1);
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

function isSameIncarnation(a: CommitPoint, b: CommitPoint): boolean {
  return a.runId === b.runId && a.storeId === b.storeId;
}

/**
 * Picks a point that is redundant because the same store has one at least as high, or else the oldest. Never picks the
 * last point.
 */
function findEvictionIndex(points: readonly RememberedPoint[]): number {
  const redundant = points.findIndex((point, i) =>
    points.some((other, j) => i !== j && other.storeId === point.storeId && other.sequence >= point.sequence),
  );
  return redundant === -1 || redundant === points.length - 1 ? 0 : redundant;
}

/** Encodes ack-log.json, with a checksum because other nodes act on its contents. */
export function encodeAckLog(log: AckLog, hash: Digester): Uint8Array {
  const nodes = Object.fromEntries(log.nodes().map((node) => [node, log.pointsOf(node)]));
  return encodeChecksummedJson(nodes, hash);
}

/** Returns undefined if the file is corrupt. The node can run without it. */
export function decodeAckLog(bytes: Uint8Array, hash: Digester): AckLog | undefined {
  const nodes = decodeChecksummedJson(bytes, hash);
  if (!Check(dictionary(storePointsSchema), nodes)) return undefined;
  const log = new AckLog();
  for (const [node, points] of Object.entries(nodes))
    for (const point of points) log.acknowledged(node as NodeId, point);
  return log;
}

export const storePointSchema = Type.Object({
  storeId: randomIdSchema,
  runId: randomIdSchema,
  sequence: integer(0),
});
export const storePointsSchema = Type.Array(storePointSchema, { maxItems: 64 });
