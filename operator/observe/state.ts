import type {
  KubernetesObject,
  V1PersistentVolumeClaim,
  V1Pod,
  V1StatefulSet,
} from "@kubernetes/client-node";
import type {
  AdminMember,
  AdminRing,
  AdminStatus,
  BucketSettings,
  NodeState,
} from "../../common/api/admin.ts";
import type { RingChangeProgress, RingPlan } from "../../common/api/ring.ts";
import {
  DECOMMISSIONED_ANNOTATION,
  HIBERNATED_PODS,
  LAYOUT_ANNOTATION,
  SPREAD_REQUIRED,
  TEMPLATE_HASH,
} from "../api/v1beta1/annotations.ts";
import { type DynamoCluster, KIND } from "../api/v1beta1/cluster.ts";
import { NODE_CONTAINER } from "../api/v1beta1/pod.ts";
import type { DynamoRestore } from "../api/v1beta1/restore.ts";
import { claimName } from "../resources/metadata.ts";
import type { ProvenTemplates, ResolvedTemplate } from "../resources/statefulset.ts";
import {
  adviseOnHost,
  describeExit,
  explainEviction,
  findPodProblem,
  findRecentCrash,
  isPastSettling,
  type PodProblem,
  type Warnings,
} from "./pod-problems.ts";

/** The observed state of a cluster, and helpers that interpret its pods, PVCs and Jobs. */

/**
 * A snapshot of a cluster: its spec, its Kubernetes objects and each node's report. The plan, the desired
 * objects and the status are pure functions of it.
 *
 * The planner reads little from the previous status: whether the cluster has ever had a ring, whether it has
 * admitted clients, and when it last made progress. None of that, or its absence, causes a volume to be deleted.
 */
export interface ObservedState {
  readonly cluster: DynamoCluster;
  readonly statefulSets: readonly V1StatefulSet[];
  /** The desired pod template, by StatefulSet. */
  readonly templates: ReadonlyMap<string, ResolvedTemplate>;
  readonly provenTemplates: ProvenTemplates;
  /** Pods of the cluster's StatefulSets, including terminating ones. */
  readonly pods: readonly V1Pod[];
  readonly claims: readonly V1PersistentVolumeClaim[];
  /** The API server's errors for pods that could not be created, by pod name. */
  readonly podCreationErrors: ReadonlyMap<string, string>;
  readonly warnings?: Warnings;
  /** Some volumes must move to `storage.className`, but no such StorageClass exists. */
  readonly isClassMissing?: boolean;
  /** PVCs that must be replaced to reach `storage.size`, because their class does not allow expansion. */
  readonly undersizedClaims?: readonly string[];
  /** One report per running pod. Pods without an IP address have none. */
  readonly reports: readonly NodeReport[];
  /** The operator could not read the cluster's Secrets, so it cannot query the nodes. */
  readonly lacksCredentials?: boolean;
  /** Whether the nodes have the desired users. Undefined if users were not reconciled. */
  readonly users?: UsersState | undefined;
  readonly declaredBuckets?: DeclaredBuckets;
  /** Undefined if the operator is paused or blocked, and so has not checked the certificates. */
  readonly certificates?: CertificatesState | undefined;
  /** The cluster is in the namespace of an operator that watches all namespaces. */
  readonly isInOperatorNamespace?: boolean;
  /** Why backup Jobs cannot run, if an object that `spec.backup` refers to is missing or not allowed. */
  readonly backupBlocker?:
    | {
        readonly reason: "ServiceAccountNotAllowed" | "ClaimMissing" | "SecretMissing" | "SecretInvalid";
        readonly message: string;
      }
    | undefined;
  /** Objects of other applications with names that the spec needs (operator/controller/name-check.ts). */
  readonly nameConflicts?: readonly KubernetesObject[] | undefined;
  /** PVCs whose volumes are pinned to hosts that no longer exist. */
  readonly lostClaims?: readonly string[] | undefined;
  /** PVCs whose volumes are pinned to hosts that the desired pod template excludes. */
  readonly strandedClaims?: ReadonlyMap<string, Stranding>;
  /** The hosts for the pods that need a volume, by StatefulSet. Has no entry if the operator cannot read Nodes. */
  readonly hostCounts?: ReadonlyMap<string, HostCount>;
  /** Finished backups, newest first. Undefined if backups are disabled. */
  readonly backups?: readonly BackupRun[] | undefined;
  /** Undefined if it does not exist. */
  readonly cronJob?: { readonly isSuspended: boolean } | undefined;
  /** The API server's error, if it rejected the CronJob. */
  readonly cronJobError?: string | undefined;
  /** The API server's error, if it rejected the pod of the active backup Job. */
  readonly backupPodError?: string | undefined;
  /** The backup in progress. */
  readonly activeBackup?: ActivePod | undefined;
  /** Undefined without `spec.backup.archive`. */
  readonly archive?: ObservedCronJob | undefined;
  /** Clients are blocked until the cluster has been restored from `spec.restoreFrom`. */
  readonly areClientsBlocked: boolean;
  /** A DynamoRestore is currently writing to the cluster. */
  readonly isRestoring: boolean;
  /** The DynamoRestore created for `spec.restoreFrom`. */
  readonly initialRestore?: DynamoRestore | undefined;
  /** The initial restore no longer matches `spec.restoreFrom`. */
  readonly isRestoreOutdated?: boolean;
  /** The dry run of the pending scale-down (operator/plan/scale.ts), if there is one. */
  readonly preview?: LeavePreview | undefined;
  /** The zones of the pods' hosts, by host, as far as they are known. Only for a cluster without `zones`. */
  readonly hostZones?: ReadonlyMap<string, string>;
  /** An RFC 3339 timestamp as used in conditions, e.g. "2026-01-01T00:00:00Z". */
  readonly now: string;
  /** Two minutes before `now`. A problem that began after this time may be transient. */
  readonly recentCutoff: string;
  /** 24 hours before `now`. */
  readonly yesterday: string;
}

/** Counting ends once there is an accepting host for each pod of the StatefulSet. */
export interface HostCount {
  /** The hosts whose labels and taints let a new pod run now, whether or not they have room. */
  readonly accepting: number;
  /** The hosts that are expected to accept it once they have started. */
  readonly starting: number;
}

export interface Stranding {
  readonly host: string;
  /** How many hosts would accept the pod. */
  readonly acceptingHosts: number;
  /** How many hosts have the volumes of the StatefulSet's pods that have yet to get the new placement. */
  readonly currentHosts: number;
}

/** What the DynamoBuckets add to `spec.buckets` (operator/controller/buckets.ts). */
export interface DeclaredBuckets {
  readonly settings: readonly BucketSettings[];
  /** All pending changes come from namespaces that have made too many. */
  readonly isDeferred: boolean;
}

/**
 * `kind` covers only the spec and the cluster's own namespace, so that no other namespace can keep
 * the cluster from being Ready.
 */
export type UsersState = (
  { readonly kind: "synced" | "pending" } | { readonly kind: "failed"; readonly message: string }
) & {
  /** The users' Secrets that may lack a root of the cluster's CA, as "namespace/name". Undefined if unknown. */
  readonly secretsWithoutCa?: readonly string[];
  /** Some nodes do not have the latest ACL yet. */
  readonly isPropagating?: boolean;
};

/** The state of the CA and of `tls.secretName` (operator/controller/ca.ts). */
export interface CertificatesState {
  readonly reason:
    | "UpToDate"
    | "DistributingCA"
    | "WaitingForApplications"
    | "SwitchingNodes"
    | "RotationFailed"
    | "CAInvalid"
    | "CAExpiring"
    | "NameNotPermitted"
    | "CertificateInvalid";
  readonly message: string;
}

export type LeavePreview =
  | { readonly kind: "planned"; readonly plan: RingPlan }
  /** The node could not plan the leave, or rejected it. */
  | { readonly kind: "failed"; readonly message: string };

export type NodeReport =
  | {
      readonly pod: string;
      readonly responded: true;
      readonly status: AdminStatus;
      /** Undefined if the node has no ring. */
      readonly ring: AdminRing | undefined;
      readonly members: readonly AdminMember[];
      /** Progress of the current ring change, if the node knows of one. */
      readonly progress?: RingChangeProgress | undefined;
      /** For a node that has left, the number of keys that it has yet to hand off. */
      readonly remainingKeys?: number | undefined;
    }
  | {
      readonly pod: string;
      readonly responded: false;
      readonly reason: string;
      /** Undefined if the node could not be reached. */
      readonly fault?: QueryFault | undefined;
      /** Set if the node is live but still opening its storage, such as "migrating data.db to schema 7: 42%". */
      readonly startupReason?: string | undefined;
    };

/**
 * Why a node that the operator has reached gave no report.
 *
 * - `certificate`: its certificate failed verification.
 * - `token`: it refused the admin token, so it does not have the first key of the cluster secret.
 * - `response`: it sent another error, or a status that the operator cannot use.
 */
export type QueryFault = "certificate" | "token" | "response";

export type SuccessfulReport = Extract<NodeReport, { responded: true }>;

/** A node's pod, PVC and report, joined by pod name. */
export interface NodeView {
  readonly pod: string;
  /** Undefined if the pod does not exist. */
  readonly object: V1Pod | undefined;
  readonly claim: V1PersistentVolumeClaim | undefined;
  readonly report: SuccessfulReport | undefined;
  /** Why Kubernetes cannot create or run the pod right now. */
  readonly problem: PodProblem | undefined;
  /** A crash in the last hour, after which the container was restarted. */
  readonly recentCrash: PodProblem | undefined;
  /** Why the node has no report. Empty if it has one. */
  readonly noReportReason: string;
  readonly queryFault: QueryFault | undefined;
  /** Set while the node opens its storage. A migration or a repair can take any time, and must not be interrupted. */
  readonly startupReason: string | undefined;
  readonly isReady: boolean;
  readonly isTerminating: boolean;
}

/** Returns one view per pod name, in the same order. Other pods are ignored. */
export function buildNodeViews(observed: ObservedState, podNames: readonly string[]): readonly NodeView[] {
  const pods = new Map(observed.pods.map((pod) => [pod.metadata?.name, pod]));
  const claims = new Map(observed.claims.map((claim) => [claim.metadata?.name, claim]));
  const reports = new Map(observed.reports.map((report) => [report.pod, report]));
  return podNames.map((pod) => {
    const object = pods.get(pod);
    const report = reports.get(pod);
    const claim = claims.get(claimName(pod));
    const problem =
      object === undefined ? findCreationProblem(pod, observed) : findNodeProblem(object, claim, observed);
    const recentCrash = object && findRecentCrash(object, observed.now);
    return {
      pod,
      object,
      claim,
      report: report?.responded === true ? report : undefined,
      problem,
      recentCrash,
      noReportReason: explainNoReport(object, report, problem, recentCrash),
      queryFault: report?.responded === false ? report.fault : undefined,
      startupReason: report?.responded === false ? report.startupReason : undefined,
      isReady: isPodReady(object),
      isTerminating: object?.metadata?.deletionTimestamp !== undefined,
    };
  });
}

function findCreationProblem(pod: string, { podCreationErrors }: ObservedState): PodProblem | undefined {
  const error = podCreationErrors.get(pod);
  if (error === undefined) return undefined;
  return { reason: "PodRejected", message: `Kubernetes cannot create its pod: ${error}` };
}

function findNodeProblem(
  pod: V1Pod,
  claim: V1PersistentVolumeClaim | undefined,
  { warnings, reports }: ObservedState,
): PodProblem | undefined {
  const isWaitingForVolume = claim !== undefined && isUnbound(claim);
  const claimWarning = isWaitingForVolume ? warnings?.get(claim.metadata?.uid ?? "") : undefined;
  const problem = findPodProblem(pod, warnings, claimWarning);
  if (problem === undefined || reports.some((each) => each.responded && each.pod === pod.metadata?.name))
    return problem;
  if (
    problem.message.includes("topology spread") &&
    pod.metadata?.annotations?.[SPREAD_REQUIRED] !== undefined
  ) {
    const hint =
      "It waits up to three minutes for a host that is starting or full, and may then share a host";
    return { ...problem, message: `${problem.message.replace(/\.$/, "")}. ${hint}` };
  }
  if (!problem.message.includes("PersistentVolumeClaim"))
    return { ...problem, message: problem.message + adviseOnHost(pod) };
  const hint = `For details, run \`kubectl describe pvc ${claimName(pod.metadata!.name!)}\``;
  return { ...problem, message: `${problem.message}. ${hint}` };
}

/** The number of pods that a hibernated StatefulSet had. Undefined if it is not hibernated. */
export function hibernatedPods({ metadata }: V1StatefulSet): number | undefined {
  const pods = metadata?.annotations?.[HIBERNATED_PODS];
  return pods === undefined ? undefined : Number(pods) || 0;
}

/** Whether the last status says that the cluster is hibernated, or has resumed but is not available yet. */
export function wasHibernated({ status }: DynamoCluster): boolean {
  const available = status?.conditions?.find(({ type }) => type === "Available");
  return available?.reason === "Hibernated" || available?.reason === "Resuming";
}

export function isPodReady(pod: V1Pod | undefined): boolean {
  return pod?.status?.conditions?.some(({ type, status }) => type === "Ready" && status === "True") === true;
}

/**
 * When the pod became not ready, or empty if unknown. Timestamps are strings at runtime, despite their type.
 */
export function unreadySince({ status }: V1Pod): string {
  const ready = status?.conditions?.find(({ type }) => type === "Ready");
  return (ready?.lastTransitionTime as string | undefined) ?? "";
}

/** Whether the pod has been not ready for longer than a start takes, unless its node says that it is starting. */
export function isLongDown(
  { object, isReady, startupReason }: NodeView,
  { recentCutoff }: ObservedState,
): boolean {
  if (object === undefined || isReady || startupReason !== undefined) return false;
  // Timestamps are strings at runtime, despite the declared type.
  const created = (object.metadata?.creationTimestamp as string | undefined) ?? "";
  return created <= recentCutoff && unreadySince(object) <= recentCutoff;
}

/** Start time of the node container as a timestamp string. Undefined if it is not running. */
export function runningSince(pod: V1Pod | undefined): string | undefined {
  const container = pod?.status?.containerStatuses?.find(({ name }) => name === NODE_CONTAINER);
  const running = container?.state?.running;
  return running === undefined ? undefined : ((running.startedAt as string | undefined) ?? "");
}

/** A pod in which the node container runs, preferably a ready one. Skips pods on dead hosts, which only appear to run. */
export function findRunningPod(pods: readonly V1Pod[]): V1Pod | undefined {
  return (
    pods.find(isPodReady) ?? pods.find((pod) => runningSince(pod) !== undefined && adviseOnHost(pod) === "")
  );
}

/** Whether the node's process is running, even if it is not responding right now. */
export function isRunning({ object, report }: NodeView): boolean {
  return report !== undefined || runningSince(object) !== undefined;
}

/** Why a node is unhealthy, as a clause that follows its pod name. */
export function describeUnhealthy(node: NodeView): string {
  const { noReportReason, report, problem } = node;
  if (report === undefined) return noReportReason;
  const { state, stateReason } = report.status;
  // A failing sidecar keeps the pod from becoming ready.
  const cause = state === "serving" ? (problem?.message ?? describeFault(node)) : undefined;
  if (cause !== undefined) return cause;
  return stateReason
    ? `it is ${state.replace("_", "-")}: ${stateReason.replace(/\.$/, "")}`
    : (STATE_DESCRIPTIONS[state] ?? `it is in the state ${state}, which this operator does not know`);
}

/**
 * What keeps a node from working even if its state is `serving`, as a clause that follows its pod name. A node
 * that has just started lacks its connections and perhaps its ACL, so `areNodesStarting` ignores both.
 */
export function describeFault(node: NodeView, { areNodesStarting = false } = {}): string | undefined {
  if (node.report === undefined) return undefined;
  const { storage, access, recovery } = node.report.status;
  const advice = "Run `dynamokv doctor`";
  if (storage.error !== "") return `its storage is failing: ${storage.error.replace(/\.$/, "")}. ${advice}`;
  if (recovery.peersAhead.length > 0)
    return `it exchanges no data with some members, because their tombstone GC epochs conflict. ${advice}`;
  if (areNodesStarting) return undefined;
  if (access.error !== "")
    return `it denies all clients because it has no usable ACL: ${access.error}. ${advice}`;
  if (isIsolated(node))
    return "it cannot reach any other member. Check its log for an incompatible version, and the network";
  return undefined;
}

/** The R and W of the spec and of each responding node. They differ until a change has restarted every pod. */
export function quorumsInUse(
  { cluster }: ObservedState,
  nodes: readonly NodeView[],
): readonly AdminStatus["quorums"][] {
  return [cluster.spec.replication, ...nodes.flatMap(({ report }) => report?.status.quorums ?? [])];
}

/** Whether the first node has a connection to the second. */
export function isConnected({ members }: SuccessfulReport, { status }: SuccessfulReport): boolean {
  return members.some(({ id, reachable }) => id === status.node.id && reachable);
}

/** Whether the node responds to the operator, but is connected to none of the other members. */
export function isIsolated({ report }: NodeView): boolean {
  const ownId = report?.status.node.id;
  const peers = report?.members.filter(({ id, state }) => id !== ownId && state !== "none") ?? [];
  return peers.length > 0 && peers.every(({ reachable }) => !reachable);
}

/**
 * The responding nodes that receive clients, or all responding ones if none does. Isolated nodes come last, because a
 * change that is sent to one does not spread.
 */
export function nodesInService(nodes: readonly NodeView[]): readonly NodeView[] {
  const responding = nodes.filter(({ report }) => report !== undefined);
  const ready = responding.filter(({ isReady }) => isReady);
  return (ready.length > 0 ? ready : responding).toSorted((a, b) => +isIsolated(a) - +isIsolated(b));
}

const STATE_DESCRIPTIONS: Readonly<Record<NodeState, string>> = {
  starting: "it is starting",
  no_ring: "it has no ring yet",
  serving: "it is serving, but its pod is not ready yet",
  recovering: "it is recovering lost data from other nodes",
  stale: "its data is stale because its volume was restored from an old snapshot",
  read_only: "its disk is full, so it rejects writes",
  draining: "it is shutting down",
  left: "it has left the ring",
};

function explainNoReport(
  pod: V1Pod | undefined,
  report: ObservedState["reports"][number] | undefined,
  problem: PodProblem | undefined,
  recentCrash: PodProblem | undefined,
): string {
  if (report?.responded === true) return "";
  if (report?.fault === "certificate") return `its certificate failed verification: ${report.reason}`;
  if (report?.fault === "token") return "it refuses the current key of the cluster secret";
  if (problem !== undefined) return problem.message;
  if (pod === undefined) return "its pod does not exist yet";
  if (report === undefined) return explainNotQueried(pod);
  if (report.fault === "response") return `the operator cannot use its response: ${report.reason}`;
  const { reason, startupReason } = report;
  const state =
    startupReason === undefined ? `it is not responding: ${reason}` : `it is not ready yet: ${startupReason}`;
  return recentCrash === undefined ? state : `${state}. Earlier, ${recentCrash.message}`;
}

function explainNotQueried({ metadata, status }: V1Pod): string {
  if (metadata?.deletionTimestamp !== undefined) return "its pod is terminating";
  if (status?.podIP === undefined) return "its pod has no IP address yet";
  return "its pod is not owned by a StatefulSet of this cluster, so it is not queried";
}

/** A Job's pod that has succeeded or failed. */
export interface FinishedPod {
  readonly pod: string;
  /** An RFC 3339 timestamp. */
  readonly finishedAt: string;
  /** The termination message, or the cause if the container did not get to write one. */
  readonly message: string;
}

/** Returns the newest first. The container is selected by name because a service mesh may inject others. */
export function finishedPods(pods: readonly V1Pod[], container: string): readonly FinishedPod[] {
  const finished = pods.flatMap((pod) => {
    const { metadata, status } = pod;
    const containerStatus = status?.containerStatuses?.find(({ name }) => name === container);
    const termination = containerStatus?.state?.terminated;
    if (termination === undefined && status?.phase !== "Failed") return [];
    const output =
      termination?.reason === "OOMKilled" ? "" : unwrapError((termination?.message ?? "").trim());
    const message =
      (termination?.exitCode === 0 ? undefined : explainEviction(pod)) ??
      (output || ((containerStatus && describeExit(containerStatus)) ?? findPodProblem(pod))?.message);
    // Timestamps are strings at runtime, despite the declared type.
    const finishedAt = String(termination?.finishedAt ?? metadata?.creationTimestamp ?? "");
    return [{ pod: metadata?.name ?? "", finishedAt, message: message ?? "its pod failed" }];
  });
  return finished.toSorted((a, b) => (a.finishedAt < b.finishedAt ? 1 : -1));
}

/** Extracts the message from an error in the format of `--output json`. Returns any other output unchanged. */
function unwrapError(output: string): string {
  try {
    const { message } = (JSON.parse(output) as { error: { message: string } }).error;
    // Node.js suggests one of its own flags for a certificate from an unknown CA.
    return /s3:\/\/.*(self-signed|issuer|verify the first) certificate/.test(message)
      ? `${message.replace(/; if the root CA.*/, "")}. If the endpoint has a private CA, set s3.caSecretName`
      : message.trim();
  } catch {
    return output;
  }
}

/** A Job's pod that has not finished yet. */
export interface ActivePod {
  readonly pod: string;
  /** Creation time, as an RFC 3339 timestamp. */
  readonly since: string;
  /** Why the pod is not running. Undefined if it is running or Kubernetes has not reported a cause yet. */
  readonly problem: string | undefined;
}

/** Returns the oldest active pod. */
export function activePod(
  pods: readonly V1Pod[],
  container: string,
  { warnings, now }: Pick<ObservedState, "warnings" | "now">,
): ActivePod | undefined {
  const active = pods.filter(
    ({ spec, status }) =>
      spec?.containers.some(({ name }) => name === container) === true &&
      status?.phase !== "Succeeded" &&
      status?.phase !== "Failed",
  );
  const summaries = active.map((pod) => ({
    pod: pod.metadata?.name ?? "",
    since: String(pod.metadata?.creationTimestamp ?? ""),
    problem: isPastSettling(pod.metadata?.creationTimestamp, now)
      ? explainNotRunning(pod, warnings)
      : undefined,
  }));
  return summaries.toSorted((a, b) => (a.since < b.since ? -1 : 1))[0];
}

function explainNotRunning(pod: V1Pod, warnings: Warnings | undefined): string | undefined {
  const problem = findPodProblem(pod, warnings);
  if (problem !== undefined || pod.status?.phase !== "Pending") return problem?.message;
  return `its pod has not started yet. If this persists, run \`kubectl describe pod ${pod.metadata?.name}\``;
}

/** A CronJob and its Jobs, including those that were created by hand. */
export interface ObservedCronJob {
  /** Undefined if it does not exist. */
  readonly cronJob: { readonly isSuspended: boolean } | undefined;
  /** The API server's error, if it rejected the CronJob. */
  readonly cronJobError: string | undefined;
  /** Newest first. A Job that failed without leaving a pod is listed under its own name. */
  readonly finished: readonly FinishedPod[];
  readonly active?: ActivePod | undefined;
  /** The API server's error, if it rejected the pod of the active Job. */
  readonly podError?: string | undefined;
}

/** A finished backup, as reported by its Job's pod. */
export interface BackupRun {
  /** The name of the Job if it failed without leaving a pod. */
  readonly pod: string;
  /** An RFC 3339 timestamp. */
  readonly finishedAt: string;
  /** Undefined if the backup failed. */
  readonly summary: BackupSummary | undefined;
  /** The termination message. */
  readonly message: string;
}

/** The output of `dynamokv backup --output json`. */
export interface BackupSummary {
  readonly id: string;
  readonly signedBy: string;
  readonly complete: boolean;
  /** Set if it is incomplete because the cluster has lost data. */
  readonly gap?: object;
  readonly warnings: readonly string[];
  readonly keys: number;
  readonly bytes: number;
  /** The error, if older backups could not be deleted. */
  readonly pruneError?: string;
  /** Explains why older backups were deliberately kept. */
  readonly retained?: string;
  /** The IDs of the newest backups in the destination. Absent if it cannot be listed. */
  readonly available?: readonly string[];
}

/** Every backup that was stored has a summary, even if its exit code is not 0. */
export function toBackupRun(finished: FinishedPod): BackupRun {
  return { ...finished, summary: parseSummary(finished.message) };
}

function parseSummary(message: string): BackupSummary | undefined {
  try {
    const summary = JSON.parse(message) as Partial<BackupSummary> | null;
    return typeof summary?.id === "string" ? (summary as BackupSummary) : undefined;
  } catch {
    return undefined;
  }
}

/** The ID of the decommissioned node that the PVC is annotated with, if any. */
export function decommissionedNodeId({ metadata }: V1PersistentVolumeClaim): string | undefined {
  return metadata?.annotations?.[DECOMMISSIONED_ANNOTATION];
}

/** Whether the object is being deleted or belongs to a deleted cluster with the same name. */
export function isBeingDeleted({ metadata }: KubernetesObject, cluster: DynamoCluster): boolean {
  const owners = metadata?.ownerReferences ?? [];
  const hasOtherOwner = owners.some(({ kind, uid }) => kind === KIND && uid !== cluster.metadata.uid);
  return hasOtherOwner || metadata?.deletionTimestamp !== undefined;
}

/** Whether the PVC has no volume yet, in which case no node has ever stored data in it. */
export function isUnbound({ spec }: V1PersistentVolumeClaim): boolean {
  return spec?.volumeName === undefined || spec.volumeName === "";
}

/** A PVC that is restored from a snapshot, or by a backup tool, may stay unbound until a pod uses it. */
export function mayHoldData(claim: V1PersistentVolumeClaim): boolean {
  const { metadata, spec } = claim;
  const origin = spec?.dataSourceRef ?? spec?.dataSource ?? metadata?.annotations?.[LAYOUT_ANNOTATION];
  return !isUnbound(claim) || origin !== undefined;
}

/**
 * Whether the PVC's node has left permanently. The annotation alone is not proof: an unjoined node can be
 * annotated during a scale-down and then join after all, in which case the ring lists it as a member. If it
 * later leaves, the ring lists it as departed until it has handed off all its data.
 */
export function isDecommissioned(claim: V1PersistentVolumeClaim, { members, departed }: AdminRing): boolean {
  const node = decommissionedNodeId(claim);
  return node !== undefined && !members.some(({ id }) => id === node) && !departed.includes(node);
}

/**
 * Name of the StatefulSet that owns the pod. Undefined if something else does.
 *
 * Pods are briefly orphaned while their StatefulSet is recreated. The template digest then identifies them as
 * nodes, and the StatefulSet's name is derived from the pod's.
 */
export function statefulSetOf({ metadata }: V1Pod): string | undefined {
  const controller = metadata?.ownerReferences?.find((owner) => owner.controller === true);
  if (controller !== undefined) return controller.kind === "StatefulSet" ? controller.name : undefined;
  const { name = "", annotations = {} } = metadata ?? {};
  return annotations[TEMPLATE_HASH] === undefined ? undefined : name.slice(0, name.lastIndexOf("-"));
}
