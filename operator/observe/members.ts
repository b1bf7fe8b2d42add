import type { AdminRing } from "../../common/api/admin.ts";
import { computeRoutes } from "../../node/core/ring/preference-list.ts";
import { compareRings, type Ring } from "../../node/core/ring/ring.ts";
import { type SuccessfulReport, isUnbound, type NodeView, type ObservedState } from "./state.ts";

/** Maps pods to ring members, including the pods whose nodes are not responding. */

/**
 * A node's relation to the ring.
 *
 * - `member`: the ring lists it, and it is not forgotten.
 * - `unjoined`: it responds, has no ring and is waiting to join.
 * - `left`: it has left the ring or was forgotten, or its join was canceled.
 * - `unknown`: it does not respond, and no member is known to have its address.
 */
export type MembershipState = "member" | "unjoined" | "left" | "unknown";

export interface NodeMembership {
  readonly node: NodeView;
  readonly membership: MembershipState;
  /** ID of the member or of the responding node. Undefined if unknown. */
  readonly id: string | undefined;
  readonly statefulSet: string;
  readonly ordinal: number;
  /**
   * Whether the node may hold data. An unknown node may be a member, or may have left and still be handing
   * off data. Nodes track peer addresses only in memory, so after a power outage no node may be able to tell.
   */
  readonly mayHoldData: boolean;
}

/** Determines the membership of each node, preserving their order. */
export function resolveMemberships(nodes: readonly NodeView[], ring: AdminRing): readonly NodeMembership[] {
  const unresponsive = locateUnresponsiveNodes(nodes, ring);
  return nodes.map((node) => {
    const dash = node.pod.lastIndexOf("-");
    const position = { statefulSet: node.pod.slice(0, dash), ordinal: Number(node.pod.slice(dash + 1)) };
    if (node.report !== undefined) return { node, ...position, ...membershipFromReport(node.report, ring) };
    const id = unresponsive.memberAt.get(node.pod);
    if (id !== undefined) return { node, ...position, id, membership: "member", mayHoldData: true };
    return { node, ...position, id, membership: "unknown", mayHoldData: unresponsive.mayBeAt(node.pod) };
  });
}

function membershipFromReport(
  { status, ring: ownRing }: SuccessfulReport,
  ring: AdminRing,
): Pick<NodeMembership, "id" | "membership" | "mayHoldData"> {
  const { id } = status.node;
  if (survivors(ring).some((member) => member.id === id))
    return { id, membership: "member", mayHoldData: true };
  return { id, membership: ownRing === undefined ? "unjoined" : "left", mayHoldData: ownRing !== undefined };
}

interface UnresponsiveNodes {
  /**
   * IDs of unresponsive members, by pod. A member is mapped to a pod if its peers last saw it there, or by
   * elimination if it is the only member without a known address and only one candidate pod remains.
   */
  readonly memberAt: ReadonlyMap<string, string>;
  /** Whether, based on what the nodes know, this pod could hold some other node that the ring lists. */
  readonly mayBeAt: (pod: string) => boolean;
}

function locateUnresponsiveNodes(nodes: readonly NodeView[], ring: AdminRing): UnresponsiveNodes {
  const members = survivors(ring);
  const responding = respondingIds(nodes);
  const podsOf = (id: string): string[] => knownPods(nodes, ring, id);
  const unresponsive = members.map(({ id }) => id).filter((id) => !responding.has(id));
  const memberAt = new Map(unresponsive.flatMap((id) => podsOf(id).map((pod) => [pod, id] as const)));
  const unlocated = unresponsive.filter((id) => podsOf(id).length === 0);
  const departedPods = ring.departed.filter((id) => !responding.has(id)).map(podsOf);
  const mayBeDeparted = (pod: string): boolean =>
    departedPods.some((pods) => pods.length === 0 || pods.includes(pod));
  // A pod without a volume has never stored data.
  const candidates = nodes.filter(
    ({ pod, report, claim }) =>
      report === undefined && !memberAt.has(pod) && !(claim !== undefined && isUnbound(claim)),
  );
  const [candidate, ...others] = candidates.map(({ pod }) => pod);
  if (unlocated.length === 1 && candidate !== undefined && others.length === 0 && !mayBeDeparted(candidate)) {
    memberAt.set(candidate, unlocated[0]!);
    return { memberAt, mayBeAt: () => false };
  }
  // Unless a majority of the members respond, their ring may be stale.
  const lacksMajority = 2 * (members.length - unresponsive.length) <= members.length;
  return {
    memberAt,
    mayBeAt: (pod) =>
      lacksMajority ||
      (candidates.some((each) => each.pod === pod) && (unlocated.length > 0 || mayBeDeparted(pod))),
  };
}

/** The members that are not forgotten. */
export function survivors({ members }: AdminRing): AdminRing["members"] {
  return members.filter(({ forgotten }) => forgotten !== true);
}

export function forgottenIds({ members }: AdminRing): readonly string[] {
  return members.flatMap(({ id, forgotten }) => (forgotten === true ? id : []));
}

/** Counts the members that respond and have exactly this ring. */
export function countConfirmingMembers(nodes: readonly NodeView[], ring: AdminRing): number {
  return survivors(ring).filter(({ id }) =>
    nodes.some(({ report }) => report?.status.node.id === id && report.ring?.hash === ring.hash),
  ).length;
}

/** Whether a majority of the members has this ring, so that there is no later one. */
export function hasConfirmedRing(nodes: readonly NodeView[], ring: AdminRing): boolean {
  return 2 * countConfirmingMembers(nodes, ring) > survivors(ring).length;
}

/** IDs of all responding nodes, whether or not they are members. */
export function respondingIds(nodes: readonly NodeView[]): ReadonlySet<string> {
  return new Set(nodes.flatMap(({ report }) => report?.status.node.id ?? []));
}

/** The pods at which peers last saw a node. Empty if all the peers that knew have restarted. */
export function lastKnownPods(nodes: readonly NodeView[], id: string): string[] {
  const peers = nodes.flatMap(({ report }) => report?.members ?? []);
  // A node reports an empty address for a member that it has not had contact with.
  return [...new Set(peers.filter((member) => member.id === id && member.address !== "").map(podNameOf))];
}

/** Like `lastKnownPods`, but if a different member now responds at a pod, the node must be elsewhere. */
export function knownPods(nodes: readonly NodeView[], ring: AdminRing, id: string): string[] {
  const occupied = nodes.filter(({ report }) =>
    ring.members.some((each) => each.id === report?.status.node.id),
  );
  return lastKnownPods(nodes, id).filter((pod) => !occupied.some((node) => node.pod === pod));
}

/** Nodes advertise their DNS name in the headless Service, whose first label is the pod name. */
export function podNameOf({ address }: { readonly address: string }): string {
  return address.split(".")[0]!;
}

/**
 * The latest ring that a responding node reports. Undefined does not mean that there is no ring, because the
 * nodes that have it may be down. See `wasBootstrapped`.
 */
export function latestRing(nodes: readonly NodeView[]): AdminRing | undefined {
  const rings = nodes.flatMap(({ report }) => report?.ring ?? []);
  return rings.toSorted((a, b) => compareRings(b, a))[0];
}

/** Whether this DynamoCluster has ever had a ring. The `Bootstrapped` condition never reverts to False. */
export function wasBootstrapped(observed: Pick<ObservedState, "cluster">): boolean {
  return bootstrapTime(observed) !== undefined;
}

/** When the operator first observed a ring, as an RFC 3339 timestamp. Undefined if it never has. */
export function bootstrapTime({ cluster }: Pick<ObservedState, "cluster">): string | undefined {
  return cluster.status?.conditions?.find(({ type, status }) => type === "Bootstrapped" && status === "True")
    ?.lastTransitionTime;
}

/**
 * For each partition, the IDs of the owners that serve its reads. During a ring change these are the old
 * owners until the cutover, and the new ones after it.
 */
export function readOwners(ring: AdminRing): (readonly string[])[] {
  // The admin API returns the ring document itself, only with looser types.
  return computeRoutes(ring as unknown as Ring).map(({ read }) => read.owners);
}

/** The IDs of the other members that share a partition with this one. */
export function peerReplicas(ring: AdminRing, id: string): ReadonlySet<string> {
  const shared = readOwners(ring).filter((owners) => owners.includes(id));
  return new Set(shared.flat().filter((owner) => owner !== id));
}
