/** Decides when an attempt is given up, wherever it is waiting. */

export interface AttemptLimits {
  /** As returned by parseEndpoint, such as http://127.0.0.1:8081 or https://shop.example/kv. */
  readonly endpoint: string;
  readonly timeoutMs: number;
  readonly signal: AbortSignal | undefined;
  readonly watchdog?: Watchdog | undefined;
  /** No call waits for it, so it does not keep the process alive. */
  readonly isBackground?: boolean;
}

/** Consulted at intervals while a request is pending. If it finds the endpoint frozen, the request times out early. */
export interface Watchdog {
  readonly intervalMs: number;
  readonly isFrozen: () => Promise<boolean>;
}

export type GiveUpCause = "timeout" | "frozen" | "aborted";

/** Reports each cause as it occurs, until it is stopped. Sockets never keep the process alive, but this does. */
export class AttemptTimer {
  readonly #limits: AttemptLimits;
  readonly #giveUp: (cause: GiveUpCause, message: string) => void;
  readonly #check: NodeJS.Timeout | undefined;
  #timeout: NodeJS.Timeout | undefined;
  #startedMs = performance.now();
  #isStopped = false;

  constructor(limits: AttemptLimits, giveUp: (cause: GiveUpCause, message: string) => void) {
    const { timeoutMs, watchdog, signal } = limits;
    this.#limits = limits;
    this.#giveUp = giveUp;
    // Most attempts end before their first check, and so need only that timer.
    if (watchdog !== undefined && watchdog.intervalMs < timeoutMs)
      this.#check = setTimeout(() => void this.#checkEndpoint(watchdog), watchdog.intervalMs);
    else this.#setTimeout();
    signal?.addEventListener("abort", this, { once: true });
  }

  /** Counts the timeout from `sinceMs`. */
  restart(sinceMs = performance.now()): void {
    this.#startedMs = sinceMs;
    if (this.#timeout !== undefined) this.#setTimeout();
  }

  stop(): void {
    this.#isStopped = true;
    clearTimeout(this.#check);
    clearTimeout(this.#timeout);
    this.#limits.signal?.removeEventListener("abort", this);
  }

  /** Called by the signal. */
  handleEvent(): void {
    this.#giveUp("aborted", "aborted by the caller");
  }

  #setTimeout(): void {
    const { endpoint, timeoutMs, isBackground } = this.#limits;
    clearTimeout(this.#timeout);
    this.#timeout = setTimeout(
      () => this.#giveUp("timeout", `${endpoint} did not respond within ${Math.round(timeoutMs)} ms`),
      Math.max(0, Math.ceil(this.#startedMs + timeoutMs - performance.now())),
    );
    if (isBackground) this.#timeout.unref();
  }

  async #checkEndpoint(watchdog: Watchdog): Promise<void> {
    if (this.#timeout === undefined) this.#setTimeout();
    const isFrozen = await watchdog.isFrozen();
    if (this.#isStopped) return;
    if (isFrozen) this.#giveUp("frozen", `${this.#limits.endpoint} has stopped responding`);
    else this.#check!.refresh();
  }
}
