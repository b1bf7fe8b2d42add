/** Time and timers. Tests substitute a virtual clock. */
export interface Clock {
  /** Monotonic time: only differences are meaningful. */
  readonly nowMs: () => number;
  /** Starts a one-shot timer and returns a function that cancels it. */
  readonly after: (delayMs: number, callback: () => void) => () => void;
}

export const processClock: Clock = {
  nowMs: () => performance.now(),
  after: (delayMs, callback) => {
    const timer = setTimeout(callback, delayMs);
    return () => clearTimeout(timer);
  },
};
