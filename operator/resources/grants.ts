import { parseQuantity } from "../api/quantity.ts";
import { NAMESPACE_VARIABLE } from "../api/v1beta1/access-schema.ts";
import type { DynamoCluster } from "../api/v1beta1/cluster.ts";

/** Why a resource does not take effect, or only in part. */
export interface Rejection {
  readonly reason: "NotGranted" | "NameConflict" | "Failed";
  readonly message: string;
}

/** `excess` is a noun phrase. */
export function notGranted({ metadata: { namespace, name } }: DynamoCluster, excess: string): Rejection {
  const message = `cluster ${namespace}/${name} does not grant this namespace ${excess}. Ask for less, or have the cluster's owner extend spec.access.grants`;
  return { reason: "NotGranted", message };
}

/** What `access.grants` gives one namespace. */
export interface NamespaceGrant {
  readonly readable: readonly string[];
  readonly writable: readonly string[];
  /** The part of `writable` that comes from grants without a quota. */
  readonly unlimited: readonly string[];
  /** The limit for the quotas of the other writable buckets. */
  readonly quotaBytes: number;
}

/** The buckets of the Redis databases. */
const REDIS_PREFIX = "redis.";

export function grantOf({ metadata, spec }: DynamoCluster, namespace: string): NamespaceGrant {
  if (namespace === metadata.namespace)
    return { readable: ["*"], writable: ["*"], unlimited: ["*"], quotaBytes: 0 };
  const { grants = [] } = spec.access;
  const own = grants.filter(({ namespaces }) => namespaces.includes("*") || namespaces.includes(namespace));
  // With `teams.$(NAMESPACE).*` in one grant, `$(NAMESPACE).*` in another must not give all of that to `teams`.
  const reserved = grants
    .flatMap(({ buckets }) => buckets)
    .filter(({ name }) => name.includes(NAMESPACE_VARIABLE))
    .map(({ name }) => name.slice(0, name.indexOf(NAMESPACE_VARIABLE)))
    .concat(REDIS_PREFIX);
  const expand = (name: string): string[] => {
    const [before, after] = name.split(NAMESPACE_VARIABLE);
    if (after === undefined) return [name];
    return reserved.some((prefix) => prefix.startsWith(`${before}${namespace}.`))
      ? []
      : [before + namespace + after];
  };
  const patterns = (from: typeof grants, permission: "Read" | "Write"): string[] =>
    from
      .flatMap(({ buckets }) => buckets)
      .flatMap(({ name, permissions }) => (permissions.includes(permission) ? expand(name) : []));
  return {
    readable: patterns(own, "Read"),
    writable: patterns(own, "Write"),
    unlimited: patterns(
      own.filter(({ quota }) => quota === undefined),
      "Write",
    ),
    quotaBytes: own.reduce((sum, { quota = 0 }) => sum + parseQuantity(String(quota)), 0),
  };
}

/** Whether one of the patterns matches every bucket that `name` does. */
export function covers(patterns: readonly string[], name: string): boolean {
  return patterns.some((pattern) => containsPattern(pattern, name));
}

/** Patterns for the buckets that both lists match. Two patterns are either nested or disjoint. */
export function intersect(patterns: readonly string[], others: readonly string[]): readonly string[] {
  return patterns.flatMap((pattern) =>
    covers(others, pattern) ? [pattern] : others.filter((other) => containsPattern(pattern, other)),
  );
}

/** The same rule as the nodes' (node/core/auth/acl.ts): a prefix is compared with a name without its kind suffix. */
export function containsPattern(outer: string, inner: string): boolean {
  if (!outer.endsWith("*")) return outer === inner;
  return inner.replace(/(\*|\.doc|\.lww)$/, "").startsWith(outer.slice(0, -1));
}
