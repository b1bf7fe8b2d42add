import { DynamoError } from "../../client/errors.ts";
import type { DynamoCluster } from "../api/v1beta1/cluster.ts";
import { EvictionBlockedError } from "../kube/client.ts";
import type { Step } from "../plan/step.ts";
import type { Failure, FailureReason } from "../status/cluster-summary.ts";

/** Classifies reconcile errors and converts them for the status. */

/**
 * An error that blocks reconciliation until an administrator acts or the cause goes away. It carries its own
 * condition reason; all other errors are reported as `Failed` or `Retrying`.
 */
export class ReconcileError extends Error {
  override readonly name = "ReconcileError";
  readonly reason: FailureReason;

  constructor(reason: FailureReason, message: string) {
    super(message);
    this.reason = reason;
  }
}

/** The step that the status reports in place of one that failed or was skipped because of the error. */
export function stepForError(failure: Error): Step {
  const { message } = failure;
  if (isTransient(failure)) return { kind: "wait", reason: "WaitingForNodes", message, afterMs: 1_000 };
  return { kind: "none", reason: "Blocked", message };
}

/** `isPersistent` means that retries have not resolved the error. */
export function toFailure(error: Error, { isPersistent }: { readonly isPersistent: boolean }): Failure {
  const { message } = error;
  if (error instanceof ReconcileError) return { reason: error.reason, message };
  return { reason: isPersistent ? "Failed" : "Retrying", message };
}

/** Returns "namespace/name", the key of a cluster in the work queue and in all per-cluster state. */
export function clusterKey({ metadata }: DynamoCluster): string {
  return `${metadata.namespace}/${metadata.name}`;
}

/** Transient error codes from ring reconfiguration (node/core/reconfig), including a lack of consensus. */
const TRANSIENT_CODES: ReadonlySet<string> = new Set([
  "change_in_progress",
  "already_member",
  "unknown_node",
  "no_change",
  "change_id_mismatch",
  "invalid_phase",
  "stale_epoch",
  "concurrent_change",
  "not_joinable",
  "node_running",
  "members_unreachable",
  "consensus_timeout",
  "no_ring",
]);

/**
 * Whether a step failed for a transient reason and should be retried. If the error persists, its message
 * tells the administrator what is wrong. There are two cases:
 *
 * - A node rejects a ring change that was planned from stale state, or that it cannot accept yet.
 * - The API server rejects an eviction because a drain has exhausted the disruption budget.
 */
export function isTransient(error: Error): boolean {
  return (
    error instanceof EvictionBlockedError || (error instanceof DynamoError && TRANSIENT_CODES.has(error.code))
  );
}
