import type { AdminRing } from "../../common/api/admin.ts";
import { countUnavailablePartitions, requiredWriters } from "../../common/api/availability.ts";
import type { DynamoCluster } from "../api/v1beta1/cluster.ts";
import {
  bootstrapTime,
  latestRing,
  readOwners,
  type NodeMembership,
  resolveMemberships,
  survivors,
} from "../observe/members.ts";
import { isPastSettling } from "../observe/pod-problems.ts";
import {
  type NodeView,
  buildNodeViews,
  type ObservedState,
  runningSince,
  unreadySince,
  wasHibernated,
} from "../observe/state.ts";
import { findRingConflict } from "../plan/bootstrap.ts";
import { isHibernating } from "../plan/hibernation.ts";
import { isPaused } from "../plan/next-step.ts";
import { expectedPods, isOutdated, missingStatefulSets } from "../plan/pods.ts";
import { type ScaleBlocker, findScaleBlocker } from "../plan/scale.ts";
import type { Step } from "../plan/step.ts";
import { expandingClaims, isVolumeTerminating } from "../plan/volumes.ts";
import { computeDigest, impliedReplicas } from "../resources/metadata.ts";
import { type ArchiveStatus, evaluateArchive } from "./archive-status.ts";
import { type BackupStatus, evaluateBackups } from "./backup-status.ts";

/**
 * The values that conditions are evaluated from. They are derived once, so that the conditions cannot
 * contradict each other.
 */
export interface ClusterSummary {
  readonly observed: ObservedState;
  readonly step: Step;
  readonly nodes: readonly NodeView[];
  /** The latest ring that any node reports. */
  readonly ring: AdminRing | undefined;
  /**
   * Nodes that serve reads, or may do so. This excludes:
   *
   * - unjoined nodes and nodes that have left
   * - joining nodes before the cutover, and leaving nodes after it
   * - unresponsive non-members, if every member's pod is known
   */
  readonly serving: readonly NodeView[];
  /** Pods of all members, including unresponsive ones. */
  readonly memberPods: ReadonlySet<string>;
  /** Why scaling cannot proceed without an administrator. */
  readonly scaleBlocker: ScaleBlocker | undefined;
  readonly conflict: string | undefined;
  readonly paused: boolean;
  /** `Hibernated` includes stopping. `Resuming` lasts while the pods start normally and there is no quorum yet. */
  readonly hibernation: "Hibernated" | "Resuming" | undefined;
  /** Undefined if backups are disabled. */
  readonly backups: BackupStatus | undefined;
  /** Undefined if the archive is disabled. */
  readonly archive: ArchiveStatus | undefined;
  readonly outdated: readonly NodeView[];
  readonly expanding: readonly string[];
  /** StatefulSets that are being recreated to change their PVC template. */
  readonly recreatedSets: readonly string[];
  /** Running pods whose PVCs have been deleted. */
  readonly terminatingVolumes: readonly string[];
  /** Why the last reconcile failed, if it did. */
  readonly failure: Failure | undefined;
}

export interface ClusterSummaryInput {
  readonly observed: ObservedState;
  readonly step: Step;
  readonly failure: Failure | undefined;
}

export function summarizeCluster({ observed, step, failure }: ClusterSummaryInput): ClusterSummary {
  const nodes = buildNodeViews(observed, expectedPods(observed));
  const ring = latestRing(nodes);
  const memberships = ring === undefined ? [] : resolveMemberships(nodes, ring);
  const memberPods = new Set(
    memberships.filter(({ membership }) => membership === "member").map(({ node }) => node.pod),
  );
  const summary = {
    observed,
    step,
    nodes,
    ring,
    serving:
      ring === undefined
        ? nodes
        : memberships
            .filter((each) => mayServeReads(each, { ring, members: memberPods.size }))
            .map(({ node }) => node),
    memberPods,
    scaleBlocker: findScaleBlocker(observed, nodes),
    conflict: findRingConflict(nodes),
    paused: isPaused(observed),
    backups: evaluateBackups(observed),
    archive: evaluateArchive(observed),
    outdated: nodes.filter((node) => isOutdated(node, observed)),
    expanding: expandingClaims(observed),
    recreatedSets: [
      ...(step.kind === "replace_stateful_set" ? [step.name] : []),
      ...missingStatefulSets(observed).filter((name) => impliedReplicas(name, observed) > 0),
    ],
    terminatingVolumes: nodes.filter(isVolumeTerminating).map(({ pod }) => pod),
    failure,
  };
  if (isHibernating(observed)) return { ...summary, hibernation: "Hibernated" };
  const isResuming =
    wasHibernated(observed.cluster) &&
    !quorumState(summary).hasQuorum &&
    nodes.every((node) => isServing(node) || isNew(node, observed));
  return { ...summary, hibernation: isResuming ? "Resuming" : undefined };
}

/** Identifies a spec. Unlike the generation, it does not change with `paused`. */
export function specDigest({ spec }: DynamoCluster): string {
  return computeDigest({ ...spec, paused: undefined });
}

/** Whether the pod is about to be created, was just created or is opening its storage, and has no lasting problem. */
function isNew(node: NodeView, observed: ObservedState): boolean {
  if (lastingProblem(node, observed) !== undefined) return false;
  const { object, isTerminating } = node;
  return (
    object === undefined ||
    isTerminating ||
    node.startupReason !== undefined ||
    timestampString(object.metadata?.creationTimestamp) > observed.recentCutoff
  );
}

/** The pod's problem, unless it is a wait that a normal start can also have. */
export function lastingProblem({ problem, object }: NodeView, { now }: ObservedState): NodeView["problem"] {
  return problem?.reason === "Unschedulable" && !isPastSettling(object!.metadata?.creationTimestamp, now)
    ? undefined
    : problem;
}

function mayServeReads(
  { node, id, membership }: NodeMembership,
  { ring, members }: { readonly ring: AdminRing; readonly members: number },
): boolean {
  const excludedState = ring.change?.phase === "cutover" ? "leaving" : "joining";
  if (ring.members.some((member) => member.id === id && member.state === excludedState)) return false;
  return membership === "member" || (node.report === undefined && members < survivors(ring).length);
}

/** Whether the node takes part in quorums: it responds, is in the ring and can read and write. */
export function isServing({ report }: NodeView): boolean {
  return report?.status.state === "serving";
}

/**
 * Evaluated the same way as on the nodes (common/api/availability.ts). Owners with full disks still serve reads,
 * and recovering owners still accept writes. Only the largest group of connected nodes counts.
 */
export interface QuorumState {
  readonly hasQuorum: boolean;
  /** Number of partitions with fewer than R owners that serve reads. */
  readonly unreadablePartitions: number;
  readonly serving: number;
}

export function quorumState({
  ring,
  nodes: all,
  observed,
}: Pick<ClusterSummary, "ring" | "nodes" | "observed">): QuorumState {
  const joined = all.filter(({ report }) => report?.ring !== undefined && report.status.state !== "left");
  const groups = joined.map(({ report }) => {
    const reached = new Set(report!.members.filter(({ reachable }) => reachable).map(({ id }) => id));
    return joined.filter((other) => other.report === report || reached.has(other.report!.status.node.id));
  });
  const [nodes = []] = groups.toSorted((a, b) => b.length - a.length);
  const serving = nodes.filter(isServing).length;
  if (ring === undefined) return { hasQuorum: false, unreadablePartitions: 0, serving };
  const readable = nodes.filter((node) => isServing(node) || node.report?.status.state === "read_only");
  const ids = new Set(readable.map(({ report }) => report!.status.node.id));
  const { replicas } = ring.parameters;
  const { members } = ring;
  const indexes = new Map(members.map(({ id }, index) => [id, index]));
  const owners = readOwners(ring).map((list) => list.map((id) => indexes.get(id)!));
  const quorums = { ...observed.cluster.spec.replication, replicas, members: members.length, owners };
  const unreadablePartitions = countUnavailablePartitions(quorums, (index) => ids.has(members[index]!.id));
  const recovering = nodes.filter(({ report }) => report?.status.state === "recovering").length;
  return {
    hasQuorum: unreadablePartitions === 0 && serving + recovering >= requiredWriters(quorums),
    unreadablePartitions,
    serving,
  };
}

// A normal startup is not a problem, so neither the phase nor an event may report it as one.

/**
 * Whether the pod was just created or is being replaced: it has not been ready yet, and Kubernetes reports no
 * problem with it.
 */
export function isStarting(
  { object, report, problem, isReady }: NodeView,
  { recentCutoff }: Pick<ObservedState, "recentCutoff">,
): boolean {
  if (problem !== undefined) return false;
  if (object === undefined) return true;
  const { creationTimestamp, deletionTimestamp } = object.metadata ?? {};
  // deletionTimestamp is the deadline by which the pod must have terminated.
  if (deletionTimestamp !== undefined) return timestampString(deletionTimestamp) > recentCutoff;
  if (timestampString(creationTimestamp) <= recentCutoff) return false;
  const since = runningSince(object);
  if (isReady || (since !== undefined && unreadySince(object) > since)) return false;
  return report === undefined || ["starting", "no_ring"].includes(report.status.state);
}

/** Timestamps are strings at runtime, despite the declared type. */
function timestampString(time: Date | undefined): string {
  return (time as unknown as string | undefined) ?? "";
}

/** Whether the ring was bootstrapped so recently that the nodes may still be installing it. */
export function isJustBootstrapped(observed: ObservedState): boolean {
  const { cluster, recentCutoff } = observed;
  const available = cluster.status?.conditions?.find(({ type }) => type === "Available");
  if (available?.status !== "False" || available.reason === "QuorumLost" || wasHibernated(cluster))
    return false;
  const since = bootstrapTime(observed);
  return since === undefined || since > recentCutoff;
}

/**
 * Why a reconcile failed, as reported in the `Reconciled` condition and an event. Most messages come verbatim
 * from the API server or a node. Failures that an administrator can fix have their own reasons. `Retrying`
 * may be resolved by the next reconcile, so it is not yet treated as a problem.
 */
export type FailureReason =
  | "Retrying"
  | "Failed"
  | "NameConflict"
  | "SecretMissing"
  | "SecretInvalid"
  | "SecretTerminating"
  | "ServiceAccountNotAllowed"
  | "CRDOutdated"
  | "Forbidden"
  | "OperatorNamespace"
  | "VolumesMismatch";

export interface Failure {
  readonly reason: FailureReason;
  readonly message: string;
}

/** Whether the failure should be brought to an administrator's attention. */
export function isPersistentFailure(failure: Failure | undefined): failure is PersistentFailure {
  return failure !== undefined && failure.reason !== "Retrying";
}

export interface PersistentFailure extends Failure {
  readonly reason: Exclude<FailureReason, "Retrying">;
}
