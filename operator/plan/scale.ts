import type { V1PersistentVolumeClaim, V1StatefulSet } from "@kubernetes/client-node";
import { findCapacityShortfalls, formatCapacityShortfall } from "../../client/admin.ts";
import type { AdminRing, NodeState } from "../../common/api/admin.ts";
import type { DynamoCluster, DynamoClusterSpec } from "../api/v1beta1/cluster.ts";
import {
  forgottenIds,
  hasConfirmedRing,
  latestRing,
  type NodeMembership,
  resolveMemberships,
  survivors,
} from "../observe/members.ts";
import {
  isDecommissioned,
  isLongDown,
  isUnbound,
  type LeavePreview,
  type NodeView,
  buildNodeViews,
  decommissionedNodeId,
  type ObservedState,
} from "../observe/state.ts";
import { allShares, claimName, claimsOf, impliedReplicas, zoneShares } from "../resources/metadata.ts";
import { findTrial } from "./canary.ts";
import { explainShortage, usedBytes } from "./data-safety.ts";
import {
  findDecommissionedClaim,
  expectedPods,
  scaleUpStep,
  unresponsiveRingPods,
  markClaimStep,
  type RingView,
  scaleStatefulSetStep,
} from "./pods.ts";
import type { SizeChange, Step } from "./step.ts";
import { isChangeStuck, isNodeClaim, isOversized, explainLoss } from "./volumes.ts";

/**
 * Scales the ring to the desired size, one step at a time. Each step depends only on the observed state, so
 * scaling continues correctly if the size changes again, the operator crashes or another operator takes over.
 *
 *     up:    create the pods, wait for their nodes, join the ring
 *     down:  leave the ring, hand off all data, annotate the PVC, remove the pods, apply the PVC policy
 *
 * A move to other zones is both, in this order (`allShares`). Forgotten members are removed before either.
 *
 * A leave is never partially undone. A ring change that is still transferring data is canceled, but a node
 * that has already left is removed completely and a new node takes over its name.
 */

export function scaleStep(observed: ObservedState, nodes: readonly NodeView[]): Step | undefined {
  const ring = latestRing(nodes);
  if (ring === undefined) return undefined;
  const scalingNodes = toScalingNodes(observed, nodes, ring);
  const scaleUp = (): Step | undefined =>
    scaleUpStep(observed, { ring, nodes }, { toSize: true }) ?? beginChangeStep(observed, scalingNodes, ring);
  return (
    waitForChangeStep(scalingNodes, ring) ??
    // New nodes may need these PVC names.
    deleteUnusedClaimStep(observed, { ring, nodes }) ??
    // Departed nodes cannot hand off to full disks or to forgotten members, so add nodes first.
    (hasFullDisk(scalingNodes) || forgottenIds(ring).length > 0 ? scaleUp() : undefined) ??
    decommissionStep(scalingNodes, ring) ??
    scaleDownStep(observed, scalingNodes, ring) ??
    scaleUp()
  );
}

function hasFullDisk(scalingNodes: readonly ScalingNode[]): boolean {
  return scalingNodes.some(
    ({ node, membership }) => membership === "member" && node.report?.status.state === "read_only",
  );
}

/** Restores pods that were scaled away manually. A ring change, a handoff or a volume replacement may need them. */
export function restorePodsStep(observed: ObservedState, nodes: readonly NodeView[]): Step | undefined {
  const ring = latestRing(nodes);
  return ring && scaleUpStep(observed, { ring, nodes }, { toSize: false });
}

/** Explains why no pod is added while the PVC that it would get still exists. */
export function waitForClaimStep(observed: ObservedState, nodes: readonly NodeView[]): Step | undefined {
  const ring = latestRing(nodes);
  const name = ring && findBlockingClaim(observed, ring);
  if (name === undefined || observed.cluster.spec.storage.whenScaled !== "Delete") return undefined;
  const message =
    `waiting for PVC ${name} of a decommissioned node to be deleted, because a new node needs its name. If this ` +
    `persists, run \`kubectl -n ${observed.cluster.metadata.namespace} describe pvc ${name}\``;
  return { kind: "wait", afterMs: 2_000, reason: "Decommissioning", message };
}

/** A reason why scaling cannot proceed until an administrator acts. */
export interface ScaleBlocker {
  readonly reason: "InsufficientCapacity" | "ClaimRetained" | "NodeLeft";
  readonly message: string;
}

export function findScaleBlocker(
  observed: ObservedState,
  nodes: readonly NodeView[],
): ScaleBlocker | undefined {
  const ring = latestRing(nodes);
  if (ring === undefined || ring.change !== null) return undefined;
  const scalingNodes = toScalingNodes(observed, nodes, ring);
  return (
    findOrdinalGap(observed, scalingNodes) ??
    findRetainedClaim(observed, ring) ??
    findCapacityBlocker(observed, scalingNodes, ring)
  );
}

/** The ring change that the desired size requires, if the nodes are healthy enough to start it. */
function pendingChange(observed: ObservedState, nodes: readonly NodeView[]): SizeChange | undefined {
  const ring = latestRing(nodes);
  if (ring === undefined || ring.change !== null) return undefined;
  const scalingNodes = toScalingNodes(observed, nodes, ring);
  const { replication } = observed.cluster.spec;
  return canBeginChange(scalingNodes, ring, replication)
    ? planSizeChange(observed, scalingNodes, ring)
    : undefined;
}

/** The pending leave, if any. It cannot start until a node has estimated how much data it would move. */
export function leaveToPreview(observed: ObservedState, nodes: readonly NodeView[]): SizeChange | undefined {
  const change = pendingChange(observed, nodes);
  return change?.type === "leave" ? change : undefined;
}

function toScalingNodes(
  observed: ObservedState,
  nodes: readonly NodeView[],
  ring: AdminRing,
): readonly ScalingNode[] {
  const shares = zoneShares(observed.cluster);
  return resolveMemberships(nodes, ring).map((membership) => {
    const share = shares.find(({ statefulSet }) => statefulSet === membership.statefulSet);
    return { ...membership, isDesired: membership.ordinal < (share?.nodes ?? 0) };
  });
}

/** Cancels a ring change that is no longer desired or cannot finish. It waits for no other step. */
export function cancelChangeStep(observed: ObservedState, nodes: readonly NodeView[]): Step | undefined {
  const ring = latestRing(nodes);
  if (ring === undefined) return undefined;
  const scalingNodes = toScalingNodes(observed, nodes, ring);
  const { change, hash } = ring;
  if (change?.phase !== "transfer" || !change.changeId.startsWith(OPERATOR_CHANGE_PREFIX)) return undefined;
  const { changeId } = change;
  const via = pickBestConnected(scalingNodes, hash);
  const reason = findCancelReason(observed, scalingNodes, ring);
  if (via === undefined || reason === undefined) return undefined;
  return {
    kind: "cancel_change",
    changeId,
    via: via.node.pod,
    reason: "ScalingInProgress",
    message: `canceling ring change ${changeId}: ${reason}`,
    operation: { type: "Cancel", message: reason, phase: "cancel" },
    event: { type: "Normal", reason: "ScalingCanceled" },
  };
}

/**
 * The member most likely to reach consensus. One that has a stale ring, cannot write or is isolated would
 * fail on every attempt.
 */
function pickBestConnected(scalingNodes: readonly ScalingNode[], hash: string): ScalingNode | undefined {
  const rank = ({ node: { report } }: ScalingNode): readonly number[] => [
    Number(report!.ring?.hash === hash),
    Number(report!.status.state === "serving"),
    report!.members.filter(({ reachable }) => reachable).length,
  ];
  const members = scalingNodes.filter(
    ({ node, membership }) => membership === "member" && node.report !== undefined,
  );
  return members.toSorted((a, b) => compareRanks(rank(b), rank(a)))[0];
}

function compareRanks(left: readonly number[], right: readonly number[]): number {
  return left.map((each, index) => each - right[index]!).find((difference) => difference !== 0) ?? 0;
}

function waitForChangeStep(
  scalingNodes: readonly ScalingNode[],
  { change, members }: AdminRing,
): Step | undefined {
  if (change === null) return undefined;
  const { changeId, type, phase } = change;
  const progress = scalingNodes
    .flatMap(({ node }) => node.report?.progress ?? [])
    .find((each) => each.changeId === changeId);
  const progressText =
    progress === undefined ? "" : `: ${progress.moved} of ${progress.total} replicas transferred`;
  const waitingText = progress === undefined || progress.waitingFor === "" ? "" : `; ${progress.waitingFor}`;
  const message = `ring change ${changeId} is in phase ${phase}${progressText}${waitingText}`;
  const changing = members.find(({ state, forgotten }) => state !== "active" && !forgotten)?.id;
  const pod = scalingNodes.find(({ id }) => id !== undefined && id === changing)?.node.pod;
  return {
    kind: "wait",
    afterMs: 1_000,
    reason: "WaitingForRingChange",
    message,
    operation: {
      type: operationType(type),
      phase,
      message,
      ...(pod === undefined ? {} : { node: pod }),
    },
  };
}

function operationType(change: string): string {
  return change === "join" ? "ScaleUp" : change === "leave" ? "ScaleDown" : "Replace";
}

/** Why the ring change must be canceled: it is no longer desired or can never finish. Undefined otherwise. */
function findCancelReason(
  observed: ObservedState,
  scalingNodes: readonly ScalingNode[],
  ring: AdminRing,
): string | undefined {
  const statesById = new Map(ring.members.map(({ id, state }) => [id, state]));
  const undesired = scalingNodes.filter(({ id, isDesired }) => {
    const state = statesById.get(id ?? "");
    return (state === "joining" && !isDesired) || (state === "leaving" && isDesired);
  });
  if (undesired.length > 0)
    return (
      `the spec has changed, so ${undesired.map(({ node }) => node.pod).join(", ")} should no longer ` +
      ring.change!.type
    );
  const isStuck = isChangeStuck(observed, scalingNodes, ring);
  for (const { id, node } of scalingNodes) {
    const state = statesById.get(id ?? "");
    const reason = node.report === undefined ? explainLoss(observed, node) : undefined;
    if (reason === undefined || state === undefined) continue;
    if (state === "joining") return `${reason}. ${node.pod} will join once it has a new volume`;
    if (isStuck) return `${reason}. The change will restart once ${node.pod} has a new volume`;
  }
  return undefined;
}

/**
 * Waits for nodes that have left to finish, then annotates their PVCs. A node is finished when it holds no
 * unique data and the ring no longer lists it as departed. While it is listed, tombstone GC on the members
 * waits for it.
 */
function decommissionStep(scalingNodes: readonly ScalingNode[], { departed }: AdminRing): Step | undefined {
  const advice = hasFullDisk(scalingNodes)
    ? `. Some members have full disks. Increase storage.size, or set size to more than ${scalingNodes.length}`
    : "";
  for (const { node, membership, isDesired, id } of scalingNodes) {
    const isSurplus = membership === "left" || (membership === "unjoined" && !isDesired);
    if (!isSurplus) continue;
    const { report } = node;
    const keys = membership === "left" ? report!.remainingKeys : report!.status.storage.keys;
    const hints = report!.status.hints.count;
    if (keys === undefined || keys + hints > 0)
      return waitForHandoffStep(
        `${node.pod} is not in the ring and is still handing off ${keys ?? "its"} keys and ${hints} ` +
          `hints${advice}`,
      );
    if (departed.includes(id!))
      return waitForHandoffStep(`${node.pod} has handed off all its data, but not all members know that yet`);
    const { claim } = node;
    if (claim !== undefined && decommissionedNodeId(claim) !== id) return markClaimStep(claim, id!);
  }
  return undefined;
}

function waitForHandoffStep(message: string): Step {
  const operation = { type: "ScaleDown", phase: "decommission", message };
  return { kind: "wait", afterMs: 1_000, reason: "Decommissioning", message, operation };
}

/** Removes pods from the highest ordinal down, as long as each has handed off all its data. */
function scaleDownStep(
  observed: ObservedState,
  scalingNodes: readonly ScalingNode[],
  { members }: AdminRing,
): Step | undefined {
  // Remove no pod unless every member is accounted for. If a member loses its volume and all nodes restart and forget
  // its address, its pod looks as if it had never started, but the member needs it to rejoin and leave.
  const located = scalingNodes.filter(
    ({ membership, mayHoldData }) => membership === "member" || (membership === "unknown" && mayHoldData),
  );
  if (located.length < members.length) return undefined;
  for (const { statefulSet } of allShares(observed)) {
    const set = observed.statefulSets.find(({ metadata }) => metadata?.name === statefulSet);
    const setNodes = scalingNodes.filter((each) => each.statefulSet === statefulSet);
    const replicas = set?.spec?.replicas;
    if (set === undefined || replicas === undefined) continue;
    let to = replicas;
    while (to > 0 && isRemovable(setNodes, to - 1)) to--;
    const firstLeft = setNodes.find(({ membership }) => membership === "left")?.ordinal ?? replicas;
    const firstSurplus = setNodes.find(({ isDesired }) => !isDesired)?.ordinal ?? replicas;
    to = Math.max(to, Math.min(firstLeft, firstSurplus));
    if (to < replicas) return scaleStatefulSetStep(set, replicas, to);
  }
  return undefined;
}

/** Deletes the StatefulSet of a retired zone once nothing else of that zone is left. */
export function retireZoneStep(observed: ObservedState): Step | undefined {
  for (const { statefulSet: name, nodes } of allShares(observed)) {
    const set = observed.statefulSets.find(({ metadata }) => metadata?.name === name);
    if (nodes > 0 || set?.spec?.replicas !== 0) continue;
    if (impliedReplicas(name, observed) > 0 || claimsOf(name, observed).length > 0) continue;
    const { uid, resourceVersion = "" } = set.metadata!;
    const message = `deleting StatefulSet ${name}, because its nodes have moved to other zones`;
    return {
      kind: "delete_stateful_set",
      name,
      uid: uid!,
      resourceVersion,
      reason: "ScalingInProgress",
      message,
    };
  }
  return undefined;
}

function isRemovable(setNodes: readonly ScalingNode[], ordinal: number): boolean {
  const scalingNode = setNodes.find((each) => each.ordinal === ordinal);
  if (scalingNode === undefined) return false;
  const { claim } = scalingNode.node;
  // A pod that never started, which may be why the size was reduced.
  if (scalingNode.membership === "unknown") return !scalingNode.isDesired && !scalingNode.mayHoldData;
  if (scalingNode.membership === "member") return false;
  // An unjoined node above a departed one is removed with it and recreated later. It has no data yet.
  if (scalingNode.membership === "unjoined" && scalingNode.isDesired)
    return scalingNode.node.report?.status.storage.keys === 0;
  return claim === undefined || decommissionedNodeId(claim) === scalingNode.id;
}

function deleteUnusedClaimStep(
  { claims, pods, statefulSets, cluster }: ObservedState,
  { ring, nodes }: RingView,
): Step | undefined {
  if (cluster.spec.storage.whenScaled !== "Delete") return undefined;
  // A majority must confirm the ring. Example: a node leaves, its PVC is annotated, and it joins again. If only nodes
  // that have missed the join respond, their ring omits it, and a member's volume would be deleted.
  if (!hasConfirmedRing(nodes, ring)) return undefined;
  const ringPods = unresponsiveRingPods(ring, nodes);
  for (const claim of claims) {
    const reason = explainUnused(claim, ring);
    if (reason === undefined || claim.metadata?.deletionTimestamp !== undefined) continue;
    if (!isNodeClaim(claim.metadata!.name!, { statefulSets })) continue;
    const pod = claim.metadata!.name!.slice(claimName("").length);
    const isInUse =
      pods.some(({ metadata }) => metadata?.name === pod) || isWithinReplicas(pod, statefulSets);
    if (isInUse || ringPods.includes(pod)) continue;
    const { name, uid, resourceVersion } = claim.metadata!;
    return {
      kind: "delete_claim",
      claim: name!,
      uid: uid!,
      resourceVersion: resourceVersion!,
      reason: "ScalingInProgress",
      message: `deleting PVC ${name} because ${reason}`,
      operation: { type: "ScaleDown", phase: "volume", message: name! },
      event: { type: "Normal", reason: "VolumeDeleted" },
    };
  }
  return undefined;
}

function beginChangeStep(
  observed: ObservedState,
  scalingNodes: readonly ScalingNode[],
  ring: AdminRing,
): Step | undefined {
  const change = planSizeChange(observed, scalingNodes, ring);
  const { replication } = observed.cluster.spec;
  if (change === undefined || !canBeginChange(scalingNodes, ring, replication)) return undefined;
  // A canary must not join the ring before its trial ends, because its template may still crash.
  const canaries =
    findTrial(
      observed,
      scalingNodes.map(({ node }) => node),
    )?.canaries ?? [];
  if (change.type !== "leave" && canaries.some(({ pod }) => change.pods.includes(pod))) return undefined;
  if (change.type === "leave" && observed.preview === undefined) return undefined;
  if (findCapacityBlocker(observed, scalingNodes, ring) !== undefined) return undefined;
  const { type, pods } = change;
  const changeId = deriveChangeId(change);
  const isRecovery = forgottenIds(ring).length > 0;
  const successors = type === "replace" ? `, in favor of ${pods.join(", ")}` : "";
  const action = isRecovery
    ? `removing the forgotten members ${change.leaving.join(", ")}${successors}`
    : `${type === "join" ? "joining" : "leaving"} the ring: ${pods.join(", ")}`;
  return {
    kind: "begin_change",
    changeId,
    ...change,
    reason: "ScalingInProgress",
    message: `${action} (${changeId})`,
    operation: { type: operationType(type), ...(pods[0] && { node: pods[0] }), phase: "begin" },
    event: isRecovery
      ? { type: "Warning", reason: "MembersReplacing" }
      : { type: "Normal", reason: "ScalingStarted" },
  };
}

/**
 * Detects a node that has left the ring although members with higher ordinals need its pod to exist. Either
 * an administrator removed it, or the size was increased again before its handoff finished. It is reported
 * only once its volume holds no unique data; until then the operator waits for the handoff.
 */
function findOrdinalGap(
  { cluster }: ObservedState,
  scalingNodes: readonly ScalingNode[],
): ScaleBlocker | undefined {
  const left = scalingNodes.find(
    (each) =>
      each.membership === "left" &&
      (each.node.claim === undefined || decommissionedNodeId(each.node.claim) === each.id) &&
      scalingNodes.some(
        (other) =>
          other.statefulSet === each.statefulSet &&
          other.ordinal > each.ordinal &&
          other.membership === "member",
      ),
  );
  if (left === undefined) return undefined;
  const { pod } = left.node;
  const message =
    `${pod} has left the ring but is required by size. To replace it with a new node, run \`kubectl ` +
    `-n ${cluster.metadata.namespace} delete pvc/data-${pod} pod/${pod} --wait=false\``;
  return { reason: "NodeLeft", message };
}

function findRetainedClaim(observed: ObservedState, ring: AdminRing): ScaleBlocker | undefined {
  const name = findBlockingClaim(observed, ring);
  if (name === undefined || observed.cluster.spec.storage.whenScaled === "Delete") return undefined;
  const message =
    `a new node needs the name of PVC ${name}, which was retained from a decommissioned node. All ` +
    `its data has been handed off. Run \`kubectl -n ${observed.cluster.metadata.namespace} delete pvc/${name}\`, or set ` +
    "storage.whenScaled: Delete";
  return { reason: "ClaimRetained", message };
}

/** The PVC of a decommissioned node whose name a desired pod needs. */
function findBlockingClaim(
  { claims, statefulSets, cluster }: ObservedState,
  ring: AdminRing,
): string | undefined {
  for (const share of zoneShares(cluster)) {
    const set = statefulSets.find(({ metadata }) => metadata?.name === share.statefulSet);
    for (let ordinal = set?.spec?.replicas ?? share.nodes; ordinal < share.nodes; ordinal++) {
      const claim = findDecommissionedClaim(share, ordinal, { claims, ring });
      if (claim !== undefined) return claim.metadata!.name!;
    }
  }
  return undefined;
}

function findCapacityBlocker(
  observed: ObservedState,
  scalingNodes: readonly ScalingNode[],
  ring: AdminRing,
): ScaleBlocker | undefined {
  const { preview, cluster } = observed;
  const type = planSizeChange(observed, scalingNodes, ring)?.type;
  const message =
    type === "join"
      ? checkMoveCapacity(scalingNodes, cluster)
      : type && preview && checkCapacity(scalingNodes, preview, ring);
  return message === undefined ? undefined : { reason: "InsufficientCapacity", message };
}

/**
 * Why the PVC can be deleted, provided that no pod or member uses it. Undefined if its data may be needed.
 */
function explainUnused(claim: V1PersistentVolumeClaim, ring: AdminRing): string | undefined {
  if (isDecommissioned(claim, ring)) return "its node has left and handed off all its data";
  return isUnbound(claim) ? "its pod never started" : undefined;
}

function isWithinReplicas(pod: string, statefulSets: readonly V1StatefulSet[]): boolean {
  return statefulSets.some(({ metadata, spec }) =>
    Array.from({ length: spec?.replicas ?? 0 }, (_, ordinal) => `${metadata!.name}-${ordinal}`).includes(pod),
  );
}

/** Prefix of the operator's own ring change IDs. It waits for all other changes and never cancels them. */
const OPERATOR_CHANGE_PREFIX = "operator-";

export interface ScalingNode extends NodeMembership {
  /** Whether this pod's ordinal is within the desired size. */
  readonly isDesired: boolean;
}

/**
 * The next ring change: first all desired unjoined nodes join together, then all surplus members leave
 * together, but only once every desired node is a member. Undefined if there is none, or no member can take the
 * request.
 */
function planSizeChange(
  observed: ObservedState,
  scalingNodes: readonly ScalingNode[],
  ring: AdminRing,
): SizeChange | undefined {
  if (forgottenIds(ring).length > 0) return planRemoval(observed, scalingNodes, ring);
  const { cluster } = observed;
  const joining = scalingNodes.filter(({ membership, isDesired }) => membership === "unjoined" && isDesired);
  const leaving = scalingNodes.filter(({ membership, isDesired }) => membership === "member" && !isDesired);
  const type = joining.length > 0 ? "join" : "leave";
  const changing = type === "join" ? joining : leaving;
  const staying = scalingNodes.filter(({ membership, isDesired }) => membership === "member" && isDesired);
  if (type === "leave" && staying.length < cluster.spec.size) return undefined;
  // In a move to other zones, no member may be staying yet.
  const via = [...staying, ...(type === "join" ? leaving : [])].find(
    ({ node }) => node.report?.ring?.hash === ring.hash && node.isReady,
  );
  if (changing.length === 0 || via === undefined) return undefined;
  const ids = changing.map(({ id }) => id!);
  return {
    type,
    via: via.node.pod,
    generation: ring.generation,
    epoch: ring.epoch,
    joining: type === "join" ? ids : [],
    leaving: type === "leave" ? ids : [],
    pods: changing.map(({ node }) => node.pod),
  };
}

/**
 * Replaces forgotten members with new nodes of their zones, which moves no other replica. Once no such node is to be
 * expected, the remaining ones leave. They do so together, or replicas would move from one of them to another.
 */
function planRemoval(
  observed: ObservedState,
  scalingNodes: readonly ScalingNode[],
  ring: AdminRing,
): SizeChange | undefined {
  const via = pickBestConnected(scalingNodes, ring.hash);
  if (via === undefined) return undefined;
  const request = { via: via.node.pod, generation: ring.generation, epoch: ring.epoch };
  const forgotten = ring.members.filter((member) => member.forgotten);
  const zones = zoneShares(observed.cluster)
    .map(({ zone, statefulSet, nodes: size }) => {
      const desired = scalingNodes.filter((each) => each.statefulSet === statefulSet && each.isDesired);
      const lost = forgotten.filter((member) => member.zone === zone);
      const spares = desired.filter(({ membership }) => membership === "unjoined").slice(0, lost.length);
      const awaited =
        spares.length < lost.length ? desired.filter(({ membership }) => membership === "unknown") : [];
      return { lost, spares, awaited, lacksPods: desired.length < size };
    })
    .filter(({ lost }) => lost.length > 0);
  // Wait for pods that are still starting, or they could join only after the whole transfer.
  const awaited = zones.flatMap((zone) => zone.awaited);
  if (awaited.some(({ node }) => node.problem?.reason !== "PodRejected" && !isLongDown(node, observed)))
    return undefined;
  const spares = zones.flatMap((zone) => zone.spares);
  if (spares.length > 0) {
    const leaving = zones.flatMap((zone) => zone.lost.slice(0, zone.spares.length).map(({ id }) => id));
    const joining = spares.map(({ id }) => id!);
    return { ...request, type: "replace", joining, leaving, pods: spares.map(({ node }) => node.pod) };
  }
  if (awaited.length > 0 || zones.some(({ lacksPods }) => lacksPods)) return undefined;
  return { ...request, type: "leave", joining: [], leaving: forgottenIds(ring), pods: [] };
}

/** The ID is derived from the ring version, so the request is idempotent, even across operators. */
function deriveChangeId({ type, generation, epoch }: SizeChange): string {
  return `${OPERATOR_CHANGE_PREFIX}${type}-${generation}.${epoch}`;
}

/**
 * Whether a ring change can start. All new nodes must respond, because they join together, and every member
 * must have a pod, be serving and have this ring. The removal of forgotten members waits only for the other members.
 */
function canBeginChange(
  scalingNodes: readonly ScalingNode[],
  ring: AdminRing,
  replication: DynamoClusterSpec["replication"],
): boolean {
  const isRecovery = forgottenIds(ring).length > 0;
  if (!isRecovery && scalingNodes.some(({ membership, isDesired }) => membership === "unknown" && isDesired))
    return false;
  const isJoin = scalingNodes.some(({ membership, isDesired }) => membership === "unjoined" && isDesired);
  const members = scalingNodes.filter(({ membership }) => membership === "member");
  const dispensable = isJoin || isRecovery ? undefined : findUnresponsiveLeaver(members, replication);
  // A node with a full disk can still transfer data out, and adding nodes is the fix for it.
  const states: readonly (NodeState | undefined)[] = isJoin ? ["serving", "read_only"] : ["serving"];
  const areHealthy = members.every(
    (each) =>
      each === dispensable ||
      (states.includes(each.node.report?.status.state) && each.node.report!.ring!.hash === ring.hash),
  );
  return areHealthy && members.length >= survivors(ring).length;
}

/**
 * A surplus member that is not responding, possibly permanently, so removing it may be the fix. The ring can
 * change without it if both quorums exceed one, because another owner then has every write that it
 * acknowledged.
 */
function findUnresponsiveLeaver(
  members: readonly ScalingNode[],
  { readQuorum, writeQuorum }: DynamoClusterSpec["replication"],
): ScalingNode | undefined {
  if (Math.min(readQuorum, writeQuorum) < 2) return undefined;
  return members.find(({ node, isDesired }) => !isDesired && node.report === undefined);
}

/**
 * Why the nodes that join in place of others, or with smaller volumes, cannot store their share of the data. They
 * would fill up while the writes already depend on them.
 */
function checkMoveCapacity(scalingNodes: readonly ScalingNode[], cluster: DynamoCluster): string | undefined {
  const members = scalingNodes.filter(({ membership }) => membership === "member");
  const isStaying = ({ isDesired, node: { claim } }: ScalingNode): boolean =>
    isDesired && (claim === undefined || !isOversized(claim, cluster));
  if (members.every(isStaying)) return undefined;
  const { size, replication } = cluster.spec;
  const shares = zoneShares(cluster);
  const total = members.reduce((sum, { node }) => sum + usedBytes(node), 0);
  // Replicas are spread over the zones first, so the nodes of a small zone get more. The join's own plan would not
  // do, because it still counts the nodes that leave afterwards.
  const zoneBytes = total / Math.max(shares.length, replication.factor);
  const bytesIn = (set: string): number =>
    Math.max(total / size, zoneBytes / shares.find(({ statefulSet }) => statefulSet === set)!.nodes);
  const shortage = scalingNodes
    .filter(({ membership, isDesired }) => membership === "unjoined" && isDesired)
    .map(({ node, statefulSet }) =>
      explainShortage(node.pod, bytesIn(statefulSet), node.report!.status.storage.volumeFreeBytes),
    )
    .find(Boolean);
  return shortage && `${shortage}. Increase storage.size`;
}

/** Why the remaining nodes cannot store the data of the leaving ones. Undefined if they can. */
function checkCapacity(
  scalingNodes: readonly ScalingNode[],
  preview: LeavePreview,
  ring: AdminRing,
): string | undefined {
  if (preview.kind === "failed") return preview.message;
  const free = scalingNodes.flatMap(({ node, id }) => {
    const bytes = node.report?.status.storage.volumeFreeBytes;
    return id === undefined || bytes === undefined ? [] : [[id, bytes] as const];
  });
  const [shortage] = findCapacityShortfalls(preview.plan, new Map(free));
  if (shortage !== undefined) {
    const { node } = scalingNodes.find(({ id }) => id === shortage.id)!;
    return `${formatCapacityShortfall(shortage, node.pod)}. Increase storage.size or keep more nodes`;
  }
  // Nobody can measure a partition that has no surviving owner.
  if (preview.plan.bytesMoved === null && forgottenIds(ring).length === 0)
    return "cannot determine how much data would move. Check the node logs for disk errors";
  return undefined;
}

/**
 * The node count for the PodDisruptionBudget. It includes all ring members, even those that are joining or
 * leaving, and the nodes that are about to join. The budget therefore never allows more than one disruption,
 * no matter when the operator exits.
 *
 * Undefined if no responding node has a ring.
 */
export function countBudgetedNodes(observed: ObservedState): number | undefined {
  const nodes = buildNodeViews(observed, expectedPods(observed));
  const ring = latestRing(nodes);
  if (ring === undefined) return undefined;
  return survivors(ring).length + (pendingChange(observed, nodes)?.joining.length ?? 0);
}
