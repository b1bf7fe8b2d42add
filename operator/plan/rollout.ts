import type { AdminRing, NodeState } from "../../common/api/admin.ts";
import { RESTARTED_AT, SELECTED_HOST } from "../api/v1beta1/annotations.ts";
import { latestRing, peerReplicas, readOwners, resolveMemberships } from "../observe/members.ts";
import { isPastSettling } from "../observe/pod-problems.ts";
import {
  describeFault,
  isIsolated,
  isRunning,
  isUnbound,
  type NodeView,
  decommissionedNodeId,
  type ObservedState,
  quorumsInUse,
  statefulSetOf,
  unreadySince,
  describeUnhealthy,
} from "../observe/state.ts";
import { ordinalIn } from "../resources/metadata.ts";
import { hasVolume, overdueOrdinals } from "../resources/placement.ts";
import { isSpreadRequired, requiredHosts } from "../resources/spread.ts";
import { findTemplateBlocker, findTrial, hasProvenTemplate } from "./canary.ts";
import { hasSingleReplica, isKnownEmpty, explainReplicationRisk } from "./data-safety.ts";
import { isOutdated, outdatedNodes } from "./pods.ts";
import type { ObservedPod, Step } from "./step.ts";
import { explainHeldInPlace, findStranding, isVolumeTerminating, needsRemount } from "./volumes.ts";

/**
 * Rolling updates: replaces outdated pods a zone at a time if the ring allows it, and otherwise one at a time.
 *
 * No pod but the canary is replaced until the new template has proved itself (canary.ts). Broken pods come first,
 * and wait for nothing else. They serve no clients, and waiting for them to become healthy would block the rollout
 * that may fix them.
 *
 * Other pods are replaced only if all remaining nodes are serving clients, agree on the ring and are not missing
 * data that these pods may have, so a key is never short of more than one replica. A problem with the pods
 * themselves does not block their replacement, because the new template may be the fix.
 */

export function rolloutStep(observed: ObservedState, nodes: readonly NodeView[]): Step | undefined {
  const outdated = restartableNodes(observed, nodes);
  const [first] = outdated;
  const ring = latestRing(nodes);
  if (first === undefined || ring === undefined) return undefined;
  if (hasSingleReplica(ring) && outdated.some(isVolumeTerminating)) {
    const message =
      `the PVC of ${outdated.find(isVolumeTerminating)!.pod} was deleted, so restarting the pod would delete ` +
      "its volume. There is no other replica. Copy the data to another cluster, then delete the pod " +
      "manually";
    return waitStep(message, 10_000);
  }
  const trial = findTrial(observed, nodes);
  const dataNodes = nodesWithData(nodes, ring);
  const zone = (trial === undefined ? findZoneGroups(observed, nodes, ring) : []).find(
    (group) =>
      group.every((node) => findTemplateBlocker(node, trial, observed) === undefined) &&
      findRestartBlocker(group, dataNodes, { keepsVolume: true }) === undefined,
  );
  if (zone !== undefined) return restartStep(zone, "evict", outdated);
  const isAlone = nodes.length === 1 && !isVolumeTerminating(first);
  const blocker = (node: NodeView): string | undefined => {
    const risk = isVolumeTerminating(node) ? explainReplicationRisk(node, nodes, ring) : undefined;
    if (risk !== undefined) return `Its volume will be deleted with it, so ${risk}`;
    return (
      (isAlone
        ? undefined
        : findRestartBlocker([node], dataNodes, { keepsVolume: !isVolumeTerminating(node) })) ??
      findTemplateBlocker(node, trial, observed)
    );
  };
  const next = outdated.find((node) => blocker(node) === undefined);
  if (next !== undefined) return restartStep([next], isAlone ? "delete" : "evict", outdated);
  return waitStep(`waiting to restart ${first.pod}. ${blocker(first)}`, 1_000);
}

/**
 * A stranded pod gets the new template together with a new volume (migration.ts), and a node that is opening its
 * storage gets it afterwards.
 */
function restartableNodes(observed: ObservedState, nodes: readonly NodeView[]): readonly NodeView[] {
  return outdatedNodes(observed, nodes).filter(
    (node) => findStranding(observed, node) === undefined && node.startupReason === undefined,
  );
}

/**
 * For each zone, the outdated members that may be down together, if any. Every partition must keep
 * all its owners but one, and these must be enough for its quorums and for a majority.
 */
function findZoneGroups(observed: ObservedState, nodes: readonly NodeView[], ring: AdminRing): NodeView[][] {
  const { members, change, parameters } = ring;
  // While data moves, a partition also depends on nodes other than its owners.
  if (change !== null || ring.departed.length > 0) return [];
  // A backup reports itself incomplete if several members are down, whichever partitions they own.
  if (observed.activeBackup !== undefined) return [];
  if (parameters.replicas < 3 || explainNoSpareReplica(observed, nodes, ring) !== undefined) return [];
  const zoneOf = ({ report }: NodeView) => members.find(({ id }) => id === report?.status.node.id)?.zone;
  const upToDate = nodes.filter((node) => zoneOf(node) !== undefined && !isOutdated(node, observed));
  // A bad template must cost only one working pod, so the first one goes alone.
  const candidates = restartableNodes(observed, nodes).filter(
    (node) =>
      !isVolumeTerminating(node) &&
      (describeFault(node) !== undefined || upToDate.some((other) => hasTriedUpdate(other, node, observed))),
  );
  const zones = [...new Set(members.map(({ zone }) => zone))].filter((zone) => zone !== "").toSorted();
  const replicaSets = readOwners(ring);
  return zones
    .map((zone) => candidates.filter((node) => zoneOf(node) === zone))
    .filter((group) => {
      const ids = new Set(group.map(idOf));
      const sharesPartition = replicaSets.some((owners) => owners.filter((id) => ids.has(id)).length > 1);
      return group.length > 0 && !sharesPartition && 2 * group.length < members.length;
    });
}

/**
 * Whether an up-to-date pod has been through the update that `outdated` is due for. After `kubectl rollout restart`
 * of one zone, the pods of the others are up to date without having restarted.
 */
function hasTriedUpdate({ object }: NodeView, outdated: NodeView, { statefulSets }: ObservedState): boolean {
  const set = statefulSets.find(({ metadata }) => metadata?.name === statefulSetOf(outdated.object!));
  const requested = set?.spec?.template.metadata?.annotations?.[RESTARTED_AT];
  const restarted = object?.metadata?.annotations?.[RESTARTED_AT];
  return requested === undefined || (restarted !== undefined && restarted >= requested);
}

/** Undefined if the quorums can do without one replica. */
export function explainNoSpareReplica(
  observed: ObservedState,
  nodes: readonly NodeView[],
  { parameters: { replicas } }: AdminRing,
): string | undefined {
  const { replication } = observed.cluster.spec;
  // A fallback node can complete W for a plain write, but not for a conditional one.
  const quorums = quorumsInUse(observed, nodes).find(
    ({ readQuorum, writeQuorum }) => Math.max(readQuorum, writeQuorum) >= replicas,
  );
  if (quorums === undefined) return undefined;
  if (quorums !== replication) return "some pods still use the previous quorums, which need every replica";
  return (
    `with R = ${quorums.readQuorum}, W = ${quorums.writeQuorum} and N = ${replicas}, requests fail while any ` +
    "node is down. Lower the quorums, or set disruptionBudget.enabled: false to accept that"
  );
}

/**
 * Replaces a broken outdated pod. This precedes every step that waits for pods, including bootstrap and ring
 * changes. A pod is skipped if its volume may hold data and would be deleted with it, because the other nodes
 * must first be able to repopulate a new volume.
 */
export function brokenPodStep(observed: ObservedState, nodes: readonly NodeView[]): Step | undefined {
  const mayHaveData = (node: NodeView): boolean => latestRing(nodes) !== undefined || !isKnownEmpty(node);
  const outdated = outdatedNodes(observed, nodes);
  const trial = findTrial(observed, nodes);
  // Whether the pod could not be scheduled again. A node that has left gets no new volume: it has data to hand off.
  const wouldStrand = (node: NodeView): boolean =>
    node.report?.status.state === "left"
      ? findStranding(observed, node) !== undefined
      : hasProvenTemplate(node, observed) && explainHeldInPlace(observed, node, nodes) !== undefined;
  const broken = outdated.find(
    (node) =>
      isBroken(node, observed.recentCutoff) &&
      !(isVolumeTerminating(node) && mayHaveData(node)) &&
      !wouldStrand(node) &&
      findTemplateBlocker(node, trial, observed) === undefined,
  );
  return broken === undefined ? undefined : restartStep([broken], "delete", outdated);
}

/**
 * Recreates a pod that cannot be scheduled, if it must spread over the hosts in another way than when it was created
 * (operator/resources/placement.ts). Its StatefulSet must already have the template for that.
 */
export function spreadStep(observed: ObservedState, nodes: readonly NodeView[]): Step | undefined {
  for (const node of nodes) {
    const { pod, object, problem } = node;
    if (problem?.reason !== "Unschedulable" || !isSpreadRequired(object) || isVolumeTerminating(node))
      continue;
    const purpose = explainSpreadChange(node, observed);
    if (purpose !== undefined)
      return { ...restartStep([node], "delete", [node]), message: `recreating ${pod} so that ${purpose}` };
  }
  return undefined;
}

/** What recreating the pod would achieve, as a clause. Undefined if it must be left alone. */
function explainSpreadChange({ pod, object, claim }: NodeView, observed: ObservedState): string | undefined {
  const name = statefulSetOf(object!)!;
  const template = observed.statefulSets.find(({ metadata }) => metadata?.name === name)?.spec?.template;
  if (!isSpreadRequired(template)) {
    const isStuck =
      hasVolume(object, claim) || overdueOrdinals(name, observed).includes(ordinalIn(name, pod)!);
    return isStuck && isPastSettling(object!.metadata?.creationTimestamp, observed.now)
      ? "it may share a host, because no other host can take it"
      : undefined;
  }
  const count = observed.hostCounts?.get(name);
  const hasHost =
    claim !== undefined && (!isUnbound(claim) || SELECTED_HOST in (claim.metadata!.annotations ?? {}));
  if (count === undefined || hasHost) return undefined;
  const [current, next] = [requiredHosts(object), requiredHosts(template)];
  if (next > current) return "it waits for the hosts that are starting";
  // A pod whose hosts have all started needs no change, because the scheduler is about to place it.
  const hasLostHost = next < current && count.accepting + count.starting < current;
  return hasLostHost ? "it no longer waits for a host that is not starting anymore" : undefined;
}

/**
 * Restarts a pod whose file system is expanded only when it is mounted. Full disks usually come together, and only
 * this step can cure them, so a read-only node does not wait for others to accept writes. It never returns a wait,
 * which would block the steps that follow.
 */
export function remountStep(observed: ObservedState, nodes: readonly NodeView[]): Step | undefined {
  const pending = nodes.filter((node) => needsRemount(node, observed) && node.startupReason === undefined);
  const ring = latestRing(nodes);
  const dataNodes = ring === undefined ? [] : nodesWithData(nodes, ring);
  const mayRestart = (node: NodeView): boolean => {
    if (nodes.length === 1 || isBroken(node, observed.recentCutoff)) return true;
    if (node.report?.status.state !== "read_only")
      return (
        ring?.change === null && findRestartBlocker([node], dataNodes, { keepsVolume: true }) === undefined
      );
    const others = dataNodes.filter((other) => other !== node && other.report?.status.state !== "left");
    const servesReads = ({ isReady, report }: NodeView): boolean =>
      isReady && ["serving", "read_only"].includes(report?.status.state ?? "");
    return others.every(servesReads) && findMissingConnection(others) === undefined;
  };
  const next = pending.find(mayRestart);
  if (next === undefined) return undefined;
  return {
    ...restartStep([next], nodes.length > 1 && next.isReady ? "evict" : "delete", pending),
    reason: "VolumeResizing",
    message: `restarting ${next.pod} because its file system is expanded only when it is mounted`,
    operation: { type: "VolumeResize", node: next.pod, message: `${pending.length} remaining` },
  };
}

/** States in which a node serves its peers, even if its pod is not ready. */
export const PARTICIPATING_STATES: readonly NodeState[] = ["serving", "recovering", "read_only"];

/** A running node that has been unresponsive only briefly may just be busy. */
function isBroken(node: NodeView, recentCutoff: string): boolean {
  const { isReady, report, object } = node;
  if (isReady || object === undefined || node.startupReason !== undefined) return false;
  if (report !== undefined) return !PARTICIPATING_STATES.includes(report.status.state);
  return !isRunning(node) || unreadySince(object) <= recentCutoff;
}

/**
 * Members, and departed nodes that are still handing off data. Excludes unjoined nodes and departed nodes
 * that do not respond.
 */
export function nodesWithData(nodes: readonly NodeView[], ring: AdminRing): readonly NodeView[] {
  const memberships = resolveMemberships(nodes, ring);
  const areAllKnown =
    memberships.filter(({ membership }) => membership === "member").length === ring.members.length;
  const dataNodes = memberships.filter(({ node: { claim }, id, membership, mayHoldData }) => {
    if (membership === "left") return claim === undefined || decommissionedNodeId(claim) !== id;
    return membership === "member" || (mayHoldData && !areAllKnown);
  });
  return dataNodes.map(({ node }) => node);
}

/**
 * Why the targets, which share no partition, cannot be restarted now, as a sentence. Undefined if they can. Without
 * targets, this checks that any one of the nodes could be restarted.
 */
export function findRestartBlocker(
  targets: readonly NodeView[],
  dataNodes: readonly NodeView[],
  { keepsVolume }: { readonly keepsVolume: boolean },
): string | undefined {
  const others = dataNodes.filter((node) => !targets.includes(node));
  const isTargetReady = targets.length === 0 || targets.some(({ isReady }) => isReady);
  const isTargetWorking =
    targets.length === 0 ||
    targets.some((node) => node.report !== undefined && describeFault(node) === undefined);
  for (const node of others) {
    const { pod, isTerminating, isReady, report, noReportReason } = node;
    if (isTerminating || node.object === undefined)
      return node.problem === undefined ? `${pod} is being replaced` : `${pod}: ${node.problem.message}`;
    // A node that has left only hands off data. Its hints are checked below.
    if (report?.status.state === "left") continue;
    // Two pods that are both not ready must not wait for each other.
    if (!isReady && isTargetReady) return `${pod} must be ready first: ${describeUnhealthy(node)}`;
    if (report === undefined) return `${pod} must respond first: ${noReportReason}`;
    if (report.status.state !== "serving") return `${pod} must be serving first: ${describeUnhealthy(node)}`;
  }
  const members = others.filter(({ report }) => report!.status.state !== "left");
  // Faults come second, because a node whose peers are all absent reports that it cannot reach them.
  for (const node of members) {
    const fault = isTargetWorking ? describeFault(node) : undefined;
    if (fault !== undefined) return `${node.pod} must be working first: ${fault}`;
    // The hints for this node would also reveal a stuck disk, but only after RECENT_HANDOFF_MS.
    if (hasStuckDisk(node) && !(targets.length > 0 && targets.every(hasStuckDisk)))
      return `${node.pod} must be working first: its disk is stuck. Run \`dynamokv doctor\``;
  }
  const silent = targets.find(({ report }) => report === undefined);
  if (silent !== undefined && others.some((node) => uptimeOf(node) < SETTLED_SECONDS))
    return `${silent.pod} is not responding and may hold hints for nodes that started recently`;
  const listed = latestRing(dataNodes)?.members.length ?? 0;
  if (targets.length > 0 && dataNodes.filter(({ report }) => report?.status.state !== "left").length < listed)
    return "A member of the ring has no pod with its data, and must be back first";
  const hashes = new Set(members.map(({ report }) => report!.status.ring.hash));
  if (hashes.size > 1) return "The other nodes do not agree on the ring yet";
  const disconnected = isTargetWorking ? findMissingConnection(members) : undefined;
  if (disconnected !== undefined) return disconnected;
  const responding = dataNodes.filter(({ report }) => report !== undefined);
  return findMissedWrites(targets, responding, { keepsVolume }) ?? findUnsyncedNode(targets, responding);
}

/** Three of the intervals at which a node delivers its hints, and confirms that it has none. */
const RECENT_HANDOFF_MS = 30_000;

/**
 * Describes hints that show that a node other than the targets is behind.
 *
 * A busy cluster is never without hints, because a hedged write leaves one for an owner that was merely slow. So
 * hints do not count if their holder has delivered all earlier ones recently, and after their owner started. That
 * leaves those from a restart, from an outage, and those that the owner does not accept.
 */
function findMissedWrites(
  targets: readonly NodeView[],
  responding: readonly NodeView[],
  { keepsVolume }: { readonly keepsVolume: boolean },
): string | undefined {
  const byId = new Map(responding.map((node) => [idOf(node), node]));
  for (const holder of responding) {
    const isTarget = targets.includes(holder);
    // An isolated node cannot deliver its hints until it is replaced, for example by a compatible version.
    // Neither can one whose disk is stuck.
    if (isTarget && keepsVolume && (isIsolated(holder) || hasStuckDisk(holder))) continue;
    const losesHints = isTarget && !keepsVolume;
    const { pending, handoffAgeMs } = holder.report!.status.hints;
    for (const [id, count] of Object.entries(pending)) {
      const owner = byId.get(id);
      if (count === 0 || (owner !== undefined && targets.includes(owner))) continue;
      const isCaughtUp =
        owner !== undefined &&
        (handoffAgeMs[id] ?? Infinity) < Math.min(uptimeOf(owner) * 1_000, RECENT_HANDOFF_MS);
      if (losesHints || !isCaughtUp)
        return `${holder.pod} still has ${count} hints to deliver to ${owner?.pod ?? `node ${id}`}`;
    }
  }
  return undefined;
}

/** Describes two of these responding nodes that are not connected. */
function findMissingConnection(nodes: readonly NodeView[]): string | undefined {
  for (const node of nodes) {
    const connected = new Set(node.report!.members.filter(({ reachable }) => reachable).map(({ id }) => id));
    const other = nodes.find((each) => each !== node && !connected.has(idOf(each)));
    if (other !== undefined) return `${node.pod} is not connected to ${other.pod}`;
  }
  return undefined;
}

/**
 * After this much uptime a node is assumed to have received its hints, even from a node that does not respond
 * to the operator.
 */
const SETTLED_SECONDS = 300;

/**
 * Every node except those to be restarted must have completed an anti-entropy exchange with each
 * longer-running peer replica since it started. If two nodes started in the same second, either can count as
 * the older one.
 */
function findUnsyncedNode(targets: readonly NodeView[], nodes: readonly NodeView[]): string | undefined {
  const ring = latestRing(nodes);
  if (ring === undefined) return undefined;
  const replicaSets = readOwners(ring);
  for (const node of nodes.filter((each) => !targets.includes(each))) {
    const seconds = uptimeOf(node);
    // Anti-entropy runs only between nodes that share a partition.
    const peers = new Set(replicaSets.filter((owners) => owners.includes(idOf(node))).flat());
    const older = nodes.filter(
      (other) => other !== node && peers.has(idOf(other)) && uptimeOf(other) >= seconds,
    );
    for (const other of older) {
      const isSynced =
        hasSyncedSinceStart(node, other) || (uptimeOf(other) === seconds && hasSyncedSinceStart(other, node));
      if (!isSynced)
        return `${node.pod} started ${seconds} s ago and has not completed anti-entropy with ${other.pod} yet`;
    }
  }
  return undefined;
}

/** Describes a peer replica that has not completed anti-entropy with `node` since the later of their starts. */
export function findUnsyncedPeer(
  node: NodeView,
  nodes: readonly NodeView[],
  ring: AdminRing,
): string | undefined {
  const peers = peerReplicas(ring, idOf(node));
  const unsynced = nodes.find((other) => {
    if (!peers.has(idOf(other))) return false;
    return !(
      (uptimeOf(node) <= uptimeOf(other) && hasSyncedSinceStart(node, other)) ||
      (uptimeOf(other) <= uptimeOf(node) && hasSyncedSinceStart(other, node))
    );
  });
  return unsynced && `${node.pod} has not completed anti-entropy with ${unsynced.pod} yet`;
}

/**
 * Whether the two nodes have completed an exchange since `node` started. If `node` itself reports them in
 * sync, that exchange must have happened since its start. If it had to repair something, the older node must
 * report an exchange instead. The older node's report alone is not enough: uptime has a resolution of one
 * second, so an exchange just after the start can appear to precede it.
 */
function hasSyncedSinceStart(node: NodeView, older: NodeView): boolean {
  if (node.report!.status.antiEntropy.lastExchange[idOf(older)]?.status === "in_sync") return true;
  const exchange = older.report!.status.antiEntropy.lastExchange[idOf(node)];
  return exchange !== undefined && exchange.status !== "failed" && exchange.ageMs < uptimeOf(node) * 1_000;
}

/** Such a node is ready and serving, but stores no write. */
function hasStuckDisk({ report }: NodeView): boolean {
  return report?.members.some(({ self, slowness }) => self && slowness === "stuck_disk") === true;
}

function uptimeOf({ report }: NodeView): number {
  return report!.status.uptimeSeconds;
}

function idOf({ report }: NodeView): string {
  return report!.status.node.id;
}

function waitStep(message: string, afterMs: number): Step {
  const operation = { type: "Rollout", message };
  return { kind: "wait", afterMs, reason: "WaitingForConvergence", message, operation };
}

function restartStep(
  targets: readonly NodeView[],
  method: "evict" | "delete",
  { length: outdated }: readonly NodeView[],
): Step {
  const [first, ...alongWith] = targets.map(({ pod, object }): ObservedPod => {
    const { uid, resourceVersion } = object!.metadata!;
    return { pod, uid: uid!, resourceVersion: resourceVersion! };
  });
  const { pod } = first!;
  return {
    kind: "restart_pod",
    ...first!,
    alongWith,
    method,
    reason: "RollingUpdate",
    message:
      alongWith.length === 0
        ? `restarting ${pod} because it is outdated`
        : `restarting ${pod} and ${alongWith.length} more in its zone because they are outdated`,
    operation: { type: "Rollout", node: pod, message: `${outdated} remaining` },
    event: { type: "Normal", reason: "NodeRestarted" },
  };
}
