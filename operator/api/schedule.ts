import { Cron } from "croner";

/**
 * The time `delaySeconds` after a CronJob schedule next fires, counting from `after`. Both times are RFC 3339
 * timestamps in UTC. `problem` is a clause that follows the schedule.
 */
export function nextScheduledTime(
  schedule: string,
  { after, delaySeconds }: { readonly after: string; readonly delaySeconds: number },
): { readonly time: string } | { readonly problem: string } {
  try {
    // Kubernetes accepts steps such as 5/10.
    const next = new Cron(schedule, { utcOffset: 0, sloppyRanges: true }).nextRun(new Date(after));
    if (next === null) return { problem: "never fires" };
    return { time: `${new Date(next.getTime() + delaySeconds * 1_000).toISOString().slice(0, 19)}Z` };
  } catch (error) {
    return { problem: `is invalid: ${(error as Error).message}` };
  }
}
