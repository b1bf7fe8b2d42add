import {
  describeFault,
  isUnbound,
  type NodeView,
  type ObservedState,
  statefulSetOf,
  unreadySince,
  wasHibernated,
} from "../observe/state.ts";
import { secondsBetween } from "../observe/pod-problems.ts";
import { podNames } from "../resources/metadata.ts";
import { type SpecTemplate, templateHash } from "../resources/statefulset.ts";
import { isHibernating } from "./hibernation.ts";
import { explainHeldInPlace, isLost } from "./volumes.ts";

/**
 * The trial of a new pod template. Only one pod, the canary, gets the template until it has proved to work.
 *
 * Not restarting the other pods is not enough, because a StatefulSet recreates a deleted or evicted pod from its
 * current template. So the StatefulSet has the new template only while the canary is being created. At other times it
 * has the proven template, of which the ConfigMap keeps a copy.
 */

export interface Trial {
  /** The pods that have the new template. There are several if Kubernetes created them at the same time. */
  readonly canaries: readonly NodeView[];
  /** The StatefulSets may have the new template, because no canary exists and at most one pod would get it. */
  readonly mayCreateCanary: boolean;
  /** A pod is missing or terminating, so its StatefulSet is about to create it. */
  readonly hasVacancy: boolean;
  /** No pod is missing, and none has a template that an earlier trial did not prove. */
  readonly isUndisturbed: boolean;
  /** The pods that have only just stopped, and must get the chance to come back as they were. */
  readonly spared: readonly string[];
}

/** Undefined if the desired template has proved itself, if no other one ever has, or if it needs no trial. */
export function findTrial(observed: ObservedState, nodes: readonly NodeView[]): Trial | undefined {
  const { provenTemplates, recentCutoff, cluster } = observed;
  if (Object.keys(provenTemplates).every((set) => provenHash(set, observed) === desiredHash(set, observed)))
    return undefined;
  if (isUpgradedWhileStopped(observed)) return undefined;
  // Ignore a pod that the spec no longer has and whose PVC is unbound, as in a misspelled zone. It may never start, and
  // it is removed only once members respond, for which they may need the new template.
  const isLeftover = ({ pod, claim }: NodeView): boolean =>
    claim !== undefined && isUnbound(claim) && !podNames(cluster).includes(pod);
  // A pod whose volume is lost says nothing about its template, and is about to be replaced.
  const present = nodes.filter(
    (node) =>
      node.object !== undefined && !node.isTerminating && !isLost(observed, node) && !isLeftover(node),
  );
  // The template of a retired zone may not have changed.
  const canaries = present.filter(
    (node) => hasDesiredTemplate(node, observed) && !hasProvenTemplate(node, observed),
  );
  const others = present.filter((node) => !canaries.includes(node));
  if (canaries.some((canary) => hasPassed(canary, others, observed))) return undefined;
  // A pod on a dead host never finishes terminating, so nothing is about to replace it.
  const vacant = nodes.filter(
    ({ object }) => object === undefined || String(object.metadata?.deletionTimestamp ?? "") > recentCutoff,
  );
  const exposed = vacant.length + others.filter((node) => hasAbandonedTemplate(node, observed)).length;
  // If pods stay missing, Kubernetes must be rejecting the proven template too, and the new one may be the fix.
  const { progress, observedGeneration } = cluster.status ?? {};
  const isStuck =
    observedGeneration === cluster.metadata.generation &&
    progress !== undefined &&
    progress.time <= recentCutoff;
  // The operator installs the new template before it deletes a pod for the trial.
  const isInstalled = observed.statefulSets.some(
    ({ metadata, spec }) => templateHash(spec?.template) === desiredHash(metadata!.name!, observed),
  );
  const exposesOnePod =
    vacant.length === 0 ||
    (exposed === 1 && (isInstalled || !isNeeded(vacant[0]!, nodes))) ||
    (isStuck && vacant.every(({ problem }) => problem !== undefined));
  const wouldStrand = vacant.some((node) => explainHeldInPlace(observed, node, nodes) !== undefined);
  const mayCreateCanary = canaries.length === 0 && exposesOnePod && !wouldStrand;
  const spared = others
    .filter((node) => !node.isReady && unreadySince(node.object!) > recentCutoff && isNeeded(node, nodes))
    .map(({ pod }) => pod);
  return { canaries, mayCreateCanary, hasVacancy: vacant.length > 0, isUndisturbed: exposed === 0, spared };
}

/**
 * Whether the image has changed while all pods were stopped. They then all resume with it, which is the only way to
 * upgrade between versions that cannot run side by side.
 */
function isUpgradedWhileStopped(observed: ObservedState): boolean {
  const { cluster, pods, templates, provenTemplates } = observed;
  const imageOf = (source: SpecTemplate | undefined): string | undefined =>
    source?.template.spec?.containers[0]?.image;
  return (
    (isHibernating(observed) || wasHibernated(cluster)) &&
    pods.every((pod) => templateHash(pod) === desiredHash(statefulSetOf(pod) ?? "", observed)) &&
    Object.entries(provenTemplates).some(([set, proven]) => imageOf(proven) !== imageOf(templates.get(set)))
  );
}

/**
 * Whether a quorum may depend on this pod coming back: of the other pods, at least one is serving and one is not.
 *
 * Such a pod must not become the canary. Example: a rollout of a misspelled image is waiting for a dead host. If a
 * second pod crashed once and got that image, an outage of seconds would last until the spec is reverted.
 */
function isNeeded(node: NodeView, nodes: readonly NodeView[]): boolean {
  const others = nodes.filter((other) => other !== node);
  const serving = others.filter(
    ({ isReady, isTerminating, report }) => isReady && !isTerminating && report?.status.state === "serving",
  );
  return serving.length > 0 && serving.length < others.length;
}

/** The trial is cut short to this time if no other pod works, because waiting then only prolongs the outage. */
const OUTAGE_CANARY_SECONDS = 15;

function hasPassed(
  canary: NodeView,
  others: readonly NodeView[],
  { cluster, now, recentCutoff }: ObservedState,
): boolean {
  const { report, problem, isReady } = canary;
  if (report === undefined || problem !== undefined) return false;
  // A fault counts against the canary only if another pod works, because without a working peer even a sound template
  // gives an isolated node. Readiness counts only for a serving node, because a node without a ring is never ready.
  const isFaulty = describeFault(canary) !== undefined || (report.status.state === "serving" && !isReady);
  if (
    isFaulty &&
    others.some((node) => node.isReady && node.report !== undefined && describeFault(node) === undefined)
  )
    return false;
  const isOutage =
    others.length > 0 &&
    others.every(
      (node) => !node.isReady && node.problem !== undefined && unreadySince(node.object!) <= recentCutoff,
    );
  const seconds = Math.min(cluster.spec.update.canarySeconds, isOutage ? OUTAGE_CANARY_SECONDS : Infinity);
  // Check the pod's age as well as the uptime, because the report may come from its predecessor, if that was replaced
  // while the nodes were being queried.
  const isTooYoung = secondsBetween(String(canary.object!.metadata?.creationTimestamp), now) < seconds;
  return report.status.uptimeSeconds >= seconds && !isTooYoung;
}

/** Why replacing this outdated pod would not help or would cost a second pod, as a sentence. Undefined if it may be replaced. */
export function findTemplateBlocker(
  node: NodeView,
  trial: Trial | undefined,
  observed: ObservedState,
): string | undefined {
  const name = statefulSetOf(node.object!)!;
  const installed = templateHash(
    observed.statefulSets.find(({ metadata }) => metadata?.name === name)?.spec?.template,
  );
  const isDesired = installed === desiredHash(name, observed);
  if (hasAbandonedTemplate(node, observed) && (isDesired || installed === provenHash(name, observed)))
    return undefined;
  const [canary] = trial?.canaries ?? [];
  if (canary !== undefined) {
    const cause =
      canary.report === undefined
        ? canary.noReportReason
        : (describeFault(canary) ?? (canary.problem ?? canary.recentCrash)?.message);
    const seconds = observed.cluster.spec.update.canarySeconds;
    return `${canary.pod} must first run for ${seconds} s with the new template${cause === undefined ? "" : `: ${cause}`}`;
  }
  if (trial?.isUndisturbed === false) return "Another pod must get the new template first";
  if (trial?.spared.includes(node.pod) === true)
    return "Another pod is down too, so it has two minutes to recover before it gets the new template";
  if (trial !== undefined && isLost(observed, node))
    return "Its volume is lost, so it cannot try the new template";
  // A pod on a dead host cannot be the canary, because it would be recreated at an unknown time.
  const mayHostBeDead = node.problem === undefined || node.problem.reason === "HostNotReady";
  if (trial !== undefined && node.report === undefined && mayHostBeDead)
    return `It cannot be the first to get the new template: ${node.noReportReason}`;
  return isDesired ? undefined : `StatefulSet ${name} does not have the new template yet`;
}

function hasDesiredTemplate({ object }: NodeView, observed: ObservedState): boolean {
  return templateHash(object) === desiredHash(statefulSetOf(object!) ?? "", observed);
}

export function hasProvenTemplate({ object }: NodeView, observed: ObservedState): boolean {
  return templateHash(object) === provenHash(statefulSetOf(object!) ?? "", observed);
}

/** Whether the pod has neither the desired nor the proven template, and has not shown that its own works. */
function hasAbandonedTemplate(node: NodeView, observed: ObservedState): boolean {
  const proven = provenHash(statefulSetOf(node.object!) ?? "", observed);
  const own = templateHash(node.object);
  const hasWorked =
    node.isReady && (node.report?.status.uptimeSeconds ?? 0) >= observed.cluster.spec.update.canarySeconds;
  return proven !== undefined && own !== proven && !hasDesiredTemplate(node, observed) && !hasWorked;
}

function provenHash(statefulSet: string, { provenTemplates }: ObservedState): string | undefined {
  return templateHash(provenTemplates[statefulSet]?.template);
}

function desiredHash(statefulSet: string, { templates }: ObservedState): string | undefined {
  return templateHash(templates.get(statefulSet)?.template);
}
