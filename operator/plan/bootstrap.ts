import type { BucketSettings } from "../../common/api/admin.ts";
import type { DynamoCluster } from "../api/v1alpha1/cluster.ts";
import { latestRing, wasFormed } from "../observe/members.ts";
import { isUnbound, type NodeView, notedNode, type ObservedState, unreadySince } from "../observe/state.ts";
import { claimName, zoneShares } from "../resources/metadata.ts";
import { decisionRequired, discardVolumesCommand, isKnownEmpty } from "./data-safety.ts";
import { marked, scaled } from "./pods.ts";
import type { Step } from "./step.ts";
import { isLost, isOfCluster, isVolumeGoing } from "./volumes.ts";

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
export function formationStep(observed: ObservedState, nodes: readonly NodeView[]): Step | undefined {
  if (latestRing(nodes) !== undefined) return undefined;
  if (wasFormed(observed)) return awaitMembers(observed, nodes);
  return decideOnVolumes(observed, nodes) ?? formFirstRing(observed.cluster, nodes);
}

/** Waits as long as any node may still come back by itself, as after a restart, then requests a decision. */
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
  // Timestamps are strings at runtime, despite the declared type.
  const created = (object.metadata?.creationTimestamp as string | undefined) ?? "";
  return created <= recently && unreadySince(object) <= recently;
}

/** Requests a decision about volumes that may hold data and that waiting cannot prove to be empty. */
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
  // The proposer must be able to reach all other nodes. Nodes discover each other through the seeds.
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
    kind: "bootstrap_ring",
    via: proposer.pod,
    members: ids,
    clusterId: clusterIdOf(cluster),
    reason: "BootstrappingRing",
    message: `${ids.length} nodes form the first ring`,
    operation: { type: "Formation", node: proposer.pod },
    event: { type: "Normal", reason: "Bootstrapped" },
  };
}

/** Includes part of the UID, to differ from a deleted cluster with the same name. At most 63 characters. */
export function clusterIdOf({ metadata }: DynamoCluster): string {
  return `${metadata.name}-${metadata.uid.slice(0, 8)}`;
}

/**
 * Before bootstrap, scales each StatefulSet to exactly the desired size. Bootstrap waits for every pod to
 * respond, so a surplus pod that never responds has to be removed.
 *
 * If the cluster has had a ring and no member responds, pods are only added, because any pod may be a member.
 */
export function unformedSizeStep(observed: ObservedState, nodes: readonly NodeView[]): Step | undefined {
  if (latestRing(nodes) !== undefined) return undefined;
  const { cluster, statefulSets, claims } = observed;
  const viewOf = new Map(nodes.map((node) => [node.pod, node]));
  const wanted = zoneShares(cluster).flatMap(({ statefulSet, nodes: count }) =>
    Array.from({ length: count }, (_, ordinal) => viewOf.get(`${statefulSet}-${ordinal}`)),
  );
  const areWantedHere = wanted.every((node) => node?.report !== undefined);
  for (const { statefulSet, nodes: size } of zoneShares(cluster)) {
    const set = statefulSets.find(({ metadata }) => metadata?.name === statefulSet);
    const replicas = set?.spec?.replicas;
    if (set === undefined || replicas === undefined) continue;
    let to = replicas;
    // A new node must not reuse the volume of a decommissioned one.
    while (to < size && !isLeftAt(`${statefulSet}-${to}`, claims)) to++;
    while (
      to > size &&
      !wasFormed(observed) &&
      mayRemovePod(viewOf.get(`${statefulSet}-${to - 1}`)!, areWantedHere)
    )
      to--;
    const going = Array.from({ length: replicas - to }, (_, i) => viewOf.get(`${statefulSet}-${to + i}`)!);
    const unmarked = going.map(markOf).find((mark) => mark !== undefined);
    if (unmarked !== undefined) return unmarked;
    if (to !== replicas) return scaled(set, replicas, to);
  }
  return undefined;
}

function isLeftAt(pod: string, claims: ObservedState["claims"]): boolean {
  return claims.some((claim) => claim.metadata?.name === claimName(pod) && notedNode(claim) !== undefined);
}

/**
 * An unresponsive surplus pod is removed once all desired pods respond. Its PVC is not annotated, so it is
 * never deleted automatically and `bootstrapStep` asks an administrator about it.
 */
function mayRemovePod(node: NodeView, areWantedHere: boolean): boolean {
  return isKnownEmpty(node) || (node.report === undefined && areWantedHere && !isVolumeGoing(node));
}

/** Annotates the PVC as decommissioned, so that `storage.whenScaled` decides whether it is deleted. */
function markOf({ claim, report }: NodeView): Step | undefined {
  const id = report?.status.node.id;
  if (claim === undefined || id === undefined || notedNode(claim) === id) return undefined;
  return marked(claim, id);
}

/** Describes a disagreement between the nodes' rings. Undefined if all nodes that have a ring agree. */
export function ringConflict(nodes: readonly NodeView[]): string | undefined {
  const seen = new Map<string, { readonly pod: string; readonly hash: string }>();
  let clusterId: { readonly pod: string; readonly id: string } | undefined;
  for (const { pod, report } of nodes) {
    const ring = report?.ring;
    if (ring === undefined) continue;
    clusterId ??= { pod, id: ring.clusterId };
    if (clusterId.id !== ring.clusterId) {
      return (
        `${clusterId.pod} belongs to cluster ${clusterId.id}, and ${pod} to cluster ${ring.clusterId}. ` +
        "One of them has the volume of another cluster. Delete the claim and the pod that do not belong here"
      );
    }
    const number = `${ring.generation}.${ring.epoch}`;
    const other = seen.get(number);
    if (other !== undefined && other.hash !== ring.hash) {
      return `${other.pod} and ${pod} have different rings with the same epoch ${ring.epoch}. The operator changes nothing. Compare \`dynamokv ring\` on both`;
    }
    seen.set(number, other ?? { pod, hash: ring.hash });
  }
  return undefined;
}

/**
 * Applies the spec's bucket settings to the ring. Returns undefined if they already match or cannot be
 * applied now, either because a membership change is in progress or because too few members serve this ring
 * to reach consensus. No other step depends on this one, so it is simply retried in a later reconcile.
 */
export function bucketStep({ cluster }: ObservedState, nodes: readonly NodeView[]): Step | undefined {
  const ring = latestRing(nodes);
  const { buckets = [] } = cluster.spec;
  if (ring === undefined || ring.change !== null || isSame(ring.buckets, buckets)) return undefined;
  const members = new Set(ring.members.map(({ id }) => id));
  const able = nodes.filter(
    ({ report }) =>
      report?.status.state === "serving" &&
      report.ring?.hash === ring.hash &&
      members.has(report.status.node.id),
  );
  if (able.length <= members.size / 2) return undefined;
  return {
    kind: "set_buckets",
    via: able[0]!.pod,
    epoch: ring.epoch,
    buckets,
    reason: "ConfiguringBuckets",
    message: "the ring gets the bucket settings of the spec",
    event: { type: "Normal", reason: "BucketsConfigured" },
  };
}

const SETTINGS = [
  "name",
  "ttlSeconds",
  "maxAgeSeconds",
  "conflicts",
] as const satisfies readonly (keyof BucketSettings)[];

/** Order matters, because the ring preserves the order of the spec. */
function isSame(ours: readonly BucketSettings[], theirs: readonly BucketSettings[]): boolean {
  return (
    ours.length === theirs.length &&
    ours.every((mine, i) => SETTINGS.every((setting) => mine[setting] === theirs[i]![setting]))
  );
}
