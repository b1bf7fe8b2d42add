import type { V1Job } from "@kubernetes/client-node";
import type { DynamoCluster } from "../api/v1alpha1/cluster.ts";
import type { DynamoRestore, DynamoRestoreStatus, RestorePhase } from "../api/v1alpha1/restore.ts";
import type { EndedPod, OpenPod } from "../observe/state.ts";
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
  readonly hasPlace: boolean;
  /** The Job with the restore's name, even if something else owns it. */
  readonly job: V1Job | undefined;
  /** The Job's finished pods, newest first. */
  readonly endedPods: readonly EndedPod[];
  readonly openPod: OpenPod | undefined;
  /** The API server's error, if it rejected the Job's pod. */
  readonly podRefusal?: string | undefined;
  /** An RFC 3339 timestamp. */
  readonly now: string;
}

export interface RestorePlan {
  readonly makesJob: boolean;
  readonly status: DynamoRestoreStatus;
}

/** Decides whether to create the Job and computes the status. A finished restore never runs again. */
export function planRestore(observed: ObservedRestore): RestorePlan {
  const { restore, job } = observed;
  const { status, metadata } = restore;
  if (status?.phase === "Succeeded" || status?.phase === "Failed") return { makesJob: false, status };
  if (job !== undefined) {
    if (job.metadata?.ownerReferences?.some(({ uid }) => uid === metadata.uid) !== true)
      return pending(
        observed,
        `Job ${metadata.name} exists, and is not of this restore. Delete it, or give the DynamoRestore another name`,
      );
    return { makesJob: false, status: statusOfJob(observed, job) };
  }
  if (status?.phase === "Running")
    return failed(
      observed,
      "its Job was deleted before it ended, so keys may be missing. Make another DynamoRestore",
    );
  const obstacle = obstacleOf(observed);
  if (obstacle !== undefined) return pending(observed, obstacle);
  return {
    makesJob: true,
    status: statusAs(observed, "Running", { message: "the Job begins", started: observed.now }),
  };
}

function obstacleOf({ restore, cluster, hasPlace }: ObservedRestore): string | undefined {
  if (cluster === undefined) return `there is no DynamoCluster ${restore.spec.cluster} in this namespace`;
  if (!hasPlace)
    return "nobody says where the backups are: neither this spec nor spec.backup of the cluster. Make a DynamoRestore that names s3 or volumeClaim";
  if (isPaused({ cluster })) return "the cluster is paused";
  const available = cluster.status?.conditions?.find(({ type }) => type === "Available");
  if (available?.status !== "True")
    return `it waits until the cluster is available: ${available?.message ?? "nobody has looked at it yet"}`;
  return undefined;
}

function statusOfJob(observed: ObservedRestore, job: V1Job): DynamoRestoreStatus {
  const {
    endedPods: [last],
    openPod,
    podRefusal,
    restore,
  } = observed;
  const ends = (type: string) =>
    job.status?.conditions?.find((condition) => condition.type === type && condition.status === "True");
  const started = restore.status?.started ?? String(job.metadata?.creationTimestamp ?? observed.now);
  const ended = last?.ended ?? observed.now;
  const summary = last === undefined ? undefined : summaryOf(last.message);
  const counts = { started, ...countsOf(summary) };
  if (ends("Complete") !== undefined) {
    const message = summary === undefined ? "done" : `${summary.stored} keys were written`;
    return statusAs(observed, "Succeeded", { message, ended, ...counts });
  }
  const failure = ends("Failed");
  if (failure !== undefined) {
    const words =
      last === undefined
        ? (failure.message ?? failure.reason ?? "no reason given")
        : whyFailed(last, summary);
    return statusAs(observed, "Failed", { message: words, ended, ...counts });
  }
  if (podRefusal !== undefined)
    return statusAs(observed, "Running", {
      message: `the API server refuses its pod: ${podRefusal}`,
      started,
    });
  if (openPod?.trouble !== undefined)
    return statusAs(observed, "Running", { message: `${openPod.pod}: ${openPod.trouble}`, started });
  const before = last === undefined ? "" : `. An earlier attempt failed: ${whyFailed(last, summary)}`;
  return statusAs(observed, "Running", { message: `keys are written${before}`, started });
}

/** The output of `dynamokv restore --output json`. */
interface Summary {
  readonly backup: string;
  readonly stored: number;
  readonly same: number;
  readonly changed: number;
  readonly deleted: number;
  readonly expired: number;
  readonly refused: number;
  readonly damaged: number;
}

function summaryOf(message: string): Summary | undefined {
  try {
    const summary = JSON.parse(message) as Partial<Summary> | null;
    return typeof summary?.stored === "number" ? (summary as Summary) : undefined;
  } catch {
    return undefined;
  }
}

function countsOf(summary: Summary | undefined): Pick<DynamoRestoreStatus, "backup" | "keys" | "unchanged"> {
  if (summary === undefined) return {};
  const { backup, stored, same, changed, deleted, expired } = summary;
  return { backup, keys: stored, unchanged: same + changed + deleted + expired };
}

function whyFailed({ pod, message }: EndedPod, summary: Summary | undefined): string {
  if (summary === undefined) return message === "" ? `${pod} ended without a word` : message;
  const { refused, damaged } = summary;
  return `${refused} keys were refused, and ${damaged} are in damaged files. The others are there. \`kubectl logs ${pod}\` names them`;
}

/** The status after the Job was rejected. It stays Pending and is retried, because a quota may free up. */
export function withoutJob(observed: ObservedRestore, reason: string): DynamoRestoreStatus {
  return pending(observed, `the API server refuses the Job: ${reason}`).status;
}

function pending(observed: ObservedRestore, message: string): RestorePlan {
  return { makesJob: false, status: statusAs(observed, "Pending", { message }) };
}

function failed(observed: ObservedRestore, message: string): RestorePlan {
  const { started } = observed.restore.status ?? {};
  const status = statusAs(observed, "Failed", {
    message,
    ended: observed.now,
    ...(started === undefined ? {} : { started }),
  });
  return { makesJob: false, status };
}

function statusAs(
  { restore, now }: ObservedRestore,
  phase: RestorePhase,
  more: Omit<DynamoRestoreStatus, "phase" | "conditions"> & { readonly message: string },
): DynamoRestoreStatus {
  const isDone = { Pending: "Unknown", Running: "Unknown", Succeeded: "True", Failed: "False" } as const;
  const before = restore.status?.conditions?.find(({ type }) => type === "Succeeded");
  const condition = {
    type: "Succeeded",
    status: isDone[phase],
    reason: phase,
    message: more.message,
    lastTransitionTime: before?.status === isDone[phase] ? before.lastTransitionTime : now,
    observedGeneration: restore.metadata.generation,
  };
  return { phase, ...more, conditions: [condition, { ...condition, type: "Ready" }] };
}
