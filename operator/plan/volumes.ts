import type { V1PersistentVolumeClaim, V1StatefulSet } from "@kubernetes/client-node";
import type { AdminRing } from "../../common/api/admin.ts";
import { parseQuantity } from "../api/quantity.ts";
import { LOST_ANNOTATION, SPEC_SIZE, STORAGE_HASH } from "../api/v1beta1/annotations.ts";
import type { DynamoCluster } from "../api/v1beta1/cluster.ts";
import { hostRequirements } from "../observe/hosts.ts";
import { latestRing, podNameOf, type NodeMembership, resolveMemberships } from "../observe/members.ts";
import {
  buildNodeViews,
  isUnbound,
  type NodeView,
  type ObservedState,
  describeUnhealthy,
  quorumsInUse,
  type Stranding,
} from "../observe/state.ts";
import { claimName, computeDigest, inheritedPatch, podNames } from "../resources/metadata.ts";
import { type Storage, storageHash, storageOf, desiredStorage } from "../resources/statefulset.ts";
import {
  decisionRequired,
  hasSingleReplica,
  explainReplicationRisk,
  explainShortage,
  usedBytes,
} from "./data-safety.ts";
import { expectedPods } from "./pods.ts";
import type { Step } from "./step.ts";

/** Steps that expand volumes and replace lost ones. */

/**
 * Expands volumes in two stages. Each existing PVC is expanded first. The PVC template is then updated, which
 * requires recreating the StatefulSet while its pods keep running. An unbound PVC is recreated from the new
 * template.
 *
 * This precedes every step that waits for health, because only expansion can make a node with a full disk
 * healthy. If the requested size cannot be provisioned, the user lowers it and the same two stages follow.
 */
export function volumeStep(observed: ObservedState, nodes: readonly NodeView[]): Step | undefined {
  const { cluster, claims, statefulSets } = observed;
  const storage = desiredStorage(cluster);
  const desired = storage.size;
  for (const claim of claims) {
    const requested = claim.spec?.resources?.requests?.["storage"];
    const name = claim.metadata?.name;
    if (requested === undefined || name === undefined || !isNodeClaim(name, observed)) continue;
    // Kubernetes does not allow changing an unbound PVC. See `unboundClaimStep`.
    if (isUnbound(claim) || claim.status?.phase === "Pending") continue;
    // It is about to be replaced, and its class may not support expansion.
    if (hasOtherClass(claim, cluster) || observed.undersizedClaims?.includes(name) === true) continue;
    const isTooSmall = parseQuantity(requested) < parseQuantity(desired);
    if (!isTooSmall && !canReduceRequest(claim, desired)) continue;
    return {
      kind: "expand_claim",
      claim: name,
      size: desired,
      ...RESIZING,
      message: `resizing PVC ${name} to ${desired}`,
      event: { type: "Normal", reason: "VolumeResizing" },
    };
  }
  // Keep the PVC template if the move is refused, or a new or replaced node would get a volume that the others cannot
  // move to. While no node responds, it is unknown whether a smaller size fits.
  const isFitUnknown =
    nodes.every(({ report }) => report === undefined) && claims.some((claim) => isOversized(claim, cluster));
  if (isFitUnknown || explainRejection(observed, nodes) !== undefined) return undefined;
  for (const set of statefulSets) {
    const requested = storageOf(set);
    if (requested === undefined) continue;
    const { metadata } = set.spec!.volumeClaimTemplates![0]!;
    const hasStorage = metadata?.annotations?.[STORAGE_HASH] === storageHash(cluster);
    if (hasStorage && inheritedPatch(cluster, metadata, cluster.spec.storage) === undefined) continue;
    const { name, uid } = set.metadata!;
    const change =
      formatStorage(storage) === formatStorage(requested)
        ? "new PVCs match the spec"
        : `new pods get ${formatStorage(storage)} instead of ${formatStorage(requested)}`;
    const message = `recreating StatefulSet ${name} so that ${change}; its pods keep running`;
    return { kind: "replace_stateful_set", name: name!, uid: uid!, ...RESIZING, message };
  }
  return unboundClaimStep(observed);
}

/**
 * Recreates an unbound PVC whose request no longer matches the spec. With a nonexistent class or an
 * unavailable size it would never be bound, and Kubernetes does not allow changing its request. No node has
 * ever stored data in it.
 *
 * A PVC that was created manually, for example from a snapshot, has no digest and is left alone.
 */
function unboundClaimStep(observed: ObservedState): Step | undefined {
  const storage = desiredStorage(observed.cluster);
  for (const claim of observed.claims) {
    const { name = "", uid, resourceVersion, annotations, deletionTimestamp } = claim.metadata!;
    const hash = annotations?.[STORAGE_HASH];
    if (!isUnbound(claim) || hash === undefined || hash === storageHash(observed.cluster)) continue;
    if (!isNodeClaim(name, observed)) continue;
    const pod = name.slice(claimName("").length);
    const object = observed.pods.find(({ metadata }) => metadata?.name === pod);
    const isPodGone = object === undefined || object.metadata?.deletionTimestamp !== undefined;
    if (deletionTimestamp !== undefined && isPodGone) continue;
    return {
      kind: "replace_volume",
      pod,
      podUid: object?.metadata?.uid,
      claim: name,
      claimUid: uid!,
      claimVersion: resourceVersion!,
      reason: "VolumeReplacing",
      message: `recreating unbound PVC ${name} to request ${formatStorage(storage)}`,
      operation: { type: "VolumeResize", node: pod },
    };
  }
  return undefined;
}

/** Whether the PVC has a volume of a class other than `storage.className`. If that is unset, any class will do. */
export function hasOtherClass(claim: V1PersistentVolumeClaim, { spec }: DynamoCluster): boolean {
  const { className } = spec.storage;
  return className !== undefined && !isUnbound(claim) && (claim.spec?.storageClassName ?? "") !== className;
}

/** Whether `storage.size` was lowered below the volume's size. One that was expanded by hand does not count. */
export function isOversized(
  { metadata, spec, status }: V1PersistentVolumeClaim,
  cluster: DynamoCluster,
): boolean {
  const sizes = [
    metadata?.annotations?.[SPEC_SIZE],
    spec?.resources?.requests?.["storage"],
    status?.capacity?.["storage"],
  ];
  return sizes.every((size = "") => parseQuantity(size) > parseQuantity(desiredStorage(cluster).size));
}

/** Whether only a new volume can have `storage.size`. */
export function hasOtherSize(claim: V1PersistentVolumeClaim, observed: ObservedState): boolean {
  return (
    isOversized(claim, observed.cluster) ||
    observed.undersizedClaims?.includes(claim.metadata!.name!) === true
  );
}

/**
 * The PVCs that request less than `storage.size` although another node has a volume of that size and class, as when a
 * move to smaller volumes is reverted. Without such a volume, the size may be a mistake that would cost a replica.
 */
export function findLaggingClaims(observed: ObservedState): readonly V1PersistentVolumeClaim[] {
  const desired = parseQuantity(desiredStorage(observed.cluster).size);
  const bound = observed.claims.filter(
    (claim) => !isUnbound(claim) && isNodeClaim(claim.metadata!.name!, observed),
  );
  const provenClasses = bound
    .filter(({ status }) => parseQuantity(status?.capacity?.["storage"] ?? "") >= desired)
    .map(({ spec }) => spec!.storageClassName);
  return bound.filter(
    ({ spec, status }) =>
      [spec!.resources?.requests, status?.capacity].every(
        (size) => parseQuantity(size?.["storage"] ?? "") < desired,
      ) && provenClasses.includes(spec!.storageClassName),
  );
}

/** A node that is about to leave the ring keeps its volume until then. */
export function nodesToMove(observed: ObservedState, nodes: readonly NodeView[]): readonly NodeView[] {
  const { cluster } = observed;
  const desired = podNames(cluster);
  return nodes.filter(
    (node) =>
      node.claim !== undefined &&
      desired.includes(node.pod) &&
      (hasOtherClass(node.claim, cluster) ||
        hasOtherSize(node.claim, observed) ||
        findStranding(observed, node) !== undefined),
  );
}

/** What a file system leaves of a volume, after its own structures and the blocks that it reserves for root. */
const USABLE_RATIO = 0.9;

/**
 * Why the volumes that the spec asks for cannot take the place of the present ones, as a clause and a remedy. It checks
 * all remaining nodes, so that a move does not begin unless it can end.
 */
export function explainRejection(observed: ObservedState, nodes: readonly NodeView[]): string | undefined {
  const moving = nodesToMove(observed, nodes);
  if (moving.length === 0) return undefined;
  const { className, size } = desiredStorage(observed.cluster);
  // An empty class name can also come from a missing value in a manifest's template, which must not cost a replica.
  if (className === "")
    return "nothing would provision a new volume. Revert the change, or restore a backup into a new cluster";
  if (observed.isClassMissing === true)
    return "the class cannot be used, because it does not exist. Create it or correct storage.className";
  // A node that does not respond may hold as much as any other.
  const bytesOf = (node: NodeView): number => Math.max(...(node.report ? [node] : nodes).map(usedBytes));
  const shortage = moving
    .filter(({ claim }) => parseQuantity(claim!.status?.capacity?.["storage"] ?? "") > parseQuantity(size))
    .map((node) => explainShortage(node.pod, bytesOf(node), USABLE_RATIO * parseQuantity(size)))
    .find(Boolean);
  return shortage && `${shortage}. Increase storage.size, delete data or add nodes`;
}

/** Undefined if the node's pod could run with the desired template where its volume is. */
export function findStranding({ strandedClaims }: ObservedState, { claim }: NodeView): Stranding | undefined {
  return strandedClaims?.get(claim?.metadata?.name ?? "");
}

/** Why no intact volume may be replaced, as a clause and a remedy. Undefined if other replicas can refill one. */
export function explainIrreplaceable(
  observed: ObservedState,
  nodes: readonly NodeView[],
): string | undefined {
  const ring = latestRing(nodes);
  if (ring !== undefined && hasSingleReplica(ring))
    return "no other replica could refill a new volume. Revert the change, or restore a backup into a new cluster";
  if (quorumsInUse(observed, nodes).every(({ writeQuorum }) => writeQuorum > 1)) return undefined;
  return "writeQuorum is 1, so a volume may hold the only replica of a write. Raise it before the move";
}

/** Why a stranded node must keep its volume, as a clause and a remedy. Undefined if it may get a new one. */
export function explainHeldInPlace(
  observed: ObservedState,
  node: NodeView,
  nodes: readonly NodeView[],
): string | undefined {
  const stranding = findStranding(observed, node);
  if (stranding === undefined) return undefined;
  if (latestRing(nodes) === undefined)
    return "no member is running that could refill a new one. Revert pod.nodeSelector and pod.affinity for now";
  const { metadata, spec } = observed.cluster;
  const patch = JSON.stringify({ spec: { storage: { whenUnschedulable: "Replace" } } });
  const command = `kubectl -n ${metadata.namespace} patch dyn ${metadata.name} --type=merge -p '${patch}'`;
  return (
    explainHostShortage(stranding) ??
    explainIrreplaceable(observed, nodes) ??
    explainRejection(observed, nodes) ??
    (spec.storage.whenUnschedulable === "Replace"
      ? undefined
      : `storage.whenUnschedulable is Wait. Revert the change, or replace the volumes one at a time with \`${command}\``)
  );
}

/**
 * Refuses a move to fewer hosts. No autoscaler would add a host while the pods fit, and their new volumes would pin
 * several replicas to the same host.
 */
function explainHostShortage({ acceptingHosts, currentHosts }: Stranding): string | undefined {
  if (acceptingHosts >= currentHosts) return undefined;
  const cause =
    acceptingHosts === 0
      ? "no other host accepts the pod"
      : `the volumes on ${currentHosts} hosts would have to share the ${acceptingHosts} that can take the pod`;
  return `${cause}. Correct pod.nodeSelector, pod.affinity or pod.tolerations, or add ${currentHosts - acceptingHosts} more`;
}

/**
 * Whether a stranded pod has got the new placement before its turn, as after an eviction, and cannot be scheduled.
 * Its volume then counts as lost, unless no node has the ring, and so none could refill another.
 */
function isDisplaced(observed: ObservedState, node: NodeView): boolean {
  const stranding = findStranding(observed, node);
  const desired = observed.templates.get(node.pod.slice(0, node.pod.lastIndexOf("-")))?.template.spec;
  const hasNewPlacement =
    observed.cluster.spec.storage.whenUnschedulable === "Replace" &&
    stranding !== undefined &&
    explainHostShortage(stranding) === undefined &&
    node.problem?.reason === "Unschedulable" &&
    desired !== undefined &&
    computeDigest(hostRequirements(node.object!.spec!)) === computeDigest(hostRequirements(desired));
  if (!hasNewPlacement) return false;
  const nodes = buildNodeViews(observed, expectedPods(observed));
  const ring = latestRing(nodes);
  if (ring === undefined) return false;
  // A node that has yet to join has no replica that a rejected move could waste.
  const isEmpty = resolveMemberships(nodes, ring).some(
    (each) => each.node.pod === node.pod && !each.mayHoldData,
  );
  return isEmpty || explainRejection(observed, nodes) === undefined;
}

export function formatClass(className = "unset"): string {
  return className === "" ? '""' : className;
}

function formatStorage({ className, size }: Storage): string {
  return className === undefined ? size : `${size} of class ${formatClass(className)}`;
}

const RESIZING = { reason: "VolumeResizing", operation: { type: "VolumeResize" } } as const;

/**
 * Whether the PVC requests more than the desired size while its volume is still smaller than that size. Only
 * then does Kubernetes allow reducing the request.
 */
function canReduceRequest({ spec, status }: V1PersistentVolumeClaim, desired: string): boolean {
  const requested = parseQuantity(spec?.resources?.requests?.["storage"] ?? "");
  const capacity = parseQuantity(status?.capacity?.["storage"] ?? "");
  return requested > parseQuantity(desired) && capacity < parseQuantity(desired);
}

/**
 * Whether the volume will be deleted with its pod because someone deleted its PVC. Kubernetes defers the
 * deletion until the pod terminates for any reason.
 */
export function isVolumeTerminating({ object, claim, isTerminating }: NodeView): boolean {
  if (object === undefined || isTerminating || claim === undefined) return false;
  return claim.metadata?.deletionTimestamp !== undefined || claim.status?.phase === "Lost";
}

/**
 * Whether the volume has been expanded, but its file system waits for the pod to be replaced. Drivers that expand
 * a mounted file system set the same condition for a short time. A pod is replaced only once per expansion.
 */
export function needsRemount(node: NodeView, { recentCutoff }: ObservedState): boolean {
  const { object, claim, isTerminating } = node;
  const pending = claim?.status?.conditions?.find(
    ({ type, status }) => type === "FileSystemResizePending" && status === "True",
  );
  // Timestamps are strings at runtime, despite the declared type.
  const since = pending?.lastTransitionTime as string | undefined;
  if (since === undefined || object === undefined || isTerminating || isVolumeTerminating(node)) return false;
  return since <= recentCutoff && String(object.metadata?.creationTimestamp ?? "") <= since;
}

/** The capacity of the largest volume. Undefined if there are no volumes yet. */
export function volumeSize({ claims }: ObservedState): string | undefined {
  const sizes = claims.flatMap(({ status }) => status?.capacity?.["storage"] ?? []);
  return sizes.toSorted((a, b) => parseQuantity(b) - parseQuantity(a))[0];
}

/**
 * PVCs whose volumes have not reached the desired size. PVCs that no pod mounts are excluded, because their
 * file systems cannot be expanded.
 */
export function expandingClaims({ claims, cluster, statefulSets }: ObservedState): readonly string[] {
  return claims.flatMap(({ metadata, status }) => {
    const capacity = status?.capacity?.["storage"];
    const isSmall =
      capacity !== undefined && parseQuantity(capacity) < parseQuantity(desiredStorage(cluster).size);
    const name = metadata?.name;
    return isSmall && name !== undefined && !isUnmounted(name, statefulSets) ? [name] : [];
  });
}

/** Whether the PVC's ordinal is beyond its StatefulSet's replica count. */
function isUnmounted(claim: string, statefulSets: readonly V1StatefulSet[]): boolean {
  return statefulSets.some(({ metadata, spec }) => {
    const prefix = claimName(`${metadata!.name}-`);
    return claim.startsWith(prefix) && Number(claim.slice(prefix.length)) >= (spec?.replicas ?? 0);
  });
}

/**
 * Whether the PVC belongs to a node pod. This checks the name, because a user may have put the same labels on
 * a PVC of their own.
 */
export function isNodeClaim(claim: string, { statefulSets }: Pick<ObservedState, "statefulSets">): boolean {
  const prefixes = statefulSets.map(({ metadata }) => claimName(`${metadata?.name}-`));
  return prefixes.some((prefix) => claim.startsWith(prefix) && /^\d+$/.test(claim.slice(prefix.length)));
}

/**
 * Replaces a volume that was lost with its host. The old pod cannot be scheduled anywhere, and the new one
 * starts empty. If the node was a member, it rejoins under its old ID (identity.ts) and recovers its data
 * from its peer replicas. Otherwise it is unjoined, like any new node.
 *
 * A volume counts as lost if it is pinned to hosts that no longer exist, or if an administrator annotated its
 * PVC. The disk may still be intact, so the PVC is deleted only on evidence that other nodes hold its data:
 *
 * - All other members respond and serve the same ring, and none of them can reach the node.
 * - Every acknowledged write has another replica. Otherwise an administrator must decide (loss.ts).
 * - No ring change is in progress, or it cannot finish without this node.
 *
 * Volumes are replaced one at a time. If no node reports a ring, there is no evidence (see bootstrap.ts).
 */
export function lostVolumeStep(observed: ObservedState, nodes: readonly NodeView[]): Step | undefined {
  const lost = nodes.find((node) => isLost(observed, node));
  const ring = latestRing(nodes);
  if (lost?.claim === undefined || ring === undefined) return undefined;
  if (ring.change !== null && !isChangeStuck(observed, resolveMemberships(nodes, ring), ring))
    return undefined;
  const reason = explainLoss(observed, lost)!;
  const isClaimTerminating = lost.claim.metadata?.deletionTimestamp !== undefined;
  if (isClaimTerminating && (lost.object === undefined || lost.isTerminating)) return undefined;
  const { mayHoldData } = resolveMemberships(nodes, ring).find(({ node }) => node === lost)!;
  const isAtRisk = mayHoldData && mayHaveOnlyCopy(observed, lost, ring);
  const blocker = findReplacementBlocker(lost, nodes, ring);
  if (blocker !== undefined) {
    const message = `${lost.pod}: ${reason}. Before it can be replaced, ${blocker}`;
    return { kind: "wait", reason: "WaitingForNodes", message, afterMs: 2_000 };
  }
  return isAtRisk ? undefined : replaceVolumeStep(lost, reason);
}

/** Deletes the PVC and the pod of a node that will never run again on this volume. `reason` is a clause. */
export function replaceVolumeStep(lost: NodeView, reason: string): Step {
  const { name, uid, resourceVersion } = lost.claim!.metadata!;
  return {
    kind: "replace_volume",
    pod: lost.pod,
    podUid: lost.object?.metadata?.uid,
    claim: name!,
    claimUid: uid!,
    claimVersion: resourceVersion!,
    reason: "VolumeReplacing",
    message: `replacing the volume of ${lost.pod}: ${reason}`,
    operation: { type: "Rejoin", node: lost.pod, phase: "volume", message: reason },
    event: { type: "Warning", reason: "VolumeReplaced" },
  };
}

/** Takes the place of any advice to discard data, if a volume that counts as lost is intact and only displaced. */
export function revertPlacementStep(observed: ObservedState, nodes: readonly NodeView[]): Step | undefined {
  const displaced = nodes.find((node) => isDisplaced(observed, node) && !isMarkedLost(node));
  if (displaced === undefined) return undefined;
  return decisionRequired(
    `${displaced.pod} cannot run where its volume is, and replacing that volume now could lose data. Revert ` +
      "pod.nodeSelector and pod.affinity, and change them again once all nodes are serving",
  );
}

/** A node that responds still has its volume, regardless of what Kubernetes or an annotation indicates. */
export function isLost(observed: ObservedState, node: NodeView): boolean {
  return node.report === undefined && explainLoss(observed, node) !== undefined;
}

/** Returns undefined if the volume is not lost. */
export function explainLoss(observed: ObservedState, node: NodeView): string | undefined {
  const name = node.claim?.metadata?.name;
  if (name === undefined) return undefined;
  if (isMarkedLost(node)) return `PVC ${name} is marked as lost`;
  if (isDisplaced(observed, node)) return `its pod cannot run where the volume of PVC ${name} is`;
  return observed.lostClaims?.includes(name) === true
    ? `the volume of PVC ${name} was lost with its host`
    : undefined;
}

/**
 * Whether the current ring change is blocked by members whose volumes are lost. The cutover needs N−W+1 of
 * each partition's previous owners, and completion needs N−R+1 (docs/how-it-works.md#membership-changes). Joining nodes do
 * not count. Any member that stays may gain replicas, even during a join, so each one is considered necessary
 * for the cutover.
 */
export function isChangeStuck(
  observed: ObservedState,
  memberships: readonly NodeMembership[],
  { change, members }: AdminRing,
): boolean {
  const { readQuorum, writeQuorum } = observed.cluster.spec.replication;
  const owners = members.filter(({ state }) => state !== "joining").map(({ id }) => id);
  const lost = memberships.filter(({ node, id }) => owners.includes(id ?? "") && isLost(observed, node));
  const isStaying = ({ id }: NodeMembership): boolean =>
    members.some((member) => member.id === id && member.state === "active");
  if (change?.phase === "transfer" && lost.some(isStaying)) return true;
  return lost.length >= (change?.phase === "cutover" ? readQuorum : writeQuorum);
}

/** With a write quorum of one, an administrator who marks a volume as lost gives up its latest writes. */
export function mayHaveOnlyCopy({ cluster }: ObservedState, node: NodeView, ring: AdminRing): boolean {
  return hasSingleReplica(ring) || (cluster.spec.replication.writeQuorum < 2 && !isMarkedLost(node));
}

function isMarkedLost({ claim }: NodeView): boolean {
  return claim?.metadata?.annotations?.[LOST_ANNOTATION] === "true";
}

/** What must happen before the volume can be replaced, as a clause. Undefined if nothing blocks it. */
function findReplacementBlocker(
  lost: NodeView,
  nodes: readonly NodeView[],
  ring: AdminRing,
): string | undefined {
  // The operator has already canceled its own change (scale.ts). A change past its cutover needs the node.
  if (ring.change?.phase === "transfer")
    return (
      `you must cancel ring change ${ring.change.changeId}, which is waiting for this node: \`dynamokv ` +
      "ring cancel`"
    );
  for (const { node, membership } of resolveMemberships(nodes, ring)) {
    if (node === lost || membership !== "member") continue;
    const { state } = node.report?.status ?? {};
    // A node with a full disk can still transfer data out.
    if (node.report === undefined || (state !== "serving" && state !== "read_only"))
      return `${node.pod} must be serving: ${describeUnhealthy(node)}`;
    if (node.report.ring!.hash !== ring.hash) return `${node.pod} must receive ring epoch ${ring.epoch}`;
    if (node.report.members.some((other) => other.reachable && podNameOf(other) === lost.pod))
      return `the old node must be gone, but ${node.pod} can still reach it`;
  }
  return explainReplicationRisk(lost, nodes, ring);
}
