import { equalsLatin1, toLatin1 } from "../codec/bytes.ts";
import { InFlightMap } from "../in-flight-map.ts";
import type { KnownRow } from "../ports/replica-store.ts";

/** Some puts never follow their read, because they fail or go to another node. Their rows may take this much memory. */
const MAX_BYTES = 4 * 1024 * 1024;
/** Covers the decoded record of an ordinary key. */
const ROW_OVERHEAD_BYTES = 2 * 1024;

/**
 * The rows that puts have just read, by the cache's keys, until those puts are applied. Unlike the entries of the read cache,
 * they keep their decoded records, and include absent rows. cache.ts decides what it may contain.
 */
export class PutRows {
  readonly #rows = new InFlightMap<number, { readonly position: string; readonly row: KnownRow }>();
  #bytes = 0;

  get(cacheKey: number, position: Uint8Array): KnownRow | undefined {
    const kept = this.#rows.get(cacheKey);
    return kept !== undefined && equalsLatin1(kept.position, position) ? kept.row : undefined;
  }

  /** If it is full, it forgets the other rows, whose puts then go to the writer. */
  set(cacheKey: number, position: Uint8Array, row: KnownRow): void {
    this.delete(cacheKey);
    if (this.#bytes + bytesOf(row) > MAX_BYTES) this.clear();
    this.#rows.set(cacheKey, { position: toLatin1(position), row });
    this.#bytes += bytesOf(row);
  }

  delete(cacheKey: number): void {
    const row = this.#rows.get(cacheKey)?.row;
    if (row === undefined) return;
    this.#rows.delete(cacheKey);
    this.#bytes -= bytesOf(row);
  }

  clear(): void {
    this.#rows.clear();
    this.#bytes = 0;
  }
}

/** A small record keeps its entire slab alive (`allocate` in codec/bytes.ts). */
function bytesOf(row: KnownRow): number {
  return ROW_OVERHEAD_BYTES + (row === "absent" ? 0 : row.record.bytes.buffer.byteLength);
}
