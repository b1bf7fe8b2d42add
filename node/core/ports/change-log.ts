import {
  bool,
  byteString,
  list,
  literal,
  oneOf,
  optional,
  struct,
  text,
  type TypeOf,
  varint,
} from "../codec/codec.ts";
import { MAX_BUCKET_BYTES, MAX_BUCKETS } from "../ring/ring.ts";
import { type ReadError, readErrorCodec } from "./replica-store.ts";

/**
 * This node's change logs (storage/change-log.ts), as the main thread uses them. The same encoding is used between
 * nodes and between threads. Promises never reject.
 */
export interface ChangeLogStore {
  /**
   * Enables the logs of exactly these buckets from the next write on, and runs one short step of trimming. The list of
   * buckets takes effect even if the commit fails.
   */
  maintainChangeLogs(plan: LogMaintenance): Promise<(LogSizes & { readonly kind: "maintained" }) | ReadError>;
  readChangeLog(query: LogQuery): Promise<LogRead>;
  /** Sets the single listener that is called when new entries of a bucket's log are visible to reads. */
  onChangesLogged(listener: (bucket: string) => void): void;
}

export const bucketNameCodec = text(MAX_BUCKET_BYTES);

const MAX_NAME_BYTES = 64 * 1024;

/** A stored name (version/item-name.ts). */
export const storedNameCodec = struct({
  bucket: byteString(MAX_NAME_BYTES),
  key: byteString(MAX_NAME_BYTES),
});

export const logMaintenanceCodec = struct({
  // Entries from before `trimBeforeMs` are removed. It is a cluster time.
  logs: list(struct({ name: bucketNameCodec, trimBeforeMs: varint }), MAX_BUCKETS),
  // While all logs together exceed this size, the oldest entries of the largest log are removed.
  maxBytes: varint,
  // Simultaneous readings of cluster time and of the monotonic clock, from which the writer dates new entries.
  nowMs: varint,
  monotonicMs: varint,
});
export type LogMaintenance = TypeOf<typeof logMaintenanceCodec>;

export const logSizesCodec = struct({
  // In the order of the request. An empty log has no oldest entry.
  logs: list(struct({ bytes: varint, oldestMs: optional(varint) }), MAX_BUCKETS),
  // False if more is to be trimmed.
  isDone: bool,
});
export type LogSizes = TypeOf<typeof logSizesCodec>;

/** A place between two entries of one log. */
export const logPositionCodec = struct({
  // Random, and below 2^32.
  logId: varint,
  // The number of entries before it.
  offset: varint,
  // A random number that identifies the commit of the preceding entry. It reveals a log that was rolled back and has
  // grown to this offset again.
  tag: varint,
});
export type LogPosition = TypeOf<typeof logPositionCodec>;

/** Where reading continues. A position whose `logId` is not that of the node's log means the same as "start". */
export const logOriginCodec = oneOf(
  { start: literal("start"), end: literal("end"), position: logPositionCodec },
  (origin) => (typeof origin === "string" ? origin : "position"),
);
export type LogOrigin = TypeOf<typeof logOriginCodec>;

export const logQueryCodec = struct({ bucket: bucketNameCodec, from: logOriginCodec, limit: varint });
export type LogQuery = TypeOf<typeof logQueryCodec>;

export const logReadCodec = oneOf(
  {
    read: struct({
      kind: literal("read"),
      from: logPositionCodec,
      entries: list(struct({ name: storedNameCodec, timeMs: varint, tag: varint }), Infinity),
      // Whether the log has further entries.
      isTruncated: bool,
    }),
    // The log lacks entries that the query asks for.
    gap: struct({
      kind: literal("gap"),
      cause: oneOf(
        {
          trimmed: literal("trimmed"),
          restarted: literal("restarted"),
          rolled_back: literal("rolled_back"),
          corrupt: literal("corrupt"),
        },
        (cause) => cause,
      ),
    }),
    failed: readErrorCodec,
  },
  ({ kind }) => kind,
);
export type LogRead = TypeOf<typeof logReadCodec>;
