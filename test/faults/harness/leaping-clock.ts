import { isMainThread } from "node:worker_threads";

/**
 * A node loads this by `--import`. At each SIGWINCH its clocks leap 35 minutes ahead, and its timers do not
 * notice. So a test need not wait for troubles that take an hour.
 */
const LEAP_MS = 35 * 60_000;

if (isMainThread) {
  const [wallMs, monotonicMs] = [Date.now.bind(Date), performance.now.bind(performance)];
  let aheadMs = 0;
  Date.now = () => wallMs() + aheadMs;
  performance.now = () => monotonicMs() + aheadMs;
  process.on("SIGWINCH", () => (aheadMs += LEAP_MS));
}
