/** Time and timers. Tests substitute a virtual clock. */
export interface Clock {
  /** Monotonic time: only differences are meaningful. */
  readonly monotonicMs: () => number;
  /** Unix time, for comparison with the timestamps of Kubernetes objects. */
  readonly wallMs: () => number;
  /** Starts a one-shot timer and returns a function that cancels it. */
  readonly after: (delayMs: number, callback: () => void) => () => void;
}

export const processClock: Clock = {
  monotonicMs: () => performance.now(),
  wallMs: () => Date.now(),
  after: (delayMs, callback) => {
    const timer = setTimeout(callback, delayMs);
    return () => clearTimeout(timer);
  },
};

/** The time `ageMs` ago, in the RFC 3339 format of conditions, e.g. "2026-01-01T00:00:00Z". */
export function timestamp(clock: Clock, ageMs = 0): string {
  return `${new Date(clock.wallMs() - ageMs).toISOString().slice(0, 19)}Z`;
}
