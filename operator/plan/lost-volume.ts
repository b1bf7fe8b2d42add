import type { AdminRing } from "../../node/contract/admin-types.ts";
import { LOST_CLAIM } from "../api/v1alpha1/annotations.ts";
import { claimName } from "../desired/names.ts";
import { latestRing } from "../observe/latest-ring.ts";
import { podAt, type StandingNode, standings } from "../observe/node-standing.ts";
import { type NodeView, whyUnwell } from "../observe/node-view.ts";
import type { ObservedState } from "../observe/observed-state.ts";
import {
  decisionRequired,
  discardVolumesCommand,
  hasSingleReplica,
  whyNotReplicated,
} from "./data-safety.ts";
import type { Step } from "./step.ts";

/**
 * A node whose volume is lost with its host gets a fresh one. Its old pod cannot be scheduled anywhere, and
 * the new one comes back empty. If the node is a member, it takes its place again (identity.ts) and its
 * co-owners fill it. If not, it is a spare like any new node.
 *
 * A volume counts as lost if it can live only on hosts that Kubernetes no longer knows, or if a person marked
 * its claim. The disk may still be intact, so the claim is deleted only on evidence that others hold its data:
 *
 * - All other members respond and serve the same ring, and none of them reaches the node.
 * - Every acknowledged write has another replica.
 * - No ring change is under way, or it cannot end without this node.
 *
 * One volume at a time. If no node reports a ring, there is no evidence (see formation.ts).
 */
export function lostVolumeStep(observed: ObservedState, nodes: readonly NodeView[]): Step | undefined {
  const lost = nodes.find((node) => isLost(observed, node));
  const ring = latestRing(nodes);
  if (lost?.claim === undefined || ring === undefined) return undefined;
  if (ring.change !== null && !isChangeStuck(observed, standings(nodes, ring), ring)) return undefined;
  const why = whyLost(observed, lost)!;
  const isGoing = lost.claim.metadata?.deletionTimestamp !== undefined;
  if (isGoing && (lost.object === undefined || lost.isTerminating)) return undefined;
  const decision = decisionOn(lost, { observed, nodes, ring });
  if (decision !== undefined) return decisionRequired(`${lost.pod}: ${why}. You must decide: ${decision}`);
  const obstacle = obstacleTo(lost, nodes, ring);
  if (obstacle !== undefined) {
    const message = `${lost.pod}: ${why}. Before it gets a new one, ${obstacle}`;
    return { kind: "wait", reason: "WaitingForNodes", message, afterMs: 2_000 };
  }
  const { name, uid, resourceVersion } = lost.claim.metadata!;
  return {
    kind: "replace_volume",
    pod: lost.pod,
    podUid: lost.object?.metadata?.uid,
    claim: name!,
    claimUid: uid!,
    claimVersion: resourceVersion!,
    reason: "VolumeReplacing",
    message: `${lost.pod} gets a new volume: ${why}`,
    operation: { type: "Return", node: lost.pod, phase: "volume", message: why },
    event: { type: "Warning", reason: "VolumeReplaced" },
  };
}

/** A node that responds has its volume, whatever Kubernetes or an annotation says. */
export function isLost(observed: ObservedState, node: NodeView): boolean {
  return node.report === undefined && whyLost(observed, node) !== undefined;
}

/** Undefined if the volume is not lost. */
export function whyLost({ lostClaims = [] }: ObservedState, node: NodeView): string | undefined {
  const name = node.claim?.metadata?.name;
  if (name === undefined) return undefined;
  if (isMarkedLost(node)) return `claim ${name} is marked as lost`;
  return lostClaims.includes(name) ? `the volume of claim ${name} is lost with its host` : undefined;
}

/**
 * Whether the ring change under way waits for members whose volumes are lost. The flip needs N−W+1 of the
 * previous owners of each partition, and the end N−R+1 (docs/explanation/ring.md). A joining node does not
 * count. When members leave, each one that stays may gain partitions. So it counts as needed for the flip.
 */
export function isChangeStuck(
  observed: ObservedState,
  placed: readonly StandingNode[],
  { change, members }: AdminRing,
): boolean {
  const { readQuorum, writeQuorum } = observed.cluster.spec.replication;
  const owners = members.filter(({ state }) => state !== "joining").map(({ id }) => id);
  const lost = placed.filter(({ node, id }) => owners.includes(id ?? "") && isLost(observed, node));
  const isStaying = ({ id }: StandingNode): boolean =>
    members.some((member) => member.id === id && member.state === "active");
  if (change?.type === "leave" && change.phase === "transfer" && lost.some(isStaying)) return true;
  return lost.length >= (change?.phase === "flipped" ? readQuorum : writeQuorum);
}

const SEE_TWO_LOST = 'See "Two volumes are lost" in docs/how-to/operate-in-kubernetes.md';

/** The choice that an administrator has if replacing the volume may lose data. Undefined if it cannot. */
function decisionOn(
  lost: NodeView,
  { observed, nodes, ring }: { observed: ObservedState; nodes: readonly NodeView[]; ring: AdminRing },
): string | undefined {
  const choice = "Bring its host back, or give that data up with";
  if (hasSingleReplica(ring))
    return `there is no other replica of its data. ${choice} ${discardVolumesCommand(observed, [lost.pod])}`;
  const lostToo = standings(nodes, ring).find(
    ({ node, standing }) => node !== lost && standing === "member" && isLost(observed, node),
  );
  if (lostToo !== undefined)
    return `${lostToo.node.pod} is lost too, so some keys may be lost unless a host returns. ${SEE_TWO_LOST}`;
  const { metadata, spec } = observed.cluster;
  if (spec.replication.writeQuorum < 2 && !isMarkedLost(lost)) {
    const mark = `kubectl -n ${metadata.namespace} annotate pvc ${claimName(lost.pod)} ${LOST_CLAIM}=true`;
    return `writeQuorum is 1, so its latest writes may have no other replica. ${choice} \`${mark}\``;
  }
  return undefined;
}

function isMarkedLost({ claim }: NodeView): boolean {
  return claim?.metadata?.annotations?.[LOST_CLAIM] === "true";
}

/** What must happen first, as a clause. Undefined if the step may be taken. */
function obstacleTo(lost: NodeView, nodes: readonly NodeView[], ring: AdminRing): string | undefined {
  // The operator has cancelled its own change before (plan/size.ts). One that has flipped needs the node.
  if (ring.change?.phase === "transfer")
    return `you must cancel ring change ${ring.change.changeId}, which waits for it: \`dynamokv ring cancel\``;
  for (const { node, standing } of standings(nodes, ring)) {
    if (node === lost || standing !== "member") continue;
    const { state } = node.report?.status ?? {};
    // Such a node waits for its co-owners. If it waits for the lost one, it never serves by itself.
    if (state === "recovering" || state === "obsolete")
      return `${node.pod} must serve: ${whyUnwell(node)}. It may need ${lost.pod} for that. If it gets no further, you must decide: some keys may be lost. ${SEE_TWO_LOST}`;
    // A node whose disk is full can still give copies away.
    if (node.report === undefined || (state !== "serving" && state !== "read_only"))
      return `${node.pod} must serve: ${whyUnwell(node)}`;
    if (node.report.ring!.hash !== ring.hash) return `${node.pod} must receive ring epoch ${ring.epoch}`;
    if (node.report.members.some((other) => other.reachable && podAt(other) === lost.pod))
      return `the old node must be gone, but ${node.pod} still reaches it`;
  }
  return whyNotReplicated(lost, nodes, ring);
}
