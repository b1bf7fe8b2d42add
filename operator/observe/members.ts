import type { AdminRing } from "../../common/api/admin.ts";
import { routesOf } from "../../node/core/ring/preference-list.ts";
import { compareRings, type Ring } from "../../node/core/ring/ring.ts";
import { type AnsweredReport, isUnbound, type NodeView, type ObservedState } from "./state.ts";

/**
 * What a pod's node is to the ring.
 *
 * - `member`: the ring lists it.
 * - `spare`: it answers, has no ring and waits to be made a member.
 * - `left`: it was a member and has left, or its joining was cancelled.
 * - `unknown`: it does not answer, and no member is known at its address.
 */
export type NodeStanding = "member" | "spare" | "left" | "unknown";

export interface StandingNode {
  readonly node: NodeView;
  readonly standing: NodeStanding;
  /** Id of the member, or of the node that answers there. Undefined if unknown. */
  readonly id: string | undefined;
  readonly statefulSet: string;
  readonly ordinal: number;
  /**
   * Whether the node may keep copies. An unknown node may be a member, or may have left and still hand over
   * its copies. Nodes remember the addresses of others only while they run. So after a power cut, perhaps no
   * node knows.
   */
  readonly mayKeepCopies: boolean;
}

/** In the order of the nodes. */
export function standings(nodes: readonly NodeView[], ring: AdminRing): readonly StandingNode[] {
  const silent = silentNodes(nodes, ring);
  return nodes.map((node) => {
    const dash = node.pod.lastIndexOf("-");
    const place = { statefulSet: node.pod.slice(0, dash), ordinal: Number(node.pod.slice(dash + 1)) };
    if (node.report !== undefined) return { node, ...place, ...standingOf(node.report, ring) };
    const id = silent.memberAt.get(node.pod);
    if (id !== undefined) return { node, ...place, id, standing: "member", mayKeepCopies: true };
    return { node, ...place, id, standing: "unknown", mayKeepCopies: silent.mayBeAt(node.pod) };
  });
}

function standingOf(
  { status, ring: own }: AnsweredReport,
  { members }: AdminRing,
): Pick<StandingNode, "id" | "standing" | "mayKeepCopies"> {
  const { id } = status.node;
  if (members.some((member) => member.id === id)) return { id, standing: "member", mayKeepCopies: true };
  return { id, standing: own === undefined ? "spare" : "left", mayKeepCopies: own !== undefined };
}

interface SilentNodes {
  /**
   * The silent members, by pod. Other nodes have heard from the member at that pod. Or it is the only member
   * that no node has heard from, and only one pod is left for it.
   */
  readonly memberAt: ReadonlyMap<string, string>;
  /** Whether another node that the ring lists may be at this pod, by all that the nodes know. */
  readonly mayBeAt: (pod: string) => boolean;
}

function silentNodes(nodes: readonly NodeView[], { members, departed }: AdminRing): SilentNodes {
  const answering = answeringIds(nodes);
  // If another member answers at a pod now, the node that was heard there is somewhere else.
  const taken = nodes.filter(({ report }) => members.some((member) => member.id === report?.status.node.id));
  const heardAt = (id: string): string[] =>
    podsHeardOf(nodes, id).filter((pod) => !taken.some((node) => node.pod === pod));
  const silent = members.map(({ id }) => id).filter((id) => !answering.has(id));
  const memberAt = new Map(silent.flatMap((id) => heardAt(id).map((pod) => [pod, id] as const)));
  const unheard = silent.filter((id) => heardAt(id).length === 0);
  const away = departed.filter((id) => !answering.has(id)).map(heardAt);
  const mayBeDeparted = (pod: string): boolean =>
    away.some((pods) => pods.length === 0 || pods.includes(pod));
  // A pod that has no volume yet has never kept any data.
  const places = nodes.filter(
    ({ pod, report, claim }) =>
      report === undefined && !memberAt.has(pod) && !(claim !== undefined && isUnbound(claim)),
  );
  const [place, ...others] = places.map(({ pod }) => pod);
  if (unheard.length === 1 && place !== undefined && others.length === 0 && !mayBeDeparted(place)) {
    memberAt.set(place, unheard[0]!);
    return { memberAt, mayBeAt: () => false };
  }
  // If at most half of the members answer, their ring may be out of date.
  const areFew = 2 * (members.length - silent.length) <= members.length;
  return {
    memberAt,
    mayBeAt: (pod) =>
      areFew || (places.some((each) => each.pod === pod) && (unheard.length > 0 || mayBeDeparted(pod))),
  };
}

/** Ids of the nodes that answer, members or not. */
export function answeringIds(nodes: readonly NodeView[]): ReadonlySet<string> {
  return new Set(nodes.flatMap(({ report }) => report?.status.node.id ?? []));
}

/** Pods at which a node was, as the others remember. Empty if those that had heard from it have restarted. */
export function podsHeardOf(nodes: readonly NodeView[], id: string): string[] {
  const heard = nodes.flatMap(({ report }) => report?.members ?? []);
  // A node that has not heard from a member of its ring reports no address for it.
  return [...new Set(heard.filter((member) => member.id === id && member.address !== "").map(podAt))];
}

/** Pods advertise their names in the headless service. The first label is the name of the pod. */
export function podAt({ address }: { readonly address: string }): string {
  return address.split(".")[0]!;
}

/**
 * The latest ring that a responding node reports. Undefined does not mean that there is no ring: the nodes
 * that have it may be down. See `wasFormed`.
 */
export function latestRing(nodes: readonly NodeView[]): AdminRing | undefined {
  const rings = nodes.flatMap(({ report }) => report?.ring ?? []);
  return rings.toSorted((a, b) => compareRings(b, a))[0];
}

/** Whether this DynamoCluster has ever had a ring. The condition `Bootstrapped` never returns to False. */
export function wasFormed(observed: ObservedState): boolean {
  return formedSince(observed) !== undefined;
}

/** When the operator first saw a ring, in the time format of conditions. Undefined if it never has. */
export function formedSince({ cluster }: ObservedState): string | undefined {
  return cluster.status?.conditions?.find(({ type, status }) => type === "Bootstrapped" && status === "True")
    ?.lastTransitionTime;
}

/**
 * For each partition, the ids of the owners that serve its reads. During a ring change these are the old
 * owners until the cutover, and the new ones after it.
 */
export function readOwners(ring: AdminRing): (readonly string[])[] {
  // The admin API returns the ring document itself, only with looser types.
  return routesOf(ring as unknown as Ring).map(({ read }) => read.owners);
}
