import type { V1Node, V1PodSpec } from "@kubernetes/client-node";
import { isRejected } from "../kube/api-connection.ts";
import { type KubeClient, RESOURCES } from "../kube/client.ts";
import { acceptsNewPod, isCloudLabel, isStartingFor } from "../observe/hosts.ts";
import type { HostCount, ObservedState } from "../observe/state.ts";
import { allShares } from "../resources/metadata.ts";
import { needsSpread } from "../resources/placement.ts";

/**
 * Counts the hosts for each StatefulSet that has pods to spread, by its name. Sends no request once all pods have
 * volumes. With watchNamespaces the operator cannot read Nodes, so it counts none. Rejects with ApiError.
 */
export async function countHosts(
  client: KubeClient,
  observed: ObservedState,
): Promise<ReadonlyMap<string, HostCount>> {
  const counts = new Map<string, HostCount>();
  for (const share of allShares(observed)) {
    if (share.nodes <= 1 || !needsSpread(share, observed)) continue;
    const pod = observed.templates.get(share.statefulSet)!.template.spec!;
    try {
      counts.set(share.statefulSet, await countHostsFor(client, pod, share.nodes));
    } catch (error) {
      if (!isRejected(error)) throw error;
    }
  }
  return counts;
}

/** Stops once `enough` hosts accept the pod, because a large Kubernetes cluster has thousands. */
async function countHostsFor(client: KubeClient, pod: V1PodSpec, enough: number): Promise<HostCount> {
  const labels = Object.entries(pod.nodeSelector ?? {})
    .filter(([key]) => !isCloudLabel(key))
    .map(([key, value]) => `${key}=${value}`);
  const count = { accepting: 0, starting: 0 };
  for await (const host of client.scan<V1Node>(RESOURCES.hosts, labels.join())) {
    if (acceptsNewPod(pod, host)) count.accepting += 1;
    else if (isStartingFor(pod, host)) count.starting += 1;
    if (count.accepting >= enough) break;
  }
  return count;
}
