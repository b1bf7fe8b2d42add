import type { KubernetesObject } from "@kubernetes/client-node";
import { type DynamoCluster, KIND } from "../api/v1beta1/cluster.ts";
import { isNotFound } from "../kube/api-connection.ts";
import { type KubeClient, findResourceKind, RESOURCES } from "../kube/client.ts";
import type { ClusterCaches } from "../kube/informer.ts";
import { wasBootstrapped } from "../observe/members.ts";
import type { ObservedState } from "../observe/state.ts";
import type { Step } from "../plan/step.ts";
import { claimName, objectLabels, ordinalIn, zoneShares } from "../resources/metadata.ts";
import { desiredObjects, disruptionBudget, type OperatorInfo } from "../resources/resources.ts";
import { ReconcileError } from "./errors.ts";

/**
 * Detects name conflicts before anything is created. Objects are force-applied, so without this check the
 * operator would take over another application's object of the same name: that application's clients would be
 * routed to DynamoKV, and its object would be deleted with the cluster.
 */
export class NameCheck {
  readonly #client: KubeClient;
  readonly #caches: ClusterCaches;
  readonly #operator: OperatorInfo;

  constructor(client: KubeClient, caches: ClusterCaches, operator: OperatorInfo) {
    this.#client = client;
    this.#caches = caches;
    this.#operator = operator;
  }

  /**
   * Resolves with the objects whose names the cluster wants but can run without, because only an edit of its spec has
   * asked for them. Rejects with ReconcileError if any other name that it needs is in use, or with ApiError.
   */
  async checkConflicts(observed: ObservedState): Promise<readonly KubernetesObject[]> {
    const { cluster } = observed;
    const budget = disruptionBudget(cluster, { minAvailable: cluster.spec.size });
    const desired: readonly KubernetesObject[] = [
      ...desiredObjects(observed, this.#operator),
      ...(budget === undefined ? [] : [budget]),
      ...futureClaims(observed),
    ];
    const live = await Promise.all(desired.map((object) => this.#getLive(object)));
    const conflicts = live
      .filter((object) => object !== undefined)
      .filter((object) => !belongsToCluster(object, cluster));
    const isOptional = ({ kind }: KubernetesObject): boolean =>
      !["Service", "ConfigMap", "ServiceAccount"].includes(kind!);
    const blocking = conflicts.find((object) => !wasBootstrapped(observed) || !isOptional(object));
    if (blocking !== undefined) throw nameConflictError(blocking, cluster);
    return conflicts;
  }

  /**
   * Falls back to the API server, because the caches can lag and hold only objects with the operator's
   * labels.
   */
  async #getLive(object: KubernetesObject): Promise<KubernetesObject | undefined> {
    const cached = this.#caches.find(object);
    if (cached !== undefined) return cached;
    const { namespace, name } = object.metadata!;
    try {
      const found = await this.#client.get(findResourceKind(object), { namespace: namespace!, name: name! });
      return { ...found, kind: object.kind! };
    } catch (error) {
      if (isNotFound(error)) return undefined;
      throw error;
    }
  }
}

/** Whether the object must not be applied. A StatefulSet that is created would attach the PVCs at once. */
export function isNameTaken({ kind, metadata }: KubernetesObject, observed: ObservedState): boolean {
  const name = metadata!.name!;
  const isNewSet =
    kind === "StatefulSet" && !observed.statefulSets.some((set) => set.metadata?.name === name);
  return (observed.nameConflicts ?? []).some((conflict) =>
    conflict.kind === RESOURCES.claims.kind
      ? isNewSet && ordinalIn(claimName(name), conflict.metadata!.name!) !== undefined
      : conflict.kind === kind && conflict.metadata!.name === name,
  );
}

/** The foreign PVC, if any, that a pod would get as a result of this step. */
export function findClaimInTheWay(
  step: Step,
  { nameConflicts = [], cluster }: ObservedState,
): KubernetesObject | undefined {
  if (step.kind !== "scale_stateful_set" && step.kind !== "replace_stateful_set") return undefined;
  const length = step.kind === "scale_stateful_set" ? step.to : cluster.spec.size;
  const names = Array.from({ length }, (_, ordinal) => claimName(`${step.name}-${ordinal}`));
  return nameConflicts.find(({ metadata }) => names.includes(metadata!.name!));
}

/**
 * Whether the object belongs to the cluster, according to its owner reference. Falls back to its labels,
 * because objects can be orphaned and retained PVCs have no owner.
 */
export function belongsToCluster({ metadata }: KubernetesObject, cluster: DynamoCluster): boolean {
  const owner = metadata?.ownerReferences?.find(({ kind }) => kind === KIND);
  if (owner !== undefined) return owner.name === cluster.metadata.name;
  return Object.entries(objectLabels(cluster)).every(([name, value]) => metadata?.labels?.[name] === value);
}

/**
 * The PVCs that future pods will use. If a PVC with such a name already exists, Kubernetes attaches it to the
 * pod along with any data on it.
 */
function futureClaims({ cluster, statefulSets }: ObservedState): readonly KubernetesObject[] {
  const { apiVersion, kind } = RESOURCES.claims;
  const { namespace } = cluster.metadata;
  return zoneShares(cluster).flatMap(({ statefulSet, nodes }) => {
    const live = statefulSets.find(({ metadata }) => metadata?.name === statefulSet)?.spec?.replicas ?? 0;
    return Array.from({ length: Math.max(0, nodes - live) }, (_, index) => {
      const name = claimName(`${statefulSet}-${live + index}`);
      return { apiVersion, kind, metadata: { namespace, name } };
    });
  });
}

export function nameConflictError(
  { kind, metadata }: KubernetesObject,
  cluster: DynamoCluster,
): ReconcileError {
  const { namespace, name } = cluster.metadata;
  const owner = metadata?.ownerReferences?.find((each) => each.kind === KIND);
  const ownerName = owner === undefined ? "another application" : `DynamoCluster ${owner.name}`;
  const labels = Object.entries(objectLabels(cluster)).map(([label, value]) => `${label}=${value}`);
  // The object may have been created for this cluster on purpose, such as a PVC restored from a snapshot.
  // These labels let the cluster adopt it.
  const labelCommand = `kubectl -n ${namespace} label ${kind} ${metadata?.name} ${labels.join(" ")}`;
  return new ReconcileError(
    "NameConflict",
    `${kind} ${metadata?.name} exists and belongs to ${ownerName}, but this cluster needs the name. It ` +
      `was left alone. Free the name, or create the cluster with a name other than ${name}. If the ` +
      `${kind} was created for this cluster, run \`${labelCommand}\``,
  );
}
