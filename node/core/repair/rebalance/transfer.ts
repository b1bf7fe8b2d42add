import type { NodeId } from "../../node-id.ts";
import type { Runtime } from "../../ports/runtime.ts";
import { barrierOf, movesOf, type PartitionMove, transferSources } from "../../reconfig/transitions.ts";
import type { RingState } from "../../ring/preference-list.ts";
import type { Ring } from "../../ring/ring.ts";
import { backoffMs, sleep } from "../../scheduling.ts";
import type { NodeSettings } from "../../settings.ts";
import type { ExchangeReport } from "../anti-entropy/client.ts";
import type { ExchangeLimits } from "../anti-entropy/exchange.ts";

/**
 * Fetches the data that a ring change moves to this node (decision 15). The node runs anti-entropy exchanges
 * with the previous owners, a few partitions at a time. An interruption loses no progress, because rows that
 * already match are not transferred again.
 *
 * A node initiates at most two transfers at a time and serves two (repair/anti-entropy/server.ts). Each is
 * throttled like anti-entropy. A failing source is retried with exponential backoff.
 *
 * Invariant: a partition counts as synced with a source only if
 *
 * - before the exchange started, that source and enough owners for the barrier were fencing
 *   (reconfig/transitions.ts);
 * - the source stayed connected throughout; and
 * - no local row was being deleted.
 */


export interface TransferDeps extends Runtime {
  readonly ring: RingState;
  readonly settings: NodeSettings;
  /** Whether the node has persisted and activated the epoch that began the current change, or a later one. */
  readonly isFencing: (node: NodeId) => boolean;
  readonly isReachable: (peer: NodeId) => boolean;
  /** False while the peer is still recovering its own partitions after losing data. */
  readonly hasOwnCopies: (peer: NodeId) => boolean;
  readonly exchange: (
    peer: NodeId,
    partitions: readonly number[],
    limits: ExchangeLimits,
  ) => Promise<ExchangeReport>;
  /** Resolves once no row is being deleted from data.db (cleanup.ts). */
  readonly dropsSettled: () => Promise<void>;
}

export const MAX_TRANSFERS_IN = 2;
/** Which nodes are fencing is learned through gossip, so there is no event to wait for. */
const LOOK_MS = 500;
/** After a timeout the next exchange resumes where this one stopped, because transferred rows now match. */
const MAX_TRANSFER_MS = 120_000;
const POSTPONED_MS = 1_000;
const BACKOFF_MS = 500;
const MAX_BACKOFF_MS = 30_000;

interface Backoff {
  readonly failures: number;
  readonly notBeforeMs: number;
}

interface UnderWay extends NextTransfer {
  isBroken: boolean;
}

export class Transfer {
  readonly #parts: TransferDeps;
  readonly #ledger = new TransferLedger();
  readonly #underWay = new Set<UnderWay>();
  readonly #backoffs = new Map<NodeId, Backoff>();
  #ring: Ring | undefined;
  #change = "";
  /** The moves to this node. Empty outside the transfer phase. */
  #moves: readonly PartitionMove[] = [];
  #turn = 0;
  #isLooking = false;

  constructor(parts: TransferDeps) {
    this.#parts = parts;
  }

  /** Call for each new ring, and once at startup. */
  ringChanged(): void {
    const { ring, self } = this.#parts;
    this.#ring = ring.current();
    this.#backoffs.clear();
    if (this.#ring?.change?.phase !== "transfer") {
      this.#moves = [];
      return;
    }
    this.#change = this.#ledger.open(this.#ring);
    this.#moves = movesOf(this.#ring).filter(({ gaining }) => gaining.includes(self));
    this.#turn = this.#parts.random.below(1_000);
    void this.#look();
  }

  /**
   * Invalidates the exchanges with this peer, which may come back as a different process on a different disk.
   */
  disconnected(peer: NodeId): void {
    for (const transfer of this.#underWay) if (transfer.source === peer) transfer.isBroken = true;
  }

  peerConnected(peer: NodeId): void {
    this.#backoffs.delete(peer);
    void this.#look();
  }

  /** The previous owners with which this node has synced that partition. */
  equalWith(partition: number): ReadonlySet<NodeId> {
    return this.#ledger.equalWith(partition);
  }

  /** Keeps starting transfers for as long as partitions are moving to this node. */
  async #look(): Promise<void> {
    if (this.#isLooking) return;
    this.#isLooking = true;
    while (this.#moves.length > 0) {
      this.#begin();
      await sleep(LOOK_MS, this.#parts.timers);
    }
    this.#isLooking = false;
  }

  #begin(): void {
    while (this.#underWay.size < MAX_TRANSFERS_IN) {
      const next = nextTransfer({
        moves: this.#moves,
        w: this.#parts.settings.writeQuorum,
        isFencing: this.#parts.isFencing,
        isUsable: (source) => this.#isUsable(source),
        isBusy: (partition) => this.#isBusy(partition),
        equalWith: (partition) => this.#ledger.equalWith(partition),
        turn: this.#turn++,
      });
      if (next === undefined) return;
      const transfer = { ...next, isBroken: false };
      this.#underWay.add(transfer);
      void this.#run(transfer).then(() => {
        this.#underWay.delete(transfer);
        this.#begin();
      });
    }
  }

  async #run(transfer: UnderWay): Promise<void> {
    const { clock, observer, exchange, dropsSettled } = this.#parts;
    const { source, partitions } = transfer;
    await dropsSettled();
    const change = this.#change;
    const proving = partitions.filter((partition) => this.#isSource(source, partition));
    if (proving.length === 0) return this.#failed(source);
    const report = await exchange(source, proving, {
      deadlineMs: clock.monotonicMs() + MAX_TRANSFER_MS,
      isWanted: () => !transfer.isBroken && this.#moves.length > 0 && this.#change === change,
      recheckMs: undefined,
    });
    const unreadable = new Set(report.partitionsUnreadable);
    const equal =
      transfer.isBroken || !this.#parts.hasOwnCopies(source)
        ? []
        : report.partitionsCovered.filter((partition) => !unreadable.has(partition));
    this.#ledger.note(change, source, equal);
    const counts = { partitions: proving.length, equal: equal.length };
    observer.event({ kind: "partitions_transferred", ...report, ...counts, peerId: source });
    if (report.outcome === "postponed") this.#postponed(source);
    else if (equal.length === 0) this.#failed(source);
    else this.#backoffs.delete(source);
  }

  #isSource(source: NodeId, partition: number): boolean {
    const { settings, isFencing } = this.#parts;
    const move = this.#moves.find((each) => each.partition === partition);
    if (move === undefined || !this.#parts.hasOwnCopies(source)) return false;
    return transferSources(move, { w: settings.writeQuorum, isFencing })?.includes(source) ?? false;
  }

  #isUsable(source: NodeId): boolean {
    const { isReachable, hasOwnCopies, clock } = this.#parts;
    if (!isReachable(source) || !hasOwnCopies(source)) return false;
    if ([...this.#underWay].some((transfer) => transfer.source === source)) return false;
    return (this.#backoffs.get(source)?.notBeforeMs ?? 0) <= clock.monotonicMs();
  }

  #isBusy(partition: number): boolean {
    return [...this.#underWay].some(({ partitions }) => partitions.includes(partition));
  }

  /** The source is busy serving other nodes. Retry in about a second, without increasing the backoff. */
  #postponed(source: NodeId): void {
    const { failures = 0 } = this.#backoffs.get(source) ?? {};
    const notBeforeMs = this.#parts.clock.monotonicMs() + POSTPONED_MS * (0.5 + this.#chance());
    this.#backoffs.set(source, { failures, notBeforeMs });
  }

  #failed(source: NodeId): void {
    const failures = (this.#backoffs.get(source)?.failures ?? 0) + 1;
    const waitMs = backoffMs(failures, BACKOFF_MS, MAX_BACKOFF_MS);
    const notBeforeMs = this.#parts.clock.monotonicMs() + waitMs * (0.5 + this.#chance());
    this.#backoffs.set(source, { failures, notBeforeMs });
  }

  #chance(): number {
    return this.#parts.random.below(1_000) / 1_000;
  }
}

/**
 * Records the sources with which this node has synced each partition that it is gaining. The ledger is only
 * in memory, because a new process may have a different disk and must sync again, which transfers nothing if
 * nothing is missing.
 *
 * Invariant: every entry describes this node's current data and was made after the current change began. A
 * change that is canceled and restarted with the same ID counts as a different change, because no writes were
 * sent here in between.
 */
class TransferLedger {
  #change = "";
  readonly #equalWith = new Map<number, Set<NodeId>>();

  /** Returns a unique key for the change, and discards the entries of any other change. */
  open(ring: Ring): string {
    // In the transfer phase, `minAcceptedEpoch` is the epoch at which the change began.
    const change = `${ring.generation} ${ring.minAcceptedEpoch} ${ring.change?.changeId ?? ""}`;
    if (change !== this.#change) this.#equalWith.clear();
    this.#change = change;
    return change;
  }

  /** @param change the key when the exchange started. Nothing is recorded if that change has since ended. */
  note(change: string, source: NodeId, partitions: readonly number[]): void {
    if (change !== this.#change) return;
    for (const partition of partitions) {
      const sources = this.#equalWith.get(partition);
      if (sources === undefined) this.#equalWith.set(partition, new Set([source]));
      else sources.add(source);
    }
  }

  equalWith(partition: number): ReadonlySet<NodeId> {
    return this.#equalWith.get(partition) ?? NOBODY;
  }
}

const NOBODY: ReadonlySet<NodeId> = new Set();

/** The source and partitions of the next exchange. */
export interface NextTransfer {
  readonly source: NodeId;
  /** Sorted. */
  readonly partitions: readonly number[];
}

export interface TransferView {
  /** The moves of the partitions that this node is gaining. */
  readonly moves: readonly PartitionMove[];
  /** The default W, as `transferSources` expects it. */
  readonly w: number;
  readonly isFencing: (node: NodeId) => boolean;
  /** Whether an exchange with the source could start now. */
  readonly isUsable: (source: NodeId) => boolean;
  /** Whether another exchange is syncing the partition, in which case the same records would arrive twice. */
  readonly isBusy: (partition: number) => boolean;
  readonly equalWith: (partition: number) => ReadonlySet<NodeId>;
  /**
   * A non-negative counter that increases with each call and rotates the choice. Nodes that gain partitions
   * at the same time should start with different sources, and partitions that keep failing must not block the
   * others.
   */
  readonly turn: number;
}

/**
 * Kept small so that completed partitions are reported early and a failing source interrupts little work.
 * Apart from its rows, an exchange costs only a few round trips.
 */
export const PARTITIONS_PER_TRANSFER = 4;

/**
 * Chooses the source that the most partitions still need, and some of those partitions. Only fencing owners
 * qualify, and only once there are enough of them for the barrier (reconfig/transitions.ts). When all
 * partitions have met the barrier, the remaining sources follow, because the node that evaluates the reports
 * may have a different default W. Returns undefined if nothing can start now.
 */
export function nextTransfer(view: TransferView): NextTransfer | undefined {
  const free = view.moves.filter(({ partition }) => !view.isBusy(partition));
  const short = free.filter((move) => isShort(move, view));
  return mostWanted(short, view) ?? mostWanted(free, view);
}

function mostWanted(moves: readonly PartitionMove[], view: TransferView): NextTransfer | undefined {
  const wanted = new Map<NodeId, number[]>();
  for (const move of moves) {
    for (const source of sourcesLeft(move, view)) {
      const partitions = wanted.get(source);
      if (partitions === undefined) wanted.set(source, [move.partition]);
      else partitions.push(move.partition);
    }
  }
  const most = Math.max(...[...wanted.values()].map(({ length }) => length));
  const equallyGood = [...wanted].filter(([, { length }]) => length === most).sort(byId);
  const [chosen] = equallyGood.slice(view.turn % Math.max(1, equallyGood.length));
  if (chosen === undefined) return undefined;
  const [source, partitions] = chosen;
  return { source, partitions: fewOf(partitions, Math.floor(view.turn / equallyGood.length)) };
}

/** Picks a few consecutive partitions starting at index `first`, wrapping around. The result is sorted. */
function fewOf(partitions: readonly number[], first: number): number[] {
  const count = Math.min(PARTITIONS_PER_TRANSFER, partitions.length);
  return Array.from({ length: count }, (_, i) => partitions[(first + i) % partitions.length]!).sort(
    (a, b) => a - b,
  );
}

/** Whether the partition has been synced with fewer owners than the barrier requires. */
function isShort({ partition, before }: PartitionMove, { w, equalWith }: TransferView): boolean {
  const done = equalWith(partition);
  return before.filter((id) => done.has(id)).length < barrierOf({ owners: before.length, quorum: w });
}

function sourcesLeft(move: PartitionMove, { w, isFencing, isUsable, equalWith }: TransferView): NodeId[] {
  const done = equalWith(move.partition);
  const sources = transferSources(move, { w, isFencing }) ?? [];
  return sources.filter((id) => !done.has(id) && isUsable(id));
}

function byId([a]: readonly [NodeId, unknown], [b]: readonly [NodeId, unknown]): number {
  return a < b ? -1 : 1;
}
