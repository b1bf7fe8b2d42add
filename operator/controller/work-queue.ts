import type { Clock } from "../clock.ts";

/**
 * A work queue with the semantics of client-go's workqueue:
 *
 * - A key that is added twice is queued once.
 * - A key that is added while it is being processed is processed again afterwards.
 * - A key is never processed by two workers at once.
 * - A key that fails is retried with exponential backoff, which a success resets.
 */

export interface WorkQueueOptions {
  readonly work: (key: string) => Promise<WorkResult>;
  /** Maximum number of keys processed concurrently. */
  readonly workers: number;
  readonly onFailure: (key: string, error: unknown, retryMs: number) => void;
  readonly clock: Clock;
}

/** `requeueAfterMs` is the delay before the key is requeued, or undefined to wait for the next `add`. */
export interface WorkResult {
  readonly requeueAfterMs: number | undefined;
}

const MIN_BACKOFF_MS = 1_000;
const MAX_BACKOFF_MS = 300_000;

export class WorkQueue {
  readonly #options: WorkQueueOptions;
  readonly #queued = new Set<string>();
  readonly #processing = new Set<string>();
  /** The cancel function of each key's pending timer. */
  readonly #timers = new Map<string, () => void>();
  readonly #failures = new Map<string, number>();
  #stopped = false;
  #onIdle: (() => void) | undefined;

  constructor(options: WorkQueueOptions) {
    this.#options = options;
  }

  /** Number of keys that are queued or being processed. */
  get depth(): number {
    return this.#queued.size + this.#processing.size;
  }

  add(key: string): void {
    if (this.#stopped) return;
    this.#cancelTimer(key);
    this.#queued.add(key);
    this.#dispatch();
  }

  /** Adds the key after the delay, unless `add` is called first. */
  addAfter(key: string, delayMs: number): void {
    if (this.#stopped || this.#queued.has(key)) return;
    this.#cancelTimer(key);
    this.#timers.set(
      key,
      this.#options.clock.after(delayMs, () => {
        this.#timers.delete(key);
        this.add(key);
      }),
    );
  }

  /** Stops accepting keys. Resolves when the work in progress has finished. */
  async stop(): Promise<void> {
    this.#stopped = true;
    this.#queued.clear();
    for (const cancel of this.#timers.values()) cancel();
    this.#timers.clear();
    if (this.#processing.size > 0) await new Promise<void>((resolve) => (this.#onIdle = resolve));
  }

  #dispatch(): void {
    for (const key of this.#queued) {
      if (this.#processing.size >= this.#options.workers) return;
      if (this.#processing.has(key)) continue;
      this.#queued.delete(key);
      this.#processing.add(key);
      void this.#process(key);
    }
  }

  async #process(key: string): Promise<void> {
    try {
      const { requeueAfterMs } = await this.#options.work(key);
      this.#failures.delete(key);
      if (requeueAfterMs !== undefined) this.addAfter(key, requeueAfterMs);
    } catch (error) {
      const failures = (this.#failures.get(key) ?? 0) + 1;
      this.#failures.set(key, failures);
      const retryMs = backoffMs(failures);
      this.#options.onFailure(key, error, retryMs);
      this.addAfter(key, retryMs);
    } finally {
      this.#processing.delete(key);
      if (this.#stopped && this.#processing.size === 0) this.#onIdle?.();
      else this.#dispatch();
    }
  }

  #cancelTimer(key: string): void {
    this.#timers.get(key)?.();
    this.#timers.delete(key);
  }
}

/** Doubles from 1 s up to 5 min. Jitter shortens each delay by up to half, to spread out retries. */
function backoffMs(failures: number): number {
  const ceilingMs = Math.min(MAX_BACKOFF_MS, MIN_BACKOFF_MS * 2 ** Math.min(failures - 1, 20));
  return ceilingMs * (0.5 + Math.random() / 2);
}
