import type { V1PersistentVolumeClaim, V1StatefulSet } from "@kubernetes/client-node";
import type { AdminRing } from "../../common/api/admin.ts";
import { RESTARTED_AT, TEMPLATE_HASH } from "../api/v1beta1/annotations.ts";
import { respondingIds, lastKnownPods, survivors } from "../observe/members.ts";
import {
  isDecommissioned,
  isUnbound,
  type NodeView,
  type ObservedState,
  statefulSetOf,
} from "../observe/state.ts";
import {
  allShares,
  claimName,
  impliedReplicas,
  ordinalIn,
  type ZoneShare,
  type ZoneSources,
} from "../resources/metadata.ts";
import { templateHash } from "../resources/statefulset.ts";
import type { Step } from "./step.ts";

/** Determines which pods a cluster needs and which of them are outdated. */

export interface RingView {
  readonly ring: AdminRing;
  readonly nodes: readonly NodeView[];
}

/**
 * Scales up any StatefulSet that has too few pods. A pod is needed for every desired node, every member and
 * every departed node that is still handing off data, so this also restores pods that were scaled away
 * manually.
 */
export function scaleUpStep(
  { statefulSets, claims, cluster }: ObservedState,
  { ring, nodes }: RingView,
  { toSize }: { readonly toSize: boolean },
): Step | undefined {
  const needed = neededPods(claims, { ring, nodes });
  for (const share of allShares({ cluster, statefulSets, claims })) {
    const set = statefulSets.find(({ metadata }) => metadata?.name === share.statefulSet);
    const replicas = set?.spec?.replicas;
    if (set === undefined || replicas === undefined) continue;
    const desired = Math.max(toSize ? share.nodes : 0, highestOrdinal(share, needed) + 1);
    let to = replicas;
    // The ordinal of a decommissioned node is reused only after its PVC has been deleted.
    while (to < desired && findDecommissionedClaim(share, to, { claims, ring }) === undefined) to++;
    if (to > replicas) return scaleStatefulSetStep(set, replicas, to);
  }
  return undefined;
}

/**
 * The pods of unresponsive nodes that the ring depends on. A departed node is brought back only if the volume
 * that it hands off from still exists. If a node's address is unknown and no unresponsive pod can account for
 * it, any volume could be that node's, and an unbound PVC could be the replacement for a member's lost one.
 */
function neededPods(
  claims: readonly V1PersistentVolumeClaim[],
  { ring, nodes }: RingView,
): readonly string[] {
  const podsOf = (ids: readonly string[]): readonly string[] => ids.flatMap((id) => lastKnownPods(nodes, id));
  const unresponsive = unresponsiveRingIds(ring, nodes);
  const members = unresponsive.filter((id) => ring.members.some((member) => member.id === id));
  const departed = unresponsive.filter((id) => !members.includes(id));
  const podOf = ({ metadata }: V1PersistentVolumeClaim): string =>
    metadata!.name!.slice(claimName("").length);
  const volumes = claims.filter((claim) => !isUnbound(claim) && !isDecommissioned(claim, ring)).map(podOf);
  const unlocated = unresponsive.filter((id) => lastKnownPods(nodes, id).length === 0);
  const candidates = nodes.filter(
    ({ pod, report }) => report === undefined && !podsOf(unresponsive).includes(pod),
  );
  const departedPods = podsOf(departed).filter((pod) => volumes.includes(pod));
  const lacksMember = unlocated.filter((id) => members.includes(id)).length > candidates.length;
  return [
    ...podsOf(members),
    ...departedPods,
    ...(unlocated.length > candidates.length ? volumes : []),
    ...(lacksMember ? claims.filter(isUnbound).map(podOf) : []),
  ];
}

/**
 * The last known pods of the ring's unresponsive nodes. Responding nodes are excluded because their actual
 * location overrides what peers remember.
 */
export function unresponsiveRingPods(ring: AdminRing, nodes: readonly NodeView[]): readonly string[] {
  return unresponsiveRingIds(ring, nodes).flatMap((id) => lastKnownPods(nodes, id));
}

/** IDs of unresponsive members and of unresponsive departed nodes, which may still hold data. */
function unresponsiveRingIds(ring: AdminRing, nodes: readonly NodeView[]): readonly string[] {
  const responding = respondingIds(nodes);
  return [...survivors(ring).map(({ id }) => id), ...ring.departed].filter((id) => !responding.has(id));
}

/** Returns -1 if the StatefulSet has none of these pods. */
function highestOrdinal({ statefulSet }: ZoneShare, pods: readonly string[]): number {
  return Math.max(-1, ...pods.map((pod) => ordinalIn(statefulSet, pod) ?? -1));
}

export function findDecommissionedClaim(
  { statefulSet }: ZoneShare,
  ordinal: number,
  { claims, ring }: { readonly claims: readonly V1PersistentVolumeClaim[]; readonly ring: AdminRing },
): V1PersistentVolumeClaim | undefined {
  return claims.find(
    (claim) =>
      claim.metadata?.name === claimName(`${statefulSet}-${ordinal}`) && isDecommissioned(claim, ring),
  );
}

export function scaleStatefulSetStep({ metadata }: V1StatefulSet, from: number, to: number): Step {
  const { name, uid, resourceVersion } = metadata!;
  const type = to > from ? "ScaleUp" : "ScaleDown";
  return {
    kind: "scale_stateful_set",
    name: name!,
    uid: uid!,
    resourceVersion: resourceVersion ?? "",
    to,
    reason: "ScalingInProgress",
    message: `scaling StatefulSet ${name} from ${from} to ${to} pods`,
    operation: { type, phase: "pods", message: `${name}: ${to} pods` },
    event: { type: "Normal", reason: "PodsScaled" },
  };
}

/** Annotates a PVC to record that its node holds no unique data. `storage.whenScaled` then applies to it. */
export function markClaimStep({ metadata }: V1PersistentVolumeClaim, node: string): Step {
  const { name, uid } = metadata!;
  return {
    kind: "mark_claim",
    claim: name!,
    uid: uid!,
    node,
    reason: "ScalingInProgress",
    message: `PVC ${name} is no longer needed because its node holds no unique data`,
    operation: { type: "ScaleDown", phase: "volume", message: name! },
  };
}

/**
 * Names of the pods that should exist now, according to the StatefulSets' replica counts. This differs from
 * the spec while scaling waits for nodes to join or leave.
 *
 * The pods of a StatefulSet that is being recreated are included, because they keep running and will be
 * adopted.
 */
export function expectedPods(
  observed: Pick<ObservedState, "cluster" | "statefulSets" | "pods" | "claims">,
): readonly string[] {
  const present = observed.statefulSets.map(({ metadata, spec }) => ({
    name: metadata!.name!,
    replicas: spec?.replicas ?? 0,
  }));
  const missing = missingStatefulSets(observed).map((name) => ({
    name,
    replicas: impliedReplicas(name, observed),
  }));
  return [...present, ...missing]
    .toSorted((a, b) => (a.name < b.name ? -1 : 1))
    .flatMap(({ name, replicas }) => Array.from({ length: replicas }, (_, ordinal) => `${name}-${ordinal}`));
}

/** Names of the desired StatefulSets that do not exist. */
export function missingStatefulSets(observed: ZoneSources): readonly string[] {
  const names = observed.statefulSets.map(({ metadata }) => metadata?.name);
  return allShares(observed)
    .map(({ statefulSet }) => statefulSet)
    .filter((name) => !names.includes(name));
}

/**
 * Whether a pod differs from the current spec, even if its StatefulSet has not been updated yet, or predates
 * the last `kubectl rollout restart`.
 */
export function isOutdated(
  { object }: NodeView,
  { templates, statefulSets }: Pick<ObservedState, "templates" | "statefulSets">,
): boolean {
  const owner = object === undefined ? undefined : statefulSetOf(object);
  const desired = templateHash(templates.get(owner ?? "")?.template);
  if (desired === undefined) return false;
  const { annotations = {} } = object!.metadata!;
  const set = statefulSets.find(({ metadata }) => metadata?.name === owner);
  const restartedAt = set?.spec?.template.metadata?.annotations?.[RESTARTED_AT];
  return (
    annotations[TEMPLATE_HASH] !== desired ||
    (restartedAt !== undefined && annotations[RESTARTED_AT] !== restartedAt)
  );
}

/** The outdated nodes whose pods are not already terminating. */
export function outdatedNodes(observed: ObservedState, nodes: readonly NodeView[]): readonly NodeView[] {
  return nodes.filter((node) => isOutdated(node, observed) && !node.isTerminating);
}
