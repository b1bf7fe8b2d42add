import type { Cluster } from "../cluster.ts";
import type { BootstrapCrash } from "../scenario.ts";

const BOOTSTRAP_TIMEOUT_MS = 30_000;
const START_DELAY_MS = 500;
const ATTEMPT_TIMEOUT_MS = 4_000;
const RETRY_DELAY_MS = 200;

/**
 * Bootstraps the ring before network faults start. In some seeds a member crashes during bootstrap, and the
 * same request is then retried on one member after another. Returns false if the ring could not be
 * bootstrapped.
 */
export async function bootstrapRing(cluster: Cluster): Promise<boolean> {
  const { loop, scenario } = cluster;
  const { unjoinedNodes = [], bootstrapCrash } = scenario;
  const hosts = cluster.hosts.filter(({ id }) => !unjoinedNodes.includes(id));
  const request = {
    clusterId: "simulated",
    members: scenario.nodes.filter(({ id }) => !unjoinedNodes.includes(id)),
    parameters: { partitions: scenario.partitions, replicas: scenario.replicas, hash: "md5", leafFormat: 1 },
  } as const;
  let isBootstrapped = false;
  let attempts = 0;
  const propose = (): void => {
    const attempt = attempts++;
    const retry = (): void => {
      if (!isBootstrapped && attempt + 1 === attempts) propose();
    };
    // The node may crash before it responds.
    loop.after(ATTEMPT_TIMEOUT_MS + RETRY_DELAY_MS, retry);
    const { node } = hosts[attempt % hosts.length]!;
    void node?.ring.bootstrap(request, ATTEMPT_TIMEOUT_MS).then((result) => {
      isBootstrapped ||= result.kind === "bootstrapped";
      loop.after(RETRY_DELAY_MS, retry);
    });
  };
  loop.after(START_DELAY_MS, propose);
  const isRingActive = (): boolean =>
    isBootstrapped && hosts.every(({ node }) => node?.ring.current() !== undefined);
  const cancelCrash =
    bootstrapCrash &&
    loop.after(START_DELAY_MS + bootstrapCrash.afterMs, () => crashMember(cluster, bootstrapCrash));
  await loop.runUntil(BOOTSTRAP_TIMEOUT_MS, isRingActive);
  cancelCrash?.();
  if (!isRingActive()) return false;
  for (const key of cluster.keys) cluster.preferenceList(key);
  cluster.network.enableFaults();
  return true;
}

function crashMember(cluster: Cluster, { node, downMs, losesRing }: BootstrapCrash): void {
  const { loop, marks, rings } = cluster;
  const host = cluster.host(node);
  const { state } = host.node!.ring.ringState();
  cluster.recordDisruption("crash", [node]);
  host.crash("power");
  if (state === "proposed") marks.hit("member crashed during bootstrap");
  if (losesRing) {
    host.disk.ring = undefined;
    rings.onRingStoreLost(node);
    if (state === "proposed") marks.hit("accepted bootstrap proposal lost");
  }
  loop.after(downMs, () => host.start());
}
