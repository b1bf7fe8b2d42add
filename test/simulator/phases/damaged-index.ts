import { compareBytes, encodeUtf8 } from "../../../node/core/codec/bytes.ts";
import type { PageRequest, ScannedRecord } from "../../../node/core/coordinator/types.ts";
import { execute } from "../../support/virtual/world/execute.ts";
import type { SimulatedHost } from "../../support/virtual/world/simulated-host.ts";
import { listsAllRows } from "../checkers/bucket-index.ts";
import type { Cluster } from "../cluster.ts";
import { BUCKET, bucketAndKey, keyText } from "../workload/bucket.ts";
import { encodeValue } from "../workload/written-value.ts";
import { awaitConvergence } from "./converge.ts";
import { reconnect, removeLimits } from "./settle.ts";

/** Long, so that a few keys fill several blocks. */
const PREFIX = "listed-".repeat(30);
const [KEYS_BEFORE, KEYS_AFTER] = [12, 3];
const STEP_MS = 250;
const SCRUB_PASSES = 5;
const SCRUB_START_MS = 20_000;

/**
 * The damaged index phase: every node loses a block of its bucket index, and later the latest changes to that index.
 *
 * I31: a lost block hides no key and no bucket, even from a listing that asks a single owner. After either fault,
 * the scrub restores the index.
 */
export async function checkDamagedIndex(cluster: Cluster): Promise<void> {
  await removeLimits(cluster);
  await awaitConvergence(cluster, "before the bucket indexes are damaged");
  await reconnect(cluster);
  await cluster.complete("the damage of the bucket indexes", damageIndexes(cluster));
}

async function damageIndexes(cluster: Cluster): Promise<void> {
  const random = cluster.random.fork("damaged index");
  const hosts = cluster.hosts.filter(({ node }) => node?.ring.isMember());
  const keys: string[] = [];
  const putKeys = async (first: number, count: number): Promise<void> => {
    for (let i = first; i < first + count; i++)
      if (await putOnAllOwners(cluster, PREFIX + i, random.pick(hosts))) keys.push(PREFIX + i);
  };
  const checkListings = async (): Promise<void> => {
    const via = random.pick(hosts);
    const listed = await list(via, { bucket: BUCKET, prefix: encodeUtf8(PREFIX), projection: "keys" });
    const hidden = listed && keys.find((key) => !listed.some((record) => keyText(record) === key));
    if (hidden !== undefined)
      cluster.reportViolation("scan_missed_key", `a damaged index hides key ${hidden.slice(PREFIX.length)}`);
    const buckets = await list(via, { bucket: undefined, prefix: new Uint8Array(0), projection: "buckets" });
    if (keys.length > 0 && buckets?.some(({ bucket }) => compareBytes(bucket, BUCKET) === 0) === false)
      cluster.reportViolation("scan_missed_key", "a damaged index hides the bucket");
    if (listed !== undefined) cluster.marks.hit("listed with a damaged index");
  };

  await putKeys(0, KEYS_BEFORE);
  const outdated = hosts.map(({ disk }) => disk.data.indexBlocks);
  for (const { disk } of hosts) {
    const blocks = new Map(disk.data.indexBlocks);
    if (blocks.size > 0) blocks.delete(random.pick([...blocks.keys()].sort()));
    disk.data.indexBlocks = blocks;
  }
  await checkListings();
  await putKeys(KEYS_BEFORE, KEYS_AFTER);
  await checkListings();
  await awaitScrub(cluster, hosts);
  for (const [i, { disk }] of hosts.entries()) disk.data.indexBlocks = outdated[i]!;
  await awaitScrub(cluster, hosts);
}

async function putOnAllOwners(cluster: Cluster, key: string, { node }: SimulatedHost): Promise<boolean> {
  const count = cluster.preferenceList(key).owners.length;
  const result = await execute(node!, {
    op: "put",
    ...bucketAndKey(key),
    requestId: key.slice(-16),
    attempt: 1,
    options: { r: count, w: count, pr: count, pw: count, timeoutMs: 5_000 },
    value: encodeValue({ id: key, key, observedIds: [] }, 0),
    contentType: "",
    context: new Uint8Array(0),
  });
  return result.kind === "written";
}

/** Returns undefined if a page fails. */
async function list(
  { node }: SimulatedHost,
  query: Pick<PageRequest, "bucket" | "prefix" | "projection">,
): Promise<ScannedRecord[] | undefined> {
  const options = { r: 1, w: undefined, pr: undefined, pw: undefined, timeoutMs: 5_000 };
  const records: ScannedRecord[] = [];
  for (let after: Uint8Array | undefined; ;) {
    const page = await execute(node!, { op: "scan", ...query, after, limit: 5, options });
    if (page.kind === "failed") return undefined;
    records.push(...page.records);
    if (page.next === undefined) return records;
    after = page.next;
  }
}

async function awaitScrub(cluster: Cluster, hosts: readonly SimulatedHost[]): Promise<void> {
  const limitMs = SCRUB_START_MS + SCRUB_PASSES * cluster.settings.scrubIntervalMs;
  for (let waitedMs = 0; !hosts.every(listsAllRows); waitedMs += STEP_MS) {
    if (waitedMs > limitMs)
      return cluster.reportViolation("row_not_indexed", "the scrub has not restored a bucket index");
    await cluster.sleep(STEP_MS);
  }
}
