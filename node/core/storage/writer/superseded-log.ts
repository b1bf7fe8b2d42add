import type { ReplacedTable } from "../../ports/database.ts";
import type { ReplacedAttempt, Sibling } from "../../version/record.ts";
import { type ActorId, type VectorClock, covers, type Dot } from "../../version/vector-clock.ts";

export interface LoggedAttempt extends Omit<ReplacedAttempt, "dot"> {
  /** A dot that the row covered after the replacement. */
  readonly witness: Dot;
}

/**
 * The first attempts that this owner has seen replaced (version/superseded.ts), within one batch.
 *
 * Each overwrite adds an entry, and nearly none is ever looked for. So the log is cheap to write and has no
 * index of names. A batch appends to the tail, in the transaction of its rows. A full tail becomes a page. A
 * search reads only the pages that were written after the retry.
 *
 * The log outlives a row that is damaged or lost, and the replacement may have been only there. Then the
 * retry is all that is left of either write. So an entry counts only for a row that covers its witness.
 *
 * An entry has 24 bytes: a name of 8, the time, and the witness. The name is made of the retry's actor and
 * the key's position.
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
  add(position: Uint8Array, { retry, replacedMs, witness }: LoggedAttempt): void {
    const tail = this.#read();
    const view = viewOf(tail.page);
    writeName(view, tail.length, position, retry);
    view.setFloat64(tail.length + NAME_BYTES, replacedMs);
    view.setInt32(tail.length + ACTOR_AT, shortOf(witness.actor));
    view.setUint32(tail.length + COUNTER_AT, witness.n);
    tail.length += ENTRY_BYTES;
    this.#isChanged = true;
    if (tail.length < PAGE_BYTES) return;
    this.#table.addPage({ entries: tail.page, latestMs: latestMsOf(tail.page, () => true) }, MAX_PAGES);
    tail.length = 0;
  }

  /**
   * True if the first attempt of this retry was replaced after the retry was written. `coverage` is that of
   * the row now.
   */
  has(position: Uint8Array, { dot, modifiedMs }: Sibling, coverage: VectorClock): boolean {
    const name = new Uint8Array(NAME_BYTES);
    writeName(viewOf(name), 0, position, dot.actor);
    const counts = (entry: DataView, at: number): boolean =>
      name.every((byte, i) => byte === entry.getUint8(at + i)) && coversWitness(coverage, entry, at);
    const lists = [this.#entries(), ...this.#table.pagesWith(name, modifiedMs)];
    return lists.some((entries) => latestMsOf(entries, counts) > modifiedMs);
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
const ACTOR_AT = 16;
const COUNTER_AT = 20;
const ENTRY_BYTES = 24;
/** As many entries as fit into one page of SQLite. */
const PAGE_ENTRIES = 167;
const PAGE_BYTES = PAGE_ENTRIES * ENTRY_BYTES;
/** A million entries, in 24 MiB. */
const MAX_PAGES = 5_989;

function writeName(view: DataView, at: number, position: Uint8Array, retry: ActorId): void {
  view.setUint32(at, Number.parseInt(retry.slice(0, 8), 16));
  view.setUint32(at + 4, Number.parseInt(retry.slice(8, 16), 16));
  for (let i = 0; i < NAME_BYTES; i++) view.setUint8(at + i, view.getUint8(at + i) ^ position[i]!);
}

/** 32 bits of the actor's random part, mixed with its epoch. They need to differ only within one row. */
function shortOf(actor: ActorId): number {
  return Number.parseInt(actor.slice(0, 8), 16) ^ Number.parseInt(actor.slice(actor.indexOf("#") + 1), 10);
}

function coversWitness(coverage: VectorClock, entries: DataView, at: number): boolean {
  const [short, n] = [entries.getInt32(at + ACTOR_AT), entries.getUint32(at + COUNTER_AT)];
  const actors = [...coverage.vector.keys(), ...coverage.loose.keys()];
  return actors.some((actor) => shortOf(actor) === short && covers(coverage, { actor, n }));
}

/** The latest time of the entries that count. 0 if there is none. */
function latestMsOf(entries: Uint8Array, counts: (entries: DataView, at: number) => boolean): number {
  const view = viewOf(entries);
  let latestMs = 0;
  for (let at = 0; at + ENTRY_BYTES <= entries.length; at += ENTRY_BYTES) {
    const timeMs = view.getFloat64(at + NAME_BYTES);
    if (timeMs > latestMs && counts(view, at)) latestMs = timeMs;
  }
  return latestMs;
}

function viewOf({ buffer, byteOffset, byteLength }: Uint8Array): DataView {
  return new DataView(buffer, byteOffset, byteLength);
}
