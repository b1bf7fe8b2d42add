import type { NodeId } from "../node-id.ts";
import { MAX_LEAVES_PER_READ, type MerkleStore, type VerifyRead } from "../ports/replica-store.ts";
import type { Runtime } from "../ports/runtime.ts";
import type { RingState } from "../ring/preference-list.ts";
import { partitionOf } from "../ring/ring.ts";
import { sleep, type Throttle } from "../scheduling.ts";
import { leafOf } from "../storage/merkle/leaves.ts";
import { compareBytes } from "../version/record.ts";
import {
  ExchangeStopped,
  noExchange,
  PeerQuestions,
  type PeerQuestionsDeps,
} from "./anti-entropy/client.ts";
import { areOwners } from "./anti-entropy/diff.ts";
import { pullRecords, type RecordMovesDeps } from "./anti-entropy/sync.ts";

/**
 * The scrubber: a slow background check that reads all of this node's rows and Merkle leaves about once per
 * interval, a few rows at a time, and verifies them. It finds errors that neither reads nor anti-entropy can
 * detect:
 *
 * - A bit has flipped in a row that no client reads. The row's digest, and therefore the tree, still reflect
 *   the original bytes.
 * - A leaf is not the sum of its rows.
 * - A row will expire but is missing from the expiry index, so it would stay on disk.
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
const REREAD_PAUSE_MS = 3_600_000;

export class Scrub {
  readonly #parts: ScrubDeps;
  #after: Uint8Array | undefined;
  #hasFailed = false;
  #rereadNotBeforeMs = 0;

  constructor(parts: ScrubDeps) {
    this.#parts = parts;
  }

  start(): void {
    this.#after = this.#parts.random.bytes(POSITION_BYTES);
    void this.#run();
  }

  async #run(): Promise<never> {
    const { timers, scrubIntervalMs } = this.#parts;
    await sleep(Math.min(SETTLE_MS, scrubIntervalMs), timers);
    for (;;) await sleep(await this.#step(), timers);
  }

  /** Returns the delay before the next step, in milliseconds. */
  async #step(): Promise<number> {
    const { merkle, clock, throttle, scrubIntervalMs } = this.#parts;
    const startMs = clock.monotonicMs();
    const after = this.#after;
    const read = await merkle.verifyRows({ after, maxRows: ROWS_PER_STEP });
    if (read.status === "failed") {
      await this.#reread(after);
      return this.#failed(read.message);
    }
    for (const position of read.corrupt) this.#parts.onCorrupt(position);
    const failure = await this.#repaired(read);
    if (failure !== undefined) return this.#failed(failure);
    this.#after = read.next;
    this.#hasFailed = false;
    const share =
      (read.next === undefined ? 1 : placeOf(read.next)) - (after === undefined ? 0 : placeOf(after));
    return Math.max(throttle.pauseMs(startMs), share * scrubIntervalMs);
  }

  /** Repairs leaves and index entries. Returns an error message, or undefined on success. */
  async #repaired({ rowsChecked, corrupt, leavesWrong, mislisted }: VerifyRead & { status: "read" }) {
    if (mislisted.length > 0) {
      const relisted = await this.#parts.merkle.relistRows(mislisted);
      if (!relisted.ok) return relisted.message;
    }
    for (let at = 0; at < leavesWrong.length; at += MAX_LEAVES_PER_READ) {
      const rebuilt = await this.#parts.merkle.rebuildLeaves(leavesWrong.slice(at, at + MAX_LEAVES_PER_READ));
      if (!rebuilt.ok) return rebuilt.message;
    }
    const counts = { rows: rowsChecked, corrupt: corrupt.length, leavesRebuilt: leavesWrong.length };
    this.#parts.observer.event({ kind: "scrub_batch_finished", ...counts });
    return undefined;
  }

  /**
   * An index can be corrupt on disk but valid in the writer's cache, in which case no write would detect it.
   */
  async #reread(after: Uint8Array | undefined): Promise<void> {
    const nowMs = this.#parts.clock.monotonicMs();
    if (nowMs < this.#rereadNotBeforeMs) return;
    this.#rereadNotBeforeMs = nowMs + REREAD_PAUSE_MS;
    await this.#parts.merkle.rereadRows(after === undefined ? 0 : leafOf(after));
  }

  #failed(message: string): number {
    this.#parts.observer.event({ kind: "scrub_failed", message });
    if (this.#hasFailed) this.#after = this.#parts.random.bytes(POSITION_BYTES);
    this.#hasFailed = !this.#hasFailed;
    return SETTLE_MS;
  }
}

/** Maps a position to its fraction of the hash space, from 0 to 1. */
function placeOf(position: Uint8Array): number {
  const top = ((position[0]! << 24) | (position[1]! << 16) | (position[2]! << 8) | position[3]!) >>> 0;
  return top / 2 ** 32;
}

/**
 * The dependencies of `CorruptRows`, which fetches rows that failed their checksum from peer replicas.
 * Anti-entropy cannot find these rows, because the Merkle tree is built from the digests that they originally
 * had. The peer replicas are tried in turn, and one that does not respond is retried later. If none has the
 * row, it is reported as lost.
 */
interface CorruptRowsDeps extends PeerQuestionsDeps, RecordMovesDeps {
  readonly ring: RingState;
}

/** Further rows are dropped from the queue. The scrubber finds them again. */
const MAX_ROWS = 4_096;
const FIRST_TRY_MS = 200;
const NEXT_TRY_MS = 15_000;
const MAX_REPAIR_MS = 60_000;

interface CorruptRow {
  readonly position: Uint8Array;
  /** The peer replicas that have no valid copy either. */
  readonly askedInVain: Set<NodeId>;
}

export class CorruptRows {
  readonly #parts: CorruptRowsDeps;
  readonly #rows = new Map<string, CorruptRow>();
  #disarm: () => void = () => undefined;
  #isRepairing = false;
  #isFoundMeanwhile = false;

  constructor(parts: CorruptRowsDeps) {
    this.#parts = parts;
  }

  found(position: Uint8Array): void {
    const name = position.join();
    if (this.#rows.size >= MAX_ROWS || this.#rows.has(name)) return;
    // Copied, because positions are views into messages.
    this.#rows.set(name, { position: position.slice(), askedInVain: new Set() });
    // The first of several rows starts the timer, and those that follow shortly are repaired with it. A row
    // that is waiting for a retry must not delay new ones.
    if (this.#isFoundMeanwhile) return;
    this.#isFoundMeanwhile = true;
    if (!this.#isRepairing) this.#arm(FIRST_TRY_MS);
  }

  #arm(delayMs: number): void {
    this.#disarm();
    this.#disarm = this.#parts.timers.after(delayMs, () => void this.#try());
  }

  async #try(): Promise<void> {
    this.#isRepairing = true;
    this.#isFoundMeanwhile = false;
    await this.#repair();
    this.#isRepairing = false;
    if (this.#isFoundMeanwhile) this.#arm(FIRST_TRY_MS);
    else if (this.#rows.size > 0) this.#arm(NEXT_TRY_MS);
  }

  async #repair(): Promise<void> {
    if (this.#parts.ring.current() === undefined) return;
    const peers = new Set([...this.#rows.values()].flatMap((row) => this.#coOwnersOf(row)));
    for (const peer of [...peers].sort()) if (this.#parts.isReachable(peer)) await this.#fetchFrom(peer);
    for (const [name, row] of this.#rows) {
      if (!this.#coOwnersOf(row).every((peer) => row.askedInVain.has(peer))) continue;
      this.#rows.delete(name);
      this.#lost(row);
    }
  }

  async #fetchFrom(peer: NodeId): Promise<void> {
    const { ring, clock, observer } = this.#parts;
    const rows = [...this.#rows.values()].filter(
      (row) => this.#coOwnersOf(row).includes(peer) && !row.askedInVain.has(peer),
    );
    const epoch = ring.current()?.epoch ?? 0;
    const named = {
      peer,
      ring: { epoch, digest: ring.hash() },
      deadlineMs: clock.monotonicMs() + MAX_REPAIR_MS,
      isWanted: () => true,
    };
    const questions = new PeerQuestions(named, noExchange(), this.#parts);
    const positions = rows.map(({ position }) => position).sort(compareBytes);
    try {
      const pulled = await pullRecords(positions, questions, this.#parts, { rewrite: true });
      for (const position of [...pulled.missing, ...pulled.refused])
        this.#rows.get(position.join())?.askedInVain.add(peer);
      for (const position of pulled.stored) this.#rows.delete(position.join());
      if (pulled.stored.length > 0)
        observer.event({ kind: "corrupt_rows_repaired", peerId: peer, rows: pulled.stored.length });
    } catch (error) {
      if (!(error instanceof ExchangeStopped)) throw error;
      observer.event({ kind: "corrupt_rows_repair_failed", peerId: peer, reason: error.message });
    }
  }

  #lost({ position }: CorruptRow): void {
    const partition = this.#partitionOf(position);
    const isOwner = this.#parts.ring.preferenceList(partition).owners.includes(this.#parts.self);
    this.#parts.observer.event({ kind: "corrupt_row_lost", partition, isOwner });
  }

  /**
   * Empty if this node does not own the partition, since the row is then misplaced and the owners have their
   * own.
   */
  #coOwnersOf({ position }: CorruptRow): NodeId[] {
    const { ring, self } = this.#parts;
    if (ring.current() === undefined) return [];
    const partition = this.#partitionOf(position);
    const { owners } = ring.preferenceList(partition);
    return owners.filter((owner) => owner !== self && areOwners(ring, partition, self, owner));
  }

  #partitionOf(position: Uint8Array): number {
    return partitionOf(position, this.#parts.ring.current()?.parameters.partitions ?? 1);
  }
}
