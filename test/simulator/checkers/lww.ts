import type { Violation } from "../violation.ts";

/**
 * Checks the guarantees of a last-write-wins bucket using only what clients can observe: when their requests
 * started and were acknowledged, what their reads returned, and the clock skew between the nodes. Times are
 * in virtual milliseconds.
 */
export interface LwwHistory {
  readonly key: string;
  /**
   * Whether every read quorum intersects every write quorum, in which case the order does not depend on
   * clocks.
   */
  readonly quorumsOverlap: boolean;
  readonly writes: LwwWrite[];
  /** Cluster time minus true time, sampled on every node that received a request. */
  readonly clockOffsetsMs: number[];
}

export interface LwwWrite {
  readonly id: string;
  readonly kind: "put" | "delete";
  readonly context: LwwContext | undefined;
  readonly ttlMs: number | undefined;
  readonly startMs: number;
  /** Infinity if it was never acknowledged. */
  ackedMs: number;
  /**
   * When a node last executed it. That can be after `ackedMs`, if an attempt could not find the others
   * (executions.ts).
   */
  lastRunMs: number;
}

/** The read that a write's context came from. */
export interface LwwContext {
  readonly bytes: Uint8Array;
  readonly startMs: number;
  readonly endMs: number;
  /** The put whose value the read returned. Undefined if it returned none. */
  readonly returned: LwwWrite | undefined;
}

/**
 * The documented bound on clock skew. The context of a read that found no value is treated as this much
 * older.
 */
const CLOCK_BOUND_MS = 1_000;
/** No tombstone or expired value is purged sooner than this after it was written. */
const MIN_RETENTION_MS = 30_000;

/**
 * Checks one key. `valueId` is the put whose value the converged cluster returns at `nowMs`, or undefined if
 * it returns none.
 */
export function checkLwwKey(
  history: LwwHistory,
  valueId: string | undefined,
  nowMs: number,
): Omit<Violation, "atMs">[] {
  const { key, writes, clockOffsetsMs } = history;
  // Timestamps are rounded, and each write can add 1 ms to exceed the timestamps that it has observed.
  const skewMs = Math.max(...clockOffsetsMs) - Math.min(...clockOffsetsMs) + writes.length + 1;
  const isClockIndependent = history.quorumsOverlap && skewMs < MIN_RETENTION_MS;
  const finishedMs = (write: LwwWrite): number =>
    isClockIndependent && write.ackedMs < Infinity ? write.ackedMs : write.lastRunMs + skewMs;

  // The final state must result from some write that no later acknowledged write was required to override.
  const winner = writes.find(({ id }) => id === valueId);
  // A put that was never acknowledged may take effect at any later time.
  if (winner?.ackedMs === Infinity) return [];
  const causes =
    winner === undefined
      ? writes.filter(({ kind, ttlMs }) => kind === "delete" || ttlMs !== undefined)
      : [winner];
  const effectiveWrites = writes.filter(
    (write) =>
      write.ackedMs < Infinity && (write.ttlMs === undefined || nowMs - write.startMs < MIN_RETENTION_MS),
  );
  const mayBeDeleted = (write: LwwWrite): boolean =>
    write.context !== undefined &&
    writes.some(
      (other) =>
        other.kind === "delete" && basisTimeMs(write, other) <= other.lastRunMs + skewMs && other !== write,
    );
  const findOverride = (cause: LwwWrite): LwwWrite | undefined =>
    effectiveWrites.find(
      (write) =>
        basisTimeMs(write, cause) > finishedMs(cause) && (cause.kind === "delete" || !mayBeDeleted(write)),
    );
  if (causes.every(findOverride)) {
    const [cause] = causes.toSorted((a, b) => b.lastRunMs - a.lastRunMs);
    const hidden = cause === undefined ? effectiveWrites[0] : findOverride(cause);
    const by = cause === undefined ? "nothing" : `the earlier ${cause.kind} ${cause.id}`;
    if (hidden !== undefined)
      return [
        { kind: "later_write_hidden", detail: `${key}: ${hidden.kind} ${hidden.id} is hidden by ${by}` },
      ];
  }

  // A delete is final unless a put starts a new history concurrently or later, either without a context or
  // after a read that found nothing.
  if (winner === undefined) return [];
  const freshMs = writes.flatMap((write) => {
    if (write.kind === "delete" || write.context?.returned !== undefined) return [];
    return write.context === undefined ? write.lastRunMs : write.context.endMs;
  });
  const undone = effectiveWrites.find(
    ({ kind, startMs }) =>
      kind === "delete" &&
      startMs > Math.max(...freshMs) + skewMs &&
      winner.lastRunMs + skewMs < startMs + MIN_RETENTION_MS,
  );
  if (undone === undefined) return [];
  return [{ kind: "delete_undone", detail: `${key}: ${winner.id} undid the delete ${undone.id}` }];
}

/**
 * Returns the time of the state that `write` is based on: it must override `other` if that had finished by
 * then. Relative to a delete, a context is as old as the first put of the history that it continues.
 */
function basisTimeMs({ context, startMs }: LwwWrite, other: LwwWrite): number {
  if (context === undefined) return startMs;
  if (other.kind === "put") return context.startMs;
  if (context.returned === undefined) return context.startMs - CLOCK_BOUND_MS;
  return Math.min(context.startMs, basisTimeMs(context.returned, other));
}
