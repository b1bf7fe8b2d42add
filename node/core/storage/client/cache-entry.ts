import { allocate } from "../../bytes/slab.ts";
import type { ReplicaQuery, ReplicaRead } from "../../ports/replica-store.ts";
import { KnownRecord } from "../../version/known-record.ts";

/**
 * What the record cache keeps of one key. It has few objects, because each costs about 100 bytes, and the
 * garbage collector lets the heap grow in proportion.
 */
export interface CacheEntry {
  /**
   * Bucket, key, digest and record. They are copies: a view would keep a slab or a reader's whole message in
   * memory.
   */
  readonly bytes: Uint8Array;
  readonly keyAt: number;
  readonly digestAt: number;
  readonly recordAt: number;
  /** Undefined if only the digest was asked for. */
  readonly known: KnownRecord | undefined;
  wasUsed: boolean;
}

type Found = Extract<ReplicaRead, { status: "found" }>;

/** Memory besides the bytes: the entry's objects, and those of a decoded record with its context. */
const ENTRY_BYTES = 448;
const KNOWN_BYTES = 1_088;
const NO_OWNERS: Found["keptFor"] = [];

export function entryOf({ bucket, key }: ReplicaQuery, { digest, record }: Found): CacheEntry {
  const keyAt = bucket.length;
  const digestAt = keyAt + key.length;
  const recordAt = digestAt + digest.length;
  const bytes = new Uint8Array(recordAt + (record?.length ?? 0));
  bytes.set(bucket);
  bytes.set(key, keyAt);
  bytes.set(digest, digestAt);
  if (record !== undefined) bytes.set(record, recordAt);
  const known = record && new KnownRecord(bytes.subarray(recordAt), { isKept: true });
  return { bytes, keyAt, digestAt, recordAt, known, wasUsed: false };
}

/** The memory that the entry takes, in bytes. */
export function costOf({ bytes, known }: CacheEntry): number {
  return bytes.length + ENTRY_BYTES + (known === undefined ? 0 : KNOWN_BYTES);
}

/** Undefined if the entry lacks the record, or is that of another key at the same position. */
export function answerOf(entry: CacheEntry, query: ReplicaQuery): Found | undefined {
  const known = query.want === "record" ? entry.known : undefined;
  if ((query.want === "record" && known === undefined) || !isOfKey(entry, query)) return undefined;
  const digest = allocate(entry.recordAt - entry.digestAt);
  for (let i = 0; i < digest.length; i++) digest[i] = entry.bytes[entry.digestAt + i]!;
  if (known === undefined) return { status: "found", digest, record: undefined, keptFor: NO_OWNERS };
  return { status: "found", digest, record: known.bytes, known, keptFor: NO_OWNERS };
}

function isOfKey({ bytes, keyAt, digestAt }: CacheEntry, { bucket, key }: ReplicaQuery): boolean {
  if (bucket.length !== keyAt || key.length !== digestAt - keyAt) return false;
  for (let i = 0; i < keyAt; i++) if (bytes[i] !== bucket[i]) return false;
  for (let i = 0; i < key.length; i++) if (bytes[keyAt + i] !== key[i]) return false;
  return true;
}
