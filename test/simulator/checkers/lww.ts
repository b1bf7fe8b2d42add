import type { Violation } from "../violation.ts";

/**
 * The guarantees of a last-write-wins bucket, judged only by what clients can observe: when their requests
 * started and were acknowledged, what their reads returned, and how far the nodes' clocks were apart. Times are
 * in virtual milliseconds.
 */
export interface LwwHistory {
  readonly key: string;
  /** Whether every read quorum intersects every write quorum. The order then does not depend on clocks. */
  readonly quorumsOverlap: boolean;
  readonly writes: LwwWrite[];
  /** Cluster time minus true time, at every node that received a request. */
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
  /** When its last attempt ended. One that the client abandoned can reach a paused node after `ackedMs`. */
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

/** The documented bound on clock skew. The context of a read without a value counts as this much older. */
const CLOCK_BOUND_MS = 1_000;
/** No tombstone and no expired value is purged sooner than this after its write. */
const MIN_RETENTION_MS = 30_000;

/** `valueId` is the put whose value the converged cluster returns at `nowMs`, or undefined for none. */
export function checkLwwKey(
  history: LwwHistory,
  valueId: string | undefined,
  nowMs: number,
): Omit<Violation, "atMs">[] {
  const { key, writes, clockOffsetsMs } = history;
  // A timestamp is rounded, and each write can raise it by one to exceed those that it has seen.
  const skewMs = Math.max(...clockOffsetsMs) - Math.min(...clockOffsetsMs) + writes.length + 1;
  const isClockFree = history.quorumsOverlap && skewMs < MIN_RETENTION_MS;
  const finishedMs = (write: LwwWrite): number =>
    isClockFree && write.ackedMs < Infinity ? write.ackedMs : write.lastRunMs + skewMs;

  // The final result must be the effect of some write that no acknowledged later write had to override.
  const winner = writes.find(({ id }) => id === valueId);
  // A put that was never acknowledged may take effect at any later time.
  if (winner?.ackedMs === Infinity) return [];
  const causes =
    winner === undefined
      ? writes.filter(({ kind, ttlMs }) => kind === "delete" || ttlMs !== undefined)
      : [winner];
  const binding = writes.filter(
    ({ ackedMs, ttlMs, startMs }) =>
      ackedMs < Infinity && (ttlMs === undefined || nowMs - startMs < MIN_RETENTION_MS),
  );
  const mayBeDeleted = (write: LwwWrite): boolean =>
    write.context !== undefined &&
    writes.some(
      (other) =>
        other.kind === "delete" && knowledgeMs(write, other) <= other.lastRunMs + skewMs && other !== write,
    );
  const overrides = (cause: LwwWrite): LwwWrite | undefined =>
    binding.find(
      (write) =>
        knowledgeMs(write, cause) > finishedMs(cause) && (cause.kind === "delete" || !mayBeDeleted(write)),
    );
  if (causes.every(overrides)) {
    const [cause] = causes.toSorted((a, b) => b.lastRunMs - a.lastRunMs);
    const hidden = cause === undefined ? binding[0] : overrides(cause);
    const by = cause === undefined ? "nothing" : `the earlier ${cause.kind} ${cause.id}`;
    if (hidden !== undefined)
      return [
        { kind: "later_write_hidden", detail: `${key}: ${hidden.kind} ${hidden.id} is hidden by ${by}` },
      ];
  }

  // A delete is final unless some put starts afresh around or after it: without a context, or after a miss.
  if (winner === undefined) return [];
  const freshMs = writes.flatMap((write) => {
    if (write.kind === "delete" || write.context?.returned !== undefined) return [];
    return write.context === undefined ? write.lastRunMs : write.context.endMs;
  });
  const undone = binding.find(
    ({ kind, startMs }) =>
      kind === "delete" &&
      startMs > Math.max(...freshMs) + skewMs &&
      winner.lastRunMs + skewMs < startMs + MIN_RETENTION_MS,
  );
  if (undone === undefined) return [];
  return [{ kind: "delete_undone", detail: `${key}: ${winner.id} has undone the delete ${undone.id}` }];
}

/**
 * The age of what `write` is based on: it must override `other` if that had finished by then. Compared with a
 * delete, a context is as old as the first put of the history that it continues.
 */
function knowledgeMs({ context, startMs }: LwwWrite, other: LwwWrite): number {
  if (context === undefined) return startMs;
  if (other.kind === "put") return context.startMs;
  if (context.returned === undefined) return context.startMs - CLOCK_BOUND_MS;
  return Math.min(context.startMs, knowledgeMs(context.returned, other));
}
