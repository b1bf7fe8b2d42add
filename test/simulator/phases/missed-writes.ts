import type { RequestOptions } from "../../../node/core/coordinator/types.ts";
import { KIND } from "../../../node/core/rpc/messages.ts";
import { valueEffects } from "../checkers/key-history.ts";
import type { Cluster } from "../cluster.ts";
import { bucketAndKey } from "../workload/bucket.ts";
import { ObservedKey } from "../workload/observed-key.ts";
import { encodeValue } from "../workload/written-value.ts";
import { execute } from "../../support/virtual/world/execute.ts";
import type { SimulatedHost } from "../../support/virtual/world/simulated-host.ts";
import { awaitConvergence } from "./converge.ts";
import { reconnect, removeLimits } from "./settle.ts";

/** Scripted requests to owners that have missed particular writes. Under random faults, repair nearly always comes first. */

type Script = (cluster: Cluster, key: string, owners: readonly SimulatedHost[]) => Promise<void>;

const STEP_MS = 200;
const NO_CONTEXT = new Uint8Array(0);

export async function checkMissedWrites(cluster: Cluster): Promise<void> {
  await removeLimits(cluster);
  for (const [key, script] of Object.entries({ replaceSecondSibling, pageOverStaleItem })) {
    await reconnect(cluster);
    const owners = cluster.preferenceList(key).owners.map((id) => cluster.host(id));
    if (owners.length !== 3 || cluster.violations.length > 0) return;
    await cluster.complete(`the script ${key}`, script(cluster, key, owners));
    cluster.network.releaseAll();
    cluster.network.heal();
    await awaitConvergence(cluster, `after the script ${key}`);
    await reconnect(cluster);
    if (cluster.histories.has(key))
      await cluster.complete("the final read", new ObservedKey(cluster, key, "registers").check());
  }
}

/** `a` writes two siblings, and `c`, which has neither, replaces the second. Only its dot cloud says so. */
const replaceSecondSibling: Script = async (cluster, key, [a, , c]) => {
  const observed = new ObservedKey(cluster, key, "registers");
  const options = ownerQuorums(1);
  const put = ({ node }: SimulatedHost, id: string, context: Uint8Array, ids: string[]) => {
    const write = observed.add({ id, kind: "put", removes: [], effects: valueEffects(id), context: { ids } });
    return observed.attempt(write, { node: node!, options, number: 1 }, () =>
      execute(node!, { op: "put", ...toPut(key, id, options), context }),
    );
  };
  for (const { id } of cluster.hosts) if (id !== c!.id) cluster.network.disconnect(c!.id, id);
  await put(a!, "first", NO_CONTEXT, []);
  const second = await put(a!, "second", NO_CONTEXT, []);
  if (second.kind === "written") await put(c!, "third", second.context, ["second"]);
};

/** `a` has missed the delete of item 1, and `b` the put of item 2. Asked for one item, they list 1 and 3. */
const pageOverStaleItem: Script = async (cluster, key, [a, b, c]) => {
  const { network } = cluster;
  const withhold = ({ id }: SimulatedHost): unknown =>
    network.hold((from, to, [kind]) =>
      kind === KIND.replicate ? to === id : kind === KIND["anti_entropy.roots"] && [from, to].includes(id),
    );
  const put = (sort: number, owners: number) =>
    execute(a!.node!, {
      op: "put",
      ...toPut(`${key}/${sort}`, `item${sort}`, ownerQuorums(owners)),
      context: NO_CONTEXT,
    });
  const options = ownerQuorums(2);
  const [first, third] = [await put(1, 3), await put(3, 3)];
  if (first.kind !== "written") return;
  withhold(a!);
  const deletion = { ...bucketAndKey(`${key}/1`), requestId: "item1.delete", attempt: 1, options };
  const deleted = await execute(b!.node!, { op: "delete", ...deletion, context: first.context });
  withhold(b!);
  if ([third, deleted, await put(2, 2)].some(({ kind }) => kind !== "written")) return;
  network.disconnect(a!.id, c!.id);
  await cluster.sleep(STEP_MS);
  const range = { ...bucketAndKey(key), limit: 1, isReverse: false, projection: "records", options } as const;
  const page = await execute(a!.node!, { op: "range", ...range });
  const sort = page.kind === "range" ? page.items[0]?.sort : undefined;
  if (sort !== undefined && new TextDecoder().decode(sort) !== "2")
    cluster.reportViolation("page_missed_durable_item", `${key}: the first page does not begin with item 2`);
};

function ownerQuorums(owners: number): RequestOptions {
  return { r: owners, w: owners, pr: owners, pw: owners, timeoutMs: 2_000 };
}

function toPut(key: string, id: string, options: RequestOptions) {
  const value = encodeValue({ id, key, observedIds: [] }, 0);
  return { ...bucketAndKey(key), requestId: id, attempt: 1, options, value, contentType: "" };
}
