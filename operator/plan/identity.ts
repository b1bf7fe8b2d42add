import type { AdminRing } from "../../common/api/admin.ts";
import { respondingIds, latestRing, lastKnownPods, readOwners } from "../observe/members.ts";
import { isDecommissioned, isUnbound, type NodeView, type ObservedState } from "../observe/state.ts";
import { claimName } from "../resources/metadata.ts";
import { decisionRequired, discardVolumesCommand, hasSingleReplica } from "./data-safety.ts";
import type { Step } from "./step.ts";
import { isLost, isNodeClaim, revertPlacementStep, SEE_TWO_LOST } from "./volumes.ts";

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
 *   joining holds no unique data and is ignored. So are other members that came back empty, as after the loss of a
 *   zone, if none of them needs another.
 */
export function identityStep(observed: ObservedState, nodes: readonly NodeView[]): Step | undefined {
  const ring = latestRing(nodes);
  if (ring === undefined) return undefined;
  const isMember = (id: string): boolean => ring.members.some((member) => member.id === id);
  const witnesses = nodes.filter(
    ({ report }) => report?.ring !== undefined && isMember(report.status.node.id),
  );
  const responding = respondingIds(nodes);
  const newNodes = nodes.filter(
    // A member without a ring is excluded, because the ring has simply not reached it yet.
    ({ report }) => report !== undefined && report.ring === undefined && !isMember(report.status.node.id),
  );
  const unresponsive = ring.members.map(({ id }) => id).filter((id) => !responding.has(id));
  const emptied = newNodes.flatMap(({ pod }) => findLostMember(pod, unresponsive, witnesses) ?? []);
  const ignored = canRejoinIndependently(emptied, ring) ? emptied : [];
  for (const { pod, report, isTerminating } of newNodes) {
    if (isTerminating) continue;
    const lost =
      findLostMember(pod, unresponsive, witnesses) ??
      inferLostMember(unresponsive, { observed, nodes, ring, zone: report!.status.node.zone });
    if (lost === undefined) continue;
    const others = ring.members.filter(
      ({ id, state }) =>
        id !== lost && !ignored.includes(id) && !(state === "joining" && ring.change?.phase === "transfer"),
    );
    if (others.every(({ id }) => witnesses.some((node) => node.report!.status.node.id === id))) {
      return {
        kind: "adopt_identity",
        pod,
        id: lost,
        reason: "NodeRejoining",
        message:
          `${pod} came back with an empty volume. It rejoins as member ${lost}` +
          (hasSingleReplica(ring)
            ? ", but its keys are lost because they had no other replica. Restore them from a backup"
            : " and recovers its data from the other nodes") +
          (ignored.length > 0
            ? `. ${ignored.length} members are empty, so writes without pw=2 may be lost`
            : ""),
        operation: { type: "Rejoin", node: pod },
        event: {
          type: hasSingleReplica(ring) || ignored.length > 0 ? "Warning" : "Normal",
          reason: "NodeRejoined",
        },
      };
    }
    const otherUnresponsive = unresponsive.filter((id) => id !== lost && !ignored.includes(id));
    const otherLost = nodes.filter(
      (other) =>
        (newNodes.includes(other) || isLost(observed, other)) &&
        findLostMember(other.pod, otherUnresponsive, witnesses) !== undefined,
    );
    if (otherLost.length > 0) {
      const unreplaced = otherLost.filter((other) => !newNodes.includes(other)).map((other) => other.pod);
      const advice =
        unreplaced.length > 0
          ? `Bring back the host of ${unreplaced.join(", ")}, or discard that data with ${discardVolumesCommand(observed, unreplaced)}`
          : recoveryAdvice(witnesses.length, ring, { pod, lost });
      return (
        revertPlacementStep(observed, nodes) ??
        decisionRequired(
          `${pod} and ${otherLost[0]!.pod} lost their volumes, so some keys may be lost. You must decide whether to ` +
            `continue without them. ${advice}`,
        )
      );
    }
    const message = `${pod} came back with an empty volume. It can rejoin once the other ${others.length} members respond`;
    return { kind: "wait", reason: "WaitingForNodes", message, afterMs: 2_000 };
  }
  return undefined;
}

/**
 * Whether every partition has lost at most one of several owners, and a majority of the members remains to readmit
 * these. During a ring change, a partition also depends on nodes other than its owners.
 */
function canRejoinIndependently(ids: readonly string[], ring: AdminRing): boolean {
  if (ids.length < 2 || 2 * ids.length >= ring.members.length) return false;
  if (ring.change !== null || hasSingleReplica(ring)) return false;
  return readOwners(ring).every((owners) => owners.filter((id) => ids.includes(id)).length <= 1);
}

/** `ring replace` would never finish here: it copies a partition from two of its three owners, and only one is left. */
function recoveryAdvice(
  respondingCount: number,
  { members }: AdminRing,
  { pod, lost }: { readonly pod: string; readonly lost: string },
): string {
  return 2 * respondingCount > members.length
    ? `To do so, send {"id":"${lost}"} to POST /admin/v1/identity on ${pod}. ${SEE_TWO_LOST}`
    : "A majority of the members is lost. To continue with the remaining ones, see `dynamokv ring " +
        "recover --help`";
}

function findLostMember(
  pod: string,
  unresponsive: readonly string[],
  witnesses: readonly NodeView[],
): string | undefined {
  for (const id of unresponsive) {
    const peerEntries = witnesses.flatMap(({ report }) =>
      report!.members.filter((member) => member.id === id),
    );
    if (peerEntries.some(({ reachable }) => reachable)) continue;
    if (peerEntries.some(({ address }) => address.startsWith(`${pod}.`))) return id;
  }
  return undefined;
}

/**
 * Identifies the lost member by elimination, for when no node remembers its address, as after a power outage.
 * This requires that every pod with a volume responds, exactly one member is missing and it is in the same zone, and no other
 * volume exists on which that member could come back. New nodes are all empty, so the first one in the zone will do.
 */
function inferLostMember(
  unresponsive: readonly string[],
  {
    observed,
    nodes,
    ring,
    zone,
  }: { observed: ObservedState; nodes: readonly NodeView[]; ring: AdminRing; zone: string },
): string | undefined {
  const [id, ...others] = unresponsive;
  if (id === undefined || others.length > 0 || lastKnownPods(nodes, id).length > 0) return undefined;
  if (ring.members.find((member) => member.id === id)!.zone !== zone) return undefined;
  // A pod that never got a volume, as in a misspelled zone, is removed only once this member is back.
  const mayBeMember = ({ report, claim }: NodeView): boolean =>
    report === undefined && (claim === undefined || !isUnbound(claim));
  if (ring.change !== null || nodes.some(mayBeMember)) return undefined;
  const pods = new Set(nodes.map(({ pod }) => claimName(pod)));
  const mayComeBack = observed.claims.some((claim) => {
    const name = claim.metadata!.name!;
    return (
      isNodeClaim(name, observed) && !pods.has(name) && !isUnbound(claim) && !isDecommissioned(claim, ring)
    );
  });
  return mayComeBack ? undefined : id;
}
