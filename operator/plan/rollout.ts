import type { AdminRing, NodeState } from "../../common/api/admin.ts";
import { latestRing, readOwners, standings } from "../observe/members.ts";
import {
  isRunning,
  type NodeView,
  notedNode,
  type ObservedState,
  unreadySince,
  whyUnwell,
} from "../observe/state.ts";
import { hasSingleReplica, isKnownEmpty, whyNotReplicated } from "./data-safety.ts";
import { outdatedNodes } from "./pods.ts";
import type { Step } from "./step.ts";
import { isVolumeGoing } from "./volumes.ts";

/**
 * Rolling updates: replaces outdated pods one at a time.
 *
 * Broken pods are replaced first and without waiting. They serve no clients, and waiting for them to become
 * healthy would block the rollout that may fix them.
 *
 * Any other pod is replaced only if the other nodes are serving, agree on the ring and are not missing data
 * that this one may have, so a key is never short of more than one replica. A problem with the pod itself
 * does not block its replacement, because the new template may be the fix.
 */


export function rolloutStep(observed: ObservedState, nodes: readonly NodeView[]): Step | undefined {
  const outdated = outdatedNodes(observed, nodes);
  const [first] = outdated;
  const ring = latestRing(nodes);
  if (first === undefined || ring === undefined) return undefined;
  if (hasSingleReplica(ring) && outdated.some(isVolumeGoing)) {
    const message = `the claim of ${outdated.find(isVolumeGoing)!.pod} was deleted, so its volume goes with its pod. There is no other copy. Copy the data to another cluster, then delete the pod yourself`;
    return waiting(message, 10_000);
  }
  if (nodes.length === 1 && !isVolumeGoing(first)) return restart(first, "delete", outdated);
  const keepers = nodesWithCopies(nodes, ring);
  const obstacle = (node: NodeView): string | undefined => {
    const risk = isVolumeGoing(node) ? whyNotReplicated(node, nodes, ring) : undefined;
    return risk === undefined ? obstacleTo(node, keepers) : `Its volume goes with it, so ${risk}`;
  };
  const next = outdated.find((node) => obstacle(node) === undefined);
  if (next !== undefined) return restart(next, "evict", outdated);
  return waiting(`${first.pod} is replaced later. ${obstacle(first)}`, 1_000);
}

/**
 * Replaces a broken outdated pod. This precedes every step that waits for pods, including bootstrap and ring
 * changes. A pod is skipped if its volume may hold data and would be deleted with it, because the other nodes
 * must first be able to repopulate a new volume.
 */
export function brokenPodStep(observed: ObservedState, nodes: readonly NodeView[]): Step | undefined {
  const mayHaveData = (node: NodeView): boolean => latestRing(nodes) !== undefined || !isKnownEmpty(node);
  const outdated = outdatedNodes(observed, nodes);
  const broken = outdated.find(
    (node) => isBroken(node, observed.recently) && !(isVolumeGoing(node) && mayHaveData(node)),
  );
  return broken === undefined ? undefined : restart(broken, "delete", outdated);
}

/** States in which a node serves its peers, even if its pod is not ready. */
const TAKES_PART: readonly NodeState[] = ["serving", "recovering", "read_only"];

/** A running node that has been unresponsive only briefly may just be busy. */
function isBroken(node: NodeView, recently: string): boolean {
  const { isReady, report, object } = node;
  if (isReady || object === undefined) return false;
  if (report !== undefined) return !TAKES_PART.includes(report.status.state);
  return !isRunning(node) || unreadySince(object) <= recently;
}

/**
 * Members, and departed nodes that are still handing off data. Excludes unjoined nodes and departed nodes
 * that do not respond.
 */
function nodesWithCopies(nodes: readonly NodeView[], ring: AdminRing): readonly NodeView[] {
  const placed = standings(nodes, ring);
  const areAllKnown = placed.filter(({ standing }) => standing === "member").length === ring.members.length;
  const keepers = placed.filter(({ node: { claim }, id, standing, mayKeepCopies }) => {
    if (standing === "left") return claim === undefined || notedNode(claim) !== id;
    return standing === "member" || (mayKeepCopies && !areAllKnown);
  });
  return keepers.map(({ node }) => node);
}

/** Why this node cannot be restarted now, as a sentence. Undefined if it can. */
function obstacleTo(leaving: NodeView, keepers: readonly NodeView[]): string | undefined {
  const others = keepers.filter((node) => node !== leaving);
  for (const node of others) {
    const { pod, isTerminating, isReady, report, silence } = node;
    if (isTerminating || node.object === undefined) return `${pod} is being replaced`;
    // A node that has left only hands off data. Its hints are checked below.
    if (report?.status.state === "left") continue;
    // Two pods that are both not ready must not wait for each other.
    if (!isReady && leaving.isReady) return `${pod} must be ready first: ${whyUnwell(node)}`;
    if (report === undefined) return `${pod} must answer first: ${silence}`;
    if (report.status.state !== "serving") return `${pod} must serve first: ${whyUnwell(node)}`;
  }
  if (leaving.report === undefined && others.some((node) => uptimeOf(node) < SETTLED_SECONDS))
    return `${leaving.pod} does not answer, and may have writes for nodes that started a moment ago`;
  const members = others.filter(({ report }) => report!.status.state !== "left");
  const hashes = new Set(members.map(({ report }) => report!.status.ring.hash));
  if (hashes.size > 1) return "The other nodes do not have the same ring yet";
  const answering = keepers.filter(({ report }) => report !== undefined);
  for (const { pod, report } of answering) {
    const { count, pending } = report!.status.hints;
    const toOthers = count - (pending[leaving.report?.status.node.id ?? ""] ?? 0);
    if (toOthers > 0) return `${pod} still delivers ${toOthers} writes that other nodes missed`;
  }
  return unequalTo(leaving, answering);
}

/**
 * After this much uptime a node is assumed to have received its hints, even from a node that does not respond
 * to the operator.
 */
const SETTLED_SECONDS = 300;

/**
 * Every node except the one to be restarted must have completed an anti-entropy exchange with each
 * longer-running peer replica since it started. If two nodes started in the same second, either can count as
 * the older one.
 */
function unequalTo(leaving: NodeView, nodes: readonly NodeView[]): string | undefined {
  const ring = latestRing(nodes);
  if (ring === undefined) return undefined;
  const replicaSets = readOwners(ring);
  for (const node of nodes.filter((each) => each !== leaving)) {
    const seconds = uptimeOf(node);
    // Anti-entropy runs only between nodes that share a partition.
    const peers = new Set(replicaSets.filter((owners) => owners.includes(idOf(node))).flat());
    const older = nodes.filter(
      (other) => other !== node && peers.has(idOf(other)) && uptimeOf(other) >= seconds,
    );
    for (const other of older) {
      const isTold =
        isComparedSince(node, other) || (uptimeOf(other) === seconds && isComparedSince(other, node));
      if (!isTold)
        return `${node.pod} started ${seconds} s ago and has not compared its keys with ${other.pod} yet`;
    }
  }
  return undefined;
}

/**
 * Whether the two nodes have completed an exchange since `node` started. If `node` itself reports them in
 * sync, that exchange must have happened since its start. If it had to repair something, the older node must
 * report an exchange instead. The older node's report alone is not enough: uptime has a resolution of one
 * second, so an exchange just after the start can appear to precede it.
 */
function isComparedSince(node: NodeView, older: NodeView): boolean {
  if (node.report!.status.antiEntropy.lastExchange[idOf(older)]?.outcome === "equal") return true;
  const exchange = older.report!.status.antiEntropy.lastExchange[idOf(node)];
  return exchange !== undefined && exchange.outcome !== "failed" && exchange.ageMs < uptimeOf(node) * 1_000;
}

function uptimeOf({ report }: NodeView): number {
  return report!.status.uptimeSeconds;
}

function idOf({ report }: NodeView): string {
  return report!.status.node.id;
}

function waiting(message: string, afterMs: number): Step {
  const operation = { type: "Rollout", message };
  return { kind: "wait", afterMs, reason: "WaitingForConvergence", message, operation };
}

function restart(
  { pod, object }: NodeView,
  how: "evict" | "delete",
  { length: outdated }: readonly NodeView[],
): Step {
  const { uid, resourceVersion } = object!.metadata!;
  return {
    kind: "restart_pod",
    pod,
    uid: uid!,
    resourceVersion: resourceVersion!,
    how,
    reason: "RollingUpdate",
    message: `${pod} is replaced, because it is out of date`,
    operation: { type: "Rollout", node: pod, message: `${outdated} to go` },
    event: { type: "Normal", reason: "NodeRestarted" },
  };
}
