import type { AdminRing } from "../../common/api/admin.ts";
import { unservedPartitions, writersNeeded } from "../../common/api/health.ts";
import { formedSince, latestRing, readOwners, type StandingNode, standings } from "../observe/members.ts";
import {
  type NodeView,
  nodeViews,
  type ObservedState,
  runningSince,
  troubleOf,
  unreadySince,
} from "../observe/state.ts";
import { ringConflict } from "../plan/bootstrap.ts";
import { isPaused } from "../plan/next-step.ts";
import { existingPods, isOutdated, missingSets } from "../plan/pods.ts";
import { type SizeObstacle, sizeObstacle } from "../plan/scale.ts";
import type { Step } from "../plan/step.ts";
import { growingClaims, isVolumeGoing } from "../plan/volumes.ts";
import { podsLeftBy } from "../resources/metadata.ts";

/**
 * The values that conditions are evaluated from. They are derived once, so that the conditions cannot
 * contradict each other.
 */
export interface Facts {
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
  readonly sizeObstacle: SizeObstacle | undefined;
  readonly conflict: string | undefined;
  readonly paused: boolean;
  readonly outdated: readonly NodeView[];
  readonly growing: readonly string[];
  /** StatefulSets that are being recreated to change their PVC template. */
  readonly replaced: readonly string[];
  /** Running pods whose PVCs have been deleted. */
  readonly doomed: readonly string[];
  /** Why the last reconcile failed, if it did. */
  readonly failure: Failure | undefined;
}

export interface FactsInput {
  readonly observed: ObservedState;
  readonly step: Step;
  readonly failure: Failure | undefined;
}

export function factsOf({ observed, step, failure }: FactsInput): Facts {
  const nodes = nodeViews(observed, existingPods(observed));
  const ring = latestRing(nodes);
  const placed = ring === undefined ? [] : standings(nodes, ring);
  const memberPods = new Set(
    placed.filter(({ standing }) => standing === "member").map(({ node }) => node.pod),
  );
  return {
    observed,
    step,
    nodes,
    ring,
    serving:
      ring === undefined
        ? nodes
        : placed
            .filter((each) => mayBeRead(each, { ring, members: memberPods.size }))
            .map(({ node }) => node),
    memberPods,
    sizeObstacle: sizeObstacle(observed, nodes),
    conflict: ringConflict(nodes),
    paused: isPaused(observed),
    outdated: nodes.filter((node) => isOutdated(node, observed)),
    growing: growingClaims(observed),
    replaced: [
      ...(step.kind === "replace_stateful_set" ? [step.name] : []),
      ...missingSets(observed).filter((name) => podsLeftBy(name, observed) > 0),
    ],
    doomed: nodes.filter(isVolumeGoing).map(({ pod }) => pod),
    failure,
  };
}

function mayBeRead(
  { node, id, standing }: StandingNode,
  { ring, members }: { readonly ring: AdminRing; readonly members: number },
): boolean {
  const unread = ring.change?.phase === "flipped" ? "leaving" : "joining";
  if (ring.members.some((member) => member.id === id && member.state === unread)) return false;
  return standing === "member" || (node.report === undefined && members < ring.members.length);
}

/** Whether the node takes part in quorums: it responds, is in the ring and can read and write. */
export function isServing({ report }: NodeView): boolean {
  return report?.status.state === "serving";
}

/**
 * Evaluated the same way as on the nodes (common/api/health.ts). Owners with full disks still serve reads,
 * and recovering owners still accept writes.
 */
export interface QuorumState {
  readonly held: boolean;
  /** Number of partitions with fewer than R owners that serve reads. */
  readonly partitionsWithout: number;
  readonly serving: number;
}

export function quorumState({ ring, nodes, observed }: Facts): QuorumState {
  const serving = nodes.filter(isServing).length;
  if (ring === undefined) return { held: false, partitionsWithout: 0, serving };
  const readable = nodes.filter((node) => isServing(node) || node.report?.status.state === "read_only");
  const ids = new Set(readable.map(({ report }) => report!.status.node.id));
  const { replicas } = ring.parameters;
  const { members } = ring;
  const indexes = new Map(members.map(({ id }, index) => [id, index]));
  const owners = readOwners(ring).map((list) => list.map((id) => indexes.get(id)!));
  const quorums = { ...observed.cluster.spec.replication, replicas, members: members.length, owners };
  const partitionsWithout = unservedPartitions(quorums, (index) => ids.has(members[index]!.id));
  const recovering = nodes.filter(({ report }) => report?.status.state === "recovering").length;
  return {
    held: partitionsWithout === 0 && serving + recovering >= writersNeeded(quorums),
    partitionsWithout,
    serving,
  };
}

// A normal startup is not a problem, so neither the phase nor an event may report it as one.

/**
 * Whether the pod was just created or is being replaced: it has not been ready yet, and Kubernetes reports no
 * problem with it.
 */
export function isStarting(
  { object, report, refusal, isReady }: NodeView,
  { recently }: Pick<ObservedState, "recently">,
): boolean {
  if (object === undefined) return refusal === undefined;
  const { creationTimestamp, deletionTimestamp } = object.metadata ?? {};
  // deletionTimestamp is the deadline by which the pod must have terminated.
  if (deletionTimestamp !== undefined) return textOf(deletionTimestamp) > recently;
  if (textOf(creationTimestamp) <= recently || troubleOf(object) !== undefined) return false;
  const since = runningSince(object);
  if (isReady || (since !== undefined && unreadySince(object) > since)) return false;
  return report === undefined || ["starting", "no_ring"].includes(report.status.state);
}

/** Timestamps are strings at runtime, despite the declared type. */
function textOf(time: Date | undefined): string {
  return (time as unknown as string | undefined) ?? "";
}

/** Whether the ring was bootstrapped so recently that the nodes may still be installing it. */
export function isJustFormed(observed: ObservedState): boolean {
  const { cluster, recently } = observed;
  const available = cluster.status?.conditions?.find(({ type }) => type === "Available");
  if (available?.status !== "False" || available.reason === "QuorumLost") return false;
  const since = formedSince(observed);
  return since === undefined || since > recently;
}

/**
 * Why a reconcile failed, as reported in the `Reconciled` condition and an event. Most messages come verbatim
 * from the API server or a node. Failures that an administrator can fix have their own reasons. `Retrying`
 * may be resolved by the next reconcile, so it is not yet treated as a problem.
 */
export type FailureReason =
  "Retrying" | "Failed" | "NameConflict" | "SecretMissing" | "SecretInvalid" | "SecretTerminating";

export interface Failure {
  readonly reason: FailureReason;
  readonly message: string;
}

/** Whether the failure should be brought to an administrator's attention. */
export function isTold(failure: Failure | undefined): failure is ToldFailure {
  return failure !== undefined && failure.reason !== "Retrying";
}

export interface ToldFailure extends Failure {
  readonly reason: Exclude<FailureReason, "Retrying">;
}
