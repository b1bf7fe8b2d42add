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
 * A read cache for hot keys, which saves a get the message to a reader thread. On a busy machine that message
 * costs more than the read itself. The cache contains only records that were read from disk and verified.
 *
 * Invariant: an entry always equals the committed row.
 *
 * - A write invalidates its key's entry when it is submitted.
 * - A read result is cached only if no write to the key was in flight at any time during the read.
 * - A repair that changes rows other than by writing their keys clears the entire cache. That is rare, and it
 *   may affect hot keys.
 * - Hints are never cached.
 *
 * The size is bounded in bytes, with second-chance FIFO eviction. LRU would reinsert an entry on every get,
 * and the Map would discard a large table as garbage every second.
 *
 * Identical concurrent reads are coalesced regardless of record size, which the same invariant makes safe.
 * Forty simultaneous gets of one key therefore cause one read and keep one copy of the record in memory.
 */
export class RecordCache implements ReplicaStore, MisplacedStore, SweepStore {
  readonly #store: CachedStore;
  readonly #maxBytes: number;
  /** In insertion order, oldest first. */
  readonly #entries = new Map<string, CacheEntry>();
  /** The number of in-flight writes for each position. */
  readonly #writes = new Map<string, number>();
  /** The in-flight reads whose results may be cached, by position. */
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

  /**
   * Also invalidates the entries, because read repair would otherwise copy a purged tombstone back to other
   * nodes.
   */
  async seal(rows: readonly SealedRow[]): Promise<Sealing> {
    const places = rows.map(({ position }) => this.#writeBegins(position));
    const sealing = await this.#store.seal(rows);
    for (const place of places) this.#writeEnds(place);
    return sealing;
  }

  /**
   * The deleted rows are known only from the result, so their entries and in-flight reads are invalidated
   * afterwards.
   */
  async sweep(sweep: Sweep): Promise<Swept> {
    const swept = await this.#store.sweep(sweep);
    if (swept.status === "swept")
      for (const position of swept.removed) this.#writeEnds(this.#writeBegins(position));
    return swept;
  }

  /** A hint marker does not change the record, so the entry stays valid. */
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

  /**
   * Evicts many entries at once, because finding a Map's first key iterates over all recently deleted ones.
   */
  #makeRoom(): void {
    for (const [place, entry] of this.#entries) {
      if (this.#bytes <= FULL_SHARE * this.#maxBytes) break;
      this.#entries.delete(place);
      if (entry.wasUsed) this.#entries.set(place, entry);
      else this.#bytes -= costOf(entry);
      entry.wasUsed = false;
    }
  }

  /** Also discards in-flight reads, because their results may predate the repair. */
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

/** Larger records are not cached, because for them the message to a reader is a small part of the cost. */
const MAX_RECORD_BYTES = 64 * 1024;
const FULL_SHARE = 0.99;

/** An in-flight read whose result may be cached. */
interface Fill {
  readonly query: ReplicaQuery;
  readonly read: Promise<ReplicaRead>;
}

/**
 * Compares the keys themselves, because MD5 collisions can be constructed and two keys can share a position.
 */
function isSame(asked: ReplicaQuery, { want, key, bucket }: ReplicaQuery): boolean {
  return (
    asked.want === want && compareBytes(asked.key, key) === 0 && compareBytes(asked.bucket, bucket) === 0
  );
}

/** Converts a position to a string. One call with 16 arguments is six times faster than a loop. */
function placeOf(p: Uint8Array): string {
  // prettier-ignore
  return String.fromCharCode(
    p[0]!, p[1]!, p[2]!, p[3]!, p[4]!, p[5]!, p[6]!, p[7]!,
    p[8]!, p[9]!, p[10]!, p[11]!, p[12]!, p[13]!, p[14]!, p[15]!,
  );
}

/**
 * A cache entry uses few and small objects, because the garbage collector lets the heap grow in proportion to
 * live data. All bytes are copied, since a view would keep the reader's entire message alive.
 */
interface CacheEntry {
  /** The bucket, key and digest are Latin-1 strings (codec/bytes.ts). */
  readonly bucket: string;
  readonly key: string;
  readonly digest: string;
  /** Undefined if only the digest was read. */
  readonly known: KnownRecord | undefined;
  wasUsed: boolean;
}

type Found = Extract<ReplicaRead, { status: "found" }>;

/** The memory overhead of an entry, and that of a cached record with its context. */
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

/** The entry's memory use in bytes. */
function costOf({ bucket, key, known }: CacheEntry): number {
  const recordBytes = known === undefined ? 0 : KNOWN_BYTES + known.bytes.length;
  return ENTRY_BYTES + bucket.length + key.length + recordBytes;
}

/**
 * Returns undefined if the entry lacks the requested record or belongs to another key at the same position.
 */
export function answerOf(entry: CacheEntry, query: ReplicaQuery): Found | undefined {
  const known = query.want === "record" ? entry.known : undefined;
  if (query.want === "record" && known === undefined) return undefined;
  if (!isLatin1Of(entry.key, query.key) || !isLatin1Of(entry.bucket, query.bucket)) return undefined;
  const digest = bytesOfLatin1(entry.digest);
  if (known === undefined) return { status: "found", digest, record: undefined, hintFor: NO_OWNERS };
  return { status: "found", digest, record: known.bytes, known, hintFor: NO_OWNERS };
}
