import { DynamoError } from "../../client/errors.ts";
import type { DynamoCluster } from "../api/v1alpha1/cluster.ts";
import { EvictionRefused } from "../kube/client.ts";
import type { Step } from "../plan/step.ts";
import type { Failure, FailureReason } from "../status/facts.ts";

/**
 * Stops a pass until a person acts or time passes. It has a reason of its own. Any other error is `Failed` or
 * `Retrying`.
 */
export class ReconcileFailure extends Error {
  override readonly name = "ReconcileFailure";
  readonly reason: FailureReason;

  constructor(reason: FailureReason, message: string) {
    super(message);
    this.reason = reason;
  }
}

/** What the status shows in place of the step that failed, or that was not taken because of the failure. */
export function stepAfter(failure: Error): Step {
  const { message } = failure;
  if (isPassing(failure)) return { kind: "wait", reason: "WaitingForNodes", message, afterMs: 1_000 };
  return { kind: "none", reason: "Blocked", message };
}

/** `isLasting`: the failure did not pass by itself. */
export function failureOf(error: Error, { isLasting }: { readonly isLasting: boolean }): Failure {
  const { message } = error;
  if (error instanceof ReconcileFailure) return { reason: error.reason, message };
  return { reason: isLasting ? "Failed" : "Retrying", message };
}

/**
 * "namespace/name". The queue holds these keys, and everything that is kept for a cluster is stored under its
 * key.
 */
export function clusterKey({ metadata }: DynamoCluster): string {
  return `${metadata.namespace}/${metadata.name}`;
}

/** Codes of node/core/reconfig, and of nodes that could not decide. */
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
 * Whether a step was refused only for the moment. The operator then looks again. If that does not help, the
 * message tells a person what is wrong.
 *
 * - A node refuses a ring change that was planned from an older state, or that it can accept a little later.
 * - The API server refuses an eviction while a drain uses up the disruption budget.
 */
export function isPassing(error: Error): boolean {
  return error instanceof EvictionRefused || (error instanceof DynamoError && PASSING.has(error.code));
}
