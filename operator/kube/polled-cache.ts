import type { KubernetesObject } from "@kubernetes/client-node";
import type { DynamoCluster } from "../api/v1beta1/cluster.ts";
import type { Clock } from "../clock.ts";
import { isNotFound } from "./api-connection.ts";
import {
  findResourceKind,
  type KubeClient,
  type ObjectName,
  type ResourceKind,
  RESOURCES,
} from "./client.ts";

export interface PolledCacheOptions {
  readonly client: KubeClient;
  /** Called with the cluster's "namespace/name" when an object that it has read changes, appears or disappears. */
  readonly onChange: (clusterKey: string) => void;
  readonly onError: (message: string) => void;
  readonly clock: Clock;
}

interface Entry {
  readonly clusterKey: string;
  /** A Secret outside the cluster's namespace. A team controls its size, and how many there are over time. */
  readonly isForeign: boolean;
  readonly resource: ResourceKind;
  readonly name: ObjectName;
  /** Undefined if it does not exist. */
  readonly object: KubernetesObject | undefined;
  usedMs: number;
}

const POLL_INTERVAL_MS = 5_000;
/** With many objects the interval grows, so that polling averages at most 50 requests per second. */
const INTERVAL_PER_OBJECT_MS = 20;
/** Longer than the resync period, within which every cluster reads the objects that it still needs. */
const UNUSED_MS = 600_000;
export const MAX_FOREIGN_SECRET_BYTES = 32 * 1024;
/** Each poll of an oversized Secret can transfer a megabyte, so only every so many polls include them. */
const OVERSIZED_POLL_PERIOD = 12;

/** Stands in for a Secret of another namespace that is too large to keep. */
export class OversizedSecret {
  readonly metadata: { readonly resourceVersion: string };

  constructor({ metadata }: KubernetesObject) {
    this.metadata = { resourceVersion: metadata!.resourceVersion! };
  }
}

/**
 * A read-through cache of the objects that clusters refer to by name, kept current by polling. These are
 * mostly Secrets, which the operator may not watch: that permission would reveal the contents of all of them.
 */
export class PolledCache {
  readonly #options: PolledCacheOptions;
  readonly #entries = new Map<string, Entry>();
  #cancelPoll: (() => void) | undefined;
  #isStopped = false;
  #polls = 0;

  constructor(options: PolledCacheOptions) {
    this.#options = options;
  }

  start(): void {
    const delayMs = Math.max(POLL_INTERVAL_MS, this.#entries.size * INTERVAL_PER_OBJECT_MS);
    if (!this.#isStopped) this.#cancelPoll = this.#options.clock.after(delayMs, () => void this.#poll());
  }

  stop(): void {
    this.#isStopped = true;
    this.#cancelPoll?.();
  }

  /** Resolves with undefined if the object does not exist. Rejects with ApiError. */
  async get<T extends KubernetesObject>(
    cluster: DynamoCluster,
    resource: ResourceKind,
    name: ObjectName,
  ): Promise<T | undefined> {
    const cached = this.#entries.get(entryKey(cluster, resource, name));
    const entry = cached ?? this.#store(cluster, resource, name, await this.#fetch(resource, name));
    entry.usedMs = this.#options.clock.monotonicMs();
    return entry.object as T | undefined;
  }

  /** Rejects with ApiError, after which the next `get` reads the object again. */
  create<T extends KubernetesObject>(cluster: DynamoCluster, object: T): Promise<T> {
    return this.#write(cluster, object, () => this.#options.client.create(object));
  }

  /** Applies a JSON merge patch unless the object has changed since it was read. Rejects like `create`. */
  patch<T extends KubernetesObject>(
    cluster: DynamoCluster,
    object: T,
    { metadata, ...fields }: { readonly metadata?: object; readonly data?: object },
  ): Promise<T> {
    const patch = { ...fields, metadata: { ...metadata, resourceVersion: object.metadata?.resourceVersion } };
    return this.#write(cluster, object, (resource, name) =>
      this.#options.client.mergePatch<T>(resource, name, patch),
    );
  }

  forget(clusterKey: string): void {
    for (const [key, entry] of this.#entries) if (entry.clusterKey === clusterKey) this.#entries.delete(key);
  }

  /** Evicts the cluster's Secrets in other namespaces, except for these. */
  retainForeignSecrets(cluster: DynamoCluster, names: readonly ObjectName[]): void {
    const retained = new Set(names.map((name) => entryKey(cluster, RESOURCES.secrets, name)));
    for (const [key, { isForeign, clusterKey }] of this.#entries)
      if (isForeign && clusterKey === keyOf(cluster) && !retained.has(key)) this.#entries.delete(key);
  }

  async #write<T extends KubernetesObject>(
    cluster: DynamoCluster,
    object: T,
    send: (resource: ResourceKind, name: ObjectName) => Promise<T>,
  ): Promise<T> {
    const resource = findResourceKind(object);
    const name = { namespace: object.metadata!.namespace!, name: object.metadata!.name! };
    this.#entries.delete(entryKey(cluster, resource, name));
    const result = await send(resource, name);
    const { clusterKey } = this.#store(cluster, resource, name, result);
    // A write that an admission webhook undoes must not cause a loop.
    if (result.metadata?.resourceVersion !== object.metadata?.resourceVersion)
      this.#options.onChange(clusterKey);
    return result;
  }

  #store(cluster: DynamoCluster, resource: ResourceKind, name: ObjectName, object: Entry["object"]): Entry {
    const isForeign = resource.kind === "Secret" && name.namespace !== cluster.metadata.namespace;
    const usedMs = this.#options.clock.monotonicMs();
    const entry = withObject({ clusterKey: keyOf(cluster), isForeign, resource, name, usedMs }, object);
    this.#entries.set(entryKey(cluster, resource, name), entry);
    return entry;
  }

  async #poll(): Promise<void> {
    this.#polls += 1;
    for (const [key, entry] of Array.from(this.#entries)) {
      if (this.#isStopped) return;
      if (entry.object instanceof OversizedSecret && this.#polls % OVERSIZED_POLL_PERIOD !== 0) continue;
      try {
        await this.#refresh(key, entry);
      } catch (error) {
        this.#options.onError(`failed to check a ${entry.resource.kind} for changes: ${String(error)}`);
      }
    }
    this.start();
  }

  async #refresh(key: string, entry: Entry): Promise<void> {
    if (this.#options.clock.monotonicMs() - entry.usedMs > UNUSED_MS) return void this.#entries.delete(key);
    const object = await this.#fetch(entry.resource, entry.name);
    // Discard the response if a reconcile has written the object during the poll, because it may be the older version.
    if (this.#entries.get(key) !== entry) return;
    if (object?.metadata?.resourceVersion === entry.object?.metadata?.resourceVersion) return;
    this.#entries.set(key, withObject(entry, object));
    this.#options.onChange(entry.clusterKey);
  }

  #fetch(resource: ResourceKind, name: ObjectName): Promise<KubernetesObject | undefined> {
    return this.#options.client.get(resource, name).catch((error: unknown) => {
      if (isNotFound(error)) return undefined;
      throw error;
    });
  }
}

function withObject(entry: Omit<Entry, "object">, object: Entry["object"]): Entry {
  const isOversized =
    entry.isForeign && object !== undefined && JSON.stringify(object).length > MAX_FOREIGN_SECRET_BYTES;
  return { ...entry, object: isOversized ? new OversizedSecret(object) : object };
}

function keyOf({ metadata }: DynamoCluster): string {
  return `${metadata.namespace}/${metadata.name}`;
}

/** Includes the UID, so that a recreated cluster does not see what its predecessor read. */
function entryKey(
  { metadata }: DynamoCluster,
  { kind }: ResourceKind,
  { namespace, name }: ObjectName,
): string {
  return `${metadata.uid} ${kind} ${namespace}/${name}`;
}
