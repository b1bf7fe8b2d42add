import { compareBytes } from "../../codec/bytes.ts";
import type { NodeId } from "../../node-id.ts";
import type { ItemRange } from "../../ports/database.ts";
import type { CancelTimer, Clock } from "../../ports/runtime.ts";
import type { PageContent, PageRow, RangeQuery } from "../../ports/scan.ts";
import { RANGE } from "../../rpc/replica-endpoints.ts";
import { successorOf, toStoredName } from "../../version/item-name.ts";
import { kindOf } from "../../version/kind.ts";
import { hedgeDelayMs, mayReplace } from "../quorum/hedging.ts";
import { orderNodes, remainingMs, type RequestPlan } from "../quorum/plan.ts";
import { nextOwnerFirst } from "../quorum/read-round.ts";
import type { ReadDeps } from "../quorum/read.ts";
import { checkAttempt, isPastTimeout, outcomeUnknown, type TimeDeps } from "../quorum/retry.ts";
import type {
  DeleteRequest,
  Omissions,
  RangeDeleteRequest,
  RangeDeleteResult,
  RangeItem,
  RangeRequest,
  RangeResult,
  WriteResult,
} from "../types.ts";
import { type PageDeps, type PageSource, queryOwner, readPage } from "./page.ts";
import { type OwnerRead, resolveDamage } from "./unreadable.ts";

/**
 * Reads one page (page.ts) of a collection, in sort key order. The cursor is an item's stored key
 * (version/item-name.ts), and all rows are in the partition of the collection's key.
 *
 * Owners do not list items without a visible value. If one owner has missed a delete, only it lists the item, so the
 * item is read with a get, which finds the tombstone.
 */
export async function readRange(request: RangeRequest, deps: PageDeps & ReadDeps): Promise<RangeResult> {
  const { bucket, key, isReverse, projection: content } = request;
  const storedKey = (sort: Uint8Array = EMPTY): Uint8Array => toStoredName({ bucket, key, sort }).key;
  // Neither of these is the key of an item, so they serve as the cursors of the two ends.
  const [lowest, highest] = [storedKey(), endOfPrefix(storedKey())];
  const prefix = storedKey(request.prefix);
  const range = {
    from: max(prefix, storedKey(request.from)),
    to: min(endOfPrefix(prefix), request.to === undefined ? highest : storedKey(request.to)),
    isReverse,
  };
  const [start, through] = isReverse ? [highest, lowest] : [lowest, highest];
  let minRows = 0;
  const source: PageSource = {
    order: { cursor: "key", compare: isReverse ? (a, b) => compareBytes(b, a) : compareBytes },
    after: request.after === undefined ? start : storedKey(request.after),
    through,
    planKey: request,
    // A watch covers only one page, so the page must not end within a run of deleted or expired items.
    maxRounds: Infinity,
    list: async ({ after, maxRows }, plan) => {
      const nowMs = Math.floor(deps.clusterTimeMs());
      const query = { ...behind(after, range), nowMs, content, maxRows: Math.max(maxRows, minRows) };
      minRows = MIN_ROWS_AFTER_SHORT_ROUND;
      const lists = await queryOwners(query, plan, deps);
      const matches = (row: PageRow): boolean =>
        row.bucket.length === 0 &&
        compareBytes(query.from, row.key) <= 0 &&
        compareBytes(row.key, query.to) < 0;
      const resolved =
        lists &&
        (await resolveDamage(lists, { order: source.order, covers: () => true, matches }, plan, deps));
      return resolved === undefined
        ? { lists: [], complete: after, unreadable: [] }
        : { ...resolved, complete: through };
    },
  };
  const page = await readPage(source, request, deps);
  if (page.kind === "failed") return page;
  const items = page.records.map((record) => ({
    sort: record.key.subarray(lowest.length),
    siblings: record.siblings,
    context: record.context,
  }));
  return { kind: "range", items, next: page.next?.subarray(lowest.length), ...unreadableOf(page) };
}

function unreadableOf({ unreadable }: Omissions): Omissions {
  return unreadable === undefined ? {} : { unreadable };
}

const EMPTY = new Uint8Array(0);

/**
 * The fewest rows that a page requests after its first round. A round that does not fill the page may have met
 * deletes that an owner has missed. There may be many more, and a small limit would skip only a few per round.
 */
const MIN_ROWS_AFTER_SHORT_ROUND = 100;

/** The part of the range that follows the cursor in the direction of reading. */
function behind(cursor: Uint8Array, range: ItemRange): ItemRange {
  if (range.isReverse) return { ...range, to: min(range.to, cursor) };
  return { ...range, from: max(range.from, successorOf(cursor)) };
}

/** The first byte string after all that start with `prefix`. A stored key never consists only of 0xff. */
function endOfPrefix(prefix: Uint8Array): Uint8Array {
  const last = prefix.findLastIndex((byte) => byte < 0xff);
  return Uint8Array.of(...prefix.subarray(0, last), prefix[last]! + 1);
}

function min(a: Uint8Array, b: Uint8Array): Uint8Array {
  return compareBytes(a, b) <= 0 ? a : b;
}

function max(a: Uint8Array, b: Uint8Array): Uint8Array {
  return compareBytes(a, b) >= 0 ? a : b;
}

/**
 * Returns the lists of the first R owners that respond, or undefined if there are fewer. One of the initial R
 * is asked for records, and so is every owner that is added after a failure or a delay. Any R lists therefore
 * include the records.
 */
function queryOwners(query: RangeQuery, plan: RequestPlan, deps: PageDeps): Promise<OwnerRead[] | undefined> {
  const { r } = plan.quorum;
  // The same order as in a get, so that reading an item again repairs the owner whose list was outdated.
  const owners = nextOwnerFirst(plan.routes.read.owners, deps.self);
  const candidates = orderNodes(owners, plan, deps).filter((node) =>
    deps.countsForQuorum(node, [plan.routes.read.partition]),
  );
  if (candidates.length < r) return Promise.resolve(undefined);
  return new Promise((resolve) => {
    const lists: OwnerRead[] = [];
    const waiting = new Set<NodeId>();
    let sinceMs = deps.clock.monotonicMs();
    let isDone = false;
    let cancelHedge: CancelTimer | undefined;
    const send = async (content: PageContent): Promise<void> => {
      const node = candidates.shift();
      if (node === undefined) return;
      waiting.add(node);
      const own = { ...query, content };
      const readLocally = () => deps.pages.readRange(own);
      const timeoutMs = remainingMs(plan, deps);
      const read = await queryOwner(
        node,
        { endpoint: RANGE, query: own, readLocally, timeoutMs },
        plan,
        deps,
      );
      waiting.delete(node);
      if (isDone) return;
      if (read.kind === "read") lists.push(read);
      else if (remainingMs(plan, deps) > 0) void send(query.content);
      isDone = lists.length === r || waiting.size === 0;
      if (!isDone) return;
      cancelHedge?.();
      resolve(lists.length === r ? lists : undefined);
    };
    const scheduleHedge = (): void => {
      cancelHedge = deps.timers.after(hedgeDelayMs("read", plan, deps), () => {
        if (candidates.length === 0) return;
        if ([...waiting].some((node) => mayReplace(node, { kind: "read", sinceMs }, plan, deps))) {
          deps.observer.event({ kind: "hedge_sent", operation: "range" });
          sinceMs = deps.clock.monotonicMs();
          void send(query.content);
        }
        scheduleHedge();
      });
    };
    for (let i = 0; i < r; i++) void send(i === 0 ? query.content : "digests");
    scheduleHedge();
  });
}

/**
 * The limit for all range deletes of a node together, although each may run at least one delete. Admission control
 * counts a range delete as one write, so with a limit for each, 256 of them would start 4,096 deletes.
 */
const MAX_CONCURRENT_DELETES = 16;

interface ItemOperations {
  range(request: RangeRequest): Promise<RangeResult>;
  delete(request: DeleteRequest): Promise<WriteResult>;
}

/**
 * Reads one page and deletes each item. In a bucket of values, it sends the context that it read, so a write that the
 * read did not see survives. In the other kinds of bucket, a delete also removes what was written meanwhile, so that
 * ending all sessions of a user is final. It is not atomic. There are no range tombstones, which would cover new
 * items and need their own garbage collection. Like a page, it ends early after half of its timeout.
 *
 * @param countRunning Returns the number of range deletes on this node, including this one.
 */
export async function deleteRange(
  request: RangeDeleteRequest,
  coordinator: ItemOperations,
  deps: TimeDeps & { readonly clock: Pick<Clock, "monotonicMs"> },
  countRunning: () => number,
): Promise<RangeDeleteResult> {
  const { clock, settings } = deps;
  const { bucket, key, requestId, reservation, trace, isGone, attempt = 1 } = request;
  const timeoutMs = request.options.timeoutMs ?? settings.requestTimeoutMs;
  const deadlineMs = clock.monotonicMs() + timeoutMs;
  const page = await coordinator.range({ ...request, isReverse: false, projection: "metadata" });
  if (page.kind === "failed") return page;
  const { items, next } = page;
  const late = checkAttempt(request, deps);
  if (late !== undefined) return late;
  // No key remembers a range delete, and a retry does not say when it was sent. So its client may have given it up, or
  // have succeeded with another attempt, before such an item was put.
  const isNewer = ({ siblings }: RangeItem): boolean =>
    siblings.some(({ modifiedMs }) => isPastTimeout(request, modifiedMs, deps));
  if (attempt > 1 && items.some(isNewer)) return outcomeUnknown;
  const sendsContext = kindOf(request) === "values";
  for (let deleted = 0; deleted < items.length;) {
    const timeLeftMs = Math.max(1, Math.floor(deadlineMs - clock.monotonicMs()));
    if (deleted > 0 && timeLeftMs < timeoutMs / 2)
      return { kind: "range_deleted", deleted, next: items[deleted - 1]!.sort, ...unreadableOf(page) };
    const call = {
      requestId,
      attempt: 1,
      options: { ...request.options, timeoutMs: timeLeftMs },
      reservation,
      trace,
      isGone,
    };
    const count = Math.ceil(MAX_CONCURRENT_DELETES / countRunning());
    const results = await Promise.all(
      items.slice(deleted, deleted + count).map(({ sort, context }) =>
        coordinator.delete({
          ...toStoredName({ bucket, key, sort }),
          context: sendsContext ? context : undefined,
          ...call,
        }),
      ),
    );
    const error = results.find((result) => result.kind === "failed");
    if (error !== undefined) {
      const maybeApplied =
        deleted > 0 || results.some((result) => result.kind !== "failed" || result.maybeApplied);
      return { ...error, maybeApplied, context: EMPTY };
    }
    deleted += count;
  }
  return { kind: "range_deleted", deleted: items.length, next, ...unreadableOf(page) };
}
