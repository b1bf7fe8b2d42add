import { createHash } from "node:crypto";
import type {
  V1ObjectMeta,
  V1OwnerReference,
  V1PersistentVolumeClaim,
  V1Pod,
  V1StatefulSet,
} from "@kubernetes/client-node";
import { TLS_CLIENT_PORT } from "../../common/api/deployment.ts";
import { CLUSTER_LABEL, INHERITED_KEYS, ZONE_LABEL } from "../api/v1beta1/annotations.ts";
import { API_GROUP, API_VERSION, type DynamoCluster, KIND } from "../api/v1beta1/cluster.ts";
import { DATA_VOLUME } from "../api/v1beta1/pod.ts";

/**
 * Names, labels and owner references of a cluster's objects. The names are part of the public contract,
 * because users and other tools look the objects up by name.
 */

export function clientServiceName(cluster: DynamoCluster): string {
  return cluster.metadata.name;
}

export function clientHost(cluster: DynamoCluster): string {
  return `${clientServiceName(cluster)}.${cluster.metadata.namespace}.svc`;
}

export function clientEndpoint(cluster: DynamoCluster): string {
  return `https://${clientHost(cluster)}:${TLS_CLIENT_PORT}`;
}

/** The headless Service that gives each pod its DNS name. */
export function nodesServiceName(cluster: DynamoCluster): string {
  return `${cluster.metadata.name}-nodes`;
}

/**
 * The names in the node certificates: all DNS names of the Services, and `tls.names`. The cluster domain is
 * unknown, so the near-universal default is assumed.
 */
export function certificateNames(cluster: DynamoCluster): readonly string[] {
  const { namespace } = cluster.metadata;
  const services = [clientServiceName(cluster), `*.${nodesServiceName(cluster)}`];
  const domains = ["", `.${namespace}`, `.${namespace}.svc`, `.${namespace}.svc.cluster.local`];
  const serviceNames = services.flatMap((service) => domains.map((domain) => service + domain));
  const names = [...serviceNames, ...(cluster.spec.tls.names ?? [])];
  // Omit the bare Service name if another name ends in it. A CA that may sign for both `shop` and
  // `shop.shop` could sign for all of `.shop`.
  const service = clientServiceName(cluster);
  return names.some((name) => name.endsWith(`.${service}`))
    ? names.filter((name) => name !== service)
    : names;
}

export function configMapName(cluster: DynamoCluster): string {
  return `${cluster.metadata.name}-nodes`;
}

export function serviceAccountName(cluster: DynamoCluster): string {
  return `${cluster.metadata.name}-nodes`;
}

export function secretName(cluster: DynamoCluster): string {
  return `${cluster.metadata.name}-secret`;
}

/** The Secret that holds the CA of the node certificates. */
export function caSecretName(cluster: DynamoCluster): string {
  return `${cluster.metadata.name}-ca`;
}

/** The Secret that holds the password of the user `app`. */
export function appSecretName(cluster: DynamoCluster): string {
  return `${cluster.metadata.name}-app`;
}

export const BACKUP_CONTAINER = "backup";

export function backupJobName(cluster: DynamoCluster): string {
  return `${cluster.metadata.name}-backup`;
}

export const ARCHIVE_CONTAINER = "archive";

export function archiveJobName(cluster: DynamoCluster): string {
  return `${cluster.metadata.name}-archive`;
}

export function networkPolicyName(cluster: DynamoCluster): string {
  return cluster.metadata.name;
}

export const RESTORE_CONTAINER = "restore";

/** The DynamoRestore that is created for `spec.restoreFrom`. */
export function initialRestoreName(cluster: DynamoCluster): string {
  return `${cluster.metadata.name}-restore`;
}

export function disruptionBudgetName(cluster: DynamoCluster): string {
  return cluster.metadata.name;
}

/** A zone is a label value, which allows characters that a pod's host name does not. */
export function zoneInName(zone: string): string {
  return zone.toLowerCase().replaceAll(/[_.]/g, "-");
}

/** `zone` is empty if the cluster has no zones. */
function statefulSetName(cluster: DynamoCluster, zone: string): string {
  return zone === "" ? cluster.metadata.name : `${cluster.metadata.name}-${zoneInName(zone)}`;
}

/** The name of a pod's PVC, which Kubernetes derives from the PVC template's name and the pod's name. */
export function claimName(pod: string): string {
  return `${DATA_VOLUME}-${pod}`;
}

/**
 * The replica count that covers this StatefulSet's existing pods (their highest ordinal plus one), even if
 * the StatefulSet itself does not exist.
 */
export function impliedReplicas(name: string, { pods }: { readonly pods: readonly V1Pod[] }): number {
  return Math.max(0, ...pods.map(({ metadata }) => (ordinalIn(name, metadata?.name ?? "") ?? -1) + 1));
}

// Labels that identify a cluster's objects.
//
// `app.kubernetes.io/instance` is deliberately not used. Argo CD can track resources by that label, and
// prunes labeled objects that have no owner and are not in Git, which would include the Secret and retained
// PVCs. PVCs inherit their StatefulSet's selector labels, so the label must not be in the selector either.

export type Labels = Readonly<Record<string, string>>;

/** Set on every node pod. The Services select by these labels. */
export function selectorLabels(cluster: DynamoCluster): Labels {
  return {
    "app.kubernetes.io/name": "dynamokv",
    "app.kubernetes.io/component": "node",
    [CLUSTER_LABEL]: cluster.metadata.name,
  };
}

/** Set on every object that the operator creates for the cluster. */
export function objectLabels(cluster: DynamoCluster): Labels {
  return { ...selectorLabels(cluster), "app.kubernetes.io/managed-by": "dynamokv-operator" };
}

/** Set on backup pods, which no Service selects. */
export function backupLabels(cluster: DynamoCluster): Labels {
  return { ...objectLabels(cluster), "app.kubernetes.io/component": "backup" };
}

/** Set on the archive's Jobs and their pods, which no Service selects. */
export function archiveLabels(cluster: DynamoCluster): Labels {
  return { ...objectLabels(cluster), "app.kubernetes.io/component": "archive" };
}

/** Set on restore Jobs and their pods, which no Service selects. */
export function restoreLabels(cluster: DynamoCluster): Labels {
  return { ...objectLabels(cluster), "app.kubernetes.io/component": "restore" };
}

/** The labels and annotations of a generated object: `spec.inheritedMetadata`, overridden by its own. */
export function withInherited(
  { spec: { inheritedMetadata } }: DynamoCluster,
  own: { readonly labels: Labels; readonly annotations?: Labels | undefined },
): V1ObjectMeta {
  const annotations = { ...inheritedMetadata?.annotations, ...own.annotations };
  return {
    labels: { ...inheritedMetadata?.labels, ...own.labels },
    ...(Object.keys(annotations).length === 0 ? {} : { annotations }),
  };
}

/** The metadata of an object that the cluster owns. `labels` are added to `objectLabels`. */
export function objectMetadata(
  cluster: DynamoCluster,
  name: string,
  { labels, annotations }: { readonly labels?: Labels; readonly annotations?: Labels | undefined } = {},
): V1ObjectMeta {
  return {
    name,
    namespace: cluster.metadata.namespace,
    ...withInherited(cluster, { labels: { ...objectLabels(cluster), ...labels }, annotations }),
    ownerReferences: [ownerReference(cluster)],
  };
}

/**
 * Like `withInherited`, for PVCs and Secrets. They are not written with server-side apply, so they record the
 * keys that they inherited, and `inheritedPatch` keeps them up to date.
 */
export function withTrackedInherited(
  cluster: DynamoCluster,
  { labels, annotations }: { readonly labels: Labels; readonly annotations?: Labels },
): V1ObjectMeta {
  const inherited = cluster.spec.inheritedMetadata;
  const keys = Object.keys({ ...inherited?.labels, ...inherited?.annotations }).toSorted();
  const tracking = keys.length === 0 ? {} : { [INHERITED_KEYS]: keys.join() };
  return withInherited(cluster, { labels, annotations: { ...annotations, ...tracking } });
}

/**
 * The merge patch that gives this metadata the current `spec.inheritedMetadata`, except for the keys that `own`
 * overrides. Undefined if it has it.
 */
export function inheritedPatch(
  cluster: DynamoCluster,
  live: V1ObjectMeta | undefined,
  own: { readonly labels?: Labels; readonly annotations?: Labels } = {},
): object | undefined {
  const desired = withTrackedInherited(cluster, { labels: {} });
  const previousKeys = [INHERITED_KEYS, ...(live?.annotations?.[INHERITED_KEYS]?.split(",") ?? [])];
  const patches = (["labels", "annotations"] as const).flatMap((field) => {
    const changes = [...previousKeys, ...Object.keys(desired[field] ?? {})]
      .filter((key) => own[field]?.[key] === undefined && live?.[field]?.[key] !== desired[field]?.[key])
      .map((key) => [key, desired[field]?.[key] ?? null] as const);
    return changes.length === 0 ? [] : [[field, Object.fromEntries(changes)] as const];
  });
  return patches.length === 0 ? undefined : Object.fromEntries(patches);
}

/** The selector as a string, as the scale subresource requires. */
export function formatSelector(cluster: DynamoCluster): string {
  return Object.entries(selectorLabels(cluster))
    .map(([name, value]) => `${name}=${value}`)
    .join(",");
}

/**
 * Objects with this owner reference are garbage collected with the cluster. There is no finalizer, so
 * deletion never blocks.
 */
export function ownerReference(cluster: DynamoCluster): V1OwnerReference {
  return {
    apiVersion: `${API_GROUP}/${API_VERSION}`,
    kind: KIND,
    name: cluster.metadata.name,
    uid: cluster.metadata.uid,
    controller: true,
    blockOwnerDeletion: true,
  };
}

/**
 * A hash of the value's canonical JSON, as 16 hex digits. Field order and undefined fields do not affect it.
 */
export function computeDigest(value: unknown): string {
  return createHash("sha256").update(toCanonicalJson(value)).digest("hex").slice(0, 16);
}

function toCanonicalJson(value: unknown): string {
  if (Array.isArray(value)) return `[${value.map(toCanonicalJson).join(",")}]`;
  if (typeof value !== "object" || value === null) return JSON.stringify(value) ?? "null";
  let text = "";
  for (const name of Object.keys(value).sort()) {
    const field = (value as Record<string, unknown>)[name];
    if (field !== undefined) text += `,${JSON.stringify(name)}:${toCanonicalJson(field)}`;
  }
  return `{${text.slice(1)}}`;
}

/**
 * The nodes of one zone. Each zone has its own StatefulSet, because a single StatefulSet cannot choose the
 * zone of its next pod. A cluster without zones has one.
 */
export interface ZoneShare {
  /** Empty if the cluster has no zones. */
  readonly zone: string;
  readonly statefulSet: string;
  readonly nodes: number;
}

/**
 * Distributes the nodes evenly across the zones, giving any remainder to the alphabetically first ones. The
 * order in the spec is ignored, so that reordering it does not move nodes between zones.
 */
export function zoneShares(cluster: DynamoCluster): readonly ZoneShare[] {
  const { size, zones } = cluster.spec;
  const names = zones?.toSorted() ?? [""];
  return names.map((zone, index) => ({
    zone,
    statefulSet: statefulSetName(cluster, zone),
    nodes: Math.floor(size / names.length) + (index < size % names.length ? 1 : 0),
  }));
}

/** The objects that show in which zones a cluster has nodes. */
export interface ZoneSources {
  readonly cluster: DynamoCluster;
  readonly statefulSets: readonly V1StatefulSet[];
  readonly claims: readonly V1PersistentVolumeClaim[];
}

/**
 * The shares of the spec, followed by a share of no nodes for each retired zone: one that the spec no longer lists,
 * but that still has a StatefulSet or a PVC. Leaving a zone is thus a scale-down, and it continues even if the
 * StatefulSet or the DynamoCluster is deleted and created again.
 */
export function allShares({ cluster, statefulSets, claims }: ZoneSources): readonly ZoneShare[] {
  const shares = new Map(zoneShares(cluster).map((share) => [share.statefulSet, share]));
  // A PVC has the labels of its StatefulSet's selector.
  for (const { metadata } of [...statefulSets, ...claims]) {
    const zone = metadata?.labels?.[ZONE_LABEL] ?? "";
    const statefulSet = statefulSetName(cluster, zone);
    const name = metadata?.name ?? "";
    const isOwn = name === statefulSet || ordinalIn(claimName(statefulSet), name) !== undefined;
    if (isOwn && !shares.has(statefulSet)) shares.set(statefulSet, { zone, statefulSet, nodes: 0 });
  }
  return [...shares.values()];
}

/** The PVCs of one StatefulSet, whether or not it exists. */
export function claimsOf(
  statefulSet: string,
  { claims }: Pick<ZoneSources, "claims">,
): ZoneSources["claims"] {
  return claims.filter(({ metadata }) => ordinalIn(claimName(statefulSet), metadata!.name!) !== undefined);
}

/** Undefined unless `name` consists of `prefix`, a hyphen and an ordinal. */
export function ordinalIn(prefix: string, name: string): number | undefined {
  const ordinal = name.startsWith(`${prefix}-`) ? name.slice(prefix.length + 1) : "";
  return /^\d+$/.test(ordinal) ? Number(ordinal) : undefined;
}

/** Names of all desired pods, zone by zone. */
export function podNames(cluster: DynamoCluster): readonly string[] {
  return zoneShares(cluster).flatMap(({ statefulSet, nodes }) =>
    Array.from({ length: nodes }, (_, ordinal) => `${statefulSet}-${ordinal}`),
  );
}
