import type { NodeTrends } from "../../contract/cluster-types.ts";
import type { AdminHistory, Measured } from "../../contract/history-types.ts";

const STEPS_OF_MINUTE = 6;
/** A burst is no overload. */
const REFUSING_STEPS_MIN = 4;
const DISK_WATCHED_MS_MIN = 50 * 60_000;

/** What only the past of a node shows. */
export function trendsOf(history: AdminHistory): NodeTrends {
  const refused = lastMinute(history.refused);
  const lasts = refused.filter((count) => count > 0).length >= REFUSING_STEPS_MIN;
  return {
    refusedShare: lasts ? Math.min(1, sum(refused) / sum(lastMinute(history.requests))) : 0,
    fullInMs: fullInMs(history),
    siblings: Math.max(0, ...lastMinute(history.siblingsP99)),
    clockOffsetSeconds: history.clockOffsetSeconds.at(-1) ?? 0,
    certificateDays: history.certificateDays.at(-1) ?? null,
  };
}

/** The slower half of the history counts, so that one large import says nothing. */
function fullInMs({ atMs, freeBytes }: AdminHistory): number | null {
  const last = atMs.length - 1;
  if (last < 2 || atMs[last]! - atMs[0]! < DISK_WATCHED_MS_MIN) return null;
  const middle = Math.floor(last / 2);
  const rate = (from: number, to: number): number =>
    (freeBytes[from]! - freeBytes[to]!) / (atMs[to]! - atMs[from]!);
  const slower = Math.min(rate(0, middle), rate(middle, last));
  return slower > 0 ? Math.round(freeBytes[last]! / slower) : null;
}

function lastMinute(values: readonly Measured[]): number[] {
  return values.slice(-STEPS_OF_MINUTE).map((value) => value ?? 0);
}

function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0);
}
