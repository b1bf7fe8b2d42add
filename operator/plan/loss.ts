import type { AdminRing } from "../../common/api/admin.ts";
import { KEEP_APPLICATIONS_AWAY } from "../../common/api/health.ts";
import { LAYOUT_ANNOTATION } from "../api/v1beta1/annotations.ts";
import {
  forgottenIds,
  hasConfirmedRing,
  knownPods,
  latestRing,
  peerReplicas,
  readOwners,
  resolveMemberships,
  respondingIds,
  survivors,
} from "../observe/members.ts";
import {
  describeUnhealthy,
  isDecommissioned,
  isLongDown,
  mayHoldData,
  nodesInService,
  type NodeView,
  type ObservedState,
  quorumsInUse,
} from "../observe/state.ts";
import { claimName, podNames } from "../resources/metadata.ts";
import { decisionRequired, execCommand, hasSingleReplica, markLostCommand } from "./data-safety.ts";
import type { Step } from "./step.ts";
import { isLost, isNodeClaim, mayHaveOnlyCopy, replaceVolumeStep, revertPlacementStep } from "./volumes.ts";

/**
 * What becomes of the nodes whose volumes are gone:
 *
 * - One member gets a new volume (volumes.ts) and rejoins under its ID (identity.ts), because the others have its data.
 * - If acknowledged writes may be gone too, the status has the `dynamokv ring forget` for an administrator to run. The
 *   operator then replaces the volumes of the forgotten members, and the members themselves (scale.ts).
 * - A departed node whose volume is destroyed has nothing left to hand off, so the operator forgets it.
 */

/** A member or a departed node that does not respond. Forgotten members are left out. */
export interface AbsentNode {
  readonly id: string;
  /**
   * `destroyed`: no volume could be its own. `lost`: every volume that could be counts as lost.
   * `down`: it may come back.
   */
  readonly fate: "destroyed" | "lost" | "down";
  /** Undefined for a departed node. */
  readonly member: AdminRing["members"][number] | undefined;
  /** Where it last ran. Undefined if no node remembers. */
  readonly pod: string | undefined;
  /** The nodes whose volumes could be its own. */
  readonly candidates: readonly NodeView[];
}

export function findAbsentNodes(
  observed: ObservedState,
  nodes: readonly NodeView[],
  ring: AdminRing,
): readonly AbsentNode[] {
  const responding = respondingIds(nodes);
  const ids = [...survivors(ring).map(({ id }) => id), ...ring.departed].filter((id) => !responding.has(id));
  if (ids.length === 0) return [];
  const volumes = unidentifiedVolumes(observed, nodes, ring);
  const members = resolveMemberships(nodes, ring).filter(({ membership }) => membership === "member");
  return ids.map((id) => {
    const member = ring.members.find((each) => each.id === id);
    const located = members.filter((each) => each.id === id).map(({ node }) => node.pod);
    const pods = [...located, ...knownPods(nodes, ring, id)];
    const isOfOtherMember = (pod: string): boolean =>
      (member === undefined || pods.length === 0) && members.some(({ node }) => node.pod === pod);
    const possible = volumes.filter(
      (pod) => (pods.length === 0 || pods.includes(pod)) && !isOfOtherMember(pod),
    );
    const candidates = nodes.filter(({ pod }) => possible.includes(pod));
    const isReached = nodes.some(({ report }) =>
      report?.members.some((peer) => peer.id === id && peer.reachable),
    );
    const mayComeBack =
      isReached || candidates.filter((node) => isLost(observed, node)).length < possible.length;
    const fate = mayComeBack ? "down" : possible.length === 0 ? "destroyed" : "lost";
    return { id, fate, member, pod: pods[0], candidates };
  });
}

/** The pods, existing or not, whose volumes may hold data and are not identified by a responding node. */
function unidentifiedVolumes(observed: ObservedState, nodes: readonly NodeView[], ring: AdminRing): string[] {
  // The operator does not see a PVC that lacks its labels, or that is newer than its cache.
  const silent = nodes.filter(({ report, claim }) => report === undefined && (!claim || mayHoldData(claim)));
  const unmounted = observed.claims.filter(
    (claim) =>
      isNodeClaim(claim.metadata!.name!, observed) &&
      !nodes.some((node) => node.claim === claim) &&
      mayHoldData(claim) &&
      !isDecommissioned(claim, ring),
  );
  return [
    ...silent.map(({ pod }) => pod),
    ...unmounted.map(({ metadata }) => metadata!.name!.slice(claimName("").length)),
  ];
}

/**
 * Replaces the volume of a forgotten member, even if its host has come back, because its node never serves again.
 *
 * A pod that does not respond may already run the member's successor. So its volume is replaced only if it is lost or
 * has had a ring, and if no other node that the ring lists can be on it.
 */
export function forgottenVolumeStep(observed: ObservedState, nodes: readonly NodeView[]): Step | undefined {
  const ring = latestRing(nodes);
  if (ring === undefined || forgottenIds(ring).length === 0) return undefined;
  const forgotten = resolveMemberships(nodes, ring).find(({ node, id, mayHoldData: isNeeded }) => {
    const { claim, object } = node;
    // A pod on a dead host keeps its PVC until it is deleted by force.
    const isPodGone = object === undefined || object.metadata?.deletionGracePeriodSeconds === 0;
    if (claim === undefined || (claim.metadata?.deletionTimestamp !== undefined && isPodGone)) return false;
    if (node.report !== undefined) return forgottenIds(ring).includes(id!);
    return (
      !isNeeded && (isLost(observed, node) || claim.metadata?.annotations?.[LAYOUT_ANNOTATION] !== undefined)
    );
  });
  return forgotten && replaceVolumeStep(forgotten.node, "its node was forgotten");
}

/**
 * Forgets the departed nodes whose volumes are destroyed. Rollouts, moves and tombstone GC would
 * otherwise wait for them.
 */
export function forgetDepartedStep(observed: ObservedState, nodes: readonly NodeView[]): Step | undefined {
  const ring = latestRing(nodes);
  if (ring === undefined || ring.departed.length === 0 || !hasConfirmedRing(nodes, ring)) return undefined;
  const ids = findAbsentNodes(observed, nodes, ring)
    .filter(({ member, fate }) => member === undefined && fate === "destroyed")
    .map(({ id }) => id);
  if (ids.length === 0) return undefined;
  return {
    kind: "forget_nodes",
    via: pickMember(nodes, ring)!.pod,
    generation: ring.generation,
    epoch: ring.epoch,
    nodes: ids,
    reason: "Decommissioning",
    message: `forgetting ${ids.join(", ")}, which left the ring and whose volume no longer exists`,
    event: { type: "Normal", reason: "NodeForgotten" },
  };
}

/** A member that responds with this ring, and if possible one that reaches others. */
export function pickMember(nodes: readonly NodeView[], ring: AdminRing): NodeView | undefined {
  const members = nodes.filter(
    ({ report }) =>
      report?.ring?.hash === ring.hash && survivors(ring).some(({ id }) => id === report.status.node.id),
  );
  return nodesInService(members)[0];
}

/** Asks an administrator to forget the nodes whose volumes are gone, unless the operator can do without that. */
export function lossDecisionStep(observed: ObservedState, nodes: readonly NodeView[]): Step | undefined {
  const ring = latestRing(nodes);
  if (ring === undefined) return undefined;
  const absent = findAbsentNodes(observed, nodes, ring);
  const gone = absent.filter(({ fate, member }) => fate === "lost" || (fate === "destroyed" && member));
  if (!needsDecision(gone, { observed, nodes, ring })) return undefined;
  const names = gone.map(({ id, pod }) => pod ?? `node ${id}`).toSorted();
  const problem = `${names.join(", ")} lost ${gone.length === 1 ? "its volume" : "their volumes"}`;
  const down = absent.find(({ fate, member }) => fate === "down" && member !== undefined);
  const via = pickMember(nodes, ring);
  if (down !== undefined || via === undefined)
    return revertPlacementStep(observed, nodes) ?? awaitOthersStep(problem, down, observed);
  const ids = gone.map(({ id }) => id);
  const mayReturn = gone.some(({ fate }) => fate === "lost");
  const command = execCommand(observed, via.pod, `ring forget ${ids.join(" ")} --yes`);
  return (
    revertPlacementStep(observed, nodes) ??
    decisionRequired(
      `${problem}. ${predictLoss(ids, { observed, nodes, ring })} You must decide: ` +
        `${mayReturn ? "bring back their hosts and volumes, or " : ""}go on without that data by running ${command}. ` +
        `The operator then ${mayReturn ? "deletes those volumes and " : ""}replaces the nodes. ` +
        "See docs/recovery.md",
    )
  );
}

interface Situation {
  readonly observed: ObservedState;
  readonly nodes: readonly NodeView[];
  readonly ring: AdminRing;
}

/** Whether acknowledged writes may be lost with the `gone` nodes, or no new node could take the place of one. */
function needsDecision(gone: readonly AbsentNode[], { observed, nodes, ring }: Situation): boolean {
  // Until the cutover, a joining node has only copies.
  const holders = gone.filter(
    ({ member }) => member?.state !== "joining" || ring.change?.phase !== "transfer",
  );
  const [only] = holders;
  if (only === undefined) return false;
  if (holders.length + forgottenIds(ring).length > 1 || hasSingleReplica(ring)) return true;
  if (only.candidates.some((node) => mayHaveOnlyCopy(observed, node, ring))) return true;
  if (refillingIds(nodes).some((id) => peerReplicas(ring, id).has(only.id))) return true;
  const hasAllPods = podNames(observed.cluster).every((pod) => nodes.some((node) => node.pod === pod));
  const mayRejoin = ({ report }: NodeView): boolean =>
    report === undefined || (report.ring === undefined && report.status.node.zone === only.member?.zone);
  return ring.change === null && hasAllPods && !nodes.some(mayRejoin);
}

function refillingIds(nodes: readonly NodeView[]): string[] {
  return nodes.flatMap(({ report }) =>
    report !== undefined && ["recovering", "stale"].includes(report.status.state)
      ? report.status.node.id
      : [],
  );
}

/** Waits for the members that are down. They determine what is lost, and without a majority `ring forget` needs them. */
function awaitOthersStep(problem: string, down: AbsentNode | undefined, observed: ObservedState): Step {
  const node = down?.candidates.find((each) => !isLost(observed, each));
  const message = `${problem}. Before you can decide how to go on, the other members must respond`;
  if (node === undefined || (node.problem?.reason !== "HostNotReady" && !isLongDown(node, observed)))
    return { kind: "wait", reason: "WaitingForNodes", message, afterMs: 2_000 };
  return decisionRequired(
    `${message}. ${node.pod}: ${describeUnhealthy(node)}. If its volume is lost too, run ` +
      markLostCommand(observed, node.pod),
  );
}

/**
 * Predicts the loss as `ring forget` does (node/core/reconfig/forget.ts), but counts a node that is being refilled as
 * empty, because only the nodes know its progress.
 */
function predictLoss(ids: readonly string[], { observed, nodes, ring }: Situation): string {
  const w = Math.min(...quorumsInUse(observed, nodes).map(({ writeQuorum }) => writeQuorum));
  const [forgotten, refilling] = [[...ids, ...forgottenIds(ring)], refillingIds(nodes)];
  const isGone = (id: string): boolean => forgotten.includes(id) || refilling.includes(id);
  const affected = readOwners(ring).filter((owners) => owners.some((id) => forgotten.includes(id)));
  const lost = affected.filter((owners) => owners.every(isGone)).length;
  const incomplete = affected.filter(
    (owners) => !owners.every(isGone) && owners.filter(isGone).length >= w,
  ).length;
  if (lost + incomplete === 0)
    return (
      "Every partition has enough surviving owners, but writes that only these nodes took, " +
      "as in a zone that was cut off, are lost."
    );
  const bound = refilling.length > 0 ? "up to " : "";
  return (
    `Of ${ring.parameters.partitions} partitions, ${bound}${lost} have no surviving owner, and ${bound}${incomplete} ` +
    `may lack their latest writes.${lost > 0 ? ` ${KEEP_APPLICATIONS_AWAY}` : ""}`
  );
}
