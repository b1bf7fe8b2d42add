import type { V1PersistentVolumeClaim, V1StatefulSet } from "@kubernetes/client-node";
import { roomLacks, roomLackText } from "../../client/admin.ts";
import type { AdminRing, NodeState } from "../../common/api/admin.ts";
import type { DynamoClusterSpec } from "../api/v1alpha1/cluster.ts";
import { latestRing, type StandingNode, standings } from "../observe/members.ts";
import {
  isOfLeft,
  isUnbound,
  type LeavePreview,
  type NodeView,
  nodeViews,
  notedNode,
  type ObservedState,
} from "../observe/state.ts";
import { claimName, zoneShares } from "../resources/metadata.ts";
import { countConfirmingMembers } from "./data-safety.ts";
import { claimLeftAt, existingPods, grownSets, listedPods, marked, type Ring, scaled } from "./pods.ts";
import type { SizeChange, Step } from "./step.ts";
import { isChangeStuck, isOfCluster, whyLost } from "./volumes.ts";

/**
 * Scales the ring to the desired size, one step at a time. Each step depends only on the observed state, so
 * scaling continues correctly if the size changes again, the operator crashes or another operator takes over.
 *
 *     up:    create the pods, wait for their nodes, join the ring
 *     down:  leave the ring, hand off all data, annotate the PVC, remove the pods, apply the PVC policy
 *
 * A leave is never partially undone. A ring change that is still transferring data is canceled, but a node
 * that has already left is removed completely and a new node takes over its name.
 */


export function sizeStep(observed: ObservedState, nodes: readonly NodeView[]): Step | undefined {
  const ring = latestRing(nodes);
  if (ring === undefined) return undefined;
  const placed = placedNodes(observed, nodes, ring);
  const larger = (): Step | undefined =>
    grownSets(observed, { ring, nodes }, { toSize: true }) ?? beginning(observed, placed, ring);
  return (
    changeUnderWay(placed, ring) ??
    // New nodes may need these PVC names.
    unusedClaims(observed, { ring, nodes }) ??
    // Departed nodes cannot hand off to full disks, so add nodes first.
    (isFull(placed) ? larger() : undefined) ??
    handover(placed, ring) ??
    shrunkSets(observed, placed) ??
    larger()
  );
}

function isFull(placed: readonly Placed[]): boolean {
  return placed.some(
    ({ node, standing }) => standing === "member" && node.report?.status.state === "read_only",
  );
}

/**
 * Steps that a ring change, a handoff or a volume replacement may depend on, and which therefore wait for
 * none of them: canceling a ring change that is no longer desired and restoring pods that were scaled away
 * manually.
 */
export function restoringStep(observed: ObservedState, nodes: readonly NodeView[]): Step | undefined {
  const ring = latestRing(nodes);
  if (ring === undefined) return undefined;
  return (
    cancelled(observed, placedNodes(observed, nodes, ring), ring) ??
    grownSets(observed, { ring, nodes }, { toSize: false })
  );
}

/** A reason why scaling cannot proceed until an administrator acts. */
export interface SizeObstacle {
  readonly reason: "InsufficientCapacity" | "ClaimRetained" | "NodeLeft";
  readonly message: string;
}

export function sizeObstacle(observed: ObservedState, nodes: readonly NodeView[]): SizeObstacle | undefined {
  const ring = latestRing(nodes);
  if (ring === undefined || ring.change !== null) return undefined;
  const placed = placedNodes(observed, nodes, ring);
  return leftInTheMiddle(placed) ?? retainedClaim(observed, ring) ?? noRoom(observed, placed, ring);
}

/** The join or leave that the desired size requires, if the nodes are healthy enough to start it. */
function dueChange(observed: ObservedState, nodes: readonly NodeView[]): SizeChange | undefined {
  const ring = latestRing(nodes);
  if (ring === undefined || ring.change !== null) return undefined;
  const placed = placedNodes(observed, nodes, ring);
  const { replication } = observed.cluster.spec;
  return mayBegin(placed, ring, replication) ? sizeChange(placed, ring) : undefined;
}

/** The pending leave, if any. It cannot start until a node has estimated how much data it would move. */
export function leaveToPreview(observed: ObservedState, nodes: readonly NodeView[]): SizeChange | undefined {
  const change = dueChange(observed, nodes);
  return change?.type === "leave" ? change : undefined;
}

function placedNodes(
  observed: ObservedState,
  nodes: readonly NodeView[],
  ring: AdminRing,
): readonly Placed[] {
  const shares = zoneShares(observed.cluster);
  return standings(nodes, ring).map((standing) => {
    const share = shares.find(({ statefulSet }) => statefulSet === standing.statefulSet);
    return { ...standing, isWanted: standing.ordinal < (share?.nodes ?? 0) };
  });
}

function cancelled(observed: ObservedState, placed: readonly Placed[], ring: AdminRing): Step | undefined {
  const { change, hash } = ring;
  if (change?.phase !== "transfer" || !change.changeId.startsWith(OPERATOR_CHANGE)) return undefined;
  const { changeId } = change;
  const via = bestConnected(placed, hash);
  const why = whyCancelled(observed, placed, ring);
  if (via === undefined || why === undefined) return undefined;
  return {
    kind: "cancel_change",
    changeId,
    via: via.node.pod,
    reason: "ScalingInProgress",
    message: `ring change ${changeId} is cancelled: ${why}`,
    operation: { type: "Cancel", message: why, phase: "cancel" },
    event: { type: "Normal", reason: "ScalingCanceled" },
  };
}

/**
 * The member most likely to reach consensus. One that has a stale ring, cannot write or is isolated would
 * fail on every attempt.
 */
function bestConnected(placed: readonly Placed[], hash: string): Placed | undefined {
  const rank = ({ node: { report } }: Placed): readonly number[] => [
    Number(report!.ring?.hash === hash),
    Number(report!.status.state === "serving"),
    report!.members.filter(({ reachable }) => reachable).length,
  ];
  const members = placed.filter(({ node, standing }) => standing === "member" && node.report !== undefined);
  return members.toSorted((a, b) => inOrder(rank(b), rank(a)))[0];
}

function inOrder(left: readonly number[], right: readonly number[]): number {
  return left.map((each, index) => each - right[index]!).find((difference) => difference !== 0) ?? 0;
}

function changeUnderWay(placed: readonly Placed[], { change, members }: AdminRing): Step | undefined {
  if (change === null) return undefined;
  const { changeId, type, phase } = change;
  const progress = placed
    .flatMap(({ node }) => node.report?.progress ?? [])
    .find((each) => each.changeId === changeId);
  const far = progress === undefined ? "" : `: ${progress.moved} of ${progress.total} copies are complete`;
  const waits = progress === undefined || progress.waitingFor === "" ? "" : `; ${progress.waitingFor}`;
  const message = `ring change ${changeId} is in phase ${phase}${far}${waits}`;
  const changing = members.find(({ state }) => state !== "active")?.id;
  const pod = placed.find(({ id }) => id === changing)?.node.pod;
  return {
    kind: "wait",
    afterMs: 1_000,
    reason: "WaitingForRingChange",
    message,
    operation: {
      type: operationOf(type),
      phase,
      message,
      ...(pod === undefined ? {} : { node: pod }),
    },
  };
}

/** The operation type for a ring change. A replace is only ever started by an administrator. */
function operationOf(change: string): string {
  return change === "join" ? "ScaleUp" : change === "leave" ? "ScaleDown" : "Replace";
}

/** Why the ring change must be canceled: it is no longer desired or can never finish. Undefined otherwise. */
function whyCancelled(
  observed: ObservedState,
  placed: readonly Placed[],
  ring: AdminRing,
): string | undefined {
  const stateOf = new Map(ring.members.map(({ id, state }) => [id, state]));
  const unwanted = placed.filter(({ id, isWanted }) => {
    const state = stateOf.get(id ?? "");
    return (state === "joining" && !isWanted) || (state === "leaving" && isWanted);
  });
  if (unwanted.length > 0)
    return `size was changed, so ${unwanted.map(({ node }) => node.pod).join(", ")} must not ${ring.change!.type}`;
  const isStuck = isChangeStuck(observed, placed, ring);
  for (const { id, node } of placed) {
    const state = stateOf.get(id ?? "");
    const why = node.report === undefined ? whyLost(observed, node) : undefined;
    if (why === undefined || state === undefined) continue;
    if (state === "joining") return `${why}. ${node.pod} joins when it has a new one`;
    if (isStuck) return `${why}. The change begins again when ${node.pod} has a new one`;
  }
  return undefined;
}

/**
 * Waits for nodes that have left to finish, then annotates their PVCs. A node is finished when it holds no
 * unique data and the ring no longer lists it as departed. While it is listed, tombstone GC on the members
 * waits for it.
 */
function handover(placed: readonly Placed[], { departed }: AdminRing): Step | undefined {
  const remedy = isFull(placed)
    ? `. Disks of members are full. Raise storage.size, or set size to more than ${placed.length}`
    : "";
  for (const { node, standing, isWanted, id } of placed) {
    const isSurplus = standing === "left" || (standing === "spare" && !isWanted);
    if (!isSurplus) continue;
    const { report } = node;
    const keys = standing === "left" ? report!.keysKept : report!.status.storage.keys;
    const hints = report!.status.hints.count;
    if (keys === undefined || keys + hints > 0)
      return handingOver(
        `${node.pod} is not in the ring, and still delivers ${keys ?? "its"} keys and ${hints} writes that others missed${remedy}`,
      );
    if (departed.includes(id!))
      return handingOver(`${node.pod} has delivered all its data, but not all members know that yet`);
    const { claim } = node;
    if (claim !== undefined && notedNode(claim) !== id) return marked(claim, id!);
  }
  return undefined;
}

function handingOver(message: string): Step {
  const operation = { type: "ScaleDown", phase: "handover", message };
  return { kind: "wait", afterMs: 1_000, reason: "Decommissioning", message, operation };
}

/** Removes pods from the highest ordinal down, as long as each has handed off all its data. */
function shrunkSets({ statefulSets, cluster }: ObservedState, placed: readonly Placed[]): Step | undefined {
  for (const { statefulSet } of zoneShares(cluster)) {
    const set = statefulSets.find(({ metadata }) => metadata?.name === statefulSet);
    const ofSet = placed.filter((each) => each.statefulSet === statefulSet);
    const replicas = set?.spec?.replicas;
    if (set === undefined || replicas === undefined) continue;
    let to = replicas;
    while (to > 0 && isRemovable(ofSet, to - 1)) to--;
    const firstLeft = ofSet.find(({ standing }) => standing === "left")?.ordinal ?? replicas;
    const firstUnwanted = ofSet.find(({ isWanted }) => !isWanted)?.ordinal ?? replicas;
    to = Math.max(to, Math.min(firstLeft, firstUnwanted));
    if (to < replicas) return scaled(set, replicas, to);
  }
  return undefined;
}

function isRemovable(ofSet: readonly Placed[], ordinal: number): boolean {
  const placed = ofSet.find((each) => each.ordinal === ordinal);
  if (placed === undefined) return false;
  const { claim } = placed.node;
  // A pod that never started, which may be why the size was reduced.
  if (placed.standing === "unknown") return !placed.isWanted && !placed.mayKeepCopies;
  if (placed.standing === "member") return false;
  // An unjoined node above a departed one is removed with it and recreated later. It has no data yet.
  if (placed.standing === "spare" && placed.isWanted) return placed.node.report?.status.storage.keys === 0;
  return claim === undefined || notedNode(claim) === placed.id;
}

function unusedClaims(
  { claims, pods, statefulSets, cluster }: ObservedState,
  { ring, nodes }: Ring,
): Step | undefined {
  if (cluster.spec.storage.whenScaled !== "Delete") return undefined;
  // A minority's ring may be stale and omit an annotated node that has joined since.
  if (2 * countConfirmingMembers(nodes, ring) <= ring.members.length) return undefined;
  const listed = listedPods(ring, nodes);
  for (const claim of claims) {
    const why = whyUnused(claim, ring);
    if (why === undefined || claim.metadata?.deletionTimestamp !== undefined) continue;
    if (!isOfCluster(claim.metadata!.name!, { statefulSets })) continue;
    const pod = claim.metadata!.name!.slice(claimName("").length);
    const isInUse = pods.some(({ metadata }) => metadata?.name === pod) || isAskedFor(pod, statefulSets);
    if (isInUse || listed.includes(pod)) continue;
    const { name, uid, resourceVersion } = claim.metadata!;
    return {
      kind: "delete_claim",
      claim: name!,
      uid: uid!,
      resourceVersion: resourceVersion!,
      reason: "ScalingInProgress",
      message: `claim ${name} is deleted, because ${why}`,
      operation: { type: "ScaleDown", phase: "volume", message: name! },
      event: { type: "Normal", reason: "VolumeDeleted" },
    };
  }
  return undefined;
}

function beginning(observed: ObservedState, placed: readonly Placed[], ring: AdminRing): Step | undefined {
  const change = sizeChange(placed, ring);
  const { replication } = observed.cluster.spec;
  if (change === undefined || !mayBegin(placed, ring, replication)) return undefined;
  if (change.type === "leave") {
    const { preview } = observed;
    if (preview === undefined || roomObstacle(placed, preview) !== undefined) return undefined;
  }
  const { type, pods } = change;
  const changeId = changeIdOf(change);
  return {
    kind: "begin_change",
    changeId,
    ...change,
    reason: "ScalingInProgress",
    message: `${type === "join" ? "joining" : "leaving"} the ring: ${pods.join(", ")} (${changeId})`,
    operation: { type: operationOf(type), node: pods[0]!, phase: "begin" },
    event: { type: "Normal", reason: "ScalingStarted" },
  };
}

/**
 * Detects a node that has left the ring although members with higher ordinals need its pod to exist. Either
 * an administrator removed it, or the size was increased again before its handoff finished. It is reported
 * only once its volume holds no unique data; until then the operator waits for the handoff.
 */
function leftInTheMiddle(placed: readonly Placed[]): SizeObstacle | undefined {
  const left = placed.find(
    (each) =>
      each.standing === "left" &&
      (each.node.claim === undefined || notedNode(each.node.claim) === each.id) &&
      placed.some(
        (other) =>
          other.statefulSet === each.statefulSet &&
          other.ordinal > each.ordinal &&
          other.standing === "member",
      ),
  );
  if (left === undefined) return undefined;
  const { pod } = left.node;
  const message = `${pod} has left the ring, but size needs it. To replace it by a new node, run \`kubectl delete pvc/data-${pod} pod/${pod} --wait=false\``;
  return { reason: "NodeLeft", message };
}

function retainedClaim(
  { claims, statefulSets, cluster }: ObservedState,
  ring: AdminRing,
): SizeObstacle | undefined {
  if (cluster.spec.storage.whenScaled === "Delete") return undefined;
  for (const share of zoneShares(cluster)) {
    const set = statefulSets.find(({ metadata }) => metadata?.name === share.statefulSet);
    for (let ordinal = set?.spec?.replicas ?? share.nodes; ordinal < share.nodes; ordinal++) {
      const claim = claimLeftAt(share, ordinal, { claims, ring });
      if (claim === undefined) continue;
      const name = claim.metadata!.name!;
      const message = `a new node needs the name of claim ${name}, which an old node left behind. All its data was delivered. Run \`kubectl delete pvc/${name}\`, or set storage.whenScaled: Delete`;
      return { reason: "ClaimRetained", message };
    }
  }
  return undefined;
}

function noRoom(
  { preview }: ObservedState,
  placed: readonly Placed[],
  ring: AdminRing,
): SizeObstacle | undefined {
  if (preview === undefined || sizeChange(placed, ring)?.type !== "leave") return undefined;
  const message = roomObstacle(placed, preview);
  return message === undefined ? undefined : { reason: "InsufficientCapacity", message };
}

/**
 * Why the PVC can be deleted, provided that no pod or member uses it. Undefined if its data may be needed.
 */
function whyUnused(claim: V1PersistentVolumeClaim, ring: AdminRing): string | undefined {
  if (isOfLeft(claim, ring)) return "its node has left and delivered all its data";
  return isUnbound(claim) ? "its pod never came up" : undefined;
}

function isAskedFor(pod: string, statefulSets: readonly V1StatefulSet[]): boolean {
  return statefulSets.some(({ metadata, spec }) =>
    Array.from({ length: spec?.replicas ?? 0 }, (_, ordinal) => `${metadata!.name}-${ordinal}`).includes(pod),
  );
}


/** Prefix of the operator's own ring change IDs. It waits for all other changes and never cancels them. */
const OPERATOR_CHANGE = "operator-";

export interface Placed extends StandingNode {
  /** Whether this pod's ordinal is within the desired size. */
  readonly isWanted: boolean;
}

/**
 * The next ring change: first all desired unjoined nodes join together, then all surplus members leave
 * together. Undefined if the ring has the desired size or no member can take the request.
 */
function sizeChange(placed: readonly Placed[], ring: AdminRing): SizeChange | undefined {
  const joining = placed.filter(({ standing, isWanted }) => standing === "spare" && isWanted);
  const leaving = placed.filter(({ standing, isWanted }) => standing === "member" && !isWanted);
  const type = joining.length > 0 ? "join" : "leave";
  const changing = type === "join" ? joining : leaving;
  const via = placed.find(
    ({ node, standing, isWanted }) =>
      standing === "member" && isWanted && node.report?.ring?.hash === ring.hash && node.isReady,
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

/** The ID is derived from the ring version, so the request is idempotent, even across operators. */
function changeIdOf({ type, generation, epoch }: SizeChange): string {
  return `${OPERATOR_CHANGE}${type}-${generation}.${epoch}`;
}

/**
 * Whether a ring change can start. All new nodes must respond, because they join together, and every member
 * must have a pod, be serving and have this ring.
 */
function mayBegin(
  placed: readonly Placed[],
  ring: AdminRing,
  replication: DynamoClusterSpec["replication"],
): boolean {
  if (placed.some(({ standing, isWanted }) => standing === "unknown" && isWanted)) return false;
  const isJoin = placed.some(({ standing, isWanted }) => standing === "spare" && isWanted);
  const members = placed.filter(({ standing }) => standing === "member");
  const dispensable = isJoin ? undefined : silentLeaver(members, replication);
  // A node with a full disk can still transfer data out, and adding nodes is the fix for it.
  const states: readonly (NodeState | undefined)[] = isJoin ? ["serving", "read_only"] : ["serving"];
  const areWell = members.every(
    (each) =>
      each === dispensable ||
      (states.includes(each.node.report?.status.state) && each.node.report!.ring!.hash === ring.hash),
  );
  return areWell && members.length >= ring.members.length;
}

/**
 * A surplus member that is not responding, possibly permanently, so removing it may be the fix. The ring can
 * change without it if both quorums exceed one, because another owner then has every write that it
 * acknowledged.
 */
function silentLeaver(
  members: readonly Placed[],
  { readQuorum, writeQuorum }: DynamoClusterSpec["replication"],
): Placed | undefined {
  if (Math.min(readQuorum, writeQuorum) < 2) return undefined;
  return members.find(({ node, isWanted }) => !isWanted && node.report === undefined);
}

/** Why the remaining nodes cannot store the data of the leaving ones. Undefined if they can. */
function roomObstacle(placed: readonly Placed[], preview: LeavePreview): string | undefined {
  if (preview.kind === "refused") return preview.message;
  const free = placed.flatMap(({ node, id }) => {
    const bytes = node.report?.status.storage.volumeFreeBytes;
    return id === undefined || bytes === undefined ? [] : [[id, bytes] as const];
  });
  const [lack] = roomLacks(preview.plan, new Map(free));
  if (lack !== undefined) {
    const { node } = placed.find(({ id }) => id === lack.id)!;
    return `${roomLackText(lack, node.pod)}. Raise storage.size, or keep more nodes`;
  }
  if (preview.plan.bytesMoved === null)
    return "it is not known how much data would move. Check the nodes' logs for disk errors";
  return undefined;
}

/**
 * The node count for the PodDisruptionBudget. It includes all ring members, even those that are joining or
 * leaving, and the nodes that are about to join. The budget therefore never allows more than one disruption,
 * no matter when the operator exits.
 *
 * Undefined if no responding node has a ring.
 */
export function budgetedNodes(observed: ObservedState): number | undefined {
  const nodes = nodeViews(observed, existingPods(observed));
  const ring = latestRing(nodes);
  if (ring === undefined) return undefined;
  return ring.members.length + (dueChange(observed, nodes)?.joining.length ?? 0);
}
