import { type LeafHash, type LeafRange, LEAF_COUNT, type PartitionSummary } from "../ports/merkle-store.ts";
import { BLOCK_COUNT, blockOf, HASH_BYTES, LEAVES_PER_BLOCK, xorHash } from "./leaf.ts";
import type { TreeBlockHead, TreeTables } from "../ports/database.ts";
import { LeafBlock } from "./leaf-block.ts";
import { LeafChanges } from "./leaf-changes.ts";

/**
 * The tree as one read transaction sees it: blocks, and the changes that wait for them (tree-writer.ts).
 *
 * With up to 256 partitions, their roots are sums of block roots, and no leaf is read. With more partitions,
 * the roots are computed from the leaves.
 */
export class TreeReader {
  readonly #tree: TreeTables;
  readonly #heads: readonly TreeBlockHead[];
  /** For each block, the number of the last list that it contains. */
  readonly #through = new Array<number>(BLOCK_COUNT).fill(0);
  /** Not grouped by block as in the writer: most questions are about one block, and come once. */
  readonly #lists: readonly { readonly seq: number; readonly changes: LeafChanges }[];

  constructor(tree: TreeTables) {
    this.#tree = tree;
    this.#heads = tree.heads();
    for (const head of this.#heads) this.#through[head.block] = head.through;
    this.#lists = tree.changes(0).map(({ seq, changes }) => ({ seq, changes: new LeafChanges(changes) }));
  }

  /** `partitions`: a power of two up to LEAF_COUNT. */
  partitions(partitions: number): PartitionSummary[] {
    const summaries = Array.from({ length: partitions }, () => ({
      root: new Uint8Array(HASH_BYTES),
      keys: 0,
    }));
    const leavesPerPartition = LEAF_COUNT / partitions;
    if (partitions > BLOCK_COUNT) this.#sumLeaves(summaries, leavesPerPartition);
    else this.#sumBlocks(summaries, leavesPerPartition);
    this.#addWaiting(summaries, leavesPerPartition);
    return summaries;
  }

  /** Leaves of the range whose hash is not zero, ascending. */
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

  /** Finds blocks in the range whose root is not the sum of their leaves. Returns the last leaf of each. */
  rootsWrong({ first, count }: LeafRange): number[] {
    const wrong: number[] = [];
    const end = Math.min(first + count, LEAF_COUNT);
    for (let block = blockOf(first); block * LEAVES_PER_BLOCK < end; block++) {
      if (this.#isOccupied(block) && !this.block(block).sumAgain())
        wrong.push((block + 1) * LEAVES_PER_BLOCK - 1);
    }
    return wrong;
  }

  block(block: number): LeafBlock {
    const leaves = new LeafBlock(block, this.#tree.block(block));
    for (const { seq, changes } of this.#lists) if (seq > this.#through[block]!) leaves.apply(changes);
    return leaves;
  }

  /** Blocks that have a non-empty leaf, or had one lately. Ascending. */
  occupiedBlocks(): number[] {
    const occupied = new Set(this.#heads.map(({ block }) => block));
    for (const { changes } of this.#lists) {
      for (let i = 0; i < changes.count; i++) occupied.add(blockOf(changes.leafAt(i)));
    }
    // A damaged table can name any block.
    return [...occupied]
      .filter((block) => Number.isInteger(block) && block >= 0 && block < BLOCK_COUNT)
      .sort((a, b) => a - b);
  }

  #isOccupied(block: number): boolean {
    if (this.#heads.some((head) => head.block === block)) return true;
    return this.#lists.some(({ changes }) => changes.concern(block));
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
        summary.keys += leaves.keysOf(leaf);
      }
    }
  }

  #addWaiting(summaries: Summary[], leavesPerPartition: number): void {
    for (const { seq, changes } of this.#lists) {
      for (let i = 0; i < changes.count; i++) {
        const leaf = changes.leafAt(i);
        if (seq <= this.#through[blockOf(leaf)]!) continue;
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
