import type { WriteResult } from "../../../node/core/coordinator/types.ts";
import type { DynamoNode } from "../../../node/core/node.ts";
import { actorsOf } from "../../../node/core/version/vector-clock.ts";
import { decodeContextClock } from "../checkers/contexts.ts";
import type { Cluster } from "../cluster.ts";
import { bucketAndKey, LATEST_PREFIX } from "../workload/bucket.ts";
import { callNode } from "../workload/client-link.ts";
import { encodeValue } from "../workload/written-value.ts";
import { execute } from "../../support/virtual/world/execute.ts";
import type { SimulatedHost } from "../../support/virtual/world/simulated-host.ts";
import { reconnect } from "./settle.ts";

const KEY = `${LATEST_PREFIX}-bounded`;
const PUTS = 8;
const TIMEOUT_MS = 10_000;

/** Checks that forwarded puts share an actor although they have not seen each other, and that full disks accept deletes. */
export async function checkStorageBounds(cluster: Cluster): Promise<void> {
  await reconnect(cluster);
  await cluster.complete("the forwarded puts", forwardPuts(cluster));
  for (const host of cluster.hosts) host.setReadOnly(true);
  await cluster.complete("the deletes on full disks", deleteOnFullDisks(cluster));
  for (const host of cluster.hosts) host.setReadOnly(false);
}

async function forwardPuts(cluster: Cluster): Promise<void> {
  const { owners } = cluster.preferenceList(KEY);
  const host = cluster.members.find(({ id }) => !owners.includes(id)) ?? cluster.members[0]!;
  const miss = await send(cluster, host, "miss", (node, request) => execute(node, { op: "get", ...request }));
  if (miss?.kind !== "read") return;
  const actors = new Set<string>();
  for (let i = 0; i < PUTS; i++) {
    const result = await send(cluster, host, `put${i}`, (node, request) => {
      const value = encodeValue({ id: request.requestId, key: KEY, observedIds: [] }, 0);
      return execute(node, { op: "put", ...request, value, contentType: "", context: miss.context });
    });
    if (result?.kind !== "written") return;
    for (const actor of actorsOf(decodeContextClock(result.context))) actors.add(actor);
  }
  // An owner that lags behind can cost an actor now and then.
  if (actors.size === PUTS)
    cluster.reportViolation("vector_grows", `${PUTS} puts through one node took as many actors`);
}

async function deleteOnFullDisks(cluster: Cluster): Promise<void> {
  for (const precondition of [{ kind: "present" } as const, undefined]) {
    const name = precondition ? "conditional" : "plain";
    const result = await send<WriteResult>(cluster, cluster.members[0]!, name, (node, request) =>
      execute(node, { op: "delete", ...request, context: undefined, precondition }),
    );
    if (result?.kind === "failed" && result.code === "read_only")
      cluster.reportViolation("wrongly_rejected", `full disks rejected a ${name} delete: ${result.message}`);
  }
}

function requestFor(name: string) {
  const options = { r: undefined, w: undefined, pr: undefined, pw: undefined, timeoutMs: TIMEOUT_MS };
  return { ...bucketAndKey(KEY), requestId: `${KEY}.${name}`, attempt: 1, options };
}

async function send<T>(
  cluster: Cluster,
  host: SimulatedHost,
  name: string,
  call: (node: DynamoNode, request: ReturnType<typeof requestFor>) => Promise<T>,
): Promise<T | undefined> {
  const invoke = (node: DynamoNode): Promise<T> => call(node, requestFor(name));
  const request = { label: name, timeoutMs: TIMEOUT_MS, clientTimeoutMs: 3 * TIMEOUT_MS, invoke };
  const response = await callNode(cluster, host, request, cluster.random.fork(KEY, name));
  return response.kind === "response" ? response.result : undefined;
}
