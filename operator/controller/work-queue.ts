import type { Clock } from "../clock.ts";

/**
 * Keys that wait for work.
 *
 * - A key that is added twice waits once.
 * - If a key is added while a worker has it, it is worked on again afterwards.
 * - Two workers never have the same key.
 * - A key that fails is retried later and later. After a success the delays start from the beginning.
 */
export interface WorkQueueOptions {
  readonly work: (key: string) => Promise<WorkResult>;
  /** Keys worked on at once. */
  readonly workers: number;
  readonly onFailure: (key: string, error: unknown, retryMs: number) => void;
  readonly clock: Clock;
}

/** When to work on the key again without being told; undefined for never. */
export interface WorkResult {
  readonly againAfterMs: number | undefined;
}

const MIN_BACKOFF_MS = 1_000;
const MAX_BACKOFF_MS = 300_000;

export class WorkQueue {
  readonly #options: WorkQueueOptions;
  readonly #waiting = new Set<string>();
  readonly #working = new Set<string>();
  /** Functions that cancel the timer of a key. */
  readonly #timers = new Map<string, () => void>();
  readonly #failures = new Map<string, number>();
  #stopped = false;
  #idle: (() => void) | undefined;

  constructor(options: WorkQueueOptions) {
    this.#options = options;
  }

  /** Keys that wait or are worked on. */
  get depth(): number {
    return this.#waiting.size + this.#working.size;
  }

  add(key: string): void {
    if (this.#stopped) return;
    this.#cancelTimer(key);
    this.#waiting.add(key);
    this.#begin();
  }

  /** Adds the key after the delay, unless `add` comes first. */
  addAfter(key: string, delayMs: number): void {
    if (this.#stopped || this.#waiting.has(key)) return;
    this.#cancelTimer(key);
    this.#timers.set(
      key,
      this.#options.clock.after(delayMs, () => {
        this.#timers.delete(key);
        this.add(key);
      }),
    );
  }

  /** Takes no more keys. Resolves when the current work is done. */
  async stop(): Promise<void> {
    this.#stopped = true;
    this.#waiting.clear();
    for (const cancel of this.#timers.values()) cancel();
    this.#timers.clear();
    if (this.#working.size > 0) await new Promise<void>((resolve) => (this.#idle = resolve));
  }

  #begin(): void {
    for (const key of this.#waiting) {
      if (this.#working.size >= this.#options.workers) return;
      if (this.#working.has(key)) continue;
      this.#waiting.delete(key);
      this.#working.add(key);
      void this.#workOn(key);
    }
  }

  async #workOn(key: string): Promise<void> {
    try {
      const { againAfterMs } = await this.#options.work(key);
      this.#failures.delete(key);
      if (againAfterMs !== undefined) this.addAfter(key, againAfterMs);
    } catch (error) {
      const failures = (this.#failures.get(key) ?? 0) + 1;
      this.#failures.set(key, failures);
      const retryMs = backoffMs(failures);
      this.#options.onFailure(key, error, retryMs);
      this.addAfter(key, retryMs);
    } finally {
      this.#working.delete(key);
      if (this.#stopped && this.#working.size === 0) this.#idle?.();
      else this.#begin();
    }
  }

  #cancelTimer(key: string): void {
    this.#timers.get(key)?.();
    this.#timers.delete(key);
  }
}

/** 1 s, 2 s, 4 s, … 5 min. Each delay is shortened by up to half, so that many keys do not return at once. */
function backoffMs(failures: number): number {
  const ceilingMs = Math.min(MAX_BACKOFF_MS, MIN_BACKOFF_MS * 2 ** Math.min(failures - 1, 20));
  return ceilingMs * (0.5 + Math.random() / 2);
}
