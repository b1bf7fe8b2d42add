import type { NodeId } from "../../node-id.ts";
import type { Runtime } from "../../ports/runtime.ts";
import { barrierOf, computeMoves, type PartitionMove, transferSources } from "../../reconfig/transitions.ts";
import type { RingView } from "../../ring/preference-list.ts";
import type { Ring } from "../../ring/ring.ts";
import { backoffMs, sleep } from "../../scheduling.ts";
import type { NodeSettings } from "../../settings.ts";
import type { ExchangeReport } from "../anti-entropy/client.ts";
import type { ExchangeLimits } from "../anti-entropy/exchange.ts";

/**
 * Fetches the data that a ring change moves to this node (decision 15). The node runs anti-entropy exchanges
 * with the previous owners, some partitions at a time. An interruption loses no progress, because rows that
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
  readonly ring: RingView;
  readonly settings: NodeSettings;
  /** Whether the node has persisted and activated the epoch that began the current change, or a later one. */
  readonly isFencing: (node: NodeId) => boolean;
  readonly isReachable: (peer: NodeId) => boolean;
  /** See `PeerLatencies.distanceMs`. */
  readonly distanceMs: (peer: NodeId) => number;
  /** False while the peer is still recovering its own partitions after losing data. */
  readonly hasOwnedData: (peer: NodeId) => boolean;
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
const POLL_INTERVAL_MS = 500;
/** After a timeout the next exchange resumes where this one stopped, because transferred rows now match. */
const MAX_TRANSFER_MS = 120_000;
const DEFERRED_RETRY_MS = 1_000;
const BACKOFF_MS = 500;
const MAX_BACKOFF_MS = 30_000;

interface Backoff {
  readonly failures: number;
  readonly notBeforeMs: number;
}

interface ActiveTransfer extends NextTransfer {
  isInvalidated: boolean;
}

export class Transfer {
  readonly #deps: TransferDeps;
  readonly #ledger = new TransferLedger();
  readonly #inProgress = new Set<ActiveTransfer>();
  readonly #backoffs = new Map<NodeId, Backoff>();
  #ring: Ring | undefined;
  #change = "";
  /** The moves to this node. Empty outside the transfer phase. */
  #moves: readonly PartitionMove[] = [];
  #rotation = 0;
  #isPolling = false;

  constructor(deps: TransferDeps) {
    this.#deps = deps;
  }

  /** Call for each new ring, and once at startup. */
  ringChanged(): void {
    const { ring, self } = this.#deps;
    this.#ring = ring.current();
    this.#backoffs.clear();
    if (this.#ring?.change?.phase !== "transfer") {
      this.#moves = [];
      return;
    }
    this.#change = this.#ledger.open(this.#ring);
    this.#moves = computeMoves(this.#ring).filter(({ gaining }) => gaining.includes(self));
    this.#rotation = this.#deps.random.below(1_000);
    void this.#poll();
  }

  /**
   * Invalidates the exchanges with this peer, which may come back as a different process on a different disk.
   */
  disconnected(peer: NodeId): void {
    for (const transfer of this.#inProgress) if (transfer.source === peer) transfer.isInvalidated = true;
  }

  peerConnected(peer: NodeId): void {
    this.#backoffs.delete(peer);
    void this.#poll();
  }

  /** The previous owners with which this node has synced that partition. */
  syncedWith(partition: number): ReadonlySet<NodeId> {
    return this.#ledger.syncedWith(partition);
  }

  /** Keeps starting transfers for as long as partitions are moving to this node. */
  async #poll(): Promise<void> {
    if (this.#isPolling) return;
    this.#isPolling = true;
    while (this.#moves.length > 0) {
      this.#startTransfers();
      await sleep(POLL_INTERVAL_MS, this.#deps.timers);
    }
    this.#isPolling = false;
  }

  #startTransfers(): void {
    while (this.#inProgress.size < MAX_TRANSFERS_IN) {
      const next = nextTransfer({
        moves: this.#moves,
        w: this.#deps.settings.writeQuorum,
        isFencing: this.#deps.isFencing,
        isUsable: (source) => this.#isUsable(source),
        distanceMs: this.#deps.distanceMs,
        isBusy: (partition) => this.#isBusy(partition),
        syncedWith: (partition) => this.#ledger.syncedWith(partition),
        rotation: this.#rotation++,
      });
      if (next === undefined) return;
      const transfer = { ...next, isInvalidated: false };
      this.#inProgress.add(transfer);
      void this.#run(transfer).then(() => {
        this.#inProgress.delete(transfer);
        this.#startTransfers();
      });
    }
  }

  async #run(transfer: ActiveTransfer): Promise<void> {
    const { clock, observer, exchange, dropsSettled } = this.#deps;
    const { source, partitions } = transfer;
    await dropsSettled();
    const change = this.#change;
    const eligible = partitions.filter((partition) => this.#isSource(source, partition));
    if (eligible.length === 0) return this.#onFailed(source);
    const report = await exchange(source, eligible, {
      deadlineMs: clock.monotonicMs() + MAX_TRANSFER_MS,
      isWanted: () => !transfer.isInvalidated && this.#moves.length > 0 && this.#change === change,
      recheckMs: undefined,
    });
    const unreadable = new Set(report.partitionsUnreadable);
    const synced =
      transfer.isInvalidated || !this.#deps.hasOwnedData(source)
        ? []
        : report.partitionsSynced.filter((partition) => !unreadable.has(partition));
    this.#ledger.record(change, source, synced);
    const counts = { partitions: eligible.length, inSync: synced.length };
    observer.event({
      kind: "partitions_transferred",
      ...report,
      ...counts,
      result: report.status,
      peerId: source,
    });
    if (report.status === "deferred") this.#onDeferred(source);
    else if (synced.length + report.recordsPulled === 0) this.#onFailed(source);
    else this.#backoffs.delete(source);
  }

  #isSource(source: NodeId, partition: number): boolean {
    const { settings, isFencing } = this.#deps;
    const move = this.#moves.find((each) => each.partition === partition);
    if (move === undefined || !this.#deps.hasOwnedData(source)) return false;
    return transferSources(move, { w: settings.writeQuorum, isFencing })?.includes(source) ?? false;
  }

  #isUsable(source: NodeId): boolean {
    const { isReachable, hasOwnedData, clock } = this.#deps;
    if (!isReachable(source) || !hasOwnedData(source)) return false;
    if ([...this.#inProgress].some((transfer) => transfer.source === source)) return false;
    return (this.#backoffs.get(source)?.notBeforeMs ?? 0) <= clock.monotonicMs();
  }

  #isBusy(partition: number): boolean {
    return [...this.#inProgress].some(({ partitions }) => partitions.includes(partition));
  }

  /** The source is busy serving other nodes. Retry in about a second, without increasing the backoff. */
  #onDeferred(source: NodeId): void {
    const { failures = 0 } = this.#backoffs.get(source) ?? {};
    const notBeforeMs = this.#deps.clock.monotonicMs() + DEFERRED_RETRY_MS * (0.5 + this.#jitter());
    this.#backoffs.set(source, { failures, notBeforeMs });
  }

  #onFailed(source: NodeId): void {
    const failures = (this.#backoffs.get(source)?.failures ?? 0) + 1;
    const waitMs = backoffMs(failures, BACKOFF_MS, MAX_BACKOFF_MS);
    const notBeforeMs = this.#deps.clock.monotonicMs() + waitMs * (0.5 + this.#jitter());
    this.#backoffs.set(source, { failures, notBeforeMs });
  }

  #jitter(): number {
    return this.#deps.random.below(1_000) / 1_000;
  }
}

/**
 * Records the sources with which this node has synced each partition that it is gaining. The ledger is only
 * in memory, because a new process may have a different disk and must sync again, which transfers nothing if
 * nothing is missing.
 *
 * Invariant: every entry describes this node's current data and was made after the current change began. A change that
 * is canceled and restarted with the same ID counts as a different change. Otherwise its earlier entries would claim
 * that this node has the writes that went only to the old owners in between.
 */
class TransferLedger {
  #change = "";
  readonly #syncedWith = new Map<number, Set<NodeId>>();

  /** Returns a unique key for the change, and discards the entries of any other change. */
  open(ring: Ring): string {
    // In the transfer phase, `minAcceptedEpoch` is the epoch at which the change began, or a node was last forgotten.
    const change = `${ring.generation} ${ring.minAcceptedEpoch} ${ring.change?.changeId ?? ""}`;
    if (change !== this.#change) this.#syncedWith.clear();
    this.#change = change;
    return change;
  }

  /** @param change the key when the exchange started. Nothing is recorded if that change has since ended. */
  record(change: string, source: NodeId, partitions: readonly number[]): void {
    if (change !== this.#change) return;
    for (const partition of partitions) {
      const sources = this.#syncedWith.get(partition);
      if (sources === undefined) this.#syncedWith.set(partition, new Set([source]));
      else sources.add(source);
    }
  }

  syncedWith(partition: number): ReadonlySet<NodeId> {
    return this.#syncedWith.get(partition) ?? NO_SOURCES;
  }
}

const NO_SOURCES: ReadonlySet<NodeId> = new Set();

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
  readonly distanceMs: (source: NodeId) => number;
  /** Whether another exchange is syncing the partition, in which case the same records would arrive twice. */
  readonly isBusy: (partition: number) => boolean;
  readonly syncedWith: (partition: number) => ReadonlySet<NodeId>;
  /**
   * A non-negative counter that increases with each call and rotates the choice. Nodes that gain partitions
   * at the same time should start with different sources, and partitions that keep failing must not block the
   * others.
   */
  readonly rotation: number;
}

/**
 * The gained partitions are split into about this many groups, one per exchange. Having several spreads the load over
 * the sources and completes some partitions early, but the prefill of each exchange reads its source's entire file.
 */
const TRANSFERS_PER_CHANGE = 4;
const MIN_PARTITIONS_PER_TRANSFER = 4;

/**
 * Chooses the source that the most partitions still need, and some of those partitions. Only fencing owners
 * qualify, and only once there are enough of them for the barrier (reconfig/transitions.ts). When all
 * partitions have met the barrier, the remaining sources follow, because the node that evaluates the reports
 * may have a different default W. Returns undefined if nothing can start now.
 */
export function nextTransfer(view: TransferView): NextTransfer | undefined {
  const free = view.moves.filter(({ partition }) => !view.isBusy(partition));
  const belowBarrier = free.filter((move) => isBelowBarrier(move, view));
  return chooseSource(belowBarrier, view) ?? chooseSource(free, view);
}

function chooseSource(moves: readonly PartitionMove[], view: TransferView): NextTransfer | undefined {
  const wanted = new Map<NodeId, number[]>();
  for (const move of moves) {
    // Prefer the nearest sources, because the first exchange transfers the data and later ones only confirm it.
    const sources = remainingSources(move, view);
    const nearestMs = Math.min(...sources.map(view.distanceMs));
    for (const source of sources.filter((id) => view.distanceMs(id) === nearestMs)) {
      const partitions = wanted.get(source);
      if (partitions === undefined) wanted.set(source, [move.partition]);
      else partitions.push(move.partition);
    }
  }
  const maxCount = Math.max(...[...wanted.values()].map(({ length }) => length));
  const ties = [...wanted].filter(([, { length }]) => length === maxCount).sort(byId);
  const [chosen] = ties.slice(view.rotation % Math.max(1, ties.length));
  if (chosen === undefined) return undefined;
  const [source, partitions] = chosen;
  const count = Math.max(MIN_PARTITIONS_PER_TRANSFER, Math.ceil(view.moves.length / TRANSFERS_PER_CHANGE));
  return { source, partitions: pickPartitions(partitions, count, Math.floor(view.rotation / ties.length)) };
}

/** Picks consecutive partitions starting at index `first`, wrapping around. The result is sorted. */
function pickPartitions(partitions: readonly number[], maxCount: number, first: number): number[] {
  const count = Math.min(maxCount, partitions.length);
  return Array.from({ length: count }, (_, i) => partitions[(first + i) % partitions.length]!).sort(
    (a, b) => a - b,
  );
}

/** Whether the partition has been synced with fewer owners than the barrier requires. */
function isBelowBarrier(move: PartitionMove, { w, syncedWith }: TransferView): boolean {
  const done = syncedWith(move.partition);
  return move.sources.filter((id) => done.has(id)).length < barrierOf(move, w);
}

function remainingSources(
  move: PartitionMove,
  { w, isFencing, isUsable, syncedWith }: TransferView,
): NodeId[] {
  const done = syncedWith(move.partition);
  const sources = transferSources(move, { w, isFencing }) ?? [];
  return sources.filter((id) => !done.has(id) && isUsable(id));
}

function byId([a]: readonly [NodeId, unknown], [b]: readonly [NodeId, unknown]): number {
  return a < b ? -1 : 1;
}
