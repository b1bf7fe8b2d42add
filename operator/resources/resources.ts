import type {
  V1ConfigMap,
  V1CronJob,
  V1NetworkPolicy,
  V1OwnerReference,
  V1PodDisruptionBudget,
  V1Secret,
  V1Service,
  V1ServiceAccount,
  V1StatefulSet,
} from "@kubernetes/client-node";
import type { DynamoCluster } from "../api/v1alpha1/cluster.ts";
import type { ObservedState } from "../observe/state.ts";
import { configMap } from "./config-map.ts";
import { backupJob } from "./jobs.ts";
import {
  disruptionBudgetName,
  objectLabels,
  ownerOf,
  podsLeftBy,
  selectorLabels,
  serviceAccountName,
  zoneShares,
} from "./metadata.ts";
import { clientService, networkPolicy, nodesService } from "./network.ts";
import { statefulSet } from "./statefulset.ts";

/**
 * Everything that must exist for a cluster, in the order in which it is applied. The Secret is handled
 * apart, in operator/controller/secrets.ts.
 */
export type DesiredObject =
  | V1ServiceAccount
  | V1ConfigMap
  | V1Service
  | V1NetworkPolicy
  | V1PodDisruptionBudget
  | V1StatefulSet
  | V1CronJob;

/** What the objects of a cluster depend on in the operator. */
export interface OperatorItself {
  /** Nodes run it too, unless the spec names another. */
  readonly image: string;
  readonly namespace: string;
}

/** All but the disruption budget, which depends on the ring. */
export function desiredObjects(
  observed: Pick<ObservedState, "cluster" | "statefulSets" | "pods" | "isHeld" | "isRestoring">,
  operator: OperatorItself,
): readonly DesiredObject[] {
  const { cluster, statefulSets, isHeld, isRestoring } = observed;
  const image = cluster.spec.image ?? operator.image;
  const backups = backupJob(cluster, { image, isSuspended: isHeld || isRestoring });
  const policy = networkPolicy(cluster, operator.namespace);
  return [
    serviceAccount(cluster),
    configMap(cluster),
    nodesService(cluster),
    clientService(cluster, { isHeld }),
    ...(policy === undefined ? [] : [policy]),
    ...zoneShares(cluster).map((share) => {
      const live = statefulSets.find(({ metadata }) => metadata?.name === share.statefulSet);
      return statefulSet(cluster, { share, image, live, podsLeft: podsLeftBy(share.statefulSet, observed) });
    }),
    ...(backups === undefined ? [] : [backups]),
  ];
}

/** An identity without any rights: nodes never talk to the API server. */
function serviceAccount(cluster: DynamoCluster): V1ServiceAccount {
  return {
    apiVersion: "v1",
    kind: "ServiceAccount",
    metadata: {
      name: serviceAccountName(cluster),
      namespace: cluster.metadata.namespace,
      labels: { ...objectLabels(cluster) },
      ownerReferences: [ownerOf(cluster)],
    },
    automountServiceAccountToken: false,
  };
}

/**
 * A drain may take one of `nodes` at a time (operator/plan/scale.ts). The operator computes `minAvailable`
 * itself, because Kubernetes would compute it from the number of pods. A pod that has not joined yet, or has
 * left, is not ready. While such a pod exists, no member could be drained.
 *
 * There is no budget where it could only block a drain for ever: with a single node, or a single copy of each
 * key. Pods that are not ready never block a drain.
 */
export function disruptionBudget(cluster: DynamoCluster, nodes: number): V1PodDisruptionBudget | undefined {
  const { size, replication, disruptionBudget: wanted } = cluster.spec;
  if (!wanted || size === 1 || replication.factor === 1) return undefined;
  return {
    apiVersion: "policy/v1",
    kind: "PodDisruptionBudget",
    metadata: {
      name: disruptionBudgetName(cluster),
      namespace: cluster.metadata.namespace,
      labels: { ...objectLabels(cluster) },
      ownerReferences: [ownerOf(cluster)],
    },
    spec: {
      minAvailable: nodes - 1,
      unhealthyPodEvictionPolicy: "AlwaysAllow",
      selector: { matchLabels: { ...selectorLabels(cluster) } },
    },
  };
}

/**
 * Whether the Secret is deleted with the cluster, although the spec asks to retain it. That happens if the
 * policy was `Delete` when the Secret was made. The operator has no right to change Secrets.
 */
export function secretGoesWith(
  { metadata, spec }: DynamoCluster,
  owners: readonly V1OwnerReference[] = [],
): boolean {
  return spec.storage.reclaimPolicy === "Retain" && owners.some(({ uid }) => uid === metadata.uid);
}

/**
 * A Secret that lives as long as the volumes (operator/controller/secrets.ts). The contexts that clients hold
 * depend on it, and so does the trust between nodes, and that of clients in nodes.
 *
 * `data`: by field, in base64.
 */
export function keptSecret(
  cluster: DynamoCluster,
  name: string,
  data: Readonly<Record<string, string>>,
): V1Secret {
  return {
    apiVersion: "v1",
    kind: "Secret",
    metadata: {
      name,
      namespace: cluster.metadata.namespace,
      labels: { ...objectLabels(cluster) },
      ...(cluster.spec.storage.reclaimPolicy === "Delete" ? { ownerReferences: [ownerOf(cluster)] } : {}),
    },
    type: "Opaque",
    data: { ...data },
  };
}
