import type { V1Job } from "@kubernetes/client-node";
import type { DynamoCluster } from "../api/v1beta1/cluster.ts";
import type { DynamoRestore, DynamoRestoreStatus, RestorePhase } from "../api/v1beta1/restore.ts";
import type { FinishedPod, ActivePod } from "../observe/state.ts";
import { isPaused } from "./next-step.ts";

/**
 * The planner for DynamoRestores: a pure function from the observed state to the next action and the status.
 */

/** A snapshot of one DynamoRestore and its related objects. */
export interface ObservedRestore {
  readonly restore: DynamoRestore;
  /** Undefined if the target cluster does not exist. */
  readonly cluster: DynamoCluster | undefined;
  /** Whether the restore or the cluster specifies a backup location. */
  readonly hasLocation: boolean;
  /** Why the Job may not run as the ServiceAccount that the restore asks for. */
  readonly accountProblem?: string | undefined;
  /** The Job with the restore's name, even if something else owns it. */
  readonly job: V1Job | undefined;
  /** The Job's finished pods, newest first. */
  readonly finishedPods: readonly FinishedPod[];
  readonly activePod: ActivePod | undefined;
  /** The end of the active pod's log. */
  readonly log?: string | undefined;
  /** The API server's error, if it rejected the Job's pod. */
  readonly podError?: string | undefined;
  /** An RFC 3339 timestamp. */
  readonly now: string;
}

export interface RestorePlan {
  readonly shouldCreateJob: boolean;
  readonly status: DynamoRestoreStatus;
}

/** Decides whether to create the Job and computes the status. A finished restore never runs again. */
export function planRestore(observed: ObservedRestore): RestorePlan {
  const { restore, job } = observed;
  const { status, metadata } = restore;
  if (status?.phase === "Succeeded" || status?.phase === "Failed") return { shouldCreateJob: false, status };
  if (job !== undefined) {
    if (job.metadata?.ownerReferences?.some(({ uid }) => uid === metadata.uid) !== true)
      return pendingPlan(
        observed,
        `Job ${metadata.name} exists but does not belong to this restore. Delete it, or use a ` +
          "different name for the DynamoRestore",
      );
    return { shouldCreateJob: false, status: statusFromJob(observed, job) };
  }
  if (status?.phase === "Running")
    return failedPlan(
      observed,
      "the Job was deleted before it finished, so keys may be missing. Create a new DynamoRestore",
    );
  const { clusterId = "" } = observed.cluster?.status ?? {};
  if (clusterId !== "" && (restore.spec.clusterId ?? clusterId) !== clusterId)
    return failedPlan(
      observed,
      `this restore is for cluster ${restore.spec.clusterId}, but ${restore.spec.cluster.name} has the ID ${clusterId}, so ` +
        "nothing was restored. If the cluster was rebuilt since, delete this DynamoRestore",
    );
  const blocker = findBlocker(observed);
  if (blocker !== undefined) return pendingPlan(observed, blocker);
  return {
    shouldCreateJob: true,
    status: buildStatus(observed, "Running", { message: "starting the Job", startTime: observed.now }),
  };
}

function findBlocker({ restore, cluster, hasLocation, accountProblem }: ObservedRestore): string | undefined {
  if (cluster === undefined) return `DynamoCluster ${restore.spec.cluster.name} not found in this namespace`;
  if (!hasLocation)
    return (
      "no backup location is specified in this spec or in the cluster's spec.backup. Create a " +
      "DynamoRestore with s3 or volumeClaim"
    );
  if (accountProblem !== undefined) return accountProblem;
  if (isPaused({ cluster })) return "the cluster is paused";
  const available = cluster.status?.conditions?.find(({ type }) => type === "Available");
  if (available?.status !== "True")
    return `waiting for the cluster to become available: ${available?.message ?? "it has not been reconciled yet"}`;
  return undefined;
}

function statusFromJob(observed: ObservedRestore, job: V1Job): DynamoRestoreStatus {
  const {
    finishedPods: [last],
    activePod,
    podError,
    restore,
  } = observed;
  const findTrueCondition = (type: string) =>
    job.status?.conditions?.find((condition) => condition.type === type && condition.status === "True");
  const startTime = restore.status?.startTime ?? String(job.metadata?.creationTimestamp ?? observed.now);
  const completionTime = last?.finishedAt ?? observed.now;
  const summary = last === undefined ? undefined : parseSummary(last.message);
  const counts = { startTime, ...summaryToStatus(summary) };
  const failure = findTrueCondition("Failed");
  // An incomplete backup fails the Job even if all of it was restored. The spec named it, so the cluster may open.
  const isFullyRestored = summary?.complete === false && summary.rejected + summary.corrupt === 0;
  if (findTrueCondition("Complete") !== undefined || (failure !== undefined && isFullyRestored)) {
    const message = summary === undefined ? "done" : describeSuccess(summary, restore.spec);
    return buildStatus(observed, "Succeeded", { message, completionTime, ...counts });
  }
  if (failure !== undefined) {
    const failureMessage =
      last === undefined || failure.reason === "DeadlineExceeded"
        ? (failure.message ?? failure.reason ?? "no reason given")
        : describeFailure(last, summary);
    return buildStatus(observed, "Failed", { message: failureMessage, completionTime, ...counts });
  }
  if (podError !== undefined)
    return buildStatus(observed, "Running", {
      message: `the API server rejected the Job's pod: ${podError}`,
      startTime,
    });
  if (activePod?.problem !== undefined)
    return buildStatus(observed, "Running", { message: `${activePod.pod}: ${activePod.problem}`, startTime });
  const previousAttempt =
    last === undefined ? "" : `. An earlier attempt failed: ${describeFailure(last, summary)}`;
  const progress = observed.log?.match(PROGRESS_LINE)?.at(-1);
  return buildStatus(observed, "Running", {
    message: RESTORING_KEYS + previousAttempt,
    startTime,
    ...(progress === undefined ? {} : { progress }),
  });
}

/** What cli/progress.ts prints at every 10 %. Other lines can name keys, which do not belong in a status. */
const PROGRESS_LINE = /^[a-z ]{1,40}: \d{1,3} %[\w ,.]{0,200}$/gm;

const RESTORING_KEYS = "restoring keys";

/** Whether the Job's pod is at work, rather than unable to start. */
export function isRestoringKeys(status: DynamoRestoreStatus | undefined): boolean {
  return status?.message?.startsWith(RESTORING_KEYS) === true;
}

/** The output of `dynamokv restore --output json`. */
interface RestoreSummary {
  readonly backup: string;
  /** The time of the restore point, if the source was the archive. */
  readonly point?: string;
  readonly stored: number;
  /** Keys that were skipped because they already have the same value. */
  readonly same: number;
  /** Keys that were skipped because they already have a different value. */
  readonly changed: number;
  readonly deleted: number;
  readonly expired: number;
  readonly rejected: number;
  readonly corrupt: number;
  /** False if the backup may be missing acknowledged writes. */
  readonly complete: boolean;
  /** The number of buckets whose settings in the cluster differ from those in the backup. */
  readonly bucketsDiffering: number;
  /** If the restore had already run, the time at which it finished. All counts are then 0. */
  readonly alreadyFinishedAt?: string;
}

function parseSummary(message: string): RestoreSummary | undefined {
  try {
    const summary = JSON.parse(message) as Partial<RestoreSummary> | null;
    return typeof summary?.stored === "number" ? (summary as RestoreSummary) : undefined;
  } catch {
    return undefined;
  }
}

function summaryToStatus(
  summary: RestoreSummary | undefined,
): Pick<DynamoRestoreStatus, "backup" | "point" | "keys" | "unchanged"> {
  if (summary === undefined) return {};
  const skippedKeys = summary.same + summary.changed + summary.deleted + summary.expired;
  const { backup, point, stored } = summary;
  return { backup, ...(point === undefined ? {} : { point }), keys: stored, unchanged: skippedKeys };
}

function describeSuccess(summary: RestoreSummary, { mode }: DynamoRestore["spec"]): string {
  const { stored, deleted, point, complete, bucketsDiffering, alreadyFinishedAt } = summary;
  if (alreadyFinishedAt !== undefined)
    return (
      `this restore already ran on the cluster's data at ${alreadyFinishedAt}, so nothing was written. To restore ` +
      "again, create a DynamoRestore with another name"
    );
  const notes = [`restored ${stored} keys${point === undefined ? "" : ` as of ${point}`}`];
  if (!complete)
    notes.push(
      `The ${point === undefined ? "backup" : "restore point"} is incomplete: acknowledged writes may be missing`,
    );
  if (deleted > 0 && mode === "Missing")
    notes.push(`${deleted} deleted keys were skipped; a DynamoRestore with mode Undelete brings them back`);
  if (bucketsDiffering > 0)
    notes.push(
      `The settings of ${bucketsDiffering} buckets in the backup differ from spec.buckets; the Job's log names them`,
    );
  return notes.join(". ");
}

function describeFailure({ pod, message }: FinishedPod, summary: RestoreSummary | undefined): string {
  if (summary === undefined) return message.replaceAll(/--[a-z-]+/g, (flag) => SPEC_FIELDS[flag] ?? flag);
  const { rejected, corrupt } = summary;
  // With a complete backup, this is the only other reason for which the command fails after its summary.
  if (rejected + corrupt === 0)
    return (
      `restored ${summary.stored} keys, but others are still lost. Name another \`backup\` in a new ` +
      "DynamoRestore, write them again, or give them up by acknowledging the loss"
    );
  return (
    `${rejected} keys were rejected and ${corrupt} are in corrupt files; the rest were restored. For ` +
    `details, run \`kubectl logs ${pod}\``
  );
}

/** The Job's errors name command-line flags, which the user sets through these fields. */
const SPEC_FIELDS: Readonly<Record<string, string>> = {
  "--at": "`at`",
  "--backup": "`backup`",
  "--into": "`into`",
  "--source-cluster": "`sourceClusterId`",
  "--cluster-id": "`clusterId`",
  "--once": "`metadata.name`",
  "--key": "`privateKeySecretName`",
  "--signed-by": "`signedBy`",
  "--unverified": "`unverified: true`",
};

/** The status after the Job was rejected. It stays Pending and is retried, because a quota may free up. */
export function jobRejectedStatus(observed: ObservedRestore, reason: string): DynamoRestoreStatus {
  return pendingPlan(observed, `the API server rejected the Job: ${reason}`).status;
}

function pendingPlan(observed: ObservedRestore, message: string): RestorePlan {
  return { shouldCreateJob: false, status: buildStatus(observed, "Pending", { message }) };
}

function failedPlan(observed: ObservedRestore, message: string): RestorePlan {
  const { startTime } = observed.restore.status ?? {};
  const status = buildStatus(observed, "Failed", {
    message,
    completionTime: observed.now,
    ...(startTime === undefined ? {} : { startTime }),
  });
  return { shouldCreateJob: false, status };
}

function buildStatus(
  { restore, now }: ObservedRestore,
  phase: RestorePhase,
  fields: Omit<DynamoRestoreStatus, "phase" | "conditions"> & { readonly message: string },
): DynamoRestoreStatus {
  const statusByPhase = {
    Pending: "Unknown",
    Running: "Unknown",
    Succeeded: "True",
    Failed: "False",
  } as const;
  const previous = restore.status?.conditions?.find(({ type }) => type === "Succeeded");
  const condition = {
    type: "Succeeded",
    status: statusByPhase[phase],
    reason: phase,
    message: fields.message,
    lastTransitionTime: previous?.status === statusByPhase[phase] ? previous.lastTransitionTime : now,
    observedGeneration: restore.metadata.generation,
  };
  const stalled = phase === "Failed" ? [{ ...condition, type: "Stalled", status: "True" } as const] : [];
  return { phase, ...fields, conditions: [condition, { ...condition, type: "Ready" }, ...stalled] };
}
