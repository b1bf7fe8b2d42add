import type { V1Pod } from "@kubernetes/client-node";
import type { DynamoCluster } from "../api/v1alpha1/cluster.ts";
import { isNotFound, isRejected } from "../kube/api-connection.ts";
import { type KubeClient, RESOURCES } from "../kube/client.ts";
import type { ClusterCaches } from "../kube/informer.ts";
import { backupRuns, type ObservedState, activePod } from "../observe/state.ts";
import { BACKUP_CONTAINER, backupJobName, backupLabels } from "../resources/metadata.ts";
import type { DesiredObject } from "../resources/resources.ts";
import type { ObjectApplier } from "./apply.ts";
import { PodCreationErrors } from "./diagnose.ts";
import { clusterKey } from "./errors.ts";
import { belongsToCluster } from "./name-check.ts";

type BackupState = Pick<ObservedState, "backups" | "activeBackup" | "backupPodError">;

/**
 * Manages a cluster's backup CronJob and observes its runs. Pods are listed only when the CronJob has
 * changed, which happens when a Job starts or finishes, and on every reconcile while a Job is active, because
 * its pod may be unable to start.
 */
export class BackupJobs {
  readonly #client: KubeClient;
  readonly #caches: ClusterCaches;
  /** The last observation per cluster, with the CronJob's resourceVersion at that time. */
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

  getCronJobError(cluster: DynamoCluster): string | undefined {
    return this.#errors.get(clusterKey(cluster));
  }

  /** Returns an empty object if there is no CronJob. Rejects with ApiError. */
  async observe(cluster: DynamoCluster): Promise<BackupState> {
    const live = this.#getCronJob(cluster);
    const version = live?.metadata?.resourceVersion;
    if (version === undefined) return {};
    const key = clusterKey(cluster);
    const cached = this.#cache.get(key);
    const [job] = live?.status?.active ?? [];
    if (cached?.version === version && job === undefined) return cached.state;
    const labels = Object.entries(backupLabels(cluster)).map(([name, value]) => `${name}=${value}`);
    const { namespace } = cluster.metadata;
    const pods = await this.#client.list<V1Pod>(RESOURCES.pods, { namespace, labels: labels.join(",") });
    const activeBackup = activePod(pods, BACKUP_CONTAINER);
    const backupPodError =
      job?.uid === undefined || activeBackup !== undefined
        ? undefined
        : await new PodCreationErrors(this.#client).findForJob(namespace, job.uid);
    const state = { backups: backupRuns(pods), activeBackup, backupPodError };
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

  forget(key: string): void {
    this.#cache.delete(key);
    this.#errors.delete(key);
  }

  #getCronJob(cluster: DynamoCluster) {
    return this.#caches.cronJobs.get(cluster.metadata.namespace, backupJobName(cluster));
  }
}
