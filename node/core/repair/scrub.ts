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
 * The slow full check. About once an interval, it reads all rows and leaves of this node's own data, a few
 * rows at a time. It compares them with what was written. It finds errors that no read and no exchange finds:
 *
 * - A bit has flipped in a row that no client asks for. The row's digest, and with it the tree, still have
 *   the hash of the old bytes.
 * - A leaf is not the sum of its rows.
 * - A row will end, but is not in the list of due rows. So it would stay on disk.
 *
 * Wrong leaves are computed again, and such rows are listed again. Corrupt rows go to scrub.ts.
 *
 * After a step over 1 % of the hash space, the scrub waits 1 % of the interval. So the pace does not depend
 * on the number of rows. The scrub begins at a random place, so a node that restarts every hour still gets
 * round.
 *
 * If a place cannot be read twice, the scrub goes on at another random place. Once an hour at most, the
 * writer is asked to read such a place too. If an index has rotted, the writer builds it again.
 */
interface ScrubDeps extends Runtime {
  readonly merkle: MerkleStore;
  readonly throttle: Throttle;
  readonly scrubIntervalMs: number;
  readonly onCorrupt: (position: Uint8Array) => void;
}

/** Rows that one query reads: some milliseconds of a reader thread with 1 KiB values. */
const ROWS_PER_STEP = 256;
/** Pause before the first step, and after one that failed. */
const SETTLE_MS = 10_000;
const POSITION_BYTES = 16;
/** If an index is built again, the whole file is read while writes wait. So this is rare. */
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

  /** Returns the pause before the next step, in milliseconds. */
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

  /** Why leaves and lists could not be repaired; undefined if they were. */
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

  /** An index may have rotted on disk and be sound in the writer's memory. No write would ever find that. */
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

/** Where in the hash space a position lies, from 0 to 1. */
function placeOf(position: Uint8Array): number {
  const top = ((position[0]! << 24) | (position[1]! << 16) | (position[2]! << 8) | position[3]!) >>> 0;
  return top / 2 ** 32;
}

/**
 * Fetches rows of this node that failed their check from co-owners. The tree does not show these rows,
 * because it is made of the digests that they once had. Each co-owner is asked in turn. If all were asked and
 * no co-owner has the row, the row is lost here, and that is reported. If a co-owner does not answer, it is
 * asked again later.
 */
interface CorruptRowsDeps extends PeerQuestionsDeps, RecordMovesDeps {
  readonly ring: RingState;
}

/** Further rows are dropped. The scrub finds them again. */
const MAX_ROWS = 4_096;
const FIRST_TRY_MS = 200;
const NEXT_TRY_MS = 15_000;
const MAX_REPAIR_MS = 60_000;

interface CorruptRow {
  readonly position: Uint8Array;
  /** Co-owners that have no sound copy either. */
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
    // This is a copy, because positions are views of messages.
    this.#rows.set(name, { position: position.slice(), askedInVain: new Set() });
    // The first of several rows sets the timer. Those that follow at once are repaired with it. A row that
    // waits for its next try must not make new ones wait.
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

  /** Empty if this node does not own the partition. Then the row is misplaced, and the owners have theirs. */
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
