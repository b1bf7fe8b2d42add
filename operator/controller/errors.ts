import { DynamoError } from "../../client/errors.ts";
import type { DynamoCluster } from "../api/v1alpha1/cluster.ts";
import { EvictionRefused } from "../kube/client.ts";
import type { Step } from "../plan/step.ts";
import type { Failure, FailureReason } from "../status/facts.ts";

/** Classifies reconcile errors and converts them for the status. */


/**
 * An error that blocks reconciliation until an administrator acts or the cause goes away. It carries its own
 * condition reason; all other errors are reported as `Failed` or `Retrying`.
 */
export class ReconcileFailure extends Error {
  override readonly name = "ReconcileFailure";
  readonly reason: FailureReason;

  constructor(reason: FailureReason, message: string) {
    super(message);
    this.reason = reason;
  }
}

/** The step that the status reports in place of one that failed or was skipped because of the error. */
export function stepAfter(failure: Error): Step {
  const { message } = failure;
  if (isPassing(failure)) return { kind: "wait", reason: "WaitingForNodes", message, afterMs: 1_000 };
  return { kind: "none", reason: "Blocked", message };
}

/** `isPersistent` means that retries have not resolved the error. */
export function failureOf(error: Error, { isLasting }: { readonly isLasting: boolean }): Failure {
  const { message } = error;
  if (error instanceof ReconcileFailure) return { reason: error.reason, message };
  return { reason: isLasting ? "Failed" : "Retrying", message };
}

/** Returns "namespace/name", the key of a cluster in the work queue and in all per-cluster state. */
export function clusterKey({ metadata }: DynamoCluster): string {
  return `${metadata.namespace}/${metadata.name}`;
}

/** Transient error codes from ring reconfiguration (node/core/reconfig), including a lack of consensus. */
const PASSING: ReadonlySet<string> = new Set([
  "change_in_progress",
  "already_member",
  "unknown_node",
  "no_change",
  "change_id_mismatch",
  "invalid_phase",
  "stale_epoch",
  "overtaken",
  "not_joinable",
  "undecided",
  "no_ring",
]);

/**
 * Whether a step failed for a transient reason and should be retried. If the error persists, its message
 * tells the administrator what is wrong. There are two cases:
 *
 * - A node rejects a ring change that was planned from stale state, or that it cannot accept yet.
 * - The API server rejects an eviction because a drain has exhausted the disruption budget.
 */
export function isPassing(error: Error): boolean {
  return error instanceof EvictionRefused || (error instanceof DynamoError && PASSING.has(error.code));
}
