import { ByteReader, ByteWriter, tryDecode } from "../codec/bytes.ts";

/**
 * The names of items. An item is named by a bucket, a key and a sort key, and the items of one key form a
 * collection. It is stored as an ordinary record, so that replication and repair need not know about items:
 * the bucket is empty, which no client can use, and the key is len(bucket) · bucket · len(key) · key · sort.
 * The stored keys of a collection are therefore adjacent, and ordered by sort key.
 */

/** The name in a record. */
interface StoredName {
  readonly bucket: Uint8Array;
  readonly key: Uint8Array;
}

/** The name that a client uses. Permissions and bucket settings apply to this bucket. */
export interface ClientName extends StoredName {
  /** Undefined for a plain key. */
  readonly sort?: Uint8Array | undefined;
}

/** The bucket of every stored item. */
export const ITEM_BUCKET = new Uint8Array(0);

export function toStoredName({ bucket, key, sort }: ClientName): StoredName {
  if (sort === undefined) return { bucket, key };
  const writer = new ByteWriter(4 + bucket.length + key.length + sort.length);
  // Copied, because a watch keeps the name while it waits.
  return { bucket: ITEM_BUCKET, key: writer.bytes(bucket).bytes(key).raw(sort).finish().slice() };
}

/** Returns `name` itself unless it is the name of an item. The parts are views into `name.key`. */
export function toClientName(name: StoredName): ClientName {
  if (name.bucket.length > 0) return name;
  const { length } = name.key;
  const reader = new ByteReader(name.key);
  const item = tryDecode(() => ({
    bucket: reader.bytes(length),
    key: reader.bytes(length),
    sort: reader.raw(reader.remaining),
  }));
  return item ?? name;
}

/** The smallest byte string that sorts after `bytes`. */
export function successorOf(bytes: Uint8Array): Uint8Array {
  const next = new Uint8Array(bytes.length + 1);
  next.set(bytes);
  return next;
}
