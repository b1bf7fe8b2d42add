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

/**
 * Whether the host meets the pod's node selector and its required node affinity. A label that it lacks meets any
 * requirement if `isExpected` holds for its key.
 */
export function matchesHost(
  pod: V1PodSpec,
  { metadata: { name = "", labels = {} } = {} }: V1Node,
  isExpected: (label: string) => boolean = () => false,
): boolean {
  const { nodeSelector = {}, terms } = hostRequirements(pod);
  const hasLabel = (requirement: V1NodeSelectorRequirement): boolean =>
    meets(labels[requirement.key], requirement) ||
    (!(requirement.key in labels) && isExpected(requirement.key));
  const hasAffinity = terms?.some(
    ({ matchExpressions = [], matchFields = [] }) =>
      matchExpressions.length + matchFields.length > 0 &&
      matchExpressions.every(hasLabel) &&
      matchFields.every((requirement) => meets(name, requirement)),
  );
  return (
    hasAffinity !== false &&
    Object.entries(nodeSelector).every(([key, value]) => hasLabel({ key, operator: "In", values: [value] }))
  );
}

function meets(value: string | undefined, { operator, values = [] }: V1NodeSelectorRequirement): boolean {
  if (value === undefined) return operator === "NotIn" || operator === "DoesNotExist";
  if (operator === "Gt") return Number(value) > Number(values[0]);
  if (operator === "Lt") return Number(value) < Number(values[0]);
  return operator === "Exists" || operator === (values.includes(value) ? "In" : "NotIn");
}

/** A host that is cordoned or not ready has a taint too. */
export function acceptsNewPod(pod: V1PodSpec, host: V1Node): boolean {
  return matchesHost(pod, host) && repellingTaints(pod, host).length === 0;
}

/** The taints of a host that its cloud provider, Cluster API or Karpenter has yet to label. */
const UNLABELED_TAINT = /(uninitialized|unregistered)$/;

/**
 * The taints that go by themselves once a host has started. Kubernetes has no mark for them, so this follows their
 * naming conventions. Any other taint may be there to stay, like that of a cordoned, unreachable or dedicated host.
 */
const STARTUP_TAINTS = [
  UNLABELED_TAINT,
  // Kubernetes itself, Cilium, Istio and CSI drivers, as in ebs.csi.aws.com/agent-not-ready.
  /not-?ready$/i,
  /^node\.kubernetes\.io\/network-unavailable$/,
  // The prefixes that the cluster autoscaler and the node readiness controller reserve for an administrator's own.
  /^(startup|ignore)-taint\.cluster-autoscaler\.kubernetes\.io\//,
  /^readiness\.k8s\.io\//,
];

function isStartupTaint(key: string, { metadata: { labels = {} } = {} }: V1Node): boolean {
  // The startupTaints of a Karpenter pool can have any name, but it labels a host once they are gone.
  const isInitializing = "karpenter.sh/nodepool" in labels && labels["karpenter.sh/initialized"] !== "true";
  const isCustom = !/(kubernetes\.io|karpenter\.sh)\//.test(key);
  return (isInitializing && isCustom) || STARTUP_TAINTS.some((pattern) => pattern.test(key));
}

/** Whether a cloud provider sets this label, which it does some time after the host has registered. */
export function isCloudLabel(key: string): boolean {
  return key.startsWith("topology.kubernetes.io/") || key === "node.kubernetes.io/instance-type";
}

/** Whether the host does not accept the pod yet, but is expected to once it has started. */
export function isStartingFor(pod: V1PodSpec, host: V1Node): boolean {
  const keys = repellingTaints(pod, host).map(({ key }) => key);
  const isUnlabeled = keys.some((key) => UNLABELED_TAINT.test(key));
  return (
    host.metadata?.deletionTimestamp === undefined &&
    keys.length > 0 &&
    keys.every((key) => isStartupTaint(key, host)) &&
    matchesHost(pod, host, (label) => isUnlabeled && isCloudLabel(label))
  );
}

function repellingTaints({ tolerations = [] }: V1PodSpec, host: V1Node): readonly V1Taint[] {
  return (host.spec?.taints ?? []).filter(
    (taint) => taint.effect !== "PreferNoSchedule" && !tolerations.some((each) => tolerates(each, taint)),
  );
}

function tolerates({ key, operator, value = "", effect }: V1Toleration, taint: V1Taint): boolean {
  if ((effect && effect !== taint.effect) || (key && key !== taint.key)) return false;
  return operator === "Exists" || value === (taint.value ?? "");
}
