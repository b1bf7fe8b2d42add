import { StepQueue } from "../core/scheduling.ts";

/** The queue for the long computations of the HTTP and Redis ports, which share the main thread. */
export const longSteps = new StepQueue({
  clock: { monotonicMs: () => performance.now() },
  timers: { soon: (run) => void setImmediate(run) },
});
