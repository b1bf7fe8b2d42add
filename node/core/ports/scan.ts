import {
  byteString,
  list,
  literal,
  md5,
  oneOf,
  optional,
  sentence,
  struct,
  type TypeOf,
  varint,
} from "../codec/codec.ts";

/**
 * What a scan asks an owner, and the answer: the rows that it has in ranges of positions. A reader thread
 * gets the question as the coordinator wrote it.
 */
const MAX_NAME_BYTES = 64 * 1024;
const MAX_RECORD_BYTES = 256 * 1024 * 1024;
const MAX_RANGES = 65_536;

const name = byteString(MAX_NAME_BYTES);

/**
 * What is sent of each row, beside its names and its digest. An outline is the record with empty values:
 * enough to see which keys exist.
 */
const content = oneOf(
  { records: literal("records"), outlines: literal("outlines"), digests: literal("digests") },
  (kind) => kind,
);
export type PageContent = TypeOf<typeof content>;

export const pageQueryShape = struct({
  // Ascending. A range has the positions that are > `after` and <= `through`.
  ranges: list(struct({ after: md5, through: md5, content }), MAX_RANGES),
  // Undefined for the keys of all buckets.
  bucket: optional(name),
  // Of the keys.
  prefix: name,
  maxRows: varint,
  // The answer ends with the row that exceeds this.
  maxBytes: varint,
});
export type PageQuery = TypeOf<typeof pageQueryShape>;
export type PageRange = PageQuery["ranges"][number];

const rowShape = struct({
  position: md5,
  digest: md5,
  bucket: name,
  key: name,
  // Undefined if only digests were asked for.
  record: optional(byteString(MAX_RECORD_BYTES)),
});
export type PageRow = TypeOf<typeof rowShape>;

export const pageReadShape = oneOf(
  {
    read: struct({
      status: literal("read"),
      // Ascending by position. Deleted and expired records are listed too.
      rows: list(rowShape, Infinity),
      // The answer is complete up to this position. Undefined if it is complete.
      through: optional(md5),
      // Positions of rows that failed their check.
      corrupt: list(md5, Infinity),
    }),
    failed: struct({ status: literal("failed"), message: sentence }),
  },
  ({ status }) => status,
);
export type PageRead = TypeOf<typeof pageReadShape>;
