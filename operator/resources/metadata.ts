import { createHash } from "node:crypto";
import type { V1OwnerReference, V1Pod } from "@kubernetes/client-node";
import { TLS_CLIENT_PORT } from "../../common/api/deployment.ts";
import { CLUSTER_LABEL } from "../api/v1alpha1/annotations.ts";
import { API_GROUP, API_VERSION, type DynamoCluster, KIND } from "../api/v1alpha1/cluster.ts";
import { DATA_VOLUME } from "../api/v1alpha1/pod.ts";

/**
 * The names of a cluster's objects. They are part of the contract: users and other programs find the objects
 * by name.
 */

/** Where clients connect. */
export function clientServiceName(cluster: DynamoCluster): string {
  return cluster.metadata.name;
}

/** The name of that Service in DNS. */
export function clientHost(cluster: DynamoCluster): string {
  return `${clientServiceName(cluster)}.${cluster.metadata.namespace}.svc`;
}

export function clientEndpoint(cluster: DynamoCluster): string {
  return `https://${clientHost(cluster)}:${TLS_CLIENT_PORT}`;
}

/** The headless service that gives each pod its name in DNS. */
export function nodesServiceName(cluster: DynamoCluster): string {
  return `${cluster.metadata.name}-nodes`;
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

/** The Secret with the authority of the nodes' certificates. */
export function authorityName(cluster: DynamoCluster): string {
  return `${cluster.metadata.name}-ca`;
}

/** The Secret with the password of the user `app`. */
export function appSecretName(cluster: DynamoCluster): string {
  return `${cluster.metadata.name}-app`;
}

/** In the pods of that job. */
export const BACKUP_CONTAINER = "backup";

export function backupJobName(cluster: DynamoCluster): string {
  return `${cluster.metadata.name}-backup`;
}

export function networkPolicyName(cluster: DynamoCluster): string {
  return cluster.metadata.name;
}

/** In the pods of a restore. */
export const RESTORE_CONTAINER = "restore";

/** The DynamoRestore that fills a new cluster from `spec.restoreFrom`. */
export function firstRestoreName(cluster: DynamoCluster): string {
  return `${cluster.metadata.name}-restore`;
}

export function disruptionBudgetName(cluster: DynamoCluster): string {
  return cluster.metadata.name;
}

/** `zone` is empty if the cluster has no zones. */
function statefulSetName(cluster: DynamoCluster, zone: string): string {
  return zone === "" ? cluster.metadata.name : `${cluster.metadata.name}-${zone}`;
}

/** The claim of a pod. Kubernetes names it after the claim template, which has the name of its volume. */
export function claimName(pod: string): string {
  return `${DATA_VOLUME}-${pod}`;
}

/** One more than the highest ordinal that a pod of this StatefulSet has, also if it does not exist now. */
export function podsLeftBy(name: string, { pods }: { readonly pods: readonly V1Pod[] }): number {
  const ordinals = pods.flatMap(({ metadata }) => {
    const pod = metadata?.name ?? "";
    const ordinal = pod.startsWith(`${name}-`) ? pod.slice(name.length + 1) : "";
    return /^\d+$/.test(ordinal) ? [Number(ordinal) + 1] : [];
  });
  return Math.max(0, ...ordinals);
}

/**
 * The labels by which the objects of a cluster are found.
 *
 * None of them is `app.kubernetes.io/instance`. Argo CD may track what it deploys by that label. It deletes
 * an object that has the label, has no owner and is not in Git. That would be the Secret and the retained
 * claims. Claims get the labels that their StatefulSet selects by, so the label must not be among those
 * either.
 */

export type Labels = Readonly<Record<string, string>>;

/** On every pod of the cluster. The services select by these labels. */
export function selectorLabels(cluster: DynamoCluster): Labels {
  return {
    "app.kubernetes.io/name": "dynamokv",
    "app.kubernetes.io/component": "node",
    [CLUSTER_LABEL]: cluster.metadata.name,
  };
}

/** On every object that the operator makes for the cluster. */
export function objectLabels(cluster: DynamoCluster): Labels {
  return { ...selectorLabels(cluster), "app.kubernetes.io/managed-by": "dynamokv-operator" };
}

/** On the pods that make backups. No service selects them. */
export function backupLabels(cluster: DynamoCluster): Labels {
  return { ...objectLabels(cluster), "app.kubernetes.io/component": "backup" };
}

/** On the Jobs that restore backups, and on their pods. No service selects them. */
export function restoreLabels(cluster: DynamoCluster): Labels {
  return { ...objectLabels(cluster), "app.kubernetes.io/component": "restore" };
}

/** In the form that the scale subresource needs. */
export function selectorText(cluster: DynamoCluster): string {
  return Object.entries(selectorLabels(cluster))
    .map(([name, value]) => `${name}=${value}`)
    .join(",");
}

/**
 * Kubernetes deletes every object that has this owner together with the cluster. There is no finalizer, so a
 * deletion never waits.
 */
export function ownerOf(cluster: DynamoCluster): V1OwnerReference {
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
 * 16 hex digits over a value's JSON. The order of its fields does not matter, and undefined fields count as
 * absent.
 */
export function digestOf(value: unknown): string {
  return createHash("sha256").update(canonical(value)).digest("hex").slice(0, 16);
}

function canonical(value: unknown): string {
  if (Array.isArray(value)) return `[${value.map(canonical).join(",")}]`;
  if (typeof value !== "object" || value === null) return JSON.stringify(value) ?? "null";
  const fields = Object.entries(value)
    .filter(([, field]) => field !== undefined)
    .sort(([a], [b]) => (a < b ? -1 : 1))
    .map(([name, field]) => `${JSON.stringify(name)}:${canonical(field)}`);
  return `{${fields.join(",")}}`;
}

/**
 * One StatefulSet for each zone, because a single one cannot choose the zone of its next pod. Without zones
 * there is one in all.
 */
export interface ZoneShare {
  /** Empty if the cluster has no zones. */
  readonly zone: string;
  readonly statefulSet: string;
  readonly nodes: number;
}

/**
 * Splits the nodes evenly. If they do not divide evenly, the first zones of the alphabet get one more. The
 * order in the spec does not count: a user may change it, and no node must move to another zone for that.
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

/** Names of all pods that the cluster must have, zone by zone. */
export function podNames(cluster: DynamoCluster): readonly string[] {
  return zoneShares(cluster).flatMap(({ statefulSet, nodes }) =>
    Array.from({ length: nodes }, (_, ordinal) => `${statefulSet}-${ordinal}`),
  );
}
