import { setTimeout as sleep } from "node:timers/promises";

/**
 * Calls `poll` until it returns a value other than undefined, and returns that value. After `timeoutMs`,
 * rejects with `what` and the last error that `poll` threw, if any.
 */
export async function until<T>(
  what: string,
  timeoutMs: number,
  look: () => Promise<T | undefined>,
): Promise<T> {
  const startedMs = performance.now();
  let trouble = "";
  for (;;) {
    try {
      const found = await look();
      if (found !== undefined) return found;
    } catch (error) {
      trouble = `; last: ${String(error)}`;
    }
    if (performance.now() - startedMs > timeoutMs)
      throw new Error(`not within ${timeoutMs} ms: ${what}${trouble}`);
    await sleep(250);
  }
}
