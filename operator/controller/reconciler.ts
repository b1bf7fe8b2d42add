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
import { findPartitionedPods } from "../plan/isolation.ts";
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
import { countHosts } from "./host-counts.ts";
import { NameCheck } from "./name-check.ts";
import type { RestoreController } from "./restore-controller.ts";
import { ClusterSecrets } from "./secrets.ts";
import { StepExecutor } from "./step-executor.ts";
import { UserReconciler } from "./users.ts";
import type { WorkResult } from "./work-queue.ts";

/**
 * Reconciles one DynamoCluster in the four steps of operator/README.md: it observes the cluster, applies the desired
 * objects, executes a single step and reports the status. `#reconcileCluster` shows the whole sequence.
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
/** Requeue delay when idle. Only a reconcile notices an isolated node, so this bounds how long one still gets clients. */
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

  /** Resolves once the status is written, even if it reports a failure. If it rejects, the caller reports that. */
  async #reconcileCluster(cluster: DynamoCluster): Promise<ReconcileResult & { observed: ObservedState }> {
    // The Secrets come first, because the operator needs their credentials to query the nodes.
    const cached = this.#readCaches(cluster, []);
    const { nameConflicts, setupError } = await this.#ensureSecrets(cached);
    const credentials = this.#secrets.credentials(cluster);

    // 1. Observe. The nodes are told about each other in between, before a slow lookup makes their reports stale.
    const state = { ...(await this.#observeNodes(cached, credentials)), nameConflicts };
    await this.#informNodes(state, credentials);
    const evidence = await this.#lookUpEvidence(state, credentials).catch(asError);
    const { diagnoses, diagnosisError } = await this.#lookUpDiagnoses(state);

    // 2. Apply access. No failure above may delay a new password or a revocation.
    const hasValidSecrets = setupError === undefined;
    const access = await this.#syncAccess(state, credentials, { hasValidSecrets }).catch(asError);
    if (evidence instanceof Error) return this.#abort(state, evidence);
    if (access instanceof Error) return this.#abort(state, access);
    const observed = { ...state, ...evidence, ...diagnoses, ...access };

    // 2 and 3. Apply the objects, then plan one step and execute it.
    const mayAct = hasValidSecrets && !isPaused(observed);
    const result = mayAct ? await this.#act(observed, credentials!) : resultForError(setupError, observed);
    await this.#safeguard(observed, { isApplied: mayAct });

    // 4. Report.
    const failure = result.failure ?? diagnosisError;
    await this.#updateStatus(observed, result.step, failure);
    return { step: result.step, failure, observed };
  }

  /** Checks that the cluster's names are free, and then reads its Secrets or creates them. Never rejects. */
  async #ensureSecrets(
    state: ObservedState,
  ): Promise<Pick<ObservedState, "nameConflicts"> & { setupError?: Error }> {
    let nameConflicts: ObservedState["nameConflicts"];
    try {
      if (!isPaused(state)) nameConflicts = await this.#names.checkConflicts(state);
      await this.#secrets.reconcile(state);
      return { nameConflicts };
    } catch (error) {
      return { nameConflicts, setupError: asError(error) };
    }
  }

  /**
   * `reports` is undefined if the nodes could not be queried. Building the desired templates is the most expensive
   * part, so they are reused from `earlier`, a snapshot of the same reconcile.
   */
  #readCaches(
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

  /** Queries the nodes, and then reads the caches again, because a query can take seconds. */
  async #observeNodes(
    cached: ObservedState,
    credentials: NodeCredentials | undefined,
  ): Promise<ObservedState> {
    const { cluster } = cached;
    const reports =
      credentials &&
      (await this.#deps.nodes.fetchReports(clusterKey(cluster), ownedPods(cached), credentials));
    return this.#readCaches(cluster, reports, cached);
  }

  /** Gives the nodes the addresses of their peers, and tells isolated nodes that others have a quorum. Never rejects. */
  async #informNodes(state: ObservedState, credentials: NodeCredentials | undefined): Promise<void> {
    if (credentials === undefined) return;
    const key = clusterKey(state.cluster);
    await this.#deps.nodes.introduce(key, state, credentials);
    await this.#deps.nodes.reportQuorum(key, findPartitionedPods(state), credentials);
  }

  /**
   * Looks up the facts without which no step may be planned and no status reported. Rejects with ApiError if any is
   * unavailable, because a failed lookup must not pass for "nothing found". Example: if the check for a missing
   * StorageClass failed unnoticed, the planner would delete a volume that it cannot replace.
   */
  async #lookUpEvidence(
    state: ObservedState,
    credentials: NodeCredentials | undefined,
  ): Promise<Partial<ObservedState>> {
    const lostClaims = await this.#volumeHosts.findLost(state);
    const evidence = {
      lostClaims,
      hostCounts: await countHosts(this.#deps.client, { ...state, lostClaims }),
      strandedClaims: await this.#volumeHosts.findStranded(state),
      isClassMissing: await this.#isClassMissing(state),
      undersizedClaims: await this.#findUndersized(state),
      backupBlocker: await this.#findBackupBlocker(state.cluster),
      ...(await this.#backups.observe(state)),
    };
    return { ...evidence, preview: await this.#previewLeave({ ...state, ...evidence }, credentials) };
  }

  /**
   * Looks up why pods and volumes are stuck, and the zones of their hosts. The planner also works without these, as it
   * must where the operator may not read them, so a failed lookup is only reported. Never rejects.
   */
  async #lookUpDiagnoses(
    state: ObservedState,
  ): Promise<{ diagnoses: Partial<ObservedState>; diagnosisError: Error | undefined }> {
    let diagnosisError: Error | undefined;
    const nothingFound = (error: unknown): ReadonlyMap<string, string> => {
      diagnosisError ??= asError(error);
      return new Map();
    };
    const [podCreationErrors, warnings, hostZones] = await Promise.all([
      this.#eventReader.findCreationErrors(state).catch(nothingFound),
      this.#eventReader.findNodeWarnings(state).catch(nothingFound),
      this.#hostZones.find(state).catch(nothingFound),
    ]);
    return { diagnoses: { podCreationErrors, warnings, hostZones }, diagnosisError };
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

  /**
   * Whether volumes are to move to a StorageClass that does not exist, so that a misspelled name does not cost a replica.
   * With watchNamespaces the operator cannot read the classes, and assumes that it exists.
   */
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

  /**
   * Returns the PVCs that are too small and whose class does not allow expansion. With watchNamespaces the operator
   * cannot read the classes, so it finds none.
   */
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

  /** If a scale-down is about to start, asks a node how much data it would move. Never rejects. */
  async #previewLeave(
    observed: ObservedState,
    credentials: NodeCredentials | undefined,
  ): Promise<ObservedState["preview"]> {
    const leave = leaveToPreview(observed, buildNodeViews(observed, expectedPods(observed)));
    const pod = observed.pods.find(({ metadata }) => metadata?.name === leave?.via);
    if (credentials === undefined || leave === undefined || pod === undefined || isPaused(observed))
      return undefined;
    const { leaving } = leave;
    return this.#deps.nodes.previewLeave(clusterKey(observed.cluster), pod, { credentials, leaving });
  }

  /**
   * Syncs the users, the status of the DynamoBuckets and the CA. Each of them reports its own failure in a status, so
   * this rejects only on an unexpected exception.
   */
  async #syncAccess(
    state: ObservedState,
    credentials: NodeCredentials | undefined,
    { hasValidSecrets }: { readonly hasValidSecrets: boolean },
  ): Promise<Partial<ObservedState>> {
    const declaredBuckets = this.#buckets.plan(state);
    const canSyncUsers = credentials !== undefined && !isPaused(state);
    const users = canSyncUsers ? await this.#users.reconcile(state, credentials, declaredBuckets) : undefined;
    await this.#buckets.report(state, declaredBuckets, credentials);
    if (!canSyncUsers || !hasValidSecrets) return { declaredBuckets, users };
    const caSecret = this.#secrets.caSecret(state.cluster)!;
    const certificates = await this.#ca.reconcile({ ...state, users }, caSecret, credentials);
    return { declaredBuckets, users, certificates };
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

  /**
   * Maintains the disruption budget, and stops backups whose ServiceAccount is no longer allowed. This runs even if the
   * spec is not applied, because drains and scheduled backups do not wait for the operator. Rejects with ApiError.
   */
  async #safeguard(observed: ObservedState, { isApplied }: { readonly isApplied: boolean }): Promise<void> {
    const { cluster } = observed;
    if (!isApplied) await this.#objects.budgets.adjust(observed);
    await this.#backups.removeIfRevoked(cluster, (account) =>
      findAccountProblem(cluster, account, this.#deps),
    );
  }

  /** Ends a reconcile that cannot plan a step. Rejects with `error`, which matters more than a failed safeguard. */
  async #abort(state: ObservedState, error: Error): Promise<never> {
    await this.#safeguard(state, { isApplied: false }).catch(() => undefined);
    throw error;
  }

  /**
   * Replaces the status after a reconcile has been aborted, because it may no longer be true. A brief outage of the API
   * server leaves it in place.
   */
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

  /** Why the cluster must be left alone. The CRD is checked first, because an outdated one omits defaults from the spec. */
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
    // The version makes each transition a separate event. PodFailing gets none, because a failing pod keeps alternating
    // between the same few messages.
    for (const event of deriveEvents(cluster.status, status))
      this.#deps.events.record(cluster, event, event.reason === "PodFailing" ? "" : version);
  }

  /**
   * Resolves with the new resourceVersion, or with undefined if the cluster has changed since it was observed. Its
   * watch then triggers another reconcile.
   *
   * The write is conditional, so that a status never lands on another cluster with the same name. Example: a cluster is
   * deleted with its volumes and created again while the cache still has the old one. With the old status, the new
   * cluster would count as bootstrapped, and would never get a ring.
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
    const monotonicMs = this.#deps.clock.monotonicMs();
    const sinceMs = this.#failingSinceMs.get(key) ?? monotonicMs;
    this.#failingSinceMs.set(key, sinceMs);
    return toFailure(failure, { isPersistent: monotonicMs - sinceMs >= PERSISTENT_ERROR_MS });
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
