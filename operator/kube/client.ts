import type { KubernetesObject } from "@kubernetes/client-node";
import { type ApiConnection, ApiError } from "./api-connection.ts";

/**
 * The operator's Kubernetes client. Objects are written with server-side apply, which leaves fields owned by
 * users and other controllers untouched. Destructive requests carry preconditions that identify the exact
 * object that was observed.
 */

const FIELD_MANAGER = "dynamokv-operator";
/**
 * The status has a separate field manager, so that applying an object and its status never remove each
 * other's fields.
 */
const STATUS_MANAGER = "dynamokv-operator-status";
const APPLY_CONTENT_TYPE = "application/apply-patch+yaml";
const LOG_LINES = 30;
const LOG_BYTES = 64 * 1024;
const LOG_TIMEOUT_MS = 3_000;

/** The object must still have this UID and, if given, this resourceVersion. */
export interface Preconditions {
  readonly uid: string;
  readonly resourceVersion?: string;
}

/** The PodDisruptionBudget is exhausted, for example by a drain. */
export class EvictionBlockedError extends Error {
  override readonly name = "EvictionBlockedError";

  constructor(pod: string) {
    super(`waiting to restart ${pod}: its PodDisruptionBudget does not currently allow an eviction`);
  }
}

export class KubeClient {
  readonly #api: ApiConnection;

  constructor(api: ApiConnection) {
    this.#api = api;
  }

  get<T extends KubernetesObject>(resource: ResourceKind, name: ObjectName): Promise<T> {
    return this.#api.json<T>({ method: "GET", path: objectPath(resource, name) });
  }

  /** Lists all objects that match the label and field selectors. An empty namespace means all namespaces. */
  async list<T extends KubernetesObject>(
    resource: ResourceKind,
    { namespace = "", labels = "", fields = "" },
  ): Promise<readonly T[]> {
    const selectors = { labelSelector: labels, fieldSelector: fields };
    return (await listAll<T>(this.#api, collectionPath(resource, namespace), selectors)).items;
  }

  /**
   * Yields the objects of a cluster-scoped resource that match a label selector. Unlike `list`, it holds only one page
   * in memory, and reads no more than the caller takes.
   */
  async *scan<T extends KubernetesObject>(resource: ResourceKind, labels: string): AsyncGenerator<T> {
    for await (const page of listPages<T>(this.#api, collectionPath(resource, ""), { labelSelector: labels }))
      yield* page.items;
  }

  /** The last lines of a container's log. Rejects with ApiError, also if its host is slow to respond. */
  tailLog(pod: ObjectName, container: string): Promise<string> {
    const query = `container=${container}&tailLines=${LOG_LINES}&limitBytes=${LOG_BYTES}`;
    const path = `${objectPath(RESOURCES.pods, pod)}/log?${query}`;
    return this.#api.text({ method: "GET", path, timeoutMs: LOG_TIMEOUT_MS });
  }

  /** A dry run only validates the object. */
  create<T extends KubernetesObject>(object: T, { dryRun = false } = {}): Promise<T> {
    const path = collectionPath(findResourceKind(object), object.metadata?.namespace ?? "");
    const query = `fieldManager=${FIELD_MANAGER}${dryRun ? "&dryRun=All" : ""}`;
    return this.#api.json<T>({ method: "POST", path: `${path}?${query}`, body: object });
  }

  /** Creates or updates the object with a forced server-side apply. */
  apply<T extends KubernetesObject>(object: T): Promise<T> {
    const path = `${objectPath(findResourceKind(object), nameOf(object))}?fieldManager=${FIELD_MANAGER}&force=true`;
    return this.#api.json<T>({ method: "PATCH", path, body: object, contentType: APPLY_CONTENT_TYPE });
  }

  applyStatus<T extends KubernetesObject>(object: T): Promise<T> {
    const path = `${objectPath(findResourceKind(object), nameOf(object))}/status?fieldManager=${STATUS_MANAGER}&force=true`;
    return this.#api.json<T>({ method: "PATCH", path, body: object, contentType: APPLY_CONTENT_TYPE });
  }

  /** Replaces the entire object. Rejects with a conflict if it has changed since it was read. */
  replace<T extends KubernetesObject>(resource: ResourceKind, name: ObjectName, object: T): Promise<T> {
    const path = `${objectPath(resource, name)}?fieldManager=${FIELD_MANAGER}`;
    return this.#api.json<T>({ method: "PUT", path, body: object });
  }

  /** Applies a JSON merge patch (RFC 7396). */
  mergePatch<T extends KubernetesObject>(
    resource: ResourceKind,
    name: ObjectName,
    patch: unknown,
  ): Promise<T> {
    const path = `${objectPath(resource, name)}?fieldManager=${FIELD_MANAGER}`;
    return this.#api.json<T>({
      method: "PATCH",
      path,
      body: patch,
      contentType: "application/merge-patch+json",
    });
  }

  async delete(
    resource: ResourceKind,
    name: ObjectName,
    {
      preconditions,
      orphan = false,
      graceSeconds,
    }: { preconditions: Preconditions; orphan?: boolean; graceSeconds?: number },
  ): Promise<void> {
    const body = {
      apiVersion: "v1",
      kind: "DeleteOptions",
      preconditions,
      propagationPolicy: orphan ? "Orphan" : "Background",
      ...(graceSeconds === undefined ? {} : { gracePeriodSeconds: graceSeconds }),
    };
    await this.#api.json({ method: "DELETE", path: objectPath(resource, name), body });
  }

  /** Evicts a pod. Rejects with EvictionBlockedError if its disruption budget does not allow it. */
  async evict(name: ObjectName, preconditions: Preconditions): Promise<void> {
    const body = {
      apiVersion: "policy/v1",
      kind: "Eviction",
      metadata: { ...name },
      deleteOptions: { preconditions },
    };
    const path = `${objectPath(RESOURCES.pods, name)}/eviction`;
    try {
      await this.#api.json({ method: "POST", path, body });
    } catch (error) {
      if (error instanceof ApiError && error.status === 429) throw new EvictionBlockedError(name.name);
      throw error;
    }
  }
}

const PAGE_SIZE = 500;
/** Ends a list from a server that never stops sending a `continue` token. */
const MAX_PAGES = 2_000;

interface ListPage<T> {
  readonly metadata: { readonly resourceVersion: string; readonly continue?: string };
  readonly items: readonly T[];
}

/** Reads every page of a collection. Rejects with ApiError, and never resolves with a part of the list. */
export async function listAll<T>(
  api: ApiConnection,
  collection: string,
  selectors: Readonly<Record<string, string>>,
): Promise<{ readonly items: readonly T[]; readonly resourceVersion: string }> {
  const items: T[] = [];
  let resourceVersion = "";
  for await (const page of listPages<T>(api, collection, selectors)) {
    for (const item of page.items) items.push(item);
    ({ resourceVersion } = page.metadata);
  }
  return { items, resourceVersion };
}

/**
 * Only the absence of a `continue` token ends a list, because a page can be empty if a selector matches none of its
 * objects. Throws ApiError.
 */
async function* listPages<T>(
  api: ApiConnection,
  collection: string,
  selectors: Readonly<Record<string, string>>,
): AsyncGenerator<ListPage<T>> {
  const query = new URLSearchParams({ ...selectors, limit: String(PAGE_SIZE) });
  for (let pages = 0; pages < MAX_PAGES; pages++) {
    const page = await api.json<ListPage<T>>({ method: "GET", path: `${collection}?${query.toString()}` });
    yield page;
    if (!page.metadata.continue) return;
    query.set("continue", page.metadata.continue);
  }
  throw new ApiError(`GET ${collection}: the list did not end after ${MAX_PAGES} pages`, { status: 0 });
}

function nameOf({ metadata }: KubernetesObject): ObjectName {
  return { namespace: metadata?.namespace ?? "", name: metadata?.name ?? "" };
}

// The resource types that the operator uses, and their API paths.

export interface ResourceKind {
  readonly apiVersion: string;
  readonly kind: string;
  readonly plural: string;
}

export const RESOURCES = {
  dynamoClusters: { apiVersion: "dynamokv.io/v1beta1", kind: "DynamoCluster", plural: "dynamoclusters" },
  dynamoUsers: { apiVersion: "dynamokv.io/v1beta1", kind: "DynamoUser", plural: "dynamousers" },
  dynamoBuckets: { apiVersion: "dynamokv.io/v1beta1", kind: "DynamoBucket", plural: "dynamobuckets" },
  dynamoRestores: { apiVersion: "dynamokv.io/v1beta1", kind: "DynamoRestore", plural: "dynamorestores" },
  statefulSets: { apiVersion: "apps/v1", kind: "StatefulSet", plural: "statefulsets" },
  pods: { apiVersion: "v1", kind: "Pod", plural: "pods" },
  claims: { apiVersion: "v1", kind: "PersistentVolumeClaim", plural: "persistentvolumeclaims" },
  volumes: { apiVersion: "v1", kind: "PersistentVolume", plural: "persistentvolumes" },
  storageClasses: { apiVersion: "storage.k8s.io/v1", kind: "StorageClass", plural: "storageclasses" },
  hosts: { apiVersion: "v1", kind: "Node", plural: "nodes" },
  services: { apiVersion: "v1", kind: "Service", plural: "services" },
  configMaps: { apiVersion: "v1", kind: "ConfigMap", plural: "configmaps" },
  secrets: { apiVersion: "v1", kind: "Secret", plural: "secrets" },
  serviceAccounts: { apiVersion: "v1", kind: "ServiceAccount", plural: "serviceaccounts" },
  disruptionBudgets: { apiVersion: "policy/v1", kind: "PodDisruptionBudget", plural: "poddisruptionbudgets" },
  networkPolicies: {
    apiVersion: "networking.k8s.io/v1",
    kind: "NetworkPolicy",
    plural: "networkpolicies",
  },
  cronJobs: { apiVersion: "batch/v1", kind: "CronJob", plural: "cronjobs" },
  jobs: { apiVersion: "batch/v1", kind: "Job", plural: "jobs" },
  leases: { apiVersion: "coordination.k8s.io/v1", kind: "Lease", plural: "leases" },
  events: { apiVersion: "events.k8s.io/v1", kind: "Event", plural: "events" },
} as const satisfies Readonly<Record<string, ResourceKind>>;

/** An empty `namespace` means all namespaces. */
export function collectionPath({ apiVersion, plural }: ResourceKind, namespace: string): string {
  const root = apiVersion.includes("/") ? `/apis/${apiVersion}` : `/api/${apiVersion}`;
  return namespace === "" ? `${root}/${plural}` : `${root}/namespaces/${namespace}/${plural}`;
}

function objectPath(resource: ResourceKind, { namespace, name }: ObjectName): string {
  // Names can come from a spec, and one such as ../../other/secrets/x must not reach another namespace.
  return `${collectionPath(resource, namespace)}/${encodeURIComponent(name)}`;
}

export interface ObjectName {
  readonly namespace: string;
  readonly name: string;
}

export function findResourceKind({ apiVersion, kind }: { apiVersion?: string; kind?: string }): ResourceKind {
  const found = Object.values(RESOURCES).find((each) => each.apiVersion === apiVersion && each.kind === kind);
  if (found === undefined) throw new TypeError(`unsupported resource type ${apiVersion} ${kind}`);
  return found;
}
