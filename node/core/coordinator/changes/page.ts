import { compareBytes, percentEncode, toLatin1 } from "../../codec/bytes.ts";
import { isError } from "../../errors.ts";
import { type NodeId, nodeName } from "../../node-id.ts";
import type { LogOrigin, LogRead } from "../../ports/change-log.ts";
import { type PartitionRoutes, survivingOwnersOf } from "../../ring/preference-list.ts";
import {
  compareRings,
  endOfShard,
  partitionOf,
  positionOf,
  type Ring,
  survivorsOf,
} from "../../ring/ring.ts";
import { isRingOutdated, REPLICATE } from "../../rpc/replica-endpoints.ts";
import { decodeRecordKey, sameKey } from "../../storage/rows.ts";
import { isDecodable } from "../../storage/undecodable.ts";
import { decodeRecord, encodeRecord } from "../../version/codec.ts";
import { EncodedRecord } from "../../version/context.ts";
import { toClientName } from "../../version/item-name.ts";
import { merge } from "../../version/record.ts";
import {
  beforeDeadline,
  memoryBudgetExceeded,
  remainingMs,
  requestError,
  type RequestPlan,
} from "../quorum/plan.ts";
import { majorityOf } from "../quorum/quorum.ts";
import { readReplicas } from "../quorum/read-round.ts";
import { isBlockedByUndecodable } from "../quorum/read.ts";
import { findPageEnd, mergeLists, type PageDeps } from "../scan/page.ts";
import { POSITION_ORDER, queryOwners, roundPosition } from "../scan/scan.ts";
import type { BucketKey, ChangesRequest, RequestError, ScannedRecord } from "../types.ts";
import { type Cursor, shortId } from "./cursor.ts";
import { type FeedMember, type MemberRow, READ_LOG, READ_ROWS } from "./member.ts";

/**
 * Reads one page of a change feed, under one ring (docs/contributing/decisions/0039-change-feed.md):
 *
 * 1. Ask every member for the entries of its log after the cursor. A member that does not respond keeps its position,
 *    and takes no part in the other steps.
 * 2. While the cursor is new, also list the next existing keys from a majority of their owners.
 * 3. Read each of those keys from its owners, and from the members that logged it. If a member fails, start again
 *    without it, because its entries would otherwise fill every page.
 * 4. Unless a majority of the owners has the merged record, store it on a majority. Then report it.
 *
 * Invariant: whatever a consumer holds was on a majority of disks whose logs its cursor follows. So no later read
 * returns an older state, and a log that survives lists the key's next change, even if its tombstone is purged before
 * the consumer returns. A cursor therefore expires when it has lost a majority of logs. The count of lost logs starts
 * again at `caughtUp`, which shows that repair has replaced them.
 */

export interface FeedPageDeps extends PageDeps {
  readonly member: FeedMember;
}

export interface FeedPage {
  readonly kind: "page";
  readonly records: readonly ScannedRecord[];
  readonly cursor: Cursor;
  /** See `Omissions`. */
  readonly unreadable: number;
  /** The members whose responses the page has used. */
  readonly members: readonly NodeId[];
}

/** A key that the page is to report. */
interface ListedKey {
  readonly name: BucketKey;
  readonly position: Uint8Array;
  readonly partition: number;
  /** The members whose logs have listed it. Empty if only the scan has. */
  readonly listers: Set<NodeId>;
  /** The row of each member that has read it. */
  readonly rows: Map<NodeId, MemberRow>;
  isDone: boolean;
}

/** The response of one member in step 1. */
interface MemberLog extends Extract<LogRead, { kind: "read" }> {
  readonly isRecovering: boolean;
  /** The keys of the first entries, as far as the page has room for them. */
  readonly keys: ListedKey[];
}

/** Each member's rows are limited so that a page has about this many bytes of records, as that of a scan does. */
const MAX_PAGE_BYTES = 1024 * 1024;
/** How many records a page stores at once. Those calls share their window with the writes of clients. */
const KEYS_PER_STEP = 64;

export class PageReader {
  readonly #request: ChangesRequest;
  readonly #plan: RequestPlan;
  readonly #deps: FeedPageDeps;
  readonly #logs = new Map<NodeId, MemberLog>();
  /** The members that have failed in step 3, in this attempt or an earlier one. */
  readonly #failed: Set<NodeId>;
  readonly #keys = new Map<string, ListedKey>();
  readonly #records: ScannedRecord[] = [];
  /** The positions of the keys that the page passes without reporting them. */
  readonly #unreadable = new Set<string>();

  constructor(request: ChangesRequest, plan: RequestPlan, deps: FeedPageDeps, failed = new Set<NodeId>()) {
    this.#request = request;
    this.#plan = plan;
    this.#deps = deps;
    this.#failed = failed;
  }

  /** @param given undefined to start a cursor */
  async read(bucket: string, given: Cursor | undefined): Promise<FeedPage | RequestError> {
    const { ring } = this.#plan;
    const origins = this.#originsOf(given);
    const gap = await this.#readLogs(bucket, origins);
    if (gap !== undefined) return gap;
    const lostLogs =
      given === undefined ? survivorsOf(ring).length - this.#logs.size : this.#countLost(given);
    const owners = given?.owners ?? ownerCount(ring);
    // A cursor can lose fewer logs than a majority of a key's owners. It can lose none if the number of owners has
    // changed, as in a cluster of fewer than N members, because a majority of the old owners need not be one of the
    // new.
    const canSpare = lostLogs <= (owners === ownerCount(ring) ? Math.floor(owners / 2) : 0);
    // A new cursor may lack more logs, such as those of a whole zone, because `#coversAllPartitions` finds a majority
    // in each partition. That holds only until the cursor loses another log, or the ring changes.
    if (!canSpare && given === undefined && ring.change !== null)
      return this.#unavailable("too many nodes are down to start a cursor during a ring change");
    if (
      !canSpare &&
      given !== undefined &&
      (lostLogs > given.lostLogs || compareRings(given.ring, ring) !== 0)
    )
      return cursorExpired(TOO_MANY_LOST);
    if (!this.#coversAllPartitions()) return this.#unavailable("some keys lack a majority of their owners");

    let scanned = this.#request.startsNow ? undefined : endOfShard(-1, 1);
    // The first page is empty. Otherwise a consumer could apply it, crash before saving the cursor, and start a new
    // cursor, which would never report that one of those keys was deleted in between.
    if (given !== undefined) {
      const result = await this.#readKeys(given.scanned);
      if (result === "member failed")
        return new PageReader(this.#request, this.#plan, this.#deps, this.#failed).read(bucket, given);
      if (isError(result)) return result;
      ({ scanned } = result);
    }

    let hasMore = scanned !== undefined;
    for (const [node, { from, entries, keys, isTruncated }] of this.#logs) {
      const count = countDone(keys);
      origins.set(node, { ...from, offset: from.offset + count, tag: entries[count - 1]?.tag ?? from.tag });
      hasMore ||= isTruncated || count < entries.length;
    }
    const isCaughtUp = !hasMore && survivorsOf(ring).every(({ id }) => this.#isIntact(id));
    const cursor: Cursor = {
      progress: hasMore ? "more" : isCaughtUp ? "caught_up" : "partial",
      cluster: shortId(this.#plan.clusterId, this.#deps.hash),
      ring,
      scanned,
      ...(isCaughtUp ? { lostLogs: 0, owners: ownerCount(ring) } : { lostLogs, owners }),
      logs: [...origins].flatMap(([node, from]) =>
        from === "start" ? [] : { member: shortId(node, this.#deps.hash), from },
      ),
    };
    return {
      kind: "page",
      records: this.#records,
      cursor,
      unreadable: this.#unreadable.size,
      members: [...this.#logs.keys()],
    };
  }

  /**
   * For a cursor with a later ring than this node has. Asking the members makes this node fetch that ring, if there is
   * one. The feed may be enabled only there.
   */
  async refuseLaterCursor(): Promise<RequestError> {
    const { member } = this.#deps;
    const query = { positions: [], maxBytes: 0, mustAdvance: false };
    const responses = await Promise.all(
      survivorsOf(this.#plan.ring).map(({ id }) => member.call(id, READ_ROWS, query, this.#within(1 / 2))),
    );
    return responses.includes(undefined)
      ? requestError("no_ring", "this node does not have the cursor's ring yet: retry, or use another node")
      : cursorExpired("no member has the ring of the cursor, so the cluster was created again or restored");
  }

  /** A log that the cursor does not know is that of a new member, and is read from its start. */
  #originsOf(cursor: Cursor | undefined): Map<NodeId, LogOrigin> {
    const known = new Map(cursor?.logs.map(({ member, from }) => [member, from]));
    const originOf = (node: NodeId): LogOrigin =>
      cursor === undefined ? "end" : (known.get(shortId(node, this.#deps.hash)) ?? "start");
    return new Map(survivorsOf(this.#plan.ring).map(({ id }) => [id, originOf(id)]));
  }

  /** Step 1. Returns an error if a log lacks entries that the cursor needs. */
  async #readLogs(
    bucket: string,
    origins: ReadonlyMap<NodeId, LogOrigin>,
  ): Promise<RequestError | undefined> {
    const { member, isHealthy } = this.#deps;
    const { limit, reservation } = this.#request;
    const plan = this.#within(1 / 3);
    const asked = [...origins].filter(([node]) => isHealthy(node) && !this.#failed.has(node));
    const responses = await Promise.all(
      asked.map(([node, from]) => member.call(node, READ_LOG, { bucket, from, limit }, plan)),
    );
    for (const [i, [node]] of asked.entries()) {
      const response = responses[i];
      if (response?.log.kind === "gap")
        return cursorExpired(`the change log of ${nodeName(node)} ${GAP_CAUSES[response.log.cause]}`);
      if (response?.log.kind !== "read") continue;
      this.#logs.set(node, { ...response.log, isRecovering: response.isRecovering, keys: [] });
      reservation?.grow(response.log.entries.reduce((sum, { name }) => sum + name.key.length, 0));
    }
    return undefined;
  }

  /**
   * A log is lost if its node has left, was forgotten or has a new log. A member that has been down since the cursor
   * began ("end") is already included in `lostLogs`.
   */
  #countLost({ logs, lostLogs }: Cursor): number {
    const { hash } = this.#deps;
    const members = new Map(survivorsOf(this.#plan.ring).map(({ id }) => [shortId(id, hash), id]));
    const lost = logs.filter(({ member, from }) => {
      if (typeof from === "string") return false;
      const node = members.get(member);
      return node === undefined || (this.#logs.get(node)?.from ?? from).logId !== from.logId;
    });
    return lostLogs + lost.length;
  }

  /**
   * Without this check, a node on the minority side of a network partition would return empty pages despite new
   * writes.
   */
  #coversAllPartitions(): boolean {
    const { ring, quorum } = this.#plan;
    if (ring.members.every(({ id }) => this.#isIntact(id))) return true;
    return ring.owners.every((_, partition) => {
      const { owners } = this.#deps.ring.routes(partition).read;
      return owners.filter((node) => this.#counts(node, [partition])).length >= majorityOf(owners, quorum);
    });
  }

  #counts(node: NodeId, partitions?: readonly number[]): boolean {
    return this.#logs.has(node) && this.#deps.countsForQuorum(node, partitions);
  }

  #isIntact(node: NodeId): boolean {
    return this.#counts(node) && !this.#logs.get(node)!.isRecovering;
  }

  /** Steps 2 to 4. Returns how far the scan has come, or an error if the page has made no progress at all. */
  async #readKeys(
    after: Uint8Array | undefined,
  ): Promise<{ scanned: Uint8Array | undefined } | "member failed" | RequestError> {
    const { limit, reservation } = this.#request;
    const changed = this.#listChanged(after === undefined ? limit : Math.floor(limit / 2));
    const scan = after && (await this.#listExisting(after, limit - changed.length));
    const existing = scan?.keys ?? [];
    // The two kinds take turns, because a page of large records ends early.
    const turns = Array.from({ length: Math.max(changed.length, existing.length) }, (_, i) => [
      existing[i],
      changed[i],
    ]);
    const keys = [...new Set(turns.flat())].filter((key) => key !== undefined);

    const readKeys = await this.#readRows(keys);
    if (reservation?.isExceeded === true) return memoryBudgetExceeded;
    if ([...this.#failed].some((node) => this.#logs.has(node))) return "member failed";
    await this.#report(readKeys);

    const first = keys[0];
    if (first?.isDone === false) {
      const key = percentEncode(toClientName(first.name).key);
      return this.#unavailable(
        this.#hasMajority(first)
          ? `the key ${key} could not be stored on a majority of its owners, whose disks may be full`
          : `the key ${key} could not be read intact from a majority of its owners`,
      );
    }
    if (after === undefined || scan === undefined) return { scanned: undefined };
    const done = countDone(existing);
    const last = existing[done - 1]?.position ?? after;
    for (const position of scan.unreadable)
      if (compareBytes(position, done < existing.length ? last : scan.end) <= 0)
        this.#unreadable.add(toLatin1(position));
    if (done < existing.length) return { scanned: last };
    if (compareBytes(scan.end, END_OF_RING) === 0) return { scanned: undefined };
    if (first === undefined && compareBytes(scan.end, after) === 0)
      return this.#unavailable("the next keys could not be listed by a majority of their owners");
    return { scanned: roundPosition({ after, last, end: scan.end }) };
  }

  /**
   * Takes up to `limit` keys from the logs. All owners log a write at about the same time, so taking the oldest entries
   * first mostly puts them into the same page. Logs with a backlog, as during a refill, get the room that the others
   * leave.
   */
  #listChanged(limit: number): ListedKey[] {
    const entries = [...this.#logs].flatMap(([node, log]) => {
      // A clock that was set back must not reorder a log.
      let timeMs = 0;
      return log.entries.map((entry, index) => {
        timeMs = Math.max(timeMs, entry.timeMs);
        return { node, log, index, name: entry.name, timeMs };
      });
    });
    entries.sort((a, b) => Number(a.log.isTruncated) - Number(b.log.isTruncated) || a.timeMs - b.timeMs);
    for (const { node, log, index, name } of entries) {
      if (index > log.keys.length || (this.#keys.size >= limit && !this.#keys.has(idOf(name)))) continue;
      const key = this.#listKey(name);
      key.listers.add(node);
      log.keys.push(key);
    }
    return [...this.#keys.values()];
  }

  /** Step 2. The keys are in position order, and are all that the bucket has up to `end`. */
  async #listExisting(
    after: Uint8Array,
    maxRows: number,
  ): Promise<{ keys: ListedKey[]; end: Uint8Array; unreadable: readonly Uint8Array[] }> {
    const { routes, quorum } = this.#plan;
    const r = majorityOf(routes.read.owners, quorum);
    const filter = { bucket: this.#request.bucket, prefix: new Uint8Array(0), withItems: true };
    const { lists, complete, unreadable } = await queryOwners(
      { ...filter, after, through: END_OF_RING, content: "digests", maxRows },
      { ...this.#within(1 / 2), quorum: { ...quorum, r } },
      { ...this.#deps, countsForQuorum: (node, partitions) => this.#counts(node, partitions) },
    );
    const end = findPageEnd(lists, complete, POSITION_ORDER);
    const rows = mergeLists(lists, { end, r, order: POSITION_ORDER });
    const keys = rows.slice(0, maxRows).map(({ bucket, key }) => this.#listKey({ bucket, key }));
    return { keys, end: rows.length > maxRows ? keys.at(-1)!.position : end, unreadable };
  }

  #listKey(name: BucketKey): ListedKey {
    const id = idOf(name);
    let key = this.#keys.get(id);
    if (key === undefined) {
      const position = positionOf(name, this.#deps.hash);
      const partition = partitionOf(position, this.#plan.ring.parameters.partitions);
      key = { name, position, partition, listers: new Set(), rows: new Map(), isDone: false };
      this.#keys.set(id, key);
    }
    return key;
  }

  /**
   * Step 3, with one call to each member. Returns the leading keys for which every responding member has sent its
   * row.
   */
  async #readRows(keys: readonly ListedKey[]): Promise<readonly ListedKey[]> {
    const asked = new Map([...this.#logs.keys()].map((node) => [node, [] as ListedKey[]]));
    for (const key of keys)
      for (const node of new Set([...this.#routesOf(key).writeOwners, ...key.listers]))
        asked.get(node)?.push(key);
    const maxBytes = Math.ceil(MAX_PAGE_BYTES * Math.min(1, ownerCount(this.#plan.ring) / asked.size));
    const plan = this.#within(1 / 2);
    let count = keys.length;
    const calls = [...asked].map(async ([node, own]) => {
      if (own.length === 0) return;
      const query = {
        positions: own.map(({ position }) => position),
        maxBytes,
        mustAdvance: own[0] === keys[0],
      };
      const rows = await this.#deps.member.call(node, READ_ROWS, query, plan);
      if (rows === undefined) return void this.#failed.add(node);
      for (const [i, row] of rows.entries())
        own[i]?.rows.set(node, node === this.#deps.self ? row : refuseUndecodable(row));
      if (rows.length < own.length) count = Math.min(count, keys.indexOf(own[rows.length]!));
      plan.reservation?.grow(totalBytes(rows));
    });
    await Promise.all(calls);
    return keys.slice(0, count);
  }

  /** Step 4, up to the first key that lacks a majority. */
  async #report(keys: readonly ListedKey[]): Promise<void> {
    for (let first = 0; first < keys.length; first += KEYS_PER_STEP) {
      const step = keys.slice(first, first + KEYS_PER_STEP);
      const bytes = step.reduce((sum, { rows }) => sum + totalBytes([...rows.values()]), 0);
      const merged = await this.#deps.steps.map(bytes, step, (key) => this.#merge(key));
      const isOnMajority = await Promise.all(
        step.map(async (key, i) => this.#hasMajority(key) && this.#writeBack(key, merged[i]!.bytes)),
      );
      for (const [i, key] of step.entries()) {
        if (this.#isUnreadable(key) || (!isOnMajority[i] && (await this.#isUndecodable(key)))) {
          key.isDone = true;
          this.#unreadable.add(toLatin1(key.position));
          continue;
        }
        if (!isOnMajority[i]) return;
        key.isDone = true;
        const { record } = merged[i]!;
        // Omit a deleted key that only the scan has found. If the consumer has that key, a log lists its delete.
        if (record.siblings.length > 0 || key.listers.size > 0) this.#records.push(record);
      }
    }
  }

  /** `bytes` is undefined if no member has a row. */
  #merge({ name, position, rows }: ListedKey): { bytes: Uint8Array | undefined; record: ScannedRecord } {
    const { hash, clusterTimeMs } = this.#deps;
    const copies: Uint8Array[] = [];
    for (const { record } of rows.values()) {
      // A row can belong to another key with the same MD5, and so to another bucket.
      if (record === undefined || !sameKey(decodeRecordKey(record), name)) continue;
      if (!copies.some((other) => compareBytes(other, record) === 0)) copies.push(record);
    }
    const bytes = copies.length < 2 ? copies[0] : encodeRecord(copies.map(decodeRecord).reduce(merge));
    if (bytes === undefined) return { bytes, record: { ...name, siblings: [], context: undefined } };
    const view = new EncodedRecord(bytes).view(
      { clusterId: this.#plan.clusterId, position },
      hash,
      clusterTimeMs(),
    );
    return { bytes, record: { ...name, ...view } };
  }

  /**
   * Whether no owner has an intact copy, by the rule of scan/unreadable.ts. Waiting for such a key would stop the feed, and
   * reporting it would make the consumer delete what may be the last copy. The write that replaces it is logged.
   */
  #isUnreadable(key: ListedKey): boolean {
    if ([...key.rows.values()].some(({ record }) => record !== undefined)) return false;
    const rows = survivingOwnersOf(this.#deps.ring, key.partition).map((node) => key.rows.get(node));
    if (rows.some((row) => row?.isLost)) return true;
    return rows.some((row) => row?.isCorrupt) && rows.every((row) => row?.isCorrupt || row?.isComplete);
  }

  /**
   * Whether undecodable records deny the key a majority, which no repair will change. Only a read tells them from
   * corrupt rows. The key is logged again when they have been quarantined and replaced.
   */
  async #isUndecodable(key: ListedKey): Promise<boolean> {
    const routes = this.#routesOf(key);
    const { owners } = routes.read;
    const r = majorityOf(owners, this.#plan.quorum);
    const hasNoRecord = (row: MemberRow | undefined): boolean => row?.isCorrupt === true && !row.record;
    if (owners.filter((node) => !hasNoRecord(key.rows.get(node))).length >= r) return false;
    const quorum = { ...this.#plan.quorum, r, pr: r };
    const plan = { ...this.#within(1 / 2), position: key.position, routes, quorum };
    return isBlockedByUndecodable(await readReplicas(key.name, plan, this.#deps), r);
  }

  #hasMajority(key: ListedKey): boolean {
    const { owners } = this.#routesOf(key).read;
    const voters = owners.filter(
      (node) => key.rows.get(node)?.isComplete && this.#counts(node, [key.partition]),
    );
    return voters.length >= majorityOf(owners, this.#plan.quorum);
  }

  /**
   * Resolves to whether a majority of the owners has the record, before and after a ring change. Otherwise: only A has
   * a write, the page reports it, and A goes down. The next page would report the older value of B and C.
   */
  async #writeBack(key: ListedKey, record: Uint8Array | undefined): Promise<boolean> {
    if (record === undefined) return true;
    const { writeSets, writeOwners } = this.#routesOf(key);
    const holders = new Set<NodeId>();
    for (const [node, row] of key.rows)
      if (row.record !== undefined && compareBytes(row.record, record) === 0) holders.add(node);
    const isMajority = (): boolean =>
      writeSets.every(
        ({ owners }) =>
          owners.filter((node) => holders.has(node)).length >= majorityOf(owners, this.#plan.quorum),
      );
    if (isMajority()) return true;
    const lacking = writeOwners.filter((node) => key.rows.has(node) && !holders.has(node));
    const stores = lacking.map(async (node) => (await this.#store(node, key, record)) && holders.add(node));
    await Promise.all(stores);
    return isMajority();
  }

  /** As read repair does, but within the page's timeout, on which tombstone GC relies. */
  async #store(node: NodeId, { position }: ListedKey, record: Uint8Array): Promise<boolean> {
    const [plan, deps] = [this.#plan, this.#deps];
    const body = { position, record, hintFor: [] };
    const timeoutMs = remainingMs(plan, deps);
    if (timeoutMs <= 0 || compareRings(deps.ring.current()!, plan.ring) !== 0) return false;
    if (node === deps.self)
      return (
        deps.ring.mayAcknowledge() &&
        (await beforeDeadline(deps.store.store(body), plan, deps))?.kind === "ok"
      );
    const options = { timeoutMs, priority: "bulk", isOptional: true } as const;
    const { response } = await deps.rpc.call(node, REPLICATE, { ringVersion: plan.ring, body }, options);
    return response !== undefined && !isRingOutdated(response) && response.kind === "ok";
  }

  /** If the ring has changed, these are not the plan's routes, but the caller then discards the page. */
  #routesOf({ partition }: ListedKey): PartitionRoutes {
    return this.#deps.ring.routes(partition);
  }

  /** The plan for a step that may take this share of the remaining time. */
  #within(share: number): RequestPlan {
    const deadlineMs = this.#plan.deadlineMs - (1 - share) * remainingMs(this.#plan, this.#deps);
    return { ...this.#plan, deadlineMs };
  }

  #unavailable(problem: string): RequestError {
    const { members } = this.#plan.ring;
    const missing = members.filter(({ id }) => !this.#isIntact(id)).length;
    const nodes =
      missing === 0 ? "" : ` (${missing} of ${members.length} nodes are down, late or recovering)`;
    const advice = this.#request.after === undefined ? "retry" : "retry with the same cursor";
    return requestError("quorum_unreachable", `${problem}${nodes}: ${advice}`);
  }
}

const END_OF_RING = endOfShard(0, 1);

const GAP_CAUSES: Record<Extract<LogRead, { kind: "gap" }>["cause"], string> = {
  trimmed: "no longer reaches back to the cursor, because of the bucket's retention or for lack of space",
  restarted: "has begun anew, because the feed was turned off and on, or the log was corrupt or rolled back",
  rolled_back: "was rolled back with the node's disk",
  corrupt: "is corrupt",
};

const TOO_MANY_LOST =
  "too many nodes have left the cluster or lost their disks since the cursor last caught up, or were down when it began";

export function cursorExpired(cause: string): RequestError {
  return requestError(
    "cursor_expired",
    `the cursor has expired: ${cause}. Start again without a cursor, and at the first page with more=false, ` +
      "discard the keys that were not reported since",
  );
}

function ownerCount({ parameters, members }: Ring): number {
  return Math.min(parameters.replicas, members.length);
}

/** How many keys at the beginning of the list have been reported. */
function countDone(keys: readonly ListedKey[]): number {
  const index = keys.findIndex(({ isDone }) => !isDone);
  return index < 0 ? keys.length : index;
}

/** Distinguishes the keys and items of one bucket. */
function idOf({ bucket, key }: BucketKey): string {
  return `${bucket.length} ${toLatin1(key)}`;
}

/** A record that this node cannot decode counts like a corrupt row. */
function refuseUndecodable(row: MemberRow): MemberRow {
  if (row.record === undefined || isDecodable(row.record)) return row;
  return { record: undefined, isComplete: false, isCorrupt: true, isLost: false };
}

function totalBytes(rows: readonly MemberRow[]): number {
  return rows.reduce((sum, { record }) => sum + (record?.length ?? 0), 0);
}
