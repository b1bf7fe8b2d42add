import type { V1ContainerStatus, V1Pod } from "@kubernetes/client-node";
import { NODE_CONTAINER } from "../api/v1beta1/pod.ts";
import { ARCHIVE_CONTAINER, BACKUP_CONTAINER, RESTORE_CONTAINER } from "../resources/metadata.ts";

/** Translates what Kubernetes reports about the pods of nodes and Jobs into a cause and a remedy. */

export interface PodProblem {
  readonly reason:
    "PodRejected" | "Unschedulable" | "CannotStart" | "HostNotReady" | "Evicted" | "OOMKilled" | "Crashed";
  /** A clause that follows the pod's name. */
  readonly message: string;
}

/** The latest warning event of each pod or PVC that is stuck, by UID (operator/controller/diagnose.ts). */
export type Warnings = ReadonlyMap<string, string>;

/** A normal start can be unschedulable or pending for this long, while its volume is provisioned. */
const SETTLING_MS = 15_000;

/** Whether a wait that began at `since` has lasted long enough to deserve an explanation. `now` is RFC 3339. */
export function isPastSettling(since: Date | undefined, now: string): boolean {
  return Date.parse(now) - Date.parse(String(since ?? 0)) >= SETTLING_MS;
}

/** Both are RFC 3339 timestamps. */
export function secondsBetween(earlier: string, later: string): number {
  return (Date.parse(later) - Date.parse(earlier)) / 1_000;
}

/** Why the pod is not running right now. `claimWarning` is the latest warning of its PVC. */
export function findPodProblem(
  pod: V1Pod,
  warnings?: Warnings,
  claimWarning?: string,
): PodProblem | undefined {
  const { conditions = [] } = pod.status ?? {};
  if (isHostNotReady(pod))
    return {
      reason: "HostNotReady",
      message: `its host ${pod.spec?.nodeName} is not ready`,
    };
  const eviction = explainEviction(pod);
  if (eviction !== undefined) return { reason: "Evicted", message: eviction };
  if (pod.metadata?.deletionTimestamp !== undefined) return undefined;
  const unscheduled = conditions.find(({ type, status }) => type === "PodScheduled" && status === "False");
  if (claimWarning !== undefined && pod.spec?.nodeName === undefined)
    return { reason: "Unschedulable", message: `its volume cannot be provisioned: ${claimWarning}` };
  if (unscheduled !== undefined) {
    const { message, reason = "no reason given" } = unscheduled;
    return { reason: "Unschedulable", message: `its pod cannot be scheduled: ${message ?? reason}` };
  }
  for (const container of containerStatuses(pod)) {
    const { waiting, terminated } = container.state ?? {};
    if (terminated !== undefined && terminated.exitCode !== 0) return describeExit(container);
    if (waiting?.reason === undefined || NORMAL_WAITING_REASONS.includes(waiting.reason)) continue;
    const exit = waiting.reason === "CrashLoopBackOff" ? describeExit(container) : undefined;
    const details = [waiting.reason, waiting.message].filter(Boolean).join(": ");
    return exit ?? { reason: "CannotStart", message: `its container is waiting: ${details}` };
  }
  const warning = warnings?.get(pod.metadata?.uid ?? "");
  return warning === undefined
    ? undefined
    : { reason: "CannotStart", message: `its pod cannot start: ${warning}` };
}

const NORMAL_WAITING_REASONS = ["ContainerCreating", "PodInitializing"];

/**
 * When a host stops reporting, the control plane sets Ready to False on its pods, and leaves ContainersReady as it
 * was. A kubelet does that only for a readiness gate. This needs no permission to read Nodes.
 */
function isHostNotReady({ status: { conditions = [] } = {} }: V1Pod): boolean {
  const ready = conditions.find(({ type }) => type === "Ready");
  const containers = conditions.find(({ type }) => type === "ContainersReady");
  return (
    containers?.status === "True" && ready?.status === "False" && ready.reason !== "ReadinessGatesNotReady"
  );
}

/** A sentence to append to the problem of a pod that does not respond. Empty unless its host may be dead. */
export function adviseOnHost(pod: V1Pod): string {
  // This is the only sign of a dead host on a pod that was not ready anyway.
  const isTainted =
    pod.status?.conditions?.some(({ reason }) => reason === "DeletionByTaintManager") === true;
  if (!isTainted && !isHostNotReady(pod)) return "";
  return `. If the host is gone for good, run \`kubectl delete node ${pod.spec?.nodeName}\``;
}

/** Evictions through the API are omitted, because drains and rollouts are intended. */
export function explainEviction({ status }: V1Pod): string | undefined {
  if (status?.phase === "Failed" && status.reason !== undefined)
    return `its pod was stopped by its host: ${status.reason}: ${status.message ?? "no details given"}`;
  const disruption = status?.conditions?.find(
    (each) => each.type === "DisruptionTarget" && each.status === "True",
  );
  if (disruption === undefined || disruption.reason === "EvictionByEvictionAPI") return undefined;
  return `its pod was evicted: ${disruption.message ?? disruption.reason}`;
}

/** How long a crash is reported after the container has restarted. */
const CRASH_MEMORY_MS = 3_600_000;

/** The crash of a container that has since restarted, if it happened in the last hour. */
export function findRecentCrash(pod: V1Pod, now: string): PodProblem | undefined {
  const crashed = containerStatuses(pod).find(({ lastState }) => {
    const { exitCode = 0, finishedAt } = lastState?.terminated ?? {};
    return exitCode !== 0 && Date.parse(now) - Date.parse(String(finishedAt)) < CRASH_MEMORY_MS;
  });
  return crashed && describeExit(crashed);
}

function containerStatuses({ status }: V1Pod): readonly V1ContainerStatus[] {
  return [...(status?.initContainerStatuses ?? []), ...(status?.containerStatuses ?? [])];
}

/** Kubernetes keeps up to 2 KiB of the log, which is too long for a table. */
const MAX_TERMINATION_MESSAGE_LENGTH = 400;

const MEMORY_FIELDS: Readonly<Record<string, string>> = {
  [NODE_CONTAINER]: "spec.resources.limits.memory",
  [BACKUP_CONTAINER]: "spec.jobPod.resources.limits.memory",
  [ARCHIVE_CONTAINER]: "spec.jobPod.resources.limits.memory",
  [RESTORE_CONTAINER]: "spec.jobPod.resources.limits.memory",
};

/** Describes the container's latest termination. Undefined if it has never terminated. */
export function describeExit({
  name,
  restartCount,
  state,
  lastState,
}: V1ContainerStatus): PodProblem | undefined {
  const termination = state?.terminated ?? lastState?.terminated;
  if (termination === undefined) return undefined;
  const { reason, exitCode, message = "" } = termination;
  const restarts = restartCount > 0 ? ` (restarts: ${restartCount})` : "";
  if (reason === "OOMKilled") {
    const field = MEMORY_FIELDS[name] ?? "its memory limit";
    return { reason, message: `its container ${name} was OOM-killed${restarts}. Raise ${field}` };
  }
  // A node kills itself after a failed sync. Otherwise it had no chance to log a cause, so its log is unrelated.
  const failedSync = /"event":"sync_failed","message":"([^"]*)"/.exec(message)?.[1];
  const cause = exitCode === 128 + 9 ? (failedSync ?? "it was killed with SIGKILL") : extractCause(message);
  return {
    reason: "Crashed",
    message: `its container ${name} exited with code ${exitCode}${restarts}${cause === "" ? "" : `: ${cause}`}`,
  };
}

/**
 * A node logs a fatal error with its stack trace (common/log.ts), which would fill the entire excerpt. The
 * line cannot be parsed as a whole, because Kubernetes may have cut off its beginning.
 */
function extractCause(log: string): string {
  const error = [...log.matchAll(/"error":\{"message":"((?:[^"\\]|\\.)*)","stack"/g)].at(-1)?.[1];
  return error === undefined
    ? log.trim().replaceAll(/\s+/g, " ").slice(-MAX_TERMINATION_MESSAGE_LENGTH)
    : error.replaceAll(/\\(["\\])/g, "$1").slice(0, MAX_TERMINATION_MESSAGE_LENGTH);
}
