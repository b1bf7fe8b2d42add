import { StringDecoder } from "node:string_decoder";
import type {
  KubernetesObject,
  V1ConfigMap,
  V1CronJob,
  V1Job,
  V1NetworkPolicy,
  V1PersistentVolumeClaim,
  V1Pod,
  V1PodDisruptionBudget,
  V1Service,
  V1ServiceAccount,
  V1StatefulSet,
} from "@kubernetes/client-node";
import { CLUSTER_LABEL } from "../api/v1beta1/annotations.ts";
import type { DynamoBucket } from "../api/v1beta1/bucket.ts";
import type { DynamoCluster } from "../api/v1beta1/cluster.ts";
import type { DynamoUser } from "../api/v1beta1/user.ts";
import type { Clock } from "../clock.ts";
import { type ApiConnection, ApiError } from "./api-connection.ts";
import { collectionPath, listAll, type ResourceKind, RESOURCES } from "./client.ts";

/**
 * Informers: local caches of Kubernetes objects, kept in sync by an initial list followed by a watch.
 *
 * An informer retries when a request fails, a stream breaks or its resourceVersion expires, and reopens a
 * watch that has been idle for too long. An error in a handler is reported and does not stop it. The
 * library's informer is not used because it silently stops after a single 5xx response.
 */

export interface InformerOptions {
  readonly api: ApiConnection;
  readonly resource: ResourceKind;
  /** Empty for all namespaces. */
  readonly namespaces: readonly string[];
  readonly labelSelector?: string;
  /** Called when an object is added, modified or deleted. */
  readonly onChange: (object: KubernetesObject) => void;
  readonly onError: (message: string) => void;
  readonly clock: Clock;
}

/**
 * The API server closes a watch after this time. A stream that is idle for 30 seconds longer is considered
 * dead.
 */
const WATCH_SECONDS = 290;
const WATCH_IDLE_TIMEOUT_MS = (WATCH_SECONDS + 30) * 1_000;
const MIN_BACKOFF_MS = 500;
const MAX_BACKOFF_MS = 30_000;
/** A watch that lasts this long resets the backoff. A proxy may well end each one after some tens of seconds. */
const LASTING_WATCH_MS = 5_000;

interface WatchEvent {
  readonly type: "ADDED" | "MODIFIED" | "DELETED" | "BOOKMARK" | "ERROR";
  readonly object: KubernetesObject & { readonly code?: number; readonly message?: string };
}

export class Informer<T extends KubernetesObject> {
  /** Keyed by namespace, or by the empty string for all namespaces. */
  readonly #watches: ReadonlyMap<string, NamespaceWatch<T>>;
  /**
   * Resolves when every namespace has been listed, or the API server has refused to list it. A namespace that
   * was deleted along with the operator's Role must not block the others.
   */
  readonly synced: Promise<unknown>;

  constructor(options: InformerOptions) {
    const namespaces = options.namespaces.length === 0 ? [""] : options.namespaces;
    this.#watches = new Map(
      namespaces.map((namespace) => [namespace, new NamespaceWatch(options, namespace)]),
    );
    this.synced = Promise.all([...this.#watches.values()].map(({ synced }) => synced));
  }

  start(): void {
    for (const watch of this.#watches.values()) watch.start();
  }

  stop(): void {
    for (const watch of this.#watches.values()) watch.stop();
  }

  list(): readonly T[] {
    return [...this.#watches.values()].flatMap((watch) => watch.list());
  }

  get(namespace: string, name: string): T | undefined {
    return this.#watchOf(namespace)?.get(namespace, name);
  }

  /** The API server's error while it refuses to list the namespace, whose objects are then unknown. */
  listError(namespace: string): string | undefined {
    return this.#watchOf(namespace)?.listError;
  }

  /** Milliseconds since the last contact with the API server, which bounds the staleness of the cache. */
  staleMs(): number {
    return Math.max(...[...this.#watches.values()].map((watch) => watch.staleMs()));
  }

  #watchOf(namespace: string): NamespaceWatch<T> | undefined {
    return this.#watches.get("") ?? this.#watches.get(namespace);
  }
}

class NamespaceWatch<T extends KubernetesObject> {
  readonly #options: InformerOptions;
  readonly #namespace: string;
  listError: string | undefined;
  readonly #objects = new Map<string, T>();
  #version: string | undefined;
  #stopped = false;
  #abort: (() => void) | undefined;
  #lastContactMs: number;
  #synced: (() => void) | undefined;
  readonly synced: Promise<void>;

  constructor(options: InformerOptions, namespace: string) {
    this.#options = options;
    this.#namespace = namespace;
    this.#lastContactMs = options.clock.monotonicMs();
    this.synced = new Promise((resolve) => (this.#synced = resolve));
  }

  start(): void {
    void this.#run();
  }

  stop(): void {
    this.#stopped = true;
    this.#abort?.();
  }

  list(): readonly T[] {
    return [...this.#objects.values()];
  }

  get(namespace: string, name: string): T | undefined {
    return this.#objects.get(`${namespace}/${name}`);
  }

  staleMs(): number {
    return this.#options.clock.monotonicMs() - this.#lastContactMs;
  }

  /** Backs off however a watch ends, because a server or a proxy can also end every watch at once without an error. */
  async #run(): Promise<void> {
    const { clock } = this.#options;
    let attempts = 0;
    while (!this.#stopped) {
      const startedMs = clock.monotonicMs();
      try {
        if (this.#version === undefined) await this.#listAll();
        await this.#watch();
      } catch (error) {
        if (!this.#stopped) this.#handleFailure(error);
      }
      attempts = clock.monotonicMs() - startedMs < LASTING_WATCH_MS ? attempts + 1 : 0;
      if (attempts > 0 && !this.#stopped) await this.#backOff(attempts);
    }
  }

  #handleFailure(error: unknown): void {
    if (error instanceof ApiError && error.status === 410) {
      this.#version = undefined;
      return;
    }
    const reason = error instanceof Error ? error.message : String(error);
    if (error instanceof ApiError && [403, 404].includes(error.status)) this.#recordListError(reason);
    this.#options.onError(`watch of ${this.#options.resource.plural} failed and will be retried: ${reason}`);
  }

  /** A permission or a CRD is missing. This counts as contact, because a restart would not help. */
  #recordListError(reason: string): void {
    this.listError = reason;
    this.#version = undefined;
    this.#recordContact();
    this.#synced?.();
  }

  async #listAll(): Promise<void> {
    const { api, resource, labelSelector = "" } = this.#options;
    const collection = collectionPath(resource, this.#namespace);
    const { items, resourceVersion } = await listAll<T>(api, collection, { labelSelector });
    const found = new Map(items.map((item) => [objectKey(item), { ...item, ...this.#kind() }]));
    this.#version = resourceVersion;
    this.#recordContact();
    this.listError = undefined;
    const previous = new Map(this.#objects);
    this.#objects.clear();
    for (const [key, object] of found) this.#objects.set(key, object);
    for (const [key, object] of found) {
      if (previous.get(key)?.metadata?.resourceVersion !== object.metadata?.resourceVersion)
        this.#notify(object);
    }
    for (const [key, object] of previous) if (!found.has(key)) this.#notify(object);
    this.#synced?.();
  }

  /**
   * Returns when the API server closes the watch normally. Throws if the watch is interrupted or rejected.
   */
  async #watch(): Promise<void> {
    const query = {
      watch: "true",
      allowWatchBookmarks: "true",
      timeoutSeconds: String(WATCH_SECONDS),
      resourceVersion: this.#version!,
    };
    const stream = await this.#options.api.open({ method: "GET", path: this.#path(query) });
    this.#recordContact();
    this.#abort = () => stream.destroy();
    const watchdog = setInterval(() => {
      if (this.staleMs() > WATCH_IDLE_TIMEOUT_MS)
        stream.destroy(new Error("timed out waiting for data from the API server"));
    }, 10_000);
    try {
      for await (const line of readLines(stream)) this.#handleEvent(JSON.parse(line) as WatchEvent);
    } finally {
      clearInterval(watchdog);
      this.#abort = undefined;
      stream.destroy();
    }
  }

  #handleEvent({ type, object }: WatchEvent): void {
    this.#recordContact();
    if (type === "ERROR") {
      const status = object.code ?? 500;
      throw new ApiError(object.message ?? `status ${status}`, { status });
    }
    this.#version = object.metadata?.resourceVersion ?? this.#version;
    if (type === "BOOKMARK") return;
    if (type === "DELETED") this.#objects.delete(objectKey(object));
    else this.#objects.set(objectKey(object), object as T);
    this.#notify(object);
  }

  #notify(object: KubernetesObject): void {
    try {
      this.#options.onChange(object);
    } catch (error) {
      this.#options.onError(
        `failed to handle a change to ${this.#options.resource.plural}: ${String(error)}`,
      );
    }
  }

  #recordContact(): void {
    this.#lastContactMs = this.#options.clock.monotonicMs();
  }

  /** List items omit their apiVersion and kind. */
  #kind() {
    const { apiVersion, kind } = this.#options.resource;
    return { apiVersion, kind };
  }

  #path(query: Readonly<Record<string, string>>): string {
    const { resource, labelSelector } = this.#options;
    const all = new URLSearchParams({ ...query, ...(labelSelector === undefined ? {} : { labelSelector }) });
    return `${collectionPath(resource, this.#namespace)}?${all.toString()}`;
  }

  #backOff(attempts: number): Promise<void> {
    const ceilingMs = Math.min(MAX_BACKOFF_MS, MIN_BACKOFF_MS * 2 ** Math.min(attempts - 1, 10));
    const delayMs = ceilingMs * (0.5 + Math.random() / 2);
    return new Promise((resolve) => {
      const cancel = this.#options.clock.after(delayMs, resolve);
      this.#abort = () => {
        cancel();
        resolve();
      };
    });
  }
}

/**
 * Splits a stream into lines. Throws if the stream is interrupted or destroyed, which Node.js's readline does
 * not detect.
 */
async function* readLines(stream: AsyncIterable<Buffer>): AsyncGenerator<string> {
  const decoder = new StringDecoder("utf8");
  let rest = "";
  for await (const chunk of stream) {
    const lines = (rest + decoder.write(chunk)).split("\n");
    rest = lines.pop() ?? "";
    for (const line of lines) if (line !== "") yield line;
  }
}

function objectKey({ metadata }: KubernetesObject): string {
  return `${metadata?.namespace ?? ""}/${metadata?.name ?? ""}`;
}

/**
 * Options for the caches of everything that the operator watches. The caches
 * avoid API requests while nothing changes. Each change calls `onChange` with the
 * "namespace/name" key of the affected cluster.
 */
export interface CachesOptions {
  readonly api: ApiConnection;
  /** Empty for all namespaces. */
  readonly namespaces: readonly string[];
  readonly onChange: (clusterKey: string) => void;
  readonly onError: (message: string) => void;
  readonly clock: Clock;
}

const NODE_SELECTOR = "app.kubernetes.io/name=dynamokv,app.kubernetes.io/component=node";
const BACKUP_SELECTOR = "app.kubernetes.io/name=dynamokv,app.kubernetes.io/component in (backup,archive)";

export class ClusterCaches {
  readonly clusters: Informer<DynamoCluster & KubernetesObject>;
  readonly statefulSets: Informer<V1StatefulSet>;
  readonly pods: Informer<V1Pod>;
  readonly claims: Informer<V1PersistentVolumeClaim>;
  readonly services: Informer<V1Service>;
  readonly configMaps: Informer<V1ConfigMap>;
  readonly serviceAccounts: Informer<V1ServiceAccount>;
  readonly disruptionBudgets: Informer<V1PodDisruptionBudget>;
  readonly cronJobs: Informer<V1CronJob>;
  readonly backupJobs: Informer<V1Job>;
  readonly networkPolicies: Informer<V1NetworkPolicy>;
  readonly users: Informer<DynamoUser & KubernetesObject>;
  readonly buckets: Informer<DynamoBucket & KubernetesObject>;
  readonly #byKind = new Map<string, Informer<KubernetesObject>>();

  constructor(options: CachesOptions) {
    const createInformer = <T extends KubernetesObject>(resource: ResourceKind, labelSelector?: string) => {
      const informer = new Informer<T>({
        api: options.api,
        resource,
        namespaces: options.namespaces,
        ...(labelSelector === undefined ? {} : { labelSelector }),
        onChange: (object) => {
          const key = findClusterKey(object, resource);
          if (key !== undefined) options.onChange(key);
        },
        onError: options.onError,
        clock: options.clock,
      });
      this.#byKind.set(resource.kind, informer);
      return informer;
    };
    this.clusters = createInformer(RESOURCES.dynamoClusters);
    this.statefulSets = createInformer(RESOURCES.statefulSets, NODE_SELECTOR);
    this.pods = createInformer(RESOURCES.pods, NODE_SELECTOR);
    this.claims = createInformer(RESOURCES.claims, NODE_SELECTOR);
    this.services = createInformer(RESOURCES.services, NODE_SELECTOR);
    this.configMaps = createInformer(RESOURCES.configMaps, NODE_SELECTOR);
    this.serviceAccounts = createInformer(RESOURCES.serviceAccounts, NODE_SELECTOR);
    this.disruptionBudgets = createInformer(RESOURCES.disruptionBudgets, NODE_SELECTOR);
    this.cronJobs = createInformer(RESOURCES.cronJobs, NODE_SELECTOR);
    this.backupJobs = createInformer(RESOURCES.jobs, BACKUP_SELECTOR);
    this.networkPolicies = createInformer(RESOURCES.networkPolicies, NODE_SELECTOR);
    this.users = createInformer(RESOURCES.dynamoUsers);
    this.buckets = createInformer(RESOURCES.dynamoBuckets);
  }

  /** Resolves when all caches have synced. */
  async start(): Promise<void> {
    for (const informer of this.#byKind.values()) informer.start();
    await Promise.all([...this.#byKind.values()].map(({ synced }) => synced));
  }

  stop(): void {
    for (const informer of this.#byKind.values()) informer.stop();
  }

  /** Looks up an object by kind and name. Objects without the operator's labels are not cached. */
  find({ kind, metadata }: KubernetesObject): KubernetesObject | undefined {
    return this.#byKind.get(kind ?? "")?.get(metadata?.namespace ?? "", metadata?.name ?? "");
  }

  /** The API server's error if it refuses to list any kind in the namespace. */
  listError(namespace: string): string | undefined {
    return [...this.#byKind.values()].map((informer) => informer.listError(namespace)).find(Boolean);
  }

  /** The staleness of the stalest cache, in milliseconds. */
  staleMs(): number {
    return Math.max(...[...this.#byKind.values()].map((informer) => informer.staleMs()));
  }
}

/** Selects the objects that are labeled as belonging to the cluster. */
export function filterByCluster<T extends KubernetesObject>(
  objects: readonly T[],
  { metadata }: DynamoCluster,
): T[] {
  return objects.filter(
    (object) =>
      object.metadata?.namespace === metadata.namespace &&
      object.metadata.labels?.[CLUSTER_LABEL] === metadata.name,
  );
}

/** Selects the resources that refer to the cluster with this key, and are not being deleted. */
export function filterByReference<T extends DynamoUser | DynamoBucket>(
  resources: readonly T[],
  key: string,
): T[] {
  return resources.filter(
    (each) => referencedKey(each) === key && each.metadata.deletionTimestamp === undefined,
  );
}

function referencedKey({ metadata, spec: { cluster } }: DynamoUser | DynamoBucket): string {
  return `${cluster.namespace ?? metadata.namespace}/${cluster.name}`;
}

function findClusterKey(object: KubernetesObject, resource: ResourceKind): string | undefined {
  if (resource === RESOURCES.dynamoUsers || resource === RESOURCES.dynamoBuckets)
    return referencedKey(object as unknown as DynamoUser | DynamoBucket);
  const { metadata } = object;
  const name = resource === RESOURCES.dynamoClusters ? metadata?.name : metadata?.labels?.[CLUSTER_LABEL];
  return name === undefined ? undefined : `${metadata?.namespace}/${name}`;
}
