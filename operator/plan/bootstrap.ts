import { LAYOUT_ANNOTATION } from "../api/v1beta1/annotations.ts";
import type { DynamoCluster } from "../api/v1beta1/cluster.ts";
import { latestRing, wasBootstrapped } from "../observe/members.ts";
import {
  isLongDown,
  isUnbound,
  nodesInService,
  type NodeView,
  decommissionedNodeId,
  type ObservedState,
} from "../observe/state.ts";
import { findChangedBuckets, specBuckets } from "../resources/buckets.ts";
import { allShares, claimName, zoneShares } from "../resources/metadata.ts";
import { decisionRequired, discardVolumesCommand, isKnownEmpty } from "./data-safety.ts";
import { markClaimStep, scaleStatefulSetStep } from "./pods.ts";
import type { Step } from "./step.ts";
import { isLost, isNodeClaim, isVolumeTerminating } from "./volumes.ts";

/** Steps for a cluster that has no ring yet, plus ring conflict detection and bucket settings. */

/**
 * Plans the next step while no node reports a ring. It always returns a step in that case, so later planners
 * can assume a ring.
 *
 * A DynamoCluster bootstraps a ring at most once, and only if all its volumes are known to be empty, because
 * a new DynamoCluster may have adopted retained volumes. To start over, an administrator creates a new
 * DynamoCluster. Its ring has a different cluster ID, so old nodes cannot join it and its backups do not
 * expire the old ones.
 */
export function bootstrapStep(observed: ObservedState, nodes: readonly NodeView[]): Step | undefined {
  if (latestRing(nodes) !== undefined) return undefined;
  if (wasBootstrapped(observed)) return awaitMembers(observed, nodes);
  return decideOnVolumes(observed, nodes) ?? bootstrapFirstRing(observed.cluster, nodes);
}

/** Waits as long as any node may still come back by itself, as after a restart, then requests a decision. */
function awaitMembers(observed: ObservedState, nodes: readonly NodeView[]): Step {
  const unresponsive = nodes.filter(({ report }) => report === undefined);
  const expected = unresponsive.find((node) => !isLost(observed, node) && !isLongDown(node, observed));
  if (expected !== undefined) {
    const message = `no ring member is responding. ${expected.pod}: ${expected.noReportReason}`;
    return { kind: "wait", reason: "WaitingForPods", message, afterMs: 1_000 };
  }
  const lost = unresponsive.find((node) => isLost(observed, node));
  const [first] = unresponsive;
  const cause =
    lost !== undefined
      ? `The volume of ${lost.pod} is lost or its host is gone`
      : first !== undefined
        ? `${first.pod}: ${first.noReportReason}`
        : "All nodes are running, but their volumes no longer have the ring";
  const { namespace, name } = observed.cluster.metadata;
  const claims = clusterClaims(observed).map(({ metadata }) => `pvc/${metadata!.name}`);
  const startOverCommand = ["kubectl -n", namespace, `delete dyn/${name}`, ...claims.toSorted()].join(" ");
  return decisionRequired(
    "no ring member is responding, so the operator will not delete anything or bootstrap a new ring. " +
      `${cause}. You must decide: bring the nodes back with their hosts and volumes to recover the ` +
      `cluster with its data, or discard all data with \`${startOverCommand}\` and recreate the DynamoCluster, ` +
      "with spec.restoreFrom if you have a backup",
  );
}

/** Requests a decision about volumes that may hold data and that waiting cannot prove to be empty. */
function decideOnVolumes(observed: ObservedState, nodes: readonly NodeView[]): Step | undefined {
  const possiblyNonEmpty = clusterClaims(observed).flatMap((claim) => {
    const pod = claim.metadata!.name!.slice(claimName("").length);
    const node = nodes.find((each) => each.pod === pod);
    if (node === undefined) return isUnbound(claim) || decommissionedNodeId(claim) !== undefined ? [] : [pod];
    const isWaitingFutile = node.report !== undefined || isLost(observed, node) || isVolumeTerminating(node);
    return isWaitingFutile && !isKnownEmpty(node) ? [pod] : [];
  });
  if (possiblyNonEmpty.length === 0) return undefined;
  return decisionRequired(
    `cannot bootstrap the ring because the volumes of ${possiblyNonEmpty.join(", ")} may hold data from an ` +
      "earlier cluster. You must decide: to keep that data, bring back their hosts and set size to " +
      "include these pods. To discard it, or if there is none, run " +
      discardVolumesCommand(observed, possiblyNonEmpty),
  );
}

function clusterClaims(observed: ObservedState): ObservedState["claims"] {
  return observed.claims.filter(({ metadata }) => isNodeClaim(metadata!.name!, observed));
}

function bootstrapFirstRing(cluster: DynamoCluster, nodes: readonly NodeView[]): Step {
  if (nodes.length === 0) {
    return {
      kind: "wait",
      reason: "WaitingForPods",
      message: "waiting for the pods to be created",
      afterMs: 1_000,
    };
  }
  const unresponsive = nodes.filter(({ report }) => report === undefined);
  if (unresponsive.length > 0) {
    const first = unresponsive[0]!;
    const progress = `${nodes.length - unresponsive.length} of ${nodes.length} nodes are responding`;
    const message = `${progress}; bootstrap requires all of them. ${first.pod}: ${first.noReportReason}`;
    return { kind: "wait", reason: "WaitingForPods", message, afterMs: 1_000 };
  }
  const ids = nodes.map(({ report }) => report!.status.node.id);
  // The proposer must be able to reach all other nodes. Nodes discover each other through the seeds.
  const proposer = nodes.find(({ report }) => {
    const reachableIds = new Set(report!.members.filter(({ reachable }) => reachable).map(({ id }) => id));
    return ids.every((id) => reachableIds.has(id));
  });
  if (proposer === undefined) {
    const message =
      "the nodes have not discovered each other yet. If this persists, check that no NetworkPolicy " +
      "blocks their connections";
    return { kind: "wait", reason: "WaitingForNodes", message, afterMs: 500 };
  }
  return {
    kind: "bootstrap_ring",
    via: proposer.pod,
    members: ids,
    clusterId: deriveClusterId(cluster),
    reason: "BootstrappingRing",
    message: `bootstrapping the ring with ${ids.length} nodes`,
    operation: { type: "Bootstrap", node: proposer.pod },
    event: { type: "Normal", reason: "Bootstrapped" },
  };
}

/** Includes part of the UID, to differ from a deleted cluster with the same name. At most 63 characters. */
export function deriveClusterId({ metadata }: DynamoCluster): string {
  return `${metadata.name}-${metadata.uid.slice(0, 8)}`;
}

/**
 * Before bootstrap, scales each StatefulSet to exactly the desired size. Bootstrap waits for every pod to
 * respond, so a surplus pod that never responds has to be removed.
 *
 * If the cluster has had a ring and no member responds, pods are only added, because any pod may be a member.
 */
export function preBootstrapScaleStep(observed: ObservedState, nodes: readonly NodeView[]): Step | undefined {
  if (latestRing(nodes) !== undefined) return undefined;
  const { cluster, statefulSets, claims } = observed;
  const viewsByPod = new Map(nodes.map((node) => [node.pod, node]));
  const desired = zoneShares(cluster).flatMap(({ statefulSet, nodes: count }) =>
    Array.from({ length: count }, (_, ordinal) => viewsByPod.get(`${statefulSet}-${ordinal}`)),
  );
  const areDesiredResponding = desired.every((node) => node?.report !== undefined);
  for (const { statefulSet, nodes: size } of allShares(observed)) {
    const set = statefulSets.find(({ metadata }) => metadata?.name === statefulSet);
    const replicas = set?.spec?.replicas;
    if (set === undefined || replicas === undefined) continue;
    // After a change of zones, the desired pods may all be new, and the ring only on the volumes of retired ones.
    const mayHaveRing = ({ claim }: NodeView): boolean =>
      size === 0 && claim?.metadata?.annotations?.[LAYOUT_ANNOTATION] !== undefined;
    const mayRemove = (node: NodeView): boolean =>
      mayRemovePod(node, areDesiredResponding && !mayHaveRing(node));
    let to = replicas;
    // A new node must not reuse the volume of a decommissioned one.
    while (to < size && !hasDecommissionedClaim(`${statefulSet}-${to}`, claims)) to++;
    while (to > size && !wasBootstrapped(observed) && mayRemove(viewsByPod.get(`${statefulSet}-${to - 1}`)!))
      to--;
    const removedNodes = Array.from({ length: replicas - to }, (_, i) =>
      viewsByPod.get(`${statefulSet}-${to + i}`)!,
    );
    const markStep = removedNodes.map(markStepIfNeeded).find((mark) => mark !== undefined);
    if (markStep !== undefined) return markStep;
    if (to !== replicas) return scaleStatefulSetStep(set, replicas, to);
  }
  return undefined;
}

function hasDecommissionedClaim(pod: string, claims: ObservedState["claims"]): boolean {
  return claims.some(
    (claim) => claim.metadata?.name === claimName(pod) && decommissionedNodeId(claim) !== undefined,
  );
}

/**
 * An unresponsive surplus pod is removed once all desired pods respond. Its PVC is not annotated, so it is
 * never deleted automatically and `bootstrapStep` asks an administrator about it.
 */
function mayRemovePod(node: NodeView, areDesiredResponding: boolean): boolean {
  return (
    isKnownEmpty(node) || (node.report === undefined && areDesiredResponding && !isVolumeTerminating(node))
  );
}

/** Annotates the PVC as decommissioned, so that `storage.whenScaled` decides whether it is deleted. */
function markStepIfNeeded({ claim, report }: NodeView): Step | undefined {
  const id = report?.status.node.id;
  if (claim === undefined || id === undefined || decommissionedNodeId(claim) === id) return undefined;
  return markClaimStep(claim, id);
}

/** Describes a disagreement between the nodes' rings. Undefined if all nodes that have a ring agree. */
export function findRingConflict(nodes: readonly NodeView[]): string | undefined {
  const seen = new Map<string, { readonly pod: string; readonly hash: string }>();
  let clusterId: { readonly pod: string; readonly id: string } | undefined;
  for (const { pod, report } of nodes) {
    const ring = report?.ring;
    if (ring === undefined) continue;
    clusterId ??= { pod, id: ring.clusterId };
    if (clusterId.id !== ring.clusterId) {
      return (
        `${clusterId.pod} belongs to cluster ${clusterId.id}, but ${pod} belongs to cluster ` +
        `${ring.clusterId}. One of them is using another cluster's volume. Delete the PVC and pod that ` +
        "do not belong here"
      );
    }
    const version = `${ring.generation}.${ring.epoch}`;
    const other = seen.get(version);
    if (other !== undefined && other.hash !== ring.hash) {
      return (
        `${other.pod} and ${pod} have different rings with the same epoch ${ring.epoch}, so the operator ` +
        "makes no changes. Compare the output of `dynamokv ring` on both"
      );
    }
    seen.set(version, other ?? { pod, hash: ring.hash });
  }
  return undefined;
}

/**
 * Applies the spec's bucket settings, and those of the DynamoBuckets, to the ring. Returns undefined if they already match or cannot be
 * applied now, either because a membership change is in progress or because too few members serve this ring
 * to reach consensus. No other step depends on this one, so it is simply retried in a later reconcile.
 *
 * Quotas wait for the initial restore, because a bucket that was full holds more than its quota.
 */
export function bucketStep(
  { cluster, areClientsBlocked, declaredBuckets }: ObservedState,
  nodes: readonly NodeView[],
): Step | undefined {
  const ring = latestRing(nodes);
  const specified = [...specBuckets(cluster), ...(declaredBuckets?.settings ?? [])];
  const buckets = areClientsBlocked
    ? specified.map(({ quotaBytes: _bytes, quotaKeys: _keys, ...settings }) => settings)
    : specified;
  if (ring === undefined || ring.change !== null || declaredBuckets?.isDeferred === true) return undefined;
  if (findChangedBuckets(ring.buckets, buckets).length === 0) return undefined;
  const members = new Set(ring.members.map(({ id }) => id));
  const eligible = nodes.filter(
    ({ report }) =>
      report?.status.state === "serving" &&
      report.ring?.hash === ring.hash &&
      members.has(report.status.node.id),
  );
  if (eligible.length <= members.size / 2) return undefined;
  return {
    kind: "set_buckets",
    via: nodesInService(eligible)[0]!.pod,
    epoch: ring.epoch,
    buckets,
    reason: "ConfiguringBuckets",
    message: "applying the bucket settings",
    event: { type: "Normal", reason: "BucketsConfigured" },
  };
}
