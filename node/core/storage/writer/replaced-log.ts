import type { ReplacedTable } from "../../ports/database.ts";
import type { Sibling } from "../../version/record.ts";
import type { ReplacedAttempt } from "../../version/replaced-attempts.ts";
import type { ActorId } from "../../version/vector-clock.ts";

/**
 * The first attempts that this owner has seen replaced (version/replaced-attempts.ts), within one batch.
 *
 * Each overwrite adds an entry, and nearly none is ever looked for. So the log is cheap to write and has no index
 * of names. A batch appends to the tail, in the transaction of its rows. A full tail becomes a page. A search
 * reads only the pages that were written after the retry.
 *
 * An entry has 16 bytes: a name of 8, which is made of the retry's actor and the key's position, and the time.
 */
export class ReplacedLog {
  readonly #table: ReplacedTable;
  readonly #added: { readonly position: Uint8Array; readonly attempt: ReplacedAttempt }[] = [];
  #tail: Uint8Array | undefined;

  constructor(table: ReplacedTable) {
    this.#table = table;
  }

  add(position: Uint8Array, attempt: ReplacedAttempt): void {
    // If the table is damaged, the batch must learn it while it can still begin again.
    this.#tail ??= this.#table.tail();
    this.#added.push({ position, attempt });
  }

  /** True if the first attempt of this retry was replaced after the retry was written. */
  has(position: Uint8Array, { dot, modifiedMs }: Sibling): boolean {
    const name = new Uint8Array(NAME_BYTES);
    writeName(viewOf(name), 0, position, dot.actor);
    const lists = [this.#withAdded(), ...this.#table.pagesWith(name, modifiedMs)];
    return lists.some((entries) => latestMsOf(entries, name) > modifiedMs);
  }

  /** Call this once, before the commit. */
  flush(): void {
    if (this.#added.length === 0) return;
    let tail = this.#withAdded();
    for (; tail.length >= PAGE_BYTES; tail = tail.subarray(PAGE_BYTES)) {
      const entries = tail.subarray(0, PAGE_BYTES);
      this.#table.addPage({ entries, latestMs: latestMsOf(entries, undefined) }, PAGES_MAX);
    }
    this.#table.writeTail(tail);
  }

  #withAdded(): Uint8Array {
    const tail = (this.#tail ??= this.#table.tail());
    // The disk may have changed the length.
    let at = tail.length - (tail.length % ENTRY_BYTES);
    const entries = new Uint8Array(at + this.#added.length * ENTRY_BYTES);
    entries.set(tail.subarray(0, at));
    const view = viewOf(entries);
    for (const { position, attempt } of this.#added) {
      writeName(view, at, position, attempt.retry);
      view.setFloat64(at + NAME_BYTES, attempt.replacedMs);
      at += ENTRY_BYTES;
    }
    return entries;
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
