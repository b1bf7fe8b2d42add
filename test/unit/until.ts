/** Only catches hangs. It is below mocha's timeout, so that the error says what the test waited for. */
export const HANG_MS = 45_000;

// Bound before any test installs the fake clock, so that polling always runs in real time.
const realSetTimeout = setTimeout;
const realNow = performance.now.bind(performance);

type Condition = () => boolean;

/** Polls until the condition holds. After `HANG_MS` it rejects with `what`, or with the condition's source. */
export async function until(...args: [holds: Condition] | [what: string, holds: Condition]): Promise<void> {
  const [what, holds] = args.length === 2 ? args : [String(args[0]), args[0]];
  const deadlineMs = realNow() + HANG_MS;
  while (!holds()) {
    if (realNow() > deadlineMs) throw new Error(`timed out after ${HANG_MS} ms waiting for: ${what}`);
    await new Promise((resolve) => realSetTimeout(resolve, 5));
  }
}
