import type { Sample } from "../../common/api/replicas.ts";

/** The size of a chart in SVG units. The newest sample is at the right edge. */
export const CHART_WIDTH = 600;
export const CHART_HEIGHT = 120;

/** Keeps the few samples of a recently started node from being squeezed against the right edge. */
const MIN_SPAN_MS = 60_000;

/** A node takes a sample every ten seconds. */
const MAX_SAMPLE_AGE_MS = 25_000;

/** The time range shared by all charts on a page. It ends at `nowMs`. */
export interface TimeRange {
  readonly nowMs: number;
  readonly lengthMs: number;
}

/**
 * The range from the first to the last timestamp, but at least MIN_SPAN_MS long. Undefined if there are none.
 */
export function computeTimeRange(timestampsMs: readonly number[]): TimeRange | undefined {
  if (timestampsMs.length === 0) return undefined;
  const nowMs = Math.max(...timestampsMs);
  return { nowMs, lengthMs: Math.max(nowMs - Math.min(...timestampsMs), MIN_SPAN_MS) };
}

/** The x coordinate of a timestamp. */
export function timeToX(timeMs: number, { nowMs, lengthMs }: TimeRange): number {
  return CHART_WIDTH * (1 - (nowMs - timeMs) / lengthMs);
}

const TICK_STEPS_MS = [20, 30, 60, 120, 300, 600, 900].map((seconds) => 1_000 * seconds);
const MAX_TICKS = 4;

/** Up to MAX_TICKS round times within the range, for the x axis. */
export function timeTicks({ nowMs, lengthMs }: TimeRange): number[] {
  const stepMs =
    TICK_STEPS_MS.find((step) => lengthMs / step < MAX_TICKS) ?? 1_200_000 * Math.ceil(lengthMs / 4_000_000);
  const ticks = [];
  for (let at = Math.ceil((nowMs - lengthMs) / stepMs) * stepMs; at <= nowMs; at += stepMs) ticks.push(at);
  return ticks;
}

/** The SVG path of one series, with gaps for missing samples. `top` is the value at the upper edge. */
export function linePath(
  timestampsMs: readonly number[],
  values: readonly Sample[],
  range: TimeRange,
  top: number,
): string {
  let path = "";
  let isDrawing = false;
  for (const [i, value] of values.entries()) {
    const x = timeToX(timestampsMs[i]!, range);
    if (value !== null) {
      const y = CHART_HEIGHT * (1 - value / top);
      // An isolated sample is a zero-length line, which its round caps make visible.
      path += isDrawing ? `L${x.toFixed(1)} ${y.toFixed(1)}` : `M${x.toFixed(1)} ${y.toFixed(1)}h0`;
    }
    isDrawing = value !== null;
  }
  return path;
}

/** The upper end of the y axis: a round number no less than any value, whose half is also round. */
export function computeAxisMax(values: readonly number[]): number {
  const greatest = Math.max(0, ...values);
  if (greatest === 0) return 1;
  const power = 10 ** Math.floor(Math.log10(greatest));
  return [1, 2, 3, 4, 5, 6, 8, 10].map((step) => step * power).find((top) => top >= greatest)!;
}

/** The latest sample at or before `timeMs`, or null if there is no recent one. */
export function valueAt(timestampsMs: readonly number[], values: readonly Sample[], timeMs: number): Sample {
  const i = timestampsMs.findLastIndex((at) => at <= timeMs);
  return i < 0 || timeMs - timestampsMs[i]! > MAX_SAMPLE_AGE_MS ? null : (values[i] ?? null);
}
