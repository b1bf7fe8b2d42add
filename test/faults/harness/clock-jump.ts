import { isMainThread } from "node:worker_threads";

/**
 * Preloaded into a node with `--import`. Each SIGWINCH advances the node's clocks by 35 minutes without
 * affecting its timers, so a test does not have to wait for health issues that take an hour to appear.
 */
const JUMP_MS = 35 * 60_000;

if (isMainThread) {
  const [wallMs, monotonicMs] = [Date.now.bind(Date), performance.now.bind(performance)];
  let offsetMs = 0;
  Date.now = () => wallMs() + offsetMs;
  performance.now = () => monotonicMs() + offsetMs;
  process.on("SIGWINCH", () => (offsetMs += JUMP_MS));
}
