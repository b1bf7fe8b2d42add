import { compareBytes, toHex } from "../../codec/bytes.ts";
import type { NodeId } from "../../node-id.ts";
import {
  matchesQuery,
  type PageContent,
  type PageQuery,
  type PageRange,
  type PageRow,
} from "../../ports/scan.ts";
import { endOfShard, partitionOf, toFraction } from "../../ring/ring.ts";
import { PAGE } from "../../rpc/replica-endpoints.ts";
import { orderNodes, remainingMs, type RequestPlan } from "../quorum/plan.ts";
import type { ReadDeps } from "../quorum/read.ts";
import type { BucketKey, PageResult, PageRequest } from "../types.ts";
import {
  findPageEnd,
  type Listing,
  type PageDeps,
  type PageSource,
  queryOwner,
  readPage,
  type RowOrder,
} from "./page.ts";
import { type OwnerRead, resolveDamage } from "./unreadable.ts";

/** Reads one page of a scan (page.ts), in position order and across partitions. */
export function readScanPage(request: PageRequest, deps: PageDeps & ReadDeps): Promise<PageResult> {
  const { bucket, prefix, projection, segment = { index: 0, of: 1 } } = request;
  const through = endOfShard(segment.index, segment.of);
  const content = projection === "records" ? projection : "metadata";
  const filter = { bucket, prefix, withItems: projection !== "keys" };
  const start = request.after ?? endOfShard(segment.index - 1, segment.of);
  const widthOf = ({ after, maxRows }: Pick<PageSpan, "after" | "maxRows">): number => {
    const [found, passed] = [request.limit - maxRows, toFraction(after) - toFraction(start)];
    if (found > 0) return (SPARE_WIDTH * passed * maxRows) / found;
    // A scan that needs a second page is probably dense, so such a page tries a single partition first.
    return request.after !== undefined && after === start ? 0 : 1;
  };
  const source: PageSource = {
    order: POSITION_ORDER,
    after: start,
    through,
    planKey: anyKey,
    maxRounds: 4,
    list: (span, plan) =>
      queryOwners({ ...span, ...filter, through, content, width: widthOf(span) }, plan, deps),
  };
  return readPage(source, request, deps);
}

/** A round covers this many times the width in which it expects to fill the page. */
const SPARE_WIDTH = 1.25;

export const POSITION_ORDER: RowOrder = { cursor: "position", compare: compareBytes };

/**
 * Rounds down the `end` of a page that began at `after`, so that it does not leak a key from another bucket. A page of
 * one bucket can end at any other bucket's key, and that position is the MD5 hash of a name that the client may not be
 * allowed to know. The result is never below `last`, the page's last record, and no record of the bucket lies between
 * it and `end`, so the next page is the same either way. It reads at most 1/64 of this page's range again.
 */
export function roundPosition(page: Record<"after" | "last" | "end", Uint8Array>): Uint8Array {
  const toBigInt = (position: Uint8Array): bigint => BigInt(`0x${toHex(position)}`);
  const [after, last, end] = [toBigInt(page.after), toBigInt(page.last), toBigInt(page.end)];
  const maxRounding = (end - after) / 64n;
  if (last >= end || maxRounding <= 0n) return page.end;
  const bits = BigInt(maxRounding.toString(2).length - 1);
  const rounded = (end >> bits) << bits;
  if (rounded <= last) return page.last;
  return Uint8Array.from(page.end, (_, i) => Number((rounded >> BigInt(120 - 8 * i)) & 0xffn));
}

/** A placeholder for planning, since R and the deadline are the same for every key. */
export const anyKey: BucketKey = { bucket: new Uint8Array(0), key: new Uint8Array(0) };

/** The range to read: after < position <= through. */
interface PageSpan extends Pick<PageQuery, "bucket" | "prefix" | "withItems"> {
  readonly after: Uint8Array;
  readonly through: Uint8Array;
  readonly content: PageContent;
  readonly maxRows: number;
  /**
   * The fraction of the ring to query, which is rounded up to whole partitions. The owners of those beyond the end of
   * the page would read their rows in vain. Default: 1.
   */
  readonly width?: number;
}

/** The intersection of one partition with the span. */
interface PartitionSpan extends Pick<PageSpan, "after" | "through"> {
  /** The owners that have not been queried yet, best first. */
  readonly candidates: NodeId[];
  /** The number of owners that have responded. */
  responded: number;
  /** Whether any of them sent more than digests. */
  hasContent: boolean;
}

/** The maximum fan-out of one round, which keeps the cost of a page independent of the cluster size. */
const MAX_NODES = 16;
const MAX_PARTITIONS = 4_096;
const MAX_BYTES = 1024 * 1024;

/**
 * Queries R owners of each partition, with one request per owner for all its partitions, and replaces an
 * owner that fails with the next one. See `PageSource.list`.
 */
export async function queryOwners(span: PageSpan, plan: RequestPlan, deps: PageDeps): Promise<Listing> {
  const { r } = plan.quorum;
  const pending = splitByPartition(span, plan, deps);
  const lists: OwnerRead[] = [];
  let complete = pending.at(-1)?.through ?? span.through;
  for (;;) {
    const unavailableIndex = pending.findIndex(
      ({ responded, candidates }) => responded + candidates.length < r,
    );
    if (unavailableIndex >= 0) {
      complete = pending[unavailableIndex]!.after;
      pending.length = unavailableIndex;
    }
    const assignments = assignOwners(pending, span, r);
    if (assignments.size === 0) break;
    // Each node may return twice its even share of the rows, because keys are not distributed exactly evenly.
    const share = Math.min(1, (2 * r) / assignments.size);
    const { bucket, prefix, withItems, maxRows } = span;
    const limits = { maxRows: Math.ceil(maxRows * share), maxBytes: Math.ceil(MAX_BYTES * share) };
    const calls = [...assignments].map(async ([node, assignment]) => {
      const query = { ranges: coalesceRanges(assignment), bucket, prefix, withItems, ...limits };
      // An owner gets half of the remaining time, which leaves enough to try another one.
      const timeoutMs = remainingMs(plan, deps) / 2;
      const readLocally = () => deps.pages.readPage(query);
      const read = await queryOwner(node, { endpoint: PAGE, query, readLocally, timeoutMs }, plan, deps);
      if (read.kind !== "read") return;
      lists.push(read);
      for (const { partition, content } of assignment) {
        partition.responded += 1;
        partition.hasContent ||= content !== "digests";
      }
    });
    await Promise.all(calls);
  }
  const end = findPageEnd(lists, complete, POSITION_ORDER);
  const covers = (position: Uint8Array): boolean => compareBytes(position, end) <= 0;
  const matches = (row: PageRow): boolean => matchesQuery(row, span);
  const resolved = await resolveDamage(lists, { order: POSITION_ORDER, covers, matches }, plan, deps);
  return resolved === undefined
    ? { lists: [], complete: span.after, unreadable: [] }
    : { ...resolved, complete };
}

function splitByPartition(
  { after, through, width = 1 }: PageSpan,
  plan: RequestPlan,
  deps: PageDeps,
): PartitionSpan[] {
  const { partitions } = plan.ring.parameters;
  const spans: PartitionSpan[] = [];
  const nodes = new Set<NodeId>();
  let from = after;
  for (let partition = partitionOf(after, partitions); compareBytes(from, through) < 0; partition++) {
    const end = endOfShard(partition, partitions);
    if (compareBytes(from, end) >= 0) continue;
    const { owners } = deps.ring.routes(partition).read;
    const candidates = orderNodes(owners, plan, deps).filter((node) =>
      deps.countsForQuorum(node, [partition]),
    );
    for (const node of candidates) nodes.add(node);
    if (spans.length > 0 && (nodes.size > MAX_NODES || spans.length >= MAX_PARTITIONS)) break;
    const until = compareBytes(end, through) < 0 ? end : through;
    spans.push({ after: from, through: until, candidates, responded: 0, hasContent: false });
    from = until;
    if (toFraction(until) - toFraction(after) >= width) break;
  }
  return spans;
}

type Assignment = { readonly partition: PartitionSpan; readonly content: PageContent }[];

/** One owner of each partition is asked for records, and the others for digests. */
function assignOwners(
  pending: readonly PartitionSpan[],
  { content }: PageSpan,
  r: number,
): Map<NodeId, Assignment> {
  const assignments = new Map<NodeId, Assignment>();
  for (const partition of pending) {
    const nodes = partition.candidates.splice(0, r - partition.responded);
    for (const [i, node] of nodes.entries()) {
      const item = { partition, content: i === 0 && !partition.hasContent ? content : "digests" } as const;
      const assignment = assignments.get(node);
      if (assignment === undefined) assignments.set(node, [item]);
      else assignment.push(item);
    }
  }
  return assignments;
}

function coalesceRanges(assignment: Assignment): PageRange[] {
  const ranges: PageRange[] = [];
  for (const { partition, content } of assignment) {
    const { after, through } = partition;
    const last = ranges.at(-1);
    if (last?.through === after && last.content === content) ranges[ranges.length - 1] = { ...last, through };
    else ranges.push({ after, through, content });
  }
  return ranges;
}
