import type {
  EventsV1Event,
  V1Node,
  V1PersistentVolume,
  V1PersistentVolumeClaim,
} from "@kubernetes/client-node";
import { ApiError, isNotFound } from "../kube/api-connection.ts";
import { type KubeClient, RESOURCES } from "../kube/client.ts";
import { isPodReady, type ObservedState } from "../observe/state.ts";
import { expectedPods } from "../plan/pods.ts";
import { isNodeClaim } from "../plan/volumes.ts";
import { claimName } from "../resources/metadata.ts";

/** Diagnoses pods that are missing or not ready: lost volumes and pod creation errors. */

/**
 * Finds PVCs whose volumes were lost with their hosts. A volume is lost if it is pinned to hosts that have no
 * Node object. A deleted Node means that the host is permanently gone, whereas a host that is only
 * unreachable keeps its Node.
 *
 * Only the PVCs of pods that are not ready are checked. With watchNamespaces the operator cannot read Nodes
 * or PersistentVolumes, so it never finds a lost volume.
 */
export class LostVolumeDetector {
  readonly #client: KubeClient;

  constructor(client: KubeClient) {
    this.#client = client;
  }

  /** Returns the names of the PVCs. Rejects with ApiError. */
  async find({ claims, pods, statefulSets }: ObservedState): Promise<readonly string[]> {
    const ready = new Set(pods.filter(isPodReady).map(({ metadata }) => claimName(metadata!.name!)));
    const suspects = claims.filter(
      ({ metadata, spec }) =>
        spec?.volumeName !== undefined &&
        !ready.has(metadata!.name!) &&
        isNodeClaim(metadata!.name!, { statefulSets }),
    );
    const lost: string[] = [];
    for (const claim of suspects) if (await this.#isLost(claim)) lost.push(claim.metadata!.name!);
    return lost;
  }

  async #isLost({ spec }: V1PersistentVolumeClaim): Promise<boolean> {
    try {
      const name = { namespace: "", name: spec!.volumeName! };
      const hosts = getPinnedHosts(await this.#client.get<V1PersistentVolume>(RESOURCES.volumes, name));
      for (const host of hosts) {
        // Volumes are pinned by this label, which can differ from the Node's name.
        const nodes = await this.#client.list<V1Node>(RESOURCES.hosts, {
          labels: `${HOST_NAME_LABEL}=${host}`,
        });
        if (nodes.length > 0) return false;
      }
      return hosts.length > 0;
    } catch (error) {
      if (isNotFound(error) || (error instanceof ApiError && error.status === 403)) return false;
      throw error;
    }
  }
}

/** The host names that a volume is pinned to. Empty if it is not pinned by host name. */
export function getPinnedHosts({ spec }: V1PersistentVolume): readonly string[] {
  const terms = spec?.nodeAffinity?.required?.nodeSelectorTerms ?? [];
  const byTerm = terms.map(({ matchExpressions = [] }) =>
    matchExpressions.flatMap(({ key, operator, values = [] }) =>
      key === HOST_NAME_LABEL && operator === "In" ? values : [],
    ),
  );
  return byTerm.some((hosts) => hosts.length === 0) ? [] : byTerm.flat();
}

const HOST_NAME_LABEL = "kubernetes.io/hostname";

/**
 * Finds out why a pod could not be created, for example because of a quota, an admission policy or a
 * forbidden security context. Kubernetes reports this only in the events of the StatefulSet or Job, which are
 * read only while a pod is missing.
 */
export class PodCreationErrors {
  readonly #client: KubeClient;

  constructor(client: KubeClient) {
    this.#client = client;
  }

  /** Returns the errors by pod name, or none if the operator may not read events. Rejects with ApiError. */
  async find(
    observed: Pick<ObservedState, "cluster" | "statefulSets" | "pods">,
  ): Promise<ReadonlyMap<string, string>> {
    const present = new Set(observed.pods.map(({ metadata }) => metadata?.name));
    const missing = expectedPods(observed).filter((pod) => !present.has(pod));
    const errors = new Map<string, string>();
    if (missing.length === 0) return errors;
    for (const { metadata } of observed.statefulSets) {
      const events = await this.#listEvents(
        metadata!.namespace!,
        `regarding.kind=StatefulSet,regarding.name=${metadata!.name}`,
      );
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

  async #listEvents(namespace: string, fields: string): Promise<readonly EventsV1Event[]> {
    try {
      return await this.#client.list<EventsV1Event>(RESOURCES.events, { namespace, fields });
    } catch (error) {
      if (error instanceof ApiError && error.status === 403) return [];
      throw error;
    }
  }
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
