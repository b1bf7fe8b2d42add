import type {
  KubernetesObject,
  V1PersistentVolumeClaim,
  V1Pod,
  V1StatefulSet,
} from "@kubernetes/client-node";
import type { Log } from "../../common/log.ts";
import type { DynamoCluster, DynamoClusterStatus } from "../api/v1alpha1/cluster.ts";
import type { Clock } from "../clock.ts";
import { isConflict } from "../kube/api-connection.ts";
import { type KubeClient, RESOURCES } from "../kube/client.ts";
import type { EventRecorder } from "../kube/event-recorder.ts";
import { type ClusterCaches, ofCluster } from "../kube/informer.ts";
import type { NodeAccess, NodeInquiry } from "../kube/node-inquiry.ts";
import { nodeViews, type ObservedState, statefulSetOf } from "../observe/state.ts";
import { isPaused, nextStep } from "../plan/next-step.ts";
import { existingPods } from "../plan/pods.ts";
import { leaveToPreview } from "../plan/scale.ts";
import type { Step } from "../plan/step.ts";
import { isOfCluster } from "../plan/volumes.ts";
import { firstRestore } from "../resources/jobs.ts";
import {
  clientServiceName,
  digestOf,
  firstRestoreName,
  networkPolicyName,
  ownerOf,
  zoneShares,
} from "../resources/metadata.ts";
import { holdsClients } from "../resources/network.ts";
import { desiredObjects, type OperatorItself } from "../resources/resources.ts";
import { templateFor, templateHash } from "../resources/statefulset.ts";
import { eventsOf } from "../status/cluster-events.ts";
import { clusterStatus } from "../status/cluster-status.ts";
import { factsOf, type Failure, isTold } from "../status/facts.ts";
import { DisruptionBudgets, ObjectApplier } from "./apply.ts";
import { BackupJobs } from "./backup-jobs.ts";
import { LostVolumes, RefusedPods } from "./diagnose.ts";
import { clusterKey, failureOf, isPassing, stepAfter } from "./errors.ts";
import { NameCheck } from "./name-check.ts";
import type { RestoreController } from "./restore-controller.ts";
import { ClusterSecrets } from "./secrets.ts";
import { StepTaker } from "./step-taker.ts";
import { ClusterAccess } from "./users.ts";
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
  readonly restores: Pick<RestoreController, "find" | "isRestoring">;
  readonly nodes: NodeInquiry;
  readonly events: EventRecorder;
  readonly operator: OperatorItself;
  readonly log: Log;
  readonly clock: Clock;
}

/** Requeue delays after executing a step and for an idle cluster. */
const AFTER_STEP_MS = 500;
const AT_REST_MS = 30_000;
/** Requeue delay while hints are pending, so that their count in the status stays current. */
const DELIVERING_MS = 3_000;
/** Requeue delay while an ACL change propagates to the nodes. */
const PENDING_MS = 1_000;
const RECENT_MS = 120_000;
const DAY_MS = 24 * 3_600_000;
/** An error that lasts this long is considered persistent. */
const LASTING_MS = 5_000;

export class Reconciler {
  readonly #parts: ReconcilerDeps;
  readonly #names: NameCheck;
  readonly #applier: ObjectApplier;
  readonly #budgets: DisruptionBudgets;
  readonly #steps: StepTaker;
  readonly #secrets: ClusterSecrets;
  readonly #lostVolumes: LostVolumes;
  readonly #refusedPods: RefusedPods;
  readonly #backups: BackupJobs;
  readonly #access: ClusterAccess;
  /** When each cluster's current run of failures began. */
  readonly #failingSinceMs = new Map<string, number>();

  constructor(parts: ReconcilerDeps) {
    this.#parts = parts;
    this.#names = new NameCheck(parts.client, parts.caches, parts.operator);
    this.#applier = new ObjectApplier(parts.client, parts.caches);
    this.#budgets = new DisruptionBudgets(parts.caches, this.#applier);
    this.#lostVolumes = new LostVolumes(parts.client);
    this.#refusedPods = new RefusedPods(parts.client);
    this.#backups = new BackupJobs(parts.client, parts.caches);
    this.#access = new ClusterAccess({ ...parts, nowMs: parts.clock.nowMs });
    this.#steps = new StepTaker(parts.client, parts.nodes, parts.events);
    this.#secrets = new ClusterSecrets(parts.client, {
      onRestored: (cluster, name) => {
        const note = `Secret ${name} was deleted. The operator restored it with the same content`;
        parts.events.record(cluster, { type: "Warning", reason: "SecretRestored", note });
      },
      nowMs: parts.clock.nowMs,
    });
  }

  /** `key` is "namespace/name". */
  async reconcile(key: string): Promise<WorkResult> {
    const [namespace = "", name = ""] = key.split("/");
    const cluster = this.#parts.caches.clusters.get(namespace, name);
    if (cluster === undefined || cluster.metadata.deletionTimestamp !== undefined) {
      this.#secrets.forget(key);
      this.#failingSinceMs.delete(key);
      this.#applier.forget(key);
      this.#backups.forget(key);
      this.#parts.nodes.forget(key);
      await this.#access.forget(key);
      return { againAfterMs: undefined };
    }
    const observedBefore = this.#observed(cluster, []);
    let obstacle: Error | undefined;
    let access: NodeAccess | undefined;
    try {
      if (!isPaused(observedBefore)) await this.#names.refuseTaken(observedBefore);
      access = await this.#secrets.access(observedBefore);
      if (!isPaused(observedBefore)) await this.#applyAll(observedBefore);
    } catch (error) {
      obstacle = asError(error);
      access ??= this.#secrets.last(key);
    }
    const seen = this.#observed(
      cluster,
      access && (await this.#parts.nodes.reports(key, podsOfSets(observedBefore), access)),
    );
    const lostClaims = await this.#lostVolumes.of(seen);
    const refusals = await this.#refusedPods.of(seen);
    const ownedSecret = this.#secrets.owned(cluster);
    const backups = await this.#backups.of(cluster);
    const backupRefusal = this.#backups.refusalOf(cluster);
    const mayKeep = obstacle === undefined && access !== undefined && !isPaused(seen);
    const users = mayKeep ? await this.#access.keep(seen, access!) : undefined;
    const observed = await this.#withPreview(
      { ...seen, users, lostClaims, refusals, ownedSecret, ...backups, backupRefusal },
      access,
    );
    const { step, failure } =
      obstacle === undefined ? await this.#takeNext(observed, access!) : outcomeOf(obstacle, observed);
    await this.#report(observed, step, failure);
    if (failure === undefined) return { againAfterMs: againAfterMs(step, observed) };
    if (isConflict(failure)) return { againAfterMs: AFTER_STEP_MS };
    if (step.kind === "none") throw failure;
    return { againAfterMs: Math.max(againAfterMs(step, observed), LASTING_MS) };
  }

  async #takeNext(observed: ObservedState, access: NodeAccess): Promise<Outcome> {
    const step = nextStep(observed);
    const failure = await this.#take(step, observed, access);
    if (failure === undefined) return { step, failure };
    if (step.kind !== "expand_claim") return outcomeOf(failure, observed);
    // Some storage classes do not support expansion, which must not block the other steps.
    const { step: other, failure: another } = await this.#takeNext(
      { ...observed, isGrowthRefused: true },
      access,
    );
    return other.kind === "none" || another !== undefined
      ? outcomeOf(failure, observed)
      : { step: other, failure };
  }

  async #take(step: Step, observed: ObservedState, access: NodeAccess): Promise<Error | undefined> {
    try {
      if (!isPaused(observed)) await this.#budgets.keep(observed);
      await this.#steps.take(step, observed, access);
      const { kind, message } = step;
      if (kind !== "none" && kind !== "wait") {
        const cluster = clusterKey(observed.cluster);
        this.#parts.log({ level: "info", event: "step_executed", message, cluster, step: kind });
      }
      return undefined;
    } catch (error) {
      return asError(error);
    }
  }

  /** If a scale-down is about to start, adds a node's estimate of the data that it would move. */
  async #withPreview(observed: ObservedState, access: NodeAccess | undefined): Promise<ObservedState> {
    const leave = leaveToPreview(observed, nodeViews(observed, existingPods(observed)));
    const pod = observed.pods.find(({ metadata }) => metadata?.name === leave?.via);
    if (access === undefined || leave === undefined || pod === undefined || isPaused(observed))
      return observed;
    const { leaving } = leave;
    const preview = await this.#parts.nodes.preview(clusterKey(observed.cluster), pod, { access, leaving });
    return { ...observed, preview };
  }

  /** `reports` is undefined if the nodes could not be queried. */
  #observed(cluster: DynamoCluster, reports: ObservedState["reports"] | undefined): ObservedState {
    const { pods, claims, services } = this.#parts.caches;
    const { namespace } = cluster.metadata;
    const statefulSets = ofCluster(this.#parts.caches.statefulSets.list(), cluster).filter(
      ({ metadata }) => metadata?.deletionTimestamp === undefined,
    );
    const restore = this.#parts.restores.find(namespace, firstRestoreName(cluster));
    const wanted = this.#templates(cluster, statefulSets);
    return {
      cluster,
      statefulSets,
      templates: new Map(wanted.map(({ name, template }) => [name, templateHash(template)!])),
      heldBack: wanted.filter(({ isHeldBack }) => isHeldBack).map(({ name }) => name),
      pods: ofCluster(pods.list(), cluster),
      claims: ofCluster(claims.list(), cluster),
      reports: reports ?? [],
      isBlind: reports === undefined,
      refusals: new Map(),
      isHeld: holdsClients(cluster, services.get(namespace, clientServiceName(cluster))),
      isRestoring: this.#parts.restores.isRestoring(cluster),
      firstRestore: restore,
      isRestoreOutdated:
        restore !== undefined && digestOf(restore.spec) !== digestOf(firstRestore(cluster).spec),
      now: timestamp(0),
      recently: timestamp(RECENT_MS),
      yesterday: timestamp(DAY_MS),
    };
  }

  async #applyAll(observed: ObservedState): Promise<void> {
    const { cluster } = observed;
    for (const object of desiredObjects(observed, this.#parts.operator))
      if (object.kind === "CronJob") await this.#backups.apply(cluster, object, this.#applier);
      else await this.#applier.apply(object);
    await this.#backups.removeUnasked(cluster);
    if (!cluster.spec.network.policy)
      await this.#applier.remove(cluster, RESOURCES.networkPolicies, networkPolicyName(cluster));
    for (const claim of observed.claims)
      if (isOfCluster(claim.metadata!.name!, observed)) await this.#ownClaim(claim, cluster);
  }

  /**
   * Makes the cluster the PVC's owner only if reclaimPolicy is Delete, so that it is garbage collected with
   * it.
   */
  async #ownClaim({ metadata }: V1PersistentVolumeClaim, cluster: DynamoCluster): Promise<void> {
    const owners = metadata?.ownerReferences ?? [];
    const isOwned = owners.some(({ uid }) => uid === cluster.metadata.uid);
    const mustBeOwned = cluster.spec.storage.reclaimPolicy === "Delete";
    if (isOwned === mustBeOwned) return;
    const others = owners.filter(({ kind }) => kind !== cluster.kind);
    const patch = { metadata: { ownerReferences: mustBeOwned ? [...others, ownerOf(cluster)] : others } };
    const name = { namespace: cluster.metadata.namespace, name: metadata!.name! };
    await this.#parts.client.mergePatch(RESOURCES.claims, name, patch);
  }

  async #report(observed: ObservedState, step: Step, failure: Error | undefined): Promise<void> {
    const { cluster } = observed;
    const told = this.#told(clusterKey(cluster), failure);
    const facts = factsOf({ observed, step, failure: told });
    const status = clusterStatus(facts);
    for (const event of eventsOf(cluster.status, status)) this.#parts.events.record(cluster, event);
    if (isTold(told)) {
      const reason = told.reason === "Failed" ? "ReconcileFailed" : told.reason;
      this.#parts.events.record(cluster, { type: "Warning", reason, note: told.message });
    }
    if (digestOf(status) === digestOf(cluster.status)) return;
    await this.#parts.client.applyStatus(withStatus(cluster, status));
  }

  /**
   * Conflicts are not reported, because they only mean that an object changed after it was read and the next
   * reconcile will retry. Other errors count as failures only once they persist, because some also occur
   * during a normal startup.
   */
  #told(key: string, failure: Error | undefined): Failure | undefined {
    if (failure === undefined || isConflict(failure)) {
      this.#failingSinceMs.delete(key);
      return undefined;
    }
    const nowMs = this.#parts.clock.nowMs();
    const sinceMs = this.#failingSinceMs.get(key) ?? nowMs;
    this.#failingSinceMs.set(key, sinceMs);
    return failureOf(failure, { isLasting: nowMs - sinceMs >= LASTING_MS });
  }

  #templates(cluster: DynamoCluster, statefulSets: readonly V1StatefulSet[]) {
    const image = cluster.spec.image ?? this.#parts.operator.image;
    return zoneShares(cluster).map(({ zone, statefulSet: name }) => {
      const live = statefulSets.find(({ metadata }) => metadata?.name === name);
      return { name, ...templateFor(cluster, { zone, image, live }) };
    });
  }
}

/** The step and the error, if any, that the status reports for a reconcile. */
interface Outcome {
  readonly step: Step;
  readonly failure: Error | undefined;
}

function outcomeOf(failure: Error, observed: ObservedState): Outcome {
  // After a conflict, the next reconcile plans the same step from newer objects.
  if (isPaused(observed) || isConflict(failure)) return { step: nextStep(observed), failure };
  return { step: stepAfter(failure), failure: isPassing(failure) ? undefined : failure };
}

/**
 * Only these pods are queried. Another application could run pods with the same labels, and they must not
 * receive the nodes' admin token.
 */
function podsOfSets({ pods, cluster }: ObservedState): readonly V1Pod[] {
  const names = zoneShares(cluster).map(({ statefulSet }) => statefulSet);
  return pods.filter((pod) => names.includes(statefulSetOf(pod) ?? ""));
}

function withStatus({ apiVersion, kind, metadata }: DynamoCluster, status: DynamoClusterStatus) {
  const { namespace, name } = metadata;
  return { apiVersion, kind, metadata: { namespace, name }, status } as KubernetesObject;
}

function againAfterMs(step: Step, { reports, users }: ObservedState): number {
  if (step.kind === "wait") return step.afterMs;
  if (step.kind !== "none") return AFTER_STEP_MS;
  if (users?.kind === "pending") return PENDING_MS;
  if (users?.kind === "refused") return LASTING_MS;
  return reports.some((report) => report.answered && report.status.hints.count > 0)
    ? DELIVERING_MS
    : AT_REST_MS;
}

function timestamp(ageMs: number): string {
  return `${new Date(Date.now() - ageMs).toISOString().slice(0, 19)}Z`;
}

function asError(error: unknown): Error {
  return error instanceof Error ? error : new Error(String(error));
}
