import type { RequestOptions } from "../../../node/core/coordinator/types.ts";
import type { DynamoNode } from "../../../node/core/node.ts";
import { mergeAllReplicas } from "../checkers/durable-records.ts";
import { hasClockJumped } from "../checkers/expiry.ts";
import type { Cluster } from "../cluster.ts";
import { bucketAndKey } from "../workload/bucket.ts";
import { encodeValue } from "../workload/written-value.ts";
import type { SimulatedHost } from "../world/simulated-host.ts";
import { awaitConvergence } from "./converge.ts";
import { reconnect } from "./settle.ts";

const KEYS = ["retried0", "retried1", "retried2", "retried3", "retried4", "retried5"];
/** Well above the difference between the nodes' cluster times. */
const STEP_MS = 2_000;
const ONE_NODE: RequestOptions = { r: 1, w: 1, pr: undefined, pw: undefined, timeoutMs: 2_000 };

/**
 * The late retry phase, which aims at the rules of version/superseded.ts. One node is cut off, and acknowledges the
 * retries of writes whose first attempts the other nodes have stored. Random faults seldom hide a retry for as long
 * as it takes another client to overwrite the first attempt.
 */
export async function checkLateRetries(cluster: Cluster): Promise<void> {
  const { network, members, hosts } = cluster;
  if (members.length < 2 || hosts.some(hasClockJumped)) return;
  const random = cluster.random.fork("late retries");
  await reconnect(cluster);
  const [isolated, other] = random.shuffled(members) as [SimulatedHost, SimulatedHost];
  for (const { id } of hosts) if (id !== isolated.id) network.disconnect(isolated.id, id);
  for (const key of KEYS) cluster.keys.add(key);
  const overwritten = await cluster.complete(
    "the late retries",
    Promise.all(KEYS.map((key) => overwriteFirstAttempt(cluster, key, isolated.node!, other.node!))),
  );
  network.heal();
  await awaitConvergence(cluster, "after late retries");
  for (const key of KEYS.filter((_, i) => overwritten?.[i] === true)) {
    cluster.marks.hit("first attempt overwritten while its retry was hidden");
    const ids = mergeAllReplicas(hosts, key)?.siblings.map(({ requestId }) => requestId);
    if (ids?.includes(`${key}.old`) === true)
      cluster.reportViolation(
        "superseded_value_resurrected",
        `${key}: a retry returned after it was overwritten`,
      );
  }
}

/** Resolves to whether a client has read the value after its retry was acknowledged, and has overwritten it. */
async function overwriteFirstAttempt(
  cluster: Cluster,
  key: string,
  isolated: DynamoNode,
  other: DynamoNode,
): Promise<boolean> {
  const put = async (
    node: DynamoNode,
    name: string,
    attempt: number,
    context: Uint8Array,
  ): Promise<boolean> => {
    const id = `${key}.${name}`;
    const value = encodeValue({ id, key, observedIds: [] }, 0);
    await cluster.sleep(STEP_MS);
    const request = { ...bucketAndKey(key), requestId: id, options: ONE_NODE, attempt, context };
    return (await node.put({ ...request, value, contentType: "" })).kind === "written";
  };
  const none = new Uint8Array(0);
  if (!(await put(other, "old", 1, none)) || !(await put(isolated, "old", 2, none))) return false;
  const read = await other.get({ ...bucketAndKey(key), requestId: "", options: ONE_NODE });
  return read.kind === "read" && read.siblings.length === 1 && put(other, "new", 1, read.context);
}
