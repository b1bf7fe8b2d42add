import type { NodeId } from "../../node-id.ts";
import type { MerkleStore, Stored } from "../../ports/replica-store.ts";
import type { KeepersRing } from "../../ring/preference-list.ts";
import { backoffMs, sleep } from "../../scheduling.ts";
import type { NodeSettings } from "../../settings.ts";
import { CorruptRows, Scrub } from "../scrub.ts";
import { type ExchangeReport, noExchange, type TimeAllowed } from "./client.ts";
import { coOwners } from "./diff.ts";
import { Exchange, type ExchangeLimits, type ExchangeDeps } from "./exchange.ts";
import { ExchangeServer } from "./server.ts";

/**
 * Schedules anti-entropy (Dynamo §4.7). A node syncs with each peer replica once per interval, soon after the
 * peer connects or a handoff completes, and on request. It initiates one exchange at a time and serves those
 * of other nodes concurrently. While its own exchange may be transferring records, however, it serves no new
 * ones, because the same records would arrive twice.
 */


export interface AntiEntropyDeps extends Omit<ExchangeDeps, "ring" | "onCorrupt" | "onRootsWrong"> {
  readonly ring: KeepersRing;
  readonly merkle: MerkleStore;
  /** See ExchangeServerDeps. */
  readonly lacksOwnCopies: () => boolean;
  readonly settings: NodeSettings;
}

/**
 * The result of the last exchange with a peer: one that this node initiated, or one that the peer initiated
 * and that found no differences. The serving node does not learn the result of any other exchange.
 */
export interface LastExchange {
  readonly peer: NodeId;
  readonly ageMs: number;
  readonly outcome: "equal" | "repaired" | "failed";
  /** A human-readable explanation, or "" if nothing went wrong. */
  readonly reason: string;
  readonly recordsMoved: number;
  /** The time since all shared partitions were last found in sync, or undefined if not since startup. */
  readonly lastSyncAgeMs: number | undefined;
}

export type ComparedNow =
  | { readonly status: "compared"; readonly exchanges: readonly ExchangeReport[] }
  | { readonly status: "no_ring" | "busy" };

/** Called after each exchange with the partitions in which this node has everything that the peer had. */
export type ComparedHandler = (peer: NodeId, partitions: readonly number[]) => void;

/** The maximum delay of the first exchange, which lets both connections come up and hints go first. */
const SOON_MS = 2_000;
/** A longer exchange is aborted. The next one has less left to do. */
const MAX_EXCHANGE_MS = 600_000;
/** The initial backoff before retrying peers that deferred an exchange. It doubles up to the maximum. */
const POSTPONED_PAUSE_MS = 500;
const MAX_POSTPONED_PAUSE_MS = 8_000;

interface Kept {
  readonly endedMs: number;
  readonly outcome: LastExchange["outcome"];
  readonly reason: string;
  readonly recordsMoved: number;
  readonly equalMs: number | undefined;
}

export class AntiEntropy {
  readonly #parts: AntiEntropyDeps;
  readonly #exchangeParts: ExchangeDeps;
  readonly #schedule: ExchangeSchedule;
  readonly #corruptRows: CorruptRows;
  readonly #scrub: Scrub;
  readonly #last = new Map<NodeId, Kept>();
  readonly #handlers: ComparedHandler[] = [];
  #underWay: Exchange | undefined;
  /** Serializes exchanges: settles when the most recently queued one has finished. */
  #turn: Promise<unknown> = Promise.resolve();
  /** The peers that `compareNow` will retry, which the schedule skips. Undefined unless it is running. */
  #comingBackTo: readonly NodeId[] | undefined;
  #disarm: () => void = () => undefined;

  constructor(parts: AntiEntropyDeps) {
    this.#parts = parts;
    const onCorrupt = (position: Uint8Array): void => this.corruptRowFound(position);
    const onRootsWrong = (leaves: readonly number[]): Promise<Stored> => this.#rebuildRoots(leaves);
    this.#exchangeParts = { ...parts, onCorrupt, onRootsWrong };
    this.#schedule = new ExchangeSchedule(parts.settings.antiEntropyIntervalMs);
    new ExchangeServer({
      ...parts,
      mayBegin: (peer) => this.#mayServe(peer),
      onEqual: (peer, partitions) => this.#foundEqual(peer, partitions),
      onCorrupt,
      onRootsWrong: (leaves) => void onRootsWrong(leaves),
    });
    this.#corruptRows = new CorruptRows(parts);
    this.#scrub = new Scrub({ ...parts, scrubIntervalMs: parts.settings.scrubIntervalMs, onCorrupt });
  }

  /** Runs until the process exits. */
  start(): void {
    this.#arm();
    this.#scrub.start();
  }

  /**
   * Schedules an exchange with this peer within two seconds, or as soon as it is a connected peer replica.
   */
  compareSoon(peer: NodeId): void {
    this.#schedule.soon(peer, this.#nowMs() + this.#parts.random.below(SOON_MS));
    this.#arm();
  }

  /** The set of peer replicas may have changed. */
  ringChanged(): void {
    this.compareWithAll();
  }

  compareWithAll(): void {
    for (const peer of coOwners(this.#parts.ring, this.#parts.self)) this.compareSoon(peer);
  }

  onCompared(handler: ComparedHandler): void {
    this.#handlers.push(handler);
  }

  /** Reports a local row that failed its checksum, so that it is fetched from a peer replica. */
  corruptRowFound(position: Uint8Array): void {
    this.#corruptRows.found(position);
  }

  /** Sorted by peer. Omits peers without an exchange. */
  lastExchanges(): LastExchange[] {
    const nowMs = this.#nowMs();
    return [...this.#last]
      .sort(([a], [b]) => (a < b ? -1 : 1))
      .map(([peer, { endedMs, outcome, reason, recordsMoved, equalMs }]) => ({
        peer,
        ageMs: nowMs - endedMs,
        outcome,
        reason,
        recordsMoved,
        lastSyncAgeMs: equalMs === undefined ? undefined : nowMs - equalMs,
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
    const report = await new Exchange(peer, limits, this.#exchangeParts, partitions).run();
    this.#compared(peer, report.partitionsCovered);
    return report;
  }

  /**
   * Runs one exchange with each peer replica in turn, and then retries those that deferred, with exponential
   * backoff. Scheduled exchanges continue in between. Never rejects, and takes little more than `timeoutMs`.
   * Ends early if `isWanted` returns false, in which case an exchange in progress stops before its next
   * request.
   */
  async compareNow(timeoutMs: number, isWanted: () => boolean = () => true): Promise<ComparedNow> {
    const { ring, self } = this.#parts;
    if (ring.current() === undefined) return { status: "no_ring" };
    if (this.#comingBackTo !== undefined) return { status: "busy" };
    const limits = { deadlineMs: this.#nowMs() + timeoutMs, isWanted };
    const reports = new Map<NodeId, ExchangeReport>();
    let peers: readonly NodeId[] = coOwners(ring, self);
    this.#comingBackTo = peers;
    for (let attempt = 1; ; attempt++) {
      const pauseMs = backoffMs(attempt, POSTPONED_PAUSE_MS, MAX_POSTPONED_PAUSE_MS);
      for (const peer of peers) await this.#compareWith(peer, limits, reports);
      peers = peers.filter((peer) => reports.get(peer)?.outcome === "postponed");
      if (peers.length === 0 || !isWanted() || limits.deadlineMs - this.#nowMs() <= pauseMs) break;
      this.#comingBackTo = peers;
      this.#arm();
      await sleep(pauseMs, this.#parts.timers);
    }
    this.#comingBackTo = undefined;
    this.#arm();
    return { status: "compared", exchanges: [...reports.values()] };
  }

  /** An exchange that never started says nothing about the peer, so an earlier report is preserved. */
  async #compareWith(peer: NodeId, limits: TimeAllowed, reports: Map<NodeId, ExchangeReport>): Promise<void> {
    const report = this.#parts.isReachable(peer)
      ? await this.#exchangeUntil(peer, limits)
      : failed(peer, "this node is not connected to it");
    if (report !== undefined) reports.set(peer, report);
    else if (!reports.has(peer)) reports.set(peer, failed(peer, "time was up before it could begin"));
  }

  /** Resolves to undefined if the exchange could not start in time. */
  #exchangeUntil(peer: NodeId, limits: TimeAllowed): Promise<ExchangeReport | undefined> {
    return new Promise((resolve) => {
      const cancel = this.#parts.timers.after(Math.max(0, limits.deadlineMs - this.#nowMs()), () =>
        resolve(
          this.#underWay?.peer === peer
            ? failed(peer, "time was up; an exchange that is under way goes on")
            : undefined,
        ),
      );
      void this.#exchange(peer, limits).then((report) => {
        cancel();
        resolve(report);
      });
    });
  }

  /** Sets the timer for the peer that is due next. */
  #arm(): void {
    this.#disarm();
    if (this.#underWay !== undefined) return;
    const { ring, self, isReachable, timers, settings } = this.#parts;
    const left = this.#comingBackTo ?? [];
    const first = this.#schedule.first(
      coOwners(ring, self).filter((peer) => isReachable(peer) && !left.includes(peer)),
    );
    if (first === undefined) {
      // No peer replica is connected. New connections trigger an exchange, so this timer is only a safety
      // net.
      this.#disarm = timers.after(settings.antiEntropyIntervalMs, () => this.#arm());
      return;
    }
    this.#disarm = timers.after(Math.max(0, first.dueMs - this.#nowMs()), () => {
      // The exchange in progress resets the timer when it finishes.
      if (this.#underWay !== undefined) return;
      if (!isReachable(first.peer)) return this.#arm();
      void this.#exchange(first.peer, { deadlineMs: this.#nowMs() + MAX_EXCHANGE_MS, isWanted: () => true });
    });
  }

  /** Resolves to undefined if the exchange could not start in time. */
  #exchange(peer: NodeId, allowed: TimeAllowed): Promise<ExchangeReport | undefined> {
    const report = this.#turn.then(async () => {
      // The deadline may have passed, or the caller given up, while this exchange was queued.
      if (this.#nowMs() >= allowed.deadlineMs || !allowed.isWanted()) return undefined;
      const limits = { ...allowed, recheckMs: this.#parts.settings.antiEntropyRecheckMs };
      const exchange = new Exchange(peer, limits, this.#exchangeParts);
      this.#underWay = exchange;
      try {
        return this.#ended(await exchange.run());
      } finally {
        this.#underWay = undefined;
        this.#arm();
      }
    });
    this.#turn = report;
    return report;
  }

  #ended(report: ExchangeReport): ExchangeReport {
    const { peer, outcome, reason, partitionsCovered } = report;
    const { random, observer } = this.#parts;
    const nowMs = this.#nowMs();
    this.#schedule.ended(peer, outcome, { nowMs, chance: random.below(1_000) / 1_000 });
    if (outcome !== "postponed") {
      this.#last.set(peer, {
        endedMs: nowMs,
        outcome,
        reason,
        recordsMoved: report.recordsPulled + report.recordsPushed,
        equalMs: outcome === "equal" ? nowMs : this.#last.get(peer)?.equalMs,
      });
    }
    observer.event({ kind: "anti_entropy_exchange_finished", ...report, peerId: peer });
    this.#compared(peer, partitionsCovered);
    return report;
  }

  #foundEqual(peer: NodeId, partitions: readonly number[]): void {
    const nowMs = this.#nowMs();
    this.#schedule.ended(peer, "equal", { nowMs, chance: this.#parts.random.below(1_000) / 1_000 });
    this.#last.set(peer, { endedMs: nowMs, outcome: "equal", reason: "", recordsMoved: 0, equalMs: nowMs });
    this.#compared(peer, partitions);
    this.#arm();
  }

  #compared(peer: NodeId, partitions: readonly number[]): void {
    if (partitions.length > 0) for (const handler of this.#handlers) handler(peer, partitions);
  }

  async #rebuildRoots(leaves: readonly number[]): Promise<Stored> {
    const rebuilt = await this.#parts.merkle.rebuildLeaves(leaves);
    if (rebuilt.ok) this.#parts.observer.event({ kind: "tree_roots_rebuilt", blocks: leaves.length });
    return rebuilt;
  }

  /** If two nodes initiate exchanges with each other at once, the one from the lower node ID proceeds. */
  #mayServe(peer: NodeId): boolean {
    const own = this.#underWay;
    if (own === undefined) return true;
    if (own.hasFoundDifferences) return false;
    return own.peer !== peer || peer < this.#parts.self;
  }

  #nowMs(): number {
    return this.#parts.clock.monotonicMs();
  }
}

function failed(peer: NodeId, reason: string): ExchangeReport {
  return {
    ...noExchange(),
    peer,
    outcome: "failed",
    reason,
    partitionsCovered: [],
    partitionsUnreadable: [],
    durationMs: 0,
  };
}

/**
 * When the next exchange with each peer is due, on the monotonic clock. An unknown peer is due immediately.
 */
export class ExchangeSchedule {
  readonly #peers = new Map<NodeId, { dueMs: number; outcome: ExchangeReport["outcome"]; inARow: number }>();
  readonly #intervalMs: number;

  constructor(intervalMs: number) {
    this.#intervalMs = intervalMs;
  }

  /** Makes the peer due no later than `atMs`, and resets its backoff. */
  soon(peer: NodeId, atMs: number): void {
    const dueMs = Math.min(this.#peers.get(peer)?.dueMs ?? atMs, atMs);
    this.#peers.set(peer, { dueMs, outcome: "equal", inARow: 0 });
  }

  /** `jitter` is uniform in [0, 1). */
  ended(peer: NodeId, outcome: ExchangeReport["outcome"], at: { nowMs: number; chance: number }): void {
    const before = this.#peers.get(peer);
    const inARow = before?.outcome === outcome ? before.inARow + 1 : 1;
    const waitMs = untilNextMs({ outcome, inARow }, { intervalMs: this.#intervalMs, chance: at.chance });
    this.#peers.set(peer, { dueMs: at.nowMs + waitMs, outcome, inARow });
  }

  /** Returns the peer that is due first and its due time, or undefined if there are no peers. */
  first(peers: readonly NodeId[]): { readonly peer: NodeId; readonly dueMs: number } | undefined {
    let first: { peer: NodeId; dueMs: number } | undefined;
    for (const peer of peers) {
      const dueMs = this.#peers.get(peer)?.dueMs ?? 0;
      if (first === undefined || dueMs < first.dueMs) first = { peer, dueMs };
    }
    return first;
  }
}

/** The inputs to the delay before the next exchange, other than the result of the last one. */
interface PaceOfExchanges {
  readonly intervalMs: number;
  /** Uniform in [0, 1). */
  readonly chance: number;
}

/** A fraction of the interval in either direction, so that nodes that started together drift apart. */
const JITTER = 0.1;
const RETRY_MS = 1_000;
/**
 * A repair is soon followed by another exchange, because only that confirms that the replicas are in sync.
 */
const RECHECK_MS = 2_000;

export function untilNextMs(
  last: { readonly outcome: "equal" | "repaired" | "failed" | "postponed"; readonly inARow: number },
  { intervalMs, chance }: PaceOfExchanges,
): number {
  switch (last.outcome) {
    case "equal":
      return intervalMs * (1 - JITTER + 2 * JITTER * chance);
    case "repaired":
      return backoffMs(last.inARow, RECHECK_MS, intervalMs) * (0.5 + chance);
    case "failed":
      return backoffMs(last.inARow, RETRY_MS, intervalMs) * (0.5 + chance);
    case "postponed":
      return Math.min(intervalMs, RETRY_MS) * (0.5 + chance);
  }
}
