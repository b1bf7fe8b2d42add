import type { KubernetesObject } from "@kubernetes/client-node";
import type { DynamoCluster } from "../api/v1alpha1/cluster.ts";
import { isNotFound } from "../kube/api-connection.ts";
import { type KubeClient, type ResourceKind, RESOURCES } from "../kube/client.ts";
import type { ClusterCaches } from "../kube/informer.ts";
import type { ObservedState } from "../observe/state.ts";
import { budgetedNodes } from "../plan/scale.ts";
import { digestOf, disruptionBudgetName } from "../resources/metadata.ts";
import { type DesiredObject, disruptionBudget } from "../resources/resources.ts";
import { isOwn } from "./name-check.ts";

/**
 * Applies what must exist. Repeating an apply is harmless, but it costs a request. So an object is applied
 * again only if the wanted object or the one in the API server has changed since the last time. A cluster at
 * rest costs no requests, and changes that others make are undone.
 */
export class ObjectApplier {
  readonly #client: KubeClient;
  readonly #caches: ClusterCaches;
  readonly #applied = new Map<string, { readonly wanted: string; readonly live: string }>();

  constructor(client: KubeClient, caches: ClusterCaches) {
    this.#client = client;
    this.#caches = caches;
  }

  /** NameCheck must have checked the name before. Rejects with ApiError. */
  async apply(object: DesiredObject): Promise<void> {
    const key = `${object.kind} ${object.metadata!.namespace}/${object.metadata!.name}`;
    const wanted = digestOf(object);
    const live = this.#caches.find(object);
    const before = this.#applied.get(key);
    if (live !== undefined && before?.wanted === wanted && before.live === substanceOf(live)) return;
    const result = await this.#client.apply(live === undefined ? object : asSeen(object, live));
    this.#applied.set(key, { wanted, live: substanceOf(result) });
  }

  /**
   * Deletes an object of the cluster that the spec no longer asks for. If it belongs to somebody else, it
   * stays. Rejects with ApiError.
   */
  async remove(cluster: DynamoCluster, resource: ResourceKind, name: string): Promise<void> {
    const { namespace } = cluster.metadata;
    const live = this.#caches.find({ kind: resource.kind, metadata: { namespace, name } });
    if (live?.metadata?.uid === undefined || !isOwn(live, cluster)) return;
    const preconditions = { uid: live.metadata.uid };
    await this.#client.delete(resource, { namespace, name }, { preconditions }).catch((error: unknown) => {
      if (!isNotFound(error)) throw error;
    });
  }

  /**
   * Forgets the objects of a deleted cluster, and all others in its namespace. Those are applied once more.
   */
  forget(clusterKey: string): void {
    const namespace = clusterKey.slice(0, clusterKey.indexOf("/"));
    for (const key of this.#applied.keys()) if (key.includes(` ${namespace}/`)) this.#applied.delete(key);
  }
}

/**
 * Adds the version that was seen. If the API server has a later one, it refuses the apply as a conflict. What
 * is wanted may follow from what was seen, such as the number of pods of a StatefulSet. Without the version,
 * the apply would undo newer changes.
 */
function asSeen(object: DesiredObject, { metadata }: KubernetesObject): DesiredObject {
  return { ...object, metadata: { ...object.metadata, resourceVersion: metadata?.resourceVersion ?? "" } };
}

/** The parts of an object that others may change: not its status, not its bookkeeping. */
function substanceOf(object: KubernetesObject): string {
  const { metadata, status: _status, ...rest } = object as KubernetesObject & { status?: unknown };
  const { labels, annotations, ownerReferences } = metadata ?? {};
  return digestOf({ ...rest, labels, annotations, ownerReferences });
}

/**
 * Keeps each cluster's disruption budget in step with the ring. It is applied after the nodes were asked and
 * before the next step. So it counts joining nodes before they join.
 */
export class DisruptionBudgets {
  readonly #caches: ClusterCaches;
  readonly #applier: ObjectApplier;

  constructor(caches: ClusterCaches, applier: ObjectApplier) {
    this.#caches = caches;
    this.#applier = applier;
  }

  /** Rejects with ApiError. */
  async keep(observed: ObservedState): Promise<void> {
    const { metadata, spec } = observed.cluster;
    const name = { namespace: metadata.namespace, name: disruptionBudgetName(observed.cluster) };
    const live = this.#caches.disruptionBudgets.get(name.namespace, name.name);
    const nodes = budgetedNodes(observed);
    const wanted = disruptionBudget(observed.cluster, nodes ?? spec.size);
    if (wanted !== undefined) {
      // If no node can tell how many members there are, the existing budget stays.
      if (nodes !== undefined || live === undefined) await this.#applier.apply(wanted);
      return;
    }
    await this.#applier.remove(observed.cluster, RESOURCES.disruptionBudgets, name.name);
  }
}
