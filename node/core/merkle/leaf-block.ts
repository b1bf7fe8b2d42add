import { blockOf, HASH_BYTES, isZeroHash, LEAVES_PER_BLOCK, xorHash } from "./leaf.ts";
import { type LeafChanges, readInt, writeInt } from "./leaf-changes.ts";
import type { TreeBlock } from "../ports/database.ts";

/**
 * One block of leaves in the form in which it is stored: all hashes, then the number of rows of each leaf (4
 * bytes, signed). It always takes 20 KiB. So a fold changes only the leaves concerned, and the database
 * overwrites the block in place.
 *
 * Any bytes can be read as a block. If a bad disk changed them, some hash is wrong. The check against the
 * rows finds and repairs it.
 */
const KEYS_AT = LEAVES_PER_BLOCK * HASH_BYTES;
const KEYS_BYTES = 4;
const BLOCK_BYTES = KEYS_AT + LEAVES_PER_BLOCK * KEYS_BYTES;

export class LeafBlock {
  readonly block: number;
  readonly #root: Uint8Array;
  readonly #leaves: Uint8Array;
  #keys: number;

  /** Uses the bytes of `stored` without a copy, and changes them. */
  constructor(block: number, stored: TreeBlock | undefined) {
    this.block = block;
    this.#root = sized(stored?.root, HASH_BYTES);
    this.#leaves = sized(stored?.leaves, BLOCK_BYTES);
    this.#keys = stored?.keys ?? 0;
  }

  /** Applies the changes that belong to this block. */
  apply(changes: LeafChanges): void {
    for (let i = 0; i < changes.count; i++) {
      const leaf = changes.leafAt(i);
      if (blockOf(leaf) !== this.block) continue;
      const index = leaf % LEAVES_PER_BLOCK;
      changes.xorInto(this.#leaves, index * HASH_BYTES, i);
      changes.xorInto(this.#root, 0, i);
      this.#addKeys(index, changes.keysAt(i));
    }
  }

  keysOf(leaf: number): number {
    return readInt(this.#leaves, KEYS_AT + (leaf % LEAVES_PER_BLOCK) * KEYS_BYTES);
  }

  /** True if the hash is that of an empty leaf. It creates no view. */
  isZero(leaf: number): boolean {
    return isZeroHash(this.#leaves, (leaf % LEAVES_PER_BLOCK) * HASH_BYTES);
  }

  /** The leaves that have a hash or count rows, ascending. In a small store, these are few. */
  occupiedLeaves(): number[] {
    const words = new DataView(this.#leaves.buffer, this.#leaves.byteOffset, BLOCK_BYTES);
    const occupied: number[] = [];
    for (let index = 0; index < LEAVES_PER_BLOCK; index++) {
      const at = index * HASH_BYTES;
      const hash =
        words.getInt32(at) | words.getInt32(at + 4) | words.getInt32(at + 8) | words.getInt32(at + 12);
      if (hash !== 0 || words.getInt32(KEYS_AT + index * KEYS_BYTES) !== 0)
        occupied.push(this.block * LEAVES_PER_BLOCK + index);
    }
    return occupied;
  }

  /** A view: later changes show in it. */
  hashOf(leaf: number): Uint8Array {
    const at = (leaf % LEAVES_PER_BLOCK) * HASH_BYTES;
    return this.#leaves.subarray(at, at + HASH_BYTES);
  }

  /** The block as it is stored, with all lists of changes up to `through`. It shares its bytes with this. */
  stored(through: number): TreeBlock {
    return { block: this.block, through, keys: this.#keys, root: this.#root, leaves: this.#leaves };
  }

  /** Computes root and number of rows again from the leaves. True if they were right before. */
  sumAgain(): boolean {
    // Not slice(): SQLite returns a Buffer, whose slice is not a copy.
    const before = { root: new Uint8Array(this.#root), keys: this.#keys };
    this.#root.fill(0);
    this.#keys = 0;
    for (const leaf of this.occupiedLeaves()) {
      xorHash(this.#root, 0, this.#leaves, (leaf % LEAVES_PER_BLOCK) * HASH_BYTES);
      this.#keys += this.keysOf(leaf);
    }
    return this.#keys === before.keys && this.#root.every((byte, i) => byte === before.root[i]);
  }

  #addKeys(index: number, keys: number): void {
    if (keys === 0) return;
    const at = KEYS_AT + index * KEYS_BYTES;
    writeInt(this.#leaves, at, readInt(this.#leaves, at) + keys);
    this.#keys += keys;
  }
}

function sized(bytes: Uint8Array | undefined, length: number): Uint8Array {
  if (bytes?.length === length) return bytes;
  const right = new Uint8Array(length);
  if (bytes !== undefined) right.set(bytes.subarray(0, length));
  return right;
}
