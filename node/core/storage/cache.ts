import { bytesOfLatin1, isLatin1Of, latin1Of } from "../codec/bytes.ts";
import type {
  DroppedRow,
  MisplacedStore,
  Sealing,
  SealStore,
  Sweep,
  SweepStore,
  Swept,
} from "../ports/node-store.ts";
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
} from "../ports/replica-store.ts";
import { KnownRecord } from "../version/context.ts";
import type { SealedRow } from "../version/gc.ts";
import { compareBytes } from "../version/record.ts";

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
 * The size is bounded in bytes. The oldest entry goes first, but one that was used gets a second chance. An
 * order by use would move an entry at each get, and the Map would leave a large table as garbage each second.
 *
 * If the same read is already under way, a second one gets its answer, however long the record is. The same
 * invariant allows that. So forty gets of one key at once are one read, and its bytes are in memory once.
 */
export class RecordCache implements ReplicaStore, MisplacedStore, SweepStore {
  readonly #store: CachedStore;
  readonly #maxBytes: number;
  /** The oldest comes first. */
  readonly #entries = new Map<string, CacheEntry>();
  /** Number of writes under way, by position. */
  readonly #writes = new Map<string, number>();
  /** Reads under way whose answers may be cached, by position. */
  readonly #fills = new Map<string, Fill>();
  #bytes = 0;
  #hits = 0;
  #misses = 0;

  constructor(store: CachedStore & CacheableStore, maxBytes: number) {
    this.#store = store;
    this.#maxBytes = maxBytes;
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
      entry.wasUsed = true;
      return Promise.resolve(answer);
    }
    const underWay = this.#fills.get(place);
    if (underWay !== undefined && isSame(underWay.query, query)) {
      this.#hits += 1;
      return underWay.read;
    }
    this.#misses += 1;
    const read = this.#store.read(query);
    if (this.#maxBytes === 0 || this.#writes.has(place)) return read;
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
    if (found.status !== "found" || found.hintFor.length > 0) return;
    if ((found.record?.length ?? 0) > MAX_RECORD_BYTES) return;
    this.#drop(place);
    const entry = entryOf(query, found);
    this.#entries.set(place, entry);
    this.#bytes += costOf(entry);
    if (this.#bytes > this.#maxBytes) this.#makeRoom();
  }

  /** Frees the room of many entries: to find its first key, a Map walks over all that were deleted lately. */
  #makeRoom(): void {
    for (const [place, entry] of this.#entries) {
      if (this.#bytes <= FULL_SHARE * this.#maxBytes) break;
      this.#entries.delete(place);
      if (entry.wasUsed) this.#entries.set(place, entry);
      else this.#bytes -= costOf(entry);
      entry.wasUsed = false;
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
    this.#bytes -= costOf(entry);
  }
}

type CachedStore = ReplicaStore & MisplacedStore & Pick<SealStore, "seal"> & SweepStore;

/** Larger records are not cached: for them the message to a reader is worth its cost. */
const MAX_RECORD_BYTES = 64 * 1024;
const FULL_SHARE = 0.99;

/** A read whose answer is on its way. */
interface Fill {
  readonly query: ReplicaQuery;
  readonly read: Promise<ReplicaRead>;
}

/** Two keys can share a position, because MD5 collisions can be made. So the key itself is compared. */
function isSame(asked: ReplicaQuery, { want, key, bucket }: ReplicaQuery): boolean {
  return (
    asked.want === want && compareBytes(asked.key, key) === 0 && compareBytes(asked.bucket, bucket) === 0
  );
}

/** The 16 bytes as text. One call with 16 arguments takes a sixth of the time of a loop over characters. */
function placeOf(p: Uint8Array): string {
  // prettier-ignore
  return String.fromCharCode(
    p[0]!, p[1]!, p[2]!, p[3]!, p[4]!, p[5]!, p[6]!, p[7]!,
    p[8]!, p[9]!, p[10]!, p[11]!, p[12]!, p[13]!, p[14]!, p[15]!,
  );
}

/**
 * What the record cache keeps of one key. It has few and small objects, because the garbage collector lets
 * the heap grow in proportion. All of it is copied: a view would keep a reader's whole message in memory.
 */
interface CacheEntry {
  /** These three are Latin-1 (codec/bytes.ts). */
  readonly bucket: string;
  readonly key: string;
  readonly digest: string;
  /** Undefined if only the digest was asked for. */
  readonly known: KnownRecord | undefined;
  wasUsed: boolean;
}

type Found = Extract<ReplicaRead, { status: "found" }>;

/** Memory besides the bytes: the entry's objects, and those of a record with its context. */
const ENTRY_BYTES = 240;
const KNOWN_BYTES = 480;
const NO_OWNERS: Found["hintFor"] = [];

export function entryOf({ bucket, key }: ReplicaQuery, { digest, record }: Found): CacheEntry {
  return {
    bucket: latin1Of(bucket),
    key: latin1Of(key),
    digest: latin1Of(digest),
    known: record && new KnownRecord(new Uint8Array(record), { isKept: true }),
    wasUsed: false,
  };
}

/** The memory that the entry takes, in bytes. */
function costOf({ bucket, key, known }: CacheEntry): number {
  const recordBytes = known === undefined ? 0 : KNOWN_BYTES + known.bytes.length;
  return ENTRY_BYTES + bucket.length + key.length + recordBytes;
}

/** Undefined if the entry lacks the record, or is that of another key at the same position. */
export function answerOf(entry: CacheEntry, query: ReplicaQuery): Found | undefined {
  const known = query.want === "record" ? entry.known : undefined;
  if (query.want === "record" && known === undefined) return undefined;
  if (!isLatin1Of(entry.key, query.key) || !isLatin1Of(entry.bucket, query.bucket)) return undefined;
  const digest = bytesOfLatin1(entry.digest);
  if (known === undefined) return { status: "found", digest, record: undefined, hintFor: NO_OWNERS };
  return { status: "found", digest, record: known.bytes, known, hintFor: NO_OWNERS };
}
