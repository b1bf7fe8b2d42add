import type { BucketSettings } from "../../common/api/admin.ts";
import { isRedisBucket, MAX_BUCKETS } from "../../node/core/ring/ring.ts";
import { formatQuantity, parseQuantity } from "../api/quantity.ts";
import { MAX_QUOTA } from "../api/v1beta1/bucket-settings.ts";
import type { DynamoBucket } from "../api/v1beta1/bucket.ts";
import type { DynamoCluster } from "../api/v1beta1/cluster.ts";
import { covers, grantOf, notGranted, type Rejection } from "./grants.ts";

/**
 * Decides which DynamoBuckets take effect. The nodes accept or reject all settings together, so each resource that
 * they would reject is left out here.
 */

export interface BucketPlan {
  readonly accepted: ReadonlyMap<DynamoBucket, BucketSettings>;
  /** A resource is in both maps if only its quota is rejected. */
  readonly rejected: ReadonlyMap<DynamoBucket, Rejection>;
  /**
   * By namespace, the names of its DynamoBuckets for which the nodes enforce a quota, even if it is another
   * declaration's. Those of `spec.buckets` are under ALL_NAMESPACES.
   */
  readonly declared: ReadonlyMap<string, readonly string[]>;
  /**
   * The resources on whose buckets users keep Write, but do not gain it: those whose first quota is on its way to the
   * nodes or, while the nodes' settings are unknown, the rejected ones, which may still have an earlier quota.
   */
  readonly undecided: readonly DynamoBucket[];
}

export const ALL_NAMESPACES = "*";

/** Keeps one team from taking all MAX_BUCKETS. The cluster's own namespace is exempt. */
const MAX_BUCKETS_PER_NAMESPACE = 32;
/** Nodes measure only the buckets that have a quota, so the others get this one. */
const NO_QUOTA = parseQuantity(MAX_QUOTA);

/** `applied` is what the nodes have now. If that is unknown, no user may lose Write because of it. */
export function planBuckets(
  cluster: DynamoCluster,
  resources: readonly DynamoBucket[],
  applied: readonly BucketSettings[] | undefined,
): BucketPlan {
  const accepted = new Map<DynamoBucket, BucketSettings>();
  const rejected = new Map<DynamoBucket, Rejection>();
  const byAge = resources.toSorted((a, b) => (ageKey(a) < ageKey(b) ? -1 : 1));
  const byNamespace = new Map(byAge.map(({ metadata }) => [metadata.namespace, [] as DynamoBucket[]]));
  for (const bucket of byAge) byNamespace.get(bucket.metadata.namespace)!.push(bucket);
  const appliedQuotas = new Map(applied?.map(({ name, quotaBytes = Infinity }) => [name, quotaBytes]));
  const quotas = new Map(
    [...byNamespace.values()].flatMap((buckets) => [
      ...allotQuotas(cluster, buckets, appliedQuotas, rejected),
    ]),
  );
  const granted = byAge.filter((bucket) => quotas.has(bucket));
  const settingsOf = (bucket: DynamoBucket): BucketSettings => {
    const { cluster: _cluster, quota: _quota, ...settings } = bucket.spec;
    const { maxAgeSeconds: _maxAge, ...withoutMaxAge } = settings;
    return {
      ...(hasRefusedMaxAge(bucket, applied) ? withoutMaxAge : settings),
      quotaBytes: quotas.get(bucket) ?? NO_QUOTA,
    };
  };
  // A resource with a rejected quota may keep its settings, but must not replace those of another declaration.
  const isSettled = (bucket: DynamoBucket): boolean => {
    const current = applied?.filter(({ name }) => name === bucket.spec.name) ?? [];
    if (!rejected.has(bucket)) return current.length > 0;
    const unbeaten = granted.filter(
      (each) => each.spec.name === bucket.spec.name && !reports(each, "NameConflict"),
    );
    const hasWon = unbeaten.length === 1 && unbeaten[0] === bucket;
    return hasWon || findChangedBuckets(current, [settingsOf(bucket)]).length === 0;
  };
  // A quota that is being changed still counts as enforced. NO_QUOTA, which only makes the nodes
  // measure a bucket, does not.
  const isEnforced = (name: string, quotaBytes: number): boolean => {
    const current = appliedQuotas.get(name) ?? Infinity;
    return applied === undefined || current === quotaBytes || current < NO_QUOTA;
  };
  const shared = specBuckets(cluster).flatMap(({ name, quotaBytes }) =>
    quotaBytes !== undefined && isEnforced(name, quotaBytes) ? [name] : [],
  );
  const withQuota = new Set(shared);
  const winners = new Map(specBuckets(cluster).map(({ name }) => [name, "spec.buckets of the cluster"]));
  let free = MAX_BUCKETS - winners.size;
  const existingFirst = preferring(granted, ({ spec }) => appliedQuotas.has(spec.name));
  for (const bucket of preferring(existingFirst, isSettled)) {
    const { metadata, spec } = bucket;
    const winner = winners.get(spec.name);
    if (winner !== undefined) {
      const message = `${winner} already declares ${spec.name}, and its settings apply. Delete one of the two`;
      rejected.set(bucket, { reason: "NameConflict", message });
    } else if (free === 0) {
      const message = `the cluster has settings for ${MAX_BUCKETS} buckets, which is the limit. Delete some`;
      rejected.set(bucket, { reason: "Failed", message });
    } else {
      const quota = quotas.get(bucket);
      accepted.set(bucket, settingsOf(bucket));
      if (hasRefusedMaxAge(bucket, applied))
        rejected.set(bucket, {
          reason: "Failed",
          message: "a Redis database cannot have maxAgeSeconds. Remove it",
        });
      winners.set(spec.name, `DynamoBucket ${metadata.namespace}/${metadata.name}`);
      if (quota !== undefined && isEnforced(spec.name, quota)) withQuota.add(spec.name);
      free -= 1;
    }
  }
  const declared = new Map([[ALL_NAMESPACES, shared]]);
  for (const { metadata, spec } of granted.filter(
    (each) => quotas.get(each) && withQuota.has(each.spec.name),
  ))
    declared.set(metadata.namespace, [...(declared.get(metadata.namespace) ?? []), spec.name]);
  const awaitsQuota = (bucket: DynamoBucket): boolean =>
    quotas.get(bucket) !== undefined && appliedQuotas.get(bucket.spec.name) === NO_QUOTA;
  const undecided = applied === undefined ? [...rejected.keys()] : [...accepted.keys()].filter(awaitsQuota);
  return { accepted, rejected, declared, undecided };
}

/** The nodes refuse a new maximum age for a Redis database, and with it the settings of every other team's buckets. */
function hasRefusedMaxAge({ spec }: DynamoBucket, applied: readonly BucketSettings[] | undefined): boolean {
  if (spec.maxAgeSeconds === undefined || applied === undefined || !isRedisBucket(spec.name)) return false;
  return !applied.some(
    ({ name, maxAgeSeconds }) => name === spec.name && maxAgeSeconds === spec.maxAgeSeconds,
  );
}

/**
 * Divides the grant of one namespace among its buckets, and adds to `rejected` what goes beyond it. Returns the quota,
 * if any, of each resource that takes effect. Buckets first keep the quota that the nodes have, as far as it is still
 * granted, and only the remainder goes to increases and new buckets. Earlier buckets take precedence.
 */
function allotQuotas(
  cluster: DynamoCluster,
  buckets: readonly DynamoBucket[],
  applied: ReadonlyMap<string, number>,
  rejected: Map<DynamoBucket, Rejection>,
): ReadonlyMap<DynamoBucket, number | undefined> {
  const { namespace } = buckets[0]!.metadata;
  const { writable, unlimited, quotaBytes } = grantOf(cluster, namespace);
  const quotas = new Map<DynamoBucket, number | undefined>();
  const allotted = new Map<string, number>();
  let freeBytes = quotaBytes;
  const limitOf = (name: string) =>
    covers(unlimited, name) ? Infinity : freeBytes + (allotted.get(name) ?? 0);
  const allot = (name: string, bytes: number): void => {
    const addedBytes = bytes - (allotted.get(name) ?? 0);
    if (addedBytes <= 0) return;
    if (!covers(unlimited, name)) freeBytes -= addedBytes;
    allotted.set(name, bytes);
  };
  // Working buckets go first, because the quota that the nodes have for another bucket may come from another declaration.
  const fixed = new Set(cluster.spec.buckets?.map(({ name }) => name));
  const holders = preferring(
    preferring(buckets, (each) => reports(each, "Applied")),
    (each) => quotaOf(each) <= (applied.get(each.spec.name) ?? 0),
  ).filter(({ spec }) => covers(writable, spec.name) && !fixed.has(spec.name));
  for (const mayShrink of [false, true])
    for (const bucket of holders) {
      const { name } = bucket.spec;
      const current = applied.get(name) ?? NO_QUOTA;
      const wanted = quotaOf(bucket) >= 1 ? Math.min(quotaOf(bucket), current) : current;
      if (current < NO_QUOTA && (mayShrink || wanted <= limitOf(name)))
        allot(name, Math.min(wanted, limitOf(name)));
    }
  for (const bucket of preferring(buckets, ({ spec }) => applied.has(spec.name))) {
    const { name, quota } = bucket.spec;
    const [bytes, limit] = [quotaOf(bucket), limitOf(name)];
    if (!covers(writable, name)) rejected.set(bucket, notGranted(cluster, `Write on ${name}`));
    else if (quotas.size === MAX_BUCKETS_PER_NAMESPACE && namespace !== cluster.metadata.namespace) {
      const message = `a namespace can have ${MAX_BUCKETS_PER_NAMESPACE} DynamoBuckets per cluster. Delete some`;
      rejected.set(bucket, { reason: "Failed", message });
    } else if (bytes >= 1 && (quota === undefined ? Infinity : bytes) <= limit) {
      allot(name, bytes);
      quotas.set(bucket, quota === undefined ? undefined : bytes);
    } else {
      const kept = allotted.get(name);
      const message =
        `this namespace is granted a quota of ${formatQuantity(quotaBytes)}, of which its other DynamoBuckets leave ` +
        `${formatQuantity(limit)}. Set spec.quota to at most that` +
        (kept === undefined ? "" : `. Until then, the quota is ${formatQuantity(kept)}`);
      rejected.set(bucket, bytes >= 1 ? { reason: "NotGranted", message } : UNREADABLE);
      if (applied.has(name)) quotas.set(bucket, kept);
    }
  }
  // A refused bucket has no quota to keep if the grant had none until now, or during the initial restore. Such buckets
  // share what is left, because the team could not write to them without a quota.
  const unallotted = holders.filter(
    (each) => quotas.has(each) && !allotted.has(each.spec.name) && !covers(unlimited, each.spec.name),
  );
  const share = Math.floor(freeBytes / new Set(unallotted.map(({ spec }) => spec.name)).size);
  if (share >= 1) for (const bucket of unallotted) quotas.set(bucket, Math.min(share, NO_QUOTA));
  return quotas;
}

const UNREADABLE: Rejection = { reason: "Failed", message: "spec.quota cannot be read. Write it like 5Gi" };

function preferring<T>(items: readonly T[], isPreferred: (item: T) => boolean): readonly T[] {
  return [...items.filter(isPreferred), ...items.filter((item) => !isPreferred(item))];
}

function reports({ status }: DynamoBucket, reason: "Applied" | "NameConflict"): boolean {
  return status?.conditions?.some((condition) => condition.reason === reason) === true;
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
  "changesSeconds",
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
