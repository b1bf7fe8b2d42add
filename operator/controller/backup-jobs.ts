import type { V1CronJob, V1Job, V1Pod } from "@kubernetes/client-node";
import type { DynamoCluster } from "../api/v1beta1/cluster.ts";
import { isConflict, isNotFound, isRejected } from "../kube/api-connection.ts";
import { type KubeClient, RESOURCES } from "../kube/client.ts";
import { type ClusterCaches, filterByCluster } from "../kube/informer.ts";
import {
  activePod,
  type FinishedPod,
  finishedPods,
  type ObservedCronJob,
  type ObservedState,
  toBackupRun,
} from "../observe/state.ts";
import {
  ARCHIVE_CONTAINER,
  archiveJobName,
  archiveLabels,
  BACKUP_CONTAINER,
  backupJobName,
  backupLabels,
  type Labels,
} from "../resources/metadata.ts";
import type { DesiredObject } from "../resources/resources.ts";
import type { ObjectApplier } from "./apply.ts";
import { EventReader } from "./diagnose.ts";
import { clusterKey } from "./errors.ts";
import { belongsToCluster } from "./name-check.ts";

/** One of the CronJobs that `spec.backup` asks for. */
interface Task {
  readonly name: (cluster: DynamoCluster) => string;
  readonly labels: (cluster: DynamoCluster) => Labels;
  readonly container: string;
  readonly isEnabled: (cluster: DynamoCluster) => boolean;
}

const BACKUP: Task = {
  name: backupJobName,
  labels: backupLabels,
  container: BACKUP_CONTAINER,
  isEnabled: ({ spec }) => spec.backup !== undefined,
};
const ARCHIVE: Task = {
  name: archiveJobName,
  labels: archiveLabels,
  container: ARCHIVE_CONTAINER,
  isEnabled: ({ spec }) => spec.backup?.archive !== undefined,
};
const TASKS = [BACKUP, ARCHIVE];

type Runs = Pick<ObservedCronJob, "finished" | "active" | "podError">;

/**
 * Manages a cluster's CronJobs for backups and for the archive, and observes their runs. Pods are listed only when a
 * Job has changed, and on every reconcile while one is active, because its pod may be unable to start.
 */
export class BackupJobs {
  readonly #client: KubeClient;
  readonly #caches: ClusterCaches;
  /** By cluster and then by CronJob, the last observation with the resourceVersions of the Jobs at that time. */
  readonly #cache = new Map<string, Map<string, { readonly version: string; readonly runs: Runs }>>();

  /** By cluster and then by CronJob, the API server's error if it rejected the CronJob. */
  readonly #errors = new Map<string, Map<string, string>>();

  constructor(client: KubeClient, caches: ClusterCaches) {
    this.#client = client;
    this.#caches = caches;
  }

  /**
   * Applies a CronJob. A rejection (of an invalid schedule, for example) is reported only in the condition BackedUp
   * or Archived, so that it does not block the rest of the reconcile. Rejects with any other ApiError.
   */
  async apply(cluster: DynamoCluster, job: DesiredObject, applier: ObjectApplier): Promise<void> {
    const errors = this.#errors.getOrInsert(clusterKey(cluster), new Map());
    try {
      await applier.apply(job);
      errors.delete(job.metadata!.name!);
    } catch (error) {
      if (!isRejected(error)) throw error;
      errors.set(job.metadata!.name!, error.message);
    }
  }

  /** Includes Jobs that were created by hand. Rejects with ApiError. */
  async observe(state: ObservedState): Promise<Partial<ObservedState>> {
    const backup = await this.#observeTask(BACKUP, state);
    if (backup === undefined) return {};
    return {
      backups: backup.finished.map(toBackupRun),
      activeBackup: backup.active,
      backupPodError: backup.podError,
      cronJob: backup.cronJob,
      cronJobError: backup.cronJobError,
      archive: await this.#observeTask(ARCHIVE, state),
    };
  }

  async #observeTask(task: Task, { cluster, now }: ObservedState): Promise<ObservedCronJob | undefined> {
    if (!task.isEnabled(cluster)) return undefined;
    const live = this.#getCronJob(task, cluster);
    return {
      ...(await this.#observeRuns(task, cluster, now)),
      cronJob: live && { isSuspended: live.spec?.suspend === true },
      cronJobError: this.#errors.get(clusterKey(cluster))?.get(task.name(cluster)),
    };
  }

  async #observeRuns(task: Task, cluster: DynamoCluster, now: string): Promise<Runs> {
    const { namespace, creationTimestamp = "" } = cluster.metadata;
    // A Job that was created by hand can outlive a cluster with the same name.
    const isCurrent = ({ metadata }: V1Job | V1Pod): boolean =>
      String(metadata?.creationTimestamp ?? now) >= creationTimestamp;
    const jobs = filterByCluster(this.#caches.backupJobs.list(), cluster).filter(
      (job) => isCurrent(job) && taskOf(job) === task,
    );
    if (jobs.length === 0) return { finished: [] };
    const version = jobs.map(({ metadata }) => metadata?.resourceVersion).join();
    const activeJob = jobs.find(
      (job) => (findCondition(job, "Complete") ?? findCondition(job, "Failed")) === undefined,
    );
    const cache = this.#cache.getOrInsert(clusterKey(cluster), new Map());
    const cached = cache.get(task.name(cluster));
    if (cached?.version === version && activeJob === undefined) return cached.runs;
    const labels = Object.entries(task.labels(cluster)).map(([name, value]) => `${name}=${value}`);
    const listed = await this.#client.list<V1Pod>(RESOURCES.pods, { namespace, labels: labels.join(",") });
    const pods = listed.filter(isCurrent);
    const events = new EventReader(this.#client);
    const warnings = await events.findPodWarnings(pods, now);
    const active = activePod(pods, task.container, { warnings, now });
    const podError =
      activeJob === undefined || active !== undefined
        ? undefined
        : await events.findForJob(namespace, activeJob.metadata!.uid!);
    const finished = [
      ...finishedPods(pods, task.container),
      ...jobs.flatMap((job) => failureWithoutPod(job, pods)),
    ].toSorted((a, b) => (a.finishedAt < b.finishedAt ? 1 : -1));
    const runs = { finished, active, podError };
    cache.set(task.name(cluster), { version, runs });
    return runs;
  }

  /** Deletes the CronJobs that the spec no longer asks for. What they stored is retained. Rejects with ApiError. */
  async removeIfDisabled(cluster: DynamoCluster, applier: ObjectApplier): Promise<void> {
    for (const task of TASKS)
      if (!task.isEnabled(cluster)) await applier.remove(cluster, RESOURCES.cronJobs, task.name(cluster));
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
    for (const task of TASKS) {
      const live = this.#getCronJob(task, cluster);
      if (live === undefined || !belongsToCluster(live, cluster)) continue;
      if ((await findProblem(live.spec?.jobTemplate.spec?.template.spec?.serviceAccountName)) === undefined)
        continue;
      const { namespace = "", name = "", uid = "", resourceVersion = "" } = live.metadata!;
      await this.#client
        .delete(RESOURCES.cronJobs, { namespace, name }, { preconditions: { uid, resourceVersion } })
        .catch((error: unknown) => {
          // A conflict means that the cache lags behind an apply.
          if (!isNotFound(error) && !isConflict(error)) throw error;
        });
    }
  }

  forget(key: string): void {
    this.#cache.delete(key);
    this.#errors.delete(key);
  }

  #getCronJob(task: Task, cluster: DynamoCluster): V1CronJob | undefined {
    return this.#caches.cronJobs.get(cluster.metadata.namespace, task.name(cluster));
  }
}

/** One cache holds the Jobs of both tasks. */
function taskOf({ metadata }: V1Job): Task {
  return metadata?.labels?.["app.kubernetes.io/component"] === "archive" ? ARCHIVE : BACKUP;
}

/** Kubernetes deletes the pods of a Job that exceeds its deadline, and evicted pods may be gone as well. */
function failureWithoutPod(job: V1Job, pods: readonly V1Pod[]): FinishedPod[] {
  const failure = findCondition(job, "Failed");
  const { name = "", uid } = job.metadata!;
  const hasPod = pods.some(({ metadata }) => metadata?.ownerReferences?.some((owner) => owner.uid === uid));
  if (failure === undefined || hasPod) return [];
  const message = failure.message ?? failure.reason ?? "no reason given";
  return [{ pod: name, finishedAt: String(failure.lastTransitionTime), message }];
}

function findCondition({ status }: V1Job, type: string) {
  return status?.conditions?.find((condition) => condition.type === type && condition.status === "True");
}
