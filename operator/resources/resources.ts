import type {
  V1ConfigMap,
  V1CronJob,
  V1NetworkPolicy,
  V1PodDisruptionBudget,
  V1Secret,
  V1Service,
  V1ServiceAccount,
  V1StatefulSet,
} from "@kubernetes/client-node";
import type { DynamoCluster } from "../api/v1beta1/cluster.ts";
import { decommissionedNodeId, isUnbound, type ObservedState, wasHibernated } from "../observe/state.ts";
import { configMap } from "./config-map.ts";
import { archiveJob, backupJob } from "./jobs.ts";
import {
  allShares,
  claimName,
  claimsOf,
  disruptionBudgetName,
  objectLabels,
  objectMetadata,
  ownerReference,
  impliedReplicas,
  selectorLabels,
  serviceAccountName,
  withTrackedInherited,
  ordinalIn,
  type ZoneShare,
} from "./metadata.ts";
import { clientService, networkPolicy, nodesService } from "./network.ts";
import { hostsToRequire, saveWaits } from "./placement.ts";
import { saveTemplates, statefulSet } from "./statefulset.ts";

/**
 * Builds the desired objects of a cluster. Secrets are reconciled separately, in
 * operator/controller/secrets.ts.
 */

export type DesiredObject =
  | V1ServiceAccount
  | V1ConfigMap
  | V1Service
  | V1NetworkPolicy
  | V1PodDisruptionBudget
  | V1StatefulSet
  | V1CronJob;

/** The properties of the operator that a cluster's objects depend on. */
export interface OperatorInfo {
  /** The default image of the nodes. */
  readonly image: string;
  readonly namespace: string;
  readonly serviceAccount: string;
  /** Empty for all namespaces. */
  readonly watchNamespaces: readonly string[];
  /** NetworkPolicy peers that may scrape the nodes by default. */
  readonly metricsPeers: readonly object[];
}

/** The state of the trial of a new pod template (operator/plan/canary.ts). Undefined if there is none. */
export type TrialState = { readonly isHeldBack: boolean } | undefined;

/**
 * Returns the objects in the order in which they are applied. Excludes the PodDisruptionBudget, which depends
 * on the ring.
 */
export function desiredObjects(
  observed: Pick<
    ObservedState,
    | "cluster"
    | "statefulSets"
    | "templates"
    | "provenTemplates"
    | "pods"
    | "claims"
    | "lostClaims"
    | "hostCounts"
    | "areClientsBlocked"
    | "isRestoring"
    | "backupBlocker"
    | "now"
  >,
  operator: OperatorInfo,
  trial?: TrialState,
): readonly DesiredObject[] {
  const { cluster, statefulSets, templates, provenTemplates, areClientsBlocked, isRestoring } = observed;
  const isAccountAllowed = observed.backupBlocker?.reason !== "ServiceAccountNotAllowed";
  const isSuspended = areClientsBlocked || !isAccountAllowed || wasHibernated(cluster);
  const sets = allShares(observed).map((share) => {
    const live = statefulSets.find(({ metadata }) => metadata?.name === share.statefulSet);
    const proven = trial?.isHeldBack === true ? provenTemplates[share.statefulSet] : undefined;
    const template = proven ?? templates.get(share.statefulSet)!;
    return statefulSet(cluster, {
      share,
      template,
      live,
      orphanedPods: countFormerPods(share, observed),
      spreadHosts: hostsToRequire(share, observed),
      annotations: saveWaits(share.statefulSet, observed),
    });
  });
  // The template of a new zone is as proven as the others.
  const areAllProven = trial === undefined && Object.keys(provenTemplates).length > 0;
  const saved = allShares(observed).flatMap(({ statefulSet: name, nodes }) => {
    const isProven = areAllProven && (nodes > 0 || name in provenTemplates);
    const source = isProven ? templates.get(name) : provenTemplates[name];
    return source === undefined
      ? []
      : [[name, { template: source.template, specHash: source.specHash }] as const];
  });
  // An image that the nodes do not run yet may not work, or its `dynamokv backup` may need endpoints that they lack.
  const nodeImage = (saved[0]?.[1] ?? sets[0]!.spec!).template.spec!.containers[0]!.image!;
  const job = { image: nodeImage, isAccountAllowed };
  // A backup taken during a restore would be missing keys, and `--keep` could delete the backup that is being restored.
  const backups = backupJob(cluster, { ...job, isSuspended: isSuspended || isRestoring });
  // Until there is a ring, every round would fail.
  const archive = archiveJob(cluster, {
    ...job,
    isSuspended: isSuspended || !cluster.status?.clusterId,
    isRestoring,
  });
  const policy = networkPolicy(cluster, operator);
  return [
    serviceAccount(cluster),
    configMap(cluster, saveTemplates(Object.fromEntries(saved))),
    nodesService(cluster),
    clientService(cluster, { areClientsBlocked }),
    ...(policy === undefined ? [] : [policy]),
    ...sets,
    ...(backups === undefined ? [] : [backups]),
    ...(archive === undefined ? [] : [archive]),
  ];
}

/** The spec has no count for a retired zone, whose volumes may hold the only copies of the ring. */
function countFormerPods(
  { statefulSet: name, nodes }: ZoneShare,
  observed: Pick<ObservedState, "pods" | "claims">,
): number {
  const counts = (nodes > 0 ? [] : claimsOf(name, observed))
    .filter((claim) => !isUnbound(claim) && claim.metadata!.deletionTimestamp === undefined)
    .filter((claim) => decommissionedNodeId(claim) === undefined)
    .map(({ metadata }) => ordinalIn(claimName(name), metadata!.name!)! + 1);
  return Math.max(impliedReplicas(name, observed), ...counts);
}

/** A ServiceAccount without permissions, because nodes never call the API server. */
function serviceAccount(cluster: DynamoCluster): V1ServiceAccount {
  return {
    apiVersion: "v1",
    kind: "ServiceAccount",
    metadata: objectMetadata(cluster, serviceAccountName(cluster)),
    automountServiceAccountToken: false,
  };
}

/** There is no budget with a single node or a single replica, where it could only block drains forever. */
export function hasDisruptionBudget({ spec }: DynamoCluster): boolean {
  return spec.disruptionBudget.enabled && spec.size > 1 && spec.replication.factor > 1;
}

/** The fields of the budget that follow the state of the nodes (operator/plan/disruption.ts). */
export interface BudgetLimits {
  readonly minAvailable: number;
  readonly unhealthyPodEvictionPolicy?: "AlwaysAllow" | "IfHealthyBudget";
}

/**
 * The operator computes `minAvailable` itself because Kubernetes would derive it from the pod count. Pods that
 * have not joined yet or have left are not ready, and would then prevent any member from being drained.
 */
export function disruptionBudget(
  cluster: DynamoCluster,
  limits: BudgetLimits,
): V1PodDisruptionBudget | undefined {
  if (!hasDisruptionBudget(cluster)) return undefined;
  return {
    apiVersion: "policy/v1",
    kind: "PodDisruptionBudget",
    metadata: objectMetadata(cluster, disruptionBudgetName(cluster)),
    spec: {
      ...limits,
      selector: { matchLabels: { ...selectorLabels(cluster) } },
    },
  };
}

/**
 * A Secret with the same lifetime as the volumes (operator/controller/secrets.ts). Client contexts, peer
 * authentication and clients' trust in the nodes depend on it. The values in `data` are base64.
 */
export function managedSecret(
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
      ...withTrackedInherited(cluster, { labels: objectLabels(cluster) }),
      ...(cluster.spec.storage.reclaimPolicy === "Delete"
        ? { ownerReferences: [ownerReference(cluster)] }
        : {}),
    },
    type: "Opaque",
    data: { ...data },
  };
}
