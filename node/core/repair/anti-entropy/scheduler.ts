import type { NodeId } from "../../node-id.ts";
import type { StoreResult } from "../../ports/replica-store.ts";
import { type RoutingRing, writeOwnersOf } from "../../ring/preference-list.ts";
import { backoffMs, sleep } from "../../scheduling.ts";
import { CorruptRows, type CorruptRowsDeps } from "../corrupt-rows.ts";
import { Scrub } from "../scrub.ts";
import { type ExchangeReport, zeroCounters } from "./client.ts";
import { peerReplicas } from "./diff.ts";
import { Exchange, type ExchangeLimits, type ExchangeDeps } from "./exchange.ts";
import { Prefill } from "./prefill.ts";
import { TransferMeter, type TransferProgress } from "./progress.ts";
import { ExchangeServer } from "./server.ts";

/**
 * Schedules anti-entropy (Dynamo §4.7). A node syncs with each peer replica once per interval, soon after the
 * peer connects or a handoff completes, and on request. It initiates one exchange at a time and serves those
 * of other nodes concurrently. While its own exchange may be transferring records, however, it serves no new
 * ones, because the same records would arrive twice. A peer that has already waited through an earlier
 * exchange is exempt, so that back-to-back exchanges cannot starve it.
 */

export interface AntiEntropyDeps
  extends Omit<ExchangeDeps, "ring" | "prefill" | "onRoots" | "onCorrupt" | "onRootsWrong">, CorruptRowsDeps {
  readonly ring: RoutingRing;
  readonly store: ExchangeDeps["store"];
  /** The number of rows in data.db. */
  readonly rowCount: () => number;
}

/**
 * The result of the last exchange with a peer: one that this node initiated, or one that the peer initiated
 * and that found no differences. The serving node does not learn the result of any other exchange.
 */
export interface LastExchange {
  readonly peer: NodeId;
  readonly ageMs: number;
  readonly status: "in_sync" | "repaired" | "failed";
  /** A human-readable explanation, or "" if nothing went wrong. */
  readonly reason: string;
  readonly recordsMoved: number;
  /** The time since all shared partitions were last found in sync, or undefined if not since startup. */
  readonly lastSyncAgeMs: number | undefined;
}

export type CompareNowResult =
  | { readonly status: "compared"; readonly exchanges: readonly ExchangeReport[] }
  | { readonly status: "no_ring" | "busy" };

/**
 * Called after each exchange with the partitions in which this node has everything that the peer had at the monotonic
 * time `sinceMs`. That is -Infinity if the peer has initiated the exchange.
 */
export type ComparedHandler = (peer: NodeId, partitions: readonly number[], sinceMs: number) => void;

/** The maximum delay of the first exchange, which lets both connections come up and hints go first. */
const SOON_MS = 2_000;
/** A longer exchange is aborted. Steps that compare rows do not count, as long as they succeed. */
const MAX_EXCHANGE_MS = 600_000;
/** The initial backoff before retrying peers that deferred an exchange. It doubles up to the maximum. */
const DEFERRED_BACKOFF_MS = 500;
const MAX_DEFERRED_BACKOFF_MS = 8_000;
/** An exchange does not defer a peer that had already been waiting this long when the exchange started. */
const MAX_DEFERRAL_MS = 60_000;
const CALLER_CHECK_MS = 1_000;

interface RunLimits {
  /** Counts from the start of the exchange, not while it is queued. */
  readonly timeoutMs: number;
  readonly isWanted: () => boolean;
}

interface ExchangeRecord {
  readonly endedMs: number;
  readonly status: LastExchange["status"];
  readonly reason: string;
  readonly recordsMoved: number;
  readonly inSyncAtMs: number | undefined;
}

export class AntiEntropy {
  readonly #deps: AntiEntropyDeps;
  readonly #exchangeDeps: ExchangeDeps;
  readonly #schedule: ExchangeSchedule;
  readonly #corruptRows: CorruptRows;
  readonly #scrub: Scrub;
  readonly #meter: TransferMeter;
  readonly #last = new Map<NodeId, ExchangeRecord>();
  readonly #handlers: ComparedHandler[] = [];
  #activeExchange: Exchange | undefined;
  #activeSinceMs = 0;
  /** When each peer was first deferred since it was last served. */
  readonly #deferredSinceMs = new Map<NodeId, number>();
  /** Serializes exchanges: settles when the most recently queued one has finished. */
  #queue: Promise<unknown> = Promise.resolve();
  /** The peers that `compareNow` will retry, which the schedule skips. Undefined unless it is running. */
  #retryPeers: readonly NodeId[] | undefined;
  #cancelTimer: () => void = () => undefined;

  constructor(deps: AntiEntropyDeps) {
    this.#deps = deps;
    const onCorrupt = (position: Uint8Array): void => this.corruptRowFound(position);
    const onRootsWrong = (leaves: readonly number[]): Promise<StoreResult> => this.#rebuildRoots(leaves);
    this.#meter = new TransferMeter(deps);
    this.#exchangeDeps = {
      ...deps,
      prefill: new Prefill(deps),
      onRoots: (theirs, ours) => this.#meter.rootsCompared(theirs, ours),
      onCorrupt,
      onRootsWrong,
    };
    this.#schedule = new ExchangeSchedule(deps.settings.antiEntropyIntervalMs);
    new ExchangeServer({
      ...deps,
      mayBegin: (peer) => this.#mayServe(peer),
      onInSync: (peer, partitions) => this.#onPeerInSync(peer, partitions),
      onCorrupt,
      onRootsWrong: (leaves) => void onRootsWrong(leaves),
    });
    this.#corruptRows = new CorruptRows(deps);
    this.#scrub = new Scrub({ ...deps, onCorrupt });
  }

  /** Runs until the process exits. */
  start(): void {
    this.#scheduleNext();
    this.#scrub.start();
    this.#corruptRows.ringChanged();
  }

  /**
   * Schedules an exchange with this peer within two seconds, or as soon as it is a connected peer replica.
   */
  compareSoon(peer: NodeId): void {
    this.#schedule.scheduleBy(peer, this.#monotonicMs() + this.#deps.random.below(SOON_MS));
    this.#scheduleNext();
  }

  /** The set of peer replicas may have changed. */
  ringChanged(): void {
    const { ring, self } = this.#deps;
    const count = ring.current()?.parameters.partitions ?? 0;
    this.#exchangeDeps.prefill.retain(
      (partition) => partition < count && writeOwnersOf(ring, partition).includes(self),
    );
    this.#corruptRows.ringChanged();
    this.compareWithAll();
  }

  compareWithAll(): void {
    for (const peer of peerReplicas(this.#deps.ring, this.#deps.self)) this.compareSoon(peer);
  }

  onCompared(handler: ComparedHandler): void {
    this.#handlers.push(handler);
  }

  /** Reports a local row that failed its checksum, so that it is fetched from a peer replica. */
  corruptRowFound(position: Uint8Array): void {
    this.#corruptRows.found(position);
  }

  /** Undefined unless this node is recovering or gaining partitions. */
  transferProgress(): TransferProgress | undefined {
    return this.#meter.read();
  }

  /** Sorted by peer. Omits peers without an exchange. */
  lastExchanges(): LastExchange[] {
    const monotonicMs = this.#monotonicMs();
    return [...this.#last]
      .sort(([a], [b]) => (a < b ? -1 : 1))
      .map(([peer, { endedMs, status, reason, recordsMoved, inSyncAtMs }]) => ({
        peer,
        ageMs: monotonicMs - endedMs,
        status,
        reason,
        recordsMoved,
        lastSyncAgeMs: inSyncAtMs === undefined ? undefined : monotonicMs - inSyncAtMs,
      }));
  }

  /**
   * Syncs the given sorted partitions with a peer that also stores them. Used for data that a ring change
   * moves to this node. Scheduled exchanges skip those partitions, so this runs concurrently with them. Never
   * rejects.
   */
  async exchange(
    peer: NodeId,
    partitions: readonly number[],
    limits: ExchangeLimits,
  ): Promise<ExchangeReport> {
    const sinceMs = this.#monotonicMs();
    const report = await new Exchange(peer, limits, this.#exchangeDeps, partitions).run();
    this.#notifyCompared(peer, report.partitionsSynced, sinceMs);
    return report;
  }

  /**
   * Runs one exchange with each peer replica in turn, and then retries those that deferred, with exponential
   * backoff and for up to `timeoutMs`. Scheduled exchanges continue in between. Each exchange has `timeoutMs` too,
   * but steps that compare rows do not count, so this goes on for as long as it makes progress.
   *
   * Never rejects. Ends early if `isWanted` returns false, in which case an exchange in progress stops before its
   * next request.
   */
  async compareNow(timeoutMs: number, isWanted: () => boolean = () => true): Promise<CompareNowResult> {
    const { ring, self } = this.#deps;
    if (ring.current() === undefined) return { status: "no_ring" };
    if (this.#retryPeers !== undefined) return { status: "busy" };
    const limits = { timeoutMs, isWanted };
    let retryUntilMs: number | undefined;
    const reports = new Map<NodeId, ExchangeReport>();
    let peers: readonly NodeId[] = peerReplicas(ring, self);
    this.#retryPeers = peers;
    for (let attempt = 1; ; attempt++) {
      const pauseMs = backoffMs(attempt, DEFERRED_BACKOFF_MS, MAX_DEFERRED_BACKOFF_MS);
      for (const peer of peers) await this.#compareWith(peer, limits, reports);
      peers = peers.filter((peer) => reports.get(peer)?.status === "deferred");
      retryUntilMs ??= this.#monotonicMs() + timeoutMs;
      if (peers.length === 0 || !isWanted() || retryUntilMs - this.#monotonicMs() <= pauseMs) break;
      this.#retryPeers = peers;
      this.#scheduleNext();
      await sleep(pauseMs, this.#deps.timers);
    }
    this.#retryPeers = undefined;
    this.#scheduleNext();
    return { status: "compared", exchanges: [...reports.values()] };
  }

  /** An exchange that never started says nothing about the peer, so an earlier report is preserved. */
  async #compareWith(peer: NodeId, limits: RunLimits, reports: Map<NodeId, ExchangeReport>): Promise<void> {
    const report = this.#deps.isReachable(peer)
      ? await this.#exchangeWhileWanted(peer, limits)
      : failedReport(peer, "this node is not connected to the peer");
    if (report !== undefined) reports.set(peer, report);
    else if (!reports.has(peer))
      reports.set(peer, failedReport(peer, "the client that requested this exchange disconnected"));
  }

  /**
   * Resolves to undefined soon after the caller has given up, even if the exchange is still queued behind a long one.
   */
  #exchangeWhileWanted(peer: NodeId, limits: RunLimits): Promise<ExchangeReport | undefined> {
    return new Promise((resolve) => {
      const check = (): void => {
        if (limits.isWanted()) cancel = this.#deps.timers.after(CALLER_CHECK_MS, check);
        else resolve(undefined);
      };
      let cancel = this.#deps.timers.after(CALLER_CHECK_MS, check);
      void this.#exchange(peer, limits).then((report) => {
        cancel();
        resolve(report);
      });
    });
  }

  #scheduleNext(): void {
    this.#cancelTimer();
    if (this.#activeExchange !== undefined) return;
    const { ring, self, isReachable, timers, settings } = this.#deps;
    const skipped = this.#retryPeers ?? [];
    const first = this.#schedule.first(
      peerReplicas(ring, self).filter((peer) => isReachable(peer) && !skipped.includes(peer)),
    );
    if (first === undefined) {
      // No peer replica is connected. New connections trigger an exchange, so this timer is only a safety
      // net.
      this.#cancelTimer = timers.after(settings.antiEntropyIntervalMs, () => this.#scheduleNext());
      return;
    }
    this.#cancelTimer = timers.after(Math.max(0, first.dueMs - this.#monotonicMs()), () => {
      // The exchange in progress resets the timer when it finishes.
      if (this.#activeExchange !== undefined) return;
      if (!isReachable(first.peer)) return this.#scheduleNext();
      void this.#exchange(this.#nearestSource(first.peer), {
        timeoutMs: MAX_EXCHANGE_MS,
        isWanted: () => true,
      });
    });
  }

  /**
   * Returns the peer for the next exchange. During a refill, the first exchange moves the data, so the nearest peer
   * that is waiting for its first exchange goes before the peer that is due.
   */
  #nearestSource(due: NodeId): NodeId {
    const { ring, self, isReachable, distanceMs, lacksOwnedData } = this.#deps;
    if (!lacksOwnedData()) return due;
    return peerReplicas(ring, self)
      .filter((peer) => isReachable(peer) && this.#schedule.isRequested(peer) && !this.#last.has(peer))
      .reduce((nearest, peer) => (distanceMs(peer) < distanceMs(nearest) ? peer : nearest), due);
  }

  /** Resolves to undefined if the caller gave up while the exchange was queued. */
  #exchange(peer: NodeId, { timeoutMs, isWanted }: RunLimits): Promise<ExchangeReport | undefined> {
    const report = this.#queue.then(async () => {
      if (!isWanted()) return undefined;
      // A node that has lost data expects real differences, so a recheck would only delay its recovery.
      const recheckMs = this.#deps.lacksOwnedData() ? undefined : this.#deps.settings.antiEntropyRecheckMs;
      const exchange = new Exchange(
        peer,
        { deadlineMs: this.#monotonicMs() + timeoutMs, isWanted, recheckMs },
        this.#exchangeDeps,
      );
      this.#activeExchange = exchange;
      this.#activeSinceMs = this.#monotonicMs();
      try {
        return this.#recordResult(await exchange.run());
      } finally {
        this.#activeExchange = undefined;
        this.#scheduleNext();
      }
    });
    this.#queue = report;
    return report;
  }

  #recordResult(report: ExchangeReport): ExchangeReport {
    const { peer, status, reason, partitionsSynced } = report;
    const { random, observer } = this.#deps;
    const monotonicMs = this.#monotonicMs();
    this.#schedule.recordResult(peer, status, { monotonicMs, jitter: random.below(1_000) / 1_000 });
    if (status !== "deferred") {
      this.#last.set(peer, {
        endedMs: monotonicMs,
        status,
        reason,
        recordsMoved: report.recordsPulled + report.recordsPushed,
        inSyncAtMs: status === "in_sync" ? monotonicMs : this.#last.get(peer)?.inSyncAtMs,
      });
    }
    observer.event({ kind: "anti_entropy_exchange_finished", ...report, result: status, peerId: peer });
    this.#notifyCompared(peer, partitionsSynced, this.#activeSinceMs);
    return report;
  }

  #onPeerInSync(peer: NodeId, partitions: readonly number[]): void {
    const monotonicMs = this.#monotonicMs();
    this.#schedule.recordResult(peer, "in_sync", {
      monotonicMs,
      jitter: this.#deps.random.below(1_000) / 1_000,
    });
    this.#last.set(peer, {
      endedMs: monotonicMs,
      status: "in_sync",
      reason: "",
      recordsMoved: 0,
      inSyncAtMs: monotonicMs,
    });
    this.#notifyCompared(peer, partitions, -Infinity);
    this.#scheduleNext();
  }

  #notifyCompared(peer: NodeId, partitions: readonly number[], sinceMs: number): void {
    this.#exchangeDeps.prefill.reset(peer, partitions);
    if (partitions.length > 0) for (const handler of this.#handlers) handler(peer, partitions, sinceMs);
  }

  async #rebuildRoots(leaves: readonly number[]): Promise<StoreResult> {
    const rebuilt = await this.#deps.merkle.rebuildLeaves(leaves);
    if (rebuilt.kind === "ok")
      this.#deps.observer.event({ kind: "tree_roots_rebuilt", blocks: leaves.length });
    return rebuilt;
  }

  #mayServe(peer: NodeId): boolean {
    const sinceMs = this.#deferredSinceMs.get(peer) ?? this.#monotonicMs();
    const isStarving = this.#activeSinceMs - sinceMs >= MAX_DEFERRAL_MS;
    const mayServe = isStarving || !this.#conflictsWithOwnExchange(peer);
    if (mayServe) this.#deferredSinceMs.delete(peer);
    else this.#deferredSinceMs.set(peer, sinceMs);
    return mayServe;
  }

  /** If two nodes initiate exchanges with each other at once, the one from the lower node ID proceeds. */
  #conflictsWithOwnExchange(peer: NodeId): boolean {
    const own = this.#activeExchange;
    if (own === undefined) return false;
    return own.hasFoundDifferences || (own.peer === peer && peer > this.#deps.self);
  }

  #monotonicMs(): number {
    return this.#deps.clock.monotonicMs();
  }
}

function failedReport(peer: NodeId, reason: string): ExchangeReport {
  return {
    ...zeroCounters(),
    peer,
    status: "failed",
    reason,
    partitionsSynced: [],
    partitionsUnreadable: [],
    durationMs: 0,
  };
}

/**
 * When the next exchange with each peer is due, on the monotonic clock. An unknown peer is due immediately.
 */
export class ExchangeSchedule {
  readonly #peers = new Map<NodeId, { dueMs: number; status: ExchangeReport["status"]; streak: number }>();
  readonly #intervalMs: number;

  constructor(intervalMs: number) {
    this.#intervalMs = intervalMs;
  }

  /** Makes the peer due no later than `atMs`, and resets its backoff. */
  scheduleBy(peer: NodeId, atMs: number): void {
    const dueMs = Math.min(this.#peers.get(peer)?.dueMs ?? atMs, atMs);
    this.#peers.set(peer, { dueMs, status: "in_sync", streak: 0 });
  }

  /** Whether no exchange with the peer has ended since `scheduleBy`. */
  isRequested(peer: NodeId): boolean {
    return this.#peers.get(peer)?.streak === 0;
  }

  /** `jitter` is uniform in [0, 1). */
  recordResult(
    peer: NodeId,
    status: ExchangeReport["status"],
    at: { monotonicMs: number; jitter: number },
  ): void {
    const before = this.#peers.get(peer);
    const streak = before?.status === status ? before.streak + 1 : 1;
    const waitMs = nextExchangeDelayMs(
      { status, streak },
      { intervalMs: this.#intervalMs, jitter: at.jitter },
    );
    this.#peers.set(peer, { dueMs: at.monotonicMs + waitMs, status, streak });
  }

  first(peers: readonly NodeId[]): { readonly peer: NodeId; readonly dueMs: number } | undefined {
    let first: { peer: NodeId; dueMs: number } | undefined;
    for (const peer of peers) {
      const dueMs = this.#peers.get(peer)?.dueMs ?? 0;
      if (first === undefined || dueMs < first.dueMs) first = { peer, dueMs };
    }
    return first;
  }
}

interface DelayOptions {
  readonly intervalMs: number;
  /** Uniform in [0, 1). */
  readonly jitter: number;
}

/** A fraction of the interval in either direction, so that nodes that started together drift apart. */
const JITTER = 0.1;
const RETRY_MS = 1_000;
/**
 * A repair is soon followed by another exchange, because only that confirms that the replicas are in sync.
 */
const RECHECK_MS = 2_000;

export function nextExchangeDelayMs(
  last: { readonly status: "in_sync" | "repaired" | "failed" | "deferred"; readonly streak: number },
  { intervalMs, jitter }: DelayOptions,
): number {
  switch (last.status) {
    case "in_sync":
      return intervalMs * (1 - JITTER + 2 * JITTER * jitter);
    case "repaired":
      return backoffMs(last.streak, RECHECK_MS, intervalMs) * (0.5 + jitter);
    case "failed":
      return backoffMs(last.streak, RETRY_MS, intervalMs) * (0.5 + jitter);
    case "deferred":
      return Math.min(intervalMs, RETRY_MS) * (0.5 + jitter);
  }
}
