import type { DynamoNode } from "../../../node/core/node.ts";
import type { Cluster } from "../cluster.ts";
import { LATEST_BUCKET } from "../workload/bucket.ts";
import { callNode } from "../workload/client-link.ts";
import { decodeValue, encodeValue } from "../workload/written-value.ts";
import { execute } from "../../support/virtual/world/execute.ts";
import type { SeededRandom } from "../../support/seeded-random.ts";

const TIMEOUT_MS = 10_000;
const WINDOW_MS = 400;
const IMPORTED_VALUES = 16;
const KEY = "hot";
const utf8 = new TextEncoder();

/**
 * The last-write-wins contention phase. Many clients write one key concurrently through all nodes of a
 * healthy cluster; some delete it, and some use the context of an earlier read. The number of siblings must
 * stay bounded (checkers/sibling-limit.ts).
 */
export async function checkLwwContention(cluster: Cluster): Promise<void> {
  await cluster.complete("the contended writes", run(cluster, cluster.random.fork("latest")));
}

async function run(cluster: Cluster, rng: SeededRandom): Promise<void> {
  const count = 6 + rng.below(12);
  await Promise.all(
    Array.from({ length: count }, async (_, i) => {
      const clientRng = rng.fork("client", i);
      await cluster.sleep(clientRng.between(0, WINDOW_MS));
      const hasRead = clientRng.chance(0.4);
      const read = hasRead
        ? await call(cluster, clientRng.fork("read"), (node) =>
            execute(node, { op: "get", ...baseRequest("") }),
          )
        : undefined;
      if (hasRead) await cluster.sleep(clientRng.between(0, WINDOW_MS / 2));
      const id = `latest.${i}`;
      const request = { ...baseRequest(id), attempt: 1 };
      const context = read?.kind === "read" ? read.context : undefined;
      const value = encodeValue({ id, key: KEY, observedIds: [] }, 0);
      const isDelete = !hasRead && clientRng.chance(0.3);
      await call(cluster, clientRng, (node) =>
        isDelete
          ? execute(node, { op: "delete", ...request, context: undefined })
          : execute(node, { op: "put", ...request, value, contentType: "", context }),
      );
    }),
  );
  cluster.marks.hit("last-write-wins key written concurrently");
  if (rng.chance(0.5)) await saveAfterNewLogin(cluster, rng.fork("relogin"));
  if (rng.chance(0.3)) await importOldValues(cluster, rng.fork("import"));
}

/**
 * Each step waits for all owners. The final save carries a context from before the logout, so it must lose.
 */
async function saveAfterNewLogin(cluster: Cluster, rng: SeededRandom): Promise<void> {
  const ownerCount = cluster.preferenceList(cluster.scenario.keys[0]!).owners.length;
  const request = (id: string) => {
    const common = baseRequest(`relogin.${id}`);
    return {
      ...common,
      key: utf8.encode("relogin"),
      options: { ...common.options, pr: ownerCount, pw: ownerCount },
      attempt: 1,
    };
  };
  const put = (id: string, context?: Uint8Array) => {
    const value = encodeValue({ id, key: "relogin", observedIds: [] }, 0);
    return call(cluster, rng.fork(id), (node) =>
      execute(node, { op: "put", ...request(id), value, contentType: "", context }),
    );
  };
  const first = await put("first");
  if (first?.kind !== "written") return;
  const steps = [
    await call(cluster, rng.fork("logout"), (node) =>
      execute(node, { op: "delete", ...request("logout"), context: undefined }),
    ),
    await put("second"),
    await put("save", first.context),
  ];
  const read = await call(cluster, rng.fork("read"), (node) =>
    execute(node, { op: "get", ...request("read") }),
  );
  if (steps.some((step) => step?.kind !== "written") || read?.kind !== "read") return;
  const returned = read.siblings.map(({ value }) => decodeValue(value)?.id).join();
  if (returned !== "second")
    cluster.reportViolation("delete_undone", `a get after the second login returns "${returned}"`);
}

/**
 * An import supplies its own timestamps, which arrive in any order. The number of siblings must still stay
 * bounded.
 */
async function importOldValues(cluster: Cluster, rng: SeededRandom): Promise<void> {
  const puts = Array.from({ length: IMPORTED_VALUES }, (_, i) => {
    const id = `latest.imported.${i}`;
    const value = encodeValue({ id, key: KEY, observedIds: [] }, 0);
    const stampMs = IMPORTED_VALUES - i;
    const put = {
      ...baseRequest(id),
      attempt: 1,
      value,
      contentType: "",
      context: undefined,
      timestampMs: stampMs,
    };
    return call(cluster, rng.fork(id), (node) => execute(node, { op: "put", ...put }));
  });
  const results = await Promise.all(puts);
  if (results.every((result) => result?.kind === "written")) cluster.marks.hit("old values imported");
}

async function call<T>(
  cluster: Cluster,
  rng: SeededRandom,
  invoke: (node: DynamoNode) => Promise<T>,
): Promise<T | undefined> {
  const host = rng.pick(cluster.members);
  const request = { label: "latest", timeoutMs: TIMEOUT_MS, clientTimeoutMs: 3 * TIMEOUT_MS, invoke };
  const response = await callNode(cluster, host, request, rng.fork("link"));
  return response.kind === "response" ? response.result : undefined;
}

function baseRequest(requestId: string) {
  const options = { r: undefined, w: undefined, pr: undefined, pw: undefined, timeoutMs: TIMEOUT_MS };
  return { bucket: utf8.encode(LATEST_BUCKET), key: utf8.encode(KEY), requestId, options };
}
