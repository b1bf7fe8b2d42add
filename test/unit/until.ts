/**
 * The timeout that detects hangs. It is below mocha's timeout so that the error can name what the test was
 * waiting for.
 */
export const WAIT_TIMEOUT_MS = 45_000;

// Captured before any test installs the fake clock, so that polling always runs in real time.
const realSetTimeout = setTimeout;
const realNow = performance.now.bind(performance);

type Condition = () => boolean;

/**
 * Polls until the condition holds. Rejects after `WAIT_TIMEOUT_MS` with the description, or else the
 * condition's source code.
 */
export async function until(...args: [holds: Condition] | [what: string, holds: Condition]): Promise<void> {
  const [description, condition] = args.length === 2 ? args : [String(args[0]), args[0]];
  const deadlineMs = realNow() + WAIT_TIMEOUT_MS;
  while (!condition()) {
    if (realNow() > deadlineMs)
      throw new Error(`timed out after ${WAIT_TIMEOUT_MS} ms waiting for: ${description}`);
    await new Promise((resolve) => realSetTimeout(resolve, 5));
  }
}
