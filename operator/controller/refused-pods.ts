import type { EventsV1Event } from "@kubernetes/client-node";
import { ApiError } from "../kube/api-connection.ts";
import type { KubeClient } from "../kube/kube-client.ts";
import { RESOURCES } from "../kube/resource-path.ts";
import type { ObservedState } from "../observe/observed-state.ts";
import { existingPods } from "../plan/existing-pods.ts";

/**
 * Finds out why pods are missing: a quota, an admission policy, a security context that is not allowed.
 * Kubernetes reports this only in events of the StatefulSet or Job. The operator reads them only while a pod
 * is missing.
 */
export class RefusedPods {
  readonly #client: KubeClient;

  constructor(client: KubeClient) {
    this.#client = client;
  }

  /** Returns the refusals by pod name. Empty if the operator may not read events. Rejects with ApiError. */
  async of(
    observed: Pick<ObservedState, "cluster" | "statefulSets" | "pods">,
  ): Promise<ReadonlyMap<string, string>> {
    const present = new Set(observed.pods.map(({ metadata }) => metadata?.name));
    const missing = existingPods(observed).filter((pod) => !present.has(pod));
    const refusals = new Map<string, string>();
    if (missing.length === 0) return refusals;
    for (const { metadata } of observed.statefulSets) {
      const events = await this.#eventsOf(
        metadata!.namespace!,
        `regarding.kind=StatefulSet,regarding.name=${metadata!.name}`,
      );
      for (const pod of missing) {
        const refusal = lastRefusal(events, pod);
        if (refusal !== undefined) refusals.set(pod, refusal);
      }
    }
    return refusals;
  }

  /** Why that Job has no pod. Undefined if none was refused since its last one. Rejects with ApiError. */
  async ofJob(namespace: string, uid: string): Promise<string | undefined> {
    const events = await this.#eventsOf(namespace, `regarding.uid=${uid}`);
    const last = latest(events.filter(({ reason = "" }) => reason.endsWith("Create")));
    return last?.reason === "FailedCreate" ? last.note : undefined;
  }

  async #eventsOf(namespace: string, fields: string): Promise<readonly EventsV1Event[]> {
    try {
      return await this.#client.list<EventsV1Event>(RESOURCES.events, { namespace, fields });
    } catch (error) {
      if (error instanceof ApiError && error.status === 403) return [];
      throw error;
    }
  }
}

/** The refusal in the API server's words. Undefined if the pod was created since, or was never refused. */
export function lastRefusal(events: readonly EventsV1Event[], pod: string): string | undefined {
  const ofPod = events.filter(({ note = "" }) => note.split(" ").includes(pod));
  const [, refusal] = /failed error: (.*)/s.exec(latest(ofPod)?.note ?? "") ?? [];
  return refusal;
}

function latest(events: readonly EventsV1Event[]): EventsV1Event | undefined {
  return events.toSorted((a, b) => (timeOf(a) < timeOf(b) ? -1 : 1)).at(-1);
}

/** As text, which is what the API server sends. */
function timeOf({ series, deprecatedLastTimestamp, eventTime }: EventsV1Event): string {
  return String(series?.lastObservedTime ?? deprecatedLastTimestamp ?? eventTime ?? "");
}
