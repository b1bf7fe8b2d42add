/**
 * Every reading of cluster time that any node has taken. It bounds the time at which a request can have been
 * executed exactly, however wrong the clocks are.
 */
export class ClockReadings {
  /** The highest reading so far. */
  maxMs = -Infinity;
  /** The virtual time of the first reading that was half a minute below an earlier one. */
  setBackMs: number | undefined;
  /** The most that any node has added to a TTL, because it distrusted the clocks (`ClusterClock.ttlMarginMs`). */
  maxTtlMarginMs = 0;
  /** The readings that are lower than all later ones, in order. `atMs` is virtual time. */
  readonly #minima: { readonly atMs: number; readonly readingMs: number }[] = [];
  /** Likewise those that are higher. */
  readonly #maxima: { readonly atMs: number; readonly readingMs: number }[] = [];

  record(atMs: number, readingMs: number): void {
    if (readingMs < this.maxMs - 30_000) this.setBackMs ??= atMs;
    this.maxMs = Math.max(this.maxMs, readingMs);
    while ((this.#minima.at(-1)?.readingMs ?? -Infinity) >= readingMs) this.#minima.pop();
    this.#minima.push({ atMs, readingMs });
    while ((this.#maxima.at(-1)?.readingMs ?? Infinity) <= readingMs) this.#maxima.pop();
    this.#maxima.push({ atMs, readingMs });
  }

  /** The lowest reading at or after this virtual time, or Infinity if there was none. */
  minSince(sinceMs: number): number {
    return this.#minima[this.#minima.findLastIndex(({ atMs }) => atMs < sinceMs) + 1]?.readingMs ?? Infinity;
  }

  /** Returns the readings that are higher than all later ones, which answer `maxSince` as of now. */
  peaks(): { readonly atMs: number; readonly readingMs: number }[] {
    return [...this.#maxima];
  }

  /** The highest reading at or after this virtual time, or -Infinity if there was none. */
  maxSince(sinceMs: number): number {
    return this.#maxima.find(({ atMs }) => atMs >= sinceMs)?.readingMs ?? -Infinity;
  }
}
