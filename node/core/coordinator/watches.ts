import { fromLatin1, toLatin1 } from "../codec/bytes.ts";
import { list, md5 } from "../codec/codec.ts";
import type { NodeId } from "../node-id.ts";
import type { IncomingRecord } from "../ports/replica-store.ts";
import type { CancelTimer, Runtime } from "../ports/runtime.ts";
import { partitionOf, positionOf } from "../ring/ring.ts";
import { empty, endpoint } from "../rpc/endpoint.ts";
import type { Rpc } from "../rpc/rpc.ts";
import { withTimeout } from "../scheduling.ts";
import { decodeRecordKey } from "../storage/rows.ts";
import { toClientName } from "../version/item-name.ts";
import type { VisibleSibling } from "../version/kind.ts";
import type { CoordinatorDeps } from "./quorum/plan.ts";
import { writeTargets } from "./quorum/sloppy-quorum.ts";
import type { BucketKey } from "./types.ts";

/**
 * Watches: reads that wait for a change (long polling). The node that receives a watch request repeats three
 * steps for as long as the request waits:
 *
 * 1. Subscribe at the nodes that store the key's writes.
 * 2. Read as usual, and respond if the result differs from what the client has.
 * 3. Sleep until one of those nodes reports a write, a value expires, or `MAX_RECHECK_MS` have passed.
 *
 * Correctness comes from the reads alone. Notifications only reduce latency, so restarts, ring changes and
 * lost messages need no handling. Two orderings matter:
 *
 * - The subscription precedes the read. Otherwise a write between the two would wait for the recheck.
 * - A read serves only the requests that arrived before it began. Otherwise a client that has just seen a
 *   newer value could get an older one.
 */

export interface WatchRequest<Result> {
  /** Requests with the same ID share their reads, so their `target` and `read` must be equivalent. */
  readonly id: string;
  /** The stored name of a key or item. A range is watched through the plain key of its collection. */
  readonly target: BucketKey;
  readonly waitMs: number;
  /** Must settle in bounded time. If it rejects, so do the requests that it serves. */
  readonly read: () => Promise<Snapshot<Result>>;
  /** Whether the client already has the state with this tag. */
  readonly isKnown: (tag: string) => boolean;
}

export interface Snapshot<Result> {
  readonly result: Result;
  /** Identifies the state that was read. Undefined if the read failed, which ends the wait. */
  readonly tag: string | undefined;
  /** All values in the result. */
  readonly siblings: readonly VisibleSibling[];
}

export type WatchResult<Result> =
  ({ readonly kind: "changed" } & Snapshot<Result>) | { readonly kind: "unchanged"; readonly tag: string };

export interface Watch<Result> {
  /** Never "unchanged" before a read has confirmed that, however short the wait. */
  readonly result: Promise<WatchResult<Result>>;
  /** Ends the wait as if its time were up. */
  readonly interrupt: () => void;
}

interface WatchDeps extends Runtime, Pick<CoordinatorDeps, "isHealthy" | "clusterTimeMs"> {
  readonly rpc: Pick<Rpc, "call" | "handle">;
  readonly ring: Pick<CoordinatorDeps["ring"], "current" | "routes">;
}

/** Bounds the delay if notifications are lost. The interval varies, so that watches do not read in lockstep. */
const [MIN_RECHECK_MS, MAX_RECHECK_MS] = [10_000, 15_000];
/** The read does not wait longer than this for a node to confirm the subscription. */
const MAX_SUBSCRIBE_WAIT_MS = 200;
/**
 * A token bucket limits the reads that notifications cause. It allows a burst because each replica reports the
 * same write, and the first report can arrive before a quorum read is able to see it.
 */
const [READ_INTERVAL_MS, READ_BURST] = [50, 8];

/** A position as a Latin-1 string (codec/bytes.ts). */
type PositionKey = string;

/** The requests that share their reads. It exists only while it has any. */
interface Group {
  readonly id: string;
  readonly position: PositionKey;
  readonly read: WatchRequest<unknown>["read"];
  readonly waiters: Set<Waiter>;
  isReading: boolean;
  /** Whether a write was reported since the last subscription began. */
  isNotified: boolean;
  /** When the next read is due, and when the token bucket has its next token, on the monotonic clock. */
  dueMs: number;
  nextTokenMs: number;
  cancelTimer: CancelTimer | undefined;
}

interface Waiter {
  readonly isKnown: WatchRequest<unknown>["isKnown"];
  readonly resolve: (result: WatchResult<unknown>) => void;
  readonly reject: (error: unknown) => void;
  /** The tag of the last read. Undefined before the first. */
  tag: string | undefined;
  isTimeUp: boolean;
}

/** The side of the node that received the requests. The caller limits their number. */
export class Watches {
  readonly subscribers: Subscribers;
  readonly #deps: WatchDeps;
  readonly #subscriptions: Batcher;
  /** By position, then by ID. */
  readonly #groups = new Map<PositionKey, Map<string, Group>>();
  #waiting = 0;
  #reads = 0;

  constructor(deps: WatchDeps) {
    this.#deps = deps;
    const notifications = new Batcher(NOTIFY, deps, (position) => this.#onNotified(position));
    this.subscribers = new Subscribers(notifications, deps);
    this.#subscriptions = new Batcher(SUBSCRIBE, deps, (position, from) =>
      this.subscribers.add(position, from),
    );
  }

  watch<Result>(request: WatchRequest<Result>): Watch<Result> {
    const group = this.#joinGroup(request);
    let waiter: Waiter;
    const result = new Promise<WatchResult<unknown>>((resolve, reject) => {
      waiter = { isKnown: request.isKnown, resolve, reject, tag: undefined, isTimeUp: false };
      group.waiters.add(waiter);
    });
    const interrupt = (): void => {
      waiter.isTimeUp = true;
      if (waiter.tag !== undefined)
        this.#remove(group, waiter).resolve({ kind: "unchanged", tag: waiter.tag });
    };
    const cancelTimer = this.#deps.timers.after(request.waitMs, interrupt);
    this.#waiting += 1;
    this.#schedule(group, 0);
    return { result: result.finally(cancelTimer) as Promise<WatchResult<Result>>, interrupt };
  }

  /** For metrics. */
  counts(): { readonly waiting: number; readonly reads: number } {
    return { waiting: this.#waiting, reads: this.#reads };
  }

  #joinGroup({ id, target, read }: WatchRequest<unknown>): Group {
    const position = toLatin1(positionOf(target, this.#deps.hash));
    const groups = this.#groups.get(position) ?? new Map<string, Group>();
    const group = groups.get(id) ?? {
      id,
      position,
      read,
      waiters: new Set(),
      isReading: false,
      isNotified: false,
      dueMs: Infinity,
      nextTokenMs: -Infinity,
      cancelTimer: undefined,
    };
    this.#groups.set(position, groups.set(id, group));
    return group;
  }

  /** Does nothing if the waiter has already been removed. */
  #remove(group: Group, waiter: Waiter): Waiter {
    if (!group.waiters.delete(waiter)) return waiter;
    this.#waiting -= 1;
    if (group.waiters.size > 0) return waiter;
    group.cancelTimer?.();
    const groups = this.#groups.get(group.position)!;
    groups.delete(group.id);
    if (groups.size === 0) this.#groups.delete(group.position);
    return waiter;
  }

  #onNotified(position: PositionKey): void {
    const monotonicMs = this.#deps.clock.monotonicMs();
    for (const group of this.#groups.get(position)?.values() ?? []) {
      if (group.isNotified) continue;
      group.isNotified = true;
      const tokenMs = Math.max(group.nextTokenMs, monotonicMs - READ_BURST * READ_INTERVAL_MS);
      const delayMs = Math.min(tokenMs - monotonicMs, READ_INTERVAL_MS);
      group.nextTokenMs = monotonicMs + delayMs + READ_INTERVAL_MS;
      this.#schedule(group, delayMs);
    }
  }

  /** Makes the group read within `delayMs`, or after its current read if that takes longer. */
  #schedule(group: Group, delayMs: number): void {
    const { clock, timers } = this.#deps;
    const monotonicMs = clock.monotonicMs();
    group.dueMs = Math.min(group.dueMs, monotonicMs + delayMs);
    if (group.isReading || group.waiters.size === 0) return;
    group.cancelTimer?.();
    if (group.dueMs <= monotonicMs) void this.#check(group);
    else group.cancelTimer = timers.after(group.dueMs - monotonicMs, () => void this.#check(group));
  }

  async #check(group: Group): Promise<void> {
    group.isReading = true;
    group.isNotified = false;
    group.dueMs = Infinity;
    await this.#subscribe(group.position);
    const served = [...group.waiters];
    this.#reads += 1;
    let sleepMs = MIN_RECHECK_MS + this.#deps.random.below(MAX_RECHECK_MS - MIN_RECHECK_MS);
    try {
      const snapshot = await group.read();
      for (const waiter of served) this.#deliver(group, waiter, snapshot);
      sleepMs = Math.min(sleepMs, this.#msUntilExpiry(snapshot));
    } catch (error) {
      for (const waiter of served) this.#remove(group, waiter).reject(error);
    }
    group.isReading = false;
    this.#schedule(group, sleepMs);
  }

  #deliver(group: Group, waiter: Waiter, snapshot: Snapshot<unknown>): void {
    const { tag } = snapshot;
    if (tag === undefined || !waiter.isKnown(tag))
      this.#remove(group, waiter).resolve({ kind: "changed", ...snapshot });
    else if (waiter.isTimeUp) this.#remove(group, waiter).resolve({ kind: "unchanged", tag });
    else waiter.tag = tag;
  }

  /** An expiry is not a write, so no node reports it. The lower bound covers a coordinator whose time lags. */
  #msUntilExpiry({ siblings }: Snapshot<unknown>): number {
    const expiresAtMs = siblings.reduce(
      (first, { lifetime }) => Math.min(first, lifetime.expiresAtMs),
      Infinity,
    );
    return Math.max(READ_INTERVAL_MS, expiresAtMs - this.#deps.clusterTimeMs());
  }

  /** Includes the fallback nodes of owners that are down, and the future owners during a ring change. */
  async #subscribe(position: PositionKey): Promise<void> {
    const { ring, isHealthy, timers } = this.#deps;
    const partitions = ring.current()?.parameters.partitions;
    if (partitions === undefined) return;
    const { writeSets } = ring.routes(partitionOf(fromLatin1(position), partitions));
    const sent = writeTargets(writeSets, { isHealthy }).map(({ node }) =>
      this.#subscriptions.send(node, position),
    );
    await withTimeout(Promise.all(sent), MAX_SUBSCRIBE_WAIT_MS * this.#deps.timeoutScale, timers, undefined);
  }
}

/** Outlasts `MAX_RECHECK_MS`, within which a watch subscribes again. */
const SUBSCRIPTION_TTL_MS = 30_000;
const MAX_SUBSCRIBED_KEYS = 65_536;

/**
 * The replica's side: the nodes to notify of the next write to each key. A subscription ends with its first
 * notification, so a subscriber is never notified faster than it reads.
 */
class Subscribers {
  readonly #notifications: Batcher;
  readonly #deps: WatchDeps;
  readonly #byPosition = new Map<
    PositionKey,
    { readonly nodes: Set<NodeId>; readonly expiresAtMs: number }
  >();
  #isSweepScheduled = false;

  constructor(notifications: Batcher, deps: WatchDeps) {
    this.#notifications = notifications;
    this.#deps = deps;
  }

  add(position: PositionKey, node: NodeId): void {
    const { clock, observer } = this.#deps;
    const nodes = this.#byPosition.get(position)?.nodes;
    // Evict the oldest subscription. It has most likely been abandoned, because a waiting watch subscribes again.
    if (!this.#byPosition.delete(position) && this.#byPosition.size >= MAX_SUBSCRIBED_KEYS) {
      this.#byPosition.delete(this.#byPosition.keys().next().value!);
      observer.event({ kind: "watch_subscription_dropped" });
    }
    const expiresAtMs = clock.monotonicMs() + SUBSCRIPTION_TTL_MS;
    this.#byPosition.set(position, { nodes: (nodes ?? new Set<NodeId>()).add(node), expiresAtMs });
    this.#scheduleSweep();
  }

  /** Call this when a write has become durable and visible to reads. */
  written(write: IncomingRecord | (BucketKey & Pick<IncomingRecord, "position">)): void {
    if (this.#byPosition.size === 0) return;
    this.#notify(toLatin1(write.position));
    const { bucket, key, sort } = toClientName("record" in write ? decodeRecordKey(write.record) : write);
    if (sort !== undefined) this.#notify(toLatin1(positionOf({ bucket, key }, this.#deps.hash)));
  }

  #notify(position: PositionKey): void {
    const nodes = this.#byPosition.get(position)?.nodes;
    if (nodes === undefined) return;
    this.#byPosition.delete(position);
    for (const node of nodes) void this.#notifications.send(node, position);
  }

  #scheduleSweep(): void {
    if (this.#isSweepScheduled || this.#byPosition.size === 0) return;
    this.#isSweepScheduled = true;
    this.#deps.timers.after(SUBSCRIPTION_TTL_MS / 2, () => {
      const monotonicMs = this.#deps.clock.monotonicMs();
      for (const [position, { expiresAtMs }] of this.#byPosition)
        if (expiresAtMs <= monotonicMs) this.#byPosition.delete(position);
      this.#isSweepScheduled = false;
      this.#scheduleSweep();
    });
  }
}

const SUBSCRIBE = endpoint("watch.subscribe", list(md5, Infinity), empty, "foreground");
const NOTIFY = endpoint("watch.notify", list(md5, Infinity), empty, "foreground");
const CALL_TIMEOUT_MS = 2_000;

/** Both ends of an endpoint that takes positions. It sends one call per peer and event loop iteration. */
class Batcher {
  readonly #endpoint: typeof SUBSCRIBE;
  readonly #deps: WatchDeps;
  readonly #receive: (position: PositionKey, from: NodeId) => void;
  readonly #batches = new Map<NodeId, { positions: Set<PositionKey>; done: Promise<unknown> }>();

  constructor(to: typeof SUBSCRIBE, deps: WatchDeps, receive: (position: PositionKey, from: NodeId) => void) {
    this.#endpoint = to;
    this.#deps = deps;
    this.#receive = receive;
    deps.rpc.handle(to, (positions, from) => {
      for (const position of positions) receive(toLatin1(position), from);
    });
  }

  /** Resolves when the node has processed the position, or the call has failed. */
  async send(node: NodeId, position: PositionKey): Promise<void> {
    const { self, timers, rpc } = this.#deps;
    if (node === self) return this.#receive(position, self);
    let batch = this.#batches.get(node);
    if (batch === undefined) {
      const positions = new Set<PositionKey>();
      const done = new Promise<void>((resolve) => timers.soon(resolve)).then(() => {
        this.#batches.delete(node);
        const timeoutMs = CALL_TIMEOUT_MS * this.#deps.timeoutScale;
        return rpc.call(node, this.#endpoint, [...positions].map(fromLatin1), { timeoutMs });
      });
      this.#batches.set(node, (batch = { positions, done }));
    }
    batch.positions.add(position);
    await batch.done;
  }
}
