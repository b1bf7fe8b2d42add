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
 * Anti-entropy of one node (Dynamo §4.7). The node compares its copies with those of each co-owner once an
 * interval. It also does so soon after a peer connects or a handoff ends, and when it is asked to. One
 * exchange at a time begins here. Meanwhile this node also serves exchanges that others begin. But while
 * records may move for its own exchange, it serves no other, because the same records would arrive twice.
 */
export interface AntiEntropyDeps extends Omit<ExchangeDeps, "ring" | "onCorrupt" | "onRootsWrong"> {
  readonly ring: KeepersRing;
  readonly merkle: MerkleStore;
  /** See ExchangeServerDeps. */
  readonly lacksOwnCopies: () => boolean;
  readonly settings: NodeSettings;
}

/**
 * How the last exchange with a peer ended. It is one that this node began, or one that the peer began and
 * that found all equal. A node that is asked does not learn how other exchanges end.
 */
export interface LastExchange {
  readonly peer: NodeId;
  readonly ageMs: number;
  readonly outcome: "equal" | "repaired" | "failed";
  /** For people; empty if nothing went wrong. */
  readonly reason: string;
  readonly recordsMoved: number;
  /** Time since all that both own was found equal; undefined if that never happened since the start. */
  readonly lastSyncAgeMs: number | undefined;
}

export type ComparedNow =
  | { readonly status: "compared"; readonly exchanges: readonly ExchangeReport[] }
  | { readonly status: "no_ring" | "busy" };

/** Called after each exchange with the partitions in which this node holds all that the peer held. */
export type ComparedHandler = (peer: NodeId, partitions: readonly number[]) => void;

/** From a connection to the first exchange. Both connections must be up, and hints can go first. */
const SOON_MS = 2_000;
/** A longer exchange is cut off. The next one finds less to do. */
const MAX_EXCHANGE_MS = 600_000;
/** Pause before peers that postponed an exchange are asked again. It doubles each time, up to the bound. */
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
  /** Settles when the last exchange has ended, so that the next one can begin. */
  #turn: Promise<unknown> = Promise.resolve();
  /** Peers that compareNow asks again, so that the schedule skips them; undefined if it is not running. */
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

  /** Runs until the process ends. */
  start(): void {
    this.#arm();
    this.#scrub.start();
  }

  /** Compares with this peer within two seconds, or as soon as it is a connected co-owner. */
  compareSoon(peer: NodeId): void {
    this.#schedule.soon(peer, this.#nowMs() + this.#parts.random.below(SOON_MS));
    this.#arm();
  }

  /** There may be other co-owners now. */
  ringChanged(): void {
    this.compareWithAll();
  }

  compareWithAll(): void {
    for (const peer of coOwners(this.#parts.ring, this.#parts.self)) this.compareSoon(peer);
  }

  onCompared(handler: ComparedHandler): void {
    this.#handlers.push(handler);
  }

  /** Called when a row of this node failed its check. It is fetched from a co-owner. */
  corruptRowFound(position: Uint8Array): void {
    this.#corruptRows.found(position);
  }

  /** Ascending by peer. Peers without an exchange are left out. */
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
   * Compares some partitions, ascending, with a peer that keeps them too, and moves what differs. This is for
   * copies that a ring change moves to this node. Scheduled exchanges leave those out, so this runs beside
   * them. Never rejects.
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
   * Runs one exchange with every co-owner, one after the other. Then it asks again the peers that postponed
   * theirs, less and less often. Scheduled exchanges go on in between. Never rejects. Takes little more than
   * `timeoutMs`. It ends early if `isWanted` becomes false: an exchange under way then stops before its next
   * question.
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

  /** If an exchange never got its turn, it says nothing about the peer. What an earlier one found stays. */
  async #compareWith(peer: NodeId, limits: TimeAllowed, reports: Map<NodeId, ExchangeReport>): Promise<void> {
    const report = this.#parts.isReachable(peer)
      ? await this.#exchangeUntil(peer, limits)
      : failed(peer, "this node is not connected to it");
    if (report !== undefined) reports.set(peer, report);
    else if (!reports.has(peer)) reports.set(peer, failed(peer, "time was up before it could begin"));
  }

  /** Undefined if it could not begin in time. */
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

  /** Sets the timer for the peer that is due first. */
  #arm(): void {
    this.#disarm();
    if (this.#underWay !== undefined) return;
    const { ring, self, isReachable, timers, settings } = this.#parts;
    const left = this.#comingBackTo ?? [];
    const first = this.#schedule.first(
      coOwners(ring, self).filter((peer) => isReachable(peer) && !left.includes(peer)),
    );
    if (first === undefined) {
      // No co-owner is connected. A new connection is reported; this timer is for a report that was missed.
      this.#disarm = timers.after(settings.antiEntropyIntervalMs, () => this.#arm());
      return;
    }
    this.#disarm = timers.after(Math.max(0, first.dueMs - this.#nowMs()), () => {
      // The exchange under way sets the timer again when it ends.
      if (this.#underWay !== undefined) return;
      if (!isReachable(first.peer)) return this.#arm();
      void this.#exchange(first.peer, { deadlineMs: this.#nowMs() + MAX_EXCHANGE_MS, isWanted: () => true });
    });
  }

  /** Undefined if it could not begin in time. */
  #exchange(peer: NodeId, allowed: TimeAllowed): Promise<ExchangeReport | undefined> {
    const report = this.#turn.then(async () => {
      // It waited for another exchange. Its time is up, or no caller waits for it.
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

  /** If two nodes ask each other at the same time, the exchange of the node with the smaller id goes on. */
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

/** When each peer is compared with next, on the monotonic clock. An unknown peer is due at once. */
export class ExchangeSchedule {
  readonly #peers = new Map<NodeId, { dueMs: number; outcome: ExchangeReport["outcome"]; inARow: number }>();
  readonly #intervalMs: number;

  constructor(intervalMs: number) {
    this.#intervalMs = intervalMs;
  }

  /** Makes the peer due at `atMs`, unless it is due earlier. Forgets how earlier exchanges ended. */
  soon(peer: NodeId, atMs: number): void {
    const dueMs = Math.min(this.#peers.get(peer)?.dueMs ?? atMs, atMs);
    this.#peers.set(peer, { dueMs, outcome: "equal", inARow: 0 });
  }

  /** `chance`: uniform in [0, 1). */
  ended(peer: NodeId, outcome: ExchangeReport["outcome"], at: { nowMs: number; chance: number }): void {
    const before = this.#peers.get(peer);
    const inARow = before?.outcome === outcome ? before.inARow + 1 : 1;
    const waitMs = untilNextMs({ outcome, inARow }, { intervalMs: this.#intervalMs, chance: at.chance });
    this.#peers.set(peer, { dueMs: at.nowMs + waitMs, outcome, inARow });
  }

  /** The peer that is due first, and when; undefined if there is no peer. */
  first(peers: readonly NodeId[]): { readonly peer: NodeId; readonly dueMs: number } | undefined {
    let first: { peer: NodeId; dueMs: number } | undefined;
    for (const peer of peers) {
      const dueMs = this.#peers.get(peer)?.dueMs ?? 0;
      if (first === undefined || dueMs < first.dueMs) first = { peer, dueMs };
    }
    return first;
  }
}

/** What the time until the next exchange with a peer depends on, beside the result of the last one. */
interface PaceOfExchanges {
  readonly intervalMs: number;
  /** Uniform in [0, 1). */
  readonly chance: number;
}

/** Share of the interval, either way. Nodes that started together must not stay in step. */
const JITTER = 0.1;
const RETRY_MS = 1_000;
/** After a repair, copies are compared again soon. Only then is it known that they are equal. */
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
