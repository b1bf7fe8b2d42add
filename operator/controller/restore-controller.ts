import type { KubernetesObject, V1Job, V1Pod } from "@kubernetes/client-node";
import type { Log } from "../../common/log.ts";
import type { DynamoCluster } from "../api/v1alpha1/cluster.ts";
import type { DynamoRestore, DynamoRestoreStatus } from "../api/v1alpha1/restore.ts";
import type { Clock } from "../clock.ts";
import { type ApiConnection, isConflict, isNotFound, isRefused } from "../kube/api-connection.ts";
import { type KubeClient, RESOURCES } from "../kube/client.ts";
import type { EventRecorder } from "../kube/event-recorder.ts";
import { ResourceWatcher } from "../kube/informer.ts";
import { endedPods, openPod } from "../observe/state.ts";
import { type ObservedRestore, planRestore, withoutJob } from "../plan/restore.ts";
import { placeOfRestore, restoreJob } from "../resources/jobs.ts";
import { digestOf, RESTORE_CONTAINER } from "../resources/metadata.ts";
import { RefusedPods } from "./diagnose.ts";
import { WorkQueue, type WorkResult } from "./work-queue.ts";

export interface RestoreControllerOptions {
  readonly api: ApiConnection;
  readonly client: KubeClient;
  readonly namespace: string;
  readonly image: string;
  readonly events: EventRecorder;
  readonly clusterOf: (namespace: string, name: string) => DynamoCluster | undefined;
  /** Called when a restore that targets this cluster changes. */
  readonly onChange: (clusterKey: string) => void;
  readonly log: Log;
  readonly clock: Clock;
}

const WORKERS = 2;
/** Poll interval while a restore is pending or running. */
const LOOK_MS = 5_000;
const JOBS = "app.kubernetes.io/name=dynamokv,app.kubernetes.io/component=restore";

/**
 * Reconciles DynamoRestores by creating their Job and reporting its result. A reconcile can be interrupted at
 * any point: the Job is named after the restore, so it is never created twice.
 */
export class RestoreController {
  readonly #options: RestoreControllerOptions;
  readonly #restores: ResourceWatcher<DynamoRestore & KubernetesObject>;
  readonly #jobs: ResourceWatcher<V1Job>;
  readonly #queue: WorkQueue;
  #isComplete = false;

  constructor(options: RestoreControllerOptions) {
    const { api, namespace, clock, log } = options;
    this.#options = options;
    const onTrouble = (message: string): void => log({ level: "warn", event: "watch_failed", message });
    const onChange = ({ metadata }: KubernetesObject): void => {
      if (this.#isComplete) this.#queue.add(`${metadata!.namespace}/${metadata!.name}`);
    };
    const common = { api, namespace, clock, onTrouble, onChange };
    this.#restores = new ResourceWatcher({
      ...common,
      resource: RESOURCES.dynamoRestores,
      onChange: (restore) => {
        onChange(restore);
        if (this.#isComplete) this.#tellCluster(restore as DynamoRestore & KubernetesObject);
      },
    });
    this.#jobs = new ResourceWatcher({ ...common, resource: RESOURCES.jobs, labelSelector: JOBS });
    this.#queue = new WorkQueue({
      workers: WORKERS,
      clock,
      work: (key) => this.#reconcile(key),
      onFailure: (restore, error, retryMs) =>
        log({
          level: "warn",
          event: "reconcile_failed",
          message: `work on restore ${restore} failed: ${String(error)}; will retry in ${retryMs} ms`,
          restore,
          error,
          retryMs,
        }),
    });
  }

  /**
   * Does not wait for the caches to sync, so that clusters are reconciled even if this CRD is not installed.
   */
  start(): void {
    this.#restores.start();
    this.#jobs.start();
    void Promise.all([this.#restores.synced, this.#jobs.synced]).then(() => {
      this.#isComplete = true;
      for (const restore of this.#restores.list()) {
        this.#queue.add(`${restore.metadata.namespace}/${restore.metadata.name}`);
        this.#tellCluster(restore);
      }
    });
  }

  async stop(): Promise<void> {
    this.#restores.stop();
    this.#jobs.stop();
    await this.#queue.stop();
  }

  get queueDepth(): number {
    return this.#queue.depth;
  }

  find(namespace: string, name: string): DynamoRestore | undefined {
    return this.#restores.get(namespace, name);
  }

  /** Whether a restore into this cluster is running. */
  isRestoring({ metadata }: DynamoCluster): boolean {
    return this.#restores
      .list()
      .some(
        (restore) =>
          restore.metadata.namespace === metadata.namespace &&
          restore.spec.cluster === metadata.name &&
          restore.status?.phase === "Running",
      );
  }

  /** `key` is "namespace/name". */
  async #reconcile(key: string): Promise<WorkResult> {
    const [namespace = "", name = ""] = key.split("/");
    const restore = this.#restores.get(namespace, name);
    if (restore === undefined || restore.metadata.deletionTimestamp !== undefined)
      return { againAfterMs: undefined };
    const observed = await this.#observe(restore);
    const plan = planRestore(observed);
    const refusal = plan.makesJob ? await this.#makeJob(observed) : undefined;
    const status = refusal === undefined ? plan.status : withoutJob(observed, refusal);
    await this.#report(restore, status);
    const isOver = status.phase === "Succeeded" || status.phase === "Failed";
    return { againAfterMs: isOver ? undefined : LOOK_MS };
  }

  async #observe(restore: DynamoRestore): Promise<ObservedRestore> {
    const { client, clusterOf } = this.#options;
    const { namespace, name } = restore.metadata;
    const cluster = clusterOf(namespace, restore.spec.cluster);
    // The cache can lag, and a Job that was just created must not be mistaken for a deleted one.
    const job = this.#jobs.get(namespace, name) ?? (await this.#liveJob(restore));
    const pods =
      job === undefined
        ? []
        : await client.list<V1Pod>(RESOURCES.pods, {
            namespace,
            labels: `batch.kubernetes.io/job-name=${name}`,
          });
    const open = openPod(pods, RESTORE_CONTAINER);
    const lacksPod = job !== undefined && open === undefined && restore.status?.phase === "Running";
    return {
      restore,
      cluster,
      hasPlace: cluster !== undefined && placeOfRestore(restore, cluster) !== undefined,
      job,
      endedPods: endedPods(pods, RESTORE_CONTAINER),
      openPod: open,
      podRefusal: lacksPod ? await new RefusedPods(client).ofJob(namespace, job.metadata!.uid!) : undefined,
      now: `${new Date().toISOString().slice(0, 19)}Z`,
    };
  }

  async #liveJob({ metadata: { namespace, name } }: DynamoRestore): Promise<V1Job | undefined> {
    try {
      return await this.#options.client.get<V1Job>(RESOURCES.jobs, { namespace, name });
    } catch (error) {
      if (isNotFound(error)) return undefined;
      throw error;
    }
  }

  /** Returns the API server's error message if it rejects the Job. */
  async #makeJob({ restore, cluster }: ObservedRestore): Promise<string | undefined> {
    const { client, image } = this.#options;
    const job = restoreJob(restore, cluster!, cluster!.spec.image ?? image);
    try {
      await client.create(job!);
    } catch (error) {
      // A conflict means that the Job exists, perhaps from an interrupted reconcile. The next one checks its
      // owner.
      if (isRefused(error)) return error.message;
      if (!isConflict(error)) throw error;
    }
    return undefined;
  }

  async #report(restore: DynamoRestore, status: DynamoRestoreStatus): Promise<void> {
    if (digestOf(status) === digestOf(restore.status)) return;
    const { apiVersion, kind, metadata } = restore;
    // The resourceVersion prevents a late update from landing on a newer restore with the same name. A UID
    // would not work, because the API server ignores it in status updates of custom resources.
    const { namespace, name, resourceVersion } = metadata;
    const object = { apiVersion, kind, metadata: { namespace, name, resourceVersion }, status };
    try {
      await this.#options.client.applyStatus(object);
    } catch (error) {
      // The watch will deliver the newer version and trigger another reconcile.
      if (isConflict(error)) return;
      throw error;
    }
    const event = status.phase === restore.status?.phase ? undefined : EVENTS[status.phase!];
    if (event !== undefined) this.#options.events.record(restore, { ...event, note: status.message ?? "" });
  }

  #tellCluster({ metadata: { namespace }, spec }: DynamoRestore): void {
    this.#options.onChange(`${namespace}/${spec.cluster}`);
  }
}

const EVENTS = {
  Pending: undefined,
  Running: { type: "Normal", reason: "RestoreStarted" },
  Succeeded: { type: "Normal", reason: "RestoreCompleted" },
  Failed: { type: "Warning", reason: "RestoreFailed" },
} as const;
