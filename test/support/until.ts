/** Polling for all suites. */

/** Only catches hangs. It is below mocha's timeout, so that the error can say what the test waited for. */
export const WAIT_TIMEOUT_MS = 120_000;

// Captured before any test installs the fake clock, so that polling always runs in real time.
const realSetTimeout = setTimeout;
const realNow = performance.now.bind(performance);

interface WaitOptions {
  readonly timeoutMs?: number;
  /** The longest pause between attempts. The first pauses are shorter. */
  readonly pollMs?: number;
  /** Whether an error of the attempt ends the wait. */
  readonly isFatal?: (error: unknown) => boolean;
}

type Attempt<T> = () => T | false | Promise<T | false>;
/** Without `what`, the error quotes the source code of the attempt. */
type WaitArgs<T> = [attempt: Attempt<T>] | [what: string, attempt: Attempt<T>, options?: WaitOptions];

/** Repeats the attempt while it returns false, and returns its result. An error ends the wait. */
export function until<T extends {}>(...args: WaitArgs<T>): Promise<T> {
  return poll(args, () => true);
}

/**
 * Repeats the attempt while it returns false or throws, as an assertion does or a request to a node that is
 * still starting. A timeout reports the last error.
 */
export function eventually<T>(...args: WaitArgs<T>): Promise<T> {
  return poll(args, () => false);
}

async function poll<T>(args: WaitArgs<T>, isFatalByDefault: () => boolean): Promise<T> {
  const [what, attempt, options] = args.length === 1 ? [String(args[0]), args[0]] : args;
  const { timeoutMs = WAIT_TIMEOUT_MS, pollMs = 250, isFatal = isFatalByDefault } = options ?? {};
  const startedMs = realNow();
  let lastError = "";
  for (;;) {
    try {
      const result = await attempt();
      if (result !== false) return result;
    } catch (error) {
      if (isFatal(error)) throw error;
      lastError = `; last error: ${String(error)}`;
    }
    const waitedMs = realNow() - startedMs;
    if (waitedMs > timeoutMs)
      throw new Error(`timed out after ${timeoutMs} ms waiting for: ${what}${lastError}`);
    await new Promise((resolve) => realSetTimeout(resolve, Math.min(5 + waitedMs / 10, pollMs)));
  }
}
