import { toLatin1 } from "../../codec/bytes.ts";
import {
  bool,
  byteString,
  type Codec,
  list,
  md5,
  optional,
  struct,
  type TypeOf,
  varint,
} from "../../codec/codec.ts";
import type { Reservation } from "../../memory-budget.ts";
import type { NodeId } from "../../node-id.ts";
import { bucketNameCodec, type ChangeLogStore, logQueryCodec, logReadCodec } from "../../ports/change-log.ts";
import type { MerkleStore } from "../../ports/replica-store.ts";
import { compareRings, partitionOf } from "../../ring/ring.ts";
import { empty, type Endpoint, endpoint } from "../../rpc/endpoint.ts";
import { type FencedRequest, withRing } from "../../rpc/replica-endpoints.ts";
import { sleep } from "../../scheduling.ts";
import { isLossMarker } from "../../storage/rows.ts";
import { MAX_RECORD_BYTES } from "../../version/codec.ts";
import { beforeDeadline, type CoordinatorDeps, remainingMs, type RequestPlan } from "../quorum/plan.ts";

/**
 * A member's part in the change feed: it keeps the logs that the ring asks for, serves them and its rows to the node
 * that reads a page (page.ts), and tells that node of the next change.
 *
 * While no bucket has a feed, this sets no timers and sends no messages.
 */

/** What the feed needs beyond the other operations. */
export interface FeedDeps {
  readonly logs: ChangeLogStore & Pick<MerkleStore, "recordsAt">;
  /** Whether data.db may have had a log when it was opened. */
  readonly hadLogs: boolean;
  /** See `ClusterClock.isReliable`. */
  readonly isTimeReliable: () => boolean;
  /** Called for each corrupt or partial row, so that it is repaired. */
  readonly onCorrupt: (position: Uint8Array) => void;
}

const logResponseCodec = struct({ isRecovering: bool, log: logReadCodec });
export type LogResponse = TypeOf<typeof logResponseCodec>;

/** The response may exceed `maxBytes` only if `mustAdvance` is set, and only with one record. */
const rowsQueryCodec = struct({ positions: list(md5, Infinity), maxBytes: varint, mustAdvance: bool });

/**
 * The rows of data.db at a prefix of the positions, without hints. A row is complete unless it is corrupt or partial,
 * a loss marker (`isLost`), or its partition is being recovered. `isCorrupt` covers the first three.
 */
const rowsCodec = list(
  struct({ record: optional(byteString(MAX_RECORD_BYTES)), isComplete: bool, isCorrupt: bool, isLost: bool }),
  Infinity,
);
export type MemberRow = TypeOf<typeof rowsCodec>[number];

/** A member serves a request only under the same ring. Otherwise, and if its disk fails, the response has no body. */
type MemberEndpoint<Query, Body> = Endpoint<FencedRequest<Query>, FencedRequest<Body | undefined>>;

function memberEndpoint<Query, Body>(
  name: "changes.log" | "changes.rows",
  query: Codec<Query>,
  body: Codec<Body>,
): MemberEndpoint<Query, Body> {
  return endpoint(name, withRing(query), withRing(optional(body)), "bulk");
}

/** Also subscribes the caller to the bucket's next change. */
export const READ_LOG = memberEndpoint("changes.log", logQueryCodec, logResponseCodec);
export const READ_ROWS = memberEndpoint("changes.rows", rowsQueryCodec, rowsCodec);
const NOTIFY = endpoint("changes.notify", bucketNameCodec, empty, "bulk");

type Handler<Query, Body> = (
  request: FencedRequest<Query>,
  from: NodeId,
  reservation: Reservation | undefined,
) => Promise<FencedRequest<Body | undefined>>;

const MAINTENANCE_INTERVAL_MS = 10_000;
/**
 * Logs are trimmed by age only after all members have been healthy for this long, so that consumers can still read
 * the older entries of a node that was unreachable for longer than the retention.
 */
const UNTRIMMED_FOR_MS = 600_000;
/** What the logs may take on a full disk, so that a consumer that keeps up can follow the deletes that make room. */
const FULL_DISK_LOG_BYTES = 1024 * 1024;
const NOTIFY_TIMEOUT_MS = 2_000;

export class FeedMember {
  readonly #deps: CoordinatorDeps & FeedDeps;
  readonly #handlers = new Map<unknown, unknown>();
  /** By bucket, the nodes to notify of its next change. */
  readonly #subscribers = new Map<string, Set<NodeId>>();
  #hasLogs: boolean;
  /** Settles when the logs of the current ring have been created. */
  #configured: Promise<unknown> = Promise.resolve();
  #isMaintaining = false;
  #sizes: readonly { readonly bucket: string; readonly bytes: number; readonly ageMs: number }[] = [];

  /** `onChanged` is called at most once for each `READ_LOG` of this node, and not if the message is lost. */
  constructor(deps: CoordinatorDeps & FeedDeps, onChanged: (bucket: string) => void) {
    const { self, rpc, logs, timeoutScale } = deps;
    this.#deps = deps;
    this.#hasLogs = deps.hadLogs;
    this.#serve(READ_LOG, (query, from) => this.#readLog(query, from));
    this.#serve(READ_ROWS, (query, _from, reservation) => this.#readRows(query, reservation));
    rpc.handle(NOTIFY, onChanged);
    logs.onChangesLogged((bucket) => {
      const nodes = this.#subscribers.get(bucket) ?? [];
      this.#subscribers.delete(bucket);
      for (const node of nodes)
        if (node === self) onChanged(bucket);
        else void rpc.call(node, NOTIFY, bucket, { timeoutMs: NOTIFY_TIMEOUT_MS * timeoutScale });
    });
  }

  /** Call this at startup and with each new ring, before any row can be stored under it. */
  ringChanged(): void {
    this.#hasLogs ||= this.#feeds().length > 0;
    if (this.#deps.ring.current() === undefined || !this.#hasLogs) return;
    this.#configured = this.#maintain();
    if (!this.#isMaintaining) void this.#keepMaintaining();
  }

  /** For metrics: each log's size and the age of its oldest entry, as of the last trimming. */
  sizes(): readonly { readonly bucket: string; readonly bytes: number; readonly ageMs: number }[] {
    return this.#sizes;
  }

  /**
   * Calls a member, which may be this node. Resolves by the plan's deadline. If the member has a later ring, this node
   * tries to fetch that first.
   */
  async call<Query, Body>(
    node: NodeId,
    to: MemberEndpoint<Query, Body>,
    query: Query,
    plan: RequestPlan,
  ): Promise<Body | undefined> {
    const deps = this.#deps;
    const request = { ringVersion: plan.ring, body: query };
    const options = { timeoutMs: remainingMs(plan, deps), calls: plan.trace?.calls };
    const ask = async (): Promise<Body | undefined> => {
      const response =
        node === deps.self
          ? await (this.#handlers.get(to) as Handler<Query, Body>)(request, node, undefined)
          : (await deps.rpc.call(node, to, request, options)).response;
      if (response !== undefined) await deps.ring.catchUp(node, response.ringVersion);
      return response?.body;
    };
    return beforeDeadline(ask(), plan, deps);
  }

  #serve<Query, Body>(
    to: MemberEndpoint<Query, Body>,
    read: (query: Query, from: NodeId, reservation: Reservation | undefined) => Promise<Body | undefined>,
  ): void {
    const { ring, rpc } = this.#deps;
    const handler: Handler<Query, Body> = async ({ ringVersion, body: query }, from, reservation) => {
      await ring.catchUp(from, ringVersion);
      const before = ring.current();
      const isSame = before !== undefined && compareRings(before, ringVersion) === 0;
      const body = isSame ? await read(query, from, reservation) : undefined;
      const after = ring.current();
      return { ringVersion: after ?? { generation: 0, epoch: 0 }, body: after === before ? body : undefined };
    };
    this.#handlers.set(to, handler);
    rpc.handle(to, handler);
  }

  async #readLog(query: TypeOf<typeof logQueryCodec>, from: NodeId): Promise<LogResponse | undefined> {
    const { self, logs, countsForQuorum } = this.#deps;
    if (!this.#feeds().some(({ name }) => name === query.bucket)) return undefined;
    await this.#configured;
    // Subscribe and check for recovery before the read. Otherwise a change, or the last row of a recovery, could
    // arrive after the read and go unnoticed.
    this.#subscribers.set(query.bucket, (this.#subscribers.get(query.bucket) ?? new Set()).add(from));
    const isRecovering = !countsForQuorum(self);
    return { isRecovering, log: await logs.readChangeLog(query) };
  }

  async #readRows(
    { positions, maxBytes, mustAdvance }: TypeOf<typeof rowsQueryCodec>,
    reservation: Reservation | undefined,
  ): Promise<MemberRow[] | undefined> {
    const { self, ring, logs, countsForQuorum, onCorrupt } = this.#deps;
    const { partitions } = ring.current()!.parameters;
    const counts = (position: Uint8Array): boolean =>
      countsForQuorum(self, [partitionOf(position, partitions)]);
    const counted = positions.map(counts);
    const read = await logs.recordsAt({ positions, maxBytes });
    if (read.kind === "failed") return undefined;
    for (const position of read.corrupt) onCorrupt(position);
    const bytes = read.rows.reduce((sum, { record }) => sum + record.length, 0);
    if (bytes > maxBytes && !mustAdvance) return [];
    reservation?.grow(bytes);
    if (reservation?.isExceeded === true) return undefined;
    const records = new Map(
      read.rows
        .filter((row) => !isLossMarker(row))
        .map(({ position, record }) => [toLatin1(position), record]),
    );
    const lost = new Set(read.rows.filter(isLossMarker).map(({ position }) => toLatin1(position)));
    const damaged = new Set([...read.corrupt.map(toLatin1), ...lost]);
    return positions.slice(0, read.positionsRead).map((position, i) => ({
      record: records.get(toLatin1(position)),
      isComplete: counted[i]! && counts(position) && !damaged.has(toLatin1(position)),
      isCorrupt: damaged.has(toLatin1(position)),
      isLost: lost.has(toLatin1(position)),
    }));
  }

  /** Ends when the last log has been deleted from data.db. */
  async #keepMaintaining(): Promise<void> {
    const { ring, timers } = this.#deps;
    this.#isMaintaining = true;
    await this.#configured;
    while (this.#hasLogs) {
      const current = ring.current();
      const result = await this.#maintain();
      if (result === "done" && current === ring.current()) this.#hasLogs = this.#feeds().length > 0;
      if (result !== "more" && this.#hasLogs) await sleep(MAINTENANCE_INTERVAL_MS, timers);
    }
    this.#isMaintaining = false;
  }

  /** The store reports its own errors. */
  async #maintain(): Promise<"done" | "more" | "failed"> {
    const { logs, store, settings, clock, clusterTimeMs, isTimeReliable, allHealthyMs } = this.#deps;
    const [nowMs, monotonicMs] = [clusterTimeMs(), Math.floor(clock.monotonicMs())];
    const mayTrim = allHealthyMs() >= UNTRIMMED_FOR_MS && isTimeReliable();
    const feeds = this.#feeds().map(({ name, changesSeconds }) => ({
      name,
      trimBeforeMs: mayTrim ? Math.max(0, nowMs - 1_000 * changesSeconds) : 0,
    }));
    const isFull = store.writeError()?.code === "read_only";
    const maxBytes = Math.min(settings.maxChangeLogBytes, isFull ? FULL_DISK_LOG_BYTES : Infinity);
    const result = await logs.maintainChangeLogs({ logs: feeds, maxBytes, nowMs, monotonicMs });
    if (result.kind === "failed") return "failed";
    this.#sizes = result.logs.map(({ bytes, oldestMs = nowMs }, i) => ({
      bucket: feeds[i]!.name,
      bytes,
      ageMs: Math.max(0, nowMs - oldestMs),
    }));
    return result.isDone ? "done" : "more";
  }

  /** A node that has left drops its logs, so that it has complete ones if it joins again without data. */
  #feeds(): { name: string; changesSeconds: number }[] {
    const { ring } = this.#deps;
    return (ring.isMember() ? (ring.current()?.buckets ?? []) : []).flatMap(({ name, changesSeconds }) =>
      changesSeconds === undefined ? [] : { name, changesSeconds },
    );
  }
}
