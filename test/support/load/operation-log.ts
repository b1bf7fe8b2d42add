/**
 * Records the status, latency and side of every workload call, from which availability during a fault is
 * computed. Times are milliseconds from `performance.now()`.
 */
export interface Operation {
  readonly side: string;
  readonly workload: string;
  readonly kind: "read" | "write";
  readonly startedMs: number;
  readonly endedMs: number;
  /**
   * - ok: succeeded.
   * - rejected: definitely had no effect.
   * - unknown: got no response, or an error saying that it may have been applied.
   * - non_member: rejected by a node outside the ring. A load balancer with readiness checks would not have
   *   sent the call there.
   */
  readonly status: "ok" | "rejected" | "unknown" | "non_member";
}

/** The calls on one side of a fault. Millisecond resolution is enough for quantiles over many runs. */
export interface SideSummary {
  readonly operations: number;
  readonly ok: number;
  /** A histogram of call durations in milliseconds, including rejected calls. */
  readonly durations: Readonly<Record<string, number>>;
}

export class OperationLog {
  readonly #operations: Operation[] = [];

  add(operation: Operation): void {
    this.#operations.push(operation);
  }

  all(): readonly Operation[] {
    return this.#operations;
  }

  /**
   * Summarizes the calls that started in [fromMs, toMs), by side. Omits calls to non-members and sides
   * without calls.
   */
  summary(fromMs: number, toMs: number): Record<string, SideSummary> {
    const summaries: Record<string, { operations: number; ok: number; durations: Record<string, number> }> =
      {};
    for (const { side, startedMs, endedMs, status } of this.#operations) {
      if (startedMs < fromMs || startedMs >= toMs || status === "non_member") continue;
      const summary = (summaries[side] ??= { operations: 0, ok: 0, durations: {} });
      summary.operations += 1;
      if (status === "ok") summary.ok += 1;
      const ms = String(Math.round(endedMs - startedMs));
      summary.durations[ms] = (summary.durations[ms] ?? 0) + 1;
    }
    return summaries;
  }
}

/**
 * Returns the smallest duration that covers the fraction `quantile` of all calls, or undefined if there are
 * none.
 */
export function quantileMs(
  durations: Readonly<Record<string, number>>,
  quantile: number,
): number | undefined {
  const entries = Object.entries(durations)
    .map(([ms, count]) => ({ ms: Number(ms), count }))
    .toSorted((a, b) => a.ms - b.ms);
  const total = entries.reduce((sum, { count }) => sum + count, 0);
  let cumulative = 0;
  for (const { ms, count } of entries) {
    cumulative += count;
    if (cumulative >= quantile * total) return ms;
  }
  return undefined;
}
