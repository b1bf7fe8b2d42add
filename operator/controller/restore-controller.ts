import type { KubernetesObject, V1ConfigMap, V1Job, V1Pod } from "@kubernetes/client-node";
import type { Log } from "../../common/log.ts";
import type { DynamoCluster } from "../api/v1beta1/cluster.ts";
import type { DynamoRestore, DynamoRestoreStatus } from "../api/v1beta1/restore.ts";
import { type Clock, timestamp } from "../clock.ts";
import { type ApiConnection, ApiError, isConflict, isNotFound, isRejected } from "../kube/api-connection.ts";
import { type KubeClient, RESOURCES } from "../kube/client.ts";
import type { CrdCheck } from "../kube/crd-check.ts";
import type { EventRecorder } from "../kube/event-recorder.ts";
import { Informer } from "../kube/informer.ts";
import type { PolledCache } from "../kube/polled-cache.ts";
import { type ActivePod, finishedPods, activePod } from "../observe/state.ts";
import { type ObservedRestore, planRestore, jobRejectedStatus } from "../plan/restore.ts";
import { resolveRestoreLocation, restoreAccountName, restoreJob } from "../resources/jobs.ts";
import { computeDigest, RESTORE_CONTAINER } from "../resources/metadata.ts";
import type { OperatorInfo } from "../resources/resources.ts";
import { readProvenTemplates } from "../resources/statefulset.ts";
import { EventReader } from "./diagnose.ts";
import { findAccountProblem } from "./service-account.ts";
import { WorkQueue, type WorkResult } from "./work-queue.ts";

export interface RestoreControllerOptions {
  readonly api: ApiConnection;
  readonly client: KubeClient;
  readonly polled: PolledCache;
  readonly crds: CrdCheck;
  readonly operator: OperatorInfo;
  readonly events: EventRecorder;
  readonly getCluster: (namespace: string, name: string) => DynamoCluster | undefined;
  /** The ConfigMap in which a cluster keeps its proven pod templates. */
  readonly getConfigMap: (cluster: DynamoCluster) => V1ConfigMap | undefined;
  /** Called when a restore that targets this cluster changes. */
  readonly onChange: (clusterKey: string) => void;
  readonly log: Log;
  readonly clock: Clock;
}

const WORKERS = 2;
/** Poll interval while a restore is pending or running. */
const POLL_INTERVAL_MS = 5_000;
const JOB_SELECTOR = "app.kubernetes.io/name=dynamokv,app.kubernetes.io/component=restore";

/**
 * Reconciles DynamoRestores by creating their Job and reporting its result. A reconcile can be interrupted at
 * any point: the Job is named after the restore, so it is never created twice.
 */
export class RestoreController {
  readonly #options: RestoreControllerOptions;
  readonly #restores: Informer<DynamoRestore & KubernetesObject>;
  readonly #jobs: Informer<V1Job>;
  readonly #queue: WorkQueue;
  #hasSynced = false;

  constructor(options: RestoreControllerOptions) {
    const { api, operator, clock, log } = options;
    this.#options = options;
    const onError = (message: string): void => log({ level: "warn", event: "watch_failed", message });
    const onChange = ({ metadata }: KubernetesObject): void => {
      if (this.#hasSynced) this.#queue.add(`${metadata!.namespace}/${metadata!.name}`);
    };
    const common = { api, namespaces: operator.watchNamespaces, clock, onError, onChange };
    this.#restores = new Informer({
      ...common,
      resource: RESOURCES.dynamoRestores,
      onChange: (restore) => {
        onChange(restore);
        if (this.#hasSynced) this.#notifyCluster(restore as DynamoRestore & KubernetesObject);
      },
    });
    this.#jobs = new Informer({ ...common, resource: RESOURCES.jobs, labelSelector: JOB_SELECTOR });
    this.#queue = new WorkQueue({
      workers: WORKERS,
      clock,
      work: (key) => this.#reconcile(key),
      onFailure: (restore, error, retryMs) =>
        log({
          level: "warn",
          event: "reconcile_failed",
          message: `failed to reconcile restore ${restore}: ${String(error)}; retrying in ${retryMs} ms`,
          restore,
          error,
          retryMs,
        }),
    });
  }

  start(): void {
    this.#restores.start();
    this.#jobs.start();
    void Promise.all([this.#restores.synced, this.#jobs.synced]).then(() => {
      this.#hasSynced = true;
      for (const restore of this.#restores.list()) {
        this.#queue.add(`${restore.metadata.namespace}/${restore.metadata.name}`);
        this.#notifyCluster(restore);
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
          restore.spec.cluster.name === metadata.name &&
          restore.status?.phase === "Running",
      );
  }

  /** `key` is "namespace/name". */
  async #reconcile(key: string): Promise<WorkResult> {
    const [namespace = "", name = ""] = key.split("/");
    const restore = this.#restores.get(namespace, name);
    if (restore === undefined || restore.metadata.deletionTimestamp !== undefined)
      return { requeueAfterMs: undefined };
    // The cluster's status reports the problem.
    if (this.#options.crds.problem !== undefined) return { requeueAfterMs: POLL_INTERVAL_MS };
    if (isFinished(restore.status)) return { requeueAfterMs: undefined };
    try {
      return await this.#advance(restore);
    } catch (error) {
      const message = `the operator failed to reconcile this restore and is retrying: ${String(error)}`;
      this.#warn(restore, message);
      await this.#updateStatus(restore, {
        ...restore.status,
        phase: restore.status?.phase ?? "Pending",
        message,
      });
      throw error;
    }
  }

  async #advance(restore: DynamoRestore): Promise<WorkResult> {
    const observed = await this.#observe(restore);
    const plan = planRestore(observed);
    const jobError = plan.shouldCreateJob ? await this.#createJob(observed) : undefined;
    const status = jobError === undefined ? plan.status : jobRejectedStatus(observed, jobError);
    await this.#updateStatus(restore, status);
    if (isFinished(status)) return { requeueAfterMs: undefined };
    const problem = jobError ?? observed.accountProblem ?? observed.podError ?? observed.activePod?.problem;
    if (problem !== undefined) this.#warn(restore, status.message!);
    return { requeueAfterMs: POLL_INTERVAL_MS };
  }

  #warn(restore: DynamoRestore, note: string): void {
    this.#options.events.record(restore, { type: "Warning", reason: "RestoreStalled", note });
  }

  async #observe(restore: DynamoRestore): Promise<ObservedRestore> {
    const { client, getCluster } = this.#options;
    const { namespace, name } = restore.metadata;
    const cluster = getCluster(namespace, restore.spec.cluster.name);
    // The cache can lag, and a Job that was just created must not be mistaken for a deleted one.
    const job = this.#jobs.get(namespace, name) ?? (await this.#fetchJob(restore));
    const pods =
      job === undefined
        ? []
        : await client.list<V1Pod>(RESOURCES.pods, {
            namespace,
            labels: `batch.kubernetes.io/job-name=${name}`,
          });
    const now = timestamp(this.#options.clock);
    const events = new EventReader(client);
    const active = activePod(pods, RESTORE_CONTAINER, {
      warnings: await events.findPodWarnings(pods, now),
      now,
    });
    const lacksPod = job !== undefined && active === undefined && restore.status?.phase === "Running";
    return {
      restore,
      cluster,
      hasLocation: cluster !== undefined && resolveRestoreLocation(restore, cluster) !== undefined,
      accountProblem:
        cluster === undefined || job !== undefined
          ? undefined
          : await findAccountProblem(cluster, restoreAccountName(restore, cluster), this.#options),
      job,
      finishedPods: finishedPods(pods, RESTORE_CONTAINER),
      activePod: active,
      log: active && (await this.#readLog(namespace, active)),
      podError: lacksPod ? await events.findForJob(namespace, job.metadata!.uid!) : undefined,
      now,
    };
  }

  /** The log supplies only the progress, so a pod that is starting or a host that is down must not fail the reconcile. */
  async #readLog(namespace: string, { pod }: ActivePod): Promise<string | undefined> {
    try {
      return await this.#options.client.tailLog({ namespace, name: pod }, RESTORE_CONTAINER);
    } catch (error) {
      if (error instanceof ApiError) return undefined;
      throw error;
    }
  }

  async #fetchJob({ metadata: { namespace, name } }: DynamoRestore): Promise<V1Job | undefined> {
    try {
      return await this.#options.client.get<V1Job>(RESOURCES.jobs, { namespace, name });
    } catch (error) {
      if (isNotFound(error)) return undefined;
      throw error;
    }
  }

  /** Returns the API server's error message if it rejects the Job. */
  async #createJob({ restore, cluster }: ObservedRestore): Promise<string | undefined> {
    const { client, operator, getConfigMap } = this.#options;
    // The image in the spec may be on trial, and a Job that cannot pull it would outlast the correction.
    const [proven] = Object.values(readProvenTemplates(getConfigMap(cluster!), [], []));
    const image = proven?.template.spec!.containers[0]!.image ?? cluster!.spec.image ?? operator.image;
    const job = restoreJob(restore, cluster!, image);
    try {
      await client.create(job!);
    } catch (error) {
      // A conflict means that the Job exists, perhaps from an interrupted reconcile. The next one checks its
      // owner.
      if (isRejected(error)) return error.message;
      if (!isConflict(error)) throw error;
    }
    return undefined;
  }

  async #updateStatus(restore: DynamoRestore, status: DynamoRestoreStatus): Promise<void> {
    if (computeDigest(status) === computeDigest(restore.status)) return;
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

  #notifyCluster({ metadata: { namespace }, spec }: DynamoRestore): void {
    this.#options.onChange(`${namespace}/${spec.cluster.name}`);
  }
}

function isFinished(status: DynamoRestoreStatus | undefined): boolean {
  return status?.phase === "Succeeded" || status?.phase === "Failed";
}

const EVENTS = {
  Pending: undefined,
  Running: { type: "Normal", reason: "RestoreStarted" },
  Succeeded: { type: "Normal", reason: "RestoreCompleted" },
  Failed: { type: "Warning", reason: "RestoreFailed" },
} as const;
