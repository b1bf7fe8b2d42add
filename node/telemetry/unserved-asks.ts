const HOUR_MS = 3_600_000;
const ASKS_MAX = 32;

/** What Redis clients have asked for in vain in the last hour. `dynamokv doctor` shows it. */
export class UnservedAsks {
  readonly #askedMs = new Map<string, { toldMs: number; lastMs: number }>();

  /** Returns whether the log should say it: once an hour. */
  note(text: string, nowMs: number): boolean {
    const known = this.#askedMs.get(text);
    if (known !== undefined && nowMs - known.toldMs < HOUR_MS) {
      known.lastMs = nowMs;
      return false;
    }
    if (known === undefined && this.recent(nowMs).length >= ASKS_MAX) return false;
    this.#askedMs.set(text, { toldMs: nowMs, lastMs: nowMs });
    return true;
  }

  recent(nowMs: number): string[] {
    for (const [text, { lastMs }] of this.#askedMs) if (nowMs - lastMs >= HOUR_MS) this.#askedMs.delete(text);
    return [...this.#askedMs.keys()];
  }
}
