import { bucketKind } from "../../common/api/http.ts";
import { formatQuantity } from "../api/quantity.ts";
import type { DynamoBucket, DynamoBucketStatus } from "../api/v1beta1/bucket.ts";
import type { ClusterCondition } from "../api/v1beta1/cluster.ts";
import type { DynamoUser, DynamoUserStatus } from "../api/v1beta1/user.ts";

/** Builds the status of DynamoUsers and DynamoBuckets. */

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
  /** The Secret works, although a part of the request was rejected. */
  readonly isBound?: boolean;
}

/** Whether the nodes have a bucket's settings, and why. */
export interface BucketResult extends UserResult {
  readonly reason: Exclude<UserResult["reason"], "WaitingForOperator" | "RedisDisabled">;
  readonly usage?: { readonly bytes: number; readonly keys: number } | undefined;
}

/** `now` is an RFC 3339 timestamp. */
export function buildUserStatus(user: DynamoUser, result: UserResult, now: string): DynamoUserStatus {
  const { metadata, status } = user;
  const { reason } = result;
  const isUnchecked = reason === "WaitingForOperator";
  // Keep the binding while a permission change propagates, or waits to be applied.
  const isBound =
    reason === "Applied" ||
    result.isBound === true ||
    ((reason === "Pending" || isUnchecked) && status?.binding !== undefined);
  return {
    observedGeneration: isUnchecked ? (status?.observedGeneration ?? 0) : metadata.generation,
    username: `${metadata.name}.${metadata.namespace}`,
    ...(isBound ? { binding: { name: metadata.name } } : {}),
    conditions: buildConditions(user, result, now),
  };
}

/** `now` is an RFC 3339 timestamp. */
export function buildBucketStatus(
  bucket: DynamoBucket,
  result: BucketResult,
  now: string,
): DynamoBucketStatus {
  const { usage } = result;
  return {
    observedGeneration: bucket.metadata.generation,
    kind: bucketKind(bucket.spec.name),
    ...(usage && { used: formatQuantity(usage.bytes), keys: usage.keys }),
    conditions: buildConditions(bucket, result, now),
  };
}

function buildConditions(
  { metadata, status }: DynamoUser | DynamoBucket,
  { reason, message }: UserResult,
  now: string,
): readonly ClusterCondition[] {
  const condition = (type: string, value: ClusterCondition["status"]): ClusterCondition => {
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
  return [
    condition("Ready", reason === "Applied" ? "True" : reason === "WaitingForOperator" ? "Unknown" : "False"),
    ...(NEEDS_ADMINISTRATOR.includes(reason) ? [condition("Stalled", "True")] : []),
  ];
}

/** A missing cluster is not among them, because GitOps tools may apply it later. */
const NEEDS_ADMINISTRATOR: readonly UserResult["reason"][] = [
  "NameConflict",
  "NotGranted",
  "RedisDisabled",
  "Failed",
];
