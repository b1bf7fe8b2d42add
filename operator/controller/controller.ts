import type { Log } from "../../common/log.ts";
import type { DynamoCluster } from "../api/v1beta1/cluster.ts";
import { type Clock, processClock } from "../clock.ts";
import type { ApiConnection } from "../kube/api-connection.ts";
import type { KubeClient } from "../kube/client.ts";
import { CrdCheck } from "../kube/crd-check.ts";
import { EventRecorder } from "../kube/event-recorder.ts";
import { ClusterCaches } from "../kube/informer.ts";
import { NodeClients } from "../kube/node-clients.ts";
import { PolledCache } from "../kube/polled-cache.ts";
import { configMapName } from "../resources/metadata.ts";
import type { OperatorInfo } from "../resources/resources.ts";
import { clusterKey } from "./errors.ts";
import { Reconciler } from "./reconciler.ts";
import { RestoreController } from "./restore-controller.ts";
import { WorkQueue } from "./work-queue.ts";

/**
 * The controller that runs while this operator is the leader. It connects the informer caches to a work queue
 * of clusters, and requeues every cluster every five minutes in case a change was missed.
 */

export interface ControllerOptions extends OperatorInfo {
  readonly api: ApiConnection;
  readonly client: KubeClient;
  readonly identity: string;
  readonly log: Log;
  readonly clock?: Clock;
  readonly nodes?: NodeClients;
}

const WORKERS = 4;
const RESYNC_MS = 300_000;

export class Controller {
  readonly #caches: ClusterCaches;
  readonly #polled: PolledCache;
  readonly #crds: CrdCheck;
  readonly #queue: WorkQueue;
  readonly #restores: RestoreController;
  readonly #nodes: NodeClients;
  #resync: NodeJS.Timeout | undefined;
  #hasSynced = false;

  constructor({
    api,
    client,
    identity,
    log,
    clock = processClock,
    nodes = new NodeClients(),
    ...operator
  }: ControllerOptions) {
    this.#nodes = nodes;
    // Wait until all caches have synced. Otherwise a pod that has not been listed yet would appear to be missing.
    const onChange = (key: string): void => {
      if (this.#hasSynced) this.#queue.add(key);
    };
    const onError = (message: string): void => log({ level: "warn", event: "watch_failed", message });
    this.#caches = new ClusterCaches({ api, namespaces: operator.watchNamespaces, onChange, onError, clock });
    this.#polled = new PolledCache({ client, onChange, onError, clock });
    this.#crds = new CrdCheck({
      api,
      onChange: () => {
        const message = this.#crds.problem;
        if (message !== undefined) log({ level: "error", event: "crd_outdated", message });
        if (this.#hasSynced) this.#enqueueAll();
      },
      onError,
      clock,
    });
    const events = new EventRecorder(client, identity, (message) =>
      log({ level: "warn", event: "event_dropped", message }),
    );
    this.#restores = new RestoreController({
      api,
      client,
      polled: this.#polled,
      crds: this.#crds,
      operator,
      events,
      getCluster: (clusterNamespace, name) => this.#caches.clusters.get(clusterNamespace, name),
      getConfigMap: (cluster) =>
        this.#caches.configMaps.get(cluster.metadata.namespace, configMapName(cluster)),
      onChange,
      log,
      clock,
    });
    const reconciler = new Reconciler({
      client,
      caches: this.#caches,
      restores: this.#restores,
      nodes: this.#nodes,
      events,
      polled: this.#polled,
      crds: this.#crds,
      operator,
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
          message: `failed to reconcile cluster ${cluster}: ${String(error)}; retrying in ${retryMs} ms`,
          cluster,
          error,
          retryMs,
        }),
    });
  }

  /** Resolves after the first check and keeps checking until `stop`. A standby does this too. */
  checkCrds(): Promise<void> {
    return this.#crds.start();
  }

  get crdProblem(): string | undefined {
    return this.#crds.problem;
  }

  async start(): Promise<void> {
    await this.#caches.start();
    this.#hasSynced = true;
    this.#polled.start();
    this.#restores.start();
    this.#enqueueAll();
    this.#resync = setInterval(() => this.#enqueueAll(), RESYNC_MS);
  }

  async stop(): Promise<void> {
    clearInterval(this.#resync);
    this.#caches.stop();
    this.#polled.stop();
    this.#crds.stop();
    await Promise.all([this.#queue.stop(), this.#restores.stop()]);
    this.#nodes.close();
  }

  /** The longest time, in milliseconds, that any watch has gone without contact with the API server. */
  staleMs(): number {
    return this.#caches.staleMs();
  }

  get queueDepth(): number {
    return this.#queue.depth + this.#restores.queueDepth;
  }

  get clusters(): readonly DynamoCluster[] {
    return this.#caches.clusters.list();
  }

  #enqueueAll(): void {
    for (const cluster of this.#caches.clusters.list()) this.#queue.add(clusterKey(cluster));
  }
}
