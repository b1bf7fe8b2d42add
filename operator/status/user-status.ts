import type { DynamoUser, DynamoUserStatus } from "../api/v1beta1/user.ts";

/** Whether a user's Secret is usable, and why. docs/reference/operator.md documents each reason. */
export interface UserResult {
  readonly reason:
    | "Applied"
    | "Pending"
    | "WaitingForOperator"
    | "NameConflict"
    | "NotGranted"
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
  const condition = (type: string, value: "True" | "False" | "Unknown") => {
    const previous = status?.conditions?.find((each) => each.type === type);
    const lastTransitionTime = previous?.status === value ? previous.lastTransitionTime : now;
    return {
      type,
      status: value,
      reason,
      message,
      lastTransitionTime,
      observedGeneration: metadata.generation,
    };
  };
  const readyStatus = isReady ? "True" : isUnchecked ? "Unknown" : "False";
  return {
    // `findRejectedUsers` infers from this which permissions the ACL already has.
    observedGeneration: isUnchecked ? (status?.observedGeneration ?? 0) : metadata.generation,
    username: `${metadata.name}.${metadata.namespace}`,
    ...(isBound ? { binding: { name: metadata.name } } : {}),
    conditions: [
      condition("Ready", readyStatus),
      ...(NEEDS_ADMINISTRATOR.includes(reason) ? [condition("Stalled", "True")] : []),
    ],
  };
}

/** A missing cluster is not among them, because GitOps tools may apply it later. */
const NEEDS_ADMINISTRATOR: readonly UserResult["reason"][] = [
  "NameConflict",
  "NotGranted",
  "RedisDisabled",
  "Failed",
];
