import { compareBytes } from "../codec/bytes.ts";
import {
  bool,
  byteString,
  list,
  literal,
  md5,
  oneOf,
  optional,
  struct,
  type TypeOf,
  varint,
} from "../codec/codec.ts";
import { endOfShard, partitionOf, positionOf } from "../ring/ring.ts";
import { ITEM_BUCKET, toClientName } from "../version/item-name.ts";
import { readErrorCodec } from "./replica-store.ts";
import type { Digester } from "./runtime.ts";

/**
 * The queries that a scan and a range read send to an owner, and their result. The same encoding is used
 * between nodes and between threads.
 */
const MAX_NAME_BYTES = 64 * 1024;
const MAX_RECORD_BYTES = 256 * 1024 * 1024;
const MAX_RANGES = 65_536;

const name = byteString(MAX_NAME_BYTES);

/**
 * What to return for each row in addition to its bucket, key and digest. "metadata" is the record with its
 * values removed, which is enough to tell which keys exist.
 */
const content = oneOf(
  { records: literal("records"), metadata: literal("metadata"), digests: literal("digests") },
  (kind) => kind,
);
export type PageContent = TypeOf<typeof content>;

export const pageQueryCodec = struct({
  // In ascending order. A range contains the positions with after < position <= through.
  ranges: list(struct({ after: md5, through: md5, content }), MAX_RANGES),
  // Undefined selects all buckets.
  bucket: optional(name),
  // The key prefix.
  prefix: name,
  // Whether items are listed too. The bucket and the prefix then apply to the key of their collection.
  withItems: bool,
  maxRows: varint,
  // The result ends with the row that exceeds this size.
  maxBytes: varint,
});
export type PageQuery = TypeOf<typeof pageQueryCodec>;
export type PageRange = PageQuery["ranges"][number];

export function matchesQuery(
  row: Pick<PageRow, "bucket" | "key">,
  { bucket: queryBucket, prefix, withItems }: Pick<PageQuery, "bucket" | "prefix" | "withItems">,
): boolean {
  const { bucket, key, sort } = toClientName(row);
  if (sort !== undefined && !withItems) return false;
  if (queryBucket !== undefined && compareBytes(bucket, queryBucket) !== 0) return false;
  return prefix.length === 0 || compareBytes(key.subarray(0, prefix.length), prefix) === 0;
}

/** Selects the items whose stored keys (version/item-name.ts) satisfy from <= key < to. */
export const rangeQueryCodec = struct({
  from: name,
  to: name,
  isReverse: bool,
  // The coordinator's cluster time. Items that a get would not return are omitted.
  nowMs: varint,
  content,
  maxRows: varint,
});
export type RangeQuery = TypeOf<typeof rangeQueryCodec>;

const bucketsQueryFields = {
  // Those for which the coordinator counts this owner.
  partitions: list(varint, MAX_RANGES),
  // An index key (storage/bucket-index.ts), or empty.
  after: name,
  // The coordinator's cluster time.
  nowMs: varint,
  maxRows: varint,
};

/** Selects the buckets that have a value on the owner. The result has a row for each, without a key. */
export const bucketsQueryCodec = struct(bucketsQueryFields);
export type BucketsQuery = TypeOf<typeof bucketsQueryCodec>;

/** What an owner's store gets, which does not know the ring. */
export const localBucketsQueryCodec = struct({ ...bucketsQueryFields, partitionCount: varint });
export type LocalBucketsQuery = TypeOf<typeof localBucketsQueryCodec>;

export type ListQuery = PageQuery | RangeQuery | BucketsQuery;

/** The partitions that a query reads, in a ring with `count` of them. */
export function partitionsIn(query: ListQuery, count: number, hash: Digester): readonly number[] {
  if ("partitions" in query) return query.partitions;
  // All items of a collection are in one partition.
  if (!("ranges" in query))
    return [partitionOf(positionOf({ bucket: ITEM_BUCKET, key: query.from }, hash), count)];
  const partitions: number[] = [];
  for (const { after, through } of query.ranges) {
    const first = Math.max(partitionOf(after, count), (partitions.at(-1) ?? -1) + 1);
    for (let partition = first; partition <= partitionOf(through, count); partition++)
      if (compareBytes(after, endOfShard(partition, count)) < 0) partitions.push(partition);
  }
  return partitions;
}

const rowCodec = struct({
  position: md5,
  digest: md5,
  bucket: name,
  key: name,
  // Undefined if only digests were requested.
  record: optional(byteString(MAX_RECORD_BYTES)),
});
export type PageRow = TypeOf<typeof rowCodec>;

export const pageReadCodec = oneOf(
  {
    read: struct({
      kind: literal("read"),
      // In the order of the query. A scan includes deleted and expired records.
      rows: list(rowCodec, Infinity),
      // If the result is truncated, the position, stored key or index key up to which it is complete.
      through: optional(name),
      // The positions of the rows that failed verification.
      corrupt: list(md5, Infinity),
      // The positions of the loss markers (storage/rows.ts).
      lost: list(md5, Infinity),
    }),
    failed: readErrorCodec,
  },
  ({ kind }) => kind,
);
export type PageRead = TypeOf<typeof pageReadCodec>;
