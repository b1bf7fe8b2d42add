import { readOwners } from "../observe/members.ts";
import { type NodeView, quorumsInUse } from "../observe/state.ts";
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

function checkHosts({ ring, nodes }: ClusterSummary): Advice | undefined {
  if (ring === undefined) return undefined;
  const byId = new Map(nodes.map((node) => [node.report?.status.node.id, node]));
  const hostOf = (node: NodeView): string | undefined => node.object?.spec?.nodeName;
  for (const owners of readOwners(ring)) {
    const replicas = owners.flatMap((id) => byId.get(id) ?? []);
    const hosts = replicas.flatMap((node) => hostOf(node) ?? []);
    const host = hosts.find((each, index) => hosts.indexOf(each) !== index);
    if (host === undefined) continue;
    const pods = nodes.filter((node) => hostOf(node) === host).map(({ pod }) => pod);
    const message =
      `${pods.join(", ")} run on host ${host}, so its failure takes several replicas of some keys with it. To ` +
      "require distinct hosts, set whenUnsatisfiable: DoNotSchedule in pod.topologySpreadConstraints";
    return { reason: "SharedHost", message };
  }
  return undefined;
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
