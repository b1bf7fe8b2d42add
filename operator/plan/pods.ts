import type { V1PersistentVolumeClaim, V1StatefulSet } from "@kubernetes/client-node";
import type { AdminRing } from "../../common/api/admin.ts";
import { RESTARTED_AT, TEMPLATE_HASH } from "../api/v1alpha1/annotations.ts";
import { answeringIds, podsHeardOf } from "../observe/members.ts";
import { isOfLeft, isUnbound, type NodeView, type ObservedState, statefulSetOf } from "../observe/state.ts";
import { claimName, podsLeftBy, type ZoneShare, zoneShares } from "../resources/metadata.ts";
import type { Step } from "./step.ts";

export interface Ring {
  readonly ring: AdminRing;
  readonly nodes: readonly NodeView[];
}

/**
 * Gives each StatefulSet the pods that it lacks. It needs one for each wanted node, for each member, and for
 * each node that has left and still hands over. So pods that a person scaled away come back.
 */
export function grownSets(
  { statefulSets, claims, cluster }: ObservedState,
  { ring, nodes }: Ring,
  { toSize }: { readonly toSize: boolean },
): Step | undefined {
  const needed = neededPods(claims, { ring, nodes });
  for (const share of zoneShares(cluster)) {
    const set = statefulSets.find(({ metadata }) => metadata?.name === share.statefulSet);
    const replicas = set?.spec?.replicas;
    if (set === undefined || replicas === undefined) continue;
    const wanted = Math.max(toSize ? share.nodes : 0, highestOrdinal(share, needed) + 1);
    let to = replicas;
    // If the claim belongs to a node that has left, the name is used again only after the claim is gone.
    while (to < wanted && claimLeftAt(share, to, { claims, ring }) === undefined) to++;
    if (to > replicas) return scaled(set, replicas, to);
  }
  return undefined;
}

/**
 * Pods of the silent nodes that the ring counts on. A node that has left is brought back only to the volume
 * from which it hands over. If no node knows where a silent node was, and no silent pod is left for it, any
 * volume may be its own.
 */
function neededPods(claims: readonly V1PersistentVolumeClaim[], { ring, nodes }: Ring): readonly string[] {
  const heard = (ids: readonly string[]): readonly string[] => ids.flatMap((id) => podsHeardOf(nodes, id));
  const silent = silentListed(ring, nodes);
  const members = silent.filter((id) => ring.members.some((member) => member.id === id));
  const departed = silent.filter((id) => !members.includes(id));
  const volumes = claims
    .filter((claim) => !isUnbound(claim) && !isOfLeft(claim, ring))
    .map((claim) => claim.metadata!.name!.slice(claimName("").length));
  const unheard = silent.filter((id) => podsHeardOf(nodes, id).length === 0);
  const places = nodes.filter(({ pod, report }) => report === undefined && !heard(silent).includes(pod));
  const ofDeparted = heard(departed).filter((pod) => volumes.includes(pod));
  return [...heard(members), ...ofDeparted, ...(unheard.length > places.length ? volumes : [])];
}

/**
 * Pods at which the silent nodes of the ring were. A node that answers is where it answers, whatever others
 * remember.
 */
export function listedPods(ring: AdminRing, nodes: readonly NodeView[]): readonly string[] {
  return silentListed(ring, nodes).flatMap((id) => podsHeardOf(nodes, id));
}

/** Silent members, and silent nodes that have left and may still keep something. */
function silentListed({ members, departed }: AdminRing, nodes: readonly NodeView[]): readonly string[] {
  const answering = answeringIds(nodes);
  return [...members.map(({ id }) => id), ...departed].filter((id) => !answering.has(id));
}

/** -1 if there is no such pod. */
function highestOrdinal({ statefulSet }: ZoneShare, pods: readonly string[]): number {
  const ordinals = pods.flatMap((pod) => {
    const ordinal = pod.startsWith(`${statefulSet}-`) ? pod.slice(statefulSet.length + 1) : "";
    return /^\d+$/.test(ordinal) ? [Number(ordinal)] : [];
  });
  return Math.max(-1, ...ordinals);
}

export function claimLeftAt(
  { statefulSet }: ZoneShare,
  ordinal: number,
  { claims, ring }: { readonly claims: readonly V1PersistentVolumeClaim[]; readonly ring: AdminRing },
): V1PersistentVolumeClaim | undefined {
  return claims.find(
    (claim) => claim.metadata?.name === claimName(`${statefulSet}-${ordinal}`) && isOfLeft(claim, ring),
  );
}

export function scaled({ metadata }: V1StatefulSet, from: number, to: number): Step {
  const { name, uid, resourceVersion } = metadata!;
  const type = to > from ? "ScaleUp" : "ScaleDown";
  return {
    kind: "scale_stateful_set",
    name: name!,
    uid: uid!,
    resourceVersion: resourceVersion ?? "",
    to,
    reason: "ScalingInProgress",
    message: `StatefulSet ${name} goes from ${from} to ${to} pods`,
    operation: { type, phase: "pods", message: `${name}: ${to} pods` },
    event: { type: "Normal", reason: "PodsScaled" },
  };
}

/** Notes that the node keeps nothing that others lack. The policy then decides about its claim. */
export function marked({ metadata }: V1PersistentVolumeClaim, node: string): Step {
  const { name, uid } = metadata!;
  return {
    kind: "mark_claim",
    claim: name!,
    uid: uid!,
    node,
    reason: "ScalingInProgress",
    message: `claim ${name} is no longer needed: its node has no data that others lack`,
    operation: { type: "ScaleDown", phase: "volume", message: name! },
  };
}

/**
 * Names of the pods that must exist now: as many as the StatefulSets have. While a change of size waits for
 * nodes to join or leave, the spec asks for another number.
 *
 * If a StatefulSet is being replaced, its pods still run, and the new one takes them over.
 */
export function existingPods(
  observed: Pick<ObservedState, "cluster" | "statefulSets" | "pods">,
): readonly string[] {
  const present = observed.statefulSets.map(({ metadata, spec }) => ({
    name: metadata!.name!,
    replicas: spec?.replicas ?? 0,
  }));
  const missing = missingSets(observed).map((name) => ({ name, replicas: podsLeftBy(name, observed) }));
  return [...present, ...missing]
    .toSorted((a, b) => (a.name < b.name ? -1 : 1))
    .flatMap(({ name, replicas }) => Array.from({ length: replicas }, (_, ordinal) => `${name}-${ordinal}`));
}

/** Names of StatefulSets that must exist and do not. */
export function missingSets({
  cluster,
  statefulSets,
}: Pick<ObservedState, "cluster" | "statefulSets">): readonly string[] {
  const names = statefulSets.map(({ metadata }) => metadata?.name);
  return zoneShares(cluster)
    .map(({ statefulSet }) => statefulSet)
    .filter((name) => !names.includes(name));
}

/**
 * Whether a pod differs from what the spec asks for now, even if its StatefulSet does not know that yet. Also
 * true if the pod is older than the last request for new ones (`kubectl rollout restart`).
 */
export function isOutdated(
  { object }: NodeView,
  { templates, statefulSets }: Pick<ObservedState, "templates" | "statefulSets">,
): boolean {
  const owner = object === undefined ? undefined : statefulSetOf(object);
  const wanted = templates.get(owner ?? "");
  if (wanted === undefined) return false;
  const { annotations = {} } = object!.metadata!;
  const set = statefulSets.find(({ metadata }) => metadata?.name === owner);
  const restartedAt = set?.spec?.template.metadata?.annotations?.[RESTARTED_AT];
  return (
    annotations[TEMPLATE_HASH] !== wanted ||
    (restartedAt !== undefined && annotations[RESTARTED_AT] !== restartedAt)
  );
}

/** Outdated nodes whose pods can be replaced. Pods that already terminate are left out. */
export function outdatedNodes(observed: ObservedState, nodes: readonly NodeView[]): readonly NodeView[] {
  return nodes.filter((node) => isOutdated(node, observed) && !node.isTerminating);
}
