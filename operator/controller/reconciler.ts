import type { KubernetesObject, V1Pod, V1Secret, V1StorageClass } from "@kubernetes/client-node";
import { CA_FIELD } from "../../common/api/deployment.ts";
import type { Log } from "../../common/log.ts";
import type { DynamoCluster, DynamoClusterStatus } from "../api/v1beta1/cluster.ts";
import { type Clock, timestamp } from "../clock.ts";
import { ApiError, isConflict, isNotFound, isRejected } from "../kube/api-connection.ts";
import { type KubeClient, RESOURCES } from "../kube/client.ts";
import type { CrdCheck } from "../kube/crd-check.ts";
import type { EventRecorder } from "../kube/event-recorder.ts";
import { type ClusterCaches, filterByCluster } from "../kube/informer.ts";
import type { NodeCredentials, NodeClients } from "../kube/node-clients.ts";
import type { PolledCache } from "../kube/polled-cache.ts";
import {
  buildNodeViews,
  isBeingDeleted,
  isPodReady,
  type ObservedState,
  statefulSetOf,
} from "../observe/state.ts";
import { findClaimMismatch } from "../plan/adoption.ts";
import { findEvictionBlocker } from "../plan/disruption.ts";
import { findCutOffPods } from "../plan/isolation.ts";
import { INDEPENDENT_STEPS, isPaused, nextStep } from "../plan/next-step.ts";
import { expectedPods } from "../plan/pods.ts";
import { leaveToPreview } from "../plan/scale.ts";
import type { Step } from "../plan/step.ts";
import { findLaggingClaims, hasOtherClass } from "../plan/volumes.ts";
import { initialRestore } from "../resources/jobs.ts";
import {
  allShares,
  clientServiceName,
  computeDigest,
  configMapName,
  initialRestoreName,
} from "../resources/metadata.ts";
import { shouldBlockClients } from "../resources/network.ts";
import { hasDisruptionBudget, type OperatorInfo } from "../resources/resources.ts";
import { readProvenTemplates, resolveTemplates } from "../resources/statefulset.ts";
import { deriveEvents } from "../status/cluster-events.ts";
import { buildBlockedStatus, buildClusterStatus } from "../status/cluster-status.ts";
import {
  summarizeCluster,
  type Failure,
  isPersistentFailure,
  type PersistentFailure,
} from "../status/cluster-summary.ts";
import { BackupJobs } from "./backup-jobs.ts";
import { BucketReconciler } from "./buckets.ts";
import { CaReconciler } from "./ca.ts";
import { ClusterObjects } from "./cluster-objects.ts";
import { EventReader, HostZones, VolumeHosts } from "./diagnose.ts";
import { clusterKey, toFailure, isTransient, stepForError } from "./errors.ts";
import { findAccountProblem } from "./service-account.ts";
import { NameCheck } from "./name-check.ts";
import type { RestoreController } from "./restore-controller.ts";
import { ClusterSecrets } from "./secrets.ts";
import { StepExecutor } from "./step-executor.ts";
import { UserReconciler } from "./users.ts";
import type { WorkResult } from "./work-queue.ts";

/**
 * Reconciles one DynamoCluster: observes the cluster, applies the desired objects, executes a single step and
 * updates the status.
 *
 * A reconcile can be interrupted at any point and can see stale objects, so every write is either idempotent
 * or conditional on the exact object that was observed.
 */

export interface ReconcilerDeps {
  readonly client: KubeClient;
  readonly caches: ClusterCaches;
  readonly polled: PolledCache;
  readonly crds: CrdCheck;
  readonly restores: Pick<RestoreController, "find" | "isRestoring">;
  readonly nodes: NodeClients;
  readonly events: EventRecorder;
  readonly operator: OperatorInfo;
  readonly log: Log;
  readonly clock: Clock;
}

const AFTER_STEP_MS = 500;
/** Kubernetes does not notice an isolated node, so this bounds the time for which it keeps getting clients. */
const IDLE_MS = 10_000;
/** Requeue delay while hints are pending, so that their count in the status stays current. */
const HINTS_PENDING_MS = 3_000;
/** Requeue delay while an ACL change propagates to the nodes. */
const USERS_PENDING_MS = 1_000;
/** Requeue delay while drains wait for the nodes to be in sync. */
const EVICTIONS_BLOCKED_MS = 2_000;
const RECENT_MS = 120_000;
const DAY_MS = 24 * 3_600_000;
/** An error that lasts this long is considered persistent. */
const PERSISTENT_ERROR_MS = 5_000;

export class Reconciler {
  readonly #deps: ReconcilerDeps;
  readonly #names: NameCheck;
  readonly #objects: ClusterObjects;
  readonly #steps: StepExecutor;
  readonly #secrets: ClusterSecrets;
  readonly #ca: CaReconciler;
  readonly #volumeHosts: VolumeHosts;
  readonly #hostZones: HostZones;
  readonly #eventReader: EventReader;
  readonly #backups: BackupJobs;
  readonly #users: UserReconciler;
  readonly #buckets: BucketReconciler;
  /** When each cluster's current run of failures began. */
  readonly #failingSinceMs = new Map<string, number>();

  constructor(deps: ReconcilerDeps) {
    this.#deps = deps;
    this.#names = new NameCheck(deps.client, deps.caches, deps.operator);
    this.#hostZones = new HostZones(deps.client);
    this.#volumeHosts = new VolumeHosts(deps.client);
    this.#eventReader = new EventReader(deps.client);
    this.#backups = new BackupJobs(deps.client, deps.caches);
    this.#users = new UserReconciler(deps);
    this.#buckets = new BucketReconciler(deps);
    this.#ca = new CaReconciler(deps.polled, deps.nodes);
    this.#steps = new StepExecutor(deps.client, deps.nodes, deps.events);
    this.#secrets = new ClusterSecrets({
      cache: deps.polled,
      warn: (cluster, reason, note) => deps.events.record(cluster, { type: "Warning", reason, note }),
    });
    this.#objects = new ClusterObjects(deps, this.#backups, this.#secrets);
  }

  /** `key` is "namespace/name". */
  async reconcile(key: string): Promise<WorkResult> {
    // The name can come from a DynamoUser's spec, so it may contain slashes itself.
    const namespace = key.slice(0, key.indexOf("/"));
    const cluster = this.#deps.caches.clusters.get(namespace, key.slice(namespace.length + 1));
    if (cluster === undefined || cluster.metadata.deletionTimestamp !== undefined) {
      this.#secrets.forget(key);
      this.#deps.polled.forget(key);
      this.#failingSinceMs.delete(key);
      this.#objects.forget(key);
      this.#backups.forget(key);
      this.#deps.nodes.forget(key);
      await this.#users.forget(key);
      await this.#buckets.forget(key);
      return { requeueAfterMs: undefined };
    }
    const blocker = this.#findBlocker(cluster);
    if (blocker !== undefined) {
      await this.#reportBlocked(cluster, blocker);
      await this.#users.reportUnchecked(cluster);
      return { requeueAfterMs: PERSISTENT_ERROR_MS };
    }
    const { step, failure, observed } = await this.#reconcileCluster(cluster).catch(
      async (error: unknown) => {
        await this.#reportUnexpected(cluster, asError(error));
        throw error;
      },
    );
    if (failure === undefined) return { requeueAfterMs: requeueAfterMs(step, observed) };
    if (isConflict(failure)) return { requeueAfterMs: AFTER_STEP_MS };
    const message = `failed to reconcile cluster ${key}: ${String(failure)}`;
    this.#deps.log({
      level: "warn",
      event: "reconcile_failed",
      message,
      cluster: key,
      error: failure,
      throttleBy: key,
    });
    // No backoff, because the conditions, the disruption budget and the repairs must keep up with the nodes.
    return { requeueAfterMs: PERSISTENT_ERROR_MS };
  }

  /** Resolves once the status is written, even if it reports a failure. */
  async #reconcileCluster(cluster: DynamoCluster): Promise<ReconcileResult & { observed: ObservedState }> {
    const key = clusterKey(cluster);
    const { nodes } = this.#deps;
    const initialState = this.#observe(cluster, []);
    let setupError: Error | undefined;
    let backupBlocker: ObservedState["backupBlocker"];
    let nameConflicts: ObservedState["nameConflicts"];
    let hasSecrets = false;
    try {
      if (!isPaused(initialState)) nameConflicts = await this.#names.checkConflicts(initialState);
      await this.#secrets.reconcile(initialState);
      hasSecrets = true;
      backupBlocker = await this.#findBackupBlocker(cluster);
    } catch (error) {
      setupError = asError(error);
    }
    const credentials = this.#secrets.credentials(cluster);
    const reports = credentials && (await nodes.fetchReports(key, ownedPods(initialState), credentials));
    const stateWithReports = {
      ...this.#observe(cluster, reports, initialState),
      backupBlocker,
      nameConflicts,
    };
    if (credentials !== undefined) {
      await nodes.introduce(key, stateWithReports, credentials);
      await nodes.reportQuorum(key, findCutOffPods(stateWithReports), credentials);
    }
    const observed = await this.#investigate(stateWithReports, { credentials, hasSecrets }).catch(
      async (error: unknown) => {
        // The caller reports the original error.
        await this.#safeguard(stateWithReports, { isApplied: false }).catch(() => undefined);
        throw error;
      },
    );
    const mayAct = setupError === undefined && !isPaused(observed);
    const result = mayAct ? await this.#act(observed, credentials!) : resultForError(setupError, observed);
    await this.#safeguard(observed, { isApplied: mayAct });
    await this.#updateStatus(observed, result.step, result.failure);
    return { ...result, observed };
  }

  /** What goes on even if the spec is not applied, because drains and backups go on too. Rejects with ApiError. */
  async #safeguard(observed: ObservedState, { isApplied }: { readonly isApplied: boolean }): Promise<void> {
    const { cluster } = observed;
    if (!isApplied) await this.#objects.budgets.adjust(observed);
    await this.#backups.removeIfRevoked(cluster, (account) =>
      findAccountProblem(cluster, account, this.#deps),
    );
  }

  /** Applies the objects and executes the first step that succeeds. Never rejects. */
  async #act(observed: ObservedState, credentials: NodeCredentials): Promise<ReconcileResult> {
    const applied = await this.#objects.apply(observed).catch(asError);
    if (applied instanceof Error) return resultForError(applied, observed);
    const failed: Step["kind"][] = applied.areStatefulSetsApplied ? [] : ["replace_stateful_set"];
    let firstFailure = applied.error;
    for (;;) {
      const step = nextStep(observed, failed);
      if (!applied.areStatefulSetsApplied && step.kind === "wait" && step.operation?.type === "Rollout")
        return resultForError(firstFailure, observed);
      const failure = await this.#execute(step, observed, credentials);
      if (failure === undefined && step.kind !== "none")
        return {
          step,
          failure: firstFailure !== undefined && isTransient(firstFailure) ? undefined : firstFailure,
        };
      firstFailure ??= failure;
      if (failure === undefined || isConflict(failure) || !INDEPENDENT_STEPS.includes(step.kind))
        return resultForError(firstFailure, observed);
      failed.push(step.kind);
    }
  }

  /** Adds what takes further requests to find out, and syncs the users and the CA on the way. */
  async #investigate(
    state: ObservedState,
    {
      credentials,
      hasSecrets,
    }: { readonly credentials: NodeCredentials | undefined; readonly hasSecrets: boolean },
  ): Promise<ObservedState> {
    const { cluster } = state;
    const lostClaims = await this.#volumeHosts.findLost(state);
    const strandedClaims = await this.#volumeHosts.findStranded(state);
    const podCreationErrors = await this.#eventReader.findCreationErrors(state);
    const warnings = await this.#eventReader.findNodeWarnings(state);
    const isClassMissing = await this.#isClassMissing(state);
    const undersizedClaims = await this.#findUndersized(state);
    const hostZones = await this.#hostZones.find(state);
    const backups = await this.#backups.observe(state);
    const declaredBuckets = this.#buckets.plan(state);
    // Neither a rejected object nor a damaged Secret may delay a new password or a revocation.
    const canSyncUsers = credentials !== undefined && !isPaused(state);
    const users = canSyncUsers ? await this.#users.reconcile(state, credentials, declaredBuckets) : undefined;
    await this.#buckets.report(state, declaredBuckets, credentials);
    const certificates =
      users === undefined || !hasSecrets
        ? undefined
        : await this.#ca.reconcile({ ...state, users }, this.#secrets.caSecret(cluster)!, credentials!);
    return this.#withPreview(
      {
        ...state,
        users,
        declaredBuckets,
        lostClaims,
        strandedClaims,
        podCreationErrors,
        certificates,
        warnings,
        isClassMissing,
        undersizedClaims,
        hostZones,
        ...backups,
      },
      credentials,
    );
  }

  /** The previous status must not stay in place, unless the API server had only a brief outage. */
  async #reportUnexpected(cluster: DynamoCluster, error: Error): Promise<void> {
    const mayPass = error instanceof ApiError && !isRejected(error);
    if (mayPass && !isPersistentFailure(this.#classifyError(clusterKey(cluster), error))) return;
    const message = `the reconcile failed and is being retried: ${String(error)}. See the operator's log`;
    // The caller logs the original error, which matters more than this one.
    await this.#reportBlocked(cluster, { reason: "Failed", message }).catch(() => undefined);
  }

  /** Reports that the cluster cannot be reconciled or even observed. Rejects with ApiError. */
  async #reportBlocked(cluster: DynamoCluster, failure: PersistentFailure): Promise<void> {
    const status = buildBlockedStatus(cluster, failure, timestamp(this.#deps.clock));
    if (computeDigest(status) === computeDigest(cluster.status)) return;
    const reason = failure.reason === "Failed" ? "ReconcileFailed" : failure.reason;
    this.#deps.events.record(cluster, { type: "Warning", reason, note: failure.message });
    await this.#writeStatus(cluster, status);
  }

  /** Must not read the spec before it has checked the CRD, because an outdated one omits defaults. */
  #findBlocker(cluster: DynamoCluster): PersistentFailure | undefined {
    const { crds, caches } = this.#deps;
    if (crds.problem !== undefined) return { reason: "CRDOutdated", message: crds.problem };
    const listError = caches.listError(cluster.metadata.namespace);
    if (listError !== undefined) {
      const message = `the operator cannot list what it manages. Check its Role or ClusterRole: ${listError}`;
      return { reason: "Forbidden", message };
    }
    const statefulSets = filterByCluster(caches.statefulSets.list(), cluster);
    const claims = filterByCluster(caches.claims.list(), cluster);
    const pods = filterByCluster(caches.pods.list(), cluster);
    const mismatch = findClaimMismatch({ cluster, statefulSets, claims, pods });
    if (mismatch !== undefined) return { reason: "VolumesMismatch", message: mismatch };
    if (!this.#isInOperatorNamespace(cluster)) return undefined;
    // Abandoning a cluster that was created before this rule applied would put its data at risk.
    const hasRun = Boolean(cluster.status?.clusterId) || statefulSets.length > 0;
    const message =
      "an operator that watches all namespaces does not run clusters in its own, where their pods could " +
      "read its Secrets. Create the cluster in another namespace";
    return hasRun ? undefined : { reason: "OperatorNamespace", message };
  }

  #isInOperatorNamespace({ metadata }: DynamoCluster): boolean {
    const { namespace, watchNamespaces } = this.#deps.operator;
    return watchNamespaces.length === 0 && metadata.namespace === namespace;
  }

  /** Checks the objects that `spec.backup` refers to, so that a problem shows before the next backup is due. */
  async #findBackupBlocker(cluster: DynamoCluster): Promise<ObservedState["backupBlocker"]> {
    const { backup } = cluster.spec;
    const problem = await findAccountProblem(cluster, backup?.serviceAccountName, this.#deps);
    if (problem !== undefined)
      return { reason: "ServiceAccountNotAllowed", message: `backups are suspended: ${problem}` };
    const { namespace } = cluster.metadata;
    const { polled } = this.#deps;
    const { s3, volumeClaim } = backup?.destination ?? {};
    if (
      volumeClaim !== undefined &&
      !(await polled.get(cluster, RESOURCES.claims, { namespace, name: volumeClaim }))
    ) {
      const message = `PVC ${volumeClaim} (backup.destination.volumeClaim) does not exist. Create it`;
      return { reason: "ClaimMissing", message };
    }
    for (const field of ["secretName", "caSecretName"] as const) {
      const name = s3?.[field];
      if (name === undefined) continue;
      const secret = await polled.get<V1Secret>(cluster, RESOURCES.secrets, { namespace, name });
      const subject = `Secret ${name} (backup.destination.s3.${field})`;
      if (secret === undefined)
        return { reason: "SecretMissing", message: `${subject} does not exist. Create it` };
      if (field === "caSecretName" && secret.data?.[CA_FIELD] === undefined)
        return { reason: "SecretInvalid", message: `${subject} has no key ${CA_FIELD}. Add it` };
    }
    return undefined;
  }

  /** A misspelled class must not cost a replica. With watchNamespaces the operator cannot check this. */
  async #isClassMissing({ cluster, claims }: ObservedState): Promise<boolean> {
    if (cluster.spec.storage.className === "") return false;
    if (!claims.some((claim) => hasOtherClass(claim, cluster))) return false;
    const name = { namespace: "", name: cluster.spec.storage.className! };
    try {
      return (await this.#deps.polled.get(cluster, RESOURCES.storageClasses, name)) === undefined;
    } catch (error) {
      if (isRejected(error)) return false;
      throw error;
    }
  }

  /** With watchNamespaces the operator cannot read the classes, so it finds nothing. */
  async #findUndersized(state: ObservedState): Promise<readonly string[]> {
    const undersized: string[] = [];
    for (const { metadata, spec } of findLaggingClaims(state)) {
      if (!spec?.storageClassName) continue;
      const name = { namespace: "", name: spec.storageClassName };
      try {
        const found = await this.#deps.polled.get<V1StorageClass>(
          state.cluster,
          RESOURCES.storageClasses,
          name,
        );
        if (found !== undefined && found.allowVolumeExpansion !== true) undersized.push(metadata!.name!);
      } catch (error) {
        if (!isRejected(error)) throw error;
      }
    }
    return undersized;
  }

  async #execute(
    step: Step,
    observed: ObservedState,
    credentials: NodeCredentials,
  ): Promise<Error | undefined> {
    try {
      await this.#steps.execute(step, observed, credentials);
      const { kind, message } = step;
      if (kind !== "none" && kind !== "wait") {
        const cluster = clusterKey(observed.cluster);
        this.#deps.log({ level: "info", event: "step_executed", message, cluster, step: kind });
      }
      return undefined;
    } catch (error) {
      return asError(error);
    }
  }

  /** If a scale-down is about to start, adds a node's estimate of the data that it would move. */
  async #withPreview(
    observed: ObservedState,
    credentials: NodeCredentials | undefined,
  ): Promise<ObservedState> {
    const leave = leaveToPreview(observed, buildNodeViews(observed, expectedPods(observed)));
    const pod = observed.pods.find(({ metadata }) => metadata?.name === leave?.via);
    if (credentials === undefined || leave === undefined || pod === undefined || isPaused(observed))
      return observed;
    const { leaving } = leave;
    const preview = await this.#deps.nodes.previewLeave(clusterKey(observed.cluster), pod, {
      credentials,
      leaving,
    });
    return { ...observed, preview };
  }

  /**
   * `reports` is undefined if the nodes could not be queried. The desired templates are taken from `earlier`, a
   * snapshot of the same reconcile, because building them is the most expensive part.
   */
  #observe(
    cluster: DynamoCluster,
    reports: ObservedState["reports"] | undefined,
    earlier?: ObservedState,
  ): ObservedState {
    const { pods, claims, services, configMaps } = this.#deps.caches;
    const { namespace } = cluster.metadata;
    const statefulSets = filterByCluster(this.#deps.caches.statefulSets.list(), cluster).filter(
      ({ metadata }) => metadata?.deletionTimestamp === undefined,
    );
    const restore = this.#deps.restores.find(namespace, initialRestoreName(cluster));
    const clusterPods = filterByCluster(pods.list(), cluster);
    const configMap = configMaps.get(namespace, configMapName(cluster));
    // The templates of a deleted cluster with the same name may not fit this one.
    const ownConfigMap =
      configMap === undefined || isBeingDeleted(configMap, cluster) ? undefined : configMap;
    const ownSets = statefulSets.filter((set) => !isBeingDeleted(set, cluster));
    const zoneSources = { cluster, statefulSets, claims: filterByCluster(claims.list(), cluster) };
    const saved = readProvenTemplates(ownConfigMap, ownSets, clusterPods.filter(isPodReady));
    const names = allShares(zoneSources).map(({ statefulSet }) => statefulSet);
    const provenTemplates = Object.fromEntries(
      Object.entries(saved).filter(([name]) => names.includes(name)),
    );
    const hasSameZones = earlier !== undefined && [...earlier.templates.keys()].join() === names.join();
    return {
      ...zoneSources,
      templates: hasSameZones
        ? earlier.templates
        : resolveTemplates({ ...zoneSources, provenTemplates }, this.#deps.operator.image),
      provenTemplates,
      pods: clusterPods,
      reports: reports ?? [],
      lacksCredentials: reports === undefined,
      isInOperatorNamespace: this.#isInOperatorNamespace(cluster),
      podCreationErrors: new Map(),
      areClientsBlocked: shouldBlockClients(cluster, services.get(namespace, clientServiceName(cluster))),
      isRestoring: this.#deps.restores.isRestoring(cluster),
      initialRestore: restore,
      isRestoreOutdated:
        restore !== undefined && computeDigest(restore.spec) !== computeDigest(initialRestore(cluster).spec),
      now: timestamp(this.#deps.clock),
      recentCutoff: timestamp(this.#deps.clock, RECENT_MS),
      yesterday: timestamp(this.#deps.clock, DAY_MS),
    };
  }

  async #updateStatus(observed: ObservedState, step: Step, failure: Error | undefined): Promise<void> {
    const { cluster } = observed;
    const reportedFailure = this.#classifyError(clusterKey(cluster), failure);
    const summary = summarizeCluster({ observed, step, failure: reportedFailure });
    const status = buildClusterStatus(summary);
    if (observed.users === undefined && (isPaused(observed) || isPersistentFailure(reportedFailure)))
      await this.#users.reportUnchecked(cluster);
    if (isPersistentFailure(reportedFailure)) {
      const reason = reportedFailure.reason === "Failed" ? "ReconcileFailed" : reportedFailure.reason;
      this.#deps.events.record(cluster, { type: "Warning", reason, note: reportedFailure.message });
    }
    if (computeDigest(status) === computeDigest(cluster.status)) return;
    const version = await this.#writeStatus(cluster, status);
    if (version === undefined) return;
    // A failing pod alternates between a few messages. Any other transition is a new occurrence.
    for (const event of deriveEvents(cluster.status, status))
      this.#deps.events.record(cluster, event, event.reason === "PodFailing" ? "" : version);
  }

  /**
   * Resolves with the new resourceVersion, or with undefined if the cluster has changed since it was observed. Its
   * watch then triggers another reconcile.
   *
   * Without that precondition: a cluster is deleted with its volumes and created again, the cache still has the old
   * one, and its status lands on the new one, which then counts as bootstrapped and never gets a ring.
   */
  async #writeStatus(cluster: DynamoCluster, status: DynamoClusterStatus): Promise<string | undefined> {
    try {
      return (await this.#deps.client.applyStatus(withStatus(cluster, status))).metadata?.resourceVersion;
    } catch (error) {
      if (isConflict(error) || isNotFound(error)) return undefined;
      throw error;
    }
  }

  /**
   * Conflicts are not reported, because they only mean that an object changed after it was read and the next
   * reconcile will retry. Other errors count as failures only once they persist, because some also occur
   * during a normal startup.
   */
  #classifyError(key: string, failure: Error | undefined): Failure | undefined {
    if (failure === undefined || isConflict(failure)) {
      this.#failingSinceMs.delete(key);
      return undefined;
    }
    const nowMs = this.#deps.clock.nowMs();
    const sinceMs = this.#failingSinceMs.get(key) ?? nowMs;
    this.#failingSinceMs.set(key, sinceMs);
    return toFailure(failure, { isPersistent: nowMs - sinceMs >= PERSISTENT_ERROR_MS });
  }
}

/** The step and the error, if any, that the status reports for a reconcile. */
interface ReconcileResult {
  readonly step: Step;
  readonly failure: Error | undefined;
}

function resultForError(failure: Error | undefined, observed: ObservedState): ReconcileResult {
  // After a conflict, the next reconcile plans the same step from newer objects.
  if (failure === undefined || isPaused(observed) || isConflict(failure))
    return { step: nextStep(observed), failure };
  return { step: stepForError(failure), failure: isTransient(failure) ? undefined : failure };
}

/**
 * Only these pods are queried. Another application could run pods with the same labels, and they must not
 * receive the nodes' admin token.
 */
function ownedPods(observed: ObservedState): readonly V1Pod[] {
  const names = allShares(observed).map(({ statefulSet }) => statefulSet);
  return observed.pods.filter((pod) => names.includes(statefulSetOf(pod) ?? ""));
}

function withStatus({ apiVersion, kind, metadata }: DynamoCluster, status: DynamoClusterStatus) {
  const { namespace, name, resourceVersion } = metadata;
  return { apiVersion, kind, metadata: { namespace, name, resourceVersion }, status } as KubernetesObject;
}

function requeueAfterMs(step: Step, observed: ObservedState): number {
  const { cluster, reports, users, certificates } = observed;
  if (step.kind === "wait") return step.afterMs;
  if (step.kind !== "none") return AFTER_STEP_MS;
  if (step.reason === "Hibernated") return IDLE_MS;
  if (users?.kind === "pending" || users?.isPropagating === true) return USERS_PENDING_MS;
  if (hasDisruptionBudget(cluster) && findEvictionBlocker(observed)?.reason === "NodesNotInSync")
    return EVICTIONS_BLOCKED_MS;
  if (users?.kind === "failed" || certificates?.reason === "SwitchingNodes") return PERSISTENT_ERROR_MS;
  return reports.some((report) => report.responded && report.status.hints.count > 0)
    ? HINTS_PENDING_MS
    : IDLE_MS;
}

function asError(error: unknown): Error {
  return error instanceof Error ? error : new Error(String(error));
}
