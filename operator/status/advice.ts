import { HOST_NAME_LABEL } from "../api/v1beta1/annotations.ts";
import { readOwners } from "../observe/members.ts";
import { type NodeView, type ObservedState, quorumsInUse, statefulSetOf } from "../observe/state.ts";
import { claimName, zoneShares } from "../resources/metadata.ts";
import type { ClusterSummary } from "./cluster-summary.ts";

/** Finds choices that work, but give less than their author probably expects. They make up `status.advice`. */

export interface Advice {
  readonly reason: "ReadsMayBeStale" | "SharedHost" | "SharedZone" | "UnequalZones";
  /** The consequence, and then the remedy. */
  readonly message: string;
}

/** The most important comes first. */
export function collectAdvice(summary: ClusterSummary): readonly Advice[] {
  return [checkQuorums, checkHosts, checkHostZones, checkZones].flatMap((check) => check(summary) ?? []);
}

function checkQuorums({ observed, nodes, ring }: ClusterSummary): Advice | undefined {
  const { factor, readQuorum, writeQuorum } = observed.cluster.spec.replication;
  const n = ring?.parameters.replicas ?? factor;
  // Take the lowest R and the lowest W of any node, because different nodes may coordinate the write and the read.
  const inUse = quorumsInUse(observed, nodes);
  const sum =
    Math.min(...inUse.map((each) => each.readQuorum)) + Math.min(...inUse.map((each) => each.writeQuorum));
  if (sum > n) return undefined;
  const remedy =
    readQuorum + writeQuorum > n
      ? "Some pods still use the previous quorums"
      : "To prevent this, increase readQuorum or writeQuorum";
  const message = `R + W = ${sum} is not greater than N = ${n}, so a read may miss the latest write. ${remedy}`;
  return { reason: "ReadsMayBeStale", message };
}

function checkHosts({ observed, ring, nodes }: ClusterSummary): Advice | undefined {
  if (ring === undefined) return undefined;
  const byId = new Map(nodes.map((node) => [node.report?.status.node.id, node]));
  const hostOf = (node: NodeView): string | undefined => node.object?.spec?.nodeName;
  for (const owners of readOwners(ring)) {
    const replicas = owners.flatMap((id) => byId.get(id) ?? []);
    const hosts = replicas.flatMap((node) => hostOf(node) ?? []);
    const host = hosts.find((each, index) => hosts.indexOf(each) !== index);
    if (host === undefined) continue;
    const sharing = nodes.filter((node) => hostOf(node) === host);
    const message =
      `${sharing.map(({ pod }) => pod).join(", ")} run on host ${host}, so its failure takes several replicas of ` +
      `some keys with it. ${explainSeparation(sharing.at(-1)!, observed)}`;
    return { reason: "SharedHost", message };
  }
  return undefined;
}

/**
 * A constraint would keep a pod from its local volume, so such a pod moves by getting a new one. The rollout deletes
 * the old volume only once the other replicas are complete. Without `minDomains`, pods that share the only host satisfy
 * the constraint, and an autoscaler adds none.
 */
function explainSeparation({ pod, object }: NodeView, { cluster }: ObservedState): string {
  const kubectl = `kubectl -n ${cluster.metadata.namespace}`;
  const minDomains = Math.max(...zoneShares(cluster).map(({ nodes }) => nodes));
  const constraint = {
    topologyKey: HOST_NAME_LABEL,
    maxSkew: 1,
    minDomains,
    whenUnsatisfiable: "DoNotSchedule",
  };
  const quorum = cluster.spec.replication.writeQuorum > 1 ? "" : "raise writeQuorum, ";
  return (
    `If their volumes are local, ${quorum}add a host unless one is free, and give ${pod} a new volume: ` +
    `\`${kubectl} delete pvc ${claimName(pod)} --wait=false && ` +
    `${kubectl} rollout restart statefulset ${statefulSetOf(object!)}\`. Otherwise require a host for each pod, ` +
    `which an autoscaler then adds, with pod.topologySpreadConstraints: ${JSON.stringify([constraint])}`
  );
}

function checkHostZones({
  observed: { cluster, hostZones },
  ring,
  nodes,
}: ClusterSummary): Advice | undefined {
  const { readQuorum, writeQuorum } = cluster.spec.replication;
  const spare = (ring?.parameters.replicas ?? 0) - Math.max(readQuorum, writeQuorum);
  if (ring === undefined || spare < 1) return undefined;
  const zoneOf = (node: NodeView): string | undefined => hostZones?.get(node.object?.spec?.nodeName ?? "");
  const zonesById = new Map(nodes.map((node) => [node.report?.status.node.id, zoneOf(node)]));
  for (const owners of readOwners(ring)) {
    const zones = owners.flatMap((id) => zonesById.get(id) ?? []);
    const zone = zones.find((each) => zones.filter((other) => other === each).length > spare);
    if (zone === undefined) continue;
    const pods = nodes.filter((node) => zoneOf(node) === zone).map(({ pod }) => pod);
    const message = `${pods.join(", ")} run in zone ${zone}, so its failure costs some keys their quorum. To survive that, set zones`;
    return { reason: "SharedZone", message };
  }
  return undefined;
}

function checkZones({ observed, ring }: ClusterSummary): Advice | undefined {
  const { zones } = observed.cluster.spec;
  if (zones === undefined || ring === undefined) return undefined;
  const counts = zones.map((zone) => ring.members.filter((member) => member.zone === zone).length);
  if (Math.min(...counts) === Math.max(...counts)) return undefined;
  const shares = zones.map((zone, index) => `${zone} ${counts[index]}`).join(", ");
  const message =
    `the zones have different numbers of nodes: ${shares}. Nodes in smaller zones store more data. To ` +
    `balance them, set size to a multiple of ${zones.length}`;
  return { reason: "UnequalZones", message };
}
