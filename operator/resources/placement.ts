import type { V1PersistentVolumeClaim, V1Pod } from "@kubernetes/client-node";
import {
  BLOCKED_SINCE_PREFIX,
  LAYOUT_ANNOTATION,
  LOST_ANNOTATION,
  SELECTED_HOST,
} from "../api/v1beta1/annotations.ts";
import { secondsBetween } from "../observe/pod-problems.ts";
import { isUnbound, type ObservedState } from "../observe/state.ts";
import { claimName, type Labels, ordinalIn, type ZoneShare } from "./metadata.ts";
import { isBlockedBySpread, isSpreadRequired, requiredHosts } from "./spread.ts";

/** Decides when a StatefulSet requires its pods to spread (spread.ts), over how many hosts, and for how long. */

export type PlacementSources = Pick<
  ObservedState,
  "cluster" | "statefulSets" | "pods" | "claims" | "lostClaims" | "hostCounts" | "now"
>;

/** Long enough for an autoscaler to add a host, and for a host to start. */
const MAX_SPREAD_WAIT_SECONDS = 180;

/** Whether some pod of this StatefulSet needs a volume, and none that has one is waiting for a host. */
export function needsSpread({ statefulSet: name, nodes }: ZoneShare, observed: PlacementSources): boolean {
  const { cluster, claims, lostClaims = [] } = observed;
  if (cluster.spec.pod.topologySpreadConstraints !== undefined) return false;
  const pods = podsByOrdinal(name, observed);
  const withVolume = claims.flatMap((claim) => {
    const { name: claimed = "", annotations, deletionTimestamp } = claim.metadata!;
    const ordinal = ordinalIn(claimName(name), claimed);
    const isLost = lostClaims.includes(claimed) || annotations?.[LOST_ANNOTATION] === "true";
    if (ordinal === undefined || ordinal >= nodes || isLost || deletionTimestamp !== undefined) return [];
    return hasVolume(pods.get(ordinal), claim) ? [ordinal] : [];
  });
  return withVolume.length < nodes && withVolume.every((ordinal) => isScheduled(pods.get(ordinal)));
}

/**
 * Whether the pod's volume has settled where it may run. A new volume has not while the scheduler is still placing the
 * pod, or while the pod waits for a host to start.
 *
 * The scheduler binds the volume before the pod, which keeps its old condition Unschedulable meanwhile. If the pod were
 * recreated at that moment, its host would look empty, and the next pod would take it too.
 */
export function hasVolume(pod: V1Pod | undefined, claim: V1PersistentVolumeClaim | undefined): boolean {
  if (claim === undefined || isUnbound(claim)) return false;
  const { [LAYOUT_ANNOTATION]: layout, [SELECTED_HOST]: host } = claim.metadata!.annotations ?? {};
  if (layout !== undefined || !isSpreadRequired(pod) || pod!.spec?.nodeName !== undefined) return true;
  return host === undefined && requiredHosts(pod) === 1;
}

/**
 * The number of hosts, from 1 to the number of pods, that the StatefulSet's next pods must spread over. Undefined if
 * they get only the preference.
 *
 * It exceeds 1 only while a host is starting. The scheduler counts the others itself, and more exactly, because
 * admission can narrow a pod's choice of hosts.
 */
export function hostsToRequire(share: ZoneShare, observed: PlacementSources): number | undefined {
  if (!needsSpread(share, observed) || overdueOrdinals(share.statefulSet, observed).length > 0)
    return undefined;
  const { accepting = 0, starting = 0 } = observed.hostCounts?.get(share.statefulSet) ?? {};
  return starting > 0 && accepting < share.nodes ? Math.min(accepting + starting, share.nodes) : 1;
}

/**
 * The pods that the requirement has kept from every host for too long, because a host stays full or never starts. They
 * get only the preference, and the status reports a shared host. A pod stays in this list while it is missing, because
 * Kubernetes may take any time to recreate it.
 */
export function overdueOrdinals(name: string, observed: PlacementSources): readonly number[] {
  const pods = podsByOrdinal(name, observed);
  return [...findWaits(name, observed)]
    .filter(([, since]) => secondsBetween(since, observed.now) >= MAX_SPREAD_WAIT_SECONDS)
    .map(([ordinal]) => ordinal)
    .filter((ordinal) => !pods.has(ordinal) || isBlockedBySpread(pods.get(ordinal)!));
}

/** The annotations in which a StatefulSet remembers its pods' waits, so that they outlast the pods and the operator. */
export function saveWaits(name: string, observed: PlacementSources): Labels {
  return Object.fromEntries(
    [...findWaits(name, observed)].map(([ordinal, since]) => [BLOCKED_SINCE_PREFIX + ordinal, since]),
  );
}

/** When the requirement first blocked each pod that still waits, as RFC 3339, by ordinal. */
function findWaits(name: string, observed: PlacementSources): ReadonlyMap<number, string> {
  const live = observed.statefulSets.find(({ metadata }) => metadata?.name === name);
  const pods = podsByOrdinal(name, observed);
  const waits = new Map<number, string>();
  for (let ordinal = 0; ordinal < (live?.spec?.replicas ?? 0); ordinal++) {
    const pod = pods.get(ordinal);
    if (pod !== undefined && (pod.spec?.nodeName !== undefined || !isSpreadRequired(pod))) continue;
    const saved = live!.metadata?.annotations?.[BLOCKED_SINCE_PREFIX + ordinal];
    if (saved !== undefined && !Number.isNaN(secondsBetween(saved, observed.now))) waits.set(ordinal, saved);
    else if (pod !== undefined && isBlockedBySpread(pod))
      waits.set(ordinal, estimateBlockedSince(pod, [...pods.values()], observed.now));
  }
  return waits;
}

/**
 * Kubernetes does not record when a pod's obstacle changed. Its age will not do, because it may have waited minutes for
 * the first host. So the wait begins no earlier than the placement of the other pods, which are what blocks it.
 */
function estimateBlockedSince(pod: V1Pod, pods: readonly V1Pod[], now: string): string {
  const placements = pods
    .filter((other) => !isBlockedBySpread(other))
    .map(({ spec, status }) =>
      spec?.nodeName === undefined
        ? now
        : status?.conditions?.find(({ type }) => type === "PodScheduled")?.lastTransitionTime,
    );
  // Timestamps are strings at runtime, despite the declared type.
  const times = [pod.metadata?.creationTimestamp ?? now, ...placements].map((time) => String(time ?? ""));
  return times.toSorted().at(-1)!;
}

function podsByOrdinal(name: string, { pods }: PlacementSources): ReadonlyMap<number, V1Pod> {
  return new Map(
    pods.flatMap((pod) => {
      const ordinal = ordinalIn(name, pod.metadata!.name!);
      return ordinal === undefined ? [] : [[ordinal, pod] as const];
    }),
  );
}

function isScheduled(pod: V1Pod | undefined): boolean {
  return pod?.spec?.nodeName !== undefined && pod.metadata!.deletionTimestamp === undefined;
}
