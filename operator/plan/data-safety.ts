import { findCapacityShortfalls, formatCapacityShortfall } from "../../client/admin.ts";
import type { AdminRing } from "../../common/api/admin.ts";
import { LOST_ANNOTATION } from "../api/v1beta1/annotations.ts";
import { respondingIds, resolveMemberships, survivors } from "../observe/members.ts";
import { isUnbound, type NodeView, type ObservedState } from "../observe/state.ts";
import { claimName } from "../resources/metadata.ts";
import type { Step } from "./step.ts";

/**
 * The evidence that the operator requires before any step that destroys a volume. Only responses count,
 * because an unresponsive node may hold any data and any ring, and its host may come back.
 */

/** Whether the node has no volume yet, or reports that it has neither a ring nor keys. */
export function isKnownEmpty({ report, claim }: NodeView): boolean {
  if (report === undefined) return claim === undefined || isUnbound(claim);
  return report.ring === undefined && report.status.storage.keys === 0;
}

/** Uses the ring rather than the spec, because a new DynamoCluster can adopt arbitrary retained volumes. */
export function hasSingleReplica({ parameters, members }: AdminRing): boolean {
  return Math.min(parameters.replicas, members.filter(({ state }) => state !== "joining").length) < 2;
}

/**
 * Explains, as a clause, why some data may exist only on the volume of `node`. Returns undefined if every
 * other node that the ring lists responds, including departed nodes, which may still hold hints. The caller
 * must check their states.
 */
export function explainReplicationRisk(
  node: NodeView,
  nodes: readonly NodeView[],
  ring: AdminRing,
): string | undefined {
  const ownId = resolveMemberships(nodes, ring).find((each) => each.node === node)!.id;
  const responding = respondingIds(nodes);
  const isMissing = (id: string): boolean => id !== ownId && !responding.has(id);
  // A forgotten member counts as missing, so that no other member loses its volume before it is replaced. This does not
  // apply to an unidentified node, which may be the replacement.
  const members = ownId === undefined ? survivors(ring) : ring.members;
  if (members.some(({ id }) => isMissing(id))) return `all ${members.length} members must have a pod`;
  // An unidentified node may itself be the departed one.
  if (ring.departed.filter(isMissing).length > (ownId === undefined ? 1 : 0))
    return (
      "the nodes that have left the ring must respond, because they may still hold writes. If the volume of one is " +
      `lost, annotate its PVC with ${LOST_ANNOTATION}=true`
    );
  return undefined;
}

/** What a new volume would need for the node's data. Zero if it does not respond. */
export function usedBytes({ report }: NodeView): number {
  return report === undefined ? 0 : report.status.storage.bytes - report.status.storage.reusableBytes;
}

/** Why a pod cannot receive this much data, as a clause. Undefined if it can. */
export function explainShortage(pod: string, incomingBytes: number, freeBytes: number): string | undefined {
  const plan = { nodes: [{ id: pod, incomingBytes }] };
  const [shortfall] = findCapacityShortfalls(plan, new Map([[pod, freeBytes]]));
  return shortfall && formatCapacityShortfall(shortfall, pod);
}

/** A step that waits for an administrator. `message` describes the options and the command to run. */
export function decisionRequired(message: string): Step {
  return { kind: "wait", reason: "DecisionRequired", message, afterMs: 2_000 };
}

/**
 * The command that discards these pods' volumes. It needs `--force` because a dead host never confirms pod
 * termination.
 */
export function discardVolumesCommand(
  { cluster }: Pick<ObservedState, "cluster">,
  pods: readonly string[],
): string {
  const objects = pods.map((pod) => `pvc/${claimName(pod)} pod/${pod}`).join(" ");
  return `\`kubectl -n ${cluster.metadata.namespace} delete ${objects} --force --wait=false --ignore-not-found\``;
}

/** The command with which an administrator declares this pod's volume lost. */
export function markLostCommand({ cluster }: Pick<ObservedState, "cluster">, pod: string): string {
  return `\`kubectl -n ${cluster.metadata.namespace} annotate pvc ${claimName(pod)} ${LOST_ANNOTATION}=true\``;
}

/** A `dynamokv` command in a node's pod, where the cluster secret authorizes it. */
export function execCommand({ cluster }: Pick<ObservedState, "cluster">, pod: string, args: string): string {
  return `\`kubectl -n ${cluster.metadata.namespace} exec ${pod} -- dynamokv ${args}\``;
}
