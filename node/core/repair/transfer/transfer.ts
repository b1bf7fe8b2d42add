import type { NodeId } from "../../node-id.ts";
import type { World } from "../../ports/world.ts";
import { movesOf, type PartitionMove, transferSources } from "../../ring-change/change-progress.ts";
import type { Ring } from "../../ring/ring.ts";
import type { RingState } from "../../ring/routes.ts";
import type { NodeSettings } from "../../settings.ts";
import type { ExchangeReport } from "../anti-entropy/exchange-report.ts";
import type { ExchangeLimits } from "../anti-entropy/exchange.ts";
import { type NextTransfer, nextTransfer } from "./next-transfer.ts";

/**
 * Gets the copies that a ring change moves to this node (decision 15). The node compares with the previous
 * owners, a few partitions at a time, and keeps what they have. An interruption loses nothing, because what
 * is equal already is not moved again.
 *
 * At most two exchanges at a time begin here, and two are served (anti-entropy/exchange-server.ts). Each has
 * the pauses of anti-entropy. If a source fails, it is left alone for a while, longer each time.
 *
 * Invariant: a partition counts as equal with a source only if three things hold. Before the exchange began,
 * that source and as many owners as the barrier needs had taken over the begin. The source was connected all
 * the time. And no row of this node was being removed.
 */
export interface TransferParts extends Pick<World, "self" | "clock" | "timers" | "random" | "observer"> {
  readonly ring: RingState;
  readonly settings: Pick<NodeSettings, "writeQuorum">;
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
  /** Resolves when no row is being removed from data.db (misplaced-copies.ts). */
  readonly dropsSettled: () => Promise<void>;
}

export const TRANSFERS_IN_MAX = 2;
/** This node learns by gossip which nodes fence. There is no event to wait for. */
const LOOK_MS = 500;
/** If an exchange is cut off, the next one continues there, because what has arrived is equal. */
const TRANSFER_MS_MAX = 120_000;
const POSTPONED_MS = 1_000;
const BACKOFF_MS = 500;
const BACKOFF_MS_MAX = 30_000;

interface Backoff {
  readonly failures: number;
  readonly notBeforeMs: number;
}

interface UnderWay extends NextTransfer {
  isBroken: boolean;
}

export class Transfer {
  readonly #parts: TransferParts;
  readonly #ledger = new TransferLedger();
  readonly #underWay = new Set<UnderWay>();
  readonly #backoffs = new Map<NodeId, Backoff>();
  #ring: Ring | undefined;
  #change = "";
  /** What this node gains; empty in any phase other than transfer. */
  #moves: readonly PartitionMove[] = [];
  #turn = 0;
  #isLooking = false;

  constructor(parts: TransferParts) {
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
    this.#look();
  }

  /** When the peer comes back, it may be another process on another disk. So exchanges with it are void. */
  disconnected(peer: NodeId): void {
    for (const transfer of this.#underWay) if (transfer.source === peer) transfer.isBroken = true;
  }

  peerConnected(peer: NodeId): void {
    this.#backoffs.delete(peer);
    this.#look();
  }

  /** The previous owners with which this node has become equal in that partition. */
  equalWith(partition: number): ReadonlySet<NodeId> {
    return this.#ledger.equalWith(partition);
  }

  #look(): void {
    if (this.#isLooking || this.#moves.length === 0) return;
    this.#isLooking = true;
    this.#begin();
    this.#parts.timers.after(LOOK_MS, () => {
      this.#isLooking = false;
      this.#look();
    });
  }

  #begin(): void {
    while (this.#underWay.size < TRANSFERS_IN_MAX) {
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
      deadlineMs: clock.monotonicMs() + TRANSFER_MS_MAX,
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
    const backoffMs = Math.min(BACKOFF_MS_MAX, BACKOFF_MS * 2 ** Math.min(failures - 1, 16));
    const notBeforeMs = this.#parts.clock.monotonicMs() + backoffMs * (0.5 + this.#chance());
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
    // In the transfer phase, `acceptsFrom` is the epoch of its begin.
    const change = `${ring.generation} ${ring.acceptsFrom} ${ring.change?.changeId ?? ""}`;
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
