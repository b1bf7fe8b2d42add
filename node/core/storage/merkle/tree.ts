import type { Database, TreeBlockHead, TreeTables } from "../../ports/database.ts";
import {
  LEAF_COUNT,
  type LeafHash,
  type LeafRange,
  type PartitionSummary,
} from "../../ports/replica-store.ts";
import {
  BLOCK_COUNT,
  blockOf,
  leafLowerBound,
  HASH_BYTES,
  LeafBlock,
  LeafChanges,
  LEAVES_PER_BLOCK,
  PendingChanges,
  xorHash,
} from "./leaves.ts";

/**
 * The Merkle tree of data.db (Dynamo §4.7), which is updated in the same transactions as the rows.
 *
 * A put changes one of 2^18 leaves, so updating leaves in place would dirty an extra 4 KiB page for almost
 * every put. Instead, each transaction appends its changes to the open change list, which rewrites the same
 * page every time. After CHANGES_PER_FOLD changes the list is closed, and the next block in round-robin order
 * is *folded*: all its pending changes are applied to the leaves that it stores.
 *
 * Invariant at every commit: a leaf's value is what its block stores, plus its changes in all lists numbered
 * above the block's `appliedSeq`.
 *
 * Closing list v folds block v mod 256. After 256 folds every block has applied a given list, which is then
 * deleted, so the lists never hold more than about 256 × CHANGES_PER_FOLD changes in total.
 */

/**
 * Reads the tree within one read transaction, by combining the blocks with their pending changes.
 *
 * With up to 256 partitions, partition roots are the XOR of block roots and no leaves are read. With more,
 * they are computed from the leaves.
 */
export class TreeReader {
  readonly #tree: TreeTables;
  readonly #heads: readonly TreeBlockHead[];
  /** For each block, the sequence number of the last list that it has applied. */
  readonly #appliedSeqs = new Array<number>(BLOCK_COUNT).fill(0);
  /** Unlike in the writer, these are not grouped by block, because most queries read a single block once. */
  readonly #lists: readonly { readonly seq: number; readonly changes: LeafChanges }[];

  constructor(tree: TreeTables) {
    this.#tree = tree;
    this.#heads = tree.heads();
    for (const head of this.#heads) this.#appliedSeqs[head.block] = head.appliedSeq;
    this.#lists = tree.changes(0).map(({ seq, changes }) => ({ seq, changes: new LeafChanges(changes) }));
  }

  /**
   * The number of rows that the tree includes. Never negative, even if the tree is corrupt. If it is 0, the caller must
   * count the rows instead, because a database without rows is exempt from the check for stale data
   * (recovery/stale-data.ts).
   */
  rowCount(): number {
    const { keys } = this.partitions(1)[0]!;
    return Number.isSafeInteger(keys) ? Math.max(0, keys) : 0;
  }

  /** `partitions` must be a power of two, at most LEAF_COUNT. */
  partitions(partitions: number): PartitionSummary[] {
    const summaries = Array.from({ length: partitions }, () => ({
      root: new Uint8Array(HASH_BYTES),
      keys: 0,
    }));
    const leavesPerPartition = LEAF_COUNT / partitions;
    if (partitions > BLOCK_COUNT) this.#sumLeaves(summaries, leavesPerPartition);
    else this.#sumBlocks(summaries, leavesPerPartition);
    this.#addPending(summaries, leavesPerPartition);
    return summaries;
  }

  /** Returns the leaves in the range that have a non-zero hash, in ascending order. */
  leaves({ first, count }: LeafRange): LeafHash[] {
    const found: LeafHash[] = [];
    const end = Math.min(first + count, LEAF_COUNT);
    for (let block = blockOf(first); block * LEAVES_PER_BLOCK < end; block++) {
      if (!this.#isOccupied(block)) continue;
      const leaves = this.block(block);
      for (const leaf of leaves.occupiedLeaves()) {
        if (leaf >= first && leaf < end && !leaves.isZero(leaf))
          found.push({ leaf, hash: leaves.hashOf(leaf) });
      }
    }
    return found;
  }

  /** Returns the last leaf of each block in the range whose root does not match its leaves. */
  invalidRoots({ first, count }: LeafRange): number[] {
    const invalid: number[] = [];
    const end = Math.min(first + count, LEAF_COUNT);
    for (let block = blockOf(first); block * LEAVES_PER_BLOCK < end; block++) {
      if (this.#isOccupied(block) && !this.block(block).recomputeRoot())
        invalid.push((block + 1) * LEAVES_PER_BLOCK - 1);
    }
    return invalid;
  }

  block(block: number): LeafBlock {
    const leaves = new LeafBlock(block, this.#tree.block(block));
    for (const { seq, changes } of this.#lists) if (seq > this.#appliedSeqs[block]!) leaves.apply(changes);
    return leaves;
  }

  /** The blocks that have or recently had a non-empty leaf, in ascending order. */
  occupiedBlocks(): number[] {
    const occupied = new Set(this.#heads.map(({ block }) => block));
    for (const { changes } of this.#lists) {
      for (let i = 0; i < changes.count; i++) occupied.add(blockOf(changes.leafAt(i)));
    }
    // A corrupt table can contain any block number.
    return [...occupied]
      .filter((block) => Number.isInteger(block) && block >= 0 && block < BLOCK_COUNT)
      .sort((a, b) => a - b);
  }

  #isOccupied(block: number): boolean {
    if (this.#heads.some((head) => head.block === block)) return true;
    return this.#lists.some(({ changes }) => changes.affects(block));
  }

  #sumBlocks(summaries: Summary[], leavesPerPartition: number): void {
    for (const { block, root, keys } of this.#heads) {
      const summary = summaries[Math.floor((block * LEAVES_PER_BLOCK) / leavesPerPartition)]!;
      xorHash(summary.root, 0, root);
      summary.keys += keys;
    }
  }

  #sumLeaves(summaries: Summary[], leavesPerPartition: number): void {
    for (const { block } of this.#heads) {
      const leaves = new LeafBlock(block, this.#tree.block(block));
      for (const leaf of leaves.occupiedLeaves()) {
        const summary = summaries[Math.floor(leaf / leavesPerPartition)]!;
        xorHash(summary.root, 0, leaves.hashOf(leaf));
        summary.keys += leaves.keyCount(leaf);
      }
    }
  }

  #addPending(summaries: Summary[], leavesPerPartition: number): void {
    for (const { seq, changes } of this.#lists) {
      for (let i = 0; i < changes.count; i++) {
        const leaf = changes.leafAt(i);
        if (seq <= this.#appliedSeqs[blockOf(leaf)]!) continue;
        const summary = summaries[Math.floor(leaf / leavesPerPartition)]!;
        changes.xorInto(summary.root, 0, i);
        summary.keys += changes.keysAt(i);
      }
    }
  }
}

interface Summary {
  readonly root: Uint8Array;
  keys: number;
}

const CHANGES_PER_FOLD = 128;

interface State {
  readonly open: LeafChanges;
  openSeq: number;
  /**
   * The sequence numbers of the lists on disk, ascending. The open list is the last, once it has been
   * written.
   */
  readonly seqs: number[];
  /** The changes from all lists that have not been folded into their blocks yet. */
  readonly pending: PendingChanges;
}

type TreeDatabase = Pick<Database, "tree" | "digests">;

export class TreeWriter {
  readonly #database: TreeDatabase;
  readonly #changesPerFold: number;
  readonly #invalidLeaves = new Set<number>();
  readonly #invalidBlocks = new Set<number>();
  /** How many changes of the open list are already in `pending`. They reach the disk with the commit. */
  #flushed = 0;
  /** Undefined before the first transaction and after a failed one. */
  #state: State | undefined;

  constructor(database: TreeDatabase, changesPerFold = CHANGES_PER_FOLD) {
    this.#database = database;
    this.#changesPerFold = changesPerFold;
  }

  /** Call this in each transaction, before its first change. */
  begin(): void {
    this.#state ??= this.#load();
  }

  /** Records that a row was written or deleted. Undefined means no row. */
  recordRowChange(position: Uint8Array, before: Uint8Array | undefined, after: Uint8Array | undefined): void {
    this.#state!.open.recordRowChange(position, before, after);
  }

  /** Marks a leaf whose hash may not match its rows, so that it is recomputed before the commit. */
  invalidate(leaf: number): void {
    this.#invalidLeaves.add(leaf);
  }

  /** Like `invalidate`, but also recomputes and rewrites the root of the leaf's block. */
  rebuild(leaf: number): void {
    this.#invalidLeaves.add(leaf);
    this.#invalidBlocks.add(blockOf(leaf));
  }

  /** The number of rows that the leaf includes, with the changes of this transaction. Must precede `rebuild`. */
  keyCount(leaf: number): number {
    this.#collectPending(this.#state!);
    return this.#currentBlock(blockOf(leaf), this.#state!).keyCount(leaf);
  }

  /** Writes the changes. Call this in each transaction, after its last change. */
  flush(): void {
    const state = this.#state!;
    if (state.open.count === this.#flushed && this.#invalidLeaves.size === 0) return;
    this.#collectPending(state);
    this.#recomputeInvalidLeaves(state);
    const seq = state.openSeq;
    this.#database.tree.writeChanges({ seq, changes: state.open.bytes() });
    if (state.seqs.at(-1) !== seq) state.seqs.push(seq);
    const folds = Math.floor(state.open.count / this.#changesPerFold);
    const minFolds = this.#invalidBlocks.size > 0 ? 1 : 0;
    if (Math.max(folds, minFolds) > 0) this.#close(state, Math.max(folds, minFolds));
  }

  /**
   * Discards the changes of a failed transaction, along with the cached state, which may no longer match the
   * disk.
   */
  rollback(): void {
    this.#invalidLeaves.clear();
    this.#invalidBlocks.clear();
    this.#flushed = 0;
    this.#state = undefined;
  }

  #load(): State {
    const { tree } = this.#database;
    const appliedSeqs = new Array<number>(BLOCK_COUNT).fill(0);
    for (const head of tree.heads()) appliedSeqs[head.block] = head.appliedSeq;
    const lists = tree.changes(0).map(({ seq, changes }) => ({ seq, changes: new LeafChanges(changes) }));
    const pending = new PendingChanges();
    for (const { seq, changes } of lists) pending.addUnapplied(changes, seq, appliedSeqs);
    const seqs = lists.map(({ seq }) => seq);
    const last = lists.at(-1);
    // A list that any block has applied is closed, because further changes in it would never reach that
    // block.
    const lastClosedSeq = Math.max(...appliedSeqs);
    if (last !== undefined && last.seq > lastClosedSeq) {
      this.#flushed = last.changes.count;
      return { open: last.changes, openSeq: last.seq, seqs, pending };
    }
    this.#flushed = 0;
    return { open: new LeafChanges(), openSeq: lastClosedSeq + 1, seqs, pending };
  }

  #collectPending({ open, pending }: State): void {
    pending.addFrom(open, this.#flushed);
    this.#flushed = open.count;
  }

  #close(state: State, folds: number): void {
    const appliedSeq = state.openSeq + folds - 1;
    for (const block of this.#invalidBlocks) this.#fold(block, state, appliedSeq);
    this.#invalidBlocks.clear();
    for (let i = 0; i < Math.min(folds, BLOCK_COUNT); i++) {
      this.#fold((state.openSeq + i) % BLOCK_COUNT, state, appliedSeq);
    }
    state.openSeq = appliedSeq + 1;
    state.open.clear();
    this.#flushed = 0;
    const obsoleteSeq = appliedSeq + 1 - BLOCK_COUNT;
    if (state.seqs[0]! > obsoleteSeq) return;
    this.#database.tree.dropChanges(obsoleteSeq);
    while (state.seqs.length > 0 && state.seqs[0]! <= obsoleteSeq) state.seqs.shift();
  }

  #fold(block: number, { pending }: State, appliedSeq: number): void {
    const changes = pending.get(block);
    const isInvalid = this.#invalidBlocks.has(block);
    // The block can keep its old `appliedSeq`, because the lists since then contain no change for it.
    if (!isInvalid && (changes === undefined || changes.count === 0)) return;
    const leaves = new LeafBlock(block, this.#database.tree.block(block));
    if (changes !== undefined) leaves.apply(changes);
    changes?.clear();
    if (isInvalid) leaves.recomputeRoot();
    this.#database.tree.writeBlock(leaves.toStored(appliedSeq));
  }

  #recomputeInvalidLeaves(state: State): void {
    if (this.#invalidLeaves.size === 0) return;
    for (const leaf of this.#invalidLeaves) this.#correctLeaf(leaf, state);
    this.#invalidLeaves.clear();
    this.#collectPending(state);
  }

  /** Appends the change that makes the leaf match its rows. */
  #correctLeaf(leaf: number, state: State): void {
    const leaves = this.#currentBlock(blockOf(leaf), state);
    const { keys, hash } = computeLeaf(this.#database, leaf);
    xorHash(hash, 0, leaves.hashOf(leaf));
    const keyDelta = keys - leaves.keyCount(leaf);
    state.open.add(leaf, keyDelta, hash);
  }

  #currentBlock(block: number, { pending }: State): LeafBlock {
    const leaves = new LeafBlock(block, this.#database.tree.block(block));
    const changes = pending.get(block);
    if (changes !== undefined) leaves.apply(changes);
    return leaves;
  }
}

const ROWS_PER_READ = 1_024;

/** Computes a leaf from its rows: their number and the XOR of their digests. */
function computeLeaf(database: TreeDatabase, leaf: number): { keys: number; hash: Uint8Array } {
  const hash = new Uint8Array(HASH_BYTES);
  const before = leafLowerBound(leaf + 1);
  let keys = 0;
  for (let after = leafLowerBound(leaf); ;) {
    const rows = database.digests(after, before, ROWS_PER_READ);
    for (const { digest } of rows) xorHash(hash, 0, digest);
    keys += rows.length;
    if (rows.length < ROWS_PER_READ) return { keys, hash };
    after = rows.at(-1)!.position;
  }
}
