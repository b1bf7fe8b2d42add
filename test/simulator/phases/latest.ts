import type { DynamoNode } from "../../../node/core/node.ts";
import { LATEST_BUCKET } from "../checkers/latest.ts";
import type { Cluster } from "../cluster.ts";
import { callNode } from "../workload/client-link.ts";
import { decodeValue, encodeValue } from "../workload/written-value.ts";
import type { SeededRandom } from "../world/seeded-random.ts";

const TIMEOUT_MS = 10_000;
const MAX_PHASE_MS = 120_000;
const WINDOW_MS = 400;
/** One in this many seeds also runs an import. */
const IMPORTING_SEEDS = 50;
/** One in this many seeds also saves a session after a logout and a new login. */
const RELOGIN_SEEDS = 10;
const IMPORTED_VALUES = 16;
const KEY = "hot";
const utf8 = new TextEncoder();

/**
 * The last-write-wins contention phase. Many clients write one key concurrently through all nodes of a
 * healthy cluster; some delete it, and some use the context of an earlier read. The number of siblings must
 * stay bounded (checkers/latest.ts).
 */
export async function storm(cluster: Cluster): Promise<void> {
  const { loop, random } = cluster;
  const luck = random.fork("latest");
  let isDone = false;
  void run(cluster, luck).finally(() => (isDone = true));
  await loop.runUntil(loop.nowMs + MAX_PHASE_MS, () => isDone);
}

async function run(cluster: Cluster, luck: SeededRandom): Promise<void> {
  if (!(await configured(cluster))) return;
  const count = 6 + luck.below(12);
  await Promise.all(
    Array.from({ length: count }, async (_, i) => {
      const own = luck.fork("client", i);
      await sleep(cluster, own.between(0, WINDOW_MS));
      const hasRead = own.chance(0.4);
      const read = hasRead
        ? await call(cluster, own.fork("read"), (node) => node.get(nameOf("")))
        : undefined;
      if (hasRead) await sleep(cluster, own.between(0, WINDOW_MS / 2));
      const id = `latest.${i}`;
      const request = { ...nameOf(id), attempt: 1 };
      const context = read?.kind === "read" ? read.context : new Uint8Array(0);
      const value = encodeValue({ id, key: KEY, saw: [] }, 0);
      const isDelete = !hasRead && own.chance(0.3);
      await call(cluster, own, (node) =>
        isDelete
          ? node.delete({ ...request, context: undefined })
          : node.put({ ...request, value, contentType: "", context }),
      );
    }),
  );
  cluster.marks.hit("latest value written by many");
  if (cluster.scenario.seed % RELOGIN_SEEDS === 0) await saveAfterNewLogin(cluster, luck.fork("relogin"));
  if (cluster.scenario.seed % IMPORTING_SEEDS === 0) await importOldValues(cluster, luck.fork("import"));
}

/**
 * Each step waits for all owners. The final save carries a context from before the logout, so it must lose.
 */
async function saveAfterNewLogin(cluster: Cluster, luck: SeededRandom): Promise<void> {
  const all = cluster.preferenceList(cluster.scenario.keys[0]!).owners.length;
  const request = (id: string) => {
    const common = nameOf(`relogin.${id}`);
    return {
      ...common,
      key: utf8.encode("relogin"),
      options: { ...common.options, pr: all, pw: all },
      attempt: 1,
    };
  };
  const put = (id: string, context: Uint8Array = new Uint8Array(0)) => {
    const value = encodeValue({ id, key: "relogin", saw: [] }, 0);
    return call(cluster, luck.fork(id), (node) =>
      node.put({ ...request(id), value, contentType: "", context }),
    );
  };
  const first = await put("first");
  if (first?.kind !== "written") return;
  const steps = [
    await call(cluster, luck.fork("logout"), (node) =>
      node.delete({ ...request("logout"), context: undefined }),
    ),
    await put("second"),
    await put("save", first.context),
  ];
  const read = await call(cluster, luck.fork("read"), (node) => node.get(request("read")));
  if (steps.some((step) => step?.kind !== "written") || read?.kind !== "read") return;
  const returned = read.siblings.map(({ value }) => decodeValue(value)?.id).join();
  if (returned !== "second")
    cluster.violated("delete_undone", `a get after the second login returns "${returned}"`);
}

/**
 * An import supplies its own timestamps, which arrive in any order. The number of siblings must still stay
 * bounded.
 */
async function importOldValues(cluster: Cluster, luck: SeededRandom): Promise<void> {
  const puts = Array.from({ length: IMPORTED_VALUES }, (_, i) => {
    const id = `latest.imported.${i}`;
    const value = encodeValue({ id, key: KEY, saw: [] }, 0);
    const stampMs = IMPORTED_VALUES - i;
    const put = { ...nameOf(id), attempt: 1, value, contentType: "", context: new Uint8Array(0), stampMs };
    return call(cluster, luck.fork(id), (node) => node.put(put));
  });
  const outcomes = await Promise.all(puts);
  if (outcomes.every((outcome) => outcome?.kind === "written")) cluster.marks.hit("old values imported");
}

/** Configures the bucket as last-write-wins and returns whether all members have received the setting. */
async function configured(cluster: Cluster): Promise<boolean> {
  const nodes = (): DynamoNode[] => cluster.hosts.flatMap(({ node }) => (node?.ring.isMember() ? node : []));
  const [first] = nodes();
  const ring = first?.ring.current();
  if (first === undefined || ring === undefined || ring.change !== null) return false;
  const buckets = [{ name: LATEST_BUCKET, conflicts: "latest" as const }];
  const outcome = await first.ringChanges.configure({ epoch: ring.epoch, buckets });
  if (outcome.kind !== "decided") return false;
  const untilMs = cluster.loop.nowMs + TIMEOUT_MS;
  const has = (node: DynamoNode): boolean => node.ring.current()?.buckets?.[0]?.name === LATEST_BUCKET;
  while (!nodes().every(has) && cluster.loop.nowMs < untilMs) await sleep(cluster, 100);
  return nodes().every(has);
}

async function call<T>(
  cluster: Cluster,
  luck: SeededRandom,
  invoke: (node: DynamoNode) => Promise<T>,
): Promise<T | undefined> {
  const host = luck.pick(cluster.hosts.filter(({ node }) => node?.ring.isMember() === true));
  const request = { what: "latest", timeoutMs: TIMEOUT_MS, patienceMs: 3 * TIMEOUT_MS, invoke };
  const answer = await callNode(cluster, host, request, luck.fork("link"));
  return answer.kind === "answer" ? answer.outcome : undefined;
}

function nameOf(requestId: string) {
  const options = { r: undefined, w: undefined, pr: undefined, pw: undefined, timeoutMs: TIMEOUT_MS };
  return { bucket: utf8.encode(LATEST_BUCKET), key: utf8.encode(KEY), requestId, options };
}

function sleep({ loop }: Cluster, durationMs: number): Promise<void> {
  return new Promise((resolve) => loop.after(durationMs, resolve));
}
