import type { V1Job, V1Pod } from "@kubernetes/client-node";
import type { DynamoCluster } from "../api/v1beta1/cluster.ts";
import { isConflict, isNotFound, isRejected } from "../kube/api-connection.ts";
import { type KubeClient, RESOURCES } from "../kube/client.ts";
import { type ClusterCaches, filterByCluster } from "../kube/informer.ts";
import { type BackupRun, backupRuns, type ObservedState, activePod } from "../observe/state.ts";
import { BACKUP_CONTAINER, backupJobName, backupLabels } from "../resources/metadata.ts";
import type { DesiredObject } from "../resources/resources.ts";
import type { ObjectApplier } from "./apply.ts";
import { EventReader } from "./diagnose.ts";
import { clusterKey } from "./errors.ts";
import { belongsToCluster } from "./name-check.ts";

type BackupState = Pick<ObservedState, "backups" | "activeBackup" | "backupPodError">;

/**
 * Manages a cluster's backup CronJob and observes its runs. Pods are listed only when a Job has changed, and on
 * every reconcile while one is active, because its pod may be unable to start.
 */
export class BackupJobs {
  readonly #client: KubeClient;
  readonly #caches: ClusterCaches;
  /** The last observation per cluster, with the resourceVersions of its Jobs at that time. */
  readonly #cache = new Map<string, { readonly version: string; readonly state: BackupState }>();

  /** The API server's error per cluster, if it rejected the CronJob. */
  readonly #errors = new Map<string, string>();

  constructor(client: KubeClient, caches: ClusterCaches) {
    this.#client = client;
    this.#caches = caches;
  }

  /**
   * Applies the CronJob. A rejection (of an invalid schedule, for example) is reported only in the BackedUp
   * condition, so that it does not block the rest of the reconcile. Rejects with any other ApiError.
   */
  async apply(cluster: DynamoCluster, job: DesiredObject, applier: ObjectApplier): Promise<void> {
    const key = clusterKey(cluster);
    try {
      await applier.apply(job);
      this.#errors.delete(key);
    } catch (error) {
      if (!isRejected(error)) throw error;
      this.#errors.set(key, error.message);
    }
  }

  /** Includes Jobs that were created by hand. Rejects with ApiError. */
  async observe({
    cluster,
    now,
  }: ObservedState): Promise<BackupState & Pick<ObservedState, "cronJob" | "cronJobError">> {
    if (cluster.spec.backup === undefined) return {};
    const live = this.#getCronJob(cluster);
    return {
      ...(await this.#observeRuns(cluster, now)),
      cronJob: live && { isSuspended: live.spec?.suspend === true },
      cronJobError: this.#errors.get(clusterKey(cluster)),
    };
  }

  async #observeRuns(cluster: DynamoCluster, now: string): Promise<BackupState> {
    const { namespace, creationTimestamp = "" } = cluster.metadata;
    // A Job that was created by hand can outlive a cluster with the same name.
    const isCurrent = ({ metadata }: V1Job | V1Pod): boolean =>
      String(metadata?.creationTimestamp ?? now) >= creationTimestamp;
    const jobs = filterByCluster(this.#caches.backupJobs.list(), cluster).filter(isCurrent);
    if (jobs.length === 0) return {};
    const version = jobs.map(({ metadata }) => metadata?.resourceVersion).join();
    const active = jobs.find(
      (job) => (findCondition(job, "Complete") ?? findCondition(job, "Failed")) === undefined,
    );
    const key = clusterKey(cluster);
    const cached = this.#cache.get(key);
    if (cached?.version === version && active === undefined) return cached.state;
    const labels = Object.entries(backupLabels(cluster)).map(([name, value]) => `${name}=${value}`);
    const listed = await this.#client.list<V1Pod>(RESOURCES.pods, { namespace, labels: labels.join(",") });
    const pods = listed.filter(isCurrent);
    const events = new EventReader(this.#client);
    const warnings = await events.findPodWarnings(pods, now);
    const activeBackup = activePod(pods, BACKUP_CONTAINER, { warnings, now });
    const backupPodError =
      active === undefined || activeBackup !== undefined
        ? undefined
        : await events.findForJob(namespace, active.metadata!.uid!);
    const runs = [...backupRuns(pods), ...jobs.flatMap((job) => failureWithoutPod(job, pods))];
    const backups = runs.toSorted((a, b) => (a.finishedAt < b.finishedAt ? 1 : -1));
    const state = { backups, activeBackup, backupPodError };
    this.#cache.set(key, { version, state });
    return state;
  }

  /** Deletes the CronJob if `spec.backup` is unset. Existing backups are retained. Rejects with ApiError. */
  async removeIfDisabled(cluster: DynamoCluster): Promise<void> {
    const live = this.#getCronJob(cluster);
    if (
      cluster.spec.backup !== undefined ||
      live?.metadata?.uid === undefined ||
      !belongsToCluster(live, cluster)
    )
      return;
    const name = { namespace: cluster.metadata.namespace, name: backupJobName(cluster) };
    await this.#client
      .delete(RESOURCES.cronJobs, name, { preconditions: { uid: live.metadata.uid } })
      .catch((error: unknown) => {
        if (!isNotFound(error)) throw error;
      });
  }

  /**
   * Deletes a CronJob that still runs as a ServiceAccount that it may not use. Applying the CronJob normally
   * removes the account, but the cluster's author can prevent that, by pausing the cluster or with a spec that
   * the API server rejects. Rejects with ApiError.
   */
  async removeIfRevoked(
    cluster: DynamoCluster,
    findProblem: (account: string | undefined) => Promise<string | undefined>,
  ): Promise<void> {
    const live = this.#getCronJob(cluster);
    if (live === undefined || !belongsToCluster(live, cluster)) return;
    if ((await findProblem(live.spec?.jobTemplate.spec?.template.spec?.serviceAccountName)) === undefined)
      return;
    const { namespace = "", name = "", uid = "", resourceVersion = "" } = live.metadata!;
    await this.#client
      .delete(RESOURCES.cronJobs, { namespace, name }, { preconditions: { uid, resourceVersion } })
      .catch((error: unknown) => {
        // A conflict means that the cache lags behind an apply.
        if (!isNotFound(error) && !isConflict(error)) throw error;
      });
  }

  forget(key: string): void {
    this.#cache.delete(key);
    this.#errors.delete(key);
  }

  #getCronJob(cluster: DynamoCluster) {
    return this.#caches.cronJobs.get(cluster.metadata.namespace, backupJobName(cluster));
  }
}

/** Kubernetes deletes the pods of a Job that exceeds its deadline, and evicted pods may be gone as well. */
function failureWithoutPod(job: V1Job, pods: readonly V1Pod[]): BackupRun[] {
  const failure = findCondition(job, "Failed");
  const { name = "", uid } = job.metadata!;
  const hasPod = pods.some(({ metadata }) => metadata?.ownerReferences?.some((owner) => owner.uid === uid));
  if (failure === undefined || hasPod) return [];
  const message = failure.message ?? failure.reason ?? "no reason given";
  return [{ pod: name, finishedAt: String(failure.lastTransitionTime), summary: undefined, message }];
}

function findCondition({ status }: V1Job, type: string) {
  return status?.conditions?.find((condition) => condition.type === type && condition.status === "True");
}
