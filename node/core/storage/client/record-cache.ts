import type {
  DroppedRow,
  MisplacedStore,
  Sealing,
  SealStore,
  Sweep,
  Swept,
  SweepStore,
} from "../../ports/node-store.ts";
import type {
  CacheableStore,
  CoordinatedWrite,
  IncomingRecord,
  Merged,
  MissedByOwners,
  ReplicaQuery,
  ReplicaRead,
  ReplicaStore,
  Stored,
} from "../../ports/replica-store.ts";
import type { SealedRow } from "../../version/sealed-record.ts";
import { KnownRecord } from "../../version/known-record.ts";
import { compareBytes } from "../../version/record.ts";

/**
 * Remembers the readers' answers for hot keys, so that a get of such a key needs no message to a thread. On a
 * busy machine that message costs more than the read. The cache contains only what was read from disk and
 * verified.
 *
 * Invariant: an entry is what is committed.
 *
 * - A write removes the entry of its key when it is submitted.
 * - The answer to a read is kept only if no write of the key was under way between the question and the
 *   answer.
 * - If a repair changes rows in another way than by a write of their keys, the whole cache is cleared. That
 *   is rare, and hot keys may be among them.
 * - Copies that are kept for other owners are never cached.
 *
 * The size is bounded in bytes. The least recently used entry goes first.
 *
 * If the same read is already under way, a second one gets its answer, however long the record is. The same
 * invariant allows that. So forty gets of one key at once are one read, and its bytes are in memory once.
 */
export class RecordCache implements ReplicaStore, MisplacedStore, SweepStore {
  readonly #store: CachedStore;
  readonly #bytesMax: number;
  /** In order of use, the most recently used last. */
  readonly #entries = new Map<string, Entry>();
  /** Number of writes under way, by position. */
  readonly #writes = new Map<string, number>();
  /** Reads under way whose answers may be cached, by position. */
  readonly #fills = new Map<string, Fill>();
  #bytes = 0;
  #hits = 0;
  #misses = 0;

  constructor(store: CachedStore & CacheableStore, bytesMax: number) {
    this.#store = store;
    this.#bytesMax = bytesMax;
    store.onRowsRestored(() => this.#clear());
  }

  coordinate(write: CoordinatedWrite): { merged: Promise<Merged>; durable: Promise<Stored> } {
    const place = this.#writeBegins(write.position);
    const answers = this.#store.coordinate(write);
    void answers.durable.then(() => this.#writeEnds(place));
    return answers;
  }

  store(incoming: IncomingRecord): Promise<Stored> {
    const place = this.#writeBegins(incoming.position);
    const stored = this.#store.store(incoming);
    void stored.then(() => this.#writeEnds(place));
    return stored;
  }

  dropRows(rows: readonly DroppedRow[]): Promise<Stored> {
    const places = rows.map(({ position }) => this.#writeBegins(position));
    const dropped = this.#store.dropRows(rows);
    void dropped.then(() => places.forEach((place) => this.#writeEnds(place)));
    return dropped;
  }

  /** Removes the entries too. Otherwise read repair would copy a sealed tombstone back to other nodes. */
  async seal(rows: readonly SealedRow[]): Promise<Sealing> {
    const places = rows.map(({ position }) => this.#writeBegins(position));
    const sealing = await this.#store.seal(rows);
    for (const place of places) this.#writeEnds(place);
    return sealing;
  }

  /** Only the answer names the rows. What was read of them until then is forgotten. */
  async sweep(sweep: Sweep): Promise<Swept> {
    const swept = await this.#store.sweep(sweep);
    if (swept.status === "swept")
      for (const position of swept.removed) this.#writeEnds(this.#writeBegins(position));
    return swept;
  }

  /** A marker changes no copy, so the entry stays. */
  mark(missed: MissedByOwners): Promise<Stored> {
    return this.#store.mark(missed);
  }

  read(query: ReplicaQuery): Promise<ReplicaRead> {
    const place = placeOf(query.position);
    const entry = this.#entries.get(place);
    const answer = entry === undefined ? undefined : answerOf(entry, query);
    if (entry !== undefined && answer !== undefined) {
      this.#hits += 1;
      this.#entries.delete(place);
      this.#entries.set(place, entry);
      return answer;
    }
    const underWay = this.#fills.get(place);
    if (underWay !== undefined && isSame(underWay.query, query)) {
      this.#hits += 1;
      return underWay.read;
    }
    this.#misses += 1;
    const read = this.#store.read(query);
    if (this.#bytesMax === 0 || this.#writes.has(place)) return read;
    const fill: Fill = { query, read: read.then((found) => this.#filled(place, fill, found)) };
    this.#fills.set(place, fill);
    return fill.read;
  }

  #filled(place: string, fill: Fill, found: ReplicaRead): ReplicaRead {
    if (this.#fills.get(place) !== fill) return found;
    this.#fills.delete(place);
    this.#keep(place, fill.query, found);
    return found;
  }

  oldestWriteAgeMs(): number {
    return this.#store.oldestWriteAgeMs();
  }

  /** For metrics. */
  counts(): { readonly hits: number; readonly misses: number; readonly bytes: number } {
    return { hits: this.#hits, misses: this.#misses, bytes: this.#bytes };
  }

  #writeBegins(position: Uint8Array): string {
    const place = placeOf(position);
    this.#writes.set(place, (this.#writes.get(place) ?? 0) + 1);
    this.#fills.delete(place);
    this.#drop(place);
    return place;
  }

  #writeEnds(place: string): void {
    const left = (this.#writes.get(place) ?? 1) - 1;
    if (left === 0) this.#writes.delete(place);
    else this.#writes.set(place, left);
  }

  #keep(place: string, query: ReplicaQuery, found: ReplicaRead): void {
    if (found.status !== "found" || found.keptFor.length > 0) return;
    const recordBytes = found.record?.length ?? 0;
    if (recordBytes > RECORD_BYTES_MAX) return;
    this.#drop(place);
    const [bucket, key, digest, record] = copied([query.bucket, query.key, found.digest, found.record]);
    const answer = { status: "found", digest: digest!, keptFor: [] } as const;
    const bytes = ENTRY_BYTES + recordBytes + query.bucket.length + query.key.length;
    this.#entries.set(place, {
      bucket: bucket!,
      key: key!,
      bytes,
      digest: Promise.resolve({ record: undefined, ...answer }),
      record:
        record && Promise.resolve({ record, known: new KnownRecord(record, { isKept: true }), ...answer }),
    });
    this.#bytes += bytes;
    // To find its first key, a Map walks over all entries that were deleted lately.
    if (this.#bytes <= this.#bytesMax) return;
    for (const oldest of this.#entries.keys()) {
      if (this.#bytes <= this.#bytesMax) break;
      this.#drop(oldest);
    }
  }

  /** Forgets the reads under way too: their answers may be older than the repair. */
  #clear(): void {
    this.#fills.clear();
    this.#entries.clear();
    this.#bytes = 0;
  }

  #drop(place: string): void {
    const entry = this.#entries.get(place);
    if (entry === undefined) return;
    this.#entries.delete(place);
    this.#bytes -= entry.bytes;
  }
}

type CachedStore = ReplicaStore & MisplacedStore & Pick<SealStore, "seal"> & SweepStore;

/** Larger records are not cached: for them the message to a reader is worth its cost. */
const RECORD_BYTES_MAX = 64 * 1024;
/** Cost of an entry besides the bytes of record and key: its objects, the decoded record, and its context. */
const ENTRY_BYTES = 2_048;

/** A read whose answer is on its way. */
interface Fill {
  readonly query: ReplicaQuery;
  readonly read: Promise<ReplicaRead>;
}

interface Entry {
  readonly bucket: Uint8Array;
  readonly key: Uint8Array;
  readonly bytes: number;
  readonly digest: Promise<ReplicaRead>;
  /** Undefined if only the digest was asked for. */
  readonly record: Promise<ReplicaRead> | undefined;
}

/**
 * Copies in one buffer. The bytes are views, and would keep a slab or a reader's whole message in memory. A
 * buffer for each would cost more than the bytes.
 */
function copied(views: readonly (Uint8Array | undefined)[]): (Uint8Array | undefined)[] {
  const buffer = new Uint8Array(views.reduce((sum, view) => sum + (view?.length ?? 0), 0));
  let at = 0;
  return views.map((view) => {
    if (view === undefined) return undefined;
    buffer.set(view, at);
    at += view.length;
    return buffer.subarray(at - view.length, at);
  });
}

function answerOf(entry: Entry, query: ReplicaQuery): Promise<ReplicaRead> | undefined {
  return isSameKey(entry, query) ? entry[query.want] : undefined;
}

function isSame(asked: ReplicaQuery, query: ReplicaQuery): boolean {
  return asked.want === query.want && isSameKey(asked, query);
}

/** Two keys can share a position, because MD5 collisions can be made. So the key itself is compared. */
function isSameKey(one: Pick<ReplicaQuery, "bucket" | "key">, other: ReplicaQuery): boolean {
  return compareBytes(one.key, other.key) === 0 && compareBytes(one.bucket, other.bucket) === 0;
}

/** The 16 bytes as text. One call with 16 arguments takes a sixth of the time of a loop over characters. */
function placeOf(p: Uint8Array): string {
  // prettier-ignore
  return String.fromCharCode(
    p[0]!, p[1]!, p[2]!, p[3]!, p[4]!, p[5]!, p[6]!, p[7]!,
    p[8]!, p[9]!, p[10]!, p[11]!, p[12]!, p[13]!, p[14]!, p[15]!,
  );
}
