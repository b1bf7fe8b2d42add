import { list, optional, struct, text, type TypeOf, varint } from "../codec/codec.ts";
import { MAX_BUCKET_BYTES, MAX_BUCKETS, MAX_PARTITIONS } from "../ring/ring.ts";
import type { ReadError } from "./replica-store.ts";

/**
 * How much the buckets that have a quota store on one node. The same encoding is used between nodes and between
 * threads.
 */

const bucketName = text(MAX_BUCKET_BYTES);

export const usageCountCodec = struct({
  buckets: list(bucketName, MAX_BUCKETS),
  // The number of partitions of the ring.
  partitions: varint,
  // The cluster time. Values that have expired by then are not counted.
  nowMs: varint,
});
export type UsageCount = TypeOf<typeof usageCountCodec>;

export const usageQueryCodec = struct({
  buckets: list(bucketName, MAX_BUCKETS),
  partitions: list(varint, MAX_PARTITIONS),
  // The cluster time. Values that have expired by then are not reported.
  nowMs: varint,
});
export type UsageQuery = TypeOf<typeof usageQueryCodec>;

/** The keys and items that a get would return, and the size of their records without the hidden values. */
export interface Usage {
  readonly keys: number;
  readonly bytes: number;
}

/** In the order of the query. A bucket's usage is missing or undefined if the node does not know it. */
export type UsageReport = readonly (Usage | undefined)[];
export const usageReportCodec = list(optional(struct({ keys: varint, bytes: varint })), MAX_BUCKETS);

/** Implemented by storage/writer/usage-meter.ts. Promises never reject. */
export interface UsageStore {
  /**
   * Runs one short step of a count of data.db. Once that is done, it replaces the previous count.
   * @param start begins a new count, or ends all measuring if it has no buckets; undefined continues the current one
   */
  countUsage(start: UsageCount | undefined): Promise<{ kind: "counted"; isDone: boolean } | ReadError>;
  /**
   * The current usage in the given partitions. Reads no rows. A read-only node reports nothing, because it
   * misses writes and deletes.
   */
  readUsage(query: UsageQuery): Promise<UsageReport>;
}
