import type { V1Pod, V1PodTemplateSpec } from "@kubernetes/client-node";
import { HOST_NAME_LABEL, SPREAD_REQUIRED } from "../api/v1beta1/annotations.ts";
import type { DynamoCluster } from "../api/v1beta1/cluster.ts";
import { selectorLabels } from "./metadata.ts";

/**
 * Makes the pods that have no volume yet spread evenly over the hosts. A preference is not enough for them, because
 * the scheduler weighs it against free resources, and a local volume makes its choice permanent.
 *
 * A pod that has a volume must not get the requirement. Example: three pods have their volumes on one host, and a
 * second host is added. None of them could then be scheduled again. So the requirement is in a StatefulSet only while
 * it is needed (placement.ts), and is not part of the template's digest.
 */

/**
 * Only the hosts whose taints the pod tolerates count, so a single host can take all pods. But while fewer than `hosts`
 * count, each takes only one. A template from an earlier spec may have a requirement of its own, and Kubernetes allows
 * only one.
 */
export function withRequiredSpread(
  template: V1PodTemplateSpec,
  cluster: DynamoCluster,
  hosts: number,
): V1PodTemplateSpec {
  const { metadata, spec } = template;
  const others = spec!.topologySpreadConstraints ?? [];
  if (others.some(({ whenUnsatisfiable }) => whenUnsatisfiable === "DoNotSchedule")) return template;
  const required = {
    topologyKey: HOST_NAME_LABEL,
    maxSkew: 1,
    ...(hosts > 1 ? { minDomains: hosts } : {}),
    whenUnsatisfiable: "DoNotSchedule",
    nodeTaintsPolicy: "Honor",
    labelSelector: { matchLabels: { ...selectorLabels(cluster) } },
  };
  return {
    metadata: { ...metadata, annotations: { ...metadata?.annotations, [SPREAD_REQUIRED]: String(hosts) } },
    spec: { ...spec!, topologySpreadConstraints: [required, ...others] },
  };
}

/** The inverse of `withRequiredSpread`. */
export function withoutRequiredSpread(template: V1PodTemplateSpec): V1PodTemplateSpec {
  if (!isSpreadRequired(template)) return template;
  const { metadata, spec } = template;
  const { [SPREAD_REQUIRED]: _mark, ...annotations } = metadata!.annotations!;
  const topologySpreadConstraints = spec!.topologySpreadConstraints!.filter(
    ({ whenUnsatisfiable }) => whenUnsatisfiable !== "DoNotSchedule",
  );
  return { metadata: { ...metadata, annotations }, spec: { ...spec!, topologySpreadConstraints } };
}

/** Whether the scheduler has rejected a host for the pod because of the requirement, and found no other. */
export function isBlockedBySpread(pod: V1Pod): boolean {
  const scheduling = pod.status?.conditions?.find(({ type }) => type === "PodScheduled");
  return isSpreadRequired(pod) && scheduling?.message?.includes("topology spread") === true;
}

/** The `hosts` of `withRequiredSpread`, or 1 without the requirement. Also accepts a pod. */
export function requiredHosts(template: V1PodTemplateSpec | undefined): number {
  return Number(template?.metadata?.annotations?.[SPREAD_REQUIRED]) || 1;
}

/** Also accepts a pod. */
export function isSpreadRequired(template: V1PodTemplateSpec | undefined): boolean {
  return template?.metadata?.annotations?.[SPREAD_REQUIRED] !== undefined;
}
