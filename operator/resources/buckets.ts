import type { BucketSettings } from "../../common/api/admin.ts";
import { MAX_BUCKETS } from "../../node/core/ring/ring.ts";
import { formatQuantity, parseQuantity } from "../api/quantity.ts";
import { MAX_QUOTA } from "../api/v1beta1/bucket-settings.ts";
import type { DynamoBucket } from "../api/v1beta1/bucket.ts";
import type { DynamoCluster } from "../api/v1beta1/cluster.ts";
import { covers, grantOf } from "./grants.ts";

/**
 * Decides which DynamoBuckets take effect. The nodes accept or reject all settings together, so each resource that
 * they would reject is left out here.
 */

export interface BucketRejection {
  readonly reason: "NotGranted" | "NameConflict" | "Failed";
  readonly message: string;
}

export interface BucketPlan {
  readonly accepted: ReadonlyMap<DynamoBucket, BucketSettings>;
  readonly rejected: ReadonlyMap<DynamoBucket, BucketRejection>;
  /**
   * By namespace, the names of its DynamoBuckets for which the nodes enforce a quota, even if it is another
   * declaration's. Those of `spec.buckets` are under ALL_NAMESPACES.
   */
  readonly declared: ReadonlyMap<string, readonly string[]>;
}

export const ALL_NAMESPACES = "*";

/** Keeps one team from taking all MAX_BUCKETS. The cluster's own namespace is exempt. */
const MAX_BUCKETS_PER_NAMESPACE = 32;

/** `applied` is what the nodes have now. If that is unknown, no user may lose Write because of it. */
export function planBuckets(
  cluster: DynamoCluster,
  resources: readonly DynamoBucket[],
  applied: readonly BucketSettings[] | undefined,
): BucketPlan {
  const accepted = new Map<DynamoBucket, BucketSettings>();
  const rejected = new Map<DynamoBucket, BucketRejection>();
  const byAge = resources.toSorted((a, b) => (ageKey(a) < ageKey(b) ? -1 : 1));
  const byNamespace = new Map(byAge.map(({ metadata }) => [metadata.namespace, [] as DynamoBucket[]]));
  for (const bucket of byAge) byNamespace.get(bucket.metadata.namespace)!.push(bucket);
  // A resource that asks for more than the nodes have must not displace one that does not, however old it is.
  const settledFirst = (buckets: readonly DynamoBucket[], isSettled: (bucket: DynamoBucket) => boolean) => [
    ...buckets.filter(isSettled),
    ...buckets.filter((bucket) => !isSettled(bucket)),
  ];
  const appliedQuotas = new Map(applied?.map(({ name, quotaBytes = Infinity }) => [name, quotaBytes]));
  for (const [namespace, buckets] of byNamespace) {
    const isSettled = (bucket: DynamoBucket) => quotaOf(bucket) <= (appliedQuotas.get(bucket.spec.name) ?? 0);
    for (const [bucket, rejection] of checkGrant(cluster, namespace, settledFirst(buckets, isSettled)))
      rejected.set(bucket, rejection);
  }
  const granted = byAge.filter((bucket) => !rejected.has(bucket));
  // A quota that is being changed still counts, unlike the one that a bucket has only to be measured.
  const isEnforced = (name: string, quotaBytes: number): boolean => {
    const current = appliedQuotas.get(name) ?? Infinity;
    return applied === undefined || current === quotaBytes || current < parseQuantity(MAX_QUOTA);
  };
  const shared = specBuckets(cluster).flatMap(({ name, quotaBytes }) =>
    quotaBytes !== undefined && isEnforced(name, quotaBytes) ? [name] : [],
  );
  const withQuota = new Set(shared);
  const winners = new Map(specBuckets(cluster).map(({ name }) => [name, "spec.buckets of the cluster"]));
  let free = MAX_BUCKETS - winners.size;
  for (const bucket of settledFirst(granted, ({ spec }) => appliedQuotas.has(spec.name))) {
    const { metadata, spec } = bucket;
    const winner = winners.get(spec.name);
    if (winner !== undefined) {
      const message = `${winner} already declares ${spec.name}, and its settings apply. Delete one of the two`;
      rejected.set(bucket, { reason: "NameConflict", message });
    } else if (free === 0) {
      const message = `the cluster has settings for ${MAX_BUCKETS} buckets, which is the limit. Delete some`;
      rejected.set(bucket, { reason: "Failed", message });
    } else {
      const { cluster: _cluster, quota, ...settings } = spec;
      // Nodes measure only the buckets that have a quota.
      accepted.set(bucket, { ...settings, quotaBytes: quotaOf(bucket) });
      winners.set(spec.name, `DynamoBucket ${metadata.namespace}/${metadata.name}`);
      if (quota !== undefined && isEnforced(spec.name, quotaOf(bucket))) withQuota.add(spec.name);
      free -= 1;
    }
  }
  const declared = new Map([[ALL_NAMESPACES, shared]]);
  for (const { metadata, spec } of granted.filter((bucket) => withQuota.has(bucket.spec.name)))
    declared.set(metadata.namespace, [...(declared.get(metadata.namespace) ?? []), spec.name]);
  return { accepted, rejected, declared };
}

/** Rejects what one namespace asks for beyond its grant. Earlier buckets take precedence. */
function checkGrant(
  cluster: DynamoCluster,
  namespace: string,
  buckets: readonly DynamoBucket[],
): ReadonlyMap<DynamoBucket, BucketRejection> {
  const { writable, unlimited, quotaBytes } = grantOf(cluster, namespace);
  const rejected = new Map<DynamoBucket, BucketRejection>();
  const subject = `cluster ${cluster.metadata.namespace}/${cluster.metadata.name}`;
  let freeBytes = quotaBytes;
  let free = namespace === cluster.metadata.namespace ? Infinity : MAX_BUCKETS_PER_NAMESPACE;
  for (const bucket of buckets) {
    const { name, quota } = bucket.spec;
    const bytes = covers(unlimited, name) ? 0 : quotaOf(bucket);
    if (!covers(writable, name)) {
      const message = `${subject} does not grant this namespace Write on ${name}. The cluster's owner can extend spec.access.grants`;
      rejected.set(bucket, { reason: "NotGranted", message });
    } else if (!(quotaOf(bucket) >= 1)) {
      rejected.set(bucket, { reason: "Failed", message: "spec.quota cannot be read. Write it like 5Gi" });
    } else if (bytes > 0 && (quota === undefined || !(bytes <= freeBytes))) {
      const message =
        `${subject} grants this namespace a quota of ${formatQuantity(quotaBytes)}, of which its other ` +
        `DynamoBuckets leave ${formatQuantity(freeBytes)}. Set spec.quota to at most that`;
      rejected.set(bucket, { reason: "NotGranted", message });
    } else if (free === 0) {
      const message = `a namespace can have ${MAX_BUCKETS_PER_NAMESPACE} DynamoBuckets per cluster. Delete some`;
      rejected.set(bucket, { reason: "Failed", message });
    } else {
      freeBytes -= bytes;
      free -= 1;
    }
  }
  return rejected;
}

function quotaOf({ spec: { quota = MAX_QUOTA } }: DynamoBucket): number {
  return parseQuantity(String(quota));
}

function ageKey({ metadata: { creationTimestamp, namespace, name } }: DynamoBucket): string {
  return `${creationTimestamp} ${namespace} ${name}`;
}

/** `spec.buckets` as the nodes take it. */
export function specBuckets({ spec: { buckets = [] } }: DynamoCluster): readonly BucketSettings[] {
  return buckets.map(({ quota, ...settings }) =>
    quota === undefined ? settings : { ...settings, quotaBytes: parseQuantity(String(quota)) },
  );
}

const SETTINGS = [
  "name",
  "ttlSeconds",
  "maxAgeSeconds",
  "quotaBytes",
  "quotaKeys",
] as const satisfies readonly (keyof BucketSettings)[];

/** The names of the buckets that are in only one of the lists, or have different settings. */
export function findChangedBuckets(
  one: readonly BucketSettings[],
  other: readonly BucketSettings[],
): readonly string[] {
  const index = (list: readonly BucketSettings[]) =>
    new Map(list.map((bucket) => [bucket.name, SETTINGS.map((setting) => bucket[setting]).join()]));
  const [before, after] = [index(one), index(other)];
  return [...new Set([...before.keys(), ...after.keys()])].filter(
    (name) => before.get(name) !== after.get(name),
  );
}
