import type { KubernetesObject, V1PersistentVolumeClaim, V1Pod, V1Secret } from "@kubernetes/client-node";
import { CA_FIELD } from "../../common/api/deployment.ts";
import type { Log } from "../../common/log.ts";
import { LAYOUT_ANNOTATION } from "../api/v1beta1/annotations.ts";
import type { DynamoCluster, DynamoClusterStatus } from "../api/v1beta1/cluster.ts";
import { type Clock, timestamp } from "../clock.ts";
import { ApiError, isConflict, isRejected } from "../kube/api-connection.ts";
import { type KubeClient, RESOURCES } from "../kube/client.ts";
import type { CrdCheck } from "../kube/crd-check.ts";
import type { EventRecorder } from "../kube/event-recorder.ts";
import { type ClusterCaches, filterByCluster } from "../kube/informer.ts";
import type { NodeCredentials, NodeClients } from "../kube/node-clients.ts";
import type { PolledCache } from "../kube/polled-cache.ts";
import { isPastSettling } from "../observe/pod-problems.ts";
import { buildNodeViews, isUnbound, type ObservedState, statefulSetOf } from "../observe/state.ts";
import { findClaimMismatch, findRingMismatch, layoutRecord } from "../plan/adoption.ts";
import { findEvictionBlocker } from "../plan/disruption.ts";
import { isPaused, nextStep } from "../plan/next-step.ts";
import { expectedPods } from "../plan/pods.ts";
import { leaveToPreview } from "../plan/scale.ts";
import type { Step } from "../plan/step.ts";
import { hasOtherClass, isNodeClaim } from "../plan/volumes.ts";
import { initialRestore } from "../resources/jobs.ts";
import {
  clientServiceName,
  computeDigest,
  configMapName,
  inheritedPatch,
  initialRestoreName,
  networkPolicyName,
  ownerReference,
  zoneShares,
} from "../resources/metadata.ts";
import { shouldBlockClients } from "../resources/network.ts";
import { desiredObjects, hasDisruptionBudget, type OperatorInfo } from "../resources/resources.ts";
import { readSavedTemplates, resolveTemplates, templateHash } from "../resources/statefulset.ts";
import { deriveEvents } from "../status/cluster-events.ts";
import { buildBlockedStatus, buildClusterStatus } from "../status/cluster-status.ts";
import {
  summarizeCluster,
  type Failure,
  isPersistentFailure,
  type PersistentFailure,
} from "../status/cluster-summary.ts";
import { DisruptionBudgets, ObjectApplier } from "./apply.ts";
import { BackupJobs } from "./backup-jobs.ts";
import { CaReconciler } from "./ca.ts";
import { EventReader, LostVolumeDetector } from "./diagnose.ts";
import { clusterKey, toFailure, isTransient, stepForError } from "./errors.ts";
import { findAccountProblem } from "./service-account.ts";
import { NameCheck } from "./name-check.ts";
import type { RestoreController } from "./restore-controller.ts";
import { ClusterSecrets } from "./secrets.ts";
import { StepExecutor } from "./step-executor.ts";
import { UserReconciler } from "./users.ts";
import type { WorkResult } from "./work-queue.ts";

/**
 * Reconciles one DynamoCluster: applies the desired objects, observes the cluster, executes a single step and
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

/** Requeue delays after executing a step and for an idle cluster. */
const AFTER_STEP_MS = 500;
const IDLE_MS = 30_000;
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
  readonly #applier: ObjectApplier;
  readonly #budgets: DisruptionBudgets;
  readonly #steps: StepExecutor;
  readonly #secrets: ClusterSecrets;
  readonly #ca: CaReconciler;
  readonly #lostVolumes: LostVolumeDetector;
  readonly #eventReader: EventReader;
  readonly #backups: BackupJobs;
  readonly #users: UserReconciler;
  /** When each cluster's current run of failures began. */
  readonly #failingSinceMs = new Map<string, number>();
  /** The cached status can lag behind this one, and would then report a transition twice. */
  readonly #writtenStatus = new Map<string, { readonly uid: string; readonly status: DynamoClusterStatus }>();

  constructor(deps: ReconcilerDeps) {
    this.#deps = deps;
    this.#names = new NameCheck(deps.client, deps.caches, deps.operator);
    this.#applier = new ObjectApplier(deps.client, deps.caches);
    this.#budgets = new DisruptionBudgets(deps.client, deps.caches, this.#applier);
    this.#lostVolumes = new LostVolumeDetector(deps.client);
    this.#eventReader = new EventReader(deps.client);
    this.#backups = new BackupJobs(deps.client, deps.caches);
    this.#users = new UserReconciler(deps);
    this.#ca = new CaReconciler(deps.polled, deps.nodes);
    this.#steps = new StepExecutor(deps.client, deps.nodes, deps.events);
    this.#secrets = new ClusterSecrets({
      cache: deps.polled,
      onRestored: (cluster, name) => {
        const note = `Secret ${name} was deleted; the operator recreated it with the same data`;
        deps.events.record(cluster, { type: "Warning", reason: "SecretRestored", note });
      },
    });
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
      this.#writtenStatus.delete(key);
      this.#applier.forget(key);
      this.#backups.forget(key);
      this.#deps.nodes.forget(key);
      await this.#users.forget(key);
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
    if (step.kind === "none") throw failure;
    return { requeueAfterMs: Math.max(requeueAfterMs(step, observed), PERSISTENT_ERROR_MS) };
  }

  /** Resolves once the status is written, even if it reports a failure. */
  async #reconcileCluster(cluster: DynamoCluster): Promise<ReconcileResult & { observed: ObservedState }> {
    const key = clusterKey(cluster);
    const initialState = this.#observe(cluster, []);
    let setupError: Error | undefined;
    let backupBlocker: ObservedState["backupBlocker"];
    let hasSecrets = false;
    try {
      if (!isPaused(initialState)) await this.#names.checkConflicts(initialState);
      await this.#secrets.reconcile(initialState);
      hasSecrets = true;
      backupBlocker = await this.#findBackupBlocker(cluster);
      if (!isPaused(initialState)) await this.#applyAll({ ...initialState, backupBlocker });
    } catch (error) {
      setupError = asError(error);
    }
    await this.#backups.removeIfRevoked(cluster, (account) =>
      findAccountProblem(cluster, account, this.#deps),
    );
    const credentials = this.#secrets.credentials(cluster);
    const stateWithReports = this.#observe(
      cluster,
      credentials && (await this.#deps.nodes.fetchReports(key, ownedPods(initialState), credentials)),
    );
    if (credentials !== undefined) await this.#deps.nodes.introduce(key, stateWithReports, credentials);
    if (setupError !== undefined || isPaused(initialState)) await this.#budgets.adjust(stateWithReports);
    const observed = await this.#investigate(
      { ...stateWithReports, backupBlocker },
      { credentials, hasSecrets },
    ).catch(async (error: unknown) => {
      // Drains go on while the reconcile fails. The caller reports the original error.
      await this.#budgets.adjust(stateWithReports).catch(() => undefined);
      throw error;
    });
    const { step, failure } =
      setupError === undefined
        ? await this.#executeNextStep(observed, credentials!)
        : resultForError(setupError, observed);
    if (setupError === undefined && !isPaused(observed)) await this.#recordLayout(observed);
    await this.#updateStatus(observed, step, failure);
    return { step, failure, observed };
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
    const lostClaims = await this.#lostVolumes.find(state);
    const podCreationErrors = await this.#eventReader.findCreationErrors(state);
    const warnings = await this.#eventReader.findNodeWarnings(state);
    const isClassMissing = await this.#isClassMissing(state);
    const backups = await this.#backups.observe(state);
    // An object that the API server rejects must not delay a new password or a revocation.
    const canSyncUsers = hasSecrets && credentials !== undefined && !isPaused(state);
    const users = canSyncUsers ? await this.#users.reconcile(state, credentials) : undefined;
    const certificates =
      users &&
      (await this.#ca.reconcile({ ...state, users }, this.#secrets.caSecret(cluster)!, credentials!));
    return this.#withPreview(
      {
        ...state,
        users,
        lostClaims,
        podCreationErrors,
        certificates,
        warnings,
        isClassMissing,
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
    const mismatch = findClaimMismatch({ cluster, statefulSets, claims });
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

  async #executeNextStep(observed: ObservedState, credentials: NodeCredentials): Promise<ReconcileResult> {
    const step = nextStep(observed);
    const failure = await this.#execute(step, observed, credentials);
    if (failure === undefined) return { step, failure };
    if (step.kind !== "expand_claim") return resultForError(failure, observed);
    // Some storage classes do not support expansion, which must not block the other steps.
    const { step: nextBestStep, failure: nextBestError } = await this.#executeNextStep(
      { ...observed, isExpansionRejected: true },
      credentials,
    );
    return nextBestStep.kind === "none" || nextBestError !== undefined
      ? resultForError(failure, observed)
      : { step: nextBestStep, failure };
  }

  async #execute(
    step: Step,
    observed: ObservedState,
    credentials: NodeCredentials,
  ): Promise<Error | undefined> {
    try {
      if (!isPaused(observed)) await this.#budgets.reconcile(observed);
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

  /** `reports` is undefined if the nodes could not be queried. */
  #observe(cluster: DynamoCluster, reports: ObservedState["reports"] | undefined): ObservedState {
    const { pods, claims, services, configMaps } = this.#deps.caches;
    const { namespace } = cluster.metadata;
    const statefulSets = filterByCluster(this.#deps.caches.statefulSets.list(), cluster).filter(
      ({ metadata }) => metadata?.deletionTimestamp === undefined,
    );
    const restore = this.#deps.restores.find(namespace, initialRestoreName(cluster));
    const savedTemplates = readSavedTemplates(configMaps.get(namespace, configMapName(cluster)));
    const desired = resolveTemplates({ cluster, statefulSets, savedTemplates }, this.#deps.operator.image);
    return {
      cluster,
      statefulSets,
      templates: new Map(desired.map(({ name, template }) => [name, templateHash(template)!])),
      deferredUpdates: desired.filter(({ isDeferred }) => isDeferred).map(({ name }) => name),
      savedTemplates,
      pods: filterByCluster(pods.list(), cluster),
      claims: filterByCluster(claims.list(), cluster),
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

  async #applyAll(observed: ObservedState): Promise<void> {
    const { cluster } = observed;
    for (const object of desiredObjects(observed, this.#deps.operator))
      if (object.kind === "CronJob") await this.#backups.apply(cluster, object, this.#applier);
      else await this.#applier.apply(object);
    await this.#backups.removeIfDisabled(cluster);
    if (!cluster.spec.network.policy)
      await this.#applier.remove(cluster, RESOURCES.networkPolicies, networkPolicyName(cluster));
    for (const claim of observed.claims) {
      // A patch would conflict with the scheduler's, which then tries again and may put two pods on one host.
      const isBeingBound =
        isUnbound(claim) && !isPastSettling(claim.metadata?.creationTimestamp, observed.now);
      if (isNodeClaim(claim.metadata!.name!, observed) && !isBeingBound)
        await this.#reconcileClaim(claim, cluster);
    }
  }

  /**
   * Updates the PVC's inherited metadata, and makes the cluster its owner only if reclaimPolicy is Delete, so
   * that it is garbage collected with it.
   */
  async #reconcileClaim({ metadata }: V1PersistentVolumeClaim, cluster: DynamoCluster): Promise<void> {
    const owners = metadata?.ownerReferences ?? [];
    const isOwned = owners.some(({ uid }) => uid === cluster.metadata.uid);
    const mustBeOwned = cluster.spec.storage.reclaimPolicy === "Delete";
    const inherited = inheritedPatch(cluster, metadata, cluster.spec.storage);
    if (isOwned === mustBeOwned && inherited === undefined) return;
    const others = owners.filter(({ kind }) => kind !== cluster.kind);
    const patch = {
      metadata: {
        ...inherited,
        ownerReferences: mustBeOwned ? [...others, ownerReference(cluster)] : others,
      },
    };
    const name = { namespace: cluster.metadata.namespace, name: metadata!.name! };
    await this.#deps.client.mergePatch(RESOURCES.claims, name, patch);
  }

  /** Lets a later cluster with this name be compared with the volumes (operator/plan/adoption.ts). */
  async #recordLayout(observed: ObservedState): Promise<void> {
    const { cluster } = observed;
    const record = layoutRecord(cluster);
    for (const { claim, report } of buildNodeViews(observed, expectedPods(observed))) {
      if (claim === undefined || claim.metadata?.annotations?.[LAYOUT_ANNOTATION] === record) continue;
      if (report?.ring === undefined || findRingMismatch(cluster, report.ring) !== undefined) continue;
      const name = { namespace: cluster.metadata.namespace, name: claim.metadata!.name! };
      const patch = { metadata: { annotations: { [LAYOUT_ANNOTATION]: record } } };
      await this.#deps.client.mergePatch(RESOURCES.claims, name, patch);
    }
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
    const { before, version } = await this.#writeStatus(cluster, status);
    // A failing pod alternates between a few messages. Any other transition is a new occurrence.
    for (const event of deriveEvents(before, status))
      this.#deps.events.record(cluster, event, event.reason === "PodFailing" ? "" : version);
  }

  /** Resolves with the status that was replaced, and the new resourceVersion. */
  async #writeStatus(cluster: DynamoCluster, status: DynamoClusterStatus) {
    const { uid } = cluster.metadata;
    const written = this.#writtenStatus.get(clusterKey(cluster));
    const { metadata } = await this.#deps.client.applyStatus(withStatus(cluster, status));
    this.#writtenStatus.set(clusterKey(cluster), { uid, status });
    return {
      before: written?.uid === uid ? written.status : cluster.status,
      version: metadata?.resourceVersion,
    };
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

function resultForError(failure: Error, observed: ObservedState): ReconcileResult {
  // After a conflict, the next reconcile plans the same step from newer objects.
  if (isPaused(observed) || isConflict(failure)) return { step: nextStep(observed), failure };
  return { step: stepForError(failure), failure: isTransient(failure) ? undefined : failure };
}

/**
 * Only these pods are queried. Another application could run pods with the same labels, and they must not
 * receive the nodes' admin token.
 */
function ownedPods({ pods, cluster }: ObservedState): readonly V1Pod[] {
  const names = zoneShares(cluster).map(({ statefulSet }) => statefulSet);
  return pods.filter((pod) => names.includes(statefulSetOf(pod) ?? ""));
}

function withStatus({ apiVersion, kind, metadata }: DynamoCluster, status: DynamoClusterStatus) {
  const { namespace, name } = metadata;
  return { apiVersion, kind, metadata: { namespace, name }, status } as KubernetesObject;
}

function requeueAfterMs(step: Step, observed: ObservedState): number {
  const { cluster, reports, users, certificates } = observed;
  if (step.kind === "wait") return step.afterMs;
  if (step.kind !== "none") return AFTER_STEP_MS;
  if (step.reason === "Hibernated") return IDLE_MS;
  if (users?.kind === "pending") return USERS_PENDING_MS;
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
