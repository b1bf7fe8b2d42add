import type { ReplacedTable } from "../../ports/database.ts";
import type { Sibling } from "../../version/record.ts";
import type { ReplacedAttempt } from "../../version/replaced-attempts.ts";
import type { ActorId } from "../../version/vector-clock.ts";

/**
 * The first attempts that this owner has seen replaced (version/replaced-attempts.ts), within one batch.
 *
 * Each overwrite adds an entry, and nearly none is ever looked for. So the log is cheap to write and has no
 * index of names. A batch appends to the tail, in the transaction of its rows. A full tail becomes a page. A
 * search reads only the pages that were written after the retry.
 *
 * An entry has 16 bytes: a name of 8, which is made of the retry's actor and the key's position, and the
 * time.
 */
export class ReplacedLog {
  readonly #table: ReplacedTable;
  /** Read at the first need. */
  #tail: { readonly page: Uint8Array; length: number } | undefined;
  #isChanged = false;

  constructor(table: ReplacedTable) {
    this.#table = table;
  }

  /**
   * It reads and adds pages at once. If the table is damaged, the batch learns it while it can begin again.
   */
  add(position: Uint8Array, { retry, replacedMs }: ReplacedAttempt): void {
    const tail = this.#read();
    const view = viewOf(tail.page);
    writeName(view, tail.length, position, retry);
    view.setFloat64(tail.length + NAME_BYTES, replacedMs);
    tail.length += ENTRY_BYTES;
    this.#isChanged = true;
    if (tail.length < PAGE_BYTES) return;
    this.#table.addPage({ entries: tail.page, latestMs: latestMsOf(tail.page, undefined) }, PAGES_MAX);
    tail.length = 0;
  }

  /** True if the first attempt of this retry was replaced after the retry was written. */
  has(position: Uint8Array, { dot, modifiedMs }: Sibling): boolean {
    const name = new Uint8Array(NAME_BYTES);
    writeName(viewOf(name), 0, position, dot.actor);
    const lists = [this.#entries(), ...this.#table.pagesWith(name, modifiedMs)];
    return lists.some((entries) => latestMsOf(entries, name) > modifiedMs);
  }

  /** Call this before the commit. */
  flush(): void {
    if (this.#isChanged) this.#table.writeTail(this.#entries());
  }

  #entries(): Uint8Array {
    const { page, length } = this.#read();
    return page.subarray(0, length);
  }

  #read(): { readonly page: Uint8Array; length: number } {
    if (this.#tail !== undefined) return this.#tail;
    const stored = this.#table.tail();
    // The disk may have changed the length.
    const length = Math.min(stored.length - (stored.length % ENTRY_BYTES), PAGE_BYTES - ENTRY_BYTES);
    const page = new Uint8Array(PAGE_BYTES);
    page.set(stored.subarray(0, length));
    return (this.#tail = { page, length });
  }
}

const NAME_BYTES = 8;
const ENTRY_BYTES = 16;
/** As many entries as fit into one page of SQLite. */
const PAGE_ENTRIES = 250;
const PAGE_BYTES = PAGE_ENTRIES * ENTRY_BYTES;
/** A million entries, in 16 MiB. */
const PAGES_MAX = 4_000;

function writeName(view: DataView, at: number, position: Uint8Array, retry: ActorId): void {
  view.setUint32(at, Number.parseInt(retry.slice(0, 8), 16));
  view.setUint32(at + 4, Number.parseInt(retry.slice(8, 16), 16));
  for (let i = 0; i < NAME_BYTES; i++) view.setUint8(at + i, view.getUint8(at + i) ^ position[i]!);
}

/** The latest time of the entries with this name, or of all. 0 if there is none. */
function latestMsOf(entries: Uint8Array, name: Uint8Array | undefined): number {
  const view = viewOf(entries);
  let latestMs = 0;
  for (let at = 0; at + ENTRY_BYTES <= entries.length; at += ENTRY_BYTES) {
    const timeMs = view.getFloat64(at + NAME_BYTES);
    if (timeMs > latestMs && (name?.every((byte, i) => byte === entries[at + i]) ?? true)) latestMs = timeMs;
  }
  return latestMs;
}

function viewOf({ buffer, byteOffset, byteLength }: Uint8Array): DataView {
  return new DataView(buffer, byteOffset, byteLength);
}
