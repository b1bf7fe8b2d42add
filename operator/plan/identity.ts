import type { AdminRing } from "../../common/api/admin.ts";
import { answeringIds, latestRing, podsHeardOf } from "../observe/members.ts";
import { isOfLeft, isUnbound, type NodeView, type ObservedState } from "../observe/state.ts";
import { claimName } from "../resources/metadata.ts";
import type { Step } from "./step.ts";
import { isLost, isOfCluster } from "./volumes.ts";

/**
 * A member whose volume was lost comes back with a fresh id and no ring. This step gives it the id of the
 * member that the others knew at that pod's address. The node starts again under that id, and its co-owners
 * see that it lost its disk. It does not count in read quorums until anti-entropy has filled it.
 *
 * The step is taken only if all this holds:
 *
 * - The new node has no ring.
 * - No node reaches the old member anywhere.
 * - All other members answer and have a ring, so that they can fill the new node. A node that still joins
 *   keeps nothing that others lack, so it does not matter.
 *
 * One node at a time.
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
    // A member without a ring is not a stranger: the ring has yet to reach it.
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

/** No step of the operator brings these members back, so a person must decide. */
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
 * After a power cut, perhaps no node remembers where a member was. If every pod answers, only this one is a
 * stranger and only one member of its zone is missing, that member was here. No volume is left on which it
 * could come back elsewhere.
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
