import { compareBytes } from "../codec/bytes.ts";
import type { NodeId } from "../node-id.ts";
import { type CorruptRowAction, LEAF_COUNT, type LeafRange } from "../ports/replica-store.ts";
import { type RoutingRing, survivingOwnersOf, writeOwnersOf } from "../ring/preference-list.ts";
import { type AffectedPartitions, isReportedDamaged, partitionOf, type Ring } from "../ring/ring.ts";
import { sleep } from "../scheduling.ts";
import type { NodeSettings } from "../settings.ts";
import {
  ExchangeAborted,
  ExchangeClient,
  type ExchangeClientDeps,
  zeroCounters,
} from "./anti-entropy/client.ts";
import { pullRecords, type PullResult, type RecordSyncDeps } from "./anti-entropy/sync.ts";

/**
 * Repairs the rows that failed their checksum from the other owners. Anti-entropy cannot find these rows, because the
 * Merkle tree is built from the digests that they originally had.
 *
 * If no owner has an intact copy, the key is lost. Its partition is then added to the ring's report of lost data, and
 * the row is replaced with a loss marker (storage/rows.ts), which refills and ring changes carry to new owners. The
 * marker stays until a write replaces it, or an administrator acknowledges the report. If a copy is left, but W owners
 * have lost theirs, it may lack the latest write, and the partition is reported as incomplete.
 *
 * Invariants:
 *
 * - A row stays partial (storage/rows.ts) until one attempt has merged the copies of all other owners, because a write
 *   that this node acknowledged may be on only one of them.
 * - An attempt does not count if this node has discarded a corrupt row during it, because that row may have held a copy
 *   or a new write. So most rows take two attempts: the first replaces the row, and the second completes it.
 *   Example: the row receives one owner's copy and is corrupted again, and then another owner's older copy replaces it.
 * - A key is declared lost only after every owner that is not forgotten has responded without a copy.
 * - A loss marker is written only while the ring reports a loss in its partition. The loss behind a marker in any other
 *   partition has therefore been acknowledged, and the marker can be deleted.
 */
export interface CorruptRowsDeps extends ExchangeClientDeps, RecordSyncDeps {
  readonly ring: RoutingRing;
  readonly settings: NodeSettings;
  /** False while the node has yet to refill this partition. */
  readonly hasPartition: (node: NodeId, partition: number) => boolean;
  /** Whether the peer has lost rows, and has yet to refill this partition. */
  readonly hasLostRows: (peer: NodeId, partition: number) => boolean;
  /** See `RingChanges.reportLoss`. */
  readonly reportLoss: (found: Partial<AffectedPartitions>) => Promise<void>;
  /** Whether data.db may have held loss markers when this process opened it. */
  readonly hadLossMarkers: boolean;
}

/** Further rows are dropped from the queue. Reads, anti-entropy and the scrubber find them again. */
const MAX_ROWS = 4_096;
/** A peer that fails on one row delays only the rows that are fetched with it. */
const ROWS_PER_FETCH = 32;
const FIRST_ATTEMPT_MS = 200;
const RETRY_MS = 5_000;
const MAX_REPAIR_MS = 60_000;

interface CorruptRow {
  readonly position: Uint8Array;
  /** Whether the ring reported lost keys in its partition when it was found, as it does when a lost key is restored. */
  readonly wasReported: boolean;
  /** Set while the row waits for an owner that is down. It lists the other owners, whose copies have been stored. */
  fetchedFrom?: string;
}

export class CorruptRows {
  readonly #deps: CorruptRowsDeps;
  readonly #rows = new Map<string, CorruptRow>();
  #cancelTimer: () => void = () => undefined;
  #isRepairing = false;
  #hasNewRows = false;
  /** The partitions in which the current attempt has found lost keys that the ring does not report yet. */
  readonly #unreported = new Set<number>();
  /** The partitions in which a repaired key may lack a write, until the ring reports them. */
  readonly #incomplete = new Set<number>();
  #mayHaveLossMarkers: boolean;

  constructor(deps: CorruptRowsDeps) {
    this.#deps = deps;
    this.#mayHaveLossMarkers = deps.hadLossMarkers;
  }

  /** Call for each new ring, and once at startup. */
  ringChanged(): void {
    const ring = this.#deps.ring.current();
    if (ring === undefined) return;
    this.#mayHaveLossMarkers ||= (ring.loss?.damagedPartitions.length ?? 0) > 0;
    this.#dropReported();
    if (this.#mayHaveLossMarkers) void this.#dropAcknowledgedLossMarkers(ring);
  }

  /**
   * Deletes the loss markers in the partitions for which `ring` reports no loss. It stops when there is a later ring,
   * which may report these partitions again.
   */
  async #dropAcknowledgedLossMarkers(ring: Ring): Promise<void> {
    for (const leaves of unreportedLeaves(ring))
      while (ring === this.#deps.ring.current()) {
        const hasMore = await this.#deps.merkle.dropLossMarkers(leaves);
        if (hasMore === false) break;
        if (hasMore !== true) await sleep(RETRY_MS, this.#deps.timers);
      }
  }

  found(position: Uint8Array): void {
    const name = position.join();
    if (this.#rows.has(name)) return;
    if (this.#rows.size >= MAX_ROWS)
      for (const [other, row] of this.#rows) if (row.fetchedFrom !== undefined) this.#rows.delete(other);
    if (this.#rows.size >= MAX_ROWS) return;
    const wasReported = isReportedDamaged(this.#deps.ring.current(), position);
    // Copied, because positions are views into messages.
    this.#rows.set(name, { position: position.slice(), wasReported });
    // The first of several rows starts the timer, and those that follow shortly are repaired with it. A row
    // that is waiting for a retry must not delay new ones.
    if (this.#hasNewRows) return;
    this.#hasNewRows = true;
    if (!this.#isRepairing) this.#schedule(FIRST_ATTEMPT_MS);
  }

  #schedule(delayMs: number): void {
    this.#cancelTimer();
    this.#cancelTimer = this.#deps.timers.after(delayMs, () => void this.#attempt());
  }

  async #attempt(): Promise<void> {
    this.#isRepairing = true;
    this.#hasNewRows = false;
    const { ring, reportLoss, merkle } = this.#deps;
    const [initialRing, discards] = [ring.current(), merkle.discards()];
    await this.#repair();
    const damagedPartitions = [...this.#unreported];
    this.#unreported.clear();
    this.#dropReported();
    if (damagedPartitions.length + this.#incomplete.size > 0)
      await reportLoss({ damagedPartitions, incompletePartitions: [...this.#incomplete] });
    this.#isRepairing = false;
    const hasChanged = ring.current() !== initialRing || merkle.discards() !== discards;
    if (this.#hasNewRows || hasChanged) this.#schedule(FIRST_ATTEMPT_MS);
    else if (this.#rows.size + this.#incomplete.size > 0) this.#schedule(RETRY_MS);
  }

  #dropReported(): void {
    const { lostPartitions = [], incompletePartitions = [] } = this.#deps.ring.current()?.loss ?? {};
    for (const partition of [...lostPartitions, ...incompletePartitions]) this.#incomplete.delete(partition);
  }

  async #repair(): Promise<void> {
    if (this.#deps.ring.current() === undefined) return;
    const byPartition = new Map<number, CorruptRow[]>();
    for (const row of this.#rows.values()) {
      const partition = this.#partitionOf(row.position);
      if (!byPartition.has(partition)) byPartition.set(partition, []);
      byPartition.get(partition)!.push(row);
    }
    for (const [partition, rows] of byPartition)
      for (let at = 0; at < rows.length; at += ROWS_PER_FETCH)
        await this.#repairRows(partition, rows.slice(at, at + ROWS_PER_FETCH));
  }

  /** Stores the copies of the reachable owners, and completes the rows unless they must wait for another owner. */
  async #repairRows(partition: number, queued: readonly CorruptRow[]): Promise<void> {
    const { self, ring, isReachable, hasPartition, hasLostRows, settings, merkle, observer } = this.#deps;
    const initialRing = ring.current();
    const owners = survivingOwnersOf(ring, partition);
    // If this node is not an owner, the rows are misplaced and nothing is fetched, because the owners have their own
    // copies.
    const isOwner = writeOwnersOf(ring, partition).includes(self);
    const peers = isOwner ? owners.filter((id) => id !== self) : [];
    const reachable = peers.filter(isReachable);
    const areRefilled = reachable.map((id) => hasPartition(id, partition));
    const haveLostRows = reachable.map((id) => hasLostRows(id, partition));
    // Do not wait for an owner that is down and leaving, because its removal waits for this repair.
    const isLeaving = (id: NodeId): boolean =>
      ring.current()!.members.some((member) => member.id === id && member.state === "leaving");
    const mustWait = peers.some((id) => !reachable.includes(id) && !isLeaving(id));
    const rows = queued.filter(({ fetchedFrom }) => !mustWait || fetchedFrom !== reachable.join());
    if (rows.length === 0) return;
    const discards = merkle.discards();
    const pulls = await Promise.all(reachable.map((peer) => this.#fetchFrom(peer, rows)));
    if (!pulls.every((pull) => pull !== undefined)) return;
    if (mustWait) return rows.forEach((row) => (row.fetchedFrom = reachable.join()));

    // Any N − W + 1 owners include a copy of each acknowledged write, so if that many have no row, the key does not
    // exist. Example: its value has expired, and the other owners have swept it.
    const replicas = ring.preferenceList(partition).owners.length;
    const minAbsent = Math.max(1, replicas - settings.writeQuorum + 1);
    const hasAskedAll = isOwner && reachable.length === peers.length && ring.current() === initialRing;
    const complete = async ({ position, wasReported }: CorruptRow): Promise<boolean> => {
      const isIn = (positions: readonly Uint8Array[]): boolean => positions.includes(position);
      // An owner has a copy that this node cannot decode, so the key is neither lost nor complete here.
      if (pulls.some(({ undecodable }) => isIn(undecodable))) return false;
      const hasNoCopy = hasAskedAll && !pulls.some(({ stored }) => isIn(stored));
      const absent = pulls.filter(
        ({ missing, corrupt }, i) => areRefilled[i] && isIn(missing) && !isIn(corrupt),
      );
      let action: CorruptRowAction = "keep";
      if (hasNoCopy && absent.length >= minAbsent) action = "drop";
      else if (hasNoCopy && isReportedDamaged(initialRing, position)) action = "mark";
      const state = await merkle.completeRow(position, action, discards);
      if (typeof state !== "string") return false;
      if (state === "corrupt" && action === "keep" && isOwner) {
        if (hasNoCopy) this.#unreported.add(partition);
        return false;
      }
      this.#rows.delete(position.join());
      if (state === "lost" || state === "absent" || state === "undecodable") return false;
      // The owners that have lost their copies are this node, the forgotten ones, and these peers.
      const damaged = pulls.filter(({ corrupt }, i) => haveLostRows[i]! || isIn(corrupt));
      const lostCopies = 1 + (replicas - owners.length) + damaged.length;
      const mayLackWrite = state === "partial" && lostCopies >= Math.min(settings.writeQuorum, replicas);
      if (mayLackWrite && owners.includes(self) && !wasReported) this.#incomplete.add(partition);
      // The repair is incomplete if too few owners have an intact row or none at all, because an acknowledged write may
      // then have been only on corrupt copies.
      const intact =
        absent.length + pulls.filter(({ stored, corrupt }) => isIn(stored) && !isIn(corrupt)).length;
      if (
        state === "valid" ||
        (state === "partial" && intact >= Math.max(1, Math.min(minAbsent, pulls.length)))
      )
        return true;
      const outcome = state === "partial" ? "incomplete" : action === "drop" ? "deleted" : "marked";
      observer.event({ kind: "corrupt_row_lost", partition, outcome: isOwner ? outcome : "misplaced" });
      return false;
    };
    const repaired = (await Promise.all(rows.map(complete))).filter(Boolean).length;
    if (repaired > 0) observer.event({ kind: "corrupt_rows_repaired", rows: repaired });
  }

  /** Returns undefined if it fails. */
  async #fetchFrom(peer: NodeId, rows: readonly CorruptRow[]): Promise<PullResult | undefined> {
    const { ring, clock, observer } = this.#deps;
    const epoch = ring.current()?.epoch ?? 0;
    const target = {
      peer,
      ring: { epoch, digest: ring.hash() },
      deadlineMs: clock.monotonicMs() + MAX_REPAIR_MS,
      isWanted: () => true,
    };
    const client = new ExchangeClient(target, zeroCounters(), this.#deps);
    const positions = rows.map(({ position }) => position).sort(compareBytes);
    try {
      return await pullRecords(positions, client, this.#deps, { rewrite: true });
    } catch (error) {
      if (!(error instanceof ExchangeAborted)) throw error;
      observer.event({ kind: "corrupt_rows_repair_failed", peerId: peer, reason: error.message });
      return undefined;
    }
  }

  #partitionOf(position: Uint8Array): number {
    return partitionOf(position, this.#deps.ring.current()?.parameters.partitions ?? 1);
  }
}

/** The leaves of the partitions in which the ring reports no lost keys. */
function unreportedLeaves({ loss, parameters: { partitions } }: Ring): LeafRange[] {
  const leavesPerPartition = LEAF_COUNT / partitions;
  return [...(loss?.damagedPartitions ?? []), partitions].flatMap((end, i, ends) => {
    const first = i === 0 ? 0 : ends[i - 1]! + 1;
    return first < end
      ? { first: first * leavesPerPartition, count: (end - first) * leavesPerPartition }
      : [];
  });
}
