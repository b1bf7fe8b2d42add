import type { NodeId } from "../node-id.ts";
import { MAX_LEAVES_PER_READ, type MerkleStore, type VerifyRead } from "../ports/replica-store.ts";
import type { Runtime } from "../ports/runtime.ts";
import type { RingView } from "../ring/preference-list.ts";
import { partitionOf } from "../ring/ring.ts";
import { sleep, type Throttle } from "../scheduling.ts";
import { leafOf } from "../storage/merkle/leaves.ts";
import { compareBytes } from "../version/record.ts";
import {
  ExchangeAborted,
  zeroCounters,
  ExchangeClient,
  type ExchangeClientDeps,
} from "./anti-entropy/client.ts";
import { areOwners } from "./anti-entropy/diff.ts";
import { pullRecords, type RecordSyncDeps } from "./anti-entropy/sync.ts";

/**
 * The scrubber: a slow background check that reads all of this node's rows and Merkle leaves about once per
 * interval, a few rows at a time, and verifies them. It finds errors that neither reads nor anti-entropy can
 * detect:
 *
 * - A bit has flipped in a row that no client reads. The row's digest, and therefore the tree, still reflect
 *   the original bytes.
 * - A leaf is not the sum of its rows.
 * - A row will expire but is missing from the expiry index, so it would stay on disk.
 * - An item is missing from the item index, so this node would not list it.
 *
 * Incorrect leaves are rebuilt and missing index entries restored. `CorruptRows` fetches corrupt rows from
 * peer replicas.
 *
 * After a step that covers 1% of the hash space, the scrubber waits 1% of the interval, so its pace does not
 * depend on the number of rows. It starts at a random position, so that a node that restarts every hour still
 * covers everything eventually.
 *
 * If a position fails twice, the scrubber continues from another random position. At most once an hour, it
 * also asks the writer to read the failing position, which makes the writer rebuild a corrupt index.
 */

interface ScrubDeps extends Runtime {
  readonly merkle: MerkleStore;
  readonly throttle: Throttle;
  readonly scrubIntervalMs: number;
  readonly onCorrupt: (position: Uint8Array) => void;
}

/** Rows per query: a few milliseconds of reader thread time with 1 KiB values. */
const ROWS_PER_STEP = 256;
/** The delay before the first step and after a failed one. */
const SETTLE_MS = 10_000;
const POSITION_BYTES = 16;
/** Rebuilding an index reads the entire file while writes wait, so it must be rare. */
const REREAD_INTERVAL_MS = 3_600_000;

export class Scrub {
  readonly #deps: ScrubDeps;
  #after: Uint8Array | undefined;
  #hasFailed = false;
  #rereadNotBeforeMs = 0;

  constructor(deps: ScrubDeps) {
    this.#deps = deps;
  }

  start(): void {
    this.#after = this.#deps.random.bytes(POSITION_BYTES);
    void this.#run();
  }

  async #run(): Promise<never> {
    const { timers, scrubIntervalMs } = this.#deps;
    await sleep(Math.min(SETTLE_MS, scrubIntervalMs), timers);
    for (;;) await sleep(await this.#step(), timers);
  }

  /** Returns the delay before the next step, in milliseconds. */
  async #step(): Promise<number> {
    const { merkle, clock, throttle, scrubIntervalMs } = this.#deps;
    const startMs = clock.monotonicMs();
    const after = this.#after;
    const read = await merkle.verifyRows({ after, maxRows: ROWS_PER_STEP });
    if (read.status === "failed") {
      await this.#reread(after);
      return this.#onFailure(read.message);
    }
    for (const position of read.corrupt) this.#deps.onCorrupt(position);
    const failure = await this.#repairMetadata(read);
    if (failure !== undefined) return this.#onFailure(failure);
    this.#after = read.next;
    this.#hasFailed = false;
    const share =
      (read.next === undefined ? 1 : toFraction(read.next)) - (after === undefined ? 0 : toFraction(after));
    return Math.max(throttle.pauseMs(startMs), share * scrubIntervalMs);
  }

  /** Repairs leaves and index entries. Returns an error message, or undefined on success. */
  async #repairMetadata({
    rowsChecked,
    corrupt,
    invalidLeaves,
    misindexed: mislisted,
  }: VerifyRead & { status: "read" }) {
    if (mislisted.length > 0) {
      const relisted = await this.#deps.merkle.reindexExpiry(mislisted);
      if (!relisted.ok) return relisted.message;
    }
    for (let at = 0; at < invalidLeaves.length; at += MAX_LEAVES_PER_READ) {
      const rebuilt = await this.#deps.merkle.rebuildLeaves(
        invalidLeaves.slice(at, at + MAX_LEAVES_PER_READ),
      );
      if (!rebuilt.ok) return rebuilt.message;
    }
    const counts = { rows: rowsChecked, corrupt: corrupt.length, leavesRebuilt: invalidLeaves.length };
    this.#deps.observer.event({ kind: "scrub_batch_finished", ...counts });
    return undefined;
  }

  /**
   * An index can be corrupt on disk but valid in the writer's cache, in which case no write would detect it.
   */
  async #reread(after: Uint8Array | undefined): Promise<void> {
    const nowMs = this.#deps.clock.monotonicMs();
    if (nowMs < this.#rereadNotBeforeMs) return;
    this.#rereadNotBeforeMs = nowMs + REREAD_INTERVAL_MS;
    await this.#deps.merkle.rereadRows(after === undefined ? 0 : leafOf(after));
  }

  #onFailure(message: string): number {
    this.#deps.observer.event({ kind: "scrub_failed", message });
    if (this.#hasFailed) this.#after = this.#deps.random.bytes(POSITION_BYTES);
    this.#hasFailed = !this.#hasFailed;
    return SETTLE_MS;
  }
}

/** Maps a position to its fraction of the hash space, from 0 to 1. */
function toFraction(position: Uint8Array): number {
  const top = ((position[0]! << 24) | (position[1]! << 16) | (position[2]! << 8) | position[3]!) >>> 0;
  return top / 2 ** 32;
}

/**
 * The dependencies of `CorruptRows`, which fetches rows that failed their checksum from peer replicas.
 * Anti-entropy cannot find these rows, because the Merkle tree is built from the digests that they originally
 * had. The peer replicas are tried in turn, and one that does not respond is retried later. If none has the
 * row, it is reported as lost.
 */
interface CorruptRowsDeps extends ExchangeClientDeps, RecordSyncDeps {
  readonly ring: RingView;
}

/** Further rows are dropped from the queue. The scrubber finds them again. */
const MAX_ROWS = 4_096;
const FIRST_ATTEMPT_MS = 200;
const RETRY_MS = 15_000;
const MAX_REPAIR_MS = 60_000;

interface CorruptRow {
  readonly position: Uint8Array;
  /** The peer replicas that have no valid copy either. */
  readonly exhaustedPeers: Set<NodeId>;
}

export class CorruptRows {
  readonly #deps: CorruptRowsDeps;
  readonly #rows = new Map<string, CorruptRow>();
  #cancelTimer: () => void = () => undefined;
  #isRepairing = false;
  #hasNewRows = false;

  constructor(deps: CorruptRowsDeps) {
    this.#deps = deps;
  }

  found(position: Uint8Array): void {
    const name = position.join();
    if (this.#rows.size >= MAX_ROWS || this.#rows.has(name)) return;
    // Copied, because positions are views into messages.
    this.#rows.set(name, { position: position.slice(), exhaustedPeers: new Set() });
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
    await this.#repair();
    this.#isRepairing = false;
    if (this.#hasNewRows) this.#schedule(FIRST_ATTEMPT_MS);
    else if (this.#rows.size > 0) this.#schedule(RETRY_MS);
  }

  async #repair(): Promise<void> {
    if (this.#deps.ring.current() === undefined) return;
    const peers = new Set([...this.#rows.values()].flatMap((row) => this.#peerReplicasOf(row)));
    for (const peer of [...peers].sort()) if (this.#deps.isReachable(peer)) await this.#fetchFrom(peer);
    for (const [name, row] of this.#rows) {
      if (!this.#peerReplicasOf(row).every((peer) => row.exhaustedPeers.has(peer))) continue;
      this.#rows.delete(name);
      this.#reportLost(row);
    }
  }

  async #fetchFrom(peer: NodeId): Promise<void> {
    const { ring, clock, observer } = this.#deps;
    const rows = [...this.#rows.values()].filter(
      (row) => this.#peerReplicasOf(row).includes(peer) && !row.exhaustedPeers.has(peer),
    );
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
      const pulled = await pullRecords(positions, client, this.#deps, { rewrite: true });
      for (const position of [...pulled.missing, ...pulled.rejected])
        this.#rows.get(position.join())?.exhaustedPeers.add(peer);
      for (const position of pulled.stored) this.#rows.delete(position.join());
      if (pulled.stored.length > 0)
        observer.event({ kind: "corrupt_rows_repaired", peerId: peer, rows: pulled.stored.length });
    } catch (error) {
      if (!(error instanceof ExchangeAborted)) throw error;
      observer.event({ kind: "corrupt_rows_repair_failed", peerId: peer, reason: error.message });
    }
  }

  #reportLost({ position }: CorruptRow): void {
    const partition = this.#partitionOf(position);
    const isOwner = this.#deps.ring.preferenceList(partition).owners.includes(this.#deps.self);
    this.#deps.observer.event({ kind: "corrupt_row_lost", partition, isOwner });
  }

  /**
   * Empty if this node does not own the partition, since the row is then misplaced and the owners have their
   * own.
   */
  #peerReplicasOf({ position }: CorruptRow): NodeId[] {
    const { ring, self } = this.#deps;
    if (ring.current() === undefined) return [];
    const partition = this.#partitionOf(position);
    const { owners } = ring.preferenceList(partition);
    return owners.filter((owner) => owner !== self && areOwners(ring, partition, self, owner));
  }

  #partitionOf(position: Uint8Array): number {
    return partitionOf(position, this.#deps.ring.current()?.parameters.partitions ?? 1);
  }
}
