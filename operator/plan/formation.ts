import type { DynamoCluster } from "../api/v1alpha1/dynamo-cluster.ts";
import { claimName } from "../desired/names.ts";
import { isUnbound, notedNode } from "../observe/claim-notes.ts";
import { latestRing, wasFormed } from "../observe/latest-ring.ts";
import { type NodeView, unreadySince } from "../observe/node-view.ts";
import type { ObservedState } from "../observe/observed-state.ts";
import { decisionRequired, discardVolumesCommand, isKnownEmpty } from "./data-safety.ts";
import { isLost } from "./lost-volume.ts";
import type { Step } from "./step.ts";
import { isOfCluster, isVolumeGoing } from "./volumes.ts";

/**
 * What to do while no node reports a ring. It returns a step in every such case, so later steps have a ring.
 *
 * A DynamoCluster forms a ring at most once, and only if every one of its volumes is known to be empty: a new
 * DynamoCluster may have adopted retained volumes. To start over, an administrator creates a new DynamoCluster.
 * Its ring has another cluster id, so old nodes cannot join it and its backups do not expire the old ones.
 */
export function formationStep(observed: ObservedState, nodes: readonly NodeView[]): Step | undefined {
  if (latestRing(nodes) !== undefined) return undefined;
  if (wasFormed(observed)) return awaitMembers(observed, nodes);
  return decideOnVolumes(observed, nodes) ?? formFirstRing(observed.cluster, nodes);
}

/** Asks for a decision once no node is left that may be about to return by itself, as after a restart. */
function awaitMembers(observed: ObservedState, nodes: readonly NodeView[]): Step {
  const silent = nodes.filter(({ report }) => report === undefined);
  const expected = silent.find((node) => !isLost(observed, node) && !isLongDown(node, observed.recently));
  if (expected !== undefined) {
    const message = `no member of the ring responds. ${expected.pod}: ${expected.silence}`;
    return { kind: "wait", reason: "WaitingForPods", message, afterMs: 1_000 };
  }
  const lost = silent.find((node) => isLost(observed, node));
  const [first] = silent;
  const cause =
    lost !== undefined
      ? `The volume of ${lost.pod} is lost or its host is gone`
      : first !== undefined
        ? `${first.pod}: ${first.silence}`
        : "All nodes run, but their volumes no longer have the ring";
  const { namespace, name } = observed.cluster.metadata;
  const claims = clusterClaims(observed).map(({ metadata }) => `pvc/${metadata!.name}`);
  const startOver = ["kubectl -n", namespace, `delete dyn/${name}`, ...claims.toSorted()].join(" ");
  return decisionRequired(
    `no member of the ring responds, so the operator deletes nothing and forms no new ring. ${cause}. ` +
      "You must decide: bring the nodes back with their hosts and volumes, and the cluster returns with its data. " +
      `Or give up all data with \`${startOver}\`, then create the DynamoCluster again, with spec.restoreFrom if you have a backup`,
  );
}

function isLongDown({ object, isReady }: NodeView, recently: string): boolean {
  if (object === undefined || isReady) return false;
  // The API server sends times as text, whatever their type is here.
  const created = (object.metadata?.creationTimestamp as string | undefined) ?? "";
  return created <= recently && unreadySince(object) <= recently;
}

/** Asks for a decision on volumes that may hold data and that waiting will not show to be empty. */
function decideOnVolumes(observed: ObservedState, nodes: readonly NodeView[]): Step | undefined {
  const doubtful = clusterClaims(observed).flatMap((claim) => {
    const pod = claim.metadata!.name!.slice(claimName("").length);
    const node = nodes.find((each) => each.pod === pod);
    if (node === undefined) return isUnbound(claim) || notedNode(claim) !== undefined ? [] : [pod];
    const isWaitingFutile = node.report !== undefined || isLost(observed, node) || isVolumeGoing(node);
    return isWaitingFutile && !isKnownEmpty(node) ? [pod] : [];
  });
  if (doubtful.length === 0) return undefined;
  return decisionRequired(
    `no ring is formed, because the volumes of ${doubtful.join(", ")} may hold data of an earlier cluster. ` +
      "You must decide: to keep that data, bring back their hosts and set size so that it includes these pods. " +
      `To give it up, or if there is none, run ${discardVolumesCommand(observed, doubtful)}`,
  );
}

function clusterClaims(observed: ObservedState): ObservedState["claims"] {
  return observed.claims.filter(({ metadata }) => isOfCluster(metadata!.name!, observed));
}

function formFirstRing(cluster: DynamoCluster, nodes: readonly NodeView[]): Step {
  if (nodes.length === 0) {
    return { kind: "wait", reason: "WaitingForPods", message: "the pods are being created", afterMs: 1_000 };
  }
  const silent = nodes.filter(({ report }) => report === undefined);
  if (silent.length > 0) {
    const first = silent[0]!;
    const answer = `${nodes.length - silent.length} of ${nodes.length} nodes answer`;
    const message = `${answer}. The ring is formed when all do. ${first.pod}: ${first.silence}`;
    return { kind: "wait", reason: "WaitingForPods", message, afterMs: 1_000 };
  }
  const ids = nodes.map(({ report }) => report!.status.node.id);
  // A node that has met all others proposes. The seeds lead the nodes to each other.
  const proposer = nodes.find(({ report }) => {
    const met = new Set(report!.members.filter(({ reachable }) => reachable).map(({ id }) => id));
    return ids.every((id) => met.has(id));
  });
  if (proposer === undefined) {
    const message =
      "the nodes have not met each other yet. If this lasts, check that a NetworkPolicy lets them connect";
    return { kind: "wait", reason: "WaitingForNodes", message, afterMs: 500 };
  }
  return {
    kind: "form_ring",
    via: proposer.pod,
    members: ids,
    clusterId: clusterIdOf(cluster),
    reason: "FormingRing",
    message: `${ids.length} nodes form the first ring`,
    operation: { type: "Formation", node: proposer.pod },
    event: { type: "Normal", reason: "RingFormed" },
  };
}

/** Differs from the id of a deleted cluster of the same name. At most 63 characters. */
export function clusterIdOf({ metadata }: DynamoCluster): string {
  return `${metadata.name}-${metadata.uid.slice(0, 8)}`;
}
