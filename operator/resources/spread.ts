import type { V1Pod, V1PodTemplateSpec } from "@kubernetes/client-node";
import { HOST_NAME_LABEL, SPREAD_REQUIRED } from "../api/v1beta1/annotations.ts";
import type { DynamoCluster } from "../api/v1beta1/cluster.ts";
import { secondsBetween } from "../observe/pod-problems.ts";
import { selectorLabels } from "./metadata.ts";

/**
 * Makes the pods that have no volume yet spread evenly over the hosts. A preference is not enough for them, because
 * the scheduler weighs it against free resources, and a local volume makes its choice permanent.
 *
 * A pod that has a volume must not get the requirement. Example: three pods have their volumes on one host, and a
 * second host is added. None of them could then be scheduled again. So the requirement is in a StatefulSet only while
 * it is needed, and is not part of the template's digest.
 */

/**
 * Only the hosts whose taints the pod tolerates count, and there is no `minDomains`, so a single host can take all
 * pods. A template from an earlier spec may have a requirement of its own, and Kubernetes allows only one.
 */
export function withRequiredSpread(template: V1PodTemplateSpec, cluster: DynamoCluster): V1PodTemplateSpec {
  const { metadata, spec } = template;
  const others = spec!.topologySpreadConstraints ?? [];
  if (others.some(({ whenUnsatisfiable }) => whenUnsatisfiable === "DoNotSchedule")) return template;
  const required = {
    topologyKey: HOST_NAME_LABEL,
    maxSkew: 1,
    whenUnsatisfiable: "DoNotSchedule",
    nodeTaintsPolicy: "Honor",
    labelSelector: { matchLabels: { ...selectorLabels(cluster) } },
  };
  return {
    metadata: { ...metadata, annotations: { ...metadata?.annotations, [SPREAD_REQUIRED]: "true" } },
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

/** Long enough for an autoscaler to add a host. */
const MAX_SPREAD_WAIT_SECONDS = 180;

/**
 * Whether the requirement has kept the pod from every host for too long, as it does if the host with the fewest pods is
 * full. The pod then gets only the preference, and the status reports a shared host. `now` is RFC 3339.
 */
export function isBlockedBySpread(pod: V1Pod, now: string): boolean {
  const scheduling = pod.status?.conditions?.find(({ type }) => type === "PodScheduled");
  const ageSeconds = secondsBetween(String(pod.metadata?.creationTimestamp), now);
  return (
    isSpreadRequired(pod) &&
    scheduling?.message?.includes("topology spread") === true &&
    ageSeconds >= MAX_SPREAD_WAIT_SECONDS
  );
}

/** Also accepts a pod. */
export function isSpreadRequired(template: V1PodTemplateSpec | undefined): boolean {
  return template?.metadata?.annotations?.[SPREAD_REQUIRED] !== undefined;
}
