import type { Cluster } from "../cluster.ts";
import type { FallWhileForming } from "../scenario.ts";

const FORMATION_MS = 30_000;
const BEGIN_MS = 500;
const ATTEMPT_MS = 4_000;
const PAUSE_MS = 200;

/**
 * Bootstraps the ring before network faults start. In some seeds a member crashes during bootstrap, and the
 * same request is then retried on one member after another. Returns false if the ring could not be
 * bootstrapped.
 */
export async function bootstrapRing(cluster: Cluster): Promise<boolean> {
  const { loop, scenario } = cluster;
  const { spares = [], fallWhileForming } = scenario;
  const hosts = cluster.hosts.filter(({ id }) => !spares.includes(id));
  const request = {
    clusterId: "simulated",
    members: scenario.nodes.filter(({ id }) => !spares.includes(id)),
    parameters: { partitions: scenario.partitions, replicas: scenario.replicas, hash: "md5", leafFormat: 1 },
  } as const;
  let formed = false;
  let attempts = 0;
  const propose = (): void => {
    const attempt = attempts++;
    const again = (): void => {
      if (!formed && attempt + 1 === attempts) propose();
    };
    // The node may crash before it responds.
    loop.after(ATTEMPT_MS + PAUSE_MS, again);
    const { node } = hosts[attempt % hosts.length]!;
    void node?.ring.form(request, ATTEMPT_MS).then((outcome) => {
      formed ||= outcome.kind === "formed";
      loop.after(PAUSE_MS, again);
    });
  };
  loop.after(BEGIN_MS, propose);
  const serves = (): boolean => formed && hosts.every(({ node }) => node?.ring.current() !== undefined);
  const cancelFall =
    fallWhileForming &&
    loop.after(BEGIN_MS + fallWhileForming.afterMs, () => fall(cluster, fallWhileForming));
  await loop.runUntil(FORMATION_MS, serves);
  cancelFall?.();
  if (!serves()) return false;
  for (const key of cluster.keys) cluster.preferenceList(key);
  cluster.network.beginWeather();
  return true;
}

function fall(cluster: Cluster, { node, downMs, losesRing }: FallWhileForming): void {
  const { loop, marks, rings } = cluster;
  const host = cluster.host(node);
  const { state } = host.node!.ring.kept();
  cluster.disturbed("crash", [node]);
  host.crash("power");
  if (state === "proposed") marks.hit("member fell between proposal and first ring");
  if (losesRing) {
    host.disk.ring = undefined;
    rings.lost(node);
    if (state === "proposed") marks.hit("accepted first ring lost");
  }
  loop.after(downMs, () => host.start());
}
