import type { DynamoClusterStatus } from "../api/v1beta1/cluster.ts";
import { secondsBetween } from "../observe/pod-problems.ts";
import { isUnbound, type NodeView } from "../observe/state.ts";
import { findTrial } from "../plan/canary.ts";
import { hasSingleReplica, markLostCommand } from "../plan/data-safety.ts";
import { isRestoringKeys } from "../plan/restore.ts";
import { computeDigest } from "../resources/metadata.ts";
import { type ClusterSummary, lastingProblem } from "./cluster-summary.ts";

/**
 * Detects a cluster that is not Ready and has stopped getting closer to it, whatever the cause. A list of known
 * causes would always miss some.
 */

/** As for a Deployment. It leaves time to provision a host and pull an image. */
const DEADLINE_SECONDS = 600;
/** A container that has restarted more often may be repeating the same part of its start. */
const MAX_RESTARTS_WITH_PROGRESS = 3;

/**
 * The value of `status.progress`. Whether a node responds or is ready is left out, because that keeps changing in a
 * crash loop.
 */
export function trackProgress({
  observed,
  nodes,
  step,
  paused,
}: ClusterSummary): NonNullable<DynamoClusterStatus["progress"]> {
  const { cluster, initialRestore, now } = observed;
  const reports = nodes.flatMap(({ report }) => report ?? []);
  const digest = computeDigest({
    generation: cluster.metadata.generation,
    paused,
    objects: nodes.map(({ object, claim }) => [
      object?.metadata?.uid,
      claim?.metadata?.uid,
      claim?.status?.capacity,
    ]),
    phase: step.operation?.phase,
    startups: nodes.flatMap((node) => (mayBeInCrashLoop(node) ? [] : (node.startupReason ?? []))),
    moved: reports.find(({ progress }) => progress !== undefined)?.progress?.moved,
    remaining: reports.reduce(
      (sum, { status, remainingKeys = 0 }) =>
        sum + remainingKeys + (status.state === "recovering" ? status.recovery.partitionsRemaining : 0),
      0,
    ),
    // A restore reports nothing until it has finished.
    restoring: isRestoringKeys(initialRestore?.status) ? now.slice(0, "2026-01-01T00:00".length) : undefined,
  });
  const previous = cluster.status?.progress;
  return previous?.digest === digest ? previous : { digest, time: now };
}

function mayBeInCrashLoop({ object, recentCrash }: NodeView): boolean {
  const containers = object?.status?.containerStatuses ?? [];
  return (
    recentCrash !== undefined &&
    containers.some(({ restartCount }) => restartCount > MAX_RESTARTS_WITH_PROGRESS)
  );
}

/** What is stuck and what to do. Undefined until the deadline has passed. `symptom` comes from another condition. */
export function explainStall(summary: ClusterSummary, symptom: string): string | undefined {
  const { observed, nodes, step, paused } = summary;
  const { time } = trackProgress(summary);
  const trial = findTrial(observed, nodes);
  const deadline = DEADLINE_SECONDS + (trial === undefined ? 0 : observed.cluster.spec.update.canarySeconds);
  if (paused || secondsBetween(time, observed.now) < deadline) return undefined;
  const starting = nodes.find(({ startupReason }) => startupReason !== undefined);
  // The advice to revert would be wrong here, because the previous image may not open what has been migrated.
  if (starting !== undefined)
    return (
      `no progress since ${time}. ${starting.pod}: ${starting.noReportReason}. The operator keeps waiting. Check ` +
      "its log and its disk, and delete the pod only if it hangs"
    );
  const canaries = trial?.canaries ?? [];
  const problemOf = (node: NodeView) =>
    lastingProblem(node, observed) ?? (canaries.includes(node) ? node.recentCrash : undefined);
  const failing = [...canaries, ...nodes].find((node) => problemOf(node) !== undefined);
  const cause =
    failing === undefined
      ? step.kind === "wait" && step.reason !== "WaitingForPods"
        ? step.message
        : symptom
      : `${failing.pod}: ${problemOf(failing)!.message}`;
  const remedy =
    trial !== undefined
      ? "Correct or revert the last change to the spec, unless the cause lies outside it"
      : failing === undefined
        ? `For a diagnosis, run \`kubectl dynamokv -n ${observed.cluster.metadata.namespace} ${observed.cluster.metadata.name} doctor\``
        : "Remove that cause, or correct the spec";
  return `no progress since ${time}. ${cause.replace(/\.$/, "")}. ${remedy}${failing === undefined ? "" : offerNewVolume(failing, summary)}`;
}

/** A sentence for a pod that its volume may be tying to a host. The operator checks the other replicas first. */
export function offerNewVolume(
  { pod, problem, claim }: NodeView,
  { ring, observed: { cluster } }: ClusterSummary,
  condition = "the pod cannot run where its volume is",
): string {
  const isReplicated =
    ring !== undefined && !hasSingleReplica(ring) && cluster.spec.replication.writeQuorum > 1;
  if (problem?.reason !== "Unschedulable" || claim === undefined || isUnbound(claim) || !isReplicated)
    return "";
  return `. If ${condition}, give it a new volume, which the other nodes refill: ${markLostCommand({ cluster }, pod)}`;
}
