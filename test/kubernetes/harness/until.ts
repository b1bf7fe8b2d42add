import { setTimeout as sleep } from "node:timers/promises";

/**
 * Calls `poll` until it returns a value other than undefined, and returns that value. After `timeoutMs`,
 * rejects with `what` and the last error that `poll` threw, if any.
 */
export async function until<T>(
  what: string,
  timeoutMs: number,
  poll: () => Promise<T | undefined>,
): Promise<T> {
  const startedMs = performance.now();
  let lastError = "";
  for (;;) {
    try {
      const result = await poll();
      if (result !== undefined) return result;
    } catch (error) {
      lastError = `; last error: ${String(error)}`;
    }
    if (performance.now() - startedMs > timeoutMs)
      throw new Error(`timed out after ${timeoutMs} ms waiting until ${what}${lastError}`);
    await sleep(250);
  }
}
