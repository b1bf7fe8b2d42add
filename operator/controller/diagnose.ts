import type {
  EventsV1Event,
  KubernetesObject,
  V1Pod,
  V1PodSpec,
  V1Node,
  V1PersistentVolume,
  V1PersistentVolumeClaim,
} from "@kubernetes/client-node";
import { HOST_NAME_LABEL, SELECTED_HOST } from "../api/v1beta1/annotations.ts";
import { ApiError, isNotFound, isRejected } from "../kube/api-connection.ts";
import { type KubeClient, RESOURCES } from "../kube/client.ts";
import { acceptsNewPod, hostRequirements, matchesHost } from "../observe/hosts.ts";
import { isPastSettling, secondsBetween, type Warnings } from "../observe/pod-problems.ts";
import {
  buildNodeViews,
  isPodReady,
  isUnbound,
  type ObservedState,
  type Stranding,
} from "../observe/state.ts";
import { isHibernating } from "../plan/hibernation.ts";
import { expectedPods } from "../plan/pods.ts";
import { expandingClaims, isNodeClaim } from "../plan/volumes.ts";
import { claimName, computeDigest } from "../resources/metadata.ts";
import { topologyKey } from "../resources/pod.ts";

/** Diagnoses pods that are missing or not ready: lost volumes, and the errors that only events report. */

/**
 * Examines the hosts that local volumes are pinned to. With watchNamespaces the operator cannot read Nodes or
 * PersistentVolumes, so it finds nothing.
 */
export class VolumeHosts {
  readonly #client: KubeClient;

  constructor(client: KubeClient) {
    this.#client = client;
  }

  /**
   * Returns the names of the PVCs whose volumes are pinned to hosts that have no Node object. A deleted Node means
   * that the host is permanently gone, whereas a host that is only unreachable keeps its Node. Only the PVCs of pods
   * that are not ready are checked. Rejects with ApiError.
   */
  async findLost({ claims, pods, statefulSets }: ObservedState): Promise<readonly string[]> {
    if (isHibernating({ statefulSets })) return [];
    const ready = new Set(pods.filter(isPodReady).map(({ metadata }) => claimName(metadata!.name!)));
    const suspects = claims.filter(
      ({ metadata, spec }) =>
        spec?.volumeName !== undefined &&
        !ready.has(metadata!.name!) &&
        isNodeClaim(metadata!.name!, { statefulSets }),
    );
    const lost: string[] = [];
    for (const claim of suspects)
      if ((await this.#hostsOf(claim))?.length === 0) lost.push(claim.metadata!.name!);
    return lost;
  }

  /** Finds the volumes whose hosts the desired pod template excludes, by PVC. Rejects with ApiError. */
  async findStranded(observed: ObservedState): Promise<ReadonlyMap<string, Stranding>> {
    const pinned: { claim: string; set: string; host: string; isStranded: boolean }[] = [];
    for (const { pod, object, claim } of buildNodeViews(observed, expectedPods(observed))) {
      const set = pod.slice(0, pod.lastIndexOf("-"));
      const desired = observed.templates.get(set)?.template.spec;
      if (desired === undefined || claim === undefined || isUnbound(claim)) continue;
      const required = computeDigest(hostRequirements(desired));
      const isPlaced =
        object?.spec?.nodeName !== undefined && computeDigest(hostRequirements(object.spec)) === required;
      if (isPlaced || required === computeDigest({})) continue;
      const hosts = (await this.#hostsOf(claim)) ?? [];
      if (hosts.length === 0) continue;
      const isStranded = !hosts.some((host) => matchesHost(desired, host));
      pinned.push({ claim: claim.metadata!.name!, set, host: hosts[0]!.metadata!.name!, isStranded });
    }
    const stranded = new Map<string, Stranding>();
    for (const [set, { template }] of observed.templates) {
      const volumes = pinned.filter((volume) => volume.set === set);
      if (!volumes.some(({ isStranded }) => isStranded)) continue;
      const acceptingHosts = await this.#countHostsFor(template.spec!);
      const currentHosts = new Set(volumes.map(({ host }) => host)).size;
      for (const { claim, host, isStranded } of volumes)
        if (isStranded) stranded.set(claim, { host, acceptingHosts, currentHosts });
    }
    return stranded;
  }

  async #countHostsFor(pod: V1PodSpec): Promise<number> {
    const labels = Object.entries(pod.nodeSelector ?? {}).map(([key, value]) => `${key}=${value}`);
    try {
      const hosts = await this.#client.list<V1Node>(RESOURCES.hosts, { labels: labels.join() });
      return hosts.filter((host) => acceptsNewPod(pod, host)).length;
    } catch (error) {
      if (isRejected(error)) return 0;
      throw error;
    }
  }

  /** The existing hosts that the volume is pinned to. Undefined if it is not pinned, or cannot be read. */
  async #hostsOf(claim: V1PersistentVolumeClaim): Promise<readonly V1Node[] | undefined> {
    try {
      const name = { namespace: "", name: claim.spec!.volumeName! };
      const pinned = getPinnedHosts(
        await this.#client.get<V1PersistentVolume>(RESOURCES.volumes, name),
        claim,
      );
      const hosts: V1Node[] = [];
      for (const { key, host } of pinned) {
        // Search by label, which can differ from the Node's name. A CSI driver's label is missing until the driver has
        // registered, so fall back to the name.
        const labeled = await this.#client.list<V1Node>(RESOURCES.hosts, { labels: `${key}=${host}` });
        hosts.push(
          ...(labeled.length > 0 || key === HOST_NAME_LABEL ? labeled : await listNamed(this.#client, host)),
        );
      }
      return pinned.length === 0 ? undefined : hosts;
    } catch (error) {
      if (isNotFound(error) || (error instanceof ApiError && error.status === 403)) return undefined;
      throw error;
    }
  }
}

/** Hosts come and go, so the cache starts over at this size. */
const MAX_CACHED_HOSTS = 10_000;

/** Looks up the zones of the pods' hosts, once per host. With watchNamespaces the operator cannot read them. */
export class HostZones {
  readonly #client: KubeClient;
  readonly #zones = new Map<string, string | undefined>();

  constructor(client: KubeClient) {
    this.#client = client;
  }

  /** Returns the known zones by host, or none for a cluster with `zones`. Rejects with ApiError. */
  async find({ cluster, pods }: ObservedState): Promise<ReadonlyMap<string, string>> {
    const found = new Map<string, string>();
    if (cluster.spec.zones !== undefined) return found;
    if (this.#zones.size >= MAX_CACHED_HOSTS) this.#zones.clear();
    for (const host of pods.flatMap(({ spec }) => spec?.nodeName ?? [])) {
      const key = `${host} ${topologyKey(cluster)}`;
      if (!this.#zones.has(key)) this.#zones.set(key, await this.#fetch(host, topologyKey(cluster)));
      const zone = this.#zones.get(key);
      if (zone !== undefined) found.set(host, zone);
    }
    return found;
  }

  async #fetch(host: string, label: string): Promise<string | undefined> {
    try {
      return (await listNamed(this.#client, host))[0]?.metadata?.labels?.[label];
    } catch (error) {
      if (error instanceof ApiError && error.status === 403) return undefined;
      throw error;
    }
  }
}

async function listNamed(client: KubeClient, host: string): Promise<readonly V1Node[]> {
  const hosts = await client.list<V1Node>(RESOURCES.hosts, { fields: `metadata.name=${host}` });
  return hosts.filter(({ metadata }) => metadata?.name === host);
}

/**
 * The hosts that a volume is pinned to, with the label that names them. Empty unless it is certainly local. A driver's
 * own label could as well name a rack, so it counts only if its value is the Node for which the volume was provisioned.
 */
function getPinnedHosts({ spec }: V1PersistentVolume, { metadata }: V1PersistentVolumeClaim) {
  const selected = metadata?.annotations?.[SELECTED_HOST];
  const terms = spec?.nodeAffinity?.required?.nodeSelectorTerms ?? [];
  const byTerm = terms.map(({ matchExpressions = [] }) =>
    matchExpressions.flatMap(({ key, operator, values = [] }) => {
      const namesHost = values.some((value) => value === selected) && !/(zone|region)$/.test(key);
      return operator === "In" && (key === HOST_NAME_LABEL || namesHost)
        ? values.map((host) => ({ key, host }))
        : [];
    }),
  );
  return byTerm.some((hosts) => hosts.length === 0) ? [] : byTerm.flat();
}

/** Stuck objects tend to share their cause, and each one costs a request per reconcile. */
const MAX_DIAGNOSED = 3;

/**
 * Reads the errors that Kubernetes reports only in events: why a pod cannot be created (a quota, an admission
 * policy), why its volumes cannot be mounted, and why a PVC cannot be provisioned or expanded. Events are read
 * only while an object is missing or stuck.
 */
export class EventReader {
  readonly #client: KubeClient;

  constructor(client: KubeClient) {
    this.#client = client;
  }

  /** Returns the errors by pod name, or none if the operator may not read events. Rejects with ApiError. */
  async findCreationErrors(
    observed: Pick<ObservedState, "cluster" | "statefulSets" | "pods" | "claims">,
  ): Promise<ReadonlyMap<string, string>> {
    const present = new Set(observed.pods.map(({ metadata }) => metadata?.name));
    const missing = expectedPods(observed).filter((pod) => !present.has(pod));
    const errors = new Map<string, string>();
    if (missing.length === 0) return errors;
    for (const { metadata } of observed.statefulSets) {
      const events = await this.#listEvents(metadata!.namespace!, `regarding.uid=${metadata!.uid}`);
      for (const pod of missing) {
        const error = lastCreationError(events, pod);
        if (error !== undefined) errors.set(pod, error);
      }
    }
    return errors;
  }

  /** Returns the error of the Job's latest attempt to create a pod, if it failed. Rejects with ApiError. */
  async findForJob(namespace: string, uid: string): Promise<string | undefined> {
    const events = await this.#listEvents(namespace, `regarding.uid=${uid}`);
    const last = latestEvent(events.filter(({ reason = "" }) => reason.endsWith("Create")));
    return last?.reason === "FailedCreate" ? last.note : undefined;
  }

  /** Diagnoses the cluster's pending pods, and its PVCs that are unbound or too small. Rejects with ApiError. */
  async findNodeWarnings(observed: ObservedState): Promise<Warnings> {
    const { pods, claims, now } = observed;
    const expanding = expandingClaims(observed);
    const stuck = claims.filter((claim) => isUnbound(claim) || expanding.includes(claim.metadata!.name!));
    const warnings = new Map(await this.findPodWarnings(pods, now));
    for (const { metadata } of oldEnough(stuck, now)) {
      // A provisioner's failures alternate with normal events that announce its next attempt.
      const events = await this.#listEvents(metadata!.namespace!, `regarding.uid=${metadata!.uid}`);
      const failure = latestEvent(events.filter(({ type }) => type === "Warning"));
      // A provisioner that is not running reports no failure.
      const isOverdue = String(metadata!.creationTimestamp) <= observed.recentCutoff;
      const wait = events.find(({ reason }) => isOverdue && reason === "ExternalProvisioning");
      const note = (failure ?? (expanding.includes(metadata!.name!) ? undefined : wait))?.note;
      if (note !== undefined) warnings.set(metadata!.uid!, note);
    }
    return warnings;
  }

  /** Diagnoses pods that are pending on their host. Rejects with ApiError. */
  async findPodWarnings(pods: readonly V1Pod[], now: string): Promise<Warnings> {
    const pending = pods.filter(
      ({ spec, status }) => status?.phase === "Pending" && spec?.nodeName !== undefined,
    );
    const warnings = new Map<string, string>();
    for (const { metadata } of oldEnough(pending, now)) {
      const events = await this.#listEvents(metadata!.namespace!, `regarding.uid=${metadata!.uid}`);
      const warning = lastingWarning(events, now);
      if (warning !== undefined) warnings.set(metadata!.uid!, warning);
    }
    return warnings;
  }

  async #listEvents(namespace: string, fields: string): Promise<readonly EventsV1Event[]> {
    try {
      return await this.#client.list<EventsV1Event>(RESOURCES.events, { namespace, fields });
    } catch (error) {
      if (error instanceof ApiError && error.status === 403) return [];
      throw error;
    }
  }
}

function oldEnough(objects: readonly KubernetesObject[], now: string): readonly KubernetesObject[] {
  return objects
    .filter(({ metadata }) => isPastSettling(metadata?.creationTimestamp, now))
    .toSorted((a, b) => (a.metadata!.name! < b.metadata!.name! ? -1 : 1))
    .slice(0, MAX_DIAGNOSED);
}

/** The kubelet retries a mount after 0.5 s and doubles that delay, so this spans about four attempts. */
const MOUNT_RETRY_SECONDS = 5;

/**
 * The warning that keeps a scheduled pod from starting, if any. The kubelet retries what fails, and on a busy host
 * its first attempt often does, so a warning counts only if the pod has had one for a while. `now` is RFC 3339.
 */
export function lastingWarning(events: readonly EventsV1Event[], now: string): string | undefined {
  const relevant = events.filter(({ reason = "", regarding }) =>
    // Once the main container is probed, it has started, although the pod's phase may still be Pending.
    reason === "Unhealthy"
      ? regarding?.fieldPath?.startsWith("spec.initContainers")
      : !reason.includes("Schedul"),
  );
  // A later normal event, such as the start of an image pull, means that a problem is over.
  const progress = latestEvent(relevant.filter(({ type }) => type !== "Warning"));
  const warnings = relevant.filter(
    (event) => event.type === "Warning" && (!progress || eventTimestamp(event) >= eventTimestamp(progress)),
  );
  const latest = latestEvent(warnings);
  const hasLasted = warnings.some(({ reason, deprecatedFirstTimestamp, eventTime }) => {
    const since = deprecatedFirstTimestamp ?? eventTime;
    // A failed mount counts only if warnings have continued since, because a successful retry leaves no event.
    // Otherwise a pod on a busy host would look stuck while its sandbox is being created.
    const mayBeOver =
      reason === "FailedMount" &&
      secondsBetween(String(since), eventTimestamp(latest!)) < MOUNT_RETRY_SECONDS;
    return isPastSettling(since, now) && !mayBeOver;
  });
  return hasLasted ? latest!.note : undefined;
}

/** The API server's error for the latest attempt to create the pod. Undefined if that attempt succeeded. */
export function lastCreationError(events: readonly EventsV1Event[], pod: string): string | undefined {
  const podEvents = events.filter(({ note = "" }) => note.split(" ").includes(pod));
  const [, error] = /failed error: (.*)/s.exec(latestEvent(podEvents)?.note ?? "") ?? [];
  return error;
}

function latestEvent(events: readonly EventsV1Event[]): EventsV1Event | undefined {
  return events.toSorted((a, b) => (eventTimestamp(a) < eventTimestamp(b) ? -1 : 1)).at(-1);
}

/** Returns the timestamp as the string that the API server sent. */
function eventTimestamp({ series, deprecatedLastTimestamp, eventTime }: EventsV1Event): string {
  return String(series?.lastObservedTime ?? deprecatedLastTimestamp ?? eventTime ?? "");
}
