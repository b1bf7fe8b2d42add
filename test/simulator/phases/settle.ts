import { defaultSettings } from "../../../node/core/settings.ts";
import type { Cluster } from "../cluster.ts";

/** Waits for the cluster to quiesce between phases. */

/** The time for a node to finish the work started by the last request or message. */
const SETTLE_MS = 250;
const RECONNECT_LIMIT_MS = 15_000;
const MAX_LATENCY_MS = 10;
const RESTART_MS = 4_000;

/** Waits until in-flight requests finish, delayed messages arrive and all nodes are reconnected. */
export async function settle({ loop, hosts, network, settledAtMs }: Cluster): Promise<void> {
  await loop.runUntil(settledAtMs + SETTLE_MS);
  const isConnected = (): boolean => hosts.every(({ id }) => network.isReachable(id));
  if (!isConnected()) await loop.runUntil(loop.nowMs + RECONNECT_LIMIT_MS, isConnected);
}

/**
 * Waits until both ends of every broken connection have noticed the failure and reconnected. An end may
 * notice it seconds after the network partition, and messages on the connection are lost until then, which
 * necessarily fails a write if W equals the number of nodes.
 */
export async function reconnect({ loop, hosts, network }: Cluster): Promise<void> {
  const isReconnected = (): boolean =>
    !network.hasUnnoticedLoss && hosts.every(({ id }) => network.isReachable(id));
  if (!isReconnected()) await loop.runUntil(loop.nowMs + RECONNECT_LIMIT_MS, isReconnected);
}

/** Restores default limits, for a phase that assumes them. Some seeds have tiny hint limits or long delays. */
export async function removeLimits(cluster: Cluster, { keepsDistances = false } = {}): Promise<void> {
  const { maxHintBytes } = defaultSettings;
  cluster.network.limitLatency(MAX_LATENCY_MS);
  if (!keepsDistances) cluster.network.setDistances(undefined);
  if (cluster.settings.maxHintBytes >= 2 ** 20) return settle(cluster);
  for (const host of cluster.hosts) {
    cluster.recordDisruption("crash", [host.id]);
    host.crash("kill");
    host.settings = { ...host.settings, maxHintBytes };
    host.start();
  }
  await cluster.loop.runUntil(cluster.loop.nowMs + RESTART_MS);
}
