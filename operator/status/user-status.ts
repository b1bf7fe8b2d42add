import type { DynamoUser, DynamoUserStatus } from "../api/v1alpha1/user.ts";

/** Whether a user's Secret is usable, and why. docs/reference/operator.md documents each reason. */
export interface UserResult {
  readonly reason:
    | "Applied"
    | "Pending"
    | "NameConflict"
    | "NamespaceNotAllowed"
    | "ClusterNotFound"
    | "RedisDisabled"
    | "CAChanged"
    | "Failed";
  readonly message: string;
}

/** `now` is an RFC 3339 timestamp. */
export function userStatus(
  { metadata, status }: DynamoUser,
  { reason, message }: UserResult,
  now: string,
): DynamoUserStatus {
  const isReady = reason === "Applied";
  // Keep the binding while a permission change propagates.
  const isBound = isReady || (reason === "Pending" && status?.binding !== undefined);
  const before = status?.conditions?.find(({ type }) => type === "Ready");
  const is = isReady ? "True" : "False";
  return {
    observedGeneration: metadata.generation,
    username: `${metadata.name}.${metadata.namespace}`,
    ...(isBound ? { binding: { name: metadata.name } } : {}),
    conditions: [
      {
        type: "Ready",
        status: is,
        reason,
        message,
        lastTransitionTime: before?.status === is ? before.lastTransitionTime : now,
        observedGeneration: metadata.generation,
      },
    ],
  };
}
