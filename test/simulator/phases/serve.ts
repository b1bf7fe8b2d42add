import { MAX_TIME_ERROR_MS } from "../checkers/expiry.ts";
import type { Cluster } from "../cluster.ts";
import { AttemptCounter } from "../workload/attempt-counter.ts";
import { bucketAndKey } from "../workload/bucket.ts";
import { Client } from "../workload/client.ts";
import { callNode } from "../workload/client-link.ts";
import { execute } from "../../support/virtual/world/execute.ts";
import { reconnect } from "./settle.ts";

const MAX_ATTEMPTS = 5;
/** An administrator resolves a false GC epoch some seconds after the fault (faults/corrupt-metadata.ts). */
const ADMINISTRATOR_LIMIT_MS = 10_000;
/** By then gossip has brought every node a sample of every clock. */
const CLOCK_LIMIT_MS = 120_000;

/** Checks that a healed cluster serves requests: every key can be read, and every member accepts a write. */
export async function checkServes(cluster: Cluster): Promise<void> {
  const { loop, hosts, scenario } = cluster;
  const random = cluster.random.fork("last reads");
  await reconnect(cluster);
  const isOutvoted = ({ node }: Cluster["hosts"][number]): boolean =>
    node?.ring.isMember() === true &&
    node.recovery.staleData.isStaleOrOutvoted &&
    !node.recovery.staleData.isStale;
  if (hosts.some(isOutvoted))
    await loop.runUntil(loop.nowMs + ADMINISTRATOR_LIMIT_MS, () => !hosts.some(isOutvoted));
  const client = new Client(cluster, 0);
  // Requests are sent sequentially so that a small send window does not cause rejections.
  const serve = async (): Promise<void> => {
    for (const key of scenario.keys) {
      await client.get(key, random.fork("get", key));
    }
    for (const host of cluster.members) await checkWrite(cluster, { host, key: random.pick(scenario.keys) });
  };
  await cluster.complete("the final requests", serve());
  if (!cluster.changesRing) await checkClusterTime(cluster);
}

/** Clock skew excuses what nodes do at a wrong time, so that must end once they have heard from each other. */
async function checkClusterTime(cluster: Cluster): Promise<void> {
  const { expiry, loop } = cluster;
  const findWrong = () =>
    cluster.members.find(
      ({ node }) => Math.abs(node!.clusterClock.nowMs() - expiry.timeMs) > MAX_TIME_ERROR_MS,
    );
  for (let waitedMs = 0; findWrong() !== undefined && waitedMs < CLOCK_LIMIT_MS; waitedMs += 1_000)
    await loop.runUntil(loop.nowMs + 1_000);
  const id = findWrong()?.id.slice(-2);
  if (id !== undefined)
    cluster.reportViolation("cluster_time_wrong", `${id} does not use the median of the clocks`);
}

async function checkWrite(
  cluster: Cluster,
  { host, key }: { host: Cluster["hosts"][number]; key: string },
): Promise<void> {
  const timeoutMs = 10_000;
  const id = `last.${host.id.slice(-2)}.${key}`;
  const options = { r: undefined, w: undefined, pr: undefined, pw: undefined, timeoutMs };
  const toCall = (attempt: number) => ({
    label: id,
    timeoutMs,
    clientTimeoutMs: 60_000,
    invoke: (node: NonNullable<typeof host.node>) =>
      execute(node, {
        op: "delete",
        ...bucketAndKey(key),
        requestId: id,
        attempt,
        context: new Uint8Array(0),
        options,
      }),
  });
  const counter = new AttemptCounter(cluster.scenario);
  let reason = "";
  while (counter.latest.ordinal < MAX_ATTEMPTS) {
    const attempt = counter.next();
    if (attempt.isRetry) cluster.registry.onRetry(id);
    const random = cluster.random.fork("last", key, host.id, attempt.ordinal);
    const response = await callNode(cluster, host, toCall(attempt.number), random);
    counter.onResult(attempt, response);
    const result = response.kind === "response" ? response.result : undefined;
    if (result?.kind === "written" || result?.code === "too_many_siblings") return;
    reason = result?.message ?? response.kind;
    // A message can be delayed even without faults, and a late request is rejected as overloaded, or leaves it
    // unknown whether the key has too many siblings. Retry, as a client would.
    if (result?.code !== "overloaded" && result?.code !== "coordinator_lost") break;
  }
  const nodeName = host.id.slice(-2);
  cluster.reportViolation("wrongly_rejected", `a healed cluster rejected a write on ${nodeName}: ${reason}`);
}
