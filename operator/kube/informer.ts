import { StringDecoder } from "node:string_decoder";
import type {
  KubernetesObject,
  V1ConfigMap,
  V1CronJob,
  V1NetworkPolicy,
  V1PersistentVolumeClaim,
  V1Pod,
  V1PodDisruptionBudget,
  V1Service,
  V1ServiceAccount,
  V1StatefulSet,
} from "@kubernetes/client-node";
import { CLUSTER_LABEL } from "../api/v1alpha1/annotations.ts";
import type { DynamoCluster } from "../api/v1alpha1/cluster.ts";
import type { DynamoUser } from "../api/v1alpha1/user.ts";
import type { Clock } from "../clock.ts";
import { type ApiConnection, ApiError } from "./api-connection.ts";
import { collectionPath, type ResourceKind, RESOURCES } from "./client.ts";

/**
 * Informers: local caches of Kubernetes objects, kept in sync by an initial list followed by a watch.
 *
 * An informer retries when a request fails, a stream breaks or its resourceVersion expires, and reopens a
 * watch that has been idle for too long. An error in a handler is reported and does not stop it. The
 * library's informer is not used because it silently stops after a single 5xx response.
 */


export interface WatcherOptions {
  readonly api: ApiConnection;
  readonly resource: ResourceKind;
  /** Empty for all namespaces. */
  readonly namespace: string;
  readonly labelSelector?: string;
  /** Called when an object is added, modified or deleted. */
  readonly onChange: (object: KubernetesObject) => void;
  readonly onTrouble: (message: string) => void;
  readonly clock: Clock;
}

const PAGE = 500;
/**
 * The API server closes a watch after this time. A stream that is idle for 30 seconds longer is considered
 * dead.
 */
const WATCH_SECONDS = 290;
const MAX_SILENCE_MS = (WATCH_SECONDS + 30) * 1_000;
const MIN_PAUSE_MS = 500;
const MAX_PAUSE_MS = 30_000;

interface WatchEvent {
  readonly type: "ADDED" | "MODIFIED" | "DELETED" | "BOOKMARK" | "ERROR";
  readonly object: KubernetesObject & { readonly code?: number; readonly message?: string };
}

export class ResourceWatcher<T extends KubernetesObject> {
  readonly #options: WatcherOptions;
  readonly #objects = new Map<string, T>();
  #version: string | undefined;
  #stopped = false;
  #abort: (() => void) | undefined;
  #heardMs: number;
  #synced: (() => void) | undefined;
  /** Resolves after the first complete list. */
  readonly synced: Promise<void>;

  constructor(options: WatcherOptions) {
    this.#options = options;
    this.#heardMs = options.clock.nowMs();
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

  /** Milliseconds since the last contact with the API server, which bounds the staleness of the cache. */
  staleMs(): number {
    return this.#options.clock.nowMs() - this.#heardMs;
  }

  async #run(): Promise<void> {
    let failures = 0;
    while (!this.#stopped) {
      try {
        if (this.#version === undefined) await this.#listAll();
        await this.#watch();
        failures = 0;
      } catch (error) {
        if (this.#stopped) return;
        if (error instanceof ApiError && error.status === 410) {
          this.#version = undefined;
          continue;
        }
        failures += 1;
        const why = error instanceof Error ? error.message : String(error);
        this.#options.onTrouble(`lost the watch of ${this.#options.resource.plural}, and will retry: ${why}`);
        await this.#pause(failures);
      }
    }
  }

  async #listAll(): Promise<void> {
    const found = new Map<string, T>();
    let continued = "";
    do {
      const answer = await this.#options.api.json<{
        metadata: { resourceVersion: string; continue?: string };
        items: T[];
      }>({
        method: "GET",
        path: this.#path({ limit: String(PAGE), ...(continued === "" ? {} : { continue: continued }) }),
      });
      for (const item of answer.items) found.set(keyOf(item), { ...item, ...this.#kind() });
      continued = answer.metadata.continue ?? "";
      if (continued === "") this.#version = answer.metadata.resourceVersion;
    } while (continued !== "");
    this.#heard();
    const before = new Map(this.#objects);
    this.#objects.clear();
    for (const [key, object] of found) this.#objects.set(key, object);
    for (const [key, object] of found) {
      if (before.get(key)?.metadata?.resourceVersion !== object.metadata?.resourceVersion)
        this.#changed(object);
    }
    for (const [key, object] of before) if (!found.has(key)) this.#changed(object);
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
    this.#heard();
    this.#abort = () => stream.destroy();
    const watchdog = setInterval(() => {
      if (this.staleMs() > MAX_SILENCE_MS)
        stream.destroy(new Error("the API server sent nothing for too long"));
    }, 10_000);
    try {
      for await (const line of linesOf(stream)) this.#take(JSON.parse(line) as WatchEvent);
    } finally {
      clearInterval(watchdog);
      this.#abort = undefined;
      stream.destroy();
    }
  }

  #take({ type, object }: WatchEvent): void {
    this.#heard();
    if (type === "ERROR") {
      const status = object.code ?? 500;
      throw new ApiError(object.message ?? `status ${status}`, { status });
    }
    this.#version = object.metadata?.resourceVersion ?? this.#version;
    if (type === "BOOKMARK") return;
    if (type === "DELETED") this.#objects.delete(keyOf(object));
    else this.#objects.set(keyOf(object), object as T);
    this.#changed(object);
  }

  #changed(object: KubernetesObject): void {
    try {
      this.#options.onChange(object);
    } catch (error) {
      this.#options.onTrouble(
        `could not handle a change of ${this.#options.resource.plural}: ${String(error)}`,
      );
    }
  }

  #heard(): void {
    this.#heardMs = this.#options.clock.nowMs();
  }

  /** List items omit their apiVersion and kind. */
  #kind() {
    const { apiVersion, kind } = this.#options.resource;
    return { apiVersion, kind };
  }

  #path(query: Readonly<Record<string, string>>): string {
    const { resource, namespace, labelSelector } = this.#options;
    const all = new URLSearchParams({ ...query, ...(labelSelector === undefined ? {} : { labelSelector }) });
    return `${collectionPath(resource, namespace)}?${all.toString()}`;
  }

  #pause(failures: number): Promise<void> {
    const ceilingMs = Math.min(MAX_PAUSE_MS, MIN_PAUSE_MS * 2 ** Math.min(failures - 1, 10));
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
async function* linesOf(stream: AsyncIterable<Buffer>): AsyncGenerator<string> {
  const decoder = new StringDecoder("utf8");
  let rest = "";
  for await (const chunk of stream) {
    const lines = (rest + decoder.write(chunk)).split("\n");
    rest = lines.pop() ?? "";
    for (const line of lines) if (line !== "") yield line;
  }
}

function keyOf({ metadata }: KubernetesObject): string {
  return `${metadata?.namespace ?? ""}/${metadata?.name ?? ""}`;
}

/**
 * Options for the caches of everything that the operator reads, except Secrets, which it fetches
 * individually. The caches avoid API requests while nothing changes. Each change calls `onChange` with the
 * "namespace/name" key of the affected cluster.
 */
export interface CachesOptions {
  readonly api: ApiConnection;
  /** Empty for all namespaces. */
  readonly namespace: string;
  readonly onChange: (clusterKey: string) => void;
  readonly onTrouble: (message: string) => void;
  readonly clock: Clock;
}

const OURS = "app.kubernetes.io/name=dynamokv,app.kubernetes.io/component=node";

export class ClusterCaches {
  readonly clusters: ResourceWatcher<DynamoCluster & KubernetesObject>;
  readonly statefulSets: ResourceWatcher<V1StatefulSet>;
  readonly pods: ResourceWatcher<V1Pod>;
  readonly claims: ResourceWatcher<V1PersistentVolumeClaim>;
  readonly services: ResourceWatcher<V1Service>;
  readonly configMaps: ResourceWatcher<V1ConfigMap>;
  readonly serviceAccounts: ResourceWatcher<V1ServiceAccount>;
  readonly disruptionBudgets: ResourceWatcher<V1PodDisruptionBudget>;
  readonly cronJobs: ResourceWatcher<V1CronJob>;
  readonly networkPolicies: ResourceWatcher<V1NetworkPolicy>;
  readonly users: ResourceWatcher<DynamoUser & KubernetesObject>;
  readonly #byKind = new Map<string, ResourceWatcher<KubernetesObject>>();

  constructor(options: CachesOptions) {
    const watcher = <T extends KubernetesObject>(resource: ResourceKind, labelSelector?: string) => {
      const made = new ResourceWatcher<T>({
        api: options.api,
        resource,
        namespace: options.namespace,
        ...(labelSelector === undefined ? {} : { labelSelector }),
        onChange: (object) => {
          const key = clusterKeyOf(object, resource);
          if (key !== undefined) options.onChange(key);
        },
        onTrouble: options.onTrouble,
        clock: options.clock,
      });
      this.#byKind.set(resource.kind, made);
      return made;
    };
    this.clusters = watcher(RESOURCES.dynamoClusters);
    this.statefulSets = watcher(RESOURCES.statefulSets, OURS);
    this.pods = watcher(RESOURCES.pods, OURS);
    this.claims = watcher(RESOURCES.claims, OURS);
    this.services = watcher(RESOURCES.services, OURS);
    this.configMaps = watcher(RESOURCES.configMaps, OURS);
    this.serviceAccounts = watcher(RESOURCES.serviceAccounts, OURS);
    this.disruptionBudgets = watcher(RESOURCES.disruptionBudgets, OURS);
    this.cronJobs = watcher(RESOURCES.cronJobs, OURS);
    this.networkPolicies = watcher(RESOURCES.networkPolicies, OURS);
    this.users = watcher(RESOURCES.dynamoUsers);
  }

  /** Resolves when all caches have synced. */
  async start(): Promise<void> {
    for (const watcher of this.#byKind.values()) watcher.start();
    await Promise.all([...this.#byKind.values()].map(({ synced }) => synced));
  }

  stop(): void {
    for (const watcher of this.#byKind.values()) watcher.stop();
  }

  /** Looks up an object by kind and name. Objects without the operator's labels are not cached. */
  find({ kind, metadata }: KubernetesObject): KubernetesObject | undefined {
    return this.#byKind.get(kind ?? "")?.get(metadata?.namespace ?? "", metadata?.name ?? "");
  }

  /** The staleness of the stalest cache, in milliseconds. */
  staleMs(): number {
    return Math.max(...[...this.#byKind.values()].map((watcher) => watcher.staleMs()));
  }
}

/** Selects the objects that are labeled as belonging to the cluster. */
export function ofCluster<T extends KubernetesObject>(
  objects: readonly T[],
  { metadata }: DynamoCluster,
): T[] {
  return objects.filter(
    (object) =>
      object.metadata?.namespace === metadata.namespace &&
      object.metadata.labels?.[CLUSTER_LABEL] === metadata.name,
  );
}

/** The key of the cluster that a user refers to. */
export function clusterOfUser({ metadata, spec: { cluster } }: DynamoUser): string {
  return `${cluster.namespace ?? metadata.namespace}/${cluster.name}`;
}

function clusterKeyOf(object: KubernetesObject, resource: ResourceKind): string | undefined {
  if (resource === RESOURCES.dynamoUsers) return clusterOfUser(object as unknown as DynamoUser);
  const { metadata } = object;
  const name = resource === RESOURCES.dynamoClusters ? metadata?.name : metadata?.labels?.[CLUSTER_LABEL];
  return name === undefined ? undefined : `${metadata?.namespace}/${name}`;
}
