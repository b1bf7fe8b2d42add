/**
 * Small byte strings are parts of larger buffers, the slabs.
 * Intuition: a buffer of its own costs more than what is written into it. It is memory outside the heap, and
 * work for the garbage collector.
 *
 * A part keeps its whole slab in memory. Code that keeps bytes for longer than a request copies them. A part
 * cannot be transferred to another thread either: see `ByteWriter.forTransfer`.
 */

/** A larger slab would be in use for so long that only a full collection frees it. */
const SLAB_BYTES = 16 * 1024;
/** Longer byte strings have a buffer of their own, because each slab ends with an unused rest. */
const PART_BYTES_MAX = 4 * 1024;

let slab = new ArrayBuffer(SLAB_BYTES);
let used = 0;

/** Zeroed bytes that nothing else uses. */
export function allocate(length: number): Uint8Array {
  if (length > PART_BYTES_MAX) return new Uint8Array(length);
  if (used + length > SLAB_BYTES) {
    slab = new ArrayBuffer(SLAB_BYTES);
    used = 0;
  }
  const part = new Uint8Array(slab, used, length);
  // Parts begin at multiples of 8, because copying is faster there.
  used += (length + 7) & ~7;
  return part;
}
