import type { AdminRing } from "../../common/api/admin.ts";
import { answeringIds, latestRing, podsHeardOf } from "../observe/members.ts";
import { isOfLeft, isUnbound, type NodeView, type ObservedState } from "../observe/state.ts";
import { claimName } from "../resources/metadata.ts";
import type { Step } from "./step.ts";
import { isLost, isOfCluster } from "./volumes.ts";

/**
 * Lets a node rejoin after losing its volume. The node comes back with a new ID and no ring, so this step
 * assigns it the ID of the member that its peers last saw at that pod. The node restarts under that ID, its
 * peer replicas detect the data loss, and it does not count toward read quorums until anti-entropy has
 * repopulated it.
 *
 * Nodes rejoin one at a time, and only if:
 *
 * - The new node has no ring.
 * - No node can reach the old member at any address.
 * - All other members respond and have a ring, so they can repopulate the new node. A member that is still
 *   joining holds no unique data and is ignored.
 */
export function identityStep(observed: ObservedState, nodes: readonly NodeView[]): Step | undefined {
  const ring = latestRing(nodes);
  if (ring === undefined) return undefined;
  const isMember = (id: string): boolean => ring.members.some((member) => member.id === id);
  const witnesses = nodes.filter(
    ({ report }) => report?.ring !== undefined && isMember(report.status.node.id),
  );
  const answering = answeringIds(nodes);
  const strangers = nodes.filter(
    // A member without a ring is excluded, because the ring has simply not reached it yet.
    ({ report }) => report !== undefined && report.ring === undefined && !isMember(report.status.node.id),
  );
  const silent = ring.members.map(({ id }) => id).filter((id) => !answering.has(id));
  for (const { pod, report, isTerminating } of strangers) {
    if (isTerminating) continue;
    const lost =
      lostMemberAt(pod, silent, witnesses) ??
      (strangers.length === 1
        ? onlyOneLeft(silent, { observed, nodes, ring, zone: report!.status.node.zone })
        : undefined);
    if (lost === undefined) continue;
    const others = ring.members.filter(
      ({ id, state }) => id !== lost && !(state === "joining" && ring.change?.phase === "transfer"),
    );
    if (others.every(({ id }) => witnesses.some((node) => node.report!.status.node.id === id))) {
      return {
        kind: "adopt_identity",
        pod,
        id: lost,
        reason: "NodeRejoining",
        message: `${pod} came back with an empty volume. It becomes member ${lost} again, and the others fill it`,
        operation: { type: "Return", node: pod },
        event: { type: "Warning", reason: "NodeRejoined" },
      };
    }
    const silentToo = silent.filter((id) => id !== lost);
    const lostToo = nodes.find(
      (other) =>
        (strangers.includes(other) || isLost(observed, other)) &&
        lostMemberAt(other.pod, silentToo, witnesses) !== undefined,
    );
    const message =
      lostToo === undefined
        ? `${pod} came back with an empty volume. It is filled when the other ${others.length} members answer`
        : `${pod} and ${lostToo.pod} lost their volumes, so some keys may be lost. ${wayOut(witnesses.length, ring, { lost, id: report!.status.node.id })}`;
    return { kind: "wait", reason: "WaitingForNodes", message, afterMs: 2_000 };
  }
  return undefined;
}

/** The operator cannot recover these members, so this tells the administrator how to proceed. */
function wayOut(
  present: number,
  { members }: AdminRing,
  { lost, id }: { readonly lost: string; readonly id: string },
): string {
  return 2 * present > members.length
    ? `Give their places to the new nodes, one after the other. First run \`dynamokv ring replace ${lost} ${id}\``
    : "Most members are lost. To continue with the others, see `dynamokv ring recover --help`";
}

function lostMemberAt(
  pod: string,
  silent: readonly string[],
  witnesses: readonly NodeView[],
): string | undefined {
  for (const id of silent) {
    const seen = witnesses.flatMap(({ report }) => report!.members.filter((member) => member.id === id));
    if (seen.some(({ reachable }) => reachable)) continue;
    if (seen.some(({ address }) => address.startsWith(`${pod}.`))) return id;
  }
  return undefined;
}

/**
 * Identifies the lost member by elimination, for when no node remembers its address, as after a power outage.
 * This requires that every pod responds, only this pod's node is new, exactly one member is missing and it is
 * in the same zone, and no other volume exists on which that member could come back.
 */
function onlyOneLeft(
  silent: readonly string[],
  {
    observed,
    nodes,
    ring,
    zone,
  }: { observed: ObservedState; nodes: readonly NodeView[]; ring: AdminRing; zone: string },
): string | undefined {
  const [id, ...others] = silent;
  if (id === undefined || others.length > 0 || podsHeardOf(nodes, id).length > 0) return undefined;
  if (ring.members.find((member) => member.id === id)!.zone !== zone) return undefined;
  if (ring.change !== null || nodes.some(({ report }) => report === undefined)) return undefined;
  const pods = new Set(nodes.map(({ pod }) => claimName(pod)));
  const mayComeBack = observed.claims.some((claim) => {
    const name = claim.metadata!.name!;
    return isOfCluster(name, observed) && !pods.has(name) && !isUnbound(claim) && !isOfLeft(claim, ring);
  });
  return mayComeBack ? undefined : id;
}
