import { StallWatch } from "../stall-watch.ts";

/** Half of it outlasts a stall of 1.5 s. */
const LONG_MS = 4_000;

/**
 * For a test that must wait one time limit out, and must get other work done within the same limit. A short
 * limit keeps it quick. If it fails after this process has stood still, a run with a long limit decides.
 * Every other failure counts at once.
 */
export async function withShortLimit(
  shortMs: number,
  test: (limitMs: number) => Promise<void>,
): Promise<void> {
  const stalls = new StallWatch();
  try {
    await test(shortMs);
  } catch (error) {
    if (stalls.end() < shortMs / 4) throw error;
    await test(LONG_MS);
  } finally {
    stalls.end();
  }
}
