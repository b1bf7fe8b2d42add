import type { Measured } from "../../common/api/replicas.ts";

/** The picture of a chart, in units of its SVG. The newest value is at the right end. */
export const CHART_WIDTH = 600;
export const CHART_HEIGHT = 120;

/** A young node has few values. They should not hide at the right edge. */
const MIN_SPAN_MS = 60_000;

/** A node measures each ten seconds. */
const MAX_VALUE_AGE_MS = 25_000;

/** The time that all charts of a page show: it ends at `nowMs`. */
export interface Span {
  readonly nowMs: number;
  readonly lengthMs: number;
}

/** From the first to the last of these moments, but at least some minutes. Undefined without one. */
export function spanOf(moments: readonly number[]): Span | undefined {
  if (moments.length === 0) return undefined;
  const nowMs = Math.max(...moments);
  return { nowMs, lengthMs: Math.max(nowMs - Math.min(...moments), MIN_SPAN_MS) };
}

/** Where a moment lies between the left and the right end. */
export function placeOf(atMs: number, { nowMs, lengthMs }: Span): number {
  return CHART_WIDTH * (1 - (nowMs - atMs) / lengthMs);
}

/** One line, with a gap where nothing was measured. `top` is the value at the upper edge. */
export function linePath(
  atMs: readonly number[],
  values: readonly Measured[],
  span: Span,
  top: number,
): string {
  let path = "";
  let isDrawing = false;
  for (const [i, value] of values.entries()) {
    const x = placeOf(atMs[i]!, span);
    if (value !== null) {
      const y = CHART_HEIGHT * (1 - value / top);
      // A lone value is a line of no length. Its round ends make it visible.
      path += isDrawing ? `L${x.toFixed(1)} ${y.toFixed(1)}` : `M${x.toFixed(1)} ${y.toFixed(1)}h0`;
    }
    isDrawing = value !== null;
  }
  return path;
}

/** A round number that is not below any value. Half of it is round as well. */
export function topOf(values: readonly number[]): number {
  const greatest = Math.max(0, ...values);
  if (greatest === 0) return 1;
  const power = 10 ** Math.floor(Math.log10(greatest));
  return [1, 2, 3, 4, 5, 6, 8, 10].map((step) => step * power).find((top) => top >= greatest)!;
}

/** The value that was measured last before that moment. Null if the node was silent by then. */
export function valueAt(atMs: readonly number[], values: readonly Measured[], momentMs: number): Measured {
  const i = atMs.findLastIndex((at) => at <= momentMs);
  return i < 0 || momentMs - atMs[i]! > MAX_VALUE_AGE_MS ? null : (values[i] ?? null);
}
