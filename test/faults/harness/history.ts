/**
 * What clients asked of a cluster, and what they were told. Checkers judge the cluster by this alone. A write
 * that may have reached a node without an answer is "info": it may or may not be applied. The outcomes "ok"
 * and "fail" are certain.
 */
export interface Write {
  readonly kind: "put" | "delete";
  /** Also the request id, so all attempts have the same one. */
  readonly id: string;
  readonly key: string;
  /** The writes that the client had seen when it got the context of this write. Empty without a context. */
  readonly saw: readonly string[];
  readonly startedMs: number;
  endedMs: number;
  /** ok: acknowledged. fail: certainly not applied, as the client says. info: may be applied now or later. */
  outcome: "pending" | "ok" | "fail" | "info";
  /** The number of HTTP requests that carried the write. */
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
  /** The errors that callers saw, also of reads, as "operation: code message". */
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

  /** Resolves when this many more writes are acknowledged. So tests wait for load instead of time. */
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
