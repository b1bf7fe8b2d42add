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
  readonly seenIds: readonly string[];
  readonly startedMs: number;
  endedMs: number;
  /**
   * ok: acknowledged. fail: definitely not applied, according to the client. info: may be applied, even
   * later.
   */
  status: "pending" | "ok" | "fail" | "info";
  /** The number of HTTP requests sent for this write. They are counted only if its client retries. */
  attempts: number;
}

const MAX_PROGRESS_MS = 60_000;

export class History {
  readonly #writes = new Map<string, Write>();
  readonly #byKey = new Map<string, Write[]>();
  #waiters: { count: number; resolve: () => void }[] = [];
  #acknowledged = 0;
  /** The errors of all reads and writes, as "operation: code message". */
  readonly errors: string[] = [];

  begin(write: Pick<Write, "kind" | "id" | "key" | "seenIds">): Write {
    const entry: Write = {
      ...write,
      startedMs: performance.now(),
      endedMs: Infinity,
      status: "pending",
      attempts: 0,
    };
    this.#writes.set(write.id, entry);
    const keyWrites = this.#byKey.get(write.key);
    if (keyWrites === undefined) this.#byKey.set(write.key, [entry]);
    else keyWrites.push(entry);
    return entry;
  }

  end(write: Write, status: "ok" | "fail" | "info"): void {
    write.status = status;
    write.endedMs = performance.now();
    if (status !== "ok") return;
    this.#acknowledged += 1;
    const satisfied = this.#waiters.filter(({ count }) => count <= this.#acknowledged);
    this.#waiters = this.#waiters.filter(({ count }) => count > this.#acknowledged);
    for (const { resolve } of satisfied) resolve();
  }

  get acknowledged(): number {
    return this.#acknowledged;
  }

  /**
   * Resolves after `more` additional writes are acknowledged, so that tests can wait for progress rather than
   * time.
   */
  waitForAcks(more: number): Promise<void> {
    const count = this.#acknowledged + more;
    return new Promise((resolve, reject) => {
      const timer = setTimeout(() => {
        const last = this.errors.slice(-3).join("; ") || "none";
        reject(
          new Error(
            `timed out with ${this.#acknowledged} of ${count} writes acknowledged; last errors: ${last}`,
          ),
        );
      }, MAX_PROGRESS_MS);
      this.#waiters.push({ count, resolve: () => (clearTimeout(timer), resolve()) });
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
