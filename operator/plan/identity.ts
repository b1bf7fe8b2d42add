import { latestRing, survivors } from "../observe/members.ts";
import { type NodeView, type ObservedState, quorumsInUse } from "../observe/state.ts";
import { findAbsentNodes } from "./loss.ts";
import type { Step } from "./step.ts";

/**
 * Lets a node rejoin after losing its volume. The node comes back with a new ID and no ring, so this step
 * assigns it the ID of the member whose volume was destroyed. The node restarts under that ID, its
 * peer replicas detect the data loss, and it does not count toward read quorums until anti-entropy has
 * repopulated it.
 *
 * Nodes rejoin one at a time, and only if:
 *
 * - The new node has no ring, and runs in the member's pod. If no node remembers that pod, as after a power outage,
 *   any new node in the member's zone will do, because all of them are empty.
 * - The loss needs no decision (loss.ts), which also means that the member is not forgotten.
 * - All other members respond and have a ring, so they can repopulate the new node. A member that is still
 *   joining holds no unique data and is ignored.
 */
export function identityStep(observed: ObservedState, nodes: readonly NodeView[]): Step | undefined {
  const ring = latestRing(nodes);
  if (ring === undefined) return undefined;
  const newNodes = nodes.filter(
    // A member without a ring is excluded, because the ring has simply not reached it yet.
    ({ report, isTerminating }) =>
      report !== undefined &&
      report.ring === undefined &&
      !isTerminating &&
      !ring.members.some(({ id }) => id === report.status.node.id),
  );
  const hasRing = (id: string): boolean =>
    nodes.some(({ report }) => report?.ring !== undefined && report.status.node.id === id);
  for (const { id: lost, fate, member, pod: lastPod } of findAbsentNodes(observed, nodes, ring)) {
    if (fate !== "destroyed" || member === undefined) continue;
    const pod = newNodes.find((node) =>
      lastPod === undefined ? node.report!.status.node.zone === member.zone : node.pod === lastPod,
    )?.pod;
    if (pod === undefined) continue;
    const others = survivors(ring).filter(
      ({ id, state }) => id !== lost && !(state === "joining" && ring.change?.phase === "transfer"),
    );
    if (!others.every(({ id }) => hasRing(id))) {
      const message = `${pod} came back with an empty volume. It can rejoin once the other ${others.length} members respond`;
      return { kind: "wait", reason: "WaitingForNodes", message, afterMs: 2_000 };
    }
    const mayLoseWrites = quorumsInUse(observed, nodes).some(({ writeQuorum }) => writeQuorum < 2);
    return {
      kind: "adopt_identity",
      pod,
      id: lost,
      reason: "NodeRejoining",
      message:
        `${pod} came back with an empty volume. It rejoins as member ${lost} and recovers its data from the other nodes` +
        (mayLoseWrites ? ". Because writeQuorum is 1, its latest writes may be lost" : ""),
      operation: { type: "Rejoin", node: pod },
      event: { type: mayLoseWrites ? "Warning" : "Normal", reason: "NodeRejoined" },
    };
  }
  return undefined;
}
