import { latin1Of, bytesOfLatin1, isLatin1Of } from "../../bytes/latin1.ts";
import type { ReplicaQuery, ReplicaRead } from "../../ports/replica-store.ts";
import { KnownRecord } from "../../version/known-record.ts";

/**
 * What the record cache keeps of one key. It has few and small objects, because the garbage collector lets
 * the heap grow in proportion. All of it is copied: a view would keep a slab or a reader's whole message in
 * memory.
 */
export interface CacheEntry {
  /** These three are Latin-1 (bytes/latin1.ts). */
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
const NO_OWNERS: Found["keptFor"] = [];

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
export function costOf({ bucket, key, known }: CacheEntry): number {
  const recordBytes = known === undefined ? 0 : KNOWN_BYTES + known.bytes.length;
  return ENTRY_BYTES + bucket.length + key.length + recordBytes;
}

/** Undefined if the entry lacks the record, or is that of another key at the same position. */
export function answerOf(entry: CacheEntry, query: ReplicaQuery): Found | undefined {
  const known = query.want === "record" ? entry.known : undefined;
  if (query.want === "record" && known === undefined) return undefined;
  if (!isLatin1Of(entry.key, query.key) || !isLatin1Of(entry.bucket, query.bucket)) return undefined;
  const digest = bytesOfLatin1(entry.digest);
  if (known === undefined) return { status: "found", digest, record: undefined, keptFor: NO_OWNERS };
  return { status: "found", digest, record: known.bytes, known, keptFor: NO_OWNERS };
}
