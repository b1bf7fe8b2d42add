import type { V1Pod } from "@kubernetes/client-node";
import type { DynamoCluster } from "../api/v1alpha1/cluster.ts";
import { isNotFound, isRefused } from "../kube/api-connection.ts";
import { type KubeClient, RESOURCES } from "../kube/client.ts";
import type { ClusterCaches } from "../kube/informer.ts";
import { backupRuns, type ObservedState, openPod } from "../observe/state.ts";
import { BACKUP_CONTAINER, backupJobName, backupLabels } from "../resources/metadata.ts";
import type { DesiredObject } from "../resources/resources.ts";
import type { ObjectApplier } from "./apply.ts";
import { RefusedPods } from "./diagnose.ts";
import { clusterKey } from "./errors.ts";
import { isOwn } from "./name-check.ts";

type Backups = Pick<ObservedState, "backups" | "openBackup" | "backupPodRefusal">;

/**
 * Manages a cluster's backup CronJob and observes its runs. Pods are listed only when the CronJob has
 * changed, which happens when a Job starts or finishes, and on every reconcile while a Job is active, because
 * its pod may be unable to start.
 */
export class BackupJobs {
  readonly #client: KubeClient;
  readonly #caches: ClusterCaches;
  /** The last observation per cluster, with the CronJob's resourceVersion at that time. */
  readonly #seen = new Map<string, { readonly version: string; readonly found: Backups }>();

  /** The API server's error per cluster, if it rejected the CronJob. */
  readonly #refusals = new Map<string, string>();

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
      this.#refusals.delete(key);
    } catch (error) {
      if (!isRefused(error)) throw error;
      this.#refusals.set(key, error.message);
    }
  }

  refusalOf(cluster: DynamoCluster): string | undefined {
    return this.#refusals.get(clusterKey(cluster));
  }

  /** Returns an empty object if there is no CronJob. Rejects with ApiError. */
  async of(cluster: DynamoCluster): Promise<Backups> {
    const live = this.#live(cluster);
    const version = live?.metadata?.resourceVersion;
    if (version === undefined) return {};
    const key = clusterKey(cluster);
    const seen = this.#seen.get(key);
    const [job] = live?.status?.active ?? [];
    if (seen?.version === version && job === undefined) return seen.found;
    const labels = Object.entries(backupLabels(cluster)).map(([name, value]) => `${name}=${value}`);
    const { namespace } = cluster.metadata;
    const pods = await this.#client.list<V1Pod>(RESOURCES.pods, { namespace, labels: labels.join(",") });
    const openBackup = openPod(pods, BACKUP_CONTAINER);
    const backupPodRefusal =
      job?.uid === undefined || openBackup !== undefined
        ? undefined
        : await new RefusedPods(this.#client).ofJob(namespace, job.uid);
    const found = { backups: backupRuns(pods), openBackup, backupPodRefusal };
    this.#seen.set(key, { version, found });
    return found;
  }

  /** Deletes the CronJob if `spec.backup` is unset. Existing backups are retained. Rejects with ApiError. */
  async removeUnasked(cluster: DynamoCluster): Promise<void> {
    const live = this.#live(cluster);
    if (cluster.spec.backup !== undefined || live?.metadata?.uid === undefined || !isOwn(live, cluster))
      return;
    const name = { namespace: cluster.metadata.namespace, name: backupJobName(cluster) };
    await this.#client
      .delete(RESOURCES.cronJobs, name, { preconditions: { uid: live.metadata.uid } })
      .catch((error: unknown) => {
        if (!isNotFound(error)) throw error;
      });
  }

  forget(key: string): void {
    this.#seen.delete(key);
    this.#refusals.delete(key);
  }

  #live(cluster: DynamoCluster) {
    return this.#caches.cronJobs.get(cluster.metadata.namespace, backupJobName(cluster));
  }
}
