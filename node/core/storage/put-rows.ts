import { InFlightMap } from "../in-flight-map.ts";
import type { KnownRow } from "../ports/replica-store.ts";

/** Some puts never follow their read, because they fail or go to another node. Their rows may take this much memory. */
const MAX_BYTES = 4 * 1024 * 1024;
/** Covers the decoded record of an ordinary key. */
const ROW_OVERHEAD_BYTES = 2 * 1024;

/**
 * The rows that puts have just read, by position, until those puts are applied. Unlike the entries of the read cache,
 * they are not copied, and include absent rows. cache.ts decides what it may contain.
 */
export class PutRows {
  readonly #rows = new InFlightMap<string, KnownRow>();
  #bytes = 0;

  get(cacheKey: string): KnownRow | undefined {
    return this.#rows.get(cacheKey);
  }

  /** If it is full, it forgets the other rows, whose puts then go to the writer. */
  set(cacheKey: string, row: KnownRow): void {
    this.delete(cacheKey);
    if (this.#bytes + bytesOf(row) > MAX_BYTES) this.clear();
    this.#rows.set(cacheKey, row);
    this.#bytes += bytesOf(row);
  }

  delete(cacheKey: string): void {
    const row = this.#rows.get(cacheKey);
    if (row === undefined) return;
    this.#rows.delete(cacheKey);
    this.#bytes -= bytesOf(row);
  }

  clear(): void {
    this.#rows.clear();
    this.#bytes = 0;
  }
}

/** A record keeps the reader's entire message alive. */
function bytesOf(row: KnownRow): number {
  return ROW_OVERHEAD_BYTES + (row === "absent" ? 0 : row.record.bytes.buffer.byteLength);
}
