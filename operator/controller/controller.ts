import type { Log } from "../../common/log.ts";
import { CLUSTER_LABEL } from "../api/v1alpha1/annotations.ts";
import type { DynamoCluster } from "../api/v1alpha1/cluster.ts";
import { type Clock, processClock } from "../clock.ts";
import type { ApiConnection } from "../kube/api-connection.ts";
import type { KubeClient } from "../kube/client.ts";
import { EventRecorder } from "../kube/event-recorder.ts";
import { ClusterCaches } from "../kube/informer.ts";
import { NodeInquiry } from "../kube/node-inquiry.ts";
import { clusterKey } from "./errors.ts";
import { Reconciler } from "./reconciler.ts";
import { RestoreController } from "./restore-controller.ts";
import { WorkQueue } from "./work-queue.ts";

/**
 * What runs while this operator leads: copies of the API server's objects, and a queue of clusters that need
 * work. Every cluster is also checked every five minutes. So a change that was missed is found then.
 */
export interface ControllerOptions {
  readonly api: ApiConnection;
  readonly client: KubeClient;
  readonly watchNamespace: string;
  readonly identity: string;
  readonly image: string;
  /** Of the operator itself. */
  readonly namespace: string;
  readonly log: Log;
  readonly clock?: Clock;
  readonly nodes?: NodeInquiry;
}

const WORKERS = 4;
const RESYNC_MS = 300_000;

export class Controller {
  readonly #caches: ClusterCaches;
  readonly #queue: WorkQueue;
  readonly #restores: RestoreController;
  readonly #nodes: NodeInquiry;
  #resync: NodeJS.Timeout | undefined;
  #complete = false;

  constructor({
    api,
    client,
    watchNamespace,
    identity,
    image,
    namespace,
    log,
    clock = processClock,
    nodes = new NodeInquiry(),
  }: ControllerOptions) {
    this.#nodes = nodes;
    this.#caches = new ClusterCaches({
      api,
      namespace: watchNamespace,
      // Work begins when all lists are complete. Before that, a pod that is not listed yet would count as
      // missing.
      onChange: (key) => {
        if (this.#complete) this.#queue.add(key);
      },
      onTrouble: (message) => log({ level: "warn", event: "watch_failed", message }),
      clock,
    });
    const events = new EventRecorder(client, identity, (message) =>
      log({ level: "warn", event: "event_dropped", message }),
    );
    this.#restores = new RestoreController({
      api,
      client,
      namespace: watchNamespace,
      image,
      events,
      clusterOf: (place, name) => this.#caches.clusters.get(place, name),
      onChange: (key) => this.#queue.add(key),
      log,
      clock,
    });
    const reconciler = new Reconciler({
      client,
      caches: this.#caches,
      restores: this.#restores,
      nodes: this.#nodes,
      events,
      operator: { image, namespace },
      log,
      clock,
    });
    this.#queue = new WorkQueue({
      workers: WORKERS,
      clock,
      work: (key) => reconciler.reconcile(key),
      onFailure: (cluster, error, retryMs) =>
        log({
          level: "warn",
          event: "reconcile_failed",
          message: `work on cluster ${cluster} failed: ${String(error)}; will retry in ${retryMs} ms`,
          cluster,
          error,
          retryMs,
        }),
    });
  }

  async start(): Promise<void> {
    await this.#caches.start();
    this.#complete = true;
    this.#restores.start();
    this.#addAll();
    this.#resync = setInterval(() => this.#addAll(), RESYNC_MS);
  }

  async stop(): Promise<void> {
    clearInterval(this.#resync);
    this.#caches.stop();
    await Promise.all([this.#queue.stop(), this.#restores.stop()]);
    this.#nodes.close();
  }

  /** Milliseconds since the quietest watch last heard from the API server. */
  staleMs(): number {
    return this.#caches.staleMs();
  }

  get queueDepth(): number {
    return this.#queue.depth + this.#restores.queueDepth;
  }

  get clusters(): readonly DynamoCluster[] {
    return this.#caches.clusters.list();
  }

  /** By cluster with backups: the seconds since the last one succeeded, or since they were asked for. */
  backupAges(): (readonly [cluster: string, seconds: number])[] {
    return this.#caches.cronJobs.list().map(({ metadata, status }) => {
      // The API server sends times as text, whatever the type says.
      const since = Date.parse(String(status?.lastSuccessfulTime ?? metadata?.creationTimestamp));
      const cluster = `${metadata?.namespace}/${metadata?.labels?.[CLUSTER_LABEL]}`;
      return [cluster, Math.max(0, (Date.now() - since) / 1_000)];
    });
  }

  #addAll(): void {
    for (const cluster of this.#caches.clusters.list()) this.#queue.add(clusterKey(cluster));
  }
}
