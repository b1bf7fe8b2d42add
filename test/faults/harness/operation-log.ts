/**
 * How each call of the workloads ended, how long it took, and on which side of the fault it was made.
 * Availability during a fault is computed from this. Times are milliseconds of `performance.now()`.
 */
export interface Operation {
  readonly side: string;
  readonly workload: string;
  readonly kind: "read" | "write";
  readonly startedMs: number;
  readonly endedMs: number;
  /**
   * ok: done as requested. refused: certainly without effect. unknown: no answer, or an answer that says
   * "maybe".
   *
   * outside: refused by a node that is not a member of the ring. A load balancer that checks readiness does
   * not send calls to such a node.
   */
  readonly outcome: "ok" | "refused" | "unknown" | "outside";
}

/** The calls on one side of a fault. Whole milliseconds are enough for quantiles over many runs. */
export interface SideSummary {
  readonly operations: number;
  readonly ok: number;
  /** The number of calls for each duration in milliseconds. Refused calls count too. */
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
   * Sums up the calls that began in [fromMs, toMs), by side. Leaves out calls to nodes outside, and sides
   * without a call.
   */
  summary(fromMs: number, toMs: number): Record<string, SideSummary> {
    const summaries: Record<string, { operations: number; ok: number; durations: Record<string, number> }> =
      {};
    for (const { side, startedMs, endedMs, outcome } of this.#operations) {
      if (startedMs < fromMs || startedMs >= toMs || outcome === "outside") continue;
      const summary = (summaries[side] ??= { operations: 0, ok: 0, durations: {} });
      summary.operations += 1;
      if (outcome === "ok") summary.ok += 1;
      const ms = String(Math.round(endedMs - startedMs));
      summary.durations[ms] = (summary.durations[ms] ?? 0) + 1;
    }
    return summaries;
  }
}

/** The smallest duration that covers `share` of all calls. Undefined if there are no calls. */
export function quantileMs(durations: Readonly<Record<string, number>>, share: number): number | undefined {
  const entries = Object.entries(durations)
    .map(([ms, count]) => ({ ms: Number(ms), count }))
    .toSorted((a, b) => a.ms - b.ms);
  const total = entries.reduce((sum, { count }) => sum + count, 0);
  let passed = 0;
  for (const { ms, count } of entries) {
    passed += count;
    if (passed >= share * total) return ms;
  }
  return undefined;
}
