import type { V1PersistentVolumeClaim, V1StatefulSet } from "@kubernetes/client-node";
import { parseQuantity } from "../api/quantity.ts";
import { LAYOUT_ANNOTATION, SPEC_SIZE } from "../api/v1beta1/annotations.ts";
import type { DynamoCluster } from "../api/v1beta1/cluster.ts";
import { ApiError, isConflict } from "../kube/api-connection.ts";
import { type KubeClient, RESOURCES } from "../kube/client.ts";
import type { ClusterCaches } from "../kube/informer.ts";
import type { PolledCache } from "../kube/polled-cache.ts";
import { wasBootstrapped } from "../observe/members.ts";
import { isPastSettling } from "../observe/pod-problems.ts";
import { buildNodeViews, isUnbound, type ObservedState } from "../observe/state.ts";
import { findRingMismatch, layoutRecord } from "../plan/adoption.ts";
import { findTrial } from "../plan/canary.ts";
import { holdsBackTemplate } from "../plan/next-step.ts";
import { expectedPods } from "../plan/pods.ts";
import { isNodeClaim } from "../plan/volumes.ts";
import { inheritedPatch, networkPolicyName, ownerReference } from "../resources/metadata.ts";
import { desiredObjects, type OperatorInfo } from "../resources/resources.ts";
import { DisruptionBudgets, ObjectApplier } from "./apply.ts";
import type { BackupJobs } from "./backup-jobs.ts";
import { ReconcileError } from "./errors.ts";
import { isNameTaken, nameConflictError } from "./name-check.ts";
import type { ClusterSecrets } from "./secrets.ts";
import { findAccountProblem } from "./service-account.ts";

interface ClusterObjectsDeps {
  readonly client: KubeClient;
  readonly caches: ClusterCaches;
  readonly polled: PolledCache;
  readonly operator: OperatorInfo;
}

/** Runs a write, and resolves with whether it succeeded. */
type Attempt = (write: () => Promise<unknown>) => Promise<boolean>;

/**
 * Keeps a cluster's Kubernetes objects in line with its spec. Each object is written independently, so one that the
 * API server rejects delays only what depends on it.
 */
export class ClusterObjects {
  readonly #deps: ClusterObjectsDeps;
  readonly #applier: ObjectApplier;
  readonly #backups: BackupJobs;
  readonly #secrets: ClusterSecrets;
  readonly budgets: DisruptionBudgets;

  constructor(deps: ClusterObjectsDeps, backups: BackupJobs, secrets: ClusterSecrets) {
    this.#secrets = secrets;
    this.#deps = deps;
    this.#backups = backups;
    this.#applier = new ObjectApplier(deps.client, deps.caches);
    this.budgets = new DisruptionBudgets(deps.client, deps.caches, this.#applier);
  }

  /**
   * Resolves with the error of the first object that could not be written, if any. Rejects with ApiError after a
   * conflict, which means that `observed` is stale, or if the API server is unreachable.
   */
  async apply(
    observed: ObservedState,
  ): Promise<{ error: Error | undefined; areStatefulSetsApplied: boolean }> {
    const { cluster, nameConflicts = [] } = observed;
    const errors: Error[] = nameConflicts.map((object) => nameConflictError(object, cluster));
    const attempt: Attempt = (write) =>
      write().then(
        () => true,
        (error: unknown) => {
          const isOwnFault =
            error instanceof ApiError
              ? !isConflict(error) && error.status !== 0
              : error instanceof ReconcileError;
          if (!isOwnFault) throw error;
          errors.push(error as Error);
          return false;
        },
      );
    // The budget comes first, because drains do not wait, and it must count new nodes before the next step lets them join.
    if (
      !nameConflicts.some(({ kind }) => kind === "PodDisruptionBudget") &&
      !(await attempt(() => this.budgets.reconcile(observed)))
    )
      await attempt(() => this.budgets.adjust(observed));
    const trial = findTrial(observed, buildNodeViews(observed, expectedPods(observed)));
    const trialState = trial && { isHeldBack: holdsBackTemplate(observed, trial) };
    let areStatefulSetsApplied = true;
    for (const object of desiredObjects(observed, this.#deps.operator, trialState)) {
      if (isNameTaken(object, observed)) continue;
      if (object.kind === "CronJob") await attempt(() => this.#backups.apply(cluster, object, this.#applier));
      else if (object.kind !== "StatefulSet") await attempt(() => this.#applier.apply(object));
      // A new cluster gets StatefulSets only if no earlier write failed, or its pods could start without a NetworkPolicy.
      else if (errors.length === 0 || wasBootstrapped(observed) || observed.statefulSets.length > 0)
        areStatefulSetsApplied =
          (await this.#applyStatefulSet(object as V1StatefulSet, observed, attempt)) &&
          areStatefulSetsApplied;
    }
    await attempt(() => this.#secrets.updateMetadata(cluster));
    await attempt(() => this.#backups.removeIfDisabled(cluster, this.#applier));
    if (!cluster.spec.network.policy)
      await attempt(() =>
        this.#applier.remove(cluster, RESOURCES.networkPolicies, networkPolicyName(cluster)),
      );
    for (const claim of observed.claims) {
      // Skip a PVC that is being bound. A patch would conflict with the scheduler's, whose retry
      // may put two pods on one host.
      const isBeingBound =
        isUnbound(claim) && !isPastSettling(claim.metadata?.creationTimestamp, observed.now);
      if (!isNodeClaim(claim.metadata!.name!, observed) || isBeingBound) continue;
      await attempt(() => this.#reconcileClaim(claim, cluster));
      await attempt(() => this.#recordSize(claim, cluster));
    }
    await attempt(() => this.#recordLayout(observed));
    return { error: errors[0], areStatefulSetsApplied };
  }

  forget(clusterKey: string): void {
    this.#applier.forget(clusterKey);
  }

  /**
   * Resolves with false if the StatefulSet is rejected. It then gets the proven template, so that pods are still
   * recreated.
   */
  async #applyStatefulSet(
    desired: V1StatefulSet,
    observed: ObservedState,
    attempt: Attempt,
  ): Promise<boolean> {
    const { cluster, statefulSets, provenTemplates } = observed;
    const name = desired.metadata!.name!;
    const live = statefulSets.find(({ metadata }) => metadata?.name === name);
    // It is still being deleted, or has appeared since it was observed.
    if (live === undefined && this.#deps.caches.find(desired) !== undefined) return true;
    const write = async (set: V1StatefulSet): Promise<void> => {
      const problem = await findAccountProblem(
        cluster,
        set.spec!.template.spec!.serviceAccountName,
        this.#deps,
      );
      if (problem !== undefined)
        throw new ReconcileError("ServiceAccountNotAllowed", `pod.serviceAccountName: ${problem}`);
      await this.#applier.apply(set, live);
    };
    if (await attempt(() => write(desired))) return true;
    if (provenTemplates[name] === undefined) return false;
    // The mistake may also be in the metadata.
    const { inheritedMetadata: _, ...spec } = cluster.spec;
    const fallback = desiredObjects({ ...observed, cluster: { ...cluster, spec } }, this.#deps.operator, {
      isHeldBack: true,
    });
    await attempt(() =>
      write(
        fallback.find(
          ({ kind, metadata }) => kind === desired.kind && metadata!.name === name,
        ) as V1StatefulSet,
      ),
    );
    return false;
  }

  /**
   * Updates the PVC's inherited metadata, and makes the cluster its owner only if reclaimPolicy is Delete, so
   * that it is garbage collected with it.
   */
  async #reconcileClaim({ metadata }: V1PersistentVolumeClaim, cluster: DynamoCluster): Promise<void> {
    const owners = metadata?.ownerReferences ?? [];
    const isOwned = owners.some(({ uid }) => uid === cluster.metadata.uid);
    const mustBeOwned = cluster.spec.storage.reclaimPolicy === "Delete";
    const inherited = inheritedPatch(cluster, metadata, cluster.spec.storage);
    if (isOwned === mustBeOwned && inherited === undefined) return;
    const others = owners.filter(({ kind }) => kind !== cluster.kind);
    const ownerReferences = mustBeOwned ? [...others, ownerReference(cluster)] : others;
    // Change the owner first and in a separate patch, so that a rejected label cannot keep a volume from being retained.
    const patch = { metadata: isOwned === mustBeOwned ? inherited : { ownerReferences } };
    const name = { namespace: cluster.metadata.namespace, name: metadata!.name! };
    await this.#deps.client.mergePatch(RESOURCES.claims, name, patch);
  }

  /** Records the largest `storage.size` so far, so that `isOversized` can tell a lowered size from a manual expansion. */
  async #recordSize({ metadata }: V1PersistentVolumeClaim, { spec }: DynamoCluster): Promise<void> {
    const size = String(spec.storage.size);
    if (parseQuantity(metadata?.annotations?.[SPEC_SIZE] ?? "0") >= parseQuantity(size)) return;
    const name = { namespace: metadata!.namespace!, name: metadata!.name! };
    const patch = { metadata: { uid: metadata!.uid, annotations: { [SPEC_SIZE]: size } } };
    await this.#deps.client.mergePatch(RESOURCES.claims, name, patch);
  }

  /** Lets a later cluster with this name be compared with the volumes (operator/plan/adoption.ts). */
  async #recordLayout(observed: ObservedState): Promise<void> {
    const { cluster } = observed;
    const record = layoutRecord(cluster);
    for (const { claim, report } of buildNodeViews(observed, expectedPods(observed))) {
      if (claim === undefined || claim.metadata?.annotations?.[LAYOUT_ANNOTATION] === record) continue;
      if (report?.ring === undefined || findRingMismatch(cluster, report.ring) !== undefined) continue;
      const name = { namespace: cluster.metadata.namespace, name: claim.metadata!.name! };
      const patch = { metadata: { annotations: { [LAYOUT_ANNOTATION]: record } } };
      await this.#deps.client.mergePatch(RESOURCES.claims, name, patch);
    }
  }
}
