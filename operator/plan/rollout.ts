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
 * Replaces pods of an old template, one after the other.
 *
 * Broken pods come first and without waiting. They serve no clients, and waiting for their health would block
 * the very rollout that may repair them.
 *
 * Any other pod is replaced only if the other nodes serve, agree about the ring, and lack nothing that this
 * one may have. So at any moment, a key has lost at most one copy. Trouble of the pod itself does not stop
 * its replacement: the new template may be the remedy.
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
 * Replaces broken pods of an old template. This comes before every step that waits for them, also before the
 * first ring and before a change of it. A pod stays if its volume would go with it and may have data: the
 * other nodes must be able to fill a fresh one.
 */
export function brokenPodStep(observed: ObservedState, nodes: readonly NodeView[]): Step | undefined {
  const mayHaveData = (node: NodeView): boolean => latestRing(nodes) !== undefined || !isKnownEmpty(node);
  const outdated = outdatedNodes(observed, nodes);
  const broken = outdated.find(
    (node) => isBroken(node, observed.recently) && !(isVolumeGoing(node) && mayHaveData(node)),
  );
  return broken === undefined ? undefined : restart(broken, "delete", outdated);
}

/** States in which a node reads and writes for others, whatever the rest of its pod does. */
const TAKES_PART: readonly NodeState[] = ["serving", "recovering", "read_only"];

/** A node that runs and has been silent only for a moment may just be busy. */
function isBroken(node: NodeView, recently: string): boolean {
  const { isReady, report, object } = node;
  if (isReady || object === undefined) return false;
  if (report !== undefined) return !TAKES_PART.includes(report.status.state);
  return !isRunning(node) || unreadySince(object) <= recently;
}

/**
 * Members, and nodes that have left and still hand over. Nodes that have yet to join are left out, and so are
 * silent ones that have left.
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

/** Why this node may not be taken away now, as a sentence. Undefined if it may. */
function obstacleTo(leaving: NodeView, keepers: readonly NodeView[]): string | undefined {
  const others = keepers.filter((node) => node !== leaving);
  for (const node of others) {
    const { pod, isTerminating, isReady, report, silence } = node;
    if (isTerminating || node.object === undefined) return `${pod} is being replaced`;
    // It only hands over. Its hints count below.
    if (report?.status.state === "left") continue;
    // If clients are sent to neither of two nodes, neither waits for the other.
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
 * A node that has run for this long has received its hints, even from a node that does not answer the
 * operator.
 */
const SETTLED_SECONDS = 300;

/**
 * Every node except the leaving one must have been compared with each older co-owner since it started. If two
 * nodes started in the same second, either may count as the older one.
 */
function unequalTo(leaving: NodeView, nodes: readonly NodeView[]): string | undefined {
  const ring = latestRing(nodes);
  if (ring === undefined) return undefined;
  const replicaSets = readOwners(ring);
  for (const node of nodes.filter((each) => each !== leaving)) {
    const seconds = uptimeOf(node);
    // Nodes compare their keys only with the nodes that they share a partition with.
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
 * Whether the two were compared since `node` started. If `node` itself found all equal, that was since then.
 * If it had to repair something, the older one must report a comparison. That report alone would not do: the
 * uptime is in whole seconds, so a comparison soon after the start can seem to have been before it.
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
