const LOOK_MS = 5;

/** Measures how long this process stands still. A busy machine may stop it at any moment. */
export class StallWatch {
  readonly #looks = setInterval(() => this.#look(), LOOK_MS).unref();
  #lookedMs = performance.now();
  #longestMs = 0;

  /** Ends the watch. Returns the longest time for which a timer was late. */
  end(): number {
    clearInterval(this.#looks);
    this.#look();
    return this.#longestMs;
  }

  #look(): void {
    const nowMs = performance.now();
    this.#longestMs = Math.max(this.#longestMs, nowMs - this.#lookedMs - LOOK_MS);
    this.#lookedMs = nowMs;
  }
}
