import { compareBytes, toLatin1 } from "../../codec/bytes.ts";
import { isError } from "../../errors.ts";
import type { NodeId } from "../../node-id.ts";
import { BUCKETS } from "../../rpc/replica-endpoints.ts";
import { indexKeyOf } from "../../storage/bucket-index.ts";
import { toClientName } from "../../version/item-name.ts";
import { planRequest, remainingMs, type RequestPlan } from "../quorum/plan.ts";
import type { ReadDeps } from "../quorum/read.ts";
import type { PageRequest, PageResult, ScannedRecord } from "../types.ts";
import { type PageDeps, queryOwner } from "./page.ts";
import { anyKey, readScanPage } from "./scan.ts";
import type { OwnerRead } from "./unreadable.ts";

/** The first byte of a cursor. An index key (storage/bucket-index.ts) or a position follows it. */
const [INDEX_CURSOR, SCAN_CURSOR] = [0, 1];
const EMPTY = new Uint8Array(0);

/**
 * Reads one page of the buckets that have a key or an item, as records without a key. It is the union of what the
 * members find in their bucket indexes and hints, so a bucket can outlast its last key until every replica has the delete.
 *
 * Invariant: the listing passes a bucket only if R owners of every partition have looked for it. If too few can, as
 * while an index is built, the listing starts again as a scan, and may then repeat buckets.
 */
export async function readBucketPage(request: PageRequest, deps: PageDeps & ReadDeps): Promise<PageResult> {
  const plan = planRequest({ ...request, ...anyKey }, deps);
  if (isError(plan)) return plan;
  const isScanning = request.after?.[0] === SCAN_CURSOR;
  const after = request.after?.subarray(1);
  const lists = isScanning ? undefined : await queryMembers(after ?? EMPTY, request.limit, plan, deps);
  if (lists !== undefined) return mergeBuckets(lists, request.limit);
  const options = { ...request.options, timeoutMs: remainingMs(plan, deps) };
  const page = await readScanPage(
    { ...request, after: isScanning ? after : undefined, projection: "names", options },
    deps,
  );
  if (page.kind === "failed") return page;
  const records = distinct(page.records.map((record) => toClientName(record).bucket)).map(toRecord);
  return { ...page, records, next: page.next && Uint8Array.of(SCAN_CURSOR, ...page.next) };
}

/** Returns undefined unless R owners of every partition respond within half of the remaining time. */
async function queryMembers(
  after: Uint8Array,
  maxRows: number,
  plan: RequestPlan,
  deps: PageDeps,
): Promise<OwnerRead[] | undefined> {
  const owned = new Map<NodeId, number[]>();
  const responses = plan.ring.owners.map(() => 0);
  for (const partition of responses.keys())
    for (const owner of deps.ring.routes(partition).read.owners)
      if (deps.isHealthy(owner) && deps.countsForQuorum(owner, [partition]))
        (owned.get(owner) ?? owned.set(owner, []).get(owner)!).push(partition);
  const [nowMs, timeoutMs] = [Math.floor(deps.clusterTimeMs()), remainingMs(plan, deps) / 2];
  const lists: OwnerRead[] = [];
  const calls = [...owned].map(async ([node, partitions]) => {
    const query = { partitions, after, nowMs, maxRows };
    const readLocally = () => deps.pages.readBuckets({ ...query, partitionCount: responses.length });
    const read = await queryOwner(node, { endpoint: BUCKETS, query, readLocally, timeoutMs }, plan, deps);
    if (read.kind !== "read") return;
    lists.push(read);
    for (const partition of partitions) responses[partition]! += 1;
  });
  await Promise.all(calls);
  return responses.every((count) => count >= plan.quorum.r) ? lists : undefined;
}

/** The page ends where the first list does, or after that bucket if another member has found it. */
function mergeBuckets(lists: readonly OwnerRead[], limit: number): PageResult {
  const [end] = lists.flatMap(({ through }) => through ?? []).sort(compareBytes);
  const found = distinct(lists.flatMap(({ rows }) => rows.map(({ bucket }) => bucket)))
    .filter((bucket) => end === undefined || compareBytes(indexKeyOf(bucket, EMPTY), end) <= 0)
    .sort((a, b) => compareBytes(indexKeyOf(a), indexKeyOf(b)));
  const buckets = found.slice(0, limit);
  const last = buckets.length === 0 ? EMPTY : indexKeyOf(buckets.at(-1)!);
  const next = found.length > limit || (end !== undefined && compareBytes(last, end) > 0) ? last : end;
  return { kind: "page", records: buckets.map(toRecord), next: next && Uint8Array.of(INDEX_CURSOR, ...next) };
}

function distinct(buckets: readonly Uint8Array[]): Uint8Array[] {
  return [...new Map(buckets.map((bucket) => [toLatin1(bucket), bucket])).values()];
}

function toRecord(bucket: Uint8Array): ScannedRecord {
  return { bucket, key: EMPTY, siblings: [], context: undefined };
}
