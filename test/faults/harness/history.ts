/**
 * The operations that clients invoked and the results that they received, which is all that the checkers see.
 * The statuses follow Jepsen: "ok" and "fail" are definite, and "info" marks an indeterminate write that may
 * or may not have been applied.
 */
export interface Write {
  readonly kind: "put" | "delete";
  /** Also the request ID, which all attempts share. */
  readonly id: string;
  readonly key: string;
  /** The writes that the client had seen when it received this write's context. Empty for a blind write. */
  readonly saw: readonly string[];
  readonly startedMs: number;
  endedMs: number;
  /**
   * ok: acknowledged. fail: definitely not applied, according to the client. info: may be applied, even
   * later.
   */
  outcome: "pending" | "ok" | "fail" | "info";
  /** The number of HTTP requests sent for this write. */
  attempts: number;
}

export interface Read {
  readonly key: string;
  readonly startedMs: number;
  readonly endedMs: number;
}

const MAX_PROGRESS_MS = 60_000;

export class History {
  readonly #writes = new Map<string, Write>();
  readonly #byKey = new Map<string, Write[]>();
  #waiting: { count: number; resolve: () => void }[] = [];
  #acknowledged = 0;
  readonly reads: Read[] = [];
  /** The errors of all reads and writes, as "operation: code message". */
  readonly errors: string[] = [];

  begin(write: Pick<Write, "kind" | "id" | "key" | "saw">): Write {
    const begun: Write = {
      ...write,
      startedMs: performance.now(),
      endedMs: Infinity,
      outcome: "pending",
      attempts: 0,
    };
    this.#writes.set(write.id, begun);
    const ofKey = this.#byKey.get(write.key);
    if (ofKey === undefined) this.#byKey.set(write.key, [begun]);
    else ofKey.push(begun);
    return begun;
  }

  end(write: Write, outcome: "ok" | "fail" | "info"): void {
    write.outcome = outcome;
    write.endedMs = performance.now();
    if (outcome !== "ok") return;
    this.#acknowledged += 1;
    const due = this.#waiting.filter(({ count }) => count <= this.#acknowledged);
    this.#waiting = this.#waiting.filter(({ count }) => count > this.#acknowledged);
    for (const { resolve } of due) resolve();
  }

  get acknowledged(): number {
    return this.#acknowledged;
  }

  /**
   * Resolves after `more` additional writes are acknowledged, so that tests can wait for progress rather than
   * time.
   */
  moreAcknowledged(more: number): Promise<void> {
    const count = this.#acknowledged + more;
    return new Promise((resolve, reject) => {
      const timer = setTimeout(() => {
        const last = this.errors.slice(-3).join("; ") || "none";
        reject(new Error(`${this.#acknowledged} of ${count} writes are acknowledged; last errors: ${last}`));
      }, MAX_PROGRESS_MS);
      this.#waiting.push({ count, resolve: () => (clearTimeout(timer), resolve()) });
    });
  }

  writes(): readonly Write[] {
    return [...this.#writes.values()];
  }

  write(id: string): Write | undefined {
    return this.#writes.get(id);
  }

  writesOf(key: string): readonly Write[] {
    return this.#byKey.get(key) ?? [];
  }

  keys(): readonly string[] {
    return [...this.#byKey.keys()];
  }
}
