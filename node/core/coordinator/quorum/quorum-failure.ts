import type { NodeId } from "../../node-id.ts";
import type { CoordinatorDeps } from "./plan.ts";

/**
 * Explains to a client why a quorum was not reached. The text goes to HTTP and Redis clients alike, so it
 * suggests nothing that only one of them can do.
 */

/** Why a node did not count. Any other cause is an error message of that node. */
export const FAILURE_CAUSES = {
  unreachable: "could not be reached",
  silent: "did not respond in time",
  busy: "had too many requests in flight",
  recovering: "had not finished recovering lost data",
  corrupt: "had a corrupt copy",
  ringChange: "had a newer ring",
} as const;

const KNOWN_CAUSES: readonly string[] = Object.values(FAILURE_CAUSES);

/** Whether the node has responded with an error of its own, such as a full disk. */
export function isReportedError(cause: string | undefined): boolean {
  return cause !== undefined && !KNOWN_CAUSES.includes(cause);
}

/** The cause for a node that has given none itself. */
export function causeOfSilence(node: NodeId, { isHealthy }: Pick<CoordinatorDeps, "isHealthy">): string {
  return isHealthy(node) ? FAILURE_CAUSES.silent : FAILURE_CAUSES.unreachable;
}

/**
 * Returns sentences such as "Of the key's 3 owners, 2 could not be reached. If this persists, …".
 * @param causes One for each node of the group, undefined if it has counted.
 */
export function explainFailures(
  causes: readonly (string | undefined)[],
  whose = "key",
  group = "owners",
): string {
  const counts = new Map<string, number>();
  for (const cause of causes) if (cause !== undefined) counts.set(cause, (counts.get(cause) ?? 0) + 1);
  const failures = [...counts]
    .map(([cause, count]) => `${count} ${isReportedError(cause) ? `reported "${cause}"` : cause}`)
    .join(", and ");
  const summary = failures === "" ? "" : `Of the ${whose}'s ${causes.length} ${group}, ${failures}. `;
  return `${summary}If this persists, run \`dynamokv doctor\`.`;
}
