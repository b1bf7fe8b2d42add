import { useEffect, useState } from "preact/hooks";
import type { AdminCluster } from "../../common/api/cluster.ts";
import { type ApiError, callAdmin } from "./api.tsx";
import { verifySession } from "./authentication.tsx";
import type { Credentials } from "./session.tsx";

const POLL_MS = 2_000;

export interface ClusterState {
  readonly cluster: AdminCluster;
  readonly owners: readonly (readonly number[])[];
}

interface PolledState {
  /** The latest state that the node has sent. */
  readonly state?: ClusterState;
  /** Why the latest poll has failed. */
  readonly failure?: ApiError;
}

/** Polls the cluster's state while the tab is visible, and starts over when the credentials change. */
export function useClusterState(credentials: Credentials | undefined): PolledState {
  const [polled, setPolled] = useState<PolledState>({});
  useEffect(() => {
    let last: ClusterState | undefined;
    let isCurrent = true;
    /** One poll runs at a time, so that a late response cannot replace a newer one. */
    let isPaused = false;
    const poll = async (): Promise<void> => {
      if (document.hidden || isPaused) return;
      isPaused = true;
      await verifySession();
      const result = await fetchClusterState(last);
      if (!isCurrent) return;
      // Every further attempt would be an entry in the audit log.
      isPaused = "error" in result && isDenial(result);
      if (!("error" in result)) last = result;
      setPolled(({ state }) =>
        "error" in result ? { ...(state && { state }), failure: result } : { state: result },
      );
    };
    const startPoll = (): void => void poll();
    startPoll();
    const timer = setInterval(startPoll, POLL_MS);
    document.addEventListener("visibilitychange", startPoll);
    return () => {
      isCurrent = false;
      clearInterval(timer);
      document.removeEventListener("visibilitychange", startPoll);
    };
  }, [credentials]);
  return polled;
}

/** Over TLS, even the cluster's state requires an administrator. */
export function isDenial({ status }: ApiError): boolean {
  return status === 401 || status === 403;
}

/**
 * Fetches the cluster state. The owner list is large, so it is refetched only if the ring or the nodes
 * changed.
 */
async function fetchClusterState(last: ClusterState | undefined): Promise<ClusterState | ApiError> {
  if (last !== undefined) {
    const cluster = await callAdmin("cluster");
    if ("error" in cluster) return cluster;
    if (layoutKey(cluster) === layoutKey(last.cluster)) return { cluster, owners: last.owners };
  }
  const cluster = await callAdmin("cluster", { owners: true });
  return "error" in cluster ? cluster : { cluster, owners: cluster.ring?.owners ?? [] };
}

function layoutKey({ ring, nodes }: AdminCluster): string {
  return [ring?.hash, ...nodes.map(({ id }) => id)].join();
}
