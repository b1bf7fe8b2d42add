import type { AdminQuotas, BucketSettings } from "../../common/api/admin.ts";
import type { Log } from "../../common/log.ts";
import type { DynamoBucket } from "../api/v1beta1/bucket.ts";
import { type Clock, timestamp } from "../clock.ts";
import type { KubeClient } from "../kube/client.ts";
import { type ClusterCaches, filterByReference } from "../kube/informer.ts";
import type { NodeClients, NodeCredentials } from "../kube/node-clients.ts";
import { latestRing } from "../observe/members.ts";
import {
  buildNodeViews,
  type DeclaredBuckets,
  nodesInService,
  type ObservedState,
} from "../observe/state.ts";
import { expectedPods } from "../plan/pods.ts";
import { type BucketPlan, findChangedBuckets, planBuckets, specBuckets } from "../resources/buckets.ts";
import { covers, grantOf } from "../resources/grants.ts";
import { type BucketResult, buildBucketStatus } from "../status/resource-status.ts";
import { clusterKey } from "./errors.ts";
import { writeStatuses } from "./status-writer.ts";

interface BucketReconcilerDeps {
  readonly client: KubeClient;
  readonly caches: Pick<ClusterCaches, "buckets">;
  readonly nodes: NodeClients;
  readonly log: Log;
  readonly clock: Clock;
}

/**
 * Each namespace other than the cluster's may make this many changes in a burst, and then one per interval. Every
 * change of settings makes a new ring, which aborts tombstone GC and takes precedence over scaling and rollouts.
 */
const BURST_CHANGES = 40;
const CHANGE_INTERVAL_MS = 3_600_000;
/** A busy bucket costs a status write this often. */
const USAGE_INTERVAL_MS = 15_000;

/** What is remembered about one cluster. */
interface History {
  /** The nodes' settings at the last reconcile that saw a ring. */
  applied?: readonly BucketSettings[];
  /** By bucket, the namespace whose DynamoBucket, even a deleted one, gave it its settings. Omits the cluster's own. */
  readonly owners: Map<string, string>;
  /** By namespace, when it will have its whole burst again. */
  readonly recoveredAtMs: Map<string, number>;
  readonly usage: Map<string, AdminQuotas["buckets"][number]>;
  measuredMs: number;
}

/** Collects each cluster's DynamoBuckets for the planner, and reports their status. */
export class BucketReconciler {
  readonly #deps: BucketReconcilerDeps;
  readonly #histories = new Map<string, History>();

  constructor(deps: BucketReconcilerDeps) {
    this.#deps = deps;
  }

  plan(observed: ObservedState): BucketPlan & DeclaredBuckets {
    const { cluster } = observed;
    const key = clusterKey(cluster);
    const history = this.#historyOf(key);
    const { owners, recoveredAtMs } = history;
    const monotonicMs = this.#deps.clock.monotonicMs();
    const applied = latestRing(buildNodeViews(observed, expectedPods(observed)))?.buckets ?? history.applied;
    const changed = findChangedBuckets(history.applied ?? applied ?? [], applied ?? []);
    for (const namespace of new Set(changed.flatMap((name) => owners.get(name) ?? []))) {
      const debtMs = Math.max(0, (recoveredAtMs.get(namespace) ?? 0) - monotonicMs) + CHANGE_INTERVAL_MS;
      recoveredAtMs.set(namespace, monotonicMs + Math.min(debtMs, BURST_CHANGES * CHANGE_INTERVAL_MS));
    }
    for (const [namespace, atMs] of recoveredAtMs) if (atMs <= monotonicMs) recoveredAtMs.delete(namespace);
    if (applied !== undefined) history.applied = applied;
    const plan = planBuckets(cluster, this.#list(key), applied);
    for (const name of owners.keys()) if (!applied?.some((each) => each.name === name)) owners.delete(name);
    for (const { name } of specBuckets(cluster)) owners.delete(name);
    for (const { metadata, spec } of plan.accepted.keys())
      if (metadata.namespace === cluster.metadata.namespace) owners.delete(spec.name);
      else owners.set(spec.name, metadata.namespace);
    const settings = [...plan.accepted.values()];
    const pending = findChangedBuckets(applied ?? [], [...specBuckets(cluster), ...settings]);
    const isThrottled = (name: string): boolean => {
      const owner = owners.get(name) ?? "";
      const debtMs = (recoveredAtMs.get(owner) ?? 0) - monotonicMs;
      // Taking a grant away is not the team's change, and must not wait.
      return (
        debtMs > (BURST_CHANGES - 1) * CHANGE_INTERVAL_MS && covers(grantOf(cluster, owner).writable, name)
      );
    };
    return { ...plan, settings, isDeferred: pending.length > 0 && pending.every(isThrottled) };
  }

  /** Updates the status of the resources in the plan. Never rejects. */
  async report(
    observed: ObservedState,
    { accepted, rejected, isDeferred }: BucketPlan & DeclaredBuckets,
    credentials: NodeCredentials | undefined,
  ): Promise<void> {
    const key = clusterKey(observed.cluster);
    if (accepted.size > 0 && credentials !== undefined) await this.#measure(observed, credentials);
    const { applied, usage } = this.#historyOf(key);
    const pending = new Set(findChangedBuckets(applied ?? [], [...accepted.values()]));
    const waiting = isDeferred
      ? "this namespace has changed its buckets too often, so the settings are applied within an hour"
      : `the nodes do not have the settings yet. They wait while cluster ${key} is paused, is down or moves data`;
    // After a restart of the operator, nothing is known until a node responds.
    const reportable = [...accepted.keys()].filter(
      ({ metadata, status }) =>
        applied !== undefined ||
        status?.observedGeneration !== metadata.generation ||
        status.used === undefined,
    );
    const results = reportable.map((bucket): [DynamoBucket, BucketResult] => {
      const measured = usage.get(bucket.spec.name);
      const message =
        (measured?.usedRatio ?? 0) < 1 ? "the settings apply" : "the bucket is full and rejects writes";
      const result: BucketResult = pending.has(bucket.spec.name)
        ? { reason: "Pending", message: waiting }
        : { reason: "Applied", message };
      const shown = rejected.get(bucket) ?? result;
      const note = shown !== result && result.reason === "Pending" ? `. Also, ${waiting}` : "";
      return [bucket, { reason: shown.reason, message: shown.message + note, usage: measured }];
    });
    await this.#write([...new Map([...rejected, ...results])]);
  }

  /** Discards the state of a cluster that does not exist, and updates its buckets' status. Never rejects. */
  async forget(key: string): Promise<void> {
    this.#histories.delete(key);
    const message = `DynamoCluster ${key} not found. Create it, or create a DynamoBucket for another cluster`;
    await this.#write(this.#list(key).map((bucket) => [bucket, { reason: "ClusterNotFound", message }]));
  }

  async #measure(observed: ObservedState, credentials: NodeCredentials): Promise<void> {
    const { clock, nodes, log } = this.#deps;
    const key = clusterKey(observed.cluster);
    const history = this.#historyOf(key);
    const candidates = nodesInService(buildNodeViews(observed, expectedPods(observed)));
    const pod = candidates.find(({ report }) => report!.status.state === "serving")?.object;
    if (pod === undefined || clock.monotonicMs() - history.measuredMs < USAGE_INTERVAL_MS) return;
    history.measuredMs = clock.monotonicMs();
    try {
      const { buckets } = await nodes.getClient(key, pod, credentials).quotas();
      const known = buckets.flatMap((bucket) =>
        bucket.complete ? bucket : (history.usage.get(bucket.name) ?? []),
      );
      history.usage.clear();
      for (const bucket of known) history.usage.set(bucket.name, bucket);
    } catch (error) {
      const message = `failed to read the usage of the buckets of cluster ${key}: ${String(error)}`;
      log({ level: "warn", event: "bucket_usage_failed", message, throttleBy: key });
    }
  }

  #write(results: readonly (readonly [DynamoBucket, BucketResult])[]): Promise<void> {
    const now = timestamp(this.#deps.clock);
    return writeStatuses(
      this.#deps,
      results.map(([bucket, result]) => [bucket, buildBucketStatus(bucket, result, now)]),
    );
  }

  #list(key: string): readonly DynamoBucket[] {
    return filterByReference(this.#deps.caches.buckets.list(), key);
  }

  #historyOf(key: string): History {
    const history = this.#histories.get(key) ?? {
      owners: new Map(),
      recoveredAtMs: new Map(),
      usage: new Map(),
      measuredMs: -Infinity,
    };
    this.#histories.set(key, history);
    return history;
  }
}
