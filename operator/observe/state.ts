import type {
  V1ContainerStateTerminated,
  V1OwnerReference,
  V1PersistentVolumeClaim,
  V1Pod,
  V1StatefulSet,
} from "@kubernetes/client-node";
import type { AdminMember, AdminRing, AdminStatus, NodeState } from "../../common/api/admin.ts";
import type { RingChangeProgress, RingPlan } from "../../common/api/ring.ts";
import { LEFT_CLAIM, TEMPLATE_HASH } from "../api/v1alpha1/annotations.ts";
import type { DynamoCluster } from "../api/v1alpha1/cluster.ts";
import { NODE_CONTAINER } from "../api/v1alpha1/pod.ts";
import type { DynamoRestore } from "../api/v1alpha1/restore.ts";
import { BACKUP_CONTAINER, claimName } from "../resources/metadata.ts";

/**
 * One look at everything that belongs to a cluster: what the user asked for, what Kubernetes has, and what
 * each node reports. Plan, desired objects and status are pure functions of it.
 *
 * The plan reads one fact from the status that the operator wrote before: whether the cluster has had a ring.
 * That fact only ever stops a step, and no volume is deleted because it is missing.
 */
export interface ObservedState {
  readonly cluster: DynamoCluster;
  readonly statefulSets: readonly V1StatefulSet[];
  /** By StatefulSet: digest of the template that its pods must be made of. */
  readonly templates: ReadonlyMap<string, string>;
  /** StatefulSets whose new template waits for a change of the spec. */
  readonly heldBack: readonly string[];
  /** Pods of the cluster's StatefulSets, terminating ones included. */
  readonly pods: readonly V1Pod[];
  readonly claims: readonly V1PersistentVolumeClaim[];
  /** Why the API server refuses to create missing pods, by pod name. */
  readonly refusals: ReadonlyMap<string, string>;
  /** What the node of each running pod answered. A pod without an address is not in it. */
  readonly reports: readonly NodeReport[];
  /** The operator does not know the cluster's Secrets, so it can ask no node. */
  readonly isBlind?: boolean;
  /** Whether the nodes know the users that the cluster must have. Undefined if nobody has looked. */
  readonly users?: UsersState | undefined;
  /** A Secret that would be deleted with the cluster, although the spec retains it. */
  readonly ownedSecret?: { readonly name: string; readonly owners: readonly V1OwnerReference[] } | undefined;
  /** Claims whose volumes can live only on hosts that Kubernetes no longer knows. */
  readonly lostClaims?: readonly string[] | undefined;
  /** The backups that have ended, the newest first. Undefined if there is no CronJob for them. */
  readonly backups?: readonly BackupRun[] | undefined;
  /** Why the API server refuses the CronJob. Undefined if it does not. */
  readonly backupRefusal?: string | undefined;
  /** Why the API server refuses the pod of the backup that is due. Undefined if it does not. */
  readonly backupPodRefusal?: string | undefined;
  /** The backup that runs now. */
  readonly openBackup?: OpenPod | undefined;
  /** Clients wait until the cluster is restored from `spec.restoreFrom`. */
  readonly isHeld: boolean;
  /** A DynamoRestore writes keys into the cluster now. */
  readonly isRestoring: boolean;
  /** The restore that this cluster was made from. */
  readonly firstRestore?: DynamoRestore | undefined;
  /** That restore is not what `spec.restoreFrom` asks for now. */
  readonly isRestoreOutdated?: boolean;
  /** What the leave that is due would move (operator/plan/scale.ts). Undefined if no leave is due. */
  readonly preview?: LeavePreview | undefined;
  /** The API server has just refused to let a volume grow. */
  readonly isGrowthRefused?: boolean;
  /** In the format of conditions: "2026-01-01T00:00:00Z". */
  readonly now: string;
  /** Two minutes before `now`. Trouble that began later may be over in a moment. */
  readonly recently: string;
  /** 24 hours before `now`. */
  readonly yesterday: string;
}

export type UsersState =
  | { readonly kind: "set" | "pending" }
  /** `message` is for people. */
  | { readonly kind: "refused"; readonly message: string };

export type LeavePreview =
  | { readonly kind: "planned"; readonly plan: RingPlan }
  /** Why a node could not plan the leave, or refused to; for people. */
  | { readonly kind: "refused"; readonly message: string };

export type NodeReport =
  | {
      readonly pod: string;
      readonly answered: true;
      readonly status: AdminStatus;
      /** Undefined if the node has no ring. */
      readonly ring: AdminRing | undefined;
      readonly members: readonly AdminMember[];
      /** How far the ring change under way is, if the node knows of one. */
      readonly progress?: RingChangeProgress | undefined;
      /** For a node that has left: the number of keys that it must still hand over. */
      readonly keysKept?: number | undefined;
    }
  | {
      readonly pod: string;
      readonly answered: false;
      /** Why not, for people. */
      readonly reason: string;
    };

export type AnsweredReport = Extract<NodeReport, { answered: true }>;

/** What is known about a node: its pod, its claim and its own report, joined by the pod's name. */
export interface NodeView {
  readonly pod: string;
  /** Undefined while there is no such pod. */
  readonly object: V1Pod | undefined;
  readonly claim: V1PersistentVolumeClaim | undefined;
  readonly report: AnsweredReport | undefined;
  /** Why Kubernetes cannot create the pod, in the API server's words. Undefined if it can. */
  readonly refusal: string | undefined;
  /** Why the node gave no report. Empty if it gave one. */
  readonly silence: string;
  readonly isReady: boolean;
  readonly isTerminating: boolean;
}

/** One view for each name, in their order. Pods with other names are left out. */
export function nodeViews(observed: ObservedState, podNames: readonly string[]): readonly NodeView[] {
  const pods = new Map(observed.pods.map((pod) => [pod.metadata?.name, pod]));
  const claims = new Map(observed.claims.map((claim) => [claim.metadata?.name, claim]));
  const reports = new Map(observed.reports.map((report) => [report.pod, report]));
  return podNames.map((pod) => {
    const object = pods.get(pod);
    const report = reports.get(pod);
    return {
      pod,
      object,
      claim: claims.get(claimName(pod)),
      report: report?.answered === true ? report : undefined,
      refusal: object === undefined ? observed.refusals.get(pod) : undefined,
      silence: silenceOf(object, report, observed.refusals.get(pod)),
      isReady: isPodReady(object),
      isTerminating: object?.metadata?.deletionTimestamp !== undefined,
    };
  });
}

export function isPodReady(pod: V1Pod | undefined): boolean {
  return pod?.status?.conditions?.some(({ type, status }) => type === "Ready" && status === "True") === true;
}

/**
 * Since when a pod is not ready. Empty if Kubernetes does not say. The API server sends times as text,
 * whatever their type is here.
 */
export function unreadySince({ status }: V1Pod): string {
  const ready = status?.conditions?.find(({ type }) => type === "Ready");
  return (ready?.lastTransitionTime as string | undefined) ?? "";
}

/**
 * Start time of the container that the node runs in, as text, which is what the API server sends. Undefined
 * while it does not run.
 */
export function runningSince(pod: V1Pod | undefined): string | undefined {
  const container = pod?.status?.containerStatuses?.find(({ name }) => name === NODE_CONTAINER);
  const running = container?.state?.running;
  return running === undefined ? undefined : ((running.startedAt as string | undefined) ?? "");
}

/** The node's process exists, whether it answers at this moment or not. */
export function isRunning({ object, report }: NodeView): boolean {
  return report !== undefined || runningSince(object) !== undefined;
}

/** Why a node is not well, as the rest of a sentence that begins with its pod. */
export function whyUnwell({ silence, report }: NodeView): string {
  return report === undefined ? silence : STATES[report.status.state];
}

const STATES: Readonly<Record<NodeState, string>> = {
  starting: "it is starting",
  no_ring: "it has no ring yet",
  serving: "it serves, but its pod is not ready yet",
  recovering: "it is getting lost data back from other nodes",
  obsolete: "its volume was restored from an old copy",
  read_only: "its disk is full, so it refuses writes",
  draining: "it is shutting down",
  left: "it has left the ring",
};

function silenceOf(
  pod: V1Pod | undefined,
  report: ObservedState["reports"][number] | undefined,
  refusal: string | undefined,
): string {
  if (report?.answered === true) return "";
  if (pod === undefined)
    return refusal === undefined
      ? "its pod does not exist yet"
      : `Kubernetes cannot create its pod: ${refusal}`;
  return troubleOf(pod) ?? (report === undefined ? whyUnasked(pod) : `it does not answer: ${report.reason}`);
}

function whyUnasked({ metadata, status }: V1Pod): string {
  if (metadata?.deletionTimestamp !== undefined) return "its pod is being stopped";
  if (status?.podIP === undefined) return "its pod has no address yet";
  return "its pod belongs to no StatefulSet of this cluster, so it is not asked";
}

/** Only the claim's own events say why it has no volume. */
function lookAtClaim({ metadata }: V1Pod): string {
  return `. To see why, run \`kubectl describe pvc ${claimName(metadata!.name!)}\``;
}

/** What Kubernetes says is wrong with a pod, if it says so. */
export function troubleOf(pod: V1Pod): string | undefined {
  const unscheduled = pod.status?.conditions?.find(
    ({ type, status }) => type === "PodScheduled" && status === "False",
  );
  if (unscheduled !== undefined) {
    const { message, reason = "no reason given" } = unscheduled;
    const why = message?.includes("PersistentVolumeClaim") === true ? lookAtClaim(pod) : "";
    return `its pod cannot be scheduled: ${message ?? reason}${why}`;
  }
  const { initContainerStatuses = [], containerStatuses = [] } = pod.status ?? {};
  for (const { state, lastState } of [...initContainerStatuses, ...containerStatuses]) {
    const waiting = state?.waiting;
    if (waiting?.reason === undefined || ORDINARY_WAITS.includes(waiting.reason)) continue;
    const ended = lastState?.terminated;
    const last = ended === undefined ? "" : `. It ended with code ${ended.exitCode}${lastWords(ended)}`;
    return `its container waits: ${waiting.reason}${waiting.message === undefined ? "" : `: ${waiting.message}`}${last}`;
  }
  return undefined;
}

const ORDINARY_WAITS = ["ContainerCreating", "PodInitializing"];

/** The end of a log says most. Kubernetes keeps up to 2 KiB, which is too long for a table. */
const MAX_LAST_WORDS = 400;

function lastWords({ message = "" }: V1ContainerStateTerminated): string {
  const words = message.trim().replaceAll(/\s+/g, " ").slice(-MAX_LAST_WORDS);
  return words === "" ? "" : `: ${words}`;
}

/** How a container of a Job ended. */
export interface EndedPod {
  readonly pod: string;
  /** In the format of conditions: "2026-01-01T00:00:00Z". */
  readonly ended: string;
  readonly exitCode: number;
  /** Its last words. */
  readonly message: string;
}

/** The newest first. A service mesh may add containers of its own, so the container is named. */
export function endedPods(pods: readonly V1Pod[], container: string): readonly EndedPod[] {
  const ended = pods.flatMap(({ metadata, status }) => {
    const own = status?.containerStatuses?.find(({ name }) => name === container);
    const end = own?.state?.terminated;
    if (end === undefined) return [];
    const { exitCode, message = "", finishedAt } = end;
    // The API server sends times as text, whatever the type says.
    const at = String(finishedAt ?? "");
    return [{ pod: metadata?.name ?? "", ended: at, exitCode, message: message.trim() }];
  });
  return ended.toSorted((a, b) => (a.ended < b.ended ? 1 : -1));
}

/** A pod of a Job that has not ended yet. */
export interface OpenPod {
  readonly pod: string;
  /** When it was created, in the format of conditions. */
  readonly since: string;
  /** Why it does not run. Undefined if it runs, or if Kubernetes says nothing yet. */
  readonly trouble: string | undefined;
}

/** The oldest one. */
export function openPod(pods: readonly V1Pod[], container: string): OpenPod | undefined {
  const open = pods.filter(
    ({ spec, status }) =>
      spec?.containers.some(({ name }) => name === container) === true &&
      status?.phase !== "Succeeded" &&
      status?.phase !== "Failed",
  );
  const looks = open.map((pod) => ({
    pod: pod.metadata?.name ?? "",
    since: String(pod.metadata?.creationTimestamp ?? ""),
    trouble: whyNotRunning(pod),
  }));
  return looks.toSorted((a, b) => (a.since < b.since ? -1 : 1))[0];
}

function whyNotRunning(pod: V1Pod): string | undefined {
  const { conditions = [], phase } = pod.status ?? {};
  const unscheduled = conditions.find(({ type, status }) => type === "PodScheduled" && status === "False");
  if (unscheduled !== undefined)
    return `its pod cannot be scheduled: ${unscheduled.message ?? "no reason given"}`;
  const trouble = troubleOf(pod);
  if (trouble !== undefined || phase !== "Pending") return trouble;
  return `its pod has not started yet. If this lasts, run \`kubectl describe pod ${pod.metadata?.name}\``;
}

/** A backup that has ended, as the pod of its Job tells it. */
export interface BackupRun {
  readonly pod: string;
  /** In the format of conditions: "2026-01-01T00:00:00Z". */
  readonly ended: string;
  /** Undefined if it failed. */
  readonly summary: BackupSummary | undefined;
  /** Its last words. */
  readonly message: string;
}

/** What `dynamokv backup --output json` prints. */
export interface BackupSummary {
  readonly id: string;
  readonly complete: boolean;
  readonly doubts: readonly string[];
  readonly keys: number;
  readonly bytes: number;
  /** Why older backups could not be removed. Undefined if they were. */
  readonly olderStay?: string;
}

/** The newest first. Pods that still run are left out. */
export function backupRuns(pods: readonly V1Pod[]): readonly BackupRun[] {
  return endedPods(pods, BACKUP_CONTAINER).map(({ pod, ended, exitCode, message }) => {
    const summary = exitCode === 0 ? summaryOf(message) : undefined;
    return { pod, ended, summary, message };
  });
}

function summaryOf(message: string): BackupSummary | undefined {
  try {
    const summary = JSON.parse(message) as Partial<BackupSummary> | null;
    return typeof summary?.id === "string" ? (summary as BackupSummary) : undefined;
  } catch {
    return undefined;
  }
}

/** What a claim says about the node that its volume belongs to. */

/** The id of the node that has left and handed everything over. Undefined if the claim has no such note. */
export function notedNode({ metadata }: V1PersistentVolumeClaim): string | undefined {
  return metadata?.annotations?.[LEFT_CLAIM];
}

/** The claim has no volume yet, so no node has ever kept data there. */
export function isUnbound({ spec }: V1PersistentVolumeClaim): boolean {
  return spec?.volumeName === undefined || spec.volumeName === "";
}

/**
 * Whether the noted node has left for good. The note alone does not prove it: a spare may get it while it is
 * not wanted, and join after all. Then the ring lists it as a member. When it leaves, the ring lists it as
 * departed until it has handed everything over.
 */
export function isOfLeft(claim: V1PersistentVolumeClaim, { members, departed }: AdminRing): boolean {
  const node = notedNode(claim);
  return node !== undefined && !members.some(({ id }) => id === node) && !departed.includes(node);
}

/**
 * Name of the StatefulSet that made the pod. Undefined if something else made it.
 *
 * While a StatefulSet is replaced, its pods have no owner for a moment. The digest of their template tells
 * that they are nodes, and their name tells the rest.
 */
export function statefulSetOf({ metadata }: V1Pod): string | undefined {
  const controller = metadata?.ownerReferences?.find((owner) => owner.controller === true);
  if (controller !== undefined) return controller.kind === "StatefulSet" ? controller.name : undefined;
  const { name = "", annotations = {} } = metadata ?? {};
  return annotations[TEMPLATE_HASH] === undefined ? undefined : name.slice(0, name.lastIndexOf("-"));
}
