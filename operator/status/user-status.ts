import type { DynamoUser, DynamoUserStatus } from "../api/v1alpha1/user.ts";

/** Whether a user's Secret is usable, and why. docs/reference/operator.md documents each reason. */
export interface UserResult {
  readonly reason:
    | "Applied"
    | "Pending"
    | "WaitingForOperator"
    | "NameConflict"
    | "NamespaceNotAllowed"
    | "ClusterNotFound"
    | "RedisDisabled"
    | "Failed";
  readonly message: string;
}

/** `now` is an RFC 3339 timestamp. */
export function buildUserStatus(
  { metadata, status }: DynamoUser,
  { reason, message }: UserResult,
  now: string,
): DynamoUserStatus {
  const isReady = reason === "Applied";
  const isUnchecked = reason === "WaitingForOperator";
  // Keep the binding while a permission change propagates, or waits to be applied.
  const isBound = isReady || ((reason === "Pending" || isUnchecked) && status?.binding !== undefined);
  const previous = status?.conditions?.find(({ type }) => type === "Ready");
  const readyStatus = isReady ? "True" : isUnchecked ? "Unknown" : "False";
  return {
    // `findRejectedUsers` infers from this which permissions the ACL already has.
    observedGeneration: isUnchecked ? (status?.observedGeneration ?? 0) : metadata.generation,
    username: `${metadata.name}.${metadata.namespace}`,
    ...(isBound ? { binding: { name: metadata.name } } : {}),
    conditions: [
      {
        type: "Ready",
        status: readyStatus,
        reason,
        message,
        lastTransitionTime: previous?.status === readyStatus ? previous.lastTransitionTime : now,
        observedGeneration: metadata.generation,
      },
    ],
  };
}
