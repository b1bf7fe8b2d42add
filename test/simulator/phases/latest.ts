import type { ReadOutcome, WriteOutcome } from "../../../node/core/coordinator/requests.ts";
import type { DynamoNode } from "../../../node/core/dynamo-node.ts";
import { type Coverage, covers } from "../../../node/core/version/vector-clock.ts";
import { coverageOf } from "../checkers/contexts.ts";
import { LATEST_BUCKET } from "../checkers/latest.ts";
import type { Cluster } from "../cluster.ts";
import { callNode } from "../workload/client-link.ts";
import { decodeValue, encodeValue } from "../workload/written-value.ts";
import type { SeededRandom } from "../world/seeded-random.ts";

const TIMEOUT_MS = 10_000;
const PHASE_MS_MAX = 120_000;
const WINDOW_MS = 400;
/** All nodes are well, so hints reach their owners in this time. */
const HANDOFF_MS_MAX = 30_000;
/** In one of this many seeds, an import follows. */
const IMPORTING_SEEDS = 50;
const IMPORTED_VALUES = 16;
const KEY = "hot";
const utf8 = new TextEncoder();

interface Asked {
  readonly id: string;
  readonly tombstone: boolean;
  /** What its client had read, and when. Undefined if the node reads for it. */
  readonly context: { readonly bytes: Uint8Array; readonly atMs: number } | undefined;
  readonly beganMs: number;
  ackedMs: number;
  /** What its answer covers. Undefined without one. */
  answered: Coverage | undefined;
}

/**
 * All nodes are well. Many clients write one key of a bucket that shows the latest value, at once and
 * through all nodes. Some delete it. Others continue from what they have read before, as a request does
 * that was under way. In the end, no newer write and no delete may be undone.
 */
export async function storm(cluster: Cluster): Promise<void> {
  const { loop, random } = cluster;
  const luck = random.fork("latest");
  let isDone = false;
  void run(cluster, luck).finally(() => (isDone = true));
  await loop.runUntil(loop.nowMs + PHASE_MS_MAX, () => isDone);
}

async function run(cluster: Cluster, luck: SeededRandom): Promise<void> {
  if (!(await configured(cluster))) return;
  const writes: Asked[] = [];
  const count = 6 + luck.below(12);
  await Promise.all(
    Array.from({ length: count }, async (_, i) => {
      const own = luck.fork("client", i);
      await sleep(cluster, own.between(0, WINDOW_MS));
      const hasRead = own.chance(0.4);
      const atMs = cluster.loop.nowMs;
      const read = hasRead ? await get(cluster, own.fork("read")) : undefined;
      if (hasRead) await sleep(cluster, own.between(0, WINDOW_MS / 2));
      const context = read === undefined ? undefined : { bytes: read.context, atMs };
      const what = { id: `latest.${i}`, tombstone: !hasRead && own.chance(0.3), context };
      writes.push(await write(cluster, what, own));
    }),
  );
  cluster.marks.hit("latest value written by many");
  await check(cluster, writes, luck.fork("after the storm"));
  // Somebody logs out while a request is under way that saves the session again.
  const atMs = cluster.loop.nowMs;
  const read = await get(cluster, luck.fork("session"));
  if (read === undefined) return;
  const logout = { id: "latest.logout", tombstone: true, context: undefined };
  writes.push(await write(cluster, logout, luck.fork("logout")));
  const save = { id: "latest.save", tombstone: false, context: { bytes: read.context, atMs } };
  writes.push(await write(cluster, save, luck.fork("save")));
  await check(cluster, writes, luck.fork("after the logout"));
  if (cluster.scenario.seed % IMPORTING_SEEDS === 0) await importOldValues(cluster, luck.fork("import"));
}

/** An import brings its own stamps, which arrive in any order. Its values must not pile up. */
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

async function check(cluster: Cluster, writes: readonly Asked[], luck: SeededRandom): Promise<void> {
  // If a write has no answer, it is not known what it has replaced.
  if (writes.some(({ answered }) => answered === undefined)) return;
  // An acknowledged delete may be a hint still, and no reader sees that.
  const untilMs = cluster.loop.nowMs + HANDOFF_MS_MAX;
  while (cluster.hosts.some(({ disk }) => disk.hints.rows.size > 0) && cluster.loop.nowMs < untilMs)
    await sleep(cluster, 500);
  // With R + W ≤ N, a read may miss what was acknowledged. So this one asks all owners.
  const members = cluster.hosts.filter(({ node }) => node?.ring.isMember() === true).length;
  const read = await get(cluster, luck, Math.min(cluster.scenario.replicas, members));
  if (read === undefined) return;
  const [value, ...others] = read.siblings;
  if (others.length > 0) cluster.violated("latest_undone", `${others.length + 1} values are shown`);
  const author = writes.find(({ id }) => value !== undefined && id === decodeValue(value.value)?.id);
  const undone = author && writes.find((each) => isUndone(cluster, each, author, writes));
  if (undone !== undefined)
    cluster.violated("latest_undone", `${undone.id} by ${author!.id}, which is shown`);
}

/** A delete that came after the read of the shown write, and was acknowledged before that write began. */
function isUndone(cluster: Cluster, deleted: Asked, author: Asked, writes: readonly Asked[]): boolean {
  if (!deleted.tombstone || author.context === undefined) return false;
  if (deleted.beganMs <= author.context.atMs || deleted.ackedMs >= author.beganMs) return false;
  const replaces = ({ answered }: Asked, { id }: Asked): boolean =>
    cluster.registry.dotsOf(id).some(({ dot }) => covers(answered!, dot));
  if (writes.some((each) => each !== deleted && replaces(each, deleted))) return false;
  // Of two tombstones only the newer one stays. So a put that replaces it replaces both.
  const newer = writes.filter(({ tombstone, ackedMs }) => tombstone && ackedMs > deleted.beganMs);
  return !writes.some((each) => !each.tombstone && newer.some((other) => replaces(each, other)));
}

/** Whether all members show the latest value of the bucket. */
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

async function write(
  cluster: Cluster,
  { id, tombstone, context }: Pick<Asked, "id" | "tombstone" | "context">,
  luck: SeededRandom,
): Promise<Asked> {
  const asked: Asked = {
    id,
    tombstone,
    context,
    beganMs: cluster.loop.nowMs,
    ackedMs: Infinity,
    answered: undefined,
  };
  const common = { ...nameOf(id), attempt: 1 };
  const value = encodeValue({ id, key: KEY, saw: [] }, 0);
  const outcome = await call(cluster, luck, (node): Promise<WriteOutcome> =>
    tombstone
      ? node.delete({ ...common, context: context?.bytes })
      : node.put({ ...common, value, contentType: "", context: context?.bytes ?? new Uint8Array(0) }),
  );
  if (outcome?.kind !== "written") return asked;
  asked.ackedMs = cluster.loop.nowMs;
  asked.answered = coverageOf(outcome.context);
  return asked;
}

/** Undefined if R nodes did not answer. */
async function get(
  cluster: Cluster,
  luck: SeededRandom,
  r?: number,
): Promise<Extract<ReadOutcome, { kind: "read" }> | undefined> {
  const outcome = await call(cluster, luck, (node) => node.get(nameOf("", r)));
  return outcome?.kind === "read" ? outcome : undefined;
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

function nameOf(requestId: string, r?: number) {
  const options = { r, w: undefined, pr: undefined, pw: undefined, timeoutMs: TIMEOUT_MS };
  return { bucket: utf8.encode(LATEST_BUCKET), key: utf8.encode(KEY), requestId, options };
}

function sleep({ loop }: Cluster, durationMs: number): Promise<void> {
  return new Promise((resolve) => loop.after(durationMs, resolve));
}
