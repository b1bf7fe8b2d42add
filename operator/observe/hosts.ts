import type {
  V1Node,
  V1NodeSelectorRequirement,
  V1PodSpec,
  V1Taint,
  V1Toleration,
} from "@kubernetes/client-node";

/** The scheduler's rules for where a pod may run, as far as they depend only on the pod and one host. */

export function hostRequirements({ nodeSelector, affinity }: V1PodSpec) {
  const terms = affinity?.nodeAffinity?.requiredDuringSchedulingIgnoredDuringExecution?.nodeSelectorTerms;
  return { nodeSelector, terms };
}

/** Whether the host meets the pod's node selector and its required node affinity. */
export function matchesHost(pod: V1PodSpec, { metadata: { name = "", labels = {} } = {} }: V1Node): boolean {
  const { nodeSelector = {}, terms } = hostRequirements(pod);
  const hasAffinity = terms?.some(
    ({ matchExpressions = [], matchFields = [] }) =>
      matchExpressions.length + matchFields.length > 0 &&
      matchExpressions.every((requirement) => meets(labels[requirement.key], requirement)) &&
      matchFields.every((requirement) => meets(name, requirement)),
  );
  return hasAffinity !== false && Object.entries(nodeSelector).every(([key, value]) => labels[key] === value);
}

function meets(value: string | undefined, { operator, values = [] }: V1NodeSelectorRequirement): boolean {
  if (value === undefined) return operator === "NotIn" || operator === "DoesNotExist";
  if (operator === "Gt") return Number(value) > Number(values[0]);
  if (operator === "Lt") return Number(value) < Number(values[0]);
  return operator === "Exists" || operator === (values.includes(value) ? "In" : "NotIn");
}

/** A host that is cordoned or not ready has a taint too. */
export function acceptsNewPod(pod: V1PodSpec, host: V1Node): boolean {
  const isHarmless = (taint: V1Taint): boolean =>
    taint.effect === "PreferNoSchedule" || (pod.tolerations ?? []).some((each) => tolerates(each, taint));
  return matchesHost(pod, host) && (host.spec?.taints ?? []).every(isHarmless);
}

function tolerates({ key, operator, value = "", effect }: V1Toleration, taint: V1Taint): boolean {
  if ((effect && effect !== taint.effect) || (key && key !== taint.key)) return false;
  return operator === "Exists" || value === (taint.value ?? "");
}
