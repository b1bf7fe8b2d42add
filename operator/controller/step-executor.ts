import type { KubernetesObject, V1CronJob, V1Pod } from "@kubernetes/client-node";
import { DECOMMISSIONED_ANNOTATION, HIBERNATED_PODS } from "../api/v1beta1/annotations.ts";
import type { DynamoCluster } from "../api/v1beta1/cluster.ts";
import { ApiError, isConflict } from "../kube/api-connection.ts";
import { type KubeClient, type Preconditions, RESOURCES } from "../kube/client.ts";
import type { EventRecorder } from "../kube/event-recorder.ts";
import type { NodeCredentials, NodeClients } from "../kube/node-clients.ts";
import type { ObservedState } from "../observe/state.ts";
import { findEvictionBlocker } from "../plan/disruption.ts";
import type { Step } from "../plan/step.ts";
import { backupRetryJob, initialRestore } from "../resources/jobs.ts";
import { allShares, backupJobName, computeDigest, formatSelector } from "../resources/metadata.ts";
import { clientService } from "../resources/network.ts";
import { hasDisruptionBudget } from "../resources/resources.ts";
import { statefulSet } from "../resources/statefulset.ts";
import { clusterKey } from "./errors.ts";
import { findClaimInTheWay, nameConflictError } from "./name-check.ts";

/**
 * Executes the planned step and records its event on the cluster. If the step fails, the error propagates and
 * the next reconcile plans again.
 */
export class StepExecutor {
  readonly #client: KubeClient;
  readonly #nodes: NodeClients;
  readonly #events: EventRecorder;

  constructor(client: KubeClient, nodes: NodeClients, events: EventRecorder) {
    this.#client = client;
    this.#nodes = nodes;
    this.#events = events;
  }

  async execute(step: Step, observed: ObservedState, credentials: NodeCredentials): Promise<void> {
    const claim = findClaimInTheWay(step, observed);
    if (claim !== undefined) throw nameConflictError(claim, observed.cluster);
    if (step.kind === "restart_pod" || step.kind === "replace_volume")
      await this.#assertPodsCurrent(observed);
    await this.#perform(step, observed, credentials);
    if (step.event === undefined) return;
    // A step's digest identifies the object or epoch that it acts on. But steps refer to pods by
    // name, so use the pod's UID.
    const pod = "pod" in step ? observed.pods.find(({ metadata }) => metadata?.name === step.pod) : undefined;
    const occurrence = pod?.metadata?.uid ?? computeDigest(step);
    this.#events.record(observed.cluster, { ...step.event, note: step.message }, occurrence);
  }

  async #perform(step: Step, observed: ObservedState, credentials: NodeCredentials): Promise<unknown> {
    const { cluster, pods } = observed;
    const adminClient = (pod: string) =>
      this.#nodes.getClient(clusterKey(cluster), findPod(pods, pod), credentials);
    switch (step.kind) {
      case "none":
      case "wait":
        return undefined;
      case "bootstrap_ring":
        return adminClient(step.via).bootstrapRing({
          clusterId: step.clusterId,
          members: step.members,
          partitions: cluster.spec.partitions,
          replicas: cluster.spec.replication.factor,
        });
      case "adopt_identity":
        return adminClient(step.pod).adoptIdentity({ id: step.id });
      case "forget_nodes": {
        const { nodes, generation, epoch } = step;
        return adminClient(step.via).forgetNodes({ nodes, generation, epoch });
      }
      case "begin_change": {
        const { type, changeId, epoch, joining, leaving } = step;
        return adminClient(step.via).beginRingChange({ type, changeId, epoch, joining, leaving });
      }
      case "cancel_change":
        return adminClient(step.via).cancelRingChange({ changeId: step.changeId });
      case "set_buckets":
        return adminClient(step.via).setBuckets({ epoch: step.epoch, buckets: step.buckets });
      case "begin_restore":
        return this.#create(initialRestore(cluster));
      case "retry_backup": {
        const cronJob = await this.#client.get<V1CronJob>(
          RESOURCES.cronJobs,
          objectName(cluster, backupJobName(cluster)),
        );
        return this.#create(backupRetryJob(cronJob, step.job));
      }
      case "drop_restore":
        return this.#client.delete(RESOURCES.dynamoRestores, objectName(cluster, step.name), {
          preconditions: { uid: step.uid },
        });
      case "admit_clients":
        return this.#client.apply(clientService(cluster, { areClientsBlocked: false }));
      case "restart_pod":
        return this.#restartPods(step, observed);
      case "replace_stateful_set":
        return this.#replaceStatefulSet(step, observed);
      case "delete_stateful_set": {
        const preconditions = { uid: step.uid, resourceVersion: step.resourceVersion };
        return this.#client.delete(RESOURCES.statefulSets, objectName(cluster, step.name), { preconditions });
      }
      case "scale_stateful_set":
        return this.#scale(step, cluster);
      case "expand_claim": {
        const patch = { spec: { resources: { requests: { storage: step.size } } } };
        return this.#client.mergePatch(RESOURCES.claims, objectName(cluster, step.claim), patch);
      }
      case "mark_claim":
        return this.#markClaim(step, cluster);
      case "delete_claim": {
        const preconditions = { uid: step.uid, resourceVersion: step.resourceVersion };
        return this.#client.delete(RESOURCES.claims, objectName(cluster, step.claim), { preconditions });
      }
      case "replace_volume":
        return this.#replaceVolume(step, observed);
    }
  }

  /**
   * Rejects with a conflict if the cache of pods is stale. Otherwise a reconcile that does not yet see the deletion of
   * one broken pod would delete a second one for the same trial of a template.
   */
  async #assertPodsCurrent({ cluster, pods }: ObservedState): Promise<void> {
    const live = await this.#client.list<V1Pod>(RESOURCES.pods, {
      namespace: cluster.metadata.namespace,
      labels: formatSelector(cluster),
    });
    const identify = ({ metadata }: V1Pod): string =>
      `${metadata?.uid} ${metadata?.deletionTimestamp === undefined}`;
    const current = new Set(live.map(identify));
    const stale = pods.find((pod) => !current.has(identify(pod)));
    if (stale !== undefined)
      throw new ApiError(`pod ${stale.metadata?.name} was deleted after it was observed`, { status: 409 });
  }

  /** A conflict means that the object exists already, perhaps from an interrupted reconcile. */
  async #create(object: KubernetesObject, options?: { readonly dryRun: boolean }): Promise<void> {
    try {
      await this.#client.create(object, options);
    } catch (error) {
      if (!isConflict(error)) throw error;
    }
  }

  /** Nothing recreates a pod while its StatefulSet is missing, so the API server must accept the new one first. */
  async #replaceStatefulSet(
    { name, uid }: Extract<Step, { kind: "replace_stateful_set" }>,
    observed: ObservedState,
  ): Promise<void> {
    const { cluster, templates, provenTemplates } = observed;
    const share = allShares(observed).find((each) => each.statefulSet === name)!;
    const template = provenTemplates[name] ?? templates.get(name)!;
    await this.#create(statefulSet(cluster, { share, template, live: undefined }), { dryRun: true });
    await this.#client.delete(RESOURCES.statefulSets, objectName(cluster, name), {
      preconditions: { uid },
      orphan: true,
    });
  }

  /**
   * Evicts the first pod and deletes the rest of its zone, because that eviction uses up the cluster's disruption
   * budget, which also keeps drains out. Without such a budget all are evicted, in case the user has their own. If this
   * is interrupted, the remaining pods restart once the first ones are back.
   */
  async #restartPods(step: Extract<Step, { kind: "restart_pod" }>, observed: ObservedState): Promise<void> {
    const { cluster } = observed;
    for (const [index, { pod, uid, resourceVersion }] of [step, ...step.alongWith].entries()) {
      const preconditions = { uid, resourceVersion };
      if (step.method === "evict" && (index === 0 || !hasDisruptionBudget(cluster)))
        await this.#evict(pod, preconditions, observed);
      else await this.#client.delete(RESOURCES.pods, objectName(cluster, pod), { preconditions });
    }
  }

  /**
   * Healthy pods are evicted rather than deleted, so that the operator and a drain cannot each take one. If the
   * budget allows no eviction at all, no drain can take one, and the planner has checked this particular pod,
   * which is often the reason for the block.
   */
  #evict(pod: string, preconditions: Preconditions, observed: ObservedState): Promise<void> {
    const name = objectName(observed.cluster, pod);
    if (hasDisruptionBudget(observed.cluster) && findEvictionBlocker(observed) !== undefined)
      return this.#client.delete(RESOURCES.pods, name, { preconditions });
    return this.#client.evict(name, preconditions);
  }

  /**
   * Removing pods makes their data unreachable, so the patch is conditional on the StatefulSet being
   * unchanged since it was observed.
   */
  #scale(
    { name, uid, resourceVersion, to, hibernatedPods }: Extract<Step, { kind: "scale_stateful_set" }>,
    cluster: DynamoCluster,
  ): Promise<unknown> {
    const record =
      hibernatedPods === undefined
        ? {}
        : { annotations: { [HIBERNATED_PODS]: hibernatedPods?.toString() ?? null } };
    const patch = { metadata: { uid, resourceVersion, ...record }, spec: { replicas: to } };
    return this.#client.mergePatch(RESOURCES.statefulSets, objectName(cluster, name), patch);
  }

  /** The UID makes the API server reject the patch if the PVC has been replaced in the meantime. */
  #markClaim(
    { claim, uid, node }: Extract<Step, { kind: "mark_claim" }>,
    cluster: DynamoCluster,
  ): Promise<unknown> {
    const patch = { metadata: { uid, annotations: { [DECOMMISSIONED_ANNOTATION]: node } } };
    return this.#client.mergePatch(RESOURCES.claims, objectName(cluster, claim), patch);
  }

  /**
   * Deletes the PVC first; it stays in Terminating until its pod is gone. The pod is then force-deleted,
   * because a lost host never confirms termination.
   *
   * A serving node is evicted first instead. If the disruption budget forbids that, or the operator exits
   * before it has deleted the PVC, the node keeps its volume.
   */
  async #replaceVolume(
    { pod, podUid, isServing, claim, claimUid, claimVersion }: Extract<Step, { kind: "replace_volume" }>,
    observed: ObservedState,
  ): Promise<void> {
    const { cluster } = observed;
    if (isServing) await this.#evict(pod, { uid: podUid! }, observed);
    const claimPreconditions = { uid: claimUid, resourceVersion: claimVersion };
    await this.#client.delete(RESOURCES.claims, objectName(cluster, claim), {
      preconditions: claimPreconditions,
    });
    if (podUid === undefined || isServing) return;
    const preconditions = { uid: podUid };
    await this.#client.delete(RESOURCES.pods, objectName(cluster, pod), { preconditions, graceSeconds: 0 });
  }
}

function objectName({ metadata }: DynamoCluster, name: string) {
  return { namespace: metadata.namespace, name };
}

function findPod(pods: readonly V1Pod[], name: string): V1Pod {
  const pod = pods.find(({ metadata }) => metadata?.name === name);
  if (pod === undefined) throw new TypeError(`planned pod ${name} does not exist`);
  return pod;
}
