import type { TreeBlock } from "../../ports/database.ts";
import { LEAF_BITS, LEAF_COUNT } from "../../ports/replica-store.ts";

/**
 * The layout of the Merkle tree, and the packed formats of its leaves and their changes. A leaf covers all
 * positions with the same top 18 bits, and a block is 1,024 consecutive leaves, which is one partition of the
 * default ring.
 *
 * Both are contiguous ranges of the position index, and independent of the number of partitions.
 */
export const BLOCK_COUNT = 256;
export const LEAVES_PER_BLOCK = LEAF_COUNT / BLOCK_COUNT;
export const HASH_BYTES = 16;

const BLOCK_SHIFT = LEAF_BITS - 8;

export function leafOf(position: Uint8Array): number {
  return (position[0]! << 10) | (position[1]! << 2) | (position[2]! >> 6);
}

export function blockOf(leaf: number): number {
  return leaf >> BLOCK_SHIFT;
}

/**
 * Returns a bound that sorts after all positions of earlier leaves and before all positions of this one. For
 * LEAF_COUNT, it sorts after every position.
 */
export function leafLowerBound(leaf: number): Uint8Array {
  if (leaf >= LEAF_COUNT) return new Uint8Array(HASH_BYTES + 1).fill(0xff);
  return Uint8Array.of(leaf >> 10, (leaf >> 2) & 0xff, (leaf & 3) << 6);
}

/** XORs 16 bytes of `source` into `target`. */
export function xorHash(target: Uint8Array, at: number, source: Uint8Array, from = 0): void {
  for (let i = 0; i < HASH_BYTES; i++) target[at + i]! ^= source[from + i]!;
}

function isZeroHash(bytes: Uint8Array, at = 0): boolean {
  for (let i = 0; i < HASH_BYTES; i++) if (bytes[at + i] !== 0) return false;
  return true;
}

/**
 * The stored form of a block is all leaf hashes, followed by each leaf's row count as a signed 32-bit
 * integer. It is always 20 KiB, so a fold modifies only the affected leaves and the database overwrites the
 * block in place.
 *
 * Any bytes parse as a block. Disk corruption just yields a wrong hash, which the scrub finds and repairs.
 */
const KEYS_OFFSET = LEAVES_PER_BLOCK * HASH_BYTES;
const KEYS_BYTES = 4;
const BLOCK_BYTES = KEYS_OFFSET + LEAVES_PER_BLOCK * KEYS_BYTES;

export class LeafBlock {
  readonly block: number;
  readonly #root: Uint8Array;
  readonly #leaves: Uint8Array;
  #keys: number;

  /** Modifies the bytes of `stored` in place, without copying them. */
  constructor(block: number, stored: TreeBlock | undefined) {
    this.block = block;
    this.#root = resize(stored?.root, HASH_BYTES);
    this.#leaves = resize(stored?.leaves, BLOCK_BYTES);
    this.#keys = stored?.keys ?? 0;
  }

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

  keyCount(leaf: number): number {
    return readInt(this.#leaves, KEYS_OFFSET + (leaf % LEAVES_PER_BLOCK) * KEYS_BYTES);
  }

  /** Whether the leaf's hash is that of an empty leaf. Unlike `hashOf`, it does not allocate. */
  isZero(leaf: number): boolean {
    return isZeroHash(this.#leaves, (leaf % LEAVES_PER_BLOCK) * HASH_BYTES);
  }

  /** The leaves with a non-zero hash or row count, in ascending order. A small store has few of them. */
  occupiedLeaves(): number[] {
    const words = new DataView(this.#leaves.buffer, this.#leaves.byteOffset, BLOCK_BYTES);
    const occupied: number[] = [];
    for (let index = 0; index < LEAVES_PER_BLOCK; index++) {
      const at = index * HASH_BYTES;
      const hash =
        words.getInt32(at) | words.getInt32(at + 4) | words.getInt32(at + 8) | words.getInt32(at + 12);
      if (hash !== 0 || words.getInt32(KEYS_OFFSET + index * KEYS_BYTES) !== 0)
        occupied.push(this.block * LEAVES_PER_BLOCK + index);
    }
    return occupied;
  }

  /** Returns a view, which reflects later changes. */
  hashOf(leaf: number): Uint8Array {
    const at = (leaf % LEAVES_PER_BLOCK) * HASH_BYTES;
    return this.#leaves.subarray(at, at + HASH_BYTES);
  }

  /**
   * Returns the stored form, which includes all change lists up to `appliedSeq` and shares this block's
   * bytes.
   */
  toStored(appliedSeq: number): TreeBlock {
    return { block: this.block, appliedSeq, keys: this.#keys, root: this.#root, leaves: this.#leaves };
  }

  /** Recomputes the root and the row count from the leaves. Returns whether they were already correct. */
  recomputeRoot(): boolean {
    // SQLite returns a Buffer, whose slice() would not copy.
    const before = { root: new Uint8Array(this.#root), keys: this.#keys };
    this.#root.fill(0);
    this.#keys = 0;
    for (const leaf of this.occupiedLeaves()) {
      xorHash(this.#root, 0, this.#leaves, (leaf % LEAVES_PER_BLOCK) * HASH_BYTES);
      this.#keys += this.keyCount(leaf);
    }
    return this.#keys === before.keys && this.#root.every((byte, i) => byte === before.root[i]);
  }

  #addKeys(index: number, keys: number): void {
    if (keys === 0) return;
    const at = KEYS_OFFSET + index * KEYS_BYTES;
    writeInt(this.#leaves, at, readInt(this.#leaves, at) + keys);
    this.#keys += keys;
  }
}

function resize(bytes: Uint8Array | undefined, length: number): Uint8Array {
  if (bytes?.length === length) return bytes;
  const resized = new Uint8Array(length);
  if (bytes !== undefined) resized.set(bytes.subarray(0, length));
  return resized;
}

/**
 * A packed list of leaf changes, each encoded as: leaf (4 bytes) · row count delta (4, signed) · hash to XOR
 * in (16).
 *
 * Changes commute, so lists can be split, concatenated and applied in any order. A list grows in place, so a
 * put appends a change without allocating an object. Any bytes parse as a list, and an incomplete trailing
 * change is ignored.
 */
export class LeafChanges {
  #bytes: Uint8Array;
  #length = 0;

  constructor(bytes?: Uint8Array) {
    this.#bytes = bytes ?? new Uint8Array(8 * CHANGE_BYTES);
    if (bytes !== undefined) this.#length = bytes.length - (bytes.length % CHANGE_BYTES);
  }

  get count(): number {
    return this.#length / CHANGE_BYTES;
  }

  leafAt(index: number): number {
    return readInt(this.#bytes, index * CHANGE_BYTES) & LEAF_MASK;
  }

  keysAt(index: number): number {
    return readInt(this.#bytes, index * CHANGE_BYTES + 4);
  }

  affects(block: number): boolean {
    for (let i = 0; i < this.count; i++) if (blockOf(this.leafAt(i)) === block) return true;
    return false;
  }

  /** XORs the hash of the change at `index` into `target`. */
  xorInto(target: Uint8Array, at: number, index: number): void {
    xorHash(target, at, this.#bytes, index * CHANGE_BYTES + HASH_OFFSET);
  }

  /**
   * Records that the digest of the row at `position` changed from `before` to `after`. Undefined means no
   * row.
   */
  recordRowChange(position: Uint8Array, before: Uint8Array | undefined, after: Uint8Array | undefined): void {
    const at = this.#append(leafOf(position), Number(after !== undefined) - Number(before !== undefined));
    this.#bytes.fill(0, at, at + HASH_BYTES);
    if (before !== undefined) xorHash(this.#bytes, at, before);
    if (after !== undefined) xorHash(this.#bytes, at, after);
  }

  add(leaf: number, keys: number, hash: Uint8Array): void {
    const at = this.#append(leaf, keys);
    this.#bytes.set(hash, at);
  }

  copyFrom(other: LeafChanges, index: number): void {
    const at = this.#append(other.leafAt(index), other.keysAt(index));
    const from = index * CHANGE_BYTES + HASH_OFFSET;
    for (let i = 0; i < HASH_BYTES; i++) this.#bytes[at + i] = other.#bytes[from + i]!;
  }

  /** Returns a view, which is valid until the list changes. */
  bytes(): Uint8Array {
    return this.#bytes.subarray(0, this.#length);
  }

  clear(): void {
    this.#length = 0;
  }

  /**
   * Appends a change without its hash, and returns the hash's offset in `#bytes`, which may have been
   * reallocated.
   */
  #append(leaf: number, keys: number): number {
    if (this.#length + CHANGE_BYTES > this.#bytes.length) {
      const grown = new Uint8Array(Math.max(8 * CHANGE_BYTES, 2 * this.#length));
      grown.set(this.#bytes.subarray(0, this.#length));
      this.#bytes = grown;
    }
    const at = this.#length;
    writeInt(this.#bytes, at, leaf);
    writeInt(this.#bytes, at + 4, keys);
    this.#length += CHANGE_BYTES;
    return at + HASH_OFFSET;
  }
}

/** Changes that have not been folded into their blocks yet, grouped by block. */
export class PendingChanges {
  readonly #byBlock = new Map<number, LeafChanges>();

  addFrom(changes: LeafChanges, first: number): void {
    for (let i = first; i < changes.count; i++) {
      this.#getOrCreate(blockOf(changes.leafAt(i))).copyFrom(changes, i);
    }
  }

  /**
   * Adds the changes of list `seq`, except for blocks that have already applied it according to
   * `appliedSeqs`.
   */
  addUnapplied(changes: LeafChanges, seq: number, appliedSeqs: readonly number[]): void {
    for (let i = 0; i < changes.count; i++) {
      const block = blockOf(changes.leafAt(i));
      if (seq > appliedSeqs[block]!) this.#getOrCreate(block).copyFrom(changes, i);
    }
  }

  get(block: number): LeafChanges | undefined {
    return this.#byBlock.get(block);
  }

  #getOrCreate(block: number): LeafChanges {
    let changes = this.#byBlock.get(block);
    if (changes === undefined) this.#byBlock.set(block, (changes = new LeafChanges()));
    return changes;
  }
}

const CHANGE_BYTES = 4 + 4 + HASH_BYTES;
const HASH_OFFSET = 8;
const LEAF_MASK = BLOCK_COUNT * LEAVES_PER_BLOCK - 1;

function writeInt(bytes: Uint8Array, at: number, value: number): void {
  bytes[at] = value >> 24;
  bytes[at + 1] = value >> 16;
  bytes[at + 2] = value >> 8;
  bytes[at + 3] = value;
}

/** Reads a signed big-endian 32-bit integer. */
function readInt(bytes: Uint8Array, at: number): number {
  return (bytes[at]! << 24) | (bytes[at + 1]! << 16) | (bytes[at + 2]! << 8) | bytes[at + 3]!;
}
