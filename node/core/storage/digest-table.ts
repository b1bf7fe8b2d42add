const MD5_BYTES = 16;
/** A position and a digest. */
const SLOT_BYTES = 2 * MD5_BYTES;
const WAYS = 4;
/** Three bytes of a position select its set, which limits the table to 2 GiB. */
const MAX_SETS = 2 ** 24;

/**
 * Maps the positions of rows to their digests. It is a set-associative cache in one buffer, so that a key takes 32
 * bytes and adds no work for the garbage collector. cache.ts decides what it may contain.
 *
 * It does not store keys. If two keys have the same position, a read of one can get the digest of the other. That
 * digest matches no record of the requested key, so the coordinator asks for the record and learns of the collision.
 */
export class DigestTable {
  readonly #sets: number;
  readonly #slots: Uint8Array;
  /** Separate from the slots, so that `clear` has little to write. */
  readonly #isUsed: Uint8Array;
  #size = 0;

  constructor(maxBytes: number) {
    this.#sets = Math.min(MAX_SETS, Math.floor(maxBytes / (WAYS * (SLOT_BYTES + 1))));
    this.#slots = new Uint8Array(this.#sets * WAYS * SLOT_BYTES);
    this.#isUsed = new Uint8Array(this.#sets * WAYS);
  }

  /** The size of the slots in use. */
  get bytes(): number {
    return this.#size * SLOT_BYTES;
  }

  /** Returns a copy. */
  get(position: Uint8Array): Uint8Array | undefined {
    const slot = this.#find(position);
    return slot < 0 ? undefined : this.#slots.slice(slot * SLOT_BYTES + MD5_BYTES, (slot + 1) * SLOT_BYTES);
  }

  /** In a full set, the digest serves as a random number to choose the key that is evicted. */
  set(position: Uint8Array, digest: Uint8Array): void {
    if (this.#sets === 0) return;
    this.delete(position);
    const first = this.#firstSlot(position);
    let slot = first + (digest[0]! % WAYS);
    for (let other = first; other < first + WAYS; other++) if (this.#isUsed[other] === 0) slot = other;
    if (this.#isUsed[slot] === 0) this.#size += 1;
    this.#isUsed[slot] = 1;
    this.#slots.set(position, slot * SLOT_BYTES);
    this.#slots.set(digest, slot * SLOT_BYTES + MD5_BYTES);
  }

  delete(position: Uint8Array): void {
    const slot = this.#find(position);
    if (slot < 0) return;
    this.#isUsed[slot] = 0;
    this.#size -= 1;
  }

  clear(): void {
    if (this.#size > 0) this.#isUsed.fill(0);
    this.#size = 0;
  }

  /** Uses the last bytes, because the first are the same for all keys of a partition. */
  #firstSlot(position: Uint8Array): number {
    return (((position[13]! << 16) | (position[14]! << 8) | position[15]!) % this.#sets) * WAYS;
  }

  /** Returns -1 if the position is not in the table. */
  #find(position: Uint8Array): number {
    if (this.#size === 0) return -1;
    const first = this.#firstSlot(position);
    for (let slot = first; slot < first + WAYS; slot++) {
      if (this.#isUsed[slot] === 0) continue;
      let i = 0;
      while (i < MD5_BYTES && this.#slots[slot * SLOT_BYTES + i] === position[i]) i++;
      if (i === MD5_BYTES) return slot;
    }
    return -1;
  }
}
