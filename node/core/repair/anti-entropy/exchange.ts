import type { NodeId } from "../../node-id.ts";
import type { LeafHash, LeafRange, MerkleStore, ReplicaStore, Stored } from "../../ports/replica-store.ts";
import type { Runtime } from "../../ports/runtime.ts";
import type { RingState } from "../../ring/preference-list.ts";
import type { Rpc } from "../../rpc/rpc.ts";
import { sleep, type Throttle } from "../../scheduling.ts";
import { leafOf } from "../../storage/merkle/leaves.ts";
import { compareBytes } from "../../version/record.ts";
import {
  type ExchangeReport,
  ExchangeStopped,
  noExchange,
  PeerQuestions,
  readOrStop,
  type TimeAllowed,
} from "./client.ts";
import {
  differingLeaves,
  type Direction,
  inBoth,
  leafGroups,
  partitionOfLeaf,
  sharedPartitions,
} from "./diff.ts";
import { MAX_POSITIONS, MAX_ROWS_PER_ANSWER } from "./messages.ts";
import { type DifferingRow, directionsOf, pullRecords, pushRecords, RowComparison } from "./sync.ts";

/**
 * One anti-entropy exchange, which synchronizes this node with a peer in all partitions that both own (Dynamo
 * §4.7). It descends the Merkle trees by comparing the roots, the leaves of differing partitions, the rows of
 * differing leaves, and the versions of differing rows. Only then does it transfer records.
 *
 * Writes in flight also make leaves differ, so the leaves are rechecked after a short delay. If roots differ
 * but their leaves do not, a root may be corrupt, so both sides verify their roots whenever they read leaves.
 *
 * Invariant: a partition counts as synced only if
 *
 * - each of its leaves was equal at some moment since the exchange started, or
 * - every valid row that the peer had in it is in the local store.
 */


export interface ExchangeDeps extends Runtime {
  readonly ring: RingState;
  readonly merkle: MerkleStore;
  readonly store: Pick<ReplicaStore, "store">;
  readonly rpc: Rpc;
  readonly throttle: Throttle;
  readonly isReachable: (peer: NodeId) => boolean;
  /** Called for each local row that fails its checksum. */
  readonly onCorrupt: (position: Uint8Array) => void;
  /** Rebuilds the roots of the blocks that contain these leaves. Resolves once they are on stable storage. */
  readonly onRootsWrong: (leaves: readonly number[]) => Promise<Stored>;
}

export interface ExchangeLimits extends TimeAllowed {
  /** The delay before differing leaves are rechecked, or undefined to skip the recheck. */
  readonly recheckMs: number | undefined;
}

interface DifferingRoots {
  readonly partitions: readonly number[];
  /** The number of local rows in those partitions. */
  readonly keys: number;
}

/** Up to this many rows, comparing the leaves is faster than comparing the roots again. */
const MAX_CHEAP_KEYS = 2_048;
const MAX_ROOT_LOOKS = 20;
const ROOT_LOOK_PAUSE_MS = 250;
/** Leaves whose rows are compared in one step: about 10,000 rows on a node with 10 million. */
const LEAVES_PER_STEP = 256;
/** Limits how many leaves are rebuilt when their hashes differ but their rows do not. */
const MAX_REBUILT_LEAVES = 16;

export class Exchange {
  readonly peer: NodeId;
  readonly #parts: ExchangeDeps;
  readonly #limits: ExchangeLimits;
  readonly #tally = noExchange();
  readonly #uncovered = new Set<number>();
  readonly #leavesLeft = new Map<number, number>();
  readonly #spoilt = new Set<number>();
  readonly #unreadable = new Set<number>();
  /** One leaf from each local block whose root is not the sum of its leaves. */
  readonly #rootsWrong = new Set<number>();
  /** The partitions to compare, or undefined for all that both nodes own. */
  readonly #asked: readonly number[] | undefined;
  #shared: readonly number[] = [];
  #reason = "";
  #found = false;

  /** @param partitions a sorted subset of those that both nodes store, or undefined for all that both own */
  constructor(peer: NodeId, limits: ExchangeLimits, parts: ExchangeDeps, partitions?: readonly number[]) {
    this.peer = peer;
    this.#asked = partitions;
    this.#limits = limits;
    this.#parts = parts;
  }

  /**
   * True once the peer has responded and a difference was found. From then on, records may be transferred.
   */
  get hasFoundDifferences(): boolean {
    return this.#found;
  }

  async run(): Promise<ExchangeReport> {
    const startMs = this.#parts.clock.monotonicMs();
    const outcome = await this.#outcome();
    return {
      ...this.#tally,
      peer: this.peer,
      outcome,
      reason: this.#reason,
      ...this.#covered(),
      durationMs: this.#parts.clock.monotonicMs() - startMs,
    };
  }

  #covered(): Pick<ExchangeReport, "partitionsCovered" | "partitionsUnreadable"> {
    const partitionsCovered = this.#shared.filter((partition) => !this.#uncovered.has(partition));
    return {
      partitionsCovered,
      partitionsUnreadable: partitionsCovered.filter((partition) => this.#unreadable.has(partition)),
    };
  }

  async #outcome(): Promise<ExchangeReport["outcome"]> {
    try {
      await this.#compare();
    } catch (error) {
      if (!(error instanceof ExchangeStopped)) throw error;
      this.#reason = error.message;
      return error.outcome;
    }
    if (this.#reason !== "") return "failed";
    const { recordsPulled, recordsPushed } = this.#tally;
    return recordsPulled + recordsPushed + this.#rootsWrong.size > 0 ? "repaired" : "equal";
  }

  async #compare(): Promise<void> {
    const { self, ring } = this.#parts;
    const current = ring.current();
    if (current === undefined) throw new ExchangeStopped("postponed", "this node has no ring");
    const { partitions } = current.parameters;
    const asked = { peer: this.peer, ring: { epoch: current.epoch, digest: ring.hash() } };
    const questions = new PeerQuestions({ ...asked, ...this.#limits }, this.#tally, this.#parts);
    const shared = this.#asked ?? sharedPartitions(ring, self, this.peer);
    for (const partition of shared) this.#uncovered.add(partition);
    this.#shared = shared;

    const first = await this.#rootsThatDiffer(partitions, questions);
    this.#tally.partitionsCompared = shared.length;
    this.#tally.partitionsDiffering = first.partitions.length;
    const differing = await this.#lastingOf(first, () => this.#rootsThatDiffer(partitions, questions));
    if (differing.length === 0) return;
    this.#found = true;
    await this.#compareLeaves(differing, partitions, questions);
  }

  /** Marks the partitions whose roots now match as synced, and returns those that are still unsynced. */
  async #rootsThatDiffer(partitions: number, questions: PeerQuestions): Promise<DifferingRoots> {
    const shared = this.#shared;
    const roots = readOrStop(await this.#parts.merkle.partitionRoots(partitions)).partitions;
    const answer = await questions.ask({
      kind: "roots",
      partitions: this.#asked,
      roots: shared.map((p) => roots[p]!.root),
    });
    const differing = answer.differing.flatMap((index) => shared[index] ?? []);
    this.#cover(shared.filter((partition) => !differing.includes(partition)));
    const left = differing.filter((partition) => this.#uncovered.has(partition));
    return { partitions: left, keys: left.reduce((sum, partition) => sum + roots[partition]!.keys, 0) };
  }

  /**
   * On a busy node, writes in flight make most roots differ, but different ones at each moment. Comparing all
   * roots costs as much as comparing the leaves of one partition, so it is repeated for as long as it
   * eliminates partitions.
   */
  async #lastingOf(first: DifferingRoots, look: () => Promise<DifferingRoots>): Promise<readonly number[]> {
    let left = first;
    if (this.#limits.recheckMs === undefined) return left.partitions;
    for (let looks = 1; looks < MAX_ROOT_LOOKS && left.keys > MAX_CHEAP_KEYS; looks++) {
      const before = left.partitions.length;
      await sleep(ROOT_LOOK_PAUSE_MS, this.#parts.timers);
      left = await look();
      if (left.partitions.length === before) break;
    }
    return left.partitions;
  }

  async #compareLeaves(differing: readonly number[], partitions: number, questions: PeerQuestions) {
    const first = await this.#leavesThatDiffer(leafGroups(differing, partitions), questions);
    let leaves: readonly number[] = [];
    if (this.#limits.recheckMs === undefined) leaves = first;
    else if (first.length > 0) {
      await sleep(this.#limits.recheckMs, this.#parts.timers);
      const again = [...new Set(first.map((leaf) => partitionOfLeaf(leaf, partitions)))];
      leaves = inBoth(first, await this.#leavesThatDiffer(leafGroups(again, partitions), questions));
    }
    this.#tally.leavesDiffering = leaves.length;
    for (const leaf of leaves) {
      const partition = partitionOfLeaf(leaf, partitions);
      this.#leavesLeft.set(partition, (this.#leavesLeft.get(partition) ?? 0) + 1);
    }
    this.#cover(differing.filter((partition) => !this.#leavesLeft.has(partition)));
    const alike: number[] = [];
    for (const step of this.#stepsOf(leaves)) {
      alike.push(...(await this.#repairLeaves(step, partitions, questions)));
      for (const leaf of step) this.#leafDone(partitionOfLeaf(leaf, partitions));
    }
    if (alike.length > 0) await this.#rebuild(alike.slice(0, MAX_REBUILT_LEAVES));
    if (this.#rootsWrong.size === 0) return;
    const rebuilt = await this.#parts.onRootsWrong([...this.#rootsWrong]);
    if (!rebuilt.ok) this.#reason = `a root of this node's tree is wrong and stays so: ${rebuilt.message}`;
  }

  /** Starts at a random step, so that rows that keep failing cannot permanently block the rows after them. */
  #stepsOf(leaves: readonly number[]): (readonly number[])[] {
    const steps: (readonly number[])[] = [];
    for (let at = 0; at < leaves.length; at += LEAVES_PER_STEP)
      steps.push(leaves.slice(at, at + LEAVES_PER_STEP));
    const first = steps.length > 1 ? this.#parts.random.below(steps.length) : 0;
    return [...steps.slice(first), ...steps.slice(0, first)];
  }

  async #leavesThatDiffer(groups: readonly LeafRange[][], questions: PeerQuestions): Promise<number[]> {
    const differing: number[] = [];
    for (const ranges of groups) {
      const ours: LeafHash[] = [];
      for (const range of ranges) {
        const read = readOrStop(await this.#parts.merkle.leafHashes(range));
        ours.push(...read.leaves);
        for (const leaf of read.rootsWrong) this.#rootsWrong.add(leaf);
      }
      const theirs = await questions.ask({ kind: "leaves", ranges });
      differing.push(...differingLeaves(ours, theirs.leaves));
    }
    return differing;
  }

  /** Returns the leaves in which no row differed. */
  async #repairLeaves(leaves: readonly number[], partitions: number, questions: PeerQuestions) {
    const { merkle } = this.#parts;
    const asked = new Set(leaves);
    const alike = new Set(leaves);
    const rows = new RowComparison(
      async (after) => readOrStop(await merkle.rowsOfLeaves({ leaves, after, maxRows: MAX_ROWS_PER_ANSWER })),
      (after) => questions.ask({ kind: "rows", leaves, after }),
    );
    for (;;) {
      const startMs = this.#parts.clock.monotonicMs();
      const differing = await rows.next(MAX_POSITIONS);
      for (const { position } of differing) {
        if (!asked.has(leafOf(position)))
          throw new ExchangeStopped("failed", "the peer listed a row of another partition");
        alike.delete(leafOf(position));
      }
      this.#tally.rowsDiffering += differing.length;
      await this.#repairRows(differing, partitions, questions);
      await this.#parts.throttle.afterStep(startMs);
      if (differing.length < MAX_POSITIONS) break;
    }
    this.#tally.rowsCompared += rows.rowsCompared;
    return alike;
  }

  async #repairRows(differing: readonly DifferingRow[], partitions: number, questions: PeerQuestions) {
    const positionsOf = (side: DifferingRow["side"]): Uint8Array[] =>
      differing.filter((row) => row.side === side).map(({ position }) => position);
    const onBoth = positionsOf("both");
    const { directions, unreadable } = await directionsOf(onBoth, questions, this.#parts.merkle);
    this.#cannotRead(unreadable, partitions);
    const going = (...ways: Direction[]): Uint8Array[] =>
      onBoth.filter((_, index) => ways.includes(directions[index]!));
    const pulls = inOrder([...positionsOf("theirs"), ...going("pull", "both")]);
    const pulled = await pullRecords(pulls, questions, this.#parts);
    for (const position of pulled.refused) this.#spoil(position, partitions);
    if (pulled.missing.length > 0)
      this.#reason = `the peer has ${pulled.missing.length} rows that it cannot read`;
    this.#cannotRead(pulled.missing, partitions);
    const pushes = inOrder([...positionsOf("ours"), ...going("push", "both")]);
    const pushed = await pushRecords(pushes, questions, this.#parts);
    for (const position of pushed.corrupt) this.#parts.onCorrupt(position);
    if (pushed.refused.length === 0) return;
    this.#reason = `the peer refused ${pushed.refused.length} records for good`;
    // These rows may be stored under the wrong position locally (storage/writer/batch.ts).
    const leaves = [...new Set(pushed.refused.map(leafOf))].slice(0, MAX_REBUILT_LEAVES);
    await this.#rebuild(leaves);
  }

  async #rebuild(leaves: readonly number[]): Promise<void> {
    const rebuilt = await this.#parts.merkle.rebuildLeaves(leaves);
    if (!rebuilt.ok) this.#reason = `a leaf of this node's tree is wrong and stays so: ${rebuilt.message}`;
  }

  #cannotRead(positions: readonly Uint8Array[], partitions: number): void {
    for (const position of positions) this.#unreadable.add(partitionOfLeaf(leafOf(position), partitions));
  }

  #spoil(position: Uint8Array, partitions: number): void {
    this.#spoilt.add(partitionOfLeaf(leafOf(position), partitions));
    this.#reason = "this node's store refused a record of the peer for good";
  }

  #leafDone(partition: number): void {
    const left = (this.#leavesLeft.get(partition) ?? 1) - 1;
    this.#leavesLeft.set(partition, left);
    if (left === 0 && !this.#spoilt.has(partition)) this.#cover([partition]);
  }

  #cover(partitions: readonly number[]): void {
    for (const partition of partitions) this.#uncovered.delete(partition);
  }
}

function inOrder(positions: readonly Uint8Array[]): Uint8Array[] {
  return [...positions].sort(compareBytes);
}
