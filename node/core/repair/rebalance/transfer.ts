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
 * Gets the copies that a ring change moves to this node (decision 15). The node compares with the previous
 * owners, a few partitions at a time, and keeps what they have. An interruption loses nothing, because what
 * is equal already is not moved again.
 *
 * At most two exchanges at a time begin here, and two are served (repair/anti-entropy/server.ts). Each has
 * the pauses of anti-entropy. If a source fails, it is left alone for a while, longer each time.
 *
 * Invariant: a partition counts as equal with a source only if three things hold. Before the exchange began,
 * that source and as many owners as the barrier needs had taken over the begin. The source was connected all
 * the time. And no row of this node was being removed.
 */
export interface TransferDeps extends Runtime {
  readonly ring: RingState;
  readonly settings: NodeSettings;
  /** True if the node durably serves the begin of the change under way, or a later epoch. */
  readonly isFencing: (node: NodeId) => boolean;
  readonly isReachable: (peer: NodeId) => boolean;
  /** False while the peer has not got back the partitions that it owns, after its disk lost them. */
  readonly hasOwnCopies: (peer: NodeId) => boolean;
  readonly exchange: (
    peer: NodeId,
    partitions: readonly number[],
    limits: ExchangeLimits,
  ) => Promise<ExchangeReport>;
  /** Resolves when no row is being removed from data.db (cleanup.ts). */
  readonly dropsSettled: () => Promise<void>;
}

export const MAX_TRANSFERS_IN = 2;
/** This node learns by gossip which nodes fence. There is no event to wait for. */
const LOOK_MS = 500;
/** If an exchange is cut off, the next one continues there, because what has arrived is equal. */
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
  /** What this node gains; empty in any phase other than transfer. */
  #moves: readonly PartitionMove[] = [];
  #turn = 0;
  #isLooking = false;

  constructor(parts: TransferDeps) {
    this.#parts = parts;
  }

  /** Call it for each new ring, and once at the start. */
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

  /** When the peer comes back, it may be another process on another disk. So exchanges with it are void. */
  disconnected(peer: NodeId): void {
    for (const transfer of this.#underWay) if (transfer.source === peer) transfer.isBroken = true;
  }

  peerConnected(peer: NodeId): void {
    this.#backoffs.delete(peer);
    void this.#look();
  }

  /** The previous owners with which this node has become equal in that partition. */
  equalWith(partition: number): ReadonlySet<NodeId> {
    return this.#ledger.equalWith(partition);
  }

  /** Begins transfers until this node gains nothing more. */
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

  /** The source gives copies to others. Its turn comes within seconds, however often that happens. */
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
 * Remembers with which nodes this node has become equal, in the partitions that a change moves to it. It is
 * only in memory. A new process may have another disk, so it compares again. That moves nothing if nothing is
 * missing.
 *
 * Invariant: an entry is about what this node has now, and was made after the begin of the change under way.
 * If a change was cancelled and begun again under the same id, it is another change. In between, no write
 * came here.
 */
class TransferLedger {
  #change = "";
  readonly #equalWith = new Map<number, Set<NodeId>>();

  /** Returns the change's name. Forgets what was noted for another change. */
  open(ring: Ring): string {
    // In the transfer phase, `minAcceptedEpoch` is the epoch of its begin.
    const change = `${ring.generation} ${ring.minAcceptedEpoch} ${ring.change?.changeId ?? ""}`;
    if (change !== this.#change) this.#equalWith.clear();
    this.#change = change;
    return change;
  }

  /** @param change its name when the comparison began. If it has ended meanwhile, nothing is noted */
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

/** What the next exchange compares. */
export interface NextTransfer {
  readonly source: NodeId;
  /** Ascending. */
  readonly partitions: readonly number[];
}

export interface TransferView {
  /** The moves of partitions that this node gains. */
  readonly moves: readonly PartitionMove[];
  /** Default W, as transferSources takes it. */
  readonly w: number;
  readonly isFencing: (node: NodeId) => boolean;
  /** True if an exchange with the source could begin now. */
  readonly isUsable: (source: NodeId) => boolean;
  /** True if another exchange compares the partition. The same records would arrive twice. */
  readonly isBusy: (partition: number) => boolean;
  readonly equalWith: (partition: number) => ReadonlySet<NodeId>;
  /**
   * A whole number from 0, one more each time. Nodes that gain partitions at the same time should begin with
   * different sources. And partitions that do not become equal with a source must not block the others.
   */
  readonly turn: number;
}

/**
 * Few, so that complete partitions are reported early, and a source that dies interrupts little work. Beside
 * its rows, an exchange costs only some round trips.
 */
export const PARTITIONS_PER_TRANSFER = 4;

/**
 * Chooses the source that most partitions still lack, and some of those partitions. Only owners that have
 * taken over the begin are sources, and only when there are as many as the barrier needs
 * (reconfig/transitions.ts). If all partitions have what the barrier needs, the remaining sources follow. The node
 * that counts the reports may have another default W. Returns undefined if nothing can begin now.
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

/** Neighbours in the list, from `first` on; the result is ascending. */
function fewOf(partitions: readonly number[], first: number): number[] {
  const count = Math.min(PARTITIONS_PER_TRANSFER, partitions.length);
  return Array.from({ length: count }, (_, i) => partitions[(first + i) % partitions.length]!).sort(
    (a, b) => a - b,
  );
}

/** True if the partition is equal with fewer owners than it needs. */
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
