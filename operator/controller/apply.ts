import type { KubernetesObject } from "@kubernetes/client-node";
import type { DynamoCluster } from "../api/v1beta1/cluster.ts";
import { isNotFound } from "../kube/api-connection.ts";
import { type KubeClient, type ResourceKind, RESOURCES } from "../kube/client.ts";
import type { ClusterCaches } from "../kube/informer.ts";
import type { ObservedState } from "../observe/state.ts";
import { planDisruptions } from "../plan/disruption.ts";
import { computeDigest, disruptionBudgetName } from "../resources/metadata.ts";
import { type DesiredObject, disruptionBudget } from "../resources/resources.ts";
import { belongsToCluster } from "./name-check.ts";

/**
 * Applies desired objects with server-side apply. Applying is idempotent but costs a request, so an object is
 * reapplied only if its desired or live state has changed since the last apply. An idle cluster therefore
 * causes no requests, and drift is still reverted.
 */
export class ObjectApplier {
  readonly #client: KubeClient;
  readonly #caches: ClusterCaches;
  readonly #applied = new Map<string, { readonly desired: string; readonly live: KubernetesObject }>();

  constructor(client: KubeClient, caches: ClusterCaches) {
    this.#client = client;
    this.#caches = caches;
  }

  /**
   * The caller must first check the name with NameCheck. Rejects with ApiError.
   *
   * @param live the version that `object` was derived from
   */
  async apply(object: DesiredObject, live = this.#caches.find(object)): Promise<void> {
    const key = `${object.kind} ${object.metadata!.namespace}/${object.metadata!.name}`;
    const desired = JSON.stringify(object);
    const previous = this.#applied.get(key);
    if (live !== undefined && previous?.desired === desired && hasSameContent(previous.live, live)) {
      this.#applied.set(key, { desired, live });
      return;
    }
    const result = await this.#client.apply(live === undefined ? object : withPreconditions(object, live));
    this.#applied.set(key, { desired, live: result });
  }

  /**
   * Deletes an object that is no longer desired, unless it belongs to something other than this cluster.
   * Rejects with ApiError.
   */
  async remove(cluster: DynamoCluster, resource: ResourceKind, name: string): Promise<void> {
    const { namespace } = cluster.metadata;
    const live = this.#caches.find({ kind: resource.kind, metadata: { namespace, name } });
    if (live?.metadata?.uid === undefined || !belongsToCluster(live, cluster)) return;
    const preconditions = { uid: live.metadata.uid };
    await this.#client.delete(resource, { namespace, name }, { preconditions }).catch((error: unknown) => {
      if (!isNotFound(error)) throw error;
    });
  }

  /**
   * Evicts the cached state of a deleted cluster. This clears its entire namespace, so the objects of other
   * clusters there are applied once more.
   */
  forget(clusterKey: string): void {
    const namespace = clusterKey.slice(0, clusterKey.indexOf("/"));
    for (const key of this.#applied.keys()) if (key.includes(` ${namespace}/`)) this.#applied.delete(key);
  }
}

/**
 * Makes the apply fail with a conflict if the object has changed since it was observed, or was deleted. Otherwise a
 * reconcile that still finds 3 replicas in its cache, after a scale-up to 4, would apply that and remove the new pod.
 */
function withPreconditions(object: DesiredObject, { metadata }: KubernetesObject): DesiredObject {
  const { uid = "", resourceVersion = "" } = metadata ?? {};
  return { ...object, metadata: { ...object.metadata, uid, resourceVersion } };
}

function hasSameContent(one: KubernetesObject, other: KubernetesObject): boolean {
  return one === other || contentDigest(one) === contentDigest(other);
}

/** Digest of the fields that can drift. Excludes the status and server-managed metadata. */
function contentDigest(object: KubernetesObject): string {
  const { metadata, status: _status, ...rest } = object as KubernetesObject & { status?: unknown };
  const { labels, annotations, ownerReferences } = metadata ?? {};
  return computeDigest({ ...rest, labels, annotations, ownerReferences });
}

/**
 * Keeps each cluster's PodDisruptionBudget in sync with the nodes (operator/plan/disruption.ts).
 */
export class DisruptionBudgets {
  readonly #client: KubeClient;
  readonly #caches: ClusterCaches;
  readonly #applier: ObjectApplier;

  constructor(client: KubeClient, caches: ClusterCaches, applier: ObjectApplier) {
    this.#client = client;
    this.#caches = caches;
    this.#applier = applier;
  }

  /** Rejects with ApiError. */
  async reconcile(observed: ObservedState): Promise<void> {
    const { cluster } = observed;
    const desired = disruptionBudget(cluster, planDisruptions(observed));
    if (desired !== undefined) return this.#applier.apply(desired);
    await this.#applier.remove(cluster, RESOURCES.disruptionBudgets, disruptionBudgetName(cluster));
  }

  /**
   * Updates only the limits of an existing budget, for when the spec must not or cannot be applied. Drains do not
   * pause with the operator. Rejects with ApiError.
   */
  async adjust(observed: ObservedState): Promise<void> {
    const { cluster } = observed;
    const name = { namespace: cluster.metadata.namespace, name: disruptionBudgetName(cluster) };
    const live = this.#caches.disruptionBudgets.get(name.namespace, name.name);
    if (live === undefined || !belongsToCluster(live, cluster)) return;
    const limits = planDisruptions(observed);
    const { minAvailable, unhealthyPodEvictionPolicy } = live.spec ?? {};
    if (computeDigest(limits) !== computeDigest({ minAvailable, unhealthyPodEvictionPolicy }))
      await this.#client.mergePatch(RESOURCES.disruptionBudgets, name, { spec: limits });
  }
}
